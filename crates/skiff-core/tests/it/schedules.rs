//! Regression tests for schedules that could make a node hang, flood a peer or stop.

#![allow(clippy::unwrap_used, clippy::cast_possible_truncation, reason = "tests")]

mod lost;

use bytes::Bytes;
use skiff_core::{
    Append, Config, Entry, Event, Fatal, HardState, Index, Input, Instant, LogTime, Membership,
    Message, NodeId, Options, Output, Payload, Position, Raft, Recovered, Round, Term, Token,
};
use std::collections::BTreeSet;

use crate::common::{Cluster, Flight, MS};

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const C: NodeId = NodeId(3);

fn entry(term: u64, index: u64) -> Entry {
    Entry {
        term: Term(term),
        index: Index(index),
        time: LogTime(0),
        payload: Payload::Command(Bytes::from(format!("{index}/t{term}"))),
    }
}
fn append(seq: u64, round: u64, prev: Position, entries: Vec<Entry>, commit: u64) -> Message {
    Message::Append(Append { seq, round: Round(round), prev, entries, commit: Index(commit) })
}
fn put(c: &mut Cluster, id: NodeId, hard: HardState, entries: Vec<Entry>) {
    let m = c.members.get_mut(&id).unwrap();
    m.store.hard = hard;
    m.store.entries = entries;
}
fn hs(t: u64) -> HardState {
    HardState { term: Term(t), vote: None }
}
fn founded(ids: &[u128], f: impl Fn(&mut Config)) -> Cluster {
    Cluster::founded(Membership::of(ids.iter().map(|i| NodeId(*i))), f)
}

/// When a peer is re-added in the same term, `seq` restarts at 0 on the leader but not on the peer.
#[test]
fn replies_of_a_readded_peer_are_accepted() {
    let mut c = Cluster::new(&[1, 2], |k| {
        k.options = Options::foreign();
    });
    c.make_leader(A);
    c.settle();
    for t in 1..=2000 {
        c.propose(A, t, "x");
        c.settle();
    }
    let two = c.membership.clone();
    c.step(A, Input::SetMembership { membership: Box::new(Membership::of([A])) });
    c.settle();
    c.step(A, Input::SetMembership { membership: Box::new(two) });
    c.settle();
    c.propose(A, 9999, "after");
    c.settle();
    c.run(20_000); // 20 s of virtual time, nothing lost
    assert!(c.answer(A, 9999).is_some(), "20 s later: not committed, B alive and answering");
}

/// The leader must track entries that a follower has verified but not persisted, even after
/// `Unreachable`. Otherwise an idle cluster hangs if the follower crashes.
#[test]
fn leader_resends_entry_that_follower_lost_before_persisting() {
    let mut c = Cluster::new(&[1, 2, 3], |_| {});
    c.make_leader(A);
    c.settle();
    c.propose(A, 1, "one");
    c.settle();
    c.crash(C); // third is down for good
    c.member(B).slow_disk = true;
    c.propose(A, 2, "two");
    c.deliver_if(|f| f.to == B); // B verified it, its write is pending
    c.deliver_if(|f| f.to == A);
    c.flights.clear();
    // The transport reports that the connection has closed, and it reopens at once.
    c.step(A, Input::Unreachable { node: B });
    // B answers a heartbeat: its last entry is "two", but its match index has not advanced.
    c.time_out(A);
    c.settle_if(|f| f.to == A || f.to == B);
    // B loses power before its write completes, and restarts at once.
    c.crash(B);
    c.member(B).slow_disk = false;
    c.start(B);
    c.drain(B);
    let ok = c.run_until(30_000, |c| c.answer(A, 2).is_some() || !c.raft(A).is_leader());
    assert!(ok, "30 s later: B answers every heartbeat, entry 2 is never resent");
}

/// A read that is confirmed before its index commits must not hang when the leader is deposed.
#[test]
fn confirmed_read_is_answered_after_a_deposition() {
    let mut c = founded(&[1, 2, 3], |_| {});
    put(&mut c, A, hs(1), (1..=9).map(|i| entry(1, i)).collect());
    put(&mut c, B, hs(1), (1..=3).map(|i| entry(1, i)).collect());
    put(&mut c, C, hs(1), (1..=3).map(|i| entry(1, i)).collect());
    c.start_all();
    for id in [A, B, C] {
        c.drain(id);
    }
    let light = |f: &Flight| !matches!(&f.message, Message::Append(a) if !a.entries.is_empty() );
    for _ in 0..20 {
        if c.raft(A).is_leader() {
            break;
        }
        c.time_out(A);
        c.settle_if(light);
    }
    assert!(c.raft(A).is_leader());
    c.settle_if(light);
    c.time_out(A);
    c.settle_if(light);
    assert_eq!(c.raft(B).leader(), Some(A));
    c.read(A, 7);
    c.read(B, 8);
    c.settle_if(light);
    // Heartbeats get through, but Appends with entries do not.
    for _ in 0..2 {
        c.time_out(A);
        c.settle_if(light);
    }
    c.isolate(&[A]);
    assert!(c.run_until(10_000, |c| matches!(c.leader(), Some(l) if l != A)));
    c.heal();
    c.run(30_000);
    for id in [A, B, C] {
        println!("{id} {:?}", c.raft(id).status());
    }
    let a = c.members[&A].reads.contains_key(&Token(7)) || c.answer(A, 7).is_some();
    let b = c.members[&B].reads.contains_key(&Token(8)) || c.answer(B, 8).is_some();
    assert!(a && b, "a read hangs for ever on an idle, healthy cluster");
}

/// Probes and mismatch replies must not loop at network speed at the base of the leader's log.
#[test]
fn probing_at_the_base_ends() {
    let mut c = founded(&[1, 2, 3], |_| {});
    // A has a snapshot at 10/t3. B has entries 1 to 10 of term 2, none known to be committed.
    put(&mut c, A, hs(3), vec![entry(3, 11)]);
    c.member(A).store.base = Position::new(3, 10);
    put(&mut c, B, hs(3), (1..=10).map(|i| entry(2, i)).collect());
    put(&mut c, C, hs(3), (1..=10).map(|i| entry(2, i)).collect());
    c.start_all();
    for id in [A, B, C] {
        c.drain(id);
    }
    let mut n = 0;
    for _ in 0..20 {
        if c.raft(A).is_leader() {
            break;
        }
        c.time_out(A);
        for _ in 0..4 {
            c.deliver_if(|_| true);
        }
    }
    assert!(c.raft(A).is_leader());
    while !c.flights.is_empty() && n < 10_000 {
        n += c.flights.len();
        c.deliver_if(|_| true);
    }
    assert!(n < 200, "endless probing: {n} messages without any time passing");
}

/// The log is compacted repeatedly within one term.
#[test]
fn a_term_is_remembered_once() {
    let mut c = Cluster::new(&[1], |k| k.keep_entries = 1);
    c.make_leader(A);
    for t in 1..=5 {
        c.propose(A, t, "x");
        c.settle();
        c.snapshot(A);
    }
    c.propose(A, 6, "x");
    c.settle();
    assert!(c.raft(A).base().index > Index(4));
    let terms = c.raft(A).snapshot_point().unwrap().terms;
    assert_eq!(terms, [(Index(1), c.raft(A).term())]);
}

/// The term is `u64::MAX`.
#[test]
fn no_vote_twice_in_the_last_term() {
    let mut config = Config::new(B);
    config.options = Options::foreign();
    let rec = Recovered {
        membership: Membership::of([A, B, C]),
        hard_state: hs(1),
        ..Recovered::default()
    };
    let mut r = Raft::new(Instant(0), config, rec).unwrap();
    let mut voted = vec![];
    let mut stop = None;
    let drain = |r: &mut Raft,
                 now: Instant,
                 voted: &mut Vec<(Term, NodeId)>,
                 stop: &mut Option<Fatal>| {
        while let Some(o) = r.poll() {
            match o {
                Output::Persist(w) => {
                    println!("persist {:?}", w.hard_state);
                    r.step(now, Input::Persisted { write: w.id });
                }
                Output::Send { to, term, message: Message::VoteReply { granted: true } } => {
                    voted.push((term, to))
                }
                Output::Send { term, message: Message::Vote { .. }, .. } => voted.push((term, B)),
                Output::Stop(f) => *stop = Some(f),
                _ => {}
            }
        }
    };
    r.step(
        Instant(1),
        Input::Message {
            from: A,
            term: Term(u64::MAX),
            message: Message::Vote { last: Position::new(1, 5), transfer: false },
        },
    );
    drain(&mut r, Instant(1), &mut voted, &mut stop);
    let at = r.deadline().unwrap();
    r.step(at, Input::Timeout);
    drain(&mut r, at, &mut voted, &mut stop);
    let who: BTreeSet<NodeId> =
        voted.iter().filter(|v| v.0 == Term(u64::MAX)).map(|v| v.1).collect();
    assert!(who.len() <= 1, "two votes in one term: {who:?}");
    assert_eq!(stop, None, "stopped by a message");
}
#[test]
fn deferred_replies_are_bounded_while_disk_is_stalled() {
    let rec = Recovered {
        membership: Membership::of([A, B, C]),
        hard_state: hs(1),
        ..Recovered::default()
    };
    let mut r = Raft::new(Instant(0), Config::new(B), rec).unwrap();
    r.step(
        Instant(1),
        Input::Message { from: A, term: Term(5), message: append(1, 1, Position::ZERO, vec![], 0) },
    );
    let mut w = None;
    while let Some(o) = r.poll() {
        if let Output::Persist(x) = o {
            w = Some(x.id)
        }
    }
    let n = 20_000;
    for i in 0..n {
        r.step(
            Instant(2),
            Input::Message {
                from: C,
                term: Term(4),
                message: match i % 3 {
                    0 => append(i, i, Position::ZERO, vec![], 0),
                    1 => Message::PreVote { campaign: Term(5), last: Position::ZERO },
                    _ => Message::ReadIndex { batch: i },
                },
            },
        );
        while r.poll().is_some() {}
    }
    r.step(Instant(3), Input::Persisted { write: w.unwrap() });
    let mut sent = 0;
    while let Some(o) = r.poll() {
        if let Output::Send { .. } = o {
            sent += 1
        }
    }
    assert!(sent < 100, "{sent} promises were queued for one peer");
}

#[test]
fn silent_peer_is_not_flooded() {
    let mut c = Cluster::new(&[1, 2, 3], |_| {});
    c.make_leader(A);
    c.settle();
    let mut to_c = 0;
    let n = 5_000;
    for t in 1..=n {
        c.propose(A, t, "x");
        while !c.flights.is_empty() {
            for f in std::mem::take(&mut c.flights) {
                if f.to == C {
                    to_c += 1;
                    continue;
                }
                c.deliver(f);
            }
        }
    }
    // Reads after `Unreachable` must not flood the peer either.
    c.step(A, Input::Unreachable { node: C });
    let mut reads = 0;
    for t in 0..1000 {
        c.read(A, 100_000 + t);
        while !c.flights.is_empty() {
            for f in std::mem::take(&mut c.flights) {
                if f.to == C {
                    reads += 1;
                    continue;
                }
                c.deliver(f);
            }
        }
    }
    assert!(to_c < 200 && reads < 200);
}

/// A disconnect before the first acknowledgement must not make the leader resend its whole log.
#[test]
fn disconnect_before_first_append_reply_resends_few_entries() {
    let mut c = founded(&[1, 2, 3], |_| {});
    let log: Vec<Entry> = (1..=5_000).map(|i| entry(1, i)).collect();
    for id in [A, B, C] {
        put(&mut c, id, hs(1), log.clone());
    }
    c.start_all();
    for id in [A, B, C] {
        c.drain(id);
    }
    let no_append = |f: &Flight| !matches!(&f.message, Message::Append(_));
    for _ in 0..20 {
        if c.raft(A).is_leader() {
            break;
        }
        c.time_out(A);
        c.settle_if(no_append);
    }
    assert!(c.raft(A).is_leader());
    c.step(A, Input::Unreachable { node: C });
    let mut entries = 0;
    for _ in 0..10 {
        while !c.flights.is_empty() {
            for f in std::mem::take(&mut c.flights) {
                if f.to == C
                    && let Message::Append(a) = &f.message
                {
                    entries += a.entries.len();
                }
                c.deliver(f);
            }
        }
        c.time_out(A);
    }
    assert!(entries < 10);
}
/// With a compacted log, the leader must not emit `NeedsSnapshot` for a follower that lacks
/// nothing.
#[test]
fn disconnect_before_first_append_reply_needs_no_snapshot() {
    let mut c = founded(&[1, 2, 3], |_| {});
    put(&mut c, A, hs(1), vec![entry(1, 11), entry(1, 12)]);
    c.member(A).store.base = Position::new(1, 10);
    for id in [B, C] {
        put(&mut c, id, hs(1), (1..=12).map(|i| entry(1, i)).collect());
    }
    c.start_all();
    for id in [A, B, C] {
        c.drain(id);
    }
    let no_append = |f: &Flight| !matches!(&f.message, Message::Append(_));
    for _ in 0..20 {
        if c.raft(A).is_leader() {
            break;
        }
        c.time_out(A);
        c.settle_if(no_append);
    }
    assert!(c.raft(A).is_leader());
    c.step(A, Input::Unreachable { node: B });
    c.step(A, Input::Unreachable { node: C });
    c.run(30_000);
    assert!(
        c.raft(A).committed() > Index(12),
        "B and C hold all that A holds; nothing commits in 30 s"
    );
}

/// `SetMembership` shrinks the membership while a read is pending.
#[test]
fn read_ends_when_the_membership_shrinks() {
    let mut c = Cluster::new(&[1, 2], |k| k.options = Options::foreign());
    c.make_leader(A);
    c.settle();
    c.propose(A, 1, "x");
    c.settle();
    c.crash(B);
    c.read(A, 5);
    c.step(A, Input::SetMembership { membership: Box::new(Membership::of([A])) });
    c.run(10_000);
    assert!(c.members[&A].reads.contains_key(&Token(5)), "single voter, read not answered in 10 s");
}

/// The `prev` of an Append names a committed index with the wrong term.
#[test]
fn false_term_of_a_committed_entry_stops_the_node() {
    let mut c = founded(&[1, 2, 3], |_| {});
    c.may_stop = true;
    for id in [A, B, C] {
        put(&mut c, id, hs(3), (1..=5).map(|i| entry(3, i)).collect());
    }
    c.member(B).durable_machine = true;
    c.member(B).applied = (1..=5).map(|i| entry(3, i)).collect();
    c.start(B);
    c.drain(B);
    c.step(
        B,
        Input::Message {
            from: A,
            term: Term(3),
            message: append(1, 1, Position::new(1, 5), vec![entry(1, 6)], 5),
        },
    );
    c.crash(B);
    let again = c.try_start(B);
    assert!(again.is_ok(), "B cannot start again: {again:?}");
}

/// The configured heartbeat interval is large enough to overflow.
#[test]
fn absurd_heartbeat_does_not_overflow() {
    let rec = Recovered {
        membership: Membership::of([A, B, C]),
        hard_state: hs(1),
        ..Recovered::default()
    };
    let mut cfg = Config::new(B);
    cfg.heartbeat_interval = u64::MAX - 2;
    cfg.min_election_timeout = u64::MAX - 1;
    cfg.max_election_timeout = u64::MAX;
    let mut r = Raft::new(Instant(0), cfg, rec).unwrap();
    r.step(
        Instant(1),
        Input::Message { from: A, term: Term(5), message: append(1, 1, Position::ZERO, vec![], 0) },
    );
    r.step(Instant(1), Input::Read { token: Token(1) });
    while let Some(o) = r.poll() {
        if let Output::Persist(w) = o {
            r.step(Instant(1), Input::Persisted { write: w.id });
        }
    }
    r.step(
        Instant(2),
        Input::Message { from: A, term: Term(5), message: append(2, 2, Position::ZERO, vec![], 0) },
    );
}

/// The store returns more entries than were requested.
#[test]
fn entries_loaded_beyond_requested_range_are_not_applied() {
    let rec = Recovered {
        membership: Membership::of([A, B, C]),
        hard_state: hs(1),
        last: Position::new(1, 9),
        terms: vec![(Index(1), Term(1))],
        ..Recovered::default()
    };
    let mut r = Raft::new(Instant(0), Config::new(B), rec).unwrap();
    r.step(
        Instant(1),
        Input::Message {
            from: A,
            term: Term(1),
            message: append(1, 1, Position::new(1, 5), vec![], 5),
        },
    );
    let mut applied = 0;
    while let Some(o) = r.poll() {
        match o {
            Output::Load { load, from, to, .. } => {
                println!("load {from}..{to}");
                r.step(
                    Instant(1),
                    Input::Loaded { load, result: Ok((from.0..=9).map(|i| entry(1, i)).collect()) },
                );
            }
            Output::Apply(a) => applied = a.entries.last().unwrap().index.0,
            Output::Stop(f) => println!("stop {f:?}"),
            _ => {}
        }
    }
    assert!(applied <= 5, "applied {applied}, committed 5");
}

/// A hostile or foreign leader contradicts itself within one term.
#[test]
fn leader_that_contradicts_itself_is_ignored() {
    let rec = Recovered {
        membership: Membership::of([A, B, C]),
        hard_state: hs(3),
        ..Recovered::default()
    };
    let mut r = Raft::new(Instant(0), Config::new(B), rec).unwrap();
    let mut out = vec![];
    for m in [
        append(1, 1, Position::ZERO, (1..=4).map(|i| entry(2, i)).collect(), 0),
        append(2, 2, Position::ZERO, vec![entry(1, 1)], 0),
    ] {
        r.step(Instant(1), Input::Message { from: A, term: Term(3), message: m });
        while let Some(o) = r.poll() {
            match o {
                Output::Persist(w) => r.step(Instant(1), Input::Persisted { write: w.id }),
                Output::Send { message: Message::AppendReply(reply), .. } => {
                    println!("{reply:?}, log ends at {:?}", r.last())
                }
                Output::Stop(f) => out.push(f),
                _ => {}
            }
        }
    }
    assert!(
        !matches!(out.first(), Some(Fatal::Broken(_))),
        "a message is told to be our bug: {out:?}"
    );
}
