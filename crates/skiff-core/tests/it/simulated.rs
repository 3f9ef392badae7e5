//! Regression tests for faults found in simulated clusters, each reduced to the steps that matter.

use bytes::Bytes;
use skiff_core::{
    Append, Entry, Event, HardState, Index, Input, Instant, LogTime, Membership, Message, Options,
    Payload, Position, Round, StateName, Term,
};

use crate::common::{
    Cluster,
    craft::{A, B, C, D, change, joint, with_learners},
};

fn entry(index: u64) -> Entry {
    let payload = Payload::Command(Bytes::from_static(b"some forty bytes of a command, or more"));
    Entry { term: Term(1), index: Index(index), time: LogTime(0), payload }
}

/// A cluster whose members all hold the entries 2 to 5 of term 1, not known to be committed.
fn inherited(options: Options) -> Cluster {
    let mut cluster = Cluster::new(&[1, 2, 3], |config| {
        config.options = options;
        config.uncommitted_bytes = 300;
    });
    for id in cluster.ids() {
        cluster.crash(id);
        let store = &mut cluster.member(id).store;
        store.hard = HardState { term: Term(1), vote: None };
        store.entries = (1..=5).map(entry).collect();
    }
    cluster.start_all();
    cluster
}

/// Recovered entries do not count towards the proposal limit, but later entries must still be
/// subtracted when they commit. Otherwise, after some restarts, a leader is busy for ever with
/// nothing in flight.
#[test]
fn committed_entries_do_not_count_against_proposal_limit() {
    let mut cluster = inherited(Options::default());
    // A and C receive these entries together with the commit of their recovered entries.
    for id in [A, C] {
        let append = Append {
            seq: 1,
            round: Round(1),
            prev: Position::new(1, 5),
            entries: (6..=12).map(entry).collect(),
            commit: Index(12),
        };
        let message = Message::Append(append);
        cluster.step(id, Input::Message { from: B, term: Term(1), message });
        cluster.settle();
    }
    cluster.make_leader(A);
    cluster.settle();
    cluster.propose(A, 10, "a command that fits if nothing else is under way, because it alone has more than one hundred bytes");
    cluster.settle();
    assert!(cluster.answer(A, 10).unwrap().is_ok(), "{:?}", cluster.answer(A, 10));
}

/// Without a no-op, a leader commits inherited entries with its first command. If the limit
/// rejected that command because of the inherited entries, nothing would ever commit again.
#[test]
fn first_command_of_a_term_is_exempt_from_proposal_limit() {
    let mut cluster = inherited(Options { noop: false, ..Options::default() });
    cluster.make_leader(A);
    // A second term: what the first leader appended is cached, and counts.
    cluster.propose(A, 1, "x");
    cluster.propose(A, 2, "a command that fills the limit, with all that is inherited in front of it, and then some more bytes");
    cluster.propose(A, 3, "a command that fills the limit, with all that is inherited in front of it, and then some more bytes");
    cluster.drain(A);
    cluster.isolate(&[A]);
    cluster.run_until(5_000, |cluster| cluster.state(A) != StateName::Leader);
    cluster.heal();
    cluster.make_leader(A);
    cluster.settle();
    cluster.propose(A, 10, "y");
    cluster.settle();
    assert!(cluster.answer(A, 10).unwrap().is_ok(), "{:?}", cluster.answer(A, 10));
}

/// Even without a no-op or client requests, a leader must commit the membership change that its
/// predecessor began. Otherwise the new node is never admitted.
#[test]
fn inherited_membership_change_commits_without_client_requests() {
    let added = with_learners(&[A, B, C], &[D]);
    for membership in [added, joint(&[A, B, C], &[A, B, D])] {
        let no_noop = |config: &mut skiff_core::Config| config.options.noop = false;
        let mut cluster = Cluster::founded(Membership::of([A, B, C]), no_noop);
        for id in [A, B, C] {
            cluster.put(id, 1, None, vec![entry(1), change(2, 1, membership.clone())]);
            cluster.start(id);
        }
        cluster.make_leader(A);
        let knows = |cluster: &Cluster| cluster.raft(A).committed_membership().1.contains(D);
        assert!(cluster.run_until(1_000, knows), "{membership:?}");
    }
}

/// A node that cannot win campaigns repeatedly. If each of its terms restarted the already long
/// timers of the nodes that can win, there would be no leader for seconds.
#[test]
fn candidate_with_stale_log_does_not_delay_voter_election_timer() {
    let mut cluster =
        inherited(Options { pre_vote: false, refuse_while_led: false, ..Options::default() });
    let deadline = cluster.raft(A).deadline().unwrap();
    for turn in 1..=5 {
        let message = Message::Vote { last: Position::ZERO, transfer: false };
        cluster.now = Instant(deadline.0 / 6 * turn);
        cluster.step(A, Input::Message { from: B, term: Term(2 * turn), message: message.clone() });
        cluster.step(A, Input::Message { from: C, term: Term(2 * turn + 1), message });
    }
    assert!(cluster.raft(A).deadline().unwrap() <= deadline);
}

/// Appends are numbered from 1 in every term. A leader that also led two terms ago must not take a
/// reply from then for a current one, and report that the follower has lost its log.
#[test]
fn reply_to_stale_term_append_does_not_mark_follower_reverted() {
    let mut cluster = Cluster::new(&[1, 2, 3], |_| {});
    cluster.time_out(A);
    cluster.settle_if(|flight| !matches!(flight.message, Message::Append(_)));
    assert_eq!(cluster.state(A), StateName::Leader);
    // C has voted in this term but has no Append from A yet. It now gets one from an earlier term.
    let term = Term(cluster.raft(A).term().0 - 1);
    cluster.flights.clear();
    let seq = 1;
    let round = Round(1);
    let prev = Position::ZERO;
    let append = Append { seq, round, prev, entries: Vec::new(), commit: Index::ZERO };
    cluster.step(C, Input::Message { from: A, term, message: Message::Append(append) });
    cluster.settle_if(|flight| flight.from == C);
    let lost = |event: &Event| matches!(event, Event::Reverted { .. });
    assert!(!cluster.member(A).events.iter().any(lost), "{:?}", cluster.member(A).events);
}

/// The leader's disk hangs during a write. One follower has every entry, and the other needs old
/// entries from that disk. Nothing more commits, so the leader never appears to lag behind the
/// commit index. It must step down all the same.
#[test]
fn leader_steps_down_when_its_stalled_disk_blocks_follower_catch_up() {
    let mut cluster = Cluster::new(&[1, 2, 3], |config| config.cache_bytes = 1);
    cluster.make_leader(A);
    cluster.isolate(&[C]);
    (1..=5).for_each(|token| cluster.propose(A, token, "x"));
    cluster.settle();
    cluster.member(A).slow_disk = true;
    cluster.member(A).slow_loads = true;
    cluster.propose(A, 10, "y");
    cluster.settle();
    cluster.heal();
    assert!(cluster.run_until(20_000, |cluster| cluster.state(A) != StateName::Leader));
    assert!(cluster.run_until(10_000, |cluster| cluster.raft(B).is_leader()), "who has everything");
}

/// The rule above requires a better leader to exist. With one of three nodes away, or with two
/// nodes, the follower cannot lead alone, so stepping down would leave no leader.
#[test]
fn leader_with_slow_disk_stays_when_quorum_depends_on_it() {
    for (ids, away) in [(&[1, 2][..], None), (&[1, 2, 3][..], Some(C))] {
        let mut cluster = Cluster::new(ids, |_| {});
        cluster.make_leader(A);
        away.into_iter().for_each(|id| cluster.isolate(&[id]));
        cluster.member(A).slow_disk = true;
        cluster.propose(A, 1, "x");
        assert!(!cluster.run_until(60_000, |cluster| cluster.state(A) != StateName::Leader));
        cluster.persist(A);
        cluster.settle();
        assert!(cluster.answer(A, 1).unwrap().is_ok());
    }
}
