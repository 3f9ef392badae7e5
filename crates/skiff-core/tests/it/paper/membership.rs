//! Chapter 4: membership changes.

use super::*;

/// 4.1: a server uses the newest configuration in its log, whether or not it is committed.
#[test]
fn section_4_1_latest_membership_in_the_log_applies() {
    let mut cluster = Cluster::new(&[1, 2, 3], |_| {});
    let bigger = Membership::of([A, B, C, D, E]);
    cluster.receive_crafted(A, B, 1, append(1, (0, 0), vec![change(1, 1, bigger.clone())], 0));
    assert_eq!(**cluster.raft(B).membership(), bigger);
    assert_eq!(cluster.raft(B).committed(), Index::ZERO);
}

/// 4.1: if the entry is removed from the log, the server goes back to the previous configuration.
#[test]
fn section_4_1_truncation_restores_the_previous_membership() {
    let mut cluster = Cluster::new(&[1, 2, 3], |_| {});
    let smaller = Membership::of([A, B]);
    cluster.receive_crafted(A, B, 1, append(1, (0, 0), vec![change(1, 1, smaller)], 0));
    cluster.receive_crafted(C, B, 2, append(1, (0, 0), vec![entry(1, 2)], 0));
    assert_eq!(**cluster.raft(B).membership(), Membership::of([A, B, C]));
}

/// 4.1: servers also answer vote requests and Appends from servers outside their configuration.
#[test]
fn section_4_1_requests_from_non_members_are_processed() {
    let mut cluster = Cluster::new(&[1, 2, 3], |_| {});
    let last = Position::ZERO;
    cluster.receive_crafted(E, A, 1, Message::Vote { last, transfer: false });
    assert_eq!(cluster.sent(A), [&Message::VoteReply { granted: true }]);
    cluster.receive_crafted(E, A, 1, append(1, (0, 0), log(&[1]), 0));
    assert_eq!(cluster.terms(A), [1]);
}

/// 4.2.1: a server that only catches up (a learner) gets entries and counts neither for elections
/// nor for commits.
#[test]
fn section_4_2_1_non_voting_members() {
    let mut cluster = Cluster::founded(with_learners(&[A, B, C], &[D, E]), |_| {});
    cluster.start_all();
    cluster.make_leader(A);
    cluster.isolate(&[B, C]);
    cluster.propose(A, 1, "x");
    cluster.settle();
    assert_eq!(cluster.raft(D).last().index, Index(2));
    assert_eq!(cluster.answer(A, 1), None, "A, D and E are three of five, but one of three voters");
}

/// 4.2.2: a leader that is not in the newest configuration replicates without counting itself.
#[test]
fn section_4_2_2_removed_leader_does_not_count_towards_quorum() {
    let mut cluster = Cluster::founded(Membership::of([A, B, C]), |c| c.options = no_pre_vote());
    cluster.put(A, 1, None, vec![change(1, 1, Membership::of([B, C]))]);
    cluster.start_all();
    cluster.time_out(A);
    cluster.deliver_if(|f| f.to == B);
    cluster.deliver_if(|_| true);
    assert!(!cluster.raft(A).is_leader(), "one vote of {{B, C}}");
    cluster.time_out(A);
    cluster.deliver_if(|_| true);
    cluster.isolate(&[C]);
    cluster.settle();
    assert!(cluster.raft(A).is_leader());
    cluster.propose(A, 1, "x");
    cluster.settle();
    assert_eq!(cluster.raft(B).last().index, cluster.raft(A).last().index);
    assert_eq!(cluster.answer(A, 1), None, "A and B hold it, B alone counts");
}

/// 4.2.3: a server that is in contact with a leader does not grant its vote and does not adopt the
/// term: a removed or partitioned server cannot disrupt the cluster.
#[test]
fn section_4_2_3_disruptive_servers() {
    let mut cluster = Cluster::new(&[1, 2, 3], |c| c.options = no_pre_vote());
    cluster.make_leader(A);
    cluster.isolate(&[C]);
    cluster.run(3_000);
    assert!(cluster.raft(C).term() > Term(3), "it campaigned alone, again and again");
    cluster.heal();
    // C's vote requests reach both other nodes before A's heartbeats reach C.
    cluster.cut.insert((A, C));
    cluster.run(1_000);
    assert!(cluster.raft(A).is_leader() && cluster.raft(A).term() == Term(1));
    assert_eq!(cluster.raft(B).term(), Term(1));
}

/// 4.3: while the configuration is joint, agreement needs separate majorities of the old and of the
/// new servers, for elections and for commits.
#[test]
fn section_4_3_joint_consensus() {
    let membership = joint(&[A, B, C], &[C, D, E]);
    for (up, elected) in [
        (vec![A, B, C], false),
        (vec![C, D, E], false),
        (vec![A, C, D], true),
        (vec![B, C, E], true),
        (vec![A, B, D, E], true),
        (vec![A, D, E], false),
    ] {
        let mut cluster = Cluster::founded(membership.clone(), |_| {});
        up.iter().for_each(|id| cluster.start(*id));
        let done = cluster.run_until(8_000, |c| c.leader().is_some());
        assert_eq!(done, elected, "{up:?}");
        if let Some(leader) = cluster.leader() {
            cluster.propose(leader, 1, "x");
            assert!(cluster.run_until(500, |c| c.answer(leader, 1).is_some()), "{up:?}");
        }
    }
}
