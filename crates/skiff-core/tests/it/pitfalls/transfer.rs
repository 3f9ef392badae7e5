//! Successful and failed leadership transfers.

use skiff_core::{
    Append, Change, CommitStatus, Event, Input, Message, NodeId, Position, Reject, StateName, Term,
    Token, TransferFailure,
};

use crate::common::{
    Cluster, Flight, MS,
    craft::{A, B, C},
};

const TRANSFER: u64 = 900;

/// A fault of the target, and the resulting reason for the failed transfer.
type Case = (&'static str, fn(&mut Cluster), TransferFailure);

fn three() -> Cluster {
    let mut cluster = Cluster::new(&[1, 2, 3], |_| {});
    cluster.make_leader(A);
    cluster.settle();
    cluster
}

fn transfer(cluster: &mut Cluster, from: NodeId, to: NodeId) {
    cluster.step(from, Input::TransferLeadership { token: Token(TRANSFER), to: Some(to) });
}

/// Returns the reason that the caller was given for the failed transfer.
fn failure(cluster: &Cluster, from: NodeId) -> Option<TransferFailure> {
    match cluster.answer(from, TRANSFER)? {
        Err(Reject::NotTransferred { why, .. }) => Some(why),
        other => panic!("{other:?}"),
    }
}

fn is_taken(cluster: &mut Cluster, node: NodeId, token: u64) -> bool {
    cluster.propose(node, token, "x");
    cluster.answer(node, token).is_none_or(|answer| answer.is_ok())
}

/// Starts a transfer to `B` just after a command of 500 kB, which the followers are slow to store.
fn transfer_behind_a_large_command() -> Cluster {
    let mut cluster = three();
    cluster.member(B).slow_disk = true;
    cluster.member(C).slow_disk = true;
    cluster.propose(A, 1, "x".repeat(500_000).leak());
    transfer(&mut cluster, A, B);
    cluster
}

#[test]
fn the_catch_up_allows_for_large_entries_that_no_quorum_has() {
    let mut cluster = transfer_behind_a_large_command();
    cluster.run(1_500);
    assert!(cluster.answer(A, TRANSFER).is_none());
    cluster.member(B).slow_disk = false;
    cluster.persist(B);
    assert!(cluster.run_until(100, |cluster| cluster.raft(B).is_leader()));
}

#[test]
fn large_entries_that_a_quorum_has_do_not_prolong_the_catch_up() {
    let mut cluster = transfer_behind_a_large_command();
    cluster.settle();
    cluster.persist(C);
    cluster.run(400);
    assert_eq!(failure(&cluster, A), Some(TransferFailure::Behind));
}

#[test]
fn a_target_keeps_its_term_while_its_vote_waits_behind_another_write() {
    let mut cluster = three();
    let term = cluster.raft(A).term();
    cluster.member(B).slow_disk = true;
    transfer(&mut cluster, A, B);
    cluster.settle();
    assert_eq!(cluster.raft(B).term(), term.next());
    // The timer may expire before the write has been pending for long enough to count as stuck.
    cluster.time_out(B);
    cluster.member(B).slow_disk = false;
    cluster.persist(B);
    cluster.settle();
    assert!(cluster.raft(B).is_leader());
    assert_eq!(cluster.raft(B).term(), term.next());
}

/// A leader stepped down in mid-transfer. When it was elected again it still refused commands as
/// "in transfer".
#[test]
fn transfer_ends_with_the_role() {
    let mut cluster = three();
    cluster.member(B).slow_disk = true;
    cluster.propose(A, 1, "x");
    cluster.settle();
    transfer(&mut cluster, A, B);
    assert!(!is_taken(&mut cluster, A, 2));
    cluster.isolate(&[A]);
    assert!(cluster.run_until(1_000, |c| !c.raft(A).is_leader()), "it hears nobody");
    cluster.heal();
    cluster.member(B).slow_disk = false;
    cluster.persist(B);
    for _ in 0..20 {
        if cluster.raft(A).is_leader() {
            break;
        }
        cluster.run(50);
        cluster.time_out(A);
        cluster.settle();
    }
    assert!(cluster.raft(A).is_leader() && cluster.raft(A).transferring().is_none());
    assert!(is_taken(&mut cluster, A, 3), "it leads anew, and takes what comes");
}

/// `TimeoutNow` was sent while writes continued, or while the target lacked the last entries. The
/// target raised the term and lost the election.
#[test]
fn timeout_now_only_when_equal() {
    let mut cluster = three();
    let mut token = 0;
    for round in 0..100 {
        let from = cluster.leader().unwrap();
        let to = if round % 2 == 0 { B } else { C };
        let to = if to == from { A } else { to };
        let term = cluster.raft(from).term();
        for _ in 0..3 {
            token += 1;
            cluster.propose(from, 1_000 + token, "x");
        }
        // The last entries may be in flight, lost, or not yet written.
        match round % 3 {
            0 => {}
            1 => cluster.deliver_if(|flight| flight.to != to),
            _ => cluster.settle_if(|flight| flight.to != to),
        }
        cluster.step(from, Input::TransferLeadership { token: Token(round), to: Some(to) });
        let is_timeout_now = |flight: &Flight| matches!(flight.message, Message::TimeoutNow);
        let until = cluster.now.after(300 * MS);
        while cluster.raft(from).is_leader() && cluster.now < until {
            if cluster.flights.iter().any(is_timeout_now) {
                let last = cluster.raft(from).last();
                let theirs = cluster.raft(to).last();
                assert_eq!((theirs, cluster.raft(to).durable()), (last, last.index));
                assert_eq!(cluster.raft(from).committed(), last.index, "nothing is left behind");
            }
            match cluster.flights.is_empty() {
                true => cluster.wait(),
                false => cluster.deliver_if(|_| true),
            }
            token += 1;
            cluster.propose(from, 1_000 + token, "y");
        }
        cluster.settle();
        assert_eq!(cluster.leader(), Some(to), "round {round}");
        assert_eq!(cluster.raft(to).term(), Term(term.0 + 1), "the target never loses");
    }
}

/// `TimeoutNow` was lost, or the target was unable or unwilling to lead. Writes stayed blocked
/// until another node campaigned.
#[test]
fn failed_transfer_is_short() {
    let lost = |flight: &Flight| matches!(flight.message, Message::TimeoutNow);
    // If `TimeoutNow` is lost once or twice, the leader sends it again.
    for losses in [1, 2] {
        let mut cluster = three();
        transfer(&mut cluster, A, B);
        for _ in 0..losses {
            cluster.settle_if(|flight| !lost(flight));
            cluster.time_out(A);
        }
        assert!(cluster.run_until(50, |c| c.raft(B).is_leader()));
        assert!(cluster.member(A).done.contains(&Token(TRANSFER)));
    }
    let cases: [Case; 3] = [
        ("it is gone", |cluster| cluster.crash(B), TransferFailure::NotTaken),
        (
            "it is far behind",
            |cluster| {
                cluster.member(B).slow_disk = true;
                cluster.propose(A, 1, "x");
                cluster.settle();
            },
            TransferFailure::Behind,
        ),
        ("it never hears of it", |cluster| cluster.isolate(&[B]), TransferFailure::NotTaken),
    ];
    for (what, befalls, why) in cases {
        let mut cluster = three();
        befalls(&mut cluster);
        fails_shortly(cluster, what, why);
    }
    let mut cluster = Cluster::new(&[1, 2, 3], |c| c.keep_entries = 0);
    cluster.make_leader(A);
    cluster.crash(B);
    (20..30).for_each(|token| cluster.propose(A, token, "x"));
    cluster.run(100);
    cluster.snapshot(A);
    cluster.start(B);
    cluster.run(500);
    assert_eq!(cluster.supplies.len(), 1);
    fails_shortly(cluster, "a snapshot is on its way to it", TransferFailure::Behind);
}

fn fails_shortly(mut cluster: Cluster, what: &str, why: TransferFailure) {
    let term = cluster.raft(A).term();
    let begun = cluster.now;
    transfer(&mut cluster, A, B);
    assert!(!is_taken(&mut cluster, A, 7), "{what}");
    assert!(cluster.run_until(1_000, |c| failure(c, A).is_some()), "{what}");
    assert_eq!(failure(&cluster, A), Some(why), "{what}");
    assert!(cluster.now.since(begun) <= 300 * MS, "{what}: an election timeout at most");
    assert!(cluster.raft(A).is_leader() && cluster.raft(A).term() == term, "{what}");
    assert!(is_taken(&mut cluster, A, 8), "{what}");
    let aborted = Event::TransferAborted { to: B, why };
    assert!(cluster.member(A).events.contains(&aborted), "{what}");
}

/// The target used most of the timeout to catch up. The leader accepted commands again while the
/// target campaigned, and those commands failed.
#[test]
fn late_target_has_time_for_its_election() {
    let mut cluster = three();
    cluster.member(B).slow_disk = true;
    cluster.propose(A, 1, "x");
    cluster.settle();
    transfer(&mut cluster, A, B);
    cluster.run(220);
    // The target catches up, and is still storing its new term when the first timeout has passed.
    cluster.persist(B);
    cluster.run(90);
    assert_eq!(cluster.state(B), StateName::Candidate);
    assert!(cluster.raft(A).transferring().is_some(), "the leader still holds commands back");
    cluster.member(B).slow_disk = false;
    cluster.persist(B);
    cluster.settle();
    assert!(cluster.member(A).done.contains(&Token(TRANSFER)));
    assert_eq!(cluster.leader(), Some(B));
}

/// An entry was truncated, and its caller learnt of that only at the next write.
#[test]
fn outcome_on_an_idle_cluster() {
    let mut cluster = three();
    cluster.isolate(&[A]);
    for token in 1..10 {
        cluster.propose(A, token, "x");
    }
    let lost = cluster.raft(A).last();
    assert_eq!(lost, Position::new(1, 10));
    assert_eq!(cluster.raft(A).commit_status(lost), CommitStatus::Undecided);
    assert!(cluster.run_until(2_000, |c| c.raft(B).is_leader() || c.raft(C).is_leader()));
    let leader = cluster.leader().unwrap();
    cluster.settle();
    assert!(cluster.raft(leader).last().index < lost.index, "nothing stands where it stood");
    assert_eq!(cluster.raft(leader).commit_status(lost), CommitStatus::Never);
    assert_eq!(cluster.raft(leader).commit_status(Position::new(1, 1)), CommitStatus::Applied);
    cluster.heal();
    let knows = |c: &Cluster| {
        c.ids().iter().all(|id| c.raft(*id).commit_status(lost) == CommitStatus::Never)
    };
    assert!(cluster.run_until(1_000, knows), "without another write");
    assert_eq!(
        cluster.raft(A).commit_status(Position::new(7, 1)),
        CommitStatus::Never,
        "another term's entry"
    );
    assert_eq!(
        cluster.raft(A).commit_status(Position::new(7, 0)),
        CommitStatus::Never,
        "nothing stood there"
    );
    let carries = |flight: &Flight| matches!(&flight.message, Message::Append(Append { entries, .. }) if !entries.is_empty());
    assert!(!cluster.flights.iter().any(carries));
}

/// An internal entry, a membership change, was appended during a transfer, so the target never
/// caught up. The change must wait until the transfer is over.
#[test]
fn internal_entries_during_transfer() {
    let mut cluster = three();
    cluster.member(B).slow_disk = true;
    cluster.propose(A, 1, "x");
    cluster.settle();
    transfer(&mut cluster, A, B);
    let last = cluster.raft(A).last();
    let id = NodeId(4);
    cluster.join(id);
    let change = Change::AddLearner { id, node: skiff_core::Node::default() };
    cluster.step(A, Input::ChangeMembership { token: Token(2), change });
    cluster.settle();
    assert!(cluster.raft(A).transferring().is_some());
    assert_eq!(cluster.raft(A).last(), last, "nothing is appended meanwhile");
    let is_done = |c: &Cluster| c.answer(A, 2).is_some_and(|answer| answer.is_ok());
    assert!(cluster.run_until(2_000, is_done), "{:?}", cluster.answer(A, 2));
    assert!(failure(&cluster, A).is_some(), "the transfer was given up first");
    assert!(cluster.raft(A).membership().contains(id));
}
