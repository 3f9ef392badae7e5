//! Disks that are slow or full, or that lose data.

use skiff_core::{Fatal, Fault, Index, Input, Message, Position, StateName, Term};

use crate::common::{
    Cluster, MS,
    craft::{A, B, C, D, E, append, log, vote},
};

/// The disk hung without an error. Heartbeats need no disk, so the leader kept its leadership and
/// the cluster stalled.
#[test]
fn stalled_disk_deposes_leader() {
    let mut cluster = Cluster::new(&[1, 2, 3], |_| {});
    cluster.make_leader(A);
    cluster.member(A).slow_disk = true;
    cluster.propose(A, 1, "x");
    assert!(cluster.run_until(3_000, |c| c.leader().is_some_and(|id| id != A)));
    let leader = cluster.leader().unwrap();
    cluster.propose(leader, 2, "y");
    cluster.settle();
    assert!(matches!(cluster.answer(leader, 2), Some(Ok(_))), "the cluster goes on");
    // The old leader does not lead again while its disk is stalled.
    cluster.run(5_000);
    assert!(cluster.leader().is_some_and(|id| id != A));
}

/// Every write failed, but the leader kept its leadership. A leader with a full disk must step
/// down, must not campaign, and must resume when space is free again.
#[test]
fn write_error_deposes_leader() {
    let mut cluster = Cluster::new(&[1, 2, 3], |_| {});
    cluster.make_leader(A);
    cluster.member(A).slow_disk = true;
    cluster.propose(A, 1, "x");
    let mut seen = 0;
    while cluster.now < crate::common::at(3_000) {
        cluster.settle();
        if let Some(write) = cluster.member(A).pending.take() {
            cluster.step(A, Input::Fault(Fault::WriteRefused { write: write.id }));
            seen += 1;
        }
        assert_ne!(cluster.state(A), StateName::Leader);
        cluster.wait();
    }
    assert!(seen > 5);
    assert!(cluster.leader().is_some_and(|id| id != A));
    cluster.member(A).slow_disk = false;
    cluster.persist(A);
    assert!(cluster.run_until(2_000, |c| c.terms(A) == c.terms(B) && c.terms(B) == c.terms(C)));

    let mut cluster = Cluster::new(&[1, 2, 3], |_| {});
    cluster.may_stop = true;
    cluster.make_leader(A);
    cluster.step(A, Input::Fault(Fault::StoreFailed));
    assert_eq!(cluster.members[&A].stopped, Some(Fatal::StoreFailed));
}

/// The leader's disk was slow, the followers committed 7, and the leader applied 7 to a durable
/// state machine. It crashed with its log ending at 5, and could not restart.
#[test]
fn machine_ahead_of_log() {
    let mut cluster = Cluster::new(&[1, 2, 3], |_| {});
    cluster.member(A).durable_machine = true;
    cluster.make_leader(A);
    cluster.member(A).slow_disk = true;
    cluster.propose(A, 1, "x");
    cluster.propose(A, 2, "y");
    cluster.settle();
    assert_eq!(cluster.raft(A).committed(), Index(3));
    assert!(cluster.commands(A).is_empty() && cluster.commands(B) == ["x", "y"]);
    cluster.crash(A);
    cluster.member(A).slow_disk = false;
    cluster.start(A);
    assert_eq!(cluster.raft(A).last(), Position::new(1, 1));
    assert!(cluster.run_until(3_000, |c| c.commands(A) == ["x", "y"]));
}

/// When disks take about an election timeout for a vote, candidates raised terms for ever.
#[test]
fn slow_vote_sync_elects() {
    let mut cluster = Cluster::new(&[1, 2, 3], |_| {});
    cluster.members.values_mut().for_each(|member| member.slow_disk = true);
    // Every write takes 300 ms.
    for _ in 0..40 {
        cluster.run(300);
        cluster.ids().into_iter().for_each(|id| cluster.persist(id));
        if cluster.leader().is_some() {
            break;
        }
    }
    let leader = cluster.leader().expect("a leader");
    assert!(cluster.raft(leader).term() < Term(12));
}

/// One node lost an acknowledged entry, and formed a majority with nodes that had never received
/// it. Here A, B and C have acknowledged an entry that D and E have not seen. A and B are away
/// while C, D and E hold an election.
fn away_while_others_elect(lost: bool) -> Cluster {
    let mut cluster = Cluster::new(&[1, 2, 3, 4, 5], |_| {});
    cluster.make_leader(A);
    cluster.isolate(&[D, E]);
    cluster.propose(A, 1, "acknowledged");
    cluster.settle();
    cluster.run(60);
    assert_eq!(cluster.answer(A, 1), Some(Ok(Index(2))));
    assert_eq!(cluster.raft(B).committed(), Index(2));
    cluster.crash(C);
    if lost {
        cluster.member(C).store.entries.truncate(1);
    }
    cluster.heal();
    cluster.isolate(&[A, B]);
    cluster.cut.extend([(A, B), (B, A)]);
    cluster.start(C);
    assert!(cluster.run_until(6_000, |c| [C, D, E].iter().any(|id| c.raft(*id).is_leader())));
    let leader = cluster.leader().unwrap();
    cluster.propose(leader, 2, "later");
    cluster.run(200);
    assert!(matches!(cluster.answer(leader, 2), Some(Ok(_))));
    cluster.heal();
    cluster
}

/// With an honest disk, nothing is lost. If a disk lied, the nodes that know the entry to be
/// committed never truncate it, but stop with an error.
#[test]
fn lost_tail_plus_laggard() {
    let mut cluster = away_while_others_elect(false);
    cluster.run(2_000);
    for id in cluster.ids() {
        assert_eq!(cluster.commands(id), ["acknowledged", "later"]);
    }

    let mut cluster = away_while_others_elect(true);
    cluster.may_stop = true;
    cluster.run(2_000);
    for id in [A, B] {
        let stopped = &cluster.members[&id].stopped;
        assert!(matches!(stopped, Some(Fatal::CommittedConflict { .. })), "{stopped:?}");
        assert_eq!(cluster.commands(id), ["acknowledged"]);
        assert_eq!(cluster.terms(id), [1, 1], "its log is as it was");
    }
}

/// A vote waited while old entries were loaded for a lagging follower. The test also covers a
/// restarted voter that loads its own log.
#[test]
fn lagging_load_never_delays_votes() {
    let mut cluster = Cluster::new(&[1, 2, 3], |c| c.cache_bytes = 40);
    cluster.make_leader(A);
    cluster.isolate(&[C]);
    for token in 0..5 {
        cluster.propose(A, token, "x");
    }
    cluster.settle();
    cluster.heal();
    cluster.step(A, Input::Unreachable { node: C });
    cluster.member(A).slow_loads = true;
    cluster.run(60);
    let wanted = cluster.member(A).wanted.pop_front().expect("old entries are asked for");
    let last = cluster.raft(A).last();
    cluster.flights.clear();
    cluster.receive_crafted(B, A, 2, Message::Vote { last, transfer: true });
    assert_eq!(cluster.sent(A), [&Message::VoteReply { granted: true }]);
    assert_eq!(cluster.members[&A].store.hard.vote, Some(B), "and it is durable");
    // A load that completes after leadership has ended is ignored.
    cluster.flights.clear();
    let result = cluster.members[&A].store.read(wanted.from, wanted.to, usize::MAX);
    cluster.step(A, Input::Loaded { load: wanted.load, result });
    assert!(cluster.flights.is_empty());

    let mut cluster = Cluster::new(&[1, 2, 3], |_| {});
    cluster.crash(B);
    cluster.put(B, 1, None, log(&[1; 9]));
    cluster.member(B).slow_loads = true;
    cluster.start(B);
    cluster.receive_crafted(A, B, 1, append(1, (9, 1), Vec::new(), 9));
    assert!(!cluster.members[&B].wanted.is_empty(), "it reads its log back to apply it");
    cluster.now = cluster.now.after(400 * MS);
    cluster.flights.clear();
    cluster.receive_crafted(C, B, 2, vote((9, 1)));
    assert_eq!(cluster.sent(B), [&Message::VoteReply { granted: true }]);
}

/// A compaction that would have freed space was in the same write as entries that did not fit.
#[test]
fn compaction_precedes_appends_on_a_full_disk() {
    let mut cluster = Cluster::new(&[1], |c| c.keep_entries = 0);
    cluster.make_leader(A);
    (1..10).for_each(|token| cluster.propose(A, token, "x"));
    cluster.run(100);
    let position = cluster.raft(A).snapshot_point().unwrap().position;
    cluster.member(A).slow_disk = true;
    cluster.propose(A, 10, "y");
    let write = cluster.member(A).pending.take().unwrap();
    cluster.step(A, Input::SnapshotTaken { position });
    cluster.step(A, Input::Fault(Fault::WriteRefused { write: write.id }));
    while cluster.members[&A].pending.is_none() {
        cluster.wait();
    }
    let write = cluster.member(A).pending.take().unwrap();
    assert!(write.compact_to == Some(position) && write.entries.is_empty(), "{write:?}");
}

/// An installed snapshot replaces the whole log, so its reset frees space as a compaction does.
#[test]
fn a_reset_precedes_appends_on_a_full_disk() {
    let mut cluster = Cluster::new(&[1, 2, 3], |c| c.keep_entries = 0);
    cluster.make_leader(A);
    cluster.isolate(&[C]);
    (1..10).for_each(|token| cluster.propose(A, token, "x"));
    cluster.settle();
    cluster.snapshot(A);
    let position = cluster.raft(A).snapshot();
    cluster.propose(A, 10, "y");
    cluster.heal();
    assert!(cluster.run_until(1_000, |c| !c.supplies.is_empty()));

    cluster.member(C).slow_disk = true;
    cluster.supply(true);
    assert!(cluster.run_until(1_000, |c| c.raft(C).last().index > position.index));
    let write = cluster.member(C).pending.take().unwrap();
    cluster.step(C, Input::Fault(Fault::WriteRefused { write: write.id }));
    assert!(cluster.run_until(1_000, |c| c.members[&C].pending.is_some()));
    let write = cluster.members[&C].pending.as_ref().unwrap();
    assert!(write.begin_after == Some(position) && write.entries.is_empty(), "{write:?}");

    cluster.member(C).slow_disk = false;
    cluster.persist(C);
    cluster.run(1_000);
    assert_eq!(cluster.members[&C].store.last(), cluster.raft(A).last(), "the entries follow");
}
