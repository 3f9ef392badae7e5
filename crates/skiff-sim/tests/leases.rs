//! Schedules in which other implementations kept a lease too long, so that a deposed leader served
//! stale data. Every node receives a read each millisecond. Each schedule runs without leases,
//! where a lease read must be refused, and with leases.
//!
//! With the mutant overlay, each must first fail with reads that skip leadership confirmation.

mod common;

use common::{run_seeds, with_faults};
use skiff_sim::{
    Registers, SimPlan,
    plan::{ClockKnobs, Cut, Fault, Feature, MS, Reading, SECOND, Successor, Who},
};

/// The time at which the faults begin.
const START: u64 = 3 * SECOND;
/// More than twice `max_election_timeout`, which is enough to elect a new leader.
const FAILOVER: u64 = 700 * MS;
/// The duration for which the nodes receive reads.
const READ_PERIOD: u64 = 2 * FAILOVER;

/// A plan with `faults`, in which every node receives a read each millisecond. The reads cycle
/// through the consistency levels.
fn reads_during(seed: u64, faults: &[(u64, Fault)]) -> SimPlan {
    let kinds = [Reading::Linearizable, Reading::Lease, Reading::Local, Reading::BoundedStale(10)];
    let reads = (START..START + READ_PERIOD).step_by(1_000_000).zip(kinds.into_iter().cycle());
    let at_every_node =
        |(at, how)| (0..3).map(move |node| (at, Fault::Read { who: Who::Node(node), how }));
    let faults = faults.iter().copied().chain(reads.flat_map(at_every_node));
    let mut plan = with_faults(seed, 3, faults);
    plan.nanos = 6 * SECOND;
    plan
}

const fn cut(at: u64, cut: Cut) -> (u64, Fault) {
    (at, Fault::Cut { cut, reset: false, nanos: 2 * SECOND })
}

/// Isolates the leader. `cut` keeps the connections open, so only timeouts reveal the partition.
const ISOLATE_LEADER: Cut = Cut::Isolate(Who::Leader);

fn with_leases(mut plan: SimPlan) -> SimPlan {
    plan.features.extend([Feature::Leases, Feature::Staleness]);
    plan
}

/// No seed fails, with leases or without.
fn assert_no_stale_reads(schedule: fn(u64) -> SimPlan) {
    #[cfg(feature = "overlay")]
    let _guard = planted::assert_detected(schedule);
    passes_without_leases(schedule);
    let (runs, reached) = run_seeds(16, |seed| with_leases(schedule(seed)));
    assert!(reached.leases_refused == 0 && reached.reads_served > 1_000 * runs, "{reached:?}");
}

/// Asserts that no seed fails, and that reads reached a deposed leader.
fn passes_without_leases(schedule: fn(u64) -> SimPlan) {
    let (runs, reached) = run_seeds(24, schedule);
    assert!(reached.reads_at_deposed > 20 * runs, "too few reads at a deposed leader: {reached:?}");
    assert!(
        reached.leases_refused > 1_000 * runs && reached.reads_local > 500 * runs,
        "{reached:?}"
    );
    assert!(reached.reads_served > 500 * runs, "too few reads served: {reached:?}");
}

/// The bug: lease expiry was checked only twice per timeout, so two leaders briefly served reads.
/// Each seed starts the partition at a different phase of the leader's checks.
#[test]
fn lease_not_by_coarse_timer() {
    assert_no_stale_reads(|seed| reads_during(seed, &[cut(START + seed * 7 * MS, ISOLATE_LEADER)]));
}

/// The bug: a lease was counted in ticks, which a paused process misses, so it served queued reads
/// on resuming. The pause is long enough for an election, but too short for the leader to step down
/// as soon as it resumes.
#[test]
fn lease_clock_is_real_time() {
    assert_no_stale_reads(|seed| {
        let pause = Fault::Pause { who: Who::Leader, nanos: (200 + seed * 4) * MS };
        reads_during(seed, &[cut(START, ISOLATE_LEADER), (START, pause)])
    });
}

/// `TimeoutNow` arrives long after the transfer was aborted. The target is up to date, so it wins
/// the election, and the old leader does not learn of that.
#[test]
fn leases_five_ways_delayed_timeout_now() {
    assert_no_stale_reads(|seed| {
        let ask = Who::Leader;
        let to = Successor::Node(Who::Node(0));
        let late = |from| (START, Fault::Clog { from, to: 0, nanos: FAILOVER });
        let drop_inbound = cut(START + FAILOVER - MS, Cut::Inbound(Who::Leader));
        let faults = [late(1), late(2), (START, Fault::Transfer { ask, to }), drop_inbound];
        let mut plan = reads_during(seed, &faults);
        plan.calls.retain(|call| !(START - 20 * MS..START + FAILOVER).contains(&call.at));
        plan
    });
}

/// The followers promise not to vote during the lease, then restart, which could lose the promise.
#[test]
fn leases_five_ways_forgotten_promise() {
    assert_no_stale_reads(|seed| {
        let restart = |follower| {
            let who = Who::Follower(follower);
            (START, Fault::Crash { who, power: false, down: 5 * MS })
        };
        reads_during(seed, &[restart(0), restart(1), cut(START, ISOLATE_LEADER)])
    });
}

/// A follower times out early, with neither pre-vote nor leader stickiness to hold it back.
#[test]
fn leases_five_ways_shorter_timeout() {
    assert_no_stale_reads(|seed| {
        let mut plan = reads_during(seed, &[cut(START, ISOLATE_LEADER)]);
        // Two of the clocks are twice as fast, so that one of them is a follower's.
        let clock = |drift| ClockKnobs { offset: SECOND, drift };
        plan.knobs.clocks = vec![clock(0), clock(1_000_000), clock(1_000_000)];
        plan.knobs.pre_vote = false;
        plan.knobs.refuse_while_led = false;
        plan
    });
}

/// The bug: a process paused between reading the clock and handling requests, so it checked the
/// lease against an old time. Here the leader pauses repeatedly.
#[test]
fn leases_five_ways_clock_read_too_early() {
    assert_no_stale_reads(|seed| {
        let pause =
            |nth: u64| (START + nth * 30 * MS, Fault::Pause { who: Who::Leader, nanos: 25 * MS });
        let pauses = (0..20).map(pause);
        reads_during(
            seed,
            &[cut(START, ISOLATE_LEADER)].into_iter().chain(pauses).collect::<Vec<_>>(),
        )
    });
}

/// The host was suspended, and its clock with it: to the leader no time has passed, to the others a
/// second. That breaks the drift bound, so only reads without a lease are safe. This is why a real
/// node's clock counts suspensions, as in `lease_clock_is_real_time`.
#[test]
fn leases_five_ways_suspend() {
    let schedule = |seed| {
        let leap = |follower| (START, Fault::Leap { who: Who::Follower(follower), nanos: SECOND });
        reads_during(seed, &[cut(START, ISOLATE_LEADER), leap(0), leap(1)])
    };
    #[cfg(feature = "overlay")]
    let _guard = planted::assert_detected(schedule);
    passes_without_leases(schedule);
    // Equal jumps would split the vote. Here one follower campaigns, and the other is free to vote.
    let leap = |follower, nanos| (START, Fault::Leap { who: Who::Follower(follower), nanos });
    let faults = [cut(START, ISOLATE_LEADER), leap(1, 150 * MS), leap(0, SECOND)];
    let plan = |seed| with_leases(with_faults(seed, 3, faults));
    let failure = (0..8).find_map(|seed| plan(seed).run(&Registers).failure);
    assert_eq!(failure.map(|failure| failure.judge).as_deref(), Some("leases"));
}

#[cfg(feature = "overlay")]
mod planted {
    use std::sync::{Mutex, MutexGuard, PoisonError};

    use skiff_replica::core::mutants::{Mutant, plant};
    use skiff_sim::{Registers, SimPlan};

    /// A mutant is active in the whole process, so these tests run one at a time.
    static MUTANT_LOCK: Mutex<()> = Mutex::new(());

    /// Asserts that the schedule detects reads that skip leadership confirmation. No mutant is
    /// active while the returned guard is held.
    pub(super) fn assert_detected(schedule: fn(u64) -> SimPlan) -> MutexGuard<'static, ()> {
        let guard = MUTANT_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
        plant(Some(Mutant::ReadsWithoutRound));
        let failure = (0..8).find_map(|seed| schedule(seed).run(&Registers).failure);
        plant(None);
        let failure = failure.unwrap_or_else(|| panic!("the stale reads were not detected"));
        assert_eq!(failure.judge, "reads", "{failure}");
        guard
    }
}
