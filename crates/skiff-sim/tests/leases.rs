//! Schedules in which other implementations kept a lease too long, so that a deposed leader served
//! stale data. Every node receives a read each millisecond. Each schedule runs without leases, where
//! a lease read must be refused, and with leases.
//!
//! With the mutant overlay, each is first run with reads that wait for no round, and must fail.

mod common;

use common::{met, quiet};
use skiff_sim::{
    Plan, Registers,
    plan::{ClockKnobs, Cut, Fault, Feature, Knobs, MS, Reading, SECOND, Successor, Who},
    run,
};

/// What goes wrong begins here.
const THEN: u64 = 3 * SECOND;
/// Twice the longest election timeout, and some more: by then another leads.
const LONG: u64 = 700 * MS;
/// For so long all nodes are asked.
const ASKED: u64 = 2 * LONG;

/// A quiet cluster in which this goes wrong, while every node is asked to read each millisecond, in one way
/// after the other.
fn asked_while(seed: u64, faults: &[(u64, Fault)]) -> Plan {
    let kinds = [Reading::Linearizable, Reading::Lease, Reading::Local, Reading::BoundedStale(10)];
    let reads = (THEN..THEN + ASKED).step_by(1_000_000).zip(kinds.into_iter().cycle());
    let of_all =
        |(at, how)| (0..3).map(move |node| (at, Fault::Read { who: Who::Node(node), how }));
    let mut faults: Vec<_> = faults.iter().copied().chain(reads.flat_map(of_all)).collect();
    faults.sort_by_key(|(at, _)| *at);
    Plan { faults, nanos: 6 * SECOND, ..quiet(seed, 3) }
}

const fn cut(at: u64, cut: Cut) -> (u64, Fault) {
    (at, Fault::Cut { cut, reset: false, nanos: 2 * SECOND })
}

/// The leader alone, and nobody is told.
const ALONE: Cut = Cut::Isolate(Who::Leader);

fn with_leases(plan: Plan) -> Plan {
    Plan { knobs: plan.knobs.with(Feature::Leases).with(Feature::Staleness), ..plan }
}

/// No seed fails, with leases or without.
fn nothing_old_is_read(schedule: fn(u64) -> Plan) {
    #[cfg(feature = "overlay")]
    let _one = planted::is_seen(schedule);
    passes_without_leases(schedule);
    let (runs, met) = met(16, |seed| with_leases(schedule(seed)));
    assert!(met.leases_refused == 0 && met.reads_served > 1_000 * runs, "{met:?}");
}

/// No seed fails, and it came to what the schedule is about.
fn passes_without_leases(schedule: fn(u64) -> Plan) {
    let (runs, met) = met(24, schedule);
    assert!(met.reads_at_deposed > 20 * runs, "a leader was asked that is none: {met:?}");
    assert!(met.leases_refused > 1_000 * runs && met.reads_local > 500 * runs, "{met:?}");
    assert!(met.reads_served > 500 * runs, "those who can prove it do read: {met:?}");
}

/// A lease was judged by the role and by a check that ran twice a timeout: for a while two leaders served.
/// The cut comes at another moment of the leader's checks for each seed.
#[test]
fn lease_not_by_coarse_timer() {
    nothing_old_is_read(|seed| asked_while(seed, &[cut(THEN + seed * 7 * MS, ALONE)]));
}

/// A lease was counted in ticks, which come late where a process stands still: what was asked meanwhile was
/// served when it went on. It goes on when another may lead, and before it steps down for want of answers:
/// later, its clock is looked at before anything is answered.
#[test]
fn lease_clock_is_real_time() {
    nothing_old_is_read(|seed| {
        let pause = Fault::Pause { who: Who::Leader, nanos: (200 + seed * 4) * MS };
        asked_while(seed, &[cut(THEN, ALONE), (THEN, pause)])
    });
}

/// A successor is told to campaign, and hears it when the transfer was given up long ago. It has everything, so
/// that it is elected at once; the old leader does not hear of it.
#[test]
fn leases_five_ways_late_word_to_a_successor() {
    nothing_old_is_read(|seed| {
        let (ask, to) = (Who::Leader, Successor::Node(Who::Node(0)));
        let late = |from| (THEN, Fault::Clog { from, to: 0, nanos: LONG });
        let deaf = cut(THEN + LONG - MS, Cut::Inbound(Who::Leader));
        let faults = [late(1), late(2), (THEN, Fault::Transfer { ask, to }), deaf];
        let mut plan = asked_while(seed, &faults);
        plan.calls.retain(|call| !(THEN - 20 * MS..THEN + LONG).contains(&call.at));
        plan
    });
}

/// The others promised to elect nobody for a while, and forgot it in a restart.
#[test]
fn leases_five_ways_forgotten_promise() {
    nothing_old_is_read(|seed| {
        let restart = |place| {
            let who = Who::Follower(place);
            (THEN, Fault::Crash { who, power: false, down: 5 * MS })
        };
        asked_while(seed, &[restart(0), restart(1), cut(THEN, ALONE)])
    });
}

/// A follower waits for less long than the others, and nobody tells it that a leader is heard.
#[test]
fn leases_five_ways_shorter_timeout() {
    nothing_old_is_read(|seed| {
        let plan = asked_while(seed, &[cut(THEN, ALONE)]);
        // Two of the clocks are twice as fast, so that one of them is a follower's.
        let clock = |drift| ClockKnobs { offset: SECOND, drift };
        let clocks = vec![clock(0), clock(1_000_000), clock(1_000_000)];
        let knobs = Knobs { clocks, pre_vote: false, refuse_while_led: false, ..plan.knobs };
        Plan { knobs, ..plan }
    });
}

/// The clock was read, the process stood still, and then what had arrived was taken; here again and again.
#[test]
fn leases_five_ways_clock_read_too_early() {
    nothing_old_is_read(|seed| {
        let pause =
            |nth: u64| (THEN + nth * 30 * MS, Fault::Pause { who: Who::Leader, nanos: 25 * MS });
        let pauses = (0..20).map(pause);
        asked_while(seed, &[cut(THEN, ALONE)].into_iter().chain(pauses).collect::<Vec<_>>())
    });
}

/// A machine was suspended, and its clock with it: to the leader no time has passed, to the others a
/// second. That breaks the drift bound, so only reads without a lease are safe. This is why a real
/// node's clock counts suspensions, as in `lease_clock_is_real_time`.
#[test]
fn leases_five_ways_suspend() {
    let schedule = |seed| {
        let leap = |place| (THEN, Fault::Leap { who: Who::Follower(place), nanos: SECOND });
        asked_while(seed, &[cut(THEN, ALONE), leap(0), leap(1)])
    };
    #[cfg(feature = "overlay")]
    let _one = planted::is_seen(schedule);
    passes_without_leases(schedule);
    // Equal jumps would split the vote. Here one follower campaigns, and the other is free to vote.
    let leap = |place, nanos| (THEN, Fault::Leap { who: Who::Follower(place), nanos });
    let faults = vec![cut(THEN, ALONE), leap(1, 150 * MS), leap(0, SECOND)];
    let plan = |seed| with_leases(Plan { faults: faults.clone(), ..quiet(seed, 3) });
    let failure = (0..8).find_map(|seed| run(&plan(seed), &Registers).failure);
    assert_eq!(failure.map(|failure| failure.judge).as_deref(), Some("leases"));
}

#[cfg(feature = "overlay")]
mod planted {
    use std::sync::{Mutex, MutexGuard, PoisonError};

    use skiff_replica::core::mutants::{Mutant, plant};
    use skiff_sim::{Plan, Registers, run};

    /// There is one place to plant in.
    static PLANTING: Mutex<()> = Mutex::new(());

    /// Reads that wait for no round are seen in this schedule. Nothing is planted any more then, as long as
    /// the guard lives.
    pub(super) fn is_seen(schedule: fn(u64) -> Plan) -> MutexGuard<'static, ()> {
        let one = PLANTING.lock().unwrap_or_else(PoisonError::into_inner);
        plant(Some(Mutant::ReadsWithoutRound));
        let failure = (0..8).find_map(|seed| run(&schedule(seed), &Registers).failure);
        plant(None);
        let failure = failure.unwrap_or_else(|| panic!("old data is read, and nobody sees it"));
        assert_eq!(failure.judge, "reads", "{failure}");
        one
    }
}
