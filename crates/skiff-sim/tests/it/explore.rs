//! The model checker terminates, detects violations, and reports paths that can be replayed.

use std::collections::BTreeSet;

use skiff_sim::explore::{Bounds, End, Report, Violation, explore, replay};

fn search(bounds: &Bounds, threads: usize) -> Report {
    explore(bounds, threads, &mut |_| true)
}

/// Two terms, in which messages are late or lost.
fn small() -> Bounds {
    Bounds { max_term: 2, max_timeouts: 2, ..Bounds::calm() }
}

/// Bounds that must produce a violation: a crash erases the node's disk, including its vote.
fn erasing_disks() -> Bounds {
    Bounds { max_crashes: 1, disks_forget: true, ..small() }
}

#[test]
fn small_search_is_exhaustive() {
    let report = search(&small(), 1);
    assert_eq!((report.end, &report.violation), (End::Exhausted, &None));
    // Even two elections take many steps and have many interleavings.
    assert!(report.by_depth.len() > 10 && report.distinct > 1_000, "{report:?}");
    assert_eq!(report.by_depth.iter().sum::<u64>(), report.distinct);
    assert!(report.transitions >= report.distinct - 1);
}

#[test]
fn search_without_timeouts_finds_only_the_initial_state() {
    let report = search(&Bounds { max_timeouts: 0, ..small() }, 1);
    assert_eq!((report.end, report.by_depth), (End::Exhausted, vec![1]));
}

/// Raising any one budget makes more states reachable.
#[test]
fn wider_bounds_hold_more_states() {
    let Report { distinct, .. } = search(&small(), 1);
    let wider = [
        Bounds { max_commands: 1, ..small() },
        Bounds { max_reads: 1, ..small() },
        Bounds { max_timeouts: 3, ..small() },
        Bounds { max_heartbeats: 1, ..small() },
        Bounds { max_crashes: 1, ..small() },
        Bounds { max_disconnects: 1, ..small() },
        Bounds { max_duplicates: 1, ..small() },
        Bounds { max_slow_writes: 1, ..small() },
        Bounds { max_messages: 2, ..small() },
    ];
    for bounds in wider {
        let bounds = Bounds { max_states: 5_000, ..bounds };
        let report = search(&bounds, 1);
        assert!(report.distinct > distinct, "{bounds:?}");
        assert_eq!(report.violation, None, "{bounds:?}");
    }
}

#[test]
fn search_report_is_independent_of_thread_count() {
    for bounds in [small(), erasing_disks(), Bounds { max_states: 1_000, ..small() }] {
        assert_eq!(search(&bounds, 1), search(&bounds, 3), "{bounds:?}");
    }
}

#[test]
fn search_ends_on_cancellation_or_at_the_state_limit() {
    let cancelled = explore(&small(), 1, &mut |_| false);
    assert_eq!(cancelled.end, End::Told);
    let limited = search(&Bounds { max_states: 10, ..small() }, 1);
    assert_eq!(limited.end, End::TooMany);
    assert!((10..1_000).contains(&limited.distinct), "{limited:?}");
}

#[test]
fn violation_is_reported_with_a_shortest_replayable_path() {
    let report = search(&erasing_disks(), 1);
    assert_eq!(report.end, End::Violation);
    let Violation { rule, path, trace } = report.violation.unwrap();
    // All shallower states were explored first, so the path is a shortest one.
    assert_eq!((path.len(), trace.len()), (report.by_depth.len(), path.len()));
    assert!(trace.iter().any(|line| line.contains("crashes")), "{trace:#?}");
    assert_eq!(replay(&erasing_disks(), &path), (trace, Some(rule.clone())));
    // Only the last step violates the invariant.
    assert_eq!(replay(&erasing_disks(), &path[..path.len() - 1]).1, None);
    assert!(!rule.starts_with("internal search error"), "{rule}");
}

#[test]
fn search_names_are_unique() {
    for all in [Bounds::full(), Bounds::smoke()] {
        let names: BTreeSet<&str> = all.iter().map(|bounds| bounds.name).collect();
        assert_eq!(names.len(), all.len());
    }
}
