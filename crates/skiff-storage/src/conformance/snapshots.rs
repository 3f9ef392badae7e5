//! Snapshots.

use bytes::Bytes;
use skiff_core::{Index, LogTime, Position, Term};

use super::steps::{members, must, must_fail, open, reopen};
use crate::{
    error::StoreError,
    identity::InstanceId,
    snapshot::{SnapshotMeta, SnapshotSink},
    store::{Persistence, Store},
};

pub(super) fn genesis() -> SnapshotMeta {
    meta(1, 1)
}

fn meta(term: u64, index: u64) -> SnapshotMeta {
    SnapshotMeta {
        instance: InstanceId(0xfeed << 64),
        position: Position::new(term, index),
        time: LogTime(77),
        membership: members(&[1, 2, 3]),
        terms: vec![(Index(1), Term(1)), (Index(5), Term(term))],
        machine_version: 7,
        codec: "messagepack".to_owned(),
    }
}

#[track_caller]
fn save(store: &Store, meta: &SnapshotMeta, content: &[u8]) {
    must("saving a snapshot", store.snapshots.save(meta, content));
}

#[track_caller]
fn assert_newest(store: &Store, meta: &SnapshotMeta, content: &[u8]) {
    let newest = must("reading the newest snapshot", store.snapshots.newest());
    assert_eq!(newest, Some((meta.clone(), Bytes::copy_from_slice(content))));
}

/// A snapshot's metadata and content are read back unchanged, even if it is empty or large.
pub fn a_snapshot_comes_back_as_it_was_saved(provider: &dyn Persistence) {
    let (store, _) = open(provider);
    let large: Vec<u8> = (0..300_000_u32).map(|at| at.to_le_bytes()[0] ^ 0x55).collect();
    for (index, content) in [(1, &b""[..]), (2, b"some"), (3, &large)] {
        save(&store, &meta(1, index), content);
        assert_newest(&store, &meta(1, index), content);
    }
}

/// The newest snapshot is the one with the highest index, regardless of the order of saving.
pub fn the_newest_snapshot_wins(provider: &dyn Persistence) {
    let (store, _) = open(provider);
    save(&store, &meta(2, 20), b"twenty");
    save(&store, &meta(1, 10), b"ten");
    assert_newest(&store, &meta(2, 20), b"twenty");
    save(&store, &meta(2, 30), b"thirty");
    assert_newest(&store, &meta(2, 30), b"thirty");
}

/// Saving a snapshot replaces an existing one at the same position.
pub fn a_snapshot_of_the_same_position_is_replaced(provider: &dyn Persistence) {
    let (store, _) = open(provider);
    save(&store, &genesis(), b"a long first version");
    let second = SnapshotMeta { instance: InstanceId(2), ..genesis() };
    save(&store, &second, b"second");
    assert_newest(&store, &second, b"second");
}

/// A streamed snapshot becomes visible only when it is finished, and never if its size or checksum
/// differs from the expected one.
pub fn a_snapshot_is_there_once_it_is_finished(provider: &dyn Persistence) {
    let (store, _) = open(provider);
    save(&store, &meta(1, 10), b"ten");
    let begin = || must("creating a snapshot", store.snapshots.create(&meta(2, 20)));
    let fill = |sink: &mut dyn SnapshotSink| {
        for part in [&b"twen"[..], b"", b"ty"] {
            must("writing a snapshot", sink.write(part));
            assert_newest(&store, &meta(1, 10), b"ten");
        }
    };
    let mut sink = begin();
    fill(&mut *sink);
    drop(sink);
    let mut sink = begin();
    fill(&mut *sink);
    must_fail("finishing a snapshot with a wrong checksum", sink.finish(Some((6, 1))));
    assert_newest(&store, &meta(1, 10), b"ten");
    let mut sink = begin();
    fill(&mut *sink);
    let info = must("finishing a snapshot", sink.finish(None));
    assert_newest(&store, &meta(2, 20), b"twenty");
    let mut sink = must("creating a snapshot", store.snapshots.create(&meta(3, 30)));
    must("writing a snapshot", sink.write(b"twenty"));
    must("finishing a snapshot", sink.finish(Some((info.size, info.checksum))));
    assert_newest(&store, &meta(3, 30), b"twenty");
}

/// Only one snapshot per position can be written at a time.
pub fn a_snapshot_is_written_once_at_a_time(provider: &dyn Persistence) {
    let (store, _) = open(provider);
    let first = must("creating a snapshot", store.snapshots.create(&meta(1, 10)));
    let second = store.snapshots.create(&meta(1, 10));
    assert!(matches!(second.err(), Some(StoreError::Busy(_))), "a second writer must get `Busy`");
    must("creating a snapshot at another position", store.snapshots.create(&meta(1, 11)));
    drop(first);
    must(
        "creating a snapshot after its first writer was dropped",
        store.snapshots.create(&meta(1, 10)),
    );
}

/// A snapshot can be read in chunks from any offset, and is opened only by its exact position.
pub fn a_snapshot_is_read_piece_by_piece(provider: &dyn Persistence) {
    let (store, _) = open(provider);
    let content: Vec<u8> = (0..100_000_u32).map(|at| at.to_le_bytes()[0]).collect();
    save(&store, &meta(1, 10), &content);
    let source = must("opening a snapshot", store.snapshots.open(Position::new(1, 10)));
    assert_eq!(source.info().meta, meta(1, 10));
    assert_eq!(source.info().size, content.len() as u64);
    must("verifying a snapshot", source.verify());
    for (from, count) in [(0, 10), (1, 0), (99_999, 5), (100_000, 5), (200_000, 5), (50, 70_000)] {
        let read = must("reading a snapshot", source.read_at(from as u64, count));
        let end = content.len().min(from + count);
        let wanted = content.get(from.min(end)..end).unwrap_or_default();
        assert!(
            wanted.starts_with(&read) && read.is_empty() == wanted.is_empty(),
            "read at {from}"
        );
    }
    let missing = store.snapshots.open(Position::new(2, 10));
    assert!(missing.is_err(), "opening a snapshot with the wrong term must fail");
}

/// Only the two newest snapshots and the initial one at index 1 are kept.
pub fn old_snapshots_are_given_up(provider: &dyn Persistence) {
    let (store, _) = open(provider);
    for index in [1, 10, 20, 30, 40] {
        save(&store, &meta(1, index), b"content");
    }
    let kept = must("listing snapshots", store.snapshots.positions());
    assert_eq!(kept, [1, 30, 40].map(|index| Position::new(1, index)));
}

/// Snapshots are durable.
pub fn snapshots_survive_reopening(provider: &dyn Persistence) {
    let (store, _) = open(provider);
    save(&store, &meta(1, 10), b"ten");
    save(&store, &meta(2, 20), b"twenty");
    assert_newest(&reopen(store, provider).0, &meta(2, 20), b"twenty");
}
