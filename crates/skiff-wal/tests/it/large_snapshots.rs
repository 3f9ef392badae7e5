//! The removal of snapshots that are large enough to be freed in steps.

#![cfg(unix)]

use std::fs::{self, File};

use skiff_core::Position;
use skiff_storage::{Persistence, SnapshotMeta, SnapshotStore, StoreError};
use skiff_test_support::eventually;
use skiff_wal::{DiskPersistence, Opened, disk::sim::SimDisk};
use tempfile::TempDir;

use crate::common::*;

const LARGE_BYTES: usize = 17 << 20;

#[test]
fn an_obsolete_snapshot_is_truncated_unless_it_has_a_reader_or_another_name() {
    let root = TempDir::new().unwrap();
    let dir = root.path().join("data");
    let store = DiskPersistence::new(&dir).segment_size(32 << 10).open(&opening()).unwrap();
    let content = vec![7; LARGE_BYTES];
    let position = |index| Position::new(1, index);
    let save = |index| {
        let meta = SnapshotMeta { position: position(index), ..SnapshotMeta::default() };
        store.snapshots.save(&meta, &content).unwrap();
        dir.join(format!("snapshot-{index:020}-{:020}", 1))
    };

    save(2);
    let reader = store.snapshots.open(position(2)).unwrap();
    let link = root.path().join("link");
    fs::hard_link(save(3), &link).unwrap();
    let observed = File::open(save(4)).unwrap();
    // A reader that has finished protects nothing.
    drop(store.snapshots.open(position(4)).unwrap());
    save(5);
    save(6);

    eventually("the truncation", || observed.metadata().unwrap().len() == 0);
    // These two became obsolete earlier.
    reader.verify().unwrap();
    assert!(fs::read(&link).unwrap().ends_with(&content));
    assert_eq!(store.snapshots.positions().unwrap(), [position(5), position(6)]);
}

/// A store whose next snapshot makes a large one obsolete.
struct BeforeRemoval {
    disk: SimDisk,
    opened: Opened<SimDisk>,
}

impl BeforeRemoval {
    fn new() -> Self {
        let disk = SimDisk::new();
        // Without a limit, the disk reports no free space.
        disk.limit(Some(1 << 30));
        let store = Self { opened: open(&disk, 32 << 10), disk };
        store.save(2, LARGE_BYTES);
        store.save(3, 1);
        store
    }

    /// Returns the number of file and directory syncs.
    fn save(&self, index: u64, bytes: usize) -> u64 {
        let syncs = || self.disk.counts().syncs + self.disk.counts().dir_syncs;
        let before = syncs();
        let meta = SnapshotMeta { position: Position::new(1, index), ..SnapshotMeta::default() };
        self.opened.snapshots.save(&meta, &vec![7; bytes]).unwrap();
        syncs() - before
    }
}

#[test]
fn a_removal_is_synced_before_the_truncation_and_a_failed_sync_fails_the_store() {
    let store = BeforeRemoval::new();
    let syncs = store.save(4, LARGE_BYTES);
    assert!(store.disk.unsynced().is_empty());

    let mut store = BeforeRemoval::new();
    store.disk.fail_sync(syncs);
    store.save(4, LARGE_BYTES);
    let written = try_put(&mut store.opened.log, append(1, 1, 2));
    assert!(matches!(written, Err(StoreError::Poisoned { .. })), "{written:?}");
}
