//! Specific sequences of disk faults that put acknowledged data at risk.

use std::ops::Range;

use skiff_core::Position;
use skiff_storage::{SnapshotMeta, SnapshotStore, StoreError};
use skiff_wal::disk::sim::{CrashOutcome, Image, SimDisk};

use crate::common::*;

/// After a failed directory sync, the snapshot's name would be visible but never durable, so the
/// next process must not rely on it.
#[test]
fn snapshot_is_not_loaded_after_a_failed_directory_sync() {
    let disk = SimDisk::new();
    let opened = open(&disk, TINY);
    let meta =
        |index| SnapshotMeta { position: Position::new(1, index), ..SnapshotMeta::default() };
    opened.snapshots.save(&meta(1), b"first").unwrap();
    disk.fail_sync(2);
    let error = opened.snapshots.save(&meta(2), b"second").unwrap_err();
    assert!(matches!(error, StoreError::Io { .. }), "{error}");
    drop(opened);
    disk.kill();
    let newest = |disk: &SimDisk| {
        let opened = open(disk, TINY);
        opened.snapshots.newest().unwrap().map(|(meta, _)| meta.position.index.0)
    };
    let loaded = newest(&disk);
    disk.crash(|_| CrashOutcome::Drop);
    assert_eq!(newest(&disk), loaded);
    assert_eq!(loaded, Some(1));
}

/// Returns a log with two writes that no other file records as synced, an image from before the
/// second write, the byte range of that write, and the expected contents.
fn two_batches() -> (SimDisk, Image, Range<u64>, Model) {
    let disk = SimDisk::new();
    let mut opened = open(&disk, 64 << 10);
    put(&mut opened.log, append(1, 1, 4));
    let before = disk.image();
    let from = end_of(&disk);
    put(&mut opened.log, append(1, 4, 9));
    let model = Model::default().after(&append(1, 1, 9));
    drop(opened);
    disk.kill();
    let to = end_of(&disk);
    (disk, before, from..to, model)
}

/// Returns the end of the data in the first segment, rounded up to a sector.
fn end_of(disk: &SimDisk) -> u64 {
    let content = disk.content(&segment(1)).unwrap();
    let last = content.iter().rposition(|byte| *byte != 0).unwrap();
    (last as u64 + 1).next_multiple_of(512)
}

/// Each read of an open in turn returns outdated bytes. Recovery must neither drop acknowledged
/// entries nor write the outdated bytes back.
#[test]
fn a_stale_read_while_opening_destroys_nothing() {
    let (disk, before, range, model) = two_batches();
    let mut stale = 0;
    for nth in 0.. {
        let disk = disk.fork();
        assert!(disk.stale_reads(&segment(1), range.clone(), &before, nth..nth + 1));
        let reads = disk.counts().reads;
        drop(try_open(&disk, 64 << 10));
        if disk.counts().reads - reads <= nth {
            break;
        }
        stale += 1;
        disk.crash(|_| CrashOutcome::Drop);
        assert_eq!(Model::of(&open(&disk, 64 << 10)), model, "read {nth}");
    }
    assert!(stale > 3, "{stale} reads");
}

/// Simulates an incomplete copy of a directory. A crash cannot shorten a segment.
#[test]
fn truncated_segment_is_reported_as_lost_or_corrupt() {
    let (disk, _, _, model) = two_batches();
    let whole = disk.content(&segment(1)).unwrap();
    for length in (0..whole.len()).step_by(512) {
        let disk = disk.fork();
        let mut content = whole.clone();
        content.truncate(length);
        disk.put(&segment(1), content);
        match try_open(&disk, 64 << 10) {
            Err(StoreError::Lost { .. } | StoreError::Corrupt { .. }) => {}
            Err(error) => panic!("{length}: {error}"),
            Ok(opened) => panic!("{length}: {:?} of {model:?}", Model::of(&opened)),
        }
    }
}

/// A process could neither sync nor remove a new segment. The file may be only partly durable, so
/// the next process must not use it.
#[test]
fn segment_is_not_used_after_its_creation_fails() {
    for (nth, halt) in (1..8).flat_map(|nth| (nth..4 * nth).map(move |halt| (nth, halt))) {
        let disk = SimDisk::new();
        let mut opened = open(&disk, TINY);
        let mut model = Model::default().after(&append(1, 1, 2));
        put(&mut opened.log, append(1, 1, 2));
        disk.fail_sync(nth);
        disk.halt_after(halt);
        let write = append(1, 2, 6);
        let is_durable = try_put(&mut opened.log, write.clone()).is_ok();
        drop(opened);
        disk.kill();
        let mut opened = open(&disk, TINY);
        let found = Model::of(&opened);
        assert!(model.states_during(&write).contains(&found), "{nth}, {halt}: {found:?}");
        assert!(!is_durable || found == model.after(&write));
        model = found;
        let next = model.last().index.0 + 1;
        for index in next..next + 10 {
            put(&mut opened.log, append(2, index, index + 1));
            model = model.after(&append(2, index, index + 1));
            let image = disk.fork();
            image.crash(|_| CrashOutcome::Drop);
            assert_eq!(Model::of(&open(&image, TINY)), model, "{nth}, {halt}");
        }
    }
}

/// Read errors can be transient.
#[test]
fn open_tolerates_any_single_read_failure() {
    let (disk, _, _, model) = two_batches();
    let mut opened = open(&disk, 64 << 10);
    // After a truncation, recovery needs an extra read to find the last entry's time.
    put(&mut opened.log, truncate(6, append(1, 6, 6)));
    let meta = SnapshotMeta { position: Position::new(1, 1), ..SnapshotMeta::default() };
    opened.snapshots.save(&meta, b"content").unwrap();
    drop(opened);
    let model = model.after(&truncate(6, append(1, 6, 6)));
    for nth in 1.. {
        let disk = disk.fork();
        disk.fail_read(nth);
        let reads = disk.counts().reads;
        let opened = match try_open(&disk, 64 << 10) {
            Ok(opened) => opened,
            Err(error) => panic!("read {nth}: {error}"),
        };
        assert_eq!(Model::of(&opened), model, "read {nth}");
        assert!(opened.snapshots.newest().unwrap().is_some(), "read {nth}");
        if disk.counts().reads - reads < nth {
            break;
        }
        assert!(nth < 100);
    }
}
