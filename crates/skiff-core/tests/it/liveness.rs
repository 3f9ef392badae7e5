//! The liveness rules, with tests for each. Every rule fixes a deadlock that some implementation
//! ran into. The numbers follow the protocol description. The rules for membership changes,
//! leader-initiated transfer and snapshots are tested with those features.

use skiff_core::{
    Append, AppendOutcome, Event, Fault, Index, Input, LogTime, Membership, Message, NodeId,
    Options, Payload, Position, Reject, Round, StateName, Term, Token,
};

use crate::common::{
    self, Cluster, MS,
    craft::{A, B, C, D, E, change, entry, joint, log, with_learners},
};

fn empty_append(seq: u64, round: u64, prev: Position) -> Message {
    let commit = Index::ZERO;
    Message::Append(Append { seq, round: Round(round), prev, entries: Vec::new(), commit })
}

/// Returns the time until the node's deadline, in milliseconds.
fn time_to_deadline(cluster: &Cluster, id: NodeId) -> u64 {
    cluster.raft(id).deadline().unwrap().since(cluster.now) / MS
}

fn no_pre_vote() -> Options {
    Options { pre_vote: false, ..Options::default() }
}

/// Replies carry the term, and a pre-candidate adopts a higher one. A and B are all that is left:
/// A's log is short and its term high, B's log is long and its term low. Each refuses the other's
/// pre-vote; only because the refusal carries the term can B come to lead.
#[test]
fn rule_1_replies_carry_the_term() {
    for (short_term, long_term) in [(5, 1), (9, 8)] {
        let mut cluster = Cluster::founded(Membership::of([A, B, C]), |_| {});
        cluster.put(A, short_term, Some(A), log(&[1]));
        cluster.put(B, long_term, None, log(&[1, 1, 1]));
        cluster.start(A);
        cluster.start(B);
        assert!(cluster.run_until(2_000, |c| c.leader() == Some(B)));
        assert!(cluster.raft(B).term() > Term(short_term));
    }
}

/// Refusing a vote because a leader is active does not raise the voter's term. Otherwise the voter
/// would reject its leader, whose term is lower.
#[test]
fn rule_1_a_refusal_does_not_raise_the_voters_term() {
    let mut cluster = Cluster::new(&[1, 2, 3], |_| {});
    cluster.make_leader(A);
    let last = Position::new(9, 9);
    cluster.receive_crafted(C, B, 8, Message::Vote { last, transfer: false });
    cluster.receive_crafted(C, B, 8, Message::PreVote { campaign: Term(9), last });
    assert_eq!(cluster.raft(B).term(), Term(1));
    assert_eq!(cluster.raft(B).leader(), Some(A));
    cluster.flights.clear();
    cluster.propose(A, 1, "x");
    cluster.settle();
    assert_eq!(cluster.raft(B).committed(), Index(2));
}

/// A stale Append is answered, and its sender adopts the higher term. Otherwise a superseded leader
/// would keep appending entries that can never commit.
#[test]
fn rule_1_a_stale_append_is_answered() {
    let mut cluster = Cluster::new(&[1, 2, 3], |c| c.options.check_quorum = false);
    cluster.make_leader(A);
    cluster.isolate(&[A]);
    assert!(cluster.run_until(5_000, |c| c.raft(B).is_leader() || c.raft(C).is_leader()));
    assert!(cluster.raft(A).is_leader(), "without check-quorum it cannot know better");
    cluster.heal();
    // Deliver only A's messages and the replies to its Appends.
    cluster.time_out(A);
    cluster.settle_if(|f| f.from == A || matches!(f.message, Message::AppendReply(_)));
    assert!(!cluster.raft(A).is_leader());
    assert!(cluster.raft(A).term() > Term(1));
}

/// Check-quorum makes the leader step down, not just reject requests. Every pending request is
/// answered.
#[test]
fn rule_2_check_quorum_steps_down_and_answers() {
    let mut cluster = Cluster::new(&[1, 2, 3], |_| {});
    cluster.make_leader(A);
    cluster.isolate(&[A]);
    cluster.propose(A, 1, "x");
    cluster.read(A, 2);
    assert!(cluster.run_until(700, |c| c.state(A) != StateName::Leader));
    let position = Position::new(1, 2);
    assert_eq!(cluster.answer(A, 1), Some(Err(Reject::LeadershipLost { position, leader: None })));
    assert_eq!(cluster.answer(A, 2), Some(Err(Reject::NotLeader { leader: None })));
}

/// In a joint membership, the leader needs responses from a majority of each half.
#[test]
fn rule_2_check_quorum_needs_both_halves() {
    for lost in [[B, C], [D, E]] {
        // Otherwise the leader would complete the change at once.
        let stays = |config: &mut skiff_core::Config| config.options.fixed_membership = true;
        let mut cluster = Cluster::founded(joint(&[A, D, E], &[A, B, C]), stays);
        cluster.start_all();
        cluster.make_leader(A);
        cluster.run(1_000);
        assert!(cluster.raft(A).is_leader());
        cluster.isolate(&lost);
        assert!(cluster.run_until(700, |c| !c.raft(A).is_leader()), "without {lost:?}");
    }
}

/// Responses from learners do not count towards check-quorum.
#[test]
fn rule_2_check_quorum_does_not_count_learners() {
    let learners = [D, E, NodeId(6)];
    let mut cluster = Cluster::founded(with_learners(&[A, B, C], &learners), |_| {});
    cluster.start_all();
    cluster.make_leader(A);
    cluster.isolate(&[B, C]);
    assert!(cluster.run_until(700, |c| !c.raft(A).is_leader()));
}

/// The vote requests of a transfer's target bypass pre-vote and the active-leader check. Otherwise
/// a transfer from a healthy leader could never succeed.
#[test]
fn rule_3_a_transfers_votes_bypass_the_refusals() {
    let mut cluster = Cluster::new(&[1, 2, 3], |_| {});
    cluster.make_leader(A);
    cluster.receive_crafted(A, B, 1, Message::TimeoutNow);
    assert!(
        cluster.flights.iter().all(|f| matches!(f.message, Message::Vote { transfer: true, .. }))
    );
    // A heartbeat from the old leader arrives in between, and must not stop the campaign.
    cluster.receive_crafted(A, B, 1, empty_append(90, 90, Position::new(1, 1)));
    assert_eq!(cluster.state(B), StateName::Candidate);
    cluster.settle();
    assert!(cluster.raft(B).is_leader());
}

/// A node outside of its newest membership answers votes: {A, B, C} became {A, B, D}, B has not
/// heard of it, C has left and A is dead. B and D are a majority of the new set and can elect.
#[test]
fn rule_4_node_votes_for_candidate_it_knows_only_as_learner() {
    let mut cluster = Cluster::founded(with_learners(&[A, B, C], &[D]), |_| {});
    cluster.put(B, 1, None, log(&[1]));
    cluster.put(D, 1, None, vec![entry(1, 1), change(2, 1, Membership::of([A, B, D]))]);
    cluster.start(B);
    cluster.start(D);
    assert!(cluster.run_until(3_000, |c| c.leader() == Some(D)));
    cluster.run(500);
    assert_eq!(cluster.raft(D).committed(), Index(3));
}

/// A node outside an uncommitted membership campaigns without counting itself. It may be the only
/// node with the entry that removes it, in which case no other node can win.
#[test]
fn rule_4_removed_node_campaigns_until_its_removal_commits() {
    let mut cluster = Cluster::founded(Membership::of([A, B, C]), |_| {});
    cluster.put(A, 1, None, vec![change(1, 1, Membership::of([B, C]))]);
    cluster.start(A);
    cluster.start(B);
    cluster.run(2_000);
    assert_eq!(cluster.leader(), None, "B alone is no majority of {{B, C}}, and A does not count");
    cluster.start(C);
    // B and C cannot reach each other, so only A can win, with both their votes.
    cluster.cut_between(&[B], &[C]);
    assert!(cluster.run_until(3_000, |c| c.raft(A).committed() >= Index(1)));
    assert_eq!(cluster.raft(B).membership().voters, [B, C].into());
}

/// A learner answers votes: it may have been made a voter without knowing it. {A, B, C} with
/// learner D has become {A, B, C, D}, which D has not heard; A needs D.
#[test]
fn rule_4_learners_answer_votes() {
    let mut cluster = Cluster::founded(with_learners(&[A, B, C], &[D]), |_| {});
    for id in [A, B] {
        cluster.put(id, 1, None, vec![change(1, 1, Membership::of([A, B, C, D]))]);
    }
    [A, B, D].into_iter().for_each(|id| cluster.start(id));
    assert!(cluster.run_until(3_000, |c| c.leader().is_some()));
    assert!(cluster.run_until(500, |c| c.raft(D).membership().is_voter(D)));
}

/// A learner never campaigns.
#[test]
fn rule_4_learners_do_not_campaign() {
    let mut cluster = Cluster::founded(with_learners(&[A], &[D]), |_| {});
    cluster.start(D);
    cluster.run(3_000);
    assert_eq!((cluster.state(D), cluster.raft(D).term()), (StateName::Follower, Term(0)));
    assert!(cluster.flights.is_empty());
}

/// Granting a pre-vote postpones the voter's own candidacy by a heartbeat interval.
#[test]
fn rule_8_granting_a_pre_vote_postpones_the_own_candidacy() {
    let mut cluster = Cluster::new(&[1, 2, 3], |_| {});
    let at = cluster.raft(B).deadline().unwrap();
    cluster.now = at;
    let last = Position::ZERO;
    cluster.receive_crafted(A, B, 0, Message::PreVote { campaign: Term(1), last });
    assert_eq!(time_to_deadline(&cluster, B), 50);
    // A refusal postpones nothing: a candidate that cannot win must not delay a better one.
    let mut cluster = Cluster::new(&[1, 2, 3], |_| {});
    cluster.now = at;
    cluster.receive_crafted(A, B, 0, Message::PreVote { campaign: Term(0), last });
    assert_eq!(time_to_deadline(&cluster, B), 0);
}

/// When its connection to the leader closes, a follower starts a pre-vote after a random part of a
/// heartbeat interval, so a killed leader is replaced long before the election timeout. Because of
/// the pre-vote, a broken connection alone changes nothing.
#[test]
fn rule_8_closed_leader_connection_shortens_election_timeout() {
    let mut waits = Vec::new();
    for seed in 0..20 {
        let mut cluster = Cluster::new(&[1, 2, 3], |c| c.seed += seed);
        cluster.make_leader(A);
        cluster.crash(A);
        cluster.step(B, Input::Unreachable { node: A });
        waits.push(time_to_deadline(&cluster, B));
        cluster.step(C, Input::Unreachable { node: A });
        let start = cluster.now;
        assert!(cluster.run_until(1_000, |c| c.leader().is_some()));
        assert!(cluster.now.since(start) <= 350 * MS);
    }
    assert!(waits.iter().all(|wait| *wait <= 50));
    waits.sort_unstable();
    waits.dedup();
    assert!(waits.len() > 5, "a random part of it: {waits:?}");
}

#[test]
fn rule_8_one_broken_connection_does_not_depose_the_leader() {
    let mut cluster = Cluster::new(&[1, 2, 3], |_| {});
    cluster.make_leader(A);
    cluster.run(500);
    cluster.step(B, Input::Unreachable { node: A });
    cluster.cut_between(&[A], &[B]);
    cluster.run(2_000);
    assert_eq!((cluster.raft(A).is_leader(), cluster.raft(A).term()), (true, Term(1)));
}

/// A leader steps down if an entry that the followers committed is still not durable on its own
/// disk two election timeouts later. Only then does it have a fault that other nodes do not.
#[test]
fn rule_9_a_leader_with_a_stuck_disk_steps_down() {
    let mut cluster = Cluster::new(&[1, 2, 3], |_| {});
    cluster.make_leader(A);
    cluster.member(A).slow_disk = true;
    let payload = Payload::Session("x".into());
    cluster.step(A, Input::Propose { token: Token(1), payload, time: LogTime(1) });
    cluster.propose(A, 2, "y");
    cluster.settle();
    assert_eq!(cluster.raft(A).committed(), Index(3));
    let since = cluster.now;
    assert!(cluster.run_until(1_000, |c| !c.raft(A).is_leader()));
    assert!((600..=660).contains(&(cluster.now.since(since) / MS)));
    assert!(cluster.run_until(2_000, |c| c.leader().is_some_and(|id| id != A)));
    // The old leader cannot apply the command, so it releases a session to retry elsewhere.
    let position = Position::new(1, 2);
    assert_eq!(cluster.answer(A, 1), Some(Err(Reject::LeadershipLost { position, leader: None })));
    // Any other caller could not retry, and gets its response once the disk comes back.
    assert_eq!(cluster.answer(A, 2), None);
    cluster.member(A).slow_disk = false;
    cluster.persist(A);
    cluster.run(1_000);
    assert!(cluster.raft(A).status().applied >= Index(3));
    assert!(matches!(cluster.answer(A, 2), Some(Ok(_))));
}

#[test]
fn rule_9_long_election_timeouts_do_not_lengthen_a_stall() {
    let mut cluster = Cluster::new(&[1, 2, 3], |config| {
        config.min_election_timeout = 1_000 * MS;
        config.max_election_timeout = 2_000 * MS;
    });
    cluster.make_leader(A);
    cluster.member(A).slow_disk = true;
    cluster.propose(A, 1, "x");
    cluster.settle();
    let since = cluster.now;
    assert!(cluster.run_until(5_000, |c| !c.raft(A).is_leader()));
    assert!((2_000..=2_060).contains(&(cluster.now.since(since) / MS)));
}

/// A released read may be retried as a linearizable one, which need not see an uncommitted index.
#[test]
fn a_deposed_leader_with_a_stuck_disk_releases_only_reads_of_committed_entries() {
    let mut cluster = Cluster::new(&[1, 2, 3], |_| {});
    cluster.make_leader(A);
    cluster.member(A).slow_disk = true;
    cluster.propose(A, 1, "x");
    cluster.settle();
    let raft = cluster.member(A).raft.as_mut().unwrap();
    raft.read_at(Token(2), Index(2));
    raft.read_at(Token(3), Index(100));
    assert!(cluster.run_until(3_000, |c| c.leader().is_some_and(|id| id != A)));
    assert!(matches!(cluster.answer(A, 2), Some(Err(Reject::NotLeader { .. }))));
    assert_eq!(cluster.answer(A, 3), None);
}

/// A leader with a slow but progressing disk stays if the other disks are no faster.
#[test]
fn rule_9_leader_with_slow_but_progressing_disk_keeps_leadership() {
    let mut cluster = Cluster::new(&[1, 2, 3], |_| {});
    cluster.make_leader(A);
    cluster.member(A).slow_disk = true;
    for token in 1..10 {
        cluster.propose(A, token, "x");
        cluster.run(400);
        cluster.persist(A);
    }
    assert!(cluster.raft(A).is_leader());
}

/// A node does not campaign if its disk is full, or if a write has been pending for longer than an
/// election timeout: it would be no better as a leader.
#[test]
fn rule_9_a_stuck_disk_does_not_campaign() {
    let mut cluster = Cluster::new(&[1, 2, 3], |_| {});
    cluster.make_leader(A);
    cluster.member(B).slow_disk = true;
    cluster.propose(A, 1, "x");
    cluster.run(400);
    cluster.crash(A);
    cluster.crash(C);
    cluster.run(3_000);
    assert_eq!((cluster.state(B), cluster.raft(B).leader()), (StateName::Follower, None));
    cluster.persist(B);
    assert!(cluster.run_until(500, |c| c.state(B) == StateName::Candidate));
}

#[test]
fn rule_9_a_full_disk_does_not_campaign() {
    let mut cluster = Cluster::new(&[1, 2, 3], |_| {});
    cluster.make_leader(A);
    cluster.member(A).slow_disk = true;
    cluster.propose(A, 1, "x");
    cluster.isolate(&[A]);
    let mut tries = 0;
    while cluster.now < common::at(3_000) {
        if let Some(write) = cluster.member(A).pending.take() {
            cluster.step(A, Input::Fault(Fault::WriteRefused { write: write.id }));
            tries += 1;
        }
        cluster.time_out(A);
        assert_eq!(cluster.state(A), StateName::Follower);
    }
    // After 50 ms, 100, 200 and so on; never after more than a second.
    assert!((6..=8).contains(&tries), "it goes on trying, ever more seldom: {tries}");
    cluster.member(A).slow_disk = false;
    cluster.persist(A);
    cluster.heal();
    assert!(cluster.run_until(1_000, |c| c.leader().is_some()));
}

/// A slow state machine is no reason for an election, however slow.
#[test]
fn rule_9_slow_state_machine_never_causes_an_election() {
    let mut cluster = Cluster::new(&[1, 2, 3], |_| {});
    cluster.make_leader(A);
    cluster.members.values_mut().for_each(|member| member.slow_machine = true);
    cluster.propose(A, 1, "x");
    cluster.run(5_000);
    assert_eq!((cluster.leader(), cluster.raft(A).term()), (Some(A), Term(1)));
}

/// Any valid message of the current leader restarts the election timer, also one whose content is
/// refused: a follower deep in catch-up would otherwise campaign for ever.
#[test]
fn rule_10_a_refused_append_restarts_the_timer() {
    let mut cluster = Cluster::new(&[1, 2, 3], |_| {});
    for seq in 1..40 {
        cluster.receive_crafted(A, B, 1, empty_append(seq, seq, Position::new(1, 1_000)));
        assert!(time_to_deadline(&cluster, B) >= 150);
        let refused = cluster.flights.pop().unwrap();
        let Message::AppendReply(reply) = refused.message else { panic!() };
        assert!(matches!(reply.outcome, AppendOutcome::Mismatch { .. }));
        cluster.now = cluster.now.after(140 * MS);
        cluster.step(B, Input::Timeout);
    }
    assert_eq!(cluster.state(B), StateName::Follower);
}

/// A voter's timer starts when its vote is sent, not when it is requested. Otherwise a slow disk
/// would make the voter campaign against the leader that it has just elected.
#[test]
fn rule_11_voter_timer_starts_when_its_vote_is_sent() {
    let mut cluster = Cluster::new(&[1, 2, 3], |_| {});
    cluster.member(B).slow_disk = true;
    let last = Position::ZERO;
    cluster.receive_crafted(A, B, 1, Message::Vote { last, transfer: false });
    for _ in 0..5 {
        cluster.now = cluster.now.after(200 * MS);
        cluster.step(B, Input::Timeout);
        assert_eq!(cluster.state(B), StateName::Follower);
    }
    assert!(cluster.flights.is_empty());
    cluster.persist(B);
    assert_eq!(cluster.flights.len(), 1);
    assert!(time_to_deadline(&cluster, B) >= 150);
}

/// Refusing a vote does not restart the timer: a stale candidate that keeps asking must not delay a
/// node that could win.
#[test]
fn rule_11_a_refused_vote_restarts_nothing() {
    let mut cluster = Cluster::founded(Membership::of([A, B, C]), |c| c.options = no_pre_vote());
    cluster.put(B, 1, None, log(&[1, 1]));
    cluster.start(B);
    let at = cluster.raft(B).deadline().unwrap();
    // The first request makes B a follower in a new term. The later requests are in that term.
    cluster.receive_crafted(A, B, 2, Message::Vote { last: Position::ZERO, transfer: false });
    let restarted = cluster.raft(B).deadline().unwrap();
    assert!(restarted.since(at) <= 300 * MS);
    for _ in 0..5 {
        cluster.now = cluster.now.after(20 * MS);
        cluster.receive_crafted(A, B, 2, Message::Vote { last: Position::ZERO, transfer: false });
        assert_eq!(cluster.raft(B).deadline(), Some(restarted));
    }
}

/// A candidate's timer starts when its vote requests are sent.
#[test]
fn rule_11_candidate_timer_starts_when_its_vote_requests_are_sent() {
    let mut cluster = Cluster::new(&[1, 2, 3], |c| c.options = no_pre_vote());
    cluster.member(A).slow_disk = true;
    cluster.time_out(A);
    cluster.now = cluster.now.after(140 * MS);
    cluster.persist(A);
    assert_eq!(cluster.flights.len(), 2);
    assert!(time_to_deadline(&cluster, A) >= 150);
}

/// The timeout range doubles after each failed election, up to a factor of eight, until a leader
/// makes contact.
#[test]
fn rule_11_the_range_doubles_after_failed_rounds() {
    let mut cluster = Cluster::new(&[1, 2, 3], |c| c.options = no_pre_vote());
    cluster.isolate(&[A]);
    cluster.time_out(A);
    for factor in [1, 2, 4, 8, 8, 8] {
        assert!((150 * factor..=300 * factor).contains(&time_to_deadline(&cluster, A)));
        cluster.time_out(A);
    }
    cluster.receive_crafted(B, A, 99, empty_append(1, 1, Position::ZERO));
    assert!((150..=300).contains(&time_to_deadline(&cluster, A)));
}

/// A heartbeat reply waits only for the term to be durable. The leader gets its reply at once,
/// however long the follower's disk takes to write entries.
#[test]
fn rule_11_heartbeat_reply_does_not_wait_for_disk_write() {
    let mut cluster = Cluster::new(&[1, 2, 3], |_| {});
    cluster.make_leader(A);
    cluster.member(B).slow_disk = true;
    cluster.member(C).slow_disk = true;
    cluster.propose(A, 1, "x");
    cluster.settle();
    cluster.run(3_000);
    assert_eq!((cluster.leader(), cluster.raft(A).term()), (Some(A), Term(1)));
    cluster.read(A, 2);
    cluster.settle();
    assert_eq!(cluster.members[&A].reads[&Token(2)], Index(1), "reads go on");
    assert_eq!(cluster.answer(A, 1), None, "writes wait");
    assert!(cluster.members[&B].events.iter().any(|e| matches!(e, Event::SlowDisk { .. })));
}
