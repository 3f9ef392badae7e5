//! Snapshots on request, backups, and transfer rate limits.

use bytes::Bytes;
use skiff_replica::{
    Event, Index, Input, LocalRequest, NoSnapshot, Position, SnapshotError, TakenSnapshot,
    transport::{Body, Got, Joins, Offer, Progress, wire},
};

use crate::world::{
    Answer, CallId, MS, SECOND, Spec, TIMEOUT, World, followers, stranger::Stranger,
};

fn reply(world: &mut World, call: &CallId) -> Bytes {
    match world.wait(call) {
        Answer::Encoded(bytes) => bytes,
        other => panic!("{other:?}"),
    }
}

fn refused(world: &mut World, call: &CallId) -> SnapshotError {
    match world.wait(call) {
        Answer::Refused(refused) => refused.into(),
        other => panic!("{other:?}"),
    }
}

fn take(world: &mut World, name: &str) -> TakenSnapshot {
    let call = world.call(name, LocalRequest::Snapshot, TIMEOUT);
    TakenSnapshot::decode(&reply(world, &call)).expect("it says what was taken")
}

fn command(world: &mut World, name: &str, by: i64) {
    let call = world.command(name, by);
    assert!(matches!(world.wait(&call), Answer::Response(_)));
}

fn begin(world: &mut World, name: &str) -> Offer {
    let call = world.call(name, chunk(None, 0, 0), TIMEOUT);
    let envelope = wire::decode(reply(world, &call)).expect("an envelope");
    let Body::Offer(offer) = envelope.body else { panic!("{envelope:?}") };
    *offer
}

const fn chunk(position: Option<Position>, offset: u64, bytes_max: u32) -> LocalRequest {
    LocalRequest::Backup { position, offset, bytes_max }
}

fn core(world: &World, name: &str) -> skiff_core::Status {
    world.status(name).core.expect("it is a member")
}

fn applied(world: &World, name: &str) -> Index {
    core(world, name).applied
}

fn snapshots_begun(world: &World, name: &str) -> usize {
    let is_it = |event: &&Event| matches!(event, Event::SnapshotStarted { .. });
    world.events(name).iter().filter(is_it).count()
}

#[test]
fn snapshot_request_without_new_entries_returns_the_latest_snapshot() {
    let mut world = World::of_three();
    let leader = world.elect();
    command(&mut world, &leader, 5);
    let first = take(&mut world, &leader);
    assert!(!first.was_there && first.size > 0);
    assert_eq!(first.index, applied(&world, &leader));
    let second = take(&mut world, &leader);
    assert!(second.was_there);
    assert_eq!((second.index, second.term, second.size), (first.index, first.term, first.size));
    assert_eq!(snapshots_begun(&world, &leader), 1);
    command(&mut world, &leader, 5);
    assert!(take(&mut world, &leader).index > first.index);
}

#[test]
fn concurrent_snapshot_requests_are_coalesced_and_cover_applied_entries() {
    let mut world = World::of_three();
    world.spec("a").disk = 50 * MS;
    let leader = world.elect();
    command(&mut world, &leader, 1);
    let calls: Vec<CallId> =
        (0..3).map(|_| world.call(&leader, LocalRequest::Snapshot, TIMEOUT)).collect();
    let same: Vec<Bytes> = calls.iter().map(|call| reply(&mut world, call)).collect();
    assert!(same.iter().all(|one| *one == same[0]), "they are told of one");
    assert_eq!(snapshots_begun(&world, &leader), 1);

    // An entry is applied during the first snapshot, so the second request gets a later snapshot.
    let first = world.call(&leader, LocalRequest::Snapshot, TIMEOUT);
    command(&mut world, &leader, 2);
    let applied = applied(&world, &leader);
    let second = world.call(&leader, LocalRequest::Snapshot, TIMEOUT);
    reply(&mut world, &first);
    let second =
        TakenSnapshot::decode(&reply(&mut world, &second)).expect("it says what was taken");
    assert!(second.index >= applied, "{second:?}");
}

#[test]
fn non_member_rejects_snapshot_and_backup_requests() {
    let mut world = World::new();
    world.add("a", Spec::peers(&["a", "b"]));
    world.run(10 * MS);
    for call in [LocalRequest::Snapshot, chunk(None, 0, 0)] {
        let call = world.call("a", call, TIMEOUT);
        let error = refused(&mut world, &call);
        let SnapshotError::Refused { why: NoSnapshot::NotMember, .. } = error else {
            panic!("{error}");
        };
        assert_eq!(error.code(), "ENOTMEMBER");
    }
}

#[test]
fn backup_contains_every_acknowledged_command() {
    let mut world = World::of_three();
    let leader = world.elect();
    let follower = followers(&world, &leader)[0].clone();
    for number in 0..50 {
        command(&mut world, &leader, number);
    }
    let acknowledged = core(&world, &leader).committed;
    // The follower may not know yet that all these entries are committed.
    let offer = begin(&mut world, &follower);
    assert!(offer.position.index >= acknowledged, "{offer:?}");
    let mut content = Vec::new();
    while (content.len() as u64) < offer.size {
        let ask = chunk(Some(offer.position), content.len() as u64, 100);
        let call = world.call(&follower, ask, TIMEOUT);
        let bytes = reply(&mut world, &call);
        assert!(!bytes.is_empty() && bytes.len() <= 100);
        content.extend_from_slice(&bytes);
    }
    let call = world.call(&follower, chunk(Some(offer.position), offer.size, 100), TIMEOUT);
    assert!(reply(&mut world, &call).is_empty(), "it ends where it ends");
    // Sessions first, then fifty numbers of eight bytes.
    assert!(content.len() > 400);
    assert_eq!(content[content.len() - 8..], 49_i64.to_le_bytes());
}

#[test]
fn backup_respects_the_snapshot_rate_limit() {
    const RATE: u64 = 1000;
    let mut world = World::new();
    for name in ["a", "b", "c"] {
        world.add(name, Spec { rate: Some(RATE), ..Spec::peers(&["a", "b", "c"]) });
    }
    let leader = world.elect();
    for number in 0..250 {
        command(&mut world, &leader, number);
    }
    let offer = begin(&mut world, &leader);
    let mut length = 0;
    let begun = world.now;
    while length < offer.size {
        let ask = chunk(Some(offer.position), length, u32::MAX);
        let call = world.call(&leader, ask, TIMEOUT);
        length += reply(&mut world, &call).len() as u64;
        let longest = RATE * world.now.since(begun) / SECOND + RATE / 4 + 1;
        assert!(length <= longest, "{length} bytes in {} ms", world.now.since(begun) / MS);
    }
    assert!(offer.size > 2000, "it was large enough to be held back");
    assert!(world.now.since(begun) < 3 * SECOND, "and is given as fast as it may");
}

/// The default chunk size, and the default limit on bytes in flight to one member.
const CHUNK: u64 = 256 << 10;
const WINDOW: u64 = 4 << 20;

#[test]
fn snapshot_transfer_to_a_follower_respects_the_rate_limit() {
    const RATE: u64 = 1 << 20;
    let mut world = World::new();
    for name in ["a", "b", "c"] {
        let history = vec![1; 400_000];
        let rate = Some(RATE);
        let snapshots = Some(5);
        world.add(name, Spec { history, rate, snapshots, ..Spec::peers(&["a", "b", "c"]) });
    }
    let leader = world.elect();
    let lags = followers(&world, &leader)[0].clone();
    world.crash(&lags);
    (0..20).for_each(|_| command(&mut world, &leader, 1));
    take(&mut world, &leader);
    world.start(&lags);
    world.until("one is sent", |world| !world.status(&leader).sending.is_empty());
    let mut size = 0;
    let begun = world.now;
    while let Some(transfer) = world.status(&leader).sending.first() {
        let most = RATE * world.now.since(begun) / SECOND + CHUNK;
        assert!(transfer.kept <= most, "{transfer:?}, {most} at most");
        size = transfer.size;
        world.run(10 * MS);
    }
    assert!(size > 10 * CHUNK, "it was large enough to be held back");
    assert!(world.now.since(begun) < 2 * size * SECOND / RATE, "and is sent as fast as it may");
    world.until("it has all", |world| world.value(&lags) == 400_020);
}

/// A member that is slow to store chunks is not flooded.
#[test]
fn snapshot_bytes_in_flight_are_limited_by_the_window() {
    let mut world = World::new();
    let history = vec![1; 700_000];
    world.add("a", Spec { bootstrap: true, history, ..Spec::default() });
    world.elect();
    let mut receiver = Stranger::new(5, "x");
    receiver.hello.joins = Joins::AsLearner;
    let link = receiver.meets(&mut world, "a");
    world.run(SECOND);
    receiver.send_hello(&mut world, "a", link);
    let offer = world.sent_to("a", link).iter().find_map(|outgoing| match &outgoing.body {
        Body::Offer(offer) => Some((**offer).clone()),
        _ => None,
    });
    let Offer { transfer, size, .. } = offer.expect("it is offered what the cluster began with");
    assert!(size > WINDOW + 2 * CHUNK);
    for kept in [0, CHUNK] {
        let got = Got { transfer, kept, progress: Progress::Going };
        world.strange("a", link, receiver.wrap(Body::Got(Box::new(got))));
        world.run(100 * MS);
        let sent = world.sent_to("a", link).iter().map(|outgoing| match &outgoing.body {
            Body::Piece(chunk) => chunk.bytes.len() as u64,
            _ => 0,
        });
        assert_eq!(sent.sum::<u64>(), kept + WINDOW);
    }
}

#[test]
fn partitioned_node_refuses_backups_but_takes_snapshots() {
    let mut world = World::of_three();
    let leader = world.elect();
    command(&mut world, &leader, 1);
    for other in followers(&world, &leader) {
        world.cut(&leader, &other);
    }
    let call = world.call(&leader, chunk(None, 0, 0), TIMEOUT);
    assert!(matches!(world.wait(&call), Answer::Refused(_)), "it may have missed something");
    take(&mut world, &leader);
}

#[test]
fn snapshot_file_is_retained_while_a_backup_reads_it() {
    let mut world = World::of_three();
    let leader = world.elect();
    command(&mut world, &leader, 1);
    let offer = begin(&mut world, &leader);
    let ask = |world: &mut World| {
        let call = world.call(&leader, chunk(Some(offer.position), 0, 10), TIMEOUT);
        world.wait(&call)
    };
    // Two snapshots are retained, so one newer snapshot may be taken, but the next must wait.
    command(&mut world, &leader, 2);
    take(&mut world, &leader);
    command(&mut world, &leader, 3);
    let later = world.call(&leader, LocalRequest::Snapshot, 40 * SECOND);
    for _ in 0..5 {
        world.run(2 * SECOND);
        assert!(matches!(ask(&mut world), Answer::Encoded(_)));
        assert!(world.answer(&later).is_none(), "the file would be gone");
    }
    // The client stops requesting chunks, so the waiting snapshot proceeds.
    world.run(15 * SECOND);
    let Some(Answer::Encoded(taken)) = world.answer(&later) else { panic!("nothing was taken") };
    let taken = TakenSnapshot::decode(&taken).expect("it says what was taken");
    assert!(taken.index > offer.position.index);
    let Answer::Refused(refused) = ask(&mut world) else { panic!("it is gone") };
    let error = SnapshotError::from(refused);
    assert_eq!(error.code(), "ESNAPSHOTGONE", "{error}");
}

/// Returns whether the node serves a chunk of the offered snapshot.
fn is_served(world: &mut World, name: &str, offer: &Offer, offset: u64, bytes_max: u32) -> bool {
    let call = world.call(name, chunk(Some(offer.position), offset, bytes_max), TIMEOUT);
    matches!(world.wait(&call), Answer::Encoded(_))
}

/// Requests two snapshots, which displace the current snapshot unless a backup has pinned that.
fn request_two_snapshots(world: &mut World, name: &str) {
    let leader = world.elect();
    for _ in 0..2 {
        command(world, &leader, 1);
        world.run(SECOND);
        world.call(name, LocalRequest::Snapshot, 40 * SECOND);
        world.run(SECOND);
    }
}

/// A cluster of the node `a`, and a backup that has read the first byte of its snapshot.
fn backup_in_progress() -> (World, Offer) {
    let mut world = World::new();
    world.add("a", Spec::peers(&["a"]));
    world.elect();
    command(&mut world, "a", 1);
    let offer = begin(&mut world, "a");
    assert!(is_served(&mut world, "a", &offer, 0, 1));
    (world, offer)
}

#[test]
fn a_single_backup_releases_its_snapshot_with_the_last_chunk() {
    let (mut world, offer) = backup_in_progress();
    assert!(is_served(&mut world, "a", &offer, 1, u32::MAX));
    request_two_snapshots(&mut world, "a");
    assert!(!is_served(&mut world, "a", &offer, 1, u32::MAX));
}

#[test]
fn a_last_chunk_that_timed_out_can_be_retried() {
    let (mut world, offer) = backup_in_progress();
    world.spec("a").disk = 500 * MS;
    let last = world.call("a", chunk(Some(offer.position), 1, u32::MAX), 100 * MS);
    assert!(matches!(world.wait(&last), Answer::Refused(_)));
    world.spec("a").disk = MS;
    request_two_snapshots(&mut world, "a");
    assert!(is_served(&mut world, "a", &offer, 1, u32::MAX));
}

#[test]
fn backups_that_resume_after_a_restart_share_their_snapshot() {
    let (mut world, offer) = backup_in_progress();
    assert_eq!(begin(&mut world, "a").position, offer.position);
    world.crash("a");
    world.start("a");
    world.elect();

    // These look like the requests of one backup, but the slower backup still needs the rest.
    assert!(is_served(&mut world, "a", &offer, 0, 1));
    assert!(is_served(&mut world, "a", &offer, 1, u32::MAX));
    request_two_snapshots(&mut world, "a");
    assert!(is_served(&mut world, "a", &offer, 1, u32::MAX));
}

#[test]
fn a_backup_that_resumes_beside_a_new_one_shares_its_snapshot() {
    let (mut world, offer) = backup_in_progress();
    // The first backup pauses until its pin has expired.
    world.run(15 * SECOND);
    assert_eq!(begin(&mut world, "a").position, offer.position);

    assert!(is_served(&mut world, "a", &offer, 1, u32::MAX));
    request_two_snapshots(&mut world, "a");
    assert!(is_served(&mut world, "a", &offer, 0, u32::MAX));
}

#[test]
fn a_new_backup_after_a_restart_does_not_end_a_resumed_one() {
    let mut world = World::of_three();
    let leader = world.elect();
    let follower = followers(&world, &leader)[0].clone();
    command(&mut world, &leader, 1);
    let offer = begin(&mut world, &follower);
    // The restart of a follower appends no entry, so the new backup gets the same snapshot.
    world.crash(&follower);
    world.start(&follower);
    world.run(SECOND);
    assert_eq!(begin(&mut world, &follower).position, offer.position);

    assert!(is_served(&mut world, &follower, &offer, 0, u32::MAX));
    request_two_snapshots(&mut world, &follower);
    assert!(is_served(&mut world, &follower, &offer, 0, u32::MAX));
}

#[test]
fn the_retry_of_a_last_chunk_does_not_end_the_next_backup() {
    let (mut world, offer) = backup_in_progress();
    assert!(is_served(&mut world, "a", &offer, 1, u32::MAX));
    assert_eq!(begin(&mut world, "a").position, offer.position);

    assert!(is_served(&mut world, "a", &offer, 1, u32::MAX));
    request_two_snapshots(&mut world, "a");
    assert!(is_served(&mut world, "a", &offer, 0, u32::MAX));
}

/// A follower can receive a snapshot while a client copies an older one. Reporting that as a read
/// failure would make the client abandon its backup.
#[test]
fn backup_of_a_superseded_snapshot_fails_with_snapshot_gone() {
    let mut world = World::of_three();
    let leader = world.elect();
    command(&mut world, &leader, 1);
    let offer = begin(&mut world, &leader);
    let refusal_of = |world: &mut World| {
        let call = world.call(&leader, chunk(Some(offer.position), 0, 10), TIMEOUT);
        for transfer in 0..10 {
            let result = Err("there is no such file".to_owned());
            world.input(&leader, Input::PieceRead { transfer, offset: 0, result });
        }
        refused(world, &call).code().to_owned()
    };
    assert_eq!(refusal_of(&mut world), "ESNAPSHOTFAILED", "it should be there");
    command(&mut world, &leader, 2);
    take(&mut world, &leader);
    assert_eq!(refusal_of(&mut world), "ESNAPSHOTGONE");
}

#[test]
fn chunk_requests_for_unknown_snapshots_are_rejected() {
    let mut world = World::of_three();
    let leader = world.elect();
    let call = world.call(&leader, chunk(Some(Position::new(1, 1)), 0, u32::MAX), TIMEOUT);
    world.wait(&call);
    for position in [Position::default(), Position::new(9, 900), Position::new(u64::MAX, u64::MAX)]
    {
        let call = world.call(&leader, chunk(Some(position), u64::MAX, 0), TIMEOUT);
        assert_eq!(refused(&mut world, &call).code(), "ESNAPSHOTGONE");
    }
    assert!(world.is_running(&leader));
}

/// The only snapshot that could bring a follower up to date is corrupt. The leader writes it again,
/// although nothing has been committed since it was taken.
#[test]
fn corrupt_snapshot_is_replaced() {
    let mut world = World::new();
    for name in ["a", "b", "c"] {
        world.add(name, Spec { snapshots: Some(5), ..Spec::peers(&["a", "b", "c"]) });
    }
    let leader = world.elect();
    let lags = followers(&world, &leader)[0].clone();
    world.crash(&lags);
    (0..20).for_each(|_| command(&mut world, &leader, 1));
    take(&mut world, &leader);
    world.corrupt_snapshot(&leader);
    world.start(&lags);

    world.until("it has all", |world| world.value(&lags) == 20);
    let is_aborted = |event: &Event| matches!(event, Event::SnapshotAborted { .. });
    assert!(world.events(&leader).iter().any(is_aborted));
}

#[test]
fn backup_tasks_stream_only_if_the_snapshot_cannot_be_stored() {
    for (detached, stream_jobs) in [(None, 0), (Some("deleted".to_owned()), 2)] {
        let spec = Spec { bootstrap: true, ..Spec::default() };
        let mut world = World::new();
        world.add("a", spec);
        world.elect();
        command(&mut world, "a", 1);
        world.notify("a", skiff_replica::Notice::Detached(detached));
        let offer = begin(&mut world, "a");
        let read = world.call("a", chunk(Some(offer.position), 0, 100), TIMEOUT);
        assert!(!reply(&mut world, &read).is_empty());
        assert_eq!(world.node_mut("a").running.as_ref().unwrap().stream_jobs, stream_jobs);
    }
}
