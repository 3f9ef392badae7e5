//! Adds optional features, and the faults and requests that exercise them, to some plans.

use fastrand::Rng;

use crate::{
    plan::{
        Action, ClientCall, CommandKind, Cut, Damage, Fault, Feature, MS, Mode, Request, SECOND,
        SimPlan, Who,
    },
    random::{one_in, pick, stream},
};

impl SimPlan {
    /// Draws the stall timeout and the commit interval from the seed. A saved plan in the packed
    /// format gets its values here too, so a change alters the meaning of those files.
    pub(crate) fn sample_policy(&mut self) {
        let random = &mut stream(self.seed, 40);
        self.stall_timeout = Some(pick(random, &[100 * MS, 400 * MS, SECOND]));
        self.commit_interval = pick(random, &[MS, 5 * MS, 12 * MS]);
    }

    /// Adds the features. Their order matters, because some rewrite or remove the requests and
    /// faults that are already in the plan.
    pub(super) fn add_extras(&mut self) {
        let random = &mut stream(self.seed, 41);
        let has_policy = random.bool();
        if has_policy {
            self.sample_policy();
        }
        if one_in(random, if has_policy { 2 } else { 8 }) {
            self.add_stalls(&mut stream(self.seed, 42));
        }
        let has_pipelines = one_in(random, 3);
        self.add_features(&mut stream(self.seed, 44));
        if random.bool() {
            self.vary_requests(&mut stream(self.seed, 45));
        }
        if one_in(random, 4) {
            self.add_timers(&mut stream(self.seed, 46));
        }
        if random.bool() {
            self.add_demotions(&mut stream(self.seed, 47));
        }
        if has_pipelines {
            self.add_pipelines(&mut stream(self.seed, 43));
        }
        self.add_snapshots_on_demand();
        self.add_sleep();
        if one_in(&mut stream(self.seed, 48), 8) {
            self.features.insert(Feature::Environment);
        }
        match stream(self.seed, 51).u8(..8) {
            0 | 1 => _ = self.features.insert(Feature::Rejections),
            2 | 3 => _ = self.features.insert(Feature::LateRejections),
            _ => {}
        }
        // A learner joins later, so the others may have left its level behind by then.
        if self.knobs.learner.is_none() && one_in(&mut stream(self.seed, 88), 3) {
            self.features.insert(Feature::Upgrade);
        }
        if self.knobs.marks.is_some() && one_in(&mut stream(self.seed, 49), 8) {
            self.features.insert(Feature::PostponedCheckpoints);
        }
        self.add_notices();
        self.calls.sort_by_key(|it| it.at);
    }

    /// Draws staleness tracking, leases and priorities, and adapts the plan to leases.
    fn add_features(&mut self, random: &mut Rng) {
        let has_leases = one_in(random, 3);
        let on_some = one_in(random, 3);
        let features = [
            (Feature::Staleness, random.u32(0..9) < 5),
            (Feature::Leases, has_leases && !on_some),
            (Feature::SomeLeases, has_leases && on_some),
            (Feature::UnevenTimeouts, has_leases && one_in(random, 3)),
            (Feature::Priorities, one_in(random, 6)),
        ];
        self.features.extend(features.into_iter().filter_map(|(it, is_on)| is_on.then_some(it)));
        if !has_leases {
            return;
        }
        if one_in(random, 4) {
            self.thin_faults(random);
        }
        // A clock that jumps breaks the drift bound on which leases rely, so the node is paused
        // instead. Its clock keeps running during the pause.
        for (_, action) in &mut self.actions {
            if let Action::Fault(Fault::Leap { who, nanos }) = *action {
                *action = Fault::Pause { who, nanos: nanos.min(SECOND) }.into();
            }
        }
        for call in self.calls.iter_mut().filter(|call| call.is_read() && !one_in(random, 3)) {
            call.request = Request::LeaseRead;
        }
    }

    /// Turns some commands into indexed ones, and weakens some reads.
    fn vary_requests(&mut self, random: &mut Rng) {
        for call in &mut self.calls {
            call.request = match (call.is_read(), random.u32(0..6)) {
                (false, 0 | 1) => Request::IndexedCommand,
                (true, 0 | 1) => Request::StaleRead,
                (true, 2) => Request::ReadAtLeast,
                _ => call.request,
            };
        }
    }

    fn add_timers(&mut self, random: &mut Rng) {
        let mut at = random.u64(0..2 * SECOND);
        while at < self.nanos {
            let delay = pick(random, &[0, 10 * MS, 200 * MS, SECOND, 3 * SECOND]);
            let call = ClientCall::new(at, random.u64(..) >> 40, Request::Command, 2 * SECOND);
            let kind = CommandKind::Timer { delay, times: pick(random, &[1, 1, 5]) };
            self.calls.push(ClientCall { kind, ..call });
            at += random.u64(0..2 * SECOND);
        }
    }

    /// Keeps one fault in five. With all of them, a cluster rarely has a leader for long.
    fn thin_faults(&mut self, random: &mut Rng) {
        if self.mode == Mode::Crash {
            self.actions.retain(|(_, action)| match action {
                Action::Fault(
                    Fault::Read { .. } | Fault::Transfer { .. } | Fault::Damage { .. },
                ) => true,
                _ => one_in(random, 5),
            });
        }
    }

    /// Adds demotions to a plan with membership changes. Some are interrupted by a fault, and some
    /// undone. A cluster that may lose a node's data has no voter to spare.
    fn add_demotions(&mut self, random: &mut Rng) {
        let loses_data = |fault: &Fault| {
            matches!(fault, Fault::Damage { damage: Damage::Wipe, .. } | Fault::Slip { .. })
        };
        let has_churn = self.has_fault(|fault| matches!(fault, Fault::Remove { .. }));
        if !has_churn || self.has_fault(loses_data) {
            return;
        }
        if random.bool() {
            self.thin_faults(random);
        }
        let mut at = random.u64(2 * SECOND..4 * SECOND);
        while at < self.nanos {
            let [asked, who, victim] = [(); 3].map(|()| {
                if random.bool() { Who::Leader } else { Who::Node(random.usize(0..self.nodes)) }
            });
            self.add(at, Action::Demote { receiver: asked, target: who });
            // The fault follows so closely that it can interrupt the joint consensus.
            let soon = at + random.u64(0..20 * MS);
            let nanos = random.u64(MS..SECOND);
            let cut = Fault::Cut { cut: Cut::Isolate(victim), reset: random.bool(), nanos };
            let crash = Fault::Crash { who: victim, power: true, down: nanos };
            if let Some(fault) = pick(random, &[Some(cut), Some(crash), None]) {
                self.add(soon, fault);
            }
            at += random.u64(100 * MS..3 * SECOND);
            if random.bool() {
                let who = Who::Node(random.usize(0..self.nodes));
                self.add(at - 50 * MS, Fault::Invite { asked, who, voter: true });
            }
        }
    }

    fn add_stalls(&mut self, random: &mut Rng) {
        let gap = pick(random, &[SECOND, 3 * SECOND]);
        let mut at = random.u64(SECOND..3 * SECOND);
        while at < self.nanos {
            let longest = pick(random, &[300 * MS, SECOND, 3 * SECOND]);
            let nanos = random.u64(MS..longest);
            let target = match random.u32(0..4) {
                0 => None,
                1 => Some(Who::Node(random.usize(0..self.nodes))),
                _ => Some(Who::Leader),
            };
            self.add(at, Action::StallMachine { target, nanos });
            at += random.u64(gap / 4..=gap * 2);
        }
    }

    /// Bursts of ordered commands, at random times and around changes of leader.
    fn add_pipelines(&mut self, random: &mut Rng) {
        let mut starts: Vec<u64> =
            (0..self.nanos / (500 * MS)).map(|_| random.u64(0..self.nanos)).collect();
        for (at, action) in &self.actions {
            if let Action::Fault(fault) = action
                && matches!(
                    fault,
                    Fault::Transfer { .. } | Fault::Leave { .. } | Fault::Crash { .. }
                )
                && random.bool()
            {
                starts.push(at.saturating_sub(random.u64(0..3 * MS)));
            }
        }
        let has_bulk = one_in(random, 3);
        for mut at in starts {
            let gap = pick(random, &[0, MS, 5 * MS, 40 * MS]);
            let timeout = pick(random, &[100 * MS, 500 * MS, 2 * SECOND]);
            for _ in 0..random.u32(2..10) {
                let mut call =
                    ClientCall::new(at, random.u64(..), Request::OrderedCommand, timeout);
                if has_bulk && one_in(random, 10) {
                    call.seed >>= 32;
                    call.kind = CommandKind::Bulk;
                }
                if at < self.nanos {
                    self.calls.push(call);
                }
                at += random.u64(0..=gap);
            }
        }
    }
}
