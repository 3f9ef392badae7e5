//! How a node with gaps in its log handles the responses to its repair requests.

use std::path::PathBuf;

use bytes::Bytes;
use skiff_core::{
    Config, Entry, HardState, Index, Instant, LogTime, Membership, Node, NodeId, Payload, Position,
    Secret, Term,
};
use skiff_replica::{Event, Input, Job, LinkId, NotMended, Replica, ReplicaError, Settings, Start};
use skiff_storage::{
    Gap, Identity, InstanceId, Recovered, Remark, SnapshotInfo, SnapshotMeta, Standing, StoreError,
};
use skiff_transport::{
    self as wire, Body, Envelope, Fetch, Fetched, Found, Hello, Offer, Progress, Signal,
    SnapshotPiece,
};

use crate::world::machine::Counter;

const ME: NodeId = NodeId(1);
const PEER: NodeId = NodeId(2);

fn entry(term: u64, index: u64) -> Entry {
    let payload = Payload::Command(Bytes::from_static(b"x"));
    Entry { term: Term(term), index: Index(index), time: LogTime(index), payload }
}

fn repairing() -> Replica {
    replica(open_gap)
}

fn open_gap(log: &mut Recovered) {
    log.truncate_from(Index(5));
    log.open_hole(gap(5, Position::new(2, 8)));
}

fn gap(first: u64, last: Position) -> Gap {
    let path = PathBuf::new();
    let reason = String::new();
    Gap { first: Index(first), last, path, offset: 0, reason }
}

fn repairing_log() -> Recovered {
    let mut log =
        Recovered { hard_state: HardState { term: Term(2), vote: None }, ..Recovered::default() };
    log.begin_after(Position::new(1, 1));
    (2..7).for_each(|index| log.append(&entry(1, index)));
    open_gap(&mut log);
    log
}

/// Returns a membership in which all these nodes are voters.
fn members(names: &[(NodeId, &str)]) -> Membership {
    let node = |name: &str| Node { name: name.into(), address: format!("{name}:1"), level: 0 };
    Membership {
        voters: names.iter().map(|(id, _)| *id).collect(),
        nodes: names.iter().map(|(id, name)| (*id, node(name))).collect(),
        ..Membership::default()
    }
}

/// Returns a member of a three-node cluster, whose recovered log is modified by `change`.
fn replica(change: impl FnOnce(&mut Recovered)) -> Replica {
    replica_with(Position::new(1, 1), change)
}

/// Like `replica`, with a snapshot that ends at `position`.
fn replica_with(position: Position, change: impl FnOnce(&mut Recovered)) -> Replica {
    replica_of(members(&[(ME, "a"), (PEER, "b"), (NodeId(3), "c")]), position, change)
}

/// Like `replica_with`, with the given membership.
fn replica_of(
    membership: Membership,
    position: Position,
    change: impl FnOnce(&mut Recovered),
) -> Replica {
    let base = Position::new(1, 1);
    let mut log =
        Recovered { hard_state: HardState { term: Term(2), vote: None }, ..Recovered::default() };
    log.begin_after(base);
    (2..7).for_each(|index| log.append(&entry(1, index)));
    change(&mut log);
    let identity = Identity {
        standing: Standing::Member,
        cluster: "orders".into(),
        instance: Some(InstanceId(9)),
        name: "a".into(),
        node: ME,
        boot: 2,
    };
    let meta = SnapshotMeta {
        instance: InstanceId(9),
        position,
        membership,
        machine_version: 0,
        ..SnapshotMeta::default()
    };
    let mut settings =
        Settings::new::<Counter>(Config::new(NodeId::default()), 1, 9, Secret([9; 16]));
    settings.has_peers = true;
    let meta = SnapshotMeta { codec: settings.machine.codec.clone(), ..meta };
    let snapshot = Some(SnapshotInfo { meta, ..SnapshotInfo::default() });
    let start = Start { identity, log, snapshot, ..Start::default() };
    Replica::new(Instant(1_000_000), settings, start).expect("it starts")
}

fn jobs(replica: &mut Replica) -> Vec<Job> {
    let next = || {
        let job = replica.next_job()?;
        // A driver relies on this to tell the writes that may block.
        if let Job::Write(_) = job {
            assert_eq!(replica.is_repairing(), replica.raft().is_none(), "{job:?}");
        }
        Some(job)
    };
    std::iter::from_fn(next).collect()
}

/// Connects the peer and delivers its hello.
fn meet(replica: &mut Replica) -> LinkId {
    let link = LinkId::Accepted(1);
    let wrap = |body| Envelope { group: 0, from: PEER, to: NodeId(0), boot: 1, body };
    let hello = Hello {
        cluster: "orders".into(),
        instance: Some(9),
        name: "b".into(),
        address: "b:1".into(),
        standing: wire::Standing::Member,
        nonce: 4,
        feature_level: skiff_replica::FEATURE_LEVEL,
        ..Hello::default()
    };
    let now = Instant(2_000_000);
    replica.step(now, Input::Signal { link, signal: Signal::Up });
    let received = Signal::Received(wrap(Body::Hello(Box::new(hello))));
    replica.step(now, Input::Signal { link, signal: received });
    link
}

/// Returns a node that has sent its peer a `Fetch` for the gap.
fn asked() -> (Replica, LinkId, Fetch) {
    let mut replica = repairing();
    drop(jobs(&mut replica));
    let link = meet(&mut replica);
    let fetch = jobs(&mut replica).into_iter().find_map(|job| match job {
        Job::Send { envelope: Envelope { body: Body::Fetch(fetch), .. }, .. } => Some(*fetch),
        _ => None,
    });
    (replica, link, fetch.expect("it asks"))
}

fn answer(fetched: impl FnOnce(Fetch) -> Fetched) -> Vec<Job> {
    let (mut replica, link, fetch) = asked();
    deliver(&mut replica, link, Body::Fetched(Box::new(fetched(fetch))));
    jobs(&mut replica)
}

fn is_taken(jobs: &[Job]) -> bool {
    jobs.iter().any(|job| matches!(job, Job::Mend { .. } | Job::EndWith { .. }))
}

/// Unless the node checks that the entries are 5 to 8, the store rejects them and the node stops.
#[test]
fn repair_rejects_non_contiguous_entries() {
    let jobs = answer(|fetch| Fetched {
        id: fetch.id,
        found: Found::Entries,
        prev: Position::new(1, 4),
        entries: vec![entry(2, 5), entry(2, 8)],
    });
    assert!(!is_taken(&jobs), "{jobs:?}");
}

/// Entries from before the start of the log would make the directory impossible to open.
#[test]
fn repair_rejects_entries_before_the_log_start() {
    let jobs = answer(|fetch| Fetched {
        id: fetch.id,
        found: Found::Entries,
        prev: Position::new(0, 0),
        entries: (1..9).map(|index| entry(2, index)).collect(),
    });
    assert!(!is_taken(&jobs), "{jobs:?}");
}

/// The store would reject a truncation before the start of the log, and the node would stop.
#[test]
fn repair_rejects_committed_entries_before_the_log_start() {
    let jobs = answer(|fetch| Fetched {
        id: fetch.id,
        found: Found::Committed,
        prev: Position::new(0, 0),
        entries: vec![entry(3, 1)],
    });
    assert!(!is_taken(&jobs), "{jobs:?}");
}

/// Computing the index after the maximum index must not overflow.
#[test]
fn repair_rejects_the_maximum_index() {
    let jobs = answer(|fetch| Fetched {
        id: fetch.id,
        found: Found::Entries,
        prev: Position::new(1, u64::MAX),
        entries: vec![entry(2, u64::MAX), entry(2, 8)],
    });
    assert!(!is_taken(&jobs), "{jobs:?}");
}

/// Corruption that the store finds on a second scan is reported as such, not as a disk failure.
#[test]
fn corruption_found_after_repair_stops_the_node_as_corrupt() {
    let (mut replica, link, fetch) = asked();
    let fetched = Fetched {
        id: fetch.id,
        found: Found::Entries,
        prev: Position::new(1, 4),
        entries: (5..9).map(|index| entry(2, index)).collect(),
    };
    let body = Body::Fetched(Box::new(fetched));
    let envelope = Envelope { group: 0, from: PEER, to: ME, boot: 1, body };
    replica.step(Instant(3_000_000), Input::Signal { link, signal: Signal::Received(envelope) });
    let prev = Some(Position::new(1, 4));
    replica.step(Instant(4_000_000), Input::Mended { prev, result: Ok(()) });
    assert!(jobs(&mut replica).contains(&Job::Reload));
    let path = PathBuf::from("log-1");
    let corruption =
        StoreError::Corrupt { path, offset: 512, index: None, reason: "it is torn".into() };
    let reported = corruption.to_string();
    replica.step(Instant(5_000_000), Input::Reloaded { result: Err(corruption.into()) });
    let stops = jobs(&mut replica).into_iter().find_map(|job| match job {
        Job::Stop(result) => Some(result),
        _ => None,
    });
    assert_eq!(stops, Some(Err(ReplicaError::Store { reason: reported, damaged: true })));
}

/// The node emits events from the detection of a gap until its repair.
#[test]
fn log_gap_and_its_repair_are_reported() {
    let events = |replica: &mut Replica| -> Vec<Event> {
        let events = jobs(replica).into_iter().filter_map(|job| match job {
            Job::Event(event) => Some(event),
            _ => None,
        });
        events.collect()
    };
    let mut replica = replica(|log| {
        log.remarks.push(Remark::TornWrite("the tail was torn".into()));
        open_gap(log);
    });
    let reported = events(&mut replica);
    assert!(reported.contains(&Event::Remark("the tail was torn".into())), "{reported:?}");
    let is_gap = |event: &Event| matches!(event, Event::Hole(gap) if gap.first == Index(5));
    assert!(reported.iter().any(is_gap), "{reported:?}");

    let link = meet(&mut replica);
    drop(jobs(&mut replica));
    let give = |replica: &mut Replica, id| {
        let entries = (5..9).map(|index| entry(2, index)).collect();
        let prev = Position::new(1, 4);
        let body = Body::Fetched(Box::new(Fetched { id, found: Found::Entries, prev, entries }));
        let envelope = Envelope { group: 0, from: PEER, to: ME, boot: 1, body };
        let now = Instant(3_000_000);
        replica.step(now, Input::Signal { link, signal: Signal::Received(envelope) });
        assert!(is_taken(&jobs(replica)));
    };
    give(&mut replica, 1);
    let prev = Some(Position::new(1, 4));
    let reason = String::from("no room");
    let full = NotMended { recoverable: true, damaged: false, reason: reason.clone() };
    replica.step(Instant(4_000_000), Input::Mended { prev, result: Err(full) });
    assert_eq!(events(&mut replica), [Event::MendRefused { reason }]);

    // The node repeats the fetch after a while, and receives the same entries.
    replica.step(Instant(900_000_000), Input::Timeout);
    drop(jobs(&mut replica));
    give(&mut replica, 2);
    replica.step(Instant(901_000_000), Input::Mended { prev, result: Ok(()) });
    drop(jobs(&mut replica));
    let mut log = repairing_log();
    log.holes.clear();
    replica.step(Instant(902_000_000), Input::Reloaded { result: Ok(log) });
    assert!(events(&mut replica).contains(&Event::Mended));
}

/// The only other voter repeatedly responds that it has lost the same entries. That is reported
/// once.
#[test]
fn gap_that_no_peer_can_repair_is_reported_once() {
    let mut replica = replica(|log| {
        open_gap(log);
        log.memberships.push((Index(2), members(&[(ME, "a"), (PEER, "b")])));
    });
    let link = meet(&mut replica);
    let mut reported = Vec::new();
    for tenth in 1..200 {
        let now = Instant(tenth * 100_000_000);
        replica.step(now, Input::Timeout);
        for job in jobs(&mut replica) {
            match job {
                Job::Event(Event::HoleStays(gap)) => reported.push((gap.first, gap.last.index)),
                Job::Send { envelope: Envelope { body: Body::Fetch(fetch), .. }, .. } => {
                    let fetched =
                        Fetched { id: fetch.id, found: Found::Damaged, ..Fetched::default() };
                    let body = Body::Fetched(Box::new(fetched));
                    let envelope = Envelope { group: 0, from: PEER, to: ME, boot: 1, body };
                    replica.step(now, Input::Signal { link, signal: Signal::Received(envelope) });
                }
                _ => {}
            }
        }
    }
    assert_eq!(reported, [(Index(5), Index(8))]);
}

#[test]
fn repair_accepts_a_valid_response() {
    let jobs = answer(|fetch| Fetched {
        id: fetch.id,
        found: Found::Entries,
        prev: Position::new(1, 4),
        entries: (5..9).map(|index| entry(2, index)).collect(),
    });
    assert!(is_taken(&jobs));
}

/// Returns a running member with entries 2 to 6 of term 1, none of them known to be committed.
fn member() -> (Replica, LinkId) {
    let mut replica = replica(|_| {});
    let restored = |job: &Job| matches!(job, Job::RestoreSnapshot { .. });
    assert!(jobs(&mut replica).iter().any(restored), "a member restores its machine first");
    let now = Instant(2_000_000);
    replica.step(now, Input::Restored { result: Ok(()) });
    let link = meet(&mut replica);
    assert!(replica.raft().is_some());
    (replica, link)
}

fn ask(last: Position) -> Vec<Job> {
    let (mut replica, link) = member();
    let body = Body::Fetch(Box::new(Fetch { id: 7, from: Index(2), last }));
    let envelope = Envelope { group: 0, from: PEER, to: ME, boot: 1, body };
    replica.step(Instant(3_000_000), Input::Signal { link, signal: Signal::Received(envelope) });
    let mut all = jobs(&mut replica);
    let load = all.iter().find_map(|job| match job {
        Job::Load { load, from, to, .. } => Some((*load, *from, *to)),
        _ => None,
    });
    if let Some((load, from, to)) = load {
        let result = Ok((from.0..to.0).map(|index| entry(1, index)).collect());
        replica.step(Instant(4_000_000), Input::Loaded { load, result });
        all.extend(jobs(&mut replica));
    }
    all
}

fn given(jobs: &[Job]) -> Fetched {
    let fetched = jobs.iter().find_map(|job| match job {
        Job::Send { envelope: Envelope { body: Body::Fetched(fetched), .. }, .. } => Some(fetched),
        _ => None,
    });
    Fetched::clone(fetched.expect("it answers"))
}

#[test]
fn fetch_returns_entries_up_to_the_requested_position() {
    let given = given(&ask(Position::new(1, 4)));
    assert_eq!((given.found, given.prev), (Found::Entries, Position::new(1, 1)));
    assert_eq!(given.entries, (2..5).map(|index| entry(1, index)).collect::<Vec<_>>());
}

/// The local entry is durable but may still be replaced, so it proves nothing about the peer's.
#[test]
fn fetch_conflicting_with_an_uncommitted_entry_reports_a_mismatch() {
    let given = given(&ask(Position::new(2, 4)));
    assert_eq!((given.found, given.entries.len()), (Found::Differs, 0));
}

#[test]
fn fetch_beyond_the_log_end_reports_a_mismatch() {
    assert_eq!(given(&ask(Position::new(1, 9))).found, Found::Differs);
}

#[test]
fn fetch_of_the_log_base_reports_compacted() {
    assert_eq!(given(&ask(Position::new(1, 1))).found, Found::Compacted);
}

/// An entry of a later term is committed before the requested entry, and has been compacted.
/// Without the snapshot, the requester would wait until the next command.
#[test]
fn fetch_of_an_entry_superseded_by_the_snapshot_offers_the_snapshot() {
    let jobs = ask(Position::new(0, 4));
    assert_eq!(given(&jobs).found, Found::Compacted);
    let offers = |job: &Job| {
        matches!(job, Job::Send { envelope: Envelope { body: Body::Offer(_), .. }, .. })
    };
    assert!(jobs.iter().any(offers), "{jobs:?}");
}

/// A running member does not know that its entry 3 is corrupt. It still has 4 and 5, perhaps the
/// only copies. If it reported the whole range as corrupt, the requester would conclude that no
/// node has the entries, and stop. The member also learns that it cannot read an entry that it
/// acknowledged.
#[test]
fn fetch_returns_the_entries_that_are_still_readable() {
    let (mut replica, link) = member();
    let last = Position::new(1, 5);
    let body = Body::Fetch(Box::new(Fetch { id: 7, from: Index(2), last }));
    let envelope = Envelope { group: 0, from: PEER, to: ME, boot: 1, body };
    replica.step(Instant(3_000_000), Input::Signal { link, signal: Signal::Received(envelope) });
    let mut all = Vec::new();
    for _ in 0..20 {
        let some = jobs(&mut replica);
        let load = some.iter().find_map(|job| match job {
            Job::Load { load, from, to, .. } => Some((*load, *from, *to)),
            _ => None,
        });
        all.extend(some);
        let Some((load, from, to)) = load else { break };
        let result = if from <= Index(3) && Index(3) < to {
            Err(skiff_core::LoadError::Failed)
        } else {
            Ok((from.0..to.0).map(|index| entry(1, index)).collect())
        };
        replica.step(Instant(4_000_000), Input::Loaded { load, result });
    }
    let given = given(&all);
    assert_eq!(given.found, Found::Entries);
    assert_eq!(given.entries.last().map(Entry::position), Some(last));
}

fn deliver(replica: &mut Replica, link: LinkId, body: Body) {
    let envelope = Envelope { group: 0, from: PEER, to: ME, boot: 1, body };
    let signal = Signal::Received(envelope);
    replica.step(Instant(3_000_000), Input::Signal { link, signal });
}

/// Offers a snapshot that ends at `position`. Returns the node's jobs right after the offer, and
/// its jobs once all chunks are stored.
fn offered(position: Position) -> (Vec<Job>, Vec<Job>) {
    let (mut replica, link, fetch) = asked();
    let now = Instant(3_000_000);
    let deliver = |replica: &mut Replica, body| deliver(replica, link, body);
    let gone = Fetched { id: fetch.id, found: Found::Compacted, ..Fetched::default() };
    deliver(&mut replica, Body::Fetched(Box::new(gone)));
    let offer = Offer {
        transfer: 1,
        position,
        membership: Membership::of([ME, PEER, NodeId(3)]),
        terms: vec![(Index(1), Term(1)), (Index(5), position.term)],
        codec: "own".into(),
        size: 3,
        ..Offer::default()
    };
    deliver(&mut replica, Body::Offer(Box::new(offer)));
    let at_once = jobs(&mut replica);
    let chunk = SnapshotPiece { transfer: 1, offset: 0, bytes: Bytes::from_static(b"abc") };
    deliver(&mut replica, Body::Piece(Box::new(chunk)));
    let kept = jobs(&mut replica).into_iter().find_map(|job| match job {
        Job::KeepPiece(chunk) => Some(chunk.reception),
        _ => None,
    });
    let Some(reception) = kept else { return (at_once, Vec::new()) };
    replica.step(now, Input::PieceKept { reception, upto: 3, result: Ok(()) });
    let mut then = jobs(&mut replica);
    assert!(then.contains(&Job::Reload), "pieces may have come: {then:?}");
    let log = repairing_log();
    replica.step(now, Input::Reloaded { result: Ok(log) });
    then.extend(jobs(&mut replica));
    if let Some(write) = then.iter().find_map(|job| match job {
        Job::Write(write) => Some(write.id),
        _ => None,
    }) {
        replica.step(now, Input::Persisted { write });
        then.extend(jobs(&mut replica));
        let mut log = repairing_log();
        log.compact_to(position);
        replica.step(now, Input::Reloaded { result: Ok(log) });
        then.extend(jobs(&mut replica));
        replica.step(now, Input::Restored { result: Ok(()) });
        assert!(replica.raft().is_some(), "it goes on");
    }
    (at_once, then)
}

fn refused(jobs: &[Job]) -> bool {
    jobs.iter().any(|job| match job {
        Job::Send { envelope: Envelope { body: Body::Got(got), .. }, .. } => {
            got.progress == Progress::Refused
        }
        _ => false,
    })
}

#[test]
fn snapshot_repairs_a_gap_that_peers_have_compacted() {
    let position = Position::new(2, 8);
    let (at_once, then) = offered(position);
    assert!(!refused(&at_once), "{at_once:?}");
    let gives_up = then.iter().find_map(|job| match job {
        Job::Write(write) => Some((write.compact_to, write.begin_after)),
        _ => None,
    });
    assert_eq!(gives_up, Some((Some(position), None)), "what follows it stays");
}

#[test]
fn repair_snapshot_beyond_or_conflicting_with_the_log_resets_it() {
    // No entry of term 2 can be committed after an entry of term 3.
    for position in [Position::new(2, 20), Position::new(3, 8), Position::new(3, 6)] {
        let (at_once, then) = offered(position);
        assert!(!refused(&at_once), "{at_once:?}");
        let restores =
            |job: &Job| matches!(job, Job::RestoreSnapshot { position: at, .. } if *at == position);
        assert!(then.iter().any(restores), "{then:?}");
        assert!(!then.iter().any(|job| matches!(job, Job::Write(_))), "the core begins anew");
    }
}

/// If part of the gap remained, the content of the log would be unknown.
#[test]
fn repair_rejects_a_snapshot_that_ends_inside_the_gap() {
    let (at_once, then) = offered(Position::new(2, 7));
    assert!(refused(&at_once), "{at_once:?}");
    assert!(then.is_empty());
}

/// The lost entries may have replaced everything before them: another gap whose last entry is of an
/// earlier term, or readable entries. They may have included the snapshot's last entry, and the
/// entries after it were acknowledged.
#[test]
fn entries_before_a_gap_do_not_trigger_a_snapshot_restore() {
    let snapshot = Position::new(3, 3);
    let with_a_gap = replica_with(snapshot, |log| {
        log.open_hole(gap(2, Position::new(2, 4)));
        log.append(&entry(2, 5));
        log.open_hole(gap(6, Position::new(3, 6)));
        log.append(&entry(3, 7));
    });
    let with_entries = replica_with(snapshot, |log| {
        log.truncate_from(Index(2));
        (2..6).for_each(|index| log.append(&entry(2, index)));
        log.open_hole(gap(6, Position::new(3, 6)));
        log.append(&entry(3, 7));
    });
    for mut replica in [with_a_gap, with_entries] {
        let reported = jobs(&mut replica);
        assert!(
            reported.iter().any(|job| matches!(job, Job::Event(Event::Hole(_)))),
            "{reported:?}"
        );
        assert!(
            !reported.iter().any(|job| matches!(job, Job::RestoreSnapshot { .. })),
            "{reported:?}"
        );
    }
}

/// Lost entries of an earlier term than the snapshot are not part of the cluster's log, even if the
/// entry at the snapshot's position is readable.
#[test]
fn gap_from_a_term_before_the_snapshot_is_discarded() {
    let snapshot = Position::new(3, 2);
    let mut replica = replica_with(snapshot, |log| {
        log.truncate_from(Index(2));
        log.append(&entry(3, 2));
        log.open_hole(gap(3, Position::new(2, 3)));
        log.append(&entry(4, 4));
    });
    let reported = jobs(&mut replica);
    let restores =
        |job: &Job| matches!(job, Job::RestoreSnapshot { position, .. } if *position == snapshot);
    assert!(reported.iter().any(restores), "{reported:?}");
    assert!(
        !reported.iter().any(|job| matches!(job, Job::Write(_))),
        "the store would refuse that"
    );
}

/// The snapshot lists one member, and the entries that added the others are lost. The node still
/// fetches from those peers as soon as they connect.
#[test]
fn repair_fetches_from_a_peer_missing_from_the_known_membership() {
    let mut replica = replica_of(members(&[(ME, "a")]), Position::new(1, 1), open_gap);
    meet(&mut replica);
    let asks = |job: &Job| {
        matches!(job, Job::Send { envelope: Envelope { body: Body::Fetch(_), .. }, .. })
    };
    let reported = jobs(&mut replica);
    assert!(reported.iter().any(asks), "{reported:?}");
}

/// The first of several snapshots is deleted before a slow state machine reaches it, so the state
/// machine restores the next.
#[test]
fn slow_state_machine_restores_the_newest_snapshot() {
    let (mut replica, link) = member();
    let now = Instant(3_000_000);
    for (transfer, index) in [(1, 20), (2, 30)] {
        let reception = transfer;
        let position = Position::new(1, index);
        let membership = Membership::of([ME, PEER]);
        let terms = vec![(Index(1), Term(1))];
        let codec = "own".into();
        let offer = Offer { transfer, position, membership, terms, codec, ..Offer::default() };
        deliver(&mut replica, link, Body::Offer(Box::new(offer)));
        replica.step(now, Input::PieceKept { reception, upto: 0, result: Ok(()) });
        for job in jobs(&mut replica) {
            if let Job::Write(write) = job {
                replica.step(now, Input::Persisted { write: write.id });
            }
        }
        let given =
            |job: &Job| matches!(job, Job::RestoreSnapshot { position: at, .. } if *at == position);
        assert!(jobs(&mut replica).iter().any(given), "{position}");
    }
    replica
        .step(now, Input::Restored { result: Err(skiff_replica::MachineError::new("it is gone")) });
    replica.step(now, Input::Restored { result: Ok(()) });
    assert_eq!(replica.status().core.map(|core| core.applied), Some(Index(30)));
}
