//! The removal of snapshots that are large enough to be freed in steps.

#![cfg(unix)]

use std::fs::{self, File};

use skiff_core::Position;
use skiff_storage::{Persistence, SnapshotMeta};
use skiff_test_support::eventually;
use skiff_wal::DiskPersistence;
use tempfile::TempDir;

use crate::common::*;

#[test]
fn an_obsolete_snapshot_is_truncated_unless_it_has_a_reader_or_another_name() {
    let root = TempDir::new().unwrap();
    let dir = root.path().join("data");
    let store = DiskPersistence::new(&dir).segment_size(32 << 10).open(&opening()).unwrap();
    let content = vec![7; 17 << 20];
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
