//! Recovered memberships and membership changes.

use skiff_core::{Change, Index, Input, Membership, Message, NodeId, Options, Token};

use crate::common::{
    Cluster,
    craft::{A, B, C, D, E, append, change, entry, joint, log, with_learners},
};

/// A node checked vote requests against its own, older membership, so a valid majority could not
/// elect a leader. {A, B, C} became {A, B, D} while B was partitioned. C has left and A is down.
#[test]
fn vote_by_candidates_config() {
    let mut cluster = Cluster::founded(with_learners(&[A, B, C], &[D]), |_| {});
    cluster.put(B, 1, None, log(&[1]));
    cluster.put(D, 1, None, vec![entry(1, 1), change(2, 1, Membership::of([A, B, D]))]);
    cluster.start(B);
    cluster.start(D);
    assert!(cluster.run_until(3_000, |c| c.leader() == Some(D)));
}

/// {A, B, C} has become {D, E} by joint consensus. D lags and knows only A, B and C, which are
/// gone.
#[test]
fn unknown_member_may_campaign() {
    let mut cluster = Cluster::founded(with_learners(&[A, B, C], &[D, E]), |_| {});
    let entries = vec![
        entry(1, 1),
        change(2, 1, joint(&[A, B, C], &[D, E])),
        change(3, 1, Membership::of([D, E])),
    ];
    cluster.put(D, 1, None, entries[..1].to_vec());
    cluster.put(E, 1, None, entries);
    cluster.start(D);
    cluster.start(E);
    assert!(cluster.run_until(3_000, |c| c.leader() == Some(E)));
    cluster.run(200);
    assert!(cluster.raft(D).membership().is_voter(D));
    assert!(cluster.raft(E).committed() >= Index(4));
}

/// Undoing an aborted change brought back the wrong predecessor, or none.
#[test]
fn config_rollback_exact() {
    let mut cluster = Cluster::founded(Membership::of([A, B, C]), |_| {});
    cluster.member(B).store.base = skiff_core::Position::new(1, 10);
    cluster.put(B, 1, None, Vec::new());
    cluster.start(B);
    let c2 = Membership::of([A, B]);
    let c3 = Membership::of([A, B, C, D]);
    let tail =
        vec![entry(11, 1), change(12, 1, c2.clone()), entry(13, 1), change(14, 1, c3.clone())];
    cluster.receive_crafted(A, B, 1, append(1, (10, 1), tail, 0));
    assert_eq!(**cluster.raft(B).membership(), c3);
    cluster.receive_crafted(C, B, 2, append(1, (12, 1), vec![entry(13, 2)], 0));
    assert_eq!(**cluster.raft(B).membership(), c2);
    cluster.receive_crafted(A, B, 3, append(1, (10, 1), vec![entry(11, 3)], 0));
    assert_eq!(**cluster.raft(B).membership(), Membership::of([A, B, C]));
}

/// Only committed memberships were stored, so a restarted node forgot an appended one and waited
/// for a quorum that no longer existed. Here {A, B} becomes {B}, and B restarts before the commit.
#[test]
fn uncommitted_config_survives_restart() {
    let options = Options { pre_vote: false, ..Options::default() };
    let mut cluster = Cluster::founded(Membership::of([A, B]), |c| c.options = options);
    cluster.put(B, 1, None, vec![entry(1, 1), change(2, 1, Membership::of([B]))]);
    cluster.start(B);
    cluster.time_out(B);
    assert!(cluster.raft(B).is_leader());
    assert_eq!(cluster.raft(B).committed(), Index(3));
}

/// A leader that finds a joint membership in its log commits it by both halves, never by one.
#[test]
fn recovered_joint_commits_first() {
    let mut cluster = Cluster::founded(Membership::of([A, B]), |_| {});
    cluster.put(A, 1, None, vec![change(1, 1, joint(&[A, B], &[A]))]);
    cluster.start(A);
    cluster.run(3_000);
    assert_eq!(cluster.leader(), None, "not without B, which the outgoing half needs");
    cluster.start(B);
    assert!(cluster.run_until(3_000, |c| c.raft(A).committed() >= Index(2)));
    let only = |c: &Cluster| **c.raft(A).membership() == Membership::of([A]);
    assert!(cluster.run_until(3_000, only), "then the leader leaves it, unasked");
    let ends = cluster.members[&A].store.entries.iter().position(
        |entry| matches!(&entry.payload, skiff_core::Payload::Membership(one) if !one.is_joint()),
    );
    assert_eq!(ends, Some(2), "behind the joint one and the entry that committed it");
}

/// A node that was removed while it was cut off came back with a high term and deposed one leader
/// after the other. {A, B, C} has become {A, B}; C has not heard of it.
#[test]
fn removed_node_is_quiet() {
    for pre_vote in [true, false] {
        let options = Options { pre_vote, ..Options::default() };
        let mut cluster = Cluster::founded(Membership::of([A, B, C]), |c| c.options = options);
        let entries = vec![entry(1, 1), change(2, 1, Membership::of([A, B]))];
        cluster.put(A, 1, None, entries.clone());
        cluster.put(B, 1, None, entries);
        cluster.put(C, 1, None, log(&[1]));
        cluster.start_all();
        cluster.isolate(&[C]);
        cluster.make_leader(A);
        cluster.run(30_000);
        let term = cluster.raft(A).term();
        let campaigns = cluster.raft(C).term();
        assert_eq!(campaigns > term, !pre_vote, "it campaigned a hundred timeouts long");
        cluster.heal();
        cluster.run(30_000);
        assert_eq!((cluster.leader(), cluster.raft(B).term()), (Some(A), term), "{pre_vote}");
    }
}

fn remove(cluster: &mut Cluster, at: NodeId, token: u64, id: NodeId) {
    let token = Token(token);
    let change = Change::Remove { id };
    cluster.step(at, Input::ChangeMembership { token, change });
}

/// Two leaders each removed another node from four, and both changes were committed: the second had
/// not committed anything of its own term when it began (the erratum of 2015).
#[test]
fn no_change_before_noop_commits() {
    let mut cluster = Cluster::new(&[1, 2, 3, 4], |_| {});
    cluster.make_leader(A);
    cluster.run(400);
    cluster.isolate(&[A]);
    remove(&mut cluster, A, 1, D);
    assert!(cluster.raft(A).membership().is_joint());
    while !cluster.raft(B).is_leader() {
        cluster.time_out(B);
        cluster.settle_if(|flight| !matches!(flight.message, Message::Append(_)));
    }
    remove(&mut cluster, B, 2, C);
    assert!(!cluster.raft(B).membership().is_joint(), "nothing of its term is committed");
    assert!(cluster.run_until(3_000, |c| c.answer(B, 2).is_some_and(|answer| answer.is_ok())));
    cluster.heal();
    let left = Membership::of([A, B, D]);
    let agreed =
        |c: &Cluster| [A, B, D].iter().all(|id| c.raft(*id).membership().voters == left.voters);
    assert!(cluster.run_until(5_000, agreed), "the first one's change never was");
    assert!(!cluster.raft(A).membership().is_joint());
}

/// A removed leader kept leading, or left before the other nodes knew of the commit, or a removal
/// requested through a follower never returned.
#[test]
fn leader_removes_itself() {
    for down in [false, true] {
        let mut cluster = Cluster::new(&[1, 2, 3, 4], |_| {});
        cluster.make_leader(A);
        cluster.run(700);
        if down {
            cluster.crash(D);
        }
        remove(&mut cluster, A, 1, A);
        assert!(cluster.run_until(3_000, |c| !c.raft(A).is_leader()));
        assert!(matches!(cluster.answer(A, 1), Some(Ok(_))), "its caller has its answer");
        let committed = cluster.raft(A).committed();
        let knows = |id: &&NodeId| cluster.raft(**id).committed() >= committed;
        assert!([B, C].iter().any(|id| knows(&id)), "another knows before it goes");
        let leads = |c: &Cluster| [B, C].iter().any(|id| c.raft(*id).is_leader());
        assert!(cluster.run_until(3_000, leads));
        assert!(!cluster.raft(A).is_leader());
    }
}

/// Replication to a removed node either ended when its removal was appended, although the commit
/// needed that node, or continued for ever.
#[test]
fn replicate_until_removal_commits() {
    let mut cluster = Cluster::new(&[1, 2], |_| {});
    cluster.make_leader(A);
    cluster.run(400);
    remove(&mut cluster, A, 1, B);
    assert!(cluster.run_until(1_000, |c| c.answer(A, 1).is_some_and(|answer| answer.is_ok())));
    assert_eq!(cluster.raft(B).durable(), Index(2), "the joint membership needed it");
    cluster.settle();
    let emitted = cluster.members[&B].events.iter();
    assert!(emitted.into_iter().any(|event| matches!(event, skiff_core::Event::Removed { .. })));

    let mut cluster = Cluster::new(&[1, 2, 3], |_| {});
    cluster.make_leader(A);
    cluster.run(400);
    cluster.crash(C);
    remove(&mut cluster, A, 1, C);
    assert!(cluster.raft(A).status().peers.contains_key(&C), "not while it is not committed");
    assert!(cluster.run_until(1_000, |c| c.answer(A, 1).is_some_and(|answer| answer.is_ok())));
    cluster.settle();
    cluster.propose(A, 2, "x");
    cluster.time_out(A);
    assert!(
        cluster.flights.iter().all(|flight| flight.to != C),
        "nothing goes to a dead one for ever"
    );
}

/// A node that was admitted and removed before it received its own admission campaigned for ever.
/// The newest membership in its log excluded it and was uncommitted, so it assumed that its own
/// removal was in progress.
#[test]
fn node_that_was_never_a_member_does_not_campaign() {
    let options = Options { pre_vote: false, ..Options::default() };
    let mut cluster = Cluster::founded(Membership::of([A, B, C]), |c| c.options = options);
    cluster.join(D);
    let entries = vec![entry(1, 1), change(2, 1, Membership::of([A, B]))];
    cluster.receive_crafted(A, D, 1, append(1, (0, 0), entries, 0));
    assert_eq!(**cluster.raft(D).membership(), Membership::of([A, B]));
    let term = cluster.raft(D).term();
    cluster.run(5_000);
    assert_eq!(cluster.raft(D).term(), term);
}

/// Without a no-op or client requests, a new leader knows of no committed entry, so a membership
/// change waited for ever.
#[test]
fn membership_change_commits_when_election_noop_is_disabled() {
    let mut cluster = Cluster::new(&[1, 2, 3], |c| c.options.noop = false);
    cluster.make_leader(A);
    cluster.join(D);
    let node = skiff_core::Node::default();
    let change = Change::AddLearner { id: D, node };
    cluster.step(A, Input::ChangeMembership { token: Token(1), change });
    assert!(cluster.run_until(1_000, |c| c.answer(A, 1).is_some_and(|answer| answer.is_ok())));
    assert!(cluster.raft(A).membership().contains(D));
}

/// A removed node is told of its removal even after the log and its memberships are compacted.
#[test]
fn member_removal_is_remembered_after_compaction() {
    let mut cluster = Cluster::new(&[1, 2, 3], |c| c.keep_entries = 1);
    cluster.make_leader(A);
    cluster.step(A, Input::ChangeMembership { token: Token(1), change: Change::Remove { id: C } });
    assert!(cluster.run_until(2_000, |c| c.answer(A, 1).is_some()));
    let removed = cluster.raft(A).last().index;
    for token in 10..20 {
        cluster.propose(A, token, "x");
        cluster.settle();
    }
    cluster.snapshot(A);
    cluster.settle();
    assert!(cluster.raft(A).base().index > removed, "the log does not tell any more");
    assert!(cluster.raft(A).removed_as_of(C).is_some_and(|index| index <= removed));
    assert_eq!(cluster.raft(A).removed_as_of(B), None);
}

fn add_voter(cluster: &mut Cluster, at: NodeId, token: u64, id: NodeId) {
    let change = Change::AddVoter { id, node: skiff_core::Node::default() };
    cluster.step(at, Input::ChangeMembership { token: Token(token), change });
}

/// Returns whether the membership change has succeeded.
fn made(cluster: &Cluster, at: NodeId, token: u64) -> bool {
    cluster.answer(at, token).is_some_and(|answer| answer.is_ok())
}

/// A node that was removed, wiped and added again was credited with its earlier acknowledgements,
/// and voted a second time in an old term. Here C comes back as E.
#[test]
fn re_added_id_resets_progress() {
    let mut cluster = Cluster::new(&[1, 2, 3], |_| {});
    cluster.make_leader(A);
    cluster.propose(A, 1, "x");
    // C acknowledges the entry, but its reply is delayed.
    cluster.settle_if(|flight| flight.from != C);
    cluster.flights.clear();
    let term = cluster.raft(A).term();
    let matched = cluster.raft(A).last().index;
    remove(&mut cluster, A, 2, C);
    assert!(cluster.run_until(2_000, |c| made(c, A, 2)));
    cluster.crash(C);
    add_voter(&mut cluster, A, 3, E);
    cluster.settle();
    for seq in 0..64 {
        cluster.receive_crafted(C, A, term.0, crate::common::craft::matched(seq, matched.0));
    }
    let peers = cluster.raft(A).status().peers;
    assert!(!peers.contains_key(&C), "it is nobody's peer");
    assert_eq!(peers[&E].matched, Index::ZERO, "who has come has acknowledged nothing");
    cluster.join(E);
    assert!(cluster.run_until(3_000, |c| made(c, A, 3)));
    // C has voted for A in this term. B asks the same node, now E, for another vote in the term.
    cluster.flights.clear();
    let last = cluster.raft(E).last();
    let vote = crate::common::craft::vote((last.index.0, last.term.0));
    cluster.receive_crafted(B, E, term.0, vote);
    let grants = |flight: &crate::common::Flight| {
        matches!(flight.message, Message::VoteReply { granted: true, .. })
    };
    assert!(!cluster.flights.iter().any(grants), "{:?}", cluster.flights);
}

/// A learner was promoted, and then the log was compacted past the entries that it and a slow voter
/// needed. The quorum had just grown, so nothing could commit, and no other change was allowed.
#[test]
fn promotion_meets_compaction() {
    let mut cluster = Cluster::new(&[1, 2, 3], |c| c.keep_entries = 0);
    cluster.make_leader(A);
    cluster.run(400);
    // B answers, and its disk lags; D and B are cut off as soon as the membership with D is joint.
    cluster.member(B).slow_disk = true;
    cluster.join(D);
    add_voter(&mut cluster, A, 1, D);
    for _ in 0..1_000 {
        while !cluster.flights.is_empty() && !cluster.raft(A).membership().is_joint() {
            cluster.deliver_if(|_| true);
        }
        if cluster.raft(A).membership().is_joint() {
            break;
        }
        cluster.wait();
    }
    assert!(cluster.raft(A).membership().is_joint());
    cluster.crash(B);
    cluster.member(B).slow_disk = false;
    cluster.start(B);
    cluster.isolate(&[B]);
    cluster.isolate(&[D]);
    for token in 10..30 {
        cluster.propose(A, token, "x");
    }
    cluster.settle_if(|flight| [A, C].contains(&flight.to) && [A, C].contains(&flight.from));
    cluster.snapshot(A);
    let base = cluster.raft(A).base().index;
    assert!(base > cluster.raft(B).last().index, "B needs what is gone");
    cluster.heal();
    let whole = Membership::of([A, B, C, D]);
    let mut snapshots = 0;
    for _ in 0..500 {
        cluster.run(20);
        while !cluster.supplies.is_empty() {
            cluster.supply(true);
            snapshots += 1;
        }
    }
    assert!(made(&cluster, A, 1), "the change is at its end");
    for id in [A, B, C, D] {
        assert_eq!(cluster.raft(id).membership().voters, whole.voters, "{id}");
        assert_eq!(cluster.raft(id).committed(), cluster.raft(A).committed(), "{id}");
    }
    assert!((1..10).contains(&snapshots), "{snapshots} snapshots were sent");
}

/// The log was retained for a learner whose disk hung, even after the learner was gone. On a full
/// disk no command was accepted, so no snapshot was taken, and only a snapshot would have compacted
/// the log.
#[test]
fn log_is_kept_only_for_a_responsive_learner() {
    let mut cluster = Cluster::founded(with_learners(&[A], &[B]), |c| c.keep_entries = 0);
    cluster.start_all();
    cluster.make_leader(A);
    cluster.run(400);
    cluster.member(B).slow_disk = true;
    (1..30).for_each(|token| cluster.propose(A, token, "x"));
    cluster.run(100);
    cluster.snapshot(A);
    assert!(cluster.raft(A).base().index < cluster.raft(A).snapshot().index);
    cluster.crash(B);
    cluster.run(10_000);
    assert_eq!(cluster.raft(A).base(), cluster.raft(A).snapshot());
}

/// The retention is bounded: a learner that lags too far gets a snapshot.
#[test]
fn log_is_kept_for_a_learner_up_to_a_limit() {
    let mut cluster = Cluster::founded(with_learners(&[A], &[B]), |c| c.keep_entries = 0);
    cluster.start_all();
    cluster.make_leader(A);
    cluster.run(400);
    cluster.member(B).slow_disk = true;
    let long: &'static str = Box::leak("x".repeat(1 << 20).into_boxed_str());
    for token in 1..100 {
        cluster.propose(A, token, long);
        cluster.settle();
    }
    cluster.run(100);
    cluster.snapshot(A);
    let base = cluster.raft(A).base().index;
    let last = cluster.raft(A).last().index;
    assert!(base > Index(20) && base < Index(last.0 - 50), "{base} of {last}");
}

/// During a snapshot transfer, the leader took another snapshot and compacted the entries in
/// between. The member needed exactly those entries next, and received snapshot after snapshot.
#[test]
fn leader_retains_entries_appended_during_snapshot_transfer() {
    let mut cluster = Cluster::new(&[1, 2, 3], |c| c.keep_entries = 0);
    cluster.make_leader(A);
    cluster.crash(B);
    let long: &'static str = Box::leak("x".repeat(1 << 20).into_boxed_str());
    let mut token = 0;
    let mut write = |cluster: &mut Cluster, count: u64| {
        for _ in 0..count {
            token += 1;
            cluster.propose(A, token, long);
            cluster.settle();
        }
        cluster.run(100);
        cluster.snapshot(A);
    };
    write(&mut cluster, 10);
    cluster.start(B);
    cluster.run(1_000);
    assert_eq!(cluster.supplies.len(), 1);
    let sent = cluster.member(A).store.snapshot.clone();
    write(&mut cluster, 100);
    let newest = std::mem::replace(&mut cluster.member(A).store.snapshot, sent);
    cluster.supply(true);
    cluster.member(A).store.snapshot = newest;
    // Writes continue while the member catches up.
    (0..20).for_each(|_| write(&mut cluster, 2));
    cluster.run(5_000);
    assert!(cluster.supplies.is_empty(), "it needs another");
    assert_eq!(cluster.raft(B).committed(), cluster.raft(A).committed());
}

/// The log is not compacted as soon as the snapshot arrives, because the entries appended meanwhile
/// do not all fit in flight at once.
#[test]
fn log_is_kept_until_the_member_has_caught_up() {
    let mut cluster = Cluster::new(&[1, 2, 3], |c| c.keep_entries = 0);
    cluster.make_leader(A);
    cluster.crash(B);
    let long: &'static str = Box::leak("x".repeat(1 << 20).into_boxed_str());
    let write = |cluster: &mut Cluster, tokens: std::ops::Range<u64>| {
        for token in tokens {
            cluster.propose(A, token, long);
            cluster.settle();
        }
        cluster.run(100);
    };
    write(&mut cluster, 1..10);
    cluster.snapshot(A);
    cluster.start(B);
    cluster.run(1_000);
    write(&mut cluster, 10..100);
    let has = cluster.raft(A).snapshot().index;
    cluster.supply(true);
    while cluster.raft(A).status().peers[&B].matched < has {
        if cluster.flights.is_empty() {
            cluster.wait();
        }
        cluster.deliver_if(|_| true);
    }
    cluster.member(B).slow_disk = true;
    cluster.run(500);
    cluster.snapshot(A);
    cluster.member(B).slow_disk = false;
    cluster.persist(B);
    cluster.run(5_000);
    assert!(cluster.supplies.is_empty(), "it needs another");
    assert_eq!(cluster.raft(B).committed(), cluster.raft(A).committed());
}
