//! Directed plans for situations that random plans reach too rarely.
//!
//! Each passes with correct code, and exposes the [mutants](crate::mutants) that name it. The seed
//! varies the timing.

use fastrand::Rng;

use super::{
    Action, ClientCall, ClockKnobs, CommandKind, Cut, Damage, Fault, Feature, MS, MarkKnobs,
    PermanentFault, Request, Restriction, SECOND, SimPlan, SnapshotKnobs, Successor, Who,
};
use crate::random::stream;

/// The faults begin at this time. Node 0 is the leader then.
const START: u64 = 1_500 * MS;
/// The duration of a partition: long enough for an election.
const LONG: u64 = 900 * MS;
const LEADER: Who = Who::Node(0);

/// A family of directed plans.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    name: &'static str,
    make: fn(Draft) -> Draft,
}

impl Scenario {
    /// All scenarios.
    pub const ALL: &[Self] = &[
        Self { name: "closed-connections", make: closed_connections },
        Self { name: "crash-after-hold", make: crash_after_hold },
        Self { name: "closed-connections-some-leases", make: closed_connections_some_leases },
        Self { name: "uneven-timeouts", make: uneven_timeouts },
        Self { name: "restarted-voter", make: restarted_voter },
        Self { name: "raised-term", make: raised_term },
        Self { name: "unseen-successor", make: unseen_successor },
        Self { name: "late-replies", make: late_replies },
        Self { name: "fast-followers", make: fast_followers },
        Self { name: "busy-failover", make: busy_failover },
        Self { name: "isolated-reader", make: isolated_reader },
        Self { name: "timers", make: timers },
        Self { name: "interrupted-demotion", make: interrupted_demotion },
        Self { name: "deaf-candidate", make: deaf_candidate },
        Self { name: "busy-demotion", make: busy_demotion },
        Self { name: "minority-reads", make: minority_reads },
        Self { name: "learner-reads", make: learner_reads },
        Self { name: "failover-reads", make: failover_reads },
        Self { name: "idle-group", make: idle_group },
        Self { name: "idle-learner", make: idle_learner },
        Self { name: "idle-timers", make: idle_timers },
        Self { name: "isolated-sleeper", make: isolated_sleeper },
        Self { name: "idle-full-disks", make: idle_full_disks },
        Self { name: "lost-hellos", make: lost_hellos },
        Self { name: "disconnected-sleeper", make: disconnected_sleeper },
        Self { name: "idle-slow-disk", make: idle_slow_disk },
        Self { name: "idle-erratic-disks", make: idle_erratic_disks },
        Self { name: "data-faults", make: data_faults },
        Self { name: "stale-demotion", make: stale_demotion },
        Self { name: "retried-removal", make: retried_removal },
        Self { name: "environment", make: environment },
        Self { name: "postponed-checkpoints", make: postponed_checkpoints },
        Self { name: "restricted-leader", make: restricted_leader },
        Self { name: "kept-awake", make: kept_awake },
        Self { name: "trimmed-log", make: trimmed_log },
        Self { name: "delayed-inputs", make: delayed_inputs },
        Self { name: "resumed-backups", make: resumed_backups },
        Self { name: "finishing-task", make: finishing_task },
        Self { name: "full-after-install", make: full_after_install },
        Self { name: "moved-peers", make: moved_peers },
        Self { name: "upgrade", make: upgrade },
        Self { name: "login-required", make: login_required },
    ];

    /// Looks up a scenario by name.
    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|scenario| scenario.name == name)
    }

    /// The scenario's name.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        self.name
    }

    /// Generates the plan for `seed`.
    #[must_use]
    pub fn sim_plan(&self, seed: u64) -> SimPlan {
        let mut plan = (self.make)(Draft::new(seed)).plan;
        plan.calls.sort_by_key(|call| call.at);
        plan
    }
}

/// The followers see their connections to the leader close, but the leader keeps running.
fn closed_connections(draft: Draft) -> Draft {
    draft.with(Feature::Leases).close_connections()
}

/// The same, but a follower without leases votes at once.
fn closed_connections_some_leases(draft: Draft) -> Draft {
    draft.with(Feature::SomeLeases).close_connections()
}

/// The followers' promises may be shorter than the leader's own election timeout.
fn uneven_timeouts(draft: Draft) -> Draft {
    closed_connections(draft.with(Feature::UnevenTimeouts))
}

/// The lease rests on node 1 alone, which restarts while node 2 is campaigning.
fn restarted_voter(mut draft: Draft) -> Draft {
    let at = START + draft.random.u64(300 * MS..600 * MS);
    draft
        .with(Feature::Leases)
        .partition(START, Cut::Pair { one: 0, other: 2 }, 2 * LONG)
        .partition(at, Cut::Isolate(LEADER), LONG)
        .fault(at, Fault::Crash { who: Who::Node(1), power: false, down: MS })
}

/// Node 2 wins a pre-vote while node 1 has no leader, but is slow to store its term. Node 1 has
/// renewed its promise when it receives that term, in a reply that overtakes the vote request.
fn raised_term(mut draft: Draft) -> Draft {
    let nanos = draft.random.u64(300 * MS..450 * MS);
    let each = draft.random.u64(250 * MS..400 * MS);
    draft.plan.knobs.check_quorum = false;
    draft.plan.knobs.reorder = true;
    draft
        .with(Feature::Leases)
        .partition(START - 100 * MS, Cut::Pair { one: 0, other: 2 }, 2 * LONG)
        .fault(START, Fault::Clog { from: 0, to: 1, nanos })
        .fault(START, Fault::SlowDisk { who: Who::Node(2), each, nanos })
}

/// The leader sends `TimeoutNow`, and receives no message about the election.
fn unseen_successor(draft: Draft) -> Draft {
    let transfer = Fault::Transfer { ask: LEADER, to: Successor::Node(Who::Node(1)) };
    draft.with(Feature::Leases).fault(START, transfer).partition(START, Cut::Inbound(LEADER), LONG)
}

/// The replies to the last heartbeat arrive when another leader may have been elected.
fn late_replies(mut draft: Draft) -> Draft {
    let nanos = draft.random.u64(150 * MS..450 * MS);
    draft
        .with(Feature::Leases)
        .fault(START, Fault::Clog { from: 1, to: 0, nanos })
        .fault(START, Fault::Clog { from: 2, to: 0, nanos })
        .partition(START + 60 * MS, Cut::Outbound(LEADER), LONG)
}

/// The followers' promises end early by the leader's clock.
fn fast_followers(mut draft: Draft) -> Draft {
    draft.plan.knobs.clocks[1..].fill(ClockKnobs { offset: SECOND, drift: 600_000 });
    closed_connections(draft)
}

/// The leader changes under commands and lease reads, while the state machines lag.
fn busy_failover(mut draft: Draft) -> Draft {
    draft.plan.knobs.machine_max = 10 * MS;
    draft.plan.knobs.disk_max = 5 * MS;
    draft.with(Feature::Leases).calls(Request::LeaseRead).partition(
        START,
        Cut::Isolate(LEADER),
        LONG,
    )
}

/// A follower serves bounded-staleness reads while the others commit without it.
fn isolated_reader(draft: Draft) -> Draft {
    let isolate = Cut::Isolate(Who::Node(1));
    draft.with(Feature::Staleness).calls(Request::StaleRead).partition(START, isolate, LONG)
}

/// Timers fire among other commands, and then in an idle cluster that restarts.
fn timers(mut draft: Draft) -> Draft {
    let seed = draft.random.u64(..) >> 40;
    let mut call = ClientCall::new(START - 100 * MS, seed, Request::Command, SECOND);
    call.kind = CommandKind::Timer { delay: 100 * MS, times: 5 };
    draft.plan.calls.push(call);
    draft.calls(Request::IndexedCommand)
}

/// The leader of two voters is demoted, and loses its connection during the change.
fn interrupted_demotion(mut draft: Draft) -> Draft {
    draft.plan.nodes = 2;
    let at = START + draft.random.u64(0..5 * MS);
    draft.plan.add(START, Action::Demote { receiver: LEADER, target: LEADER });
    draft.partition(at, Cut::Isolate(LEADER), LONG)
}

/// Without pre-vote, a follower that stops receiving messages campaigns in ever higher terms.
fn deaf_candidate(mut draft: Draft) -> Draft {
    draft.plan.knobs.pre_vote = false;
    draft.plan.permanent_fault = PermanentFault::Deaf(Who::Node(2));
    draft
}

/// The leader is demoted under load, and its successor may be the last to store an entry.
fn busy_demotion(mut draft: Draft) -> Draft {
    draft.plan.knobs.disk_max = 20 * MS;
    draft.plan.add(START, Action::Demote { receiver: Who::Leader, target: Who::Leader });
    draft.nodes(6).calls(Request::Command)
}

/// A deposed leader is asked to demote a learner that the next leader has removed.
fn stale_demotion(mut draft: Draft) -> Draft {
    let learner = Who::Node(1);
    draft.plan.knobs.check_quorum = false;
    draft.plan.add(START - 200 * MS, Action::Demote { receiver: LEADER, target: learner });
    draft.plan.add(START + LONG, Action::Demote { receiver: LEADER, target: learner });
    let removal = Fault::Remove { asked: Who::Node(2), who: learner, stays: LONG };
    draft.nodes(4).fault(START + 700 * MS, removal).partition(START, Cut::Isolate(LEADER), 2 * LONG)
}

/// A follower repeats the removal of a learner, which the leader has appended but cannot commit yet.
fn retried_removal(mut draft: Draft) -> Draft {
    let learner = Who::Node(3);
    draft.plan.add(START - 200 * MS, Action::Demote { receiver: LEADER, target: learner });
    let reset = Fault::Cut { cut: Cut::Pair { one: 0, other: 1 }, reset: true, nanos: MS };
    draft
        .nodes(4)
        .fault(START, Fault::SlowDisks { each: 400 * MS, nanos: LONG })
        .fault(START + MS, Fault::Remove { asked: Who::Node(1), who: learner, stays: LONG })
        .fault(START + 20 * MS, reset)
}

/// A deposed leader and one follower of five voters are cut off, and receive reads.
fn minority_reads(mut draft: Draft) -> Draft {
    draft.plan.knobs.check_quorum = false;
    draft.nodes(5).calls(Request::Read).partition(START, Cut::Split(0b11), LONG)
}

/// The same with three voters, and a learner beside the deposed leader.
fn learner_reads(mut draft: Draft) -> Draft {
    draft.plan.add(START - 200 * MS, Action::Demote { receiver: LEADER, target: Who::Node(1) });
    minority_reads(draft).nodes(4)
}

/// A follower's reads reach a new leader whose first entry is slow to commit.
fn failover_reads(mut draft: Draft) -> Draft {
    draft.plan.knobs.disk_max = 10 * MS;
    draft.calls(Request::Read).close_connections()
}

/// No fault keeps the liveness check from testing sleep.
fn idle_group(draft: Draft) -> Draft {
    draft.with(Feature::Sleep).with(Feature::Priorities)
}

/// A learner that misses its `Sleep` must wake the leader, since it can win no election.
fn idle_learner(mut draft: Draft) -> Draft {
    draft.plan.knobs.loss = 100_000;
    draft.plan.add(START, Action::Demote { receiver: Who::Leader, target: Who::Node(1) });
    draft.with(Feature::Sleep).nodes(4)
}

/// With this reserve, the sleep trial fills all disks, and then frees those of the followers.
fn idle_full_disks(mut draft: Draft) -> Draft {
    draft.plan.knobs.reserve_bytes = Some(1 << 30);
    draft.with(Feature::Sleep)
}

/// Node 1 restarts in a sleeping group. Its connections open, but their first hellos are lost.
fn lost_hellos(mut draft: Draft) -> Draft {
    let restart = START + LONG;
    let nanos = 200 * MS;
    for (from, to) in [(0, 1), (1, 0), (1, 2), (2, 1)] {
        draft = draft.fault(restart - MS, Fault::Clog { from, to, nanos });
    }
    draft
        .with(Feature::Sleep)
        .fault(START, Fault::Crash { who: Who::Node(1), power: false, down: LONG })
        .partition(restart + nanos - 10 * MS, Cut::Isolate(Who::Node(1)), 20 * MS)
}

/// A sleeping leader loses all its connections.
fn disconnected_sleeper(draft: Draft) -> Draft {
    draft.with(Feature::Sleep).close_connections()
}

/// Node 2 acknowledges heartbeats while it still writes the last command.
fn idle_slow_disk(mut draft: Draft) -> Draft {
    let seed = draft.random.u64(..);
    draft.plan.calls.push(ClientCall::new(START + MS, seed, Request::Command, SECOND));
    let slow = Fault::SlowDisk { who: Who::Node(2), each: 400 * MS, nanos: LONG };
    draft.with(Feature::Sleep).fault(START, slow)
}

/// Every node has slow writes and then quick ones. The group falls asleep while all nodes are fit,
/// but still withhold their priorities.
fn idle_erratic_disks(mut draft: Draft) -> Draft {
    for node in 0..3 {
        let slow = Fault::SlowDisk { who: Who::Node(node), each: 120 * MS, nanos: LONG };
        draft = draft.fault(START, slow);
    }
    for number in 0..4 {
        let at = START + MS + number * 350 * MS;
        let seed = draft.random.u64(..);
        draft.plan.calls.push(ClientCall::new(at, seed, Request::Command, SECOND));
    }
    let transfer = Fault::Transfer { ask: Who::Leader, to: Successor::Node(Who::Node(1)) };
    draft.with(Feature::Sleep).with(Feature::Priorities).fault(START + LONG + 250 * MS, transfer)
}

fn idle_timers(draft: Draft) -> Draft {
    timers(draft).with(Feature::Sleep)
}

/// The leader is cut off in its sleep. Requests are so rare that it may be replaced before it wakes.
fn isolated_sleeper(mut draft: Draft) -> Draft {
    let requests = [Request::Command, Request::Command, Request::Read, Request::LeaseRead];
    for (number, request) in (0..).zip(requests) {
        let at = START + (100 + number * 400) * MS;
        let seed = draft.random.u64(..);
        draft.plan.calls.push(ClientCall::new(at, seed, request, SECOND));
    }
    draft.with(Feature::Sleep).with(Feature::Leases).partition(
        START,
        Cut::Isolate(LEADER),
        2 * LONG,
    )
}

/// Reports of a data fault arrive while stubs are frequent, and while a follower falls behind. Every
/// second seed keeps a long trailing window, so that only a corrupt entry causes a compaction. Half of
/// the seeds have a feed hold.
fn data_faults(mut draft: Draft) -> Draft {
    let keep_entries = if draft.random.bool() { 0 } else { 10_000 };
    // A node keeps a full snapshot for 12 s. Only then could it replace that with a stub.
    draft.plan.nanos = 16 * SECOND;
    if draft.random.bool() {
        let hold = Action::HoldFeed { receiver: LEADER, consumer: 0, lag: Some(0) };
        draft.plan.add(START - 200 * MS, hold);
    }
    compacting_often(draft, keep_entries)
        .with(Feature::SnapshotsOnDemand)
        .with(Feature::DataFaults)
        .partition(START, Cut::Isolate(Who::Node(2)), 200 * MS)
        .calls(Request::Command)
}

/// Followers crash just after they have applied a new hold. They replay one entry at a time, so a
/// snapshot is due before they know the hold again.
fn crash_after_hold(draft: Draft) -> Draft {
    let mut draft = compacting_often(draft, 0).calls(Request::Command);
    draft.plan.knobs.marks = None;
    draft.plan.knobs.apply_bytes = 1;
    let hold = |lag| Action::HoldFeed { receiver: LEADER, consumer: 0, lag };
    for round in 0..4 {
        let at = START + round * 200 * MS;
        draft.plan.add(at - 60 * MS, hold(None));
        draft.plan.add(at, hold(Some(20)));
        for node in [1, 2] {
            let crash_at = at + draft.random.u64(MS..20 * MS);
            draft =
                draft.fault(crash_at, Fault::Crash { who: Who::Node(node), power: true, down: MS });
        }
    }
    draft
}

/// Snapshots get ahead of the checkpoints, so that only those hold the compaction back.
fn postponed_checkpoints(draft: Draft) -> Draft {
    compacting_often(draft, 0).with(Feature::PostponedCheckpoints).calls(Request::Command)
}

/// Node 2 needs a snapshot. Its disk fills at about the time when it has stored that snapshot, and
/// has yet to reset its log.
fn full_after_install(mut draft: Draft) -> Draft {
    let who = Who::Node(2);
    let absence = 500 * MS;
    let fills_at = START + absence + draft.random.u64(..200 * MS);
    // The log has then prepared no further segment, which the reset could use on a full disk.
    draft.plan.knobs.segment_bytes = 1 << 20;
    compacting_often(draft, 0)
        .partition(START, Cut::Isolate(who), absence)
        .fault(START + absence, Fault::SlowDisk { who, each: 30 * MS, nanos: LONG })
        .fault(fills_at, Fault::FullDisk { who, nanos: LONG })
        .calls(Request::Command)
}

/// A durable state machine, with a checkpoint and a snapshot after every few entries.
fn compacting_often(mut draft: Draft, keep_entries: u64) -> Draft {
    draft.plan.knobs.marks = Some(MarkKnobs { entries: 3, bytes: 1 << 20, idle: 50 * MS });
    draft.plan.knobs.snapshots = Some(SnapshotKnobs {
        entries: 2,
        bytes: 1 << 20,
        keep_entries,
        keep_bytes: 1 << 20,
        piece_bytes: 1 << 10,
        window_bytes: 1 << 16,
        rate: None,
    });
    draft
}

/// Commands wait for a new leader, which must write its environment first.
fn environment(draft: Draft) -> Draft {
    let isolate = Cut::Isolate(LEADER);
    draft.with(Feature::Environment).calls(Request::Command).partition(START, isolate, LONG)
}

/// A busy leader is restricted in one way after another. Its slow disk makes commands share writes.
fn restricted_leader(mut draft: Draft) -> Draft {
    use Restriction::{FilesDetached, MemoryLimit, QuotaReached, SlowMeasurement};
    let restrictions = [MemoryLimit(1), QuotaReached, SlowMeasurement];
    for (number, restriction) in (0..).zip(restrictions) {
        let action = Action::Restrict { target: Who::Leader, restriction, nanos: 100 * MS };
        draft.plan.add(START + number * 200 * MS, action);
    }
    // All nodes lose their files, so that the leader cannot transfer its leadership instead.
    for node in 0..draft.plan.nodes {
        let target = Who::Node(node);
        let action = Action::Restrict { target, restriction: FilesDetached, nanos: 100 * MS };
        draft.plan.add(START + 600 * MS, action);
    }
    let slow = Fault::SlowDisks { each: 10 * MS, nanos: LONG };
    draft.with(Feature::Accounting).fault(START, slow).calls(Request::Command)
}

/// The leader serves only members for a while.
fn login_required(mut draft: Draft) -> Draft {
    let restriction = Restriction::LoginRequired;
    draft.plan.add(START, Action::Restrict { target: LEADER, restriction, nanos: 100 * MS });
    draft.calls(Request::Command)
}

/// A leader task starts on the leader of a sleeping group.
fn kept_awake(mut draft: Draft) -> Draft {
    let restriction = Restriction::KeptAwake;
    draft.plan.add(START + LONG, Action::Restrict { target: LEADER, restriction, nanos: LONG });
    draft.with(Feature::Sleep)
}

/// A transfer is requested while a leader task still sends commands.
fn finishing_task(mut draft: Draft) -> Draft {
    let restriction = Restriction::FinishingTask;
    draft.plan.add(START, Action::Restrict { target: LEADER, restriction, nanos: 100 * MS });
    let at = START + draft.random.u64(20 * MS..80 * MS);
    let transfer = Fault::Transfer { ask: LEADER, to: Successor::Node(Who::Node(1)) };
    draft.fault(at, transfer).calls(Request::Command)
}

/// A follower has a long trailing window when its host needs the space.
fn trimmed_log(mut draft: Draft) -> Draft {
    draft.plan.add(START + LONG, Action::TrimLog { target: Who::Node(1) });
    compacting_often(draft, 10_000).calls(Request::Command)
}

/// Reads wait for a slow state machine. Then requests expire on a node that has lost its leader.
fn delayed_inputs(mut draft: Draft) -> Draft {
    draft.plan.add(START, Action::StallMachine { target: None, nanos: 20 * MS });
    draft.with(Feature::DelayedInputs).calls(Request::Read).partition(
        START + 200 * MS,
        Cut::Isolate(LEADER),
        2 * LONG,
    )
}

/// A restart interrupts slow backups of one snapshot. They resume and finish at different times,
/// while a requested snapshot waits to displace the backups' snapshot.
fn resumed_backups(mut draft: Draft) -> Draft {
    let who = Who::Node(1);
    for _ in 0..8 {
        draft = draft.fault(START, Fault::BackUp { who, piece: 1 });
    }
    let crash_at = START + draft.random.u64(5 * MS..40 * MS);
    let resumed_at = crash_at + draft.random.u64(50 * MS..250 * MS);
    for number in 0..10 {
        draft = draft.fault(resumed_at + number * 10 * MS, Fault::Snapshot { who });
    }
    draft.fault(crash_at, Fault::Crash { who, power: false, down: MS }).calls(Request::Command)
}

/// A member loses its data. Before it is replaced, both others leave the addresses that it lists.
fn moved_peers(mut draft: Draft) -> Draft {
    let down = draft.random.u64(MS..100 * MS);
    let wipe = Fault::Damage { who: Who::Node(2), damage: Damage::Wipe, place: 1, down };
    draft.plan.nanos = START + 3 * LONG;
    draft
        .fault(START, wipe)
        .fault(START + LONG, Fault::Move { who: LEADER, down })
        .fault(START + 2 * LONG, Fault::Move { who: Who::Node(1), down })
}

/// All nodes restart with the next feature level, shortly before the commands.
fn upgrade(mut draft: Draft) -> Draft {
    for node in 0..3 {
        let at = START - draft.random.u64(0..200 * MS);
        draft = draft.fault(at, Fault::Crash { who: Who::Node(node), power: false, down: MS });
    }
    draft.with(Feature::Upgrade).calls(Request::Command)
}

/// A plan under construction.
struct Draft {
    plan: SimPlan,
    random: Rng,
}

impl Draft {
    /// Three idle nodes. Any of them may win the first election, so leadership is transferred to
    /// node 0 before `START`.
    fn new(seed: u64) -> Self {
        let transfer = Fault::Transfer { ask: Who::Leader, to: Successor::Node(LEADER) };
        let mut plan = SimPlan::new(seed, 3, 3 * SECOND);
        plan.knobs.forward = true;
        plan.add(START - 300 * MS, transfer);
        Self { plan, random: stream(seed, 50) }
    }

    fn nodes(mut self, count: usize) -> Self {
        let clocks = &mut self.plan.knobs.clocks;
        clocks.resize(count, clocks[0]);
        self.plan.nodes = count;
        self
    }

    fn with(mut self, feature: Feature) -> Self {
        self.plan.features.insert(feature);
        self
    }

    fn fault(mut self, at: u64, fault: Fault) -> Self {
        self.plan.add(at, fault);
        self
    }

    fn partition(self, at: u64, cut: Cut, nanos: u64) -> Self {
        self.fault(at, Fault::Cut { cut, reset: false, nanos })
    }

    fn close_connections(self) -> Self {
        self.fault(START, Fault::Cut { cut: Cut::Isolate(LEADER), reset: true, nanos: LONG })
    }

    /// Alternates commands and this request, from shortly before the faults.
    fn calls(mut self, request: Request) -> Self {
        for number in 0..300 {
            let at = START - 100 * MS + number * 3 * MS;
            let seed = self.random.u64(..);
            let request = if number % 2 == 0 { Request::Command } else { request };
            self.plan.calls.push(ClientCall::new(at, seed, request, SECOND));
        }
        self
    }
}
