//! Peers that have lost acknowledged entries.

use super::*;

/// A peer of an idle cluster loses entries, which the leader must load, slowly if `slow_loads`.
fn reverted(slow_loads: bool) -> bool {
    let mut c = Cluster::new(&[1, 2, 3], |k| {
        k.cache_bytes = 0;
    });
    c.make_leader(A);
    for t in 1..=9 {
        c.propose(A, t, "x");
        c.settle();
    }
    c.time_out(A);
    c.settle();
    c.crash(C);
    c.member(C).store.entries.truncate(3); // rolled back
    c.member(C).applied.clear();
    c.start(C);
    c.drain(C);
    c.member(A).slow_loads = slow_loads;
    // Each load takes 60 ms, so it completes after the next heartbeat.
    let end = c.now.after(30_000 * MS);
    let mut due: Vec<(Instant, crate::common::member::Wanted)> = vec![];
    while c.now < end {
        c.settle();
        let now = c.now;
        let ws: Vec<_> = c.member(A).wanted.drain(..).collect();
        for w in ws {
            due.push((now.after(60 * MS), w));
        }
        if let Some(at) = due.iter().position(|d| d.0 <= now) {
            let (_, w) = due.remove(at);
            let result = c.members[&A].store.read(w.from, w.to, w.bytes_max);
            c.step(A, Input::Loaded { load: w.load, result });
            continue;
        }
        c.wait();
    }
    c.raft(C).last() == c.raft(A).last()
}
#[test]
fn reverted_follower_catches_up() {
    assert!(reverted(false));
}
#[test]
fn reverted_follower_catches_up_with_slow_log_reads() {
    assert!(reverted(true), "30 s idle: not healed");
}

/// A follower loses entries, and then its connection drops once.
#[test]
fn reverted_follower_catches_up_after_connection_loss() {
    let mut c = Cluster::new(&[1, 2, 3], |_| {});
    c.make_leader(A);
    for t in 1..=9 {
        c.propose(A, t, "x");
        c.settle();
    }
    c.time_out(A);
    c.settle();
    c.crash(C);
    c.member(C).store.entries.truncate(3);
    c.member(C).applied.clear();
    c.start(C);
    c.drain(C);
    // C rejects a heartbeat, so A emits `Reverted`. The resent entries are lost with the
    // connection.
    c.time_out(A);
    c.deliver_if(|f| f.to == C);
    c.deliver_if(|f| f.to == A);
    assert!(c.members[&A].events.iter().any(|e| matches!(e, Event::Reverted { .. })));
    c.flights.clear();
    c.step(A, Input::Unreachable { node: C });
    c.run(30_000);
    assert_eq!(c.raft(C).last(), c.raft(A).last(), "30 s idle: not healed");
}

/// Entries that a member has lost do not count towards a commit until it has them again.
#[test]
fn entries_lost_by_follower_do_not_count_towards_commit() {
    const D: NodeId = NodeId(4);
    const E: NodeId = NodeId(5);
    let mut c = Cluster::new(&[1, 2, 3, 4, 5], |_| {});
    c.make_leader(A);
    c.settle();
    let before = c.raft(A).committed();
    c.propose(A, 1, "x");
    c.settle_if(|f| [f.from, f.to] == [A, C] || [f.from, f.to] == [C, A]);
    c.flights.clear();
    c.crash(C);
    c.member(C).store.entries.pop();
    c.start(C);
    c.drain(C);
    // C reports its loss, and receives no entries yet.
    let sent =
        |c: &Cluster| c.members[&A].events.iter().any(|e| matches!(e, Event::Reverted { .. }));
    c.time_out(A);
    c.deliver_if(|f| f.to == C);
    c.deliver_if(|f| f.from == C);
    assert!(sent(&c));
    c.flights.retain(|f| f.to != C);
    // D receives the entry, so two of five nodes have it.
    for _ in 0..4 {
        c.time_out(A);
        c.settle_if(|f| [f.from, f.to] == [A, D] || [f.from, f.to] == [D, A]);
        c.flights.clear();
    }
    assert_eq!(c.raft(D).last(), c.raft(A).last());
    assert_eq!(c.raft(A).committed(), before, "two of five are no majority");
    c.run(5_000);
    assert!(c.raft(E).committed() > before);
}

/// A stale `Matched` after `Reverted` must not break an invariant and stop the healthy leader.
#[test]
fn stale_match_from_reverted_follower_does_not_stop_leader() {
    let mut c = Cluster::new(&[1, 2, 3], |_| {});
    c.may_stop = true;
    c.make_leader(A);
    for t in 1..=9 {
        c.propose(A, t, "x");
        c.settle();
    }
    // One of C's heartbeat replies is delayed.
    c.time_out(A);
    c.deliver_if(|f| f.to == C);
    let late: Vec<Flight> =
        std::mem::take(&mut c.flights).into_iter().filter(|f| f.from == C).collect();
    c.crash(C);
    c.member(C).store.entries.truncate(3);
    c.member(C).applied.clear();
    c.start(C);
    c.drain(C);
    c.cut_between(&[A], &[B]); // more entries at A, not committed
    c.cut_between(&[A], &[C]);
    c.propose(A, 10, "y");
    c.cut.clear();
    c.flights.clear();
    c.time_out(A);
    c.deliver_if(|f| f.to == C);
    c.deliver_if(|f| f.to == A);
    c.propose(A, 11, "z");
    for f in late {
        c.deliver(f);
    }
    assert_eq!(c.members[&A].stopped, None);
}

/// The rolled-back log is not shorter than the follower's earlier match index.
#[test]
fn rolled_back_follower_with_longer_conflicting_log_catches_up() {
    let mut c = founded(&[1, 2, 3], |_| {});
    let log: Vec<Entry> = (1..=3).map(|i| entry(1, i)).collect();
    for id in [A, B, C] {
        put(&mut c, id, hs(1), log.clone());
    }
    c.start_all();
    for id in [A, B, C] {
        c.drain(id);
    }
    c.make_leader(A);
    for t in 1..=5 {
        c.propose(A, t, "x");
        c.settle();
    }
    c.crash(C);
    // The stale copy has 12 entries of term 1. Those from index 4 onwards were never committed.
    put(&mut c, C, hs(1), (1..=12).map(|i| entry(1, i)).collect());
    c.member(C).applied.clear();
    c.start(C);
    c.drain(C);
    for t in 20..=25 {
        c.propose(A, t, "y");
        c.settle();
    }
    c.run(30_000);
    assert_eq!(c.raft(C).last(), c.raft(A).last(), "C never healed nor reported");
}
