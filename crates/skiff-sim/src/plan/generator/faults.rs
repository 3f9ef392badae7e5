//! Generates the faults and operators' requests of a plan.

use fastrand::Rng;

use crate::{
    plan::{
        Action, Cut, Damage, Fault, Lie, MS, Mode, PermanentFault, Point, Reading, SECOND, SimPlan,
        Successor, Who,
    },
    random::{one_in, pick, stream},
};

/// Each class has its own random stream, so a new one leaves the others unchanged.
pub(super) fn add_to(plan: &mut SimPlan) {
    Generator::new(plan, 13).basic_faults();
    Generator::new(plan, 19).repeat(&[100 * MS, 400 * MS, 2 * SECOND], Generator::leader_change);
    Generator::new(plan, 25).repeat(&[100 * MS, 500 * MS, 2 * SECOND], Generator::snapshot);
    Generator::new(plan, 27).repeat(&[20 * MS, 100 * MS, 500 * MS], Generator::read);
    if one_in(&mut stream(plan.seed, 80), 2) {
        Generator::new(plan, 81).repeat(&[200 * MS, SECOND], Generator::hold_feed);
    }
    let mut members = Generator::new(plan, 22);
    members.plan.knobs.learner = members.churn();
    if members.wipe() || members.diverge() {
        members.keep_three_voters();
        // The lost node can be replaced only if all other nodes are healthy.
        plan.permanent_fault = PermanentFault::None;
    }
}

struct Generator<'p> {
    plan: &'p mut SimPlan,
    random: Rng,
    nodes: usize,
}

impl<'p> Generator<'p> {
    fn new(plan: &'p mut SimPlan, stream_number: u64) -> Self {
        Self { random: stream(plan.seed, stream_number), nodes: plan.nodes, plan }
    }

    /// In half of all plans, adds a series of actions after the bootstrap, about one of `gaps` apart.
    fn repeat<A: Into<Action>>(&mut self, gaps: &[u64], sample: fn(&mut Self) -> A) {
        if self.random.bool() {
            let gap = pick(&mut self.random, gaps);
            let first = self.random.u64(SECOND..3 * SECOND);
            self.series(first, gap, sample);
        }
    }

    /// Adds actions from `at` to the end of the fault phase, about `gap` apart.
    fn series<A: Into<Action>>(&mut self, mut at: u64, gap: u64, sample: fn(&mut Self) -> A) {
        while at < self.plan.nanos {
            let action = sample(self);
            self.plan.add(at, action);
            at += self.random.u64(gap / 4..=gap * 2);
        }
    }

    /// Enables each class of faults with a probability of one half, and adds corruption if the mode
    /// allows it.
    fn basic_faults(&mut self) {
        // In a quarter of the runs, faults also hit the bootstrap.
        let from = if one_in(&mut self.random, 4) { 0 } else { 2 * SECOND };
        let classes: [fn(&mut Self) -> Fault; 8] = [
            Self::crash,
            Self::crash_at,
            Self::partition,
            Self::clog,
            Self::pause_or_clock_jump,
            Self::slow_disk,
            Self::broken_disk,
            Self::late_answers,
        ];
        for class in classes {
            if self.random.bool() {
                let gap = pick(&mut self.random, &[300 * MS, SECOND, 3 * SECOND]);
                let first = from + self.random.u64(0..gap);
                self.series(first, gap, class);
            }
        }
        if self.plan.mode != Mode::Crash {
            self.corruption(from);
        }
    }

    /// Plans membership changes, unless disks may be corrupted or there is only one node. Returns
    /// the node, if any, that asks to be a learner when it is admitted.
    fn churn(&mut self) -> Option<usize> {
        if self.nodes < 2 || self.plan.mode != Mode::Crash || !self.random.bool() {
            return None;
        }
        let gap = pick(&mut self.random, &[500 * MS, SECOND, 3 * SECOND]);
        let mut at = 2 * SECOND + self.random.u64(0..gap);
        while at < self.plan.nanos {
            let stays = if one_in(&mut self.random, 4) { u64::MAX } else { self.duration() };
            let asked = self.target();
            let who = self.target();
            let asked = if self.random.bool() { Who::Leader } else { asked };
            let fault = match self.random.u32(0..8) {
                0..4 => Fault::Remove { asked, who, stays },
                4..6 => Fault::Move { who, down: self.duration() },
                _ => Fault::Replace { asked, who, by: self.target(), stays },
            };
            self.plan.add(at, fault);
            if one_in(&mut self.random, 3) {
                self.fault_during_change(at);
            }
            at += self.random.u64(gap / 4..=gap * 2);
        }
        one_in(&mut self.random, 4).then(|| self.random.usize(0..self.nodes))
    }

    /// Targets a fault at the joint configuration, or just before it.
    fn fault_during_change(&mut self, at: u64) {
        let sides = self.random.u64(..) & ((1 << self.nodes) - 1);
        let down = self.duration();
        let reset = self.random.bool();
        let cut = |cut| Fault::Cut { cut, reset, nanos: down };
        let fault = match self.random.u32(0..4) {
            0 => Fault::Crash { who: Who::Leader, power: true, down },
            1 => cut(Cut::Isolate(Who::Leader)),
            2 => cut(Cut::Isolate(self.target())),
            _ => cut(Cut::Split(sides)),
        };
        let at = at + self.random.u64(0..40 * MS);
        self.plan.add(at, fault);
    }

    /// May wipe one node's data directory, after which the node restarts empty. Returns `true` if
    /// it does, which requires at least three nodes.
    fn wipe(&mut self) -> bool {
        if !self.can_spare_one() || !one_in(&mut self.random, 4) {
            return false;
        }
        let who = Who::Node(self.random.usize(0..self.nodes));
        let at = self.random.u64(3 * SECOND..self.plan.nanos);
        let damage = Damage::Wipe;
        let place = at % 3;
        let down = self.duration();
        self.plan.add(at, Fault::Damage { who, damage, place, down });
        true
    }

    /// May make one state machine diverge, as often as `wipe` wipes. Returns `true` if it does.
    fn diverge(&mut self) -> bool {
        let mut random = stream(self.plan.seed, 29);
        let is_detectable = self.plan.knobs.compare_every.is_some();
        if !is_detectable || !self.can_spare_one() || !one_in(&mut random, 4) {
            return false;
        }
        let who = Who::Node(random.usize(0..self.nodes));
        self.plan.add(random.u64(3 * SECOND..self.plan.nanos), Fault::Slip { who });
        true
    }

    /// Two voters cannot survive the loss of one's data, so surplus removals become moves.
    fn keep_three_voters(&mut self) {
        let learner = &mut self.plan.knobs.learner;
        *learner = learner.filter(|_| self.nodes > 3);
        // Each node beyond three voters and the learner allows one removal.
        let mut spare = 3 + usize::from(learner.is_some())..self.nodes;
        for (_, action) in &mut self.plan.actions {
            if let Action::Fault(Fault::Remove { who, stays, .. }) = *action
                && spare.next().is_none()
            {
                *action = Fault::Move { who, down: stays.min(SECOND) }.into();
            }
        }
    }

    /// Whether one node may be lost: a majority remains, and the run is long enough.
    fn can_spare_one(&self) -> bool {
        self.nodes > 2 && self.plan.mode == Mode::Crash && self.plan.nanos > 4 * SECOND
    }

    fn target(&mut self) -> Who {
        match self.random.u32(0..3) {
            0 => Who::Leader,
            1 => Who::Follower(self.random.usize(0..self.nodes)),
            _ => Who::Node(self.random.usize(0..self.nodes)),
        }
    }

    /// Samples a duration: usually around an election timeout, sometimes much longer.
    fn duration(&mut self) -> u64 {
        let longest = pick(&mut self.random, &[50 * MS, 300 * MS, SECOND, 4 * SECOND]);
        self.random.u64(MS..longest)
    }

    fn crash(&mut self) -> Fault {
        let who = self.target();
        let down = self.duration();
        Fault::Crash { who, power: self.random.bool(), down }
    }

    fn crash_at(&mut self) -> Fault {
        let who = self.target();
        let down = self.duration();
        let operations = self.random.u64(0..4);
        let point = match self.random.u32(0..6) {
            0 => Point::BeforeWrite,
            1 => Point::InWrite(operations),
            2 => Point::AfterWrite,
            3 => Point::AfterSend,
            4 => Point::AfterJob,
            _ => Point::InRecovery(self.random.u64(0..22)),
        };
        Fault::CrashAt { who, point, after: self.random.u32(0..20), down }
    }

    fn partition(&mut self) -> Fault {
        let who = self.target();
        let nanos = self.duration();
        let nodes = self.nodes;
        let sides = self.random.u64(..) & ((1 << nodes) - 1);
        let [one, other] = [0, 0].map(|_| self.random.usize(0..nodes));
        let cut = match self.random.u32(0..9) {
            0 => Cut::Isolate(Who::Leader),
            1 => Cut::Isolate(who),
            2 => Cut::Outbound(who),
            3 => Cut::Inbound(who),
            4 => Cut::Split(sides),
            5 => Cut::Bridge { node: one, sides },
            6 => Cut::Ring,
            7 => Cut::Way { from: one, to: other },
            _ => Cut::Pair { one, other },
        };
        Fault::Cut { cut, reset: self.random.bool(), nanos }
    }

    fn clog(&mut self) -> Fault {
        let [from, to] = [0, 0].map(|_| self.random.usize(0..self.nodes));
        Fault::Clog { from, to, nanos: self.duration() }
    }

    /// Delays the leader's incoming messages for about as long as electing a new leader takes.
    fn late_answers(&mut self) -> Fault {
        Fault::LateAnswers { who: Who::Leader, nanos: self.random.u64(100 * MS..500 * MS) }
    }

    fn pause_or_clock_jump(&mut self) -> Fault {
        let who = self.target();
        let nanos = self.duration();
        if one_in(&mut self.random, 4) {
            Fault::Leap { who, nanos: pick(&mut self.random, &[100 * MS, SECOND, 3600 * SECOND]) }
        } else {
            Fault::Pause { who, nanos }
        }
    }

    fn slow_disk(&mut self) -> Fault {
        let who = self.target();
        let nanos = self.duration();
        let each = pick(&mut self.random, &[20 * MS, 200 * MS, 360 * MS, 10 * SECOND]);
        if one_in(&mut self.random, 5) {
            Fault::SlowDisks { each: each.min(400 * MS), nanos }
        } else {
            // Often targets the leader, which may fail to notice that its own disk is slow.
            let who = if self.random.bool() { Who::Leader } else { who };
            Fault::SlowDisk { who, each, nanos }
        }
    }

    fn broken_disk(&mut self) -> Fault {
        let who = self.target();
        let nanos = self.duration();
        match self.random.u32(0..6) {
            0..=2 => Fault::FullDisk { who, nanos },
            3 => Fault::FailSync { who, nth: self.random.u64(1..8) },
            4 => Fault::FailWrite { who, nth: self.random.u64(1..8) },
            _ => Fault::FailReads { who, count: self.random.u64(1..9) },
        }
    }

    /// A change of a feed hold: one of two consumers sets or releases its hold.
    fn hold_feed(&mut self) -> Action {
        let lag = pick(&mut self.random, &[None, None, Some(0), Some(10), Some(200)]);
        Action::HoldFeed { receiver: self.target(), consumer: self.random.u8(0..2), lag }
    }

    /// A snapshot or backup request, on any node.
    fn snapshot(&mut self) -> Fault {
        let who = self.target();
        let piece = pick(&mut self.random, &[1 << 20, 400, 60]);
        let is_backup = one_in(&mut self.random, 3);
        if is_backup { Fault::BackUp { who, piece } } else { Fault::Snapshot { who } }
    }

    /// A read of any consistency level, often on the current or a recent leader.
    fn read(&mut self) -> Fault {
        use Reading::{BoundedStale, Lease, Linearizable, Local};
        let levels = [Linearizable, Local, Lease, BoundedStale(50)];
        Fault::Read { who: self.target(), how: pick(&mut self.random, &levels) }
    }

    /// A graceful shutdown or a leadership transfer.
    fn leader_change(&mut self) -> Fault {
        if one_in(&mut self.random, 6) {
            return Fault::Leave { who: self.target(), down: self.duration() };
        }
        let ask = if one_in(&mut self.random, 5) { self.target() } else { Who::Leader };
        let to = match self.random.u32(0..8) {
            0 => Successor::Nobody,
            1..3 => Successor::Anybody,
            _ => Successor::Node(self.target()),
        };
        Fault::Transfer { ask, to }
    }

    /// Plans disk corruption: detectable kinds, or any kind in `Unlimited` mode.
    fn corruption(&mut self, from: u64) {
        let first = self.random.usize(0..self.nodes);
        let detected = [Damage::FlipBit, Damage::ZeroSector, Damage::LoseFile];
        let kinds: &[Damage] = match self.plan.mode {
            Mode::Unlimited if one_in(&mut self.random, 3) => return self.silent_disk_faults(from),
            Mode::Unlimited if self.random.bool() => &[Damage::RollBack, Damage::Wipe],
            _ => &detected,
        };
        for _ in 0..self.random.u32(1..5) {
            if self.plan.nanos <= from {
                return;
            }
            let node = (first + self.random.usize(0..self.nodes)) % self.nodes;
            let at = self.random.u64(from..self.plan.nanos);
            // Sometimes several times before the node restarts: one corruption can hide another.
            for again in 0..pick(&mut self.random, &[1, 1, 2, 3]) {
                let fault = Fault::Damage {
                    who: Who::Node(node),
                    damage: pick(&mut self.random, kinds),
                    place: self.random.u64(..),
                    down: self.duration(),
                };
                self.plan.add(at + again, fault);
            }
        }
    }

    /// Plans silent disk faults: dropped syncs, misdirected writes and stale reads.
    fn silent_disk_faults(&mut self, from: u64) {
        for _ in 0..self.random.u32(1..9) {
            let lie = match self.random.u32(0..3) {
                0 => Lie::Syncs(self.random.u64(1..20)),
                1 => Lie::Astray(self.random.u64(1..20)),
                _ => Lie::Stale(self.duration()),
            };
            let who = self.target();
            let place = self.random.u64(..);
            let at = self.random.u64(from.min(self.plan.nanos - 1)..self.plan.nanos);
            self.plan.add(at, Fault::Lie { who, lie, place });
        }
    }
}
