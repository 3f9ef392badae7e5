//! Files and directories that are deleted, moved or replaced under an open store.

// Windows does not let the directory or its lock file be moved or deleted.
#![cfg(unix)]

use std::{fs, path::PathBuf, sync::mpsc};

use skiff_core::{Index, Position, Write};
use skiff_storage::{Done, Identity, Persistence, SnapshotMeta, Standing, Store, StoreError};
use skiff_test_support::eventually;
use skiff_wal::DiskPersistence;
use tempfile::TempDir;

use crate::common::*;

struct Member {
    store: Store,
    dir: PathBuf,
    elsewhere: PathBuf,
    _root: TempDir,
}

impl Member {
    /// Creates a member with a snapshot and two segments. A third has not been requested yet.
    fn new() -> Self {
        let root = TempDir::new().unwrap();
        let dir = root.path().join("data");
        let elsewhere = root.path().join("elsewhere");
        let mut store = DiskPersistence::new(&dir).segment_size(32 << 10).open(&opening()).unwrap();
        store.snapshots.save(&snapshot(1), b"state").unwrap();
        let identity = Identity { standing: Standing::Member, ..store.identity.clone() };
        store.log.identify(&identity).unwrap();
        let mut member = Self { store, dir, elsewhere, _root: root };
        member.write(begin_after(1, 1, append(1, 2, 3))).unwrap();
        (0..5).for_each(|_| member.write(vote(1, 7)).unwrap());
        member
    }

    fn write(&mut self, write: Write) -> Result<(), StoreError> {
        let (send, receive) = mpsc::channel();
        self.store.log.write(write, Done::new(move |result| send.send(result).unwrap()))?;
        receive.recv().unwrap()
    }

    fn check_present(&self) -> Result<(), StoreError> {
        self.store.log.reader().check_present()
    }

    #[track_caller]
    fn assert_refuses(&mut self, reason: &str) {
        assert_detached(self.check_present(), reason);
        assert_detached(self.write(append(1, 3, 4)), reason);
    }
}

fn snapshot(index: u64) -> SnapshotMeta {
    SnapshotMeta { position: Position::new(1, index), ..SnapshotMeta::default() }
}

#[track_caller]
fn assert_detached(result: Result<(), StoreError>, reason: &str) {
    let error = result.unwrap_err();
    assert!(matches!(error, StoreError::Detached { .. }) && error.is_recoverable(), "{error}");
    assert!(error.to_string().contains(reason), "{error}");
}

#[test]
fn deleting_the_lock_file_admits_no_second_writer() {
    let member = Member::new();
    fs::remove_file(member.dir.join("LOCK")).unwrap();
    let error = DiskPersistence::new(&member.dir).open(&opening()).unwrap_err();
    assert!(matches!(error, StoreError::Locked { .. }), "{error}");
    member.check_present().unwrap();
}

#[test]
fn a_deleted_directory_refuses_writes_without_failing_the_store() {
    let mut member = Member::new();
    fs::remove_dir_all(&member.dir).unwrap();
    let Store { snapshots, log, .. } = &member.store;
    assert_detached(snapshots.save(&snapshot(2), b"state"), "directory");
    assert_detached(snapshots.open(Position::new(1, 1)).map(drop), "directory");
    assert_detached(log.reader().read(Index(2), Index(3), 0).map(drop), "directory");
    member.assert_refuses("directory");
}

#[test]
fn replaced_directory_is_detected_in_the_background() {
    let mut member = Member::new();
    fs::rename(&member.dir, &member.elsewhere).unwrap();
    fs::create_dir(&member.dir).unwrap();
    eventually("a failed write", || member.write(vote(1, 7)).is_err());
    member.assert_refuses("directory");
    fs::rename(&member.elsewhere, &member.dir).unwrap();
    member.check_present().unwrap();
    member.write(append(1, 3, 4)).unwrap();
}

#[test]
fn writes_are_refused_while_any_live_file_is_missing() {
    let mut member = Member::new();
    let snapshot = format!("snapshot-{0:020}-{0:020}", 1);
    for name in ["IDENTITY", "SYNCED", &segment(1), &segment(2), &snapshot] {
        fs::rename(member.dir.join(name), &member.elsewhere).unwrap();
        member.assert_refuses(if name == snapshot { "snapshot" } else { name });
        fs::rename(&member.elsewhere, member.dir.join(name)).unwrap();
        member.check_present().unwrap();
    }
    member.write(append(1, 3, 4)).unwrap();
}

#[test]
fn a_truncated_or_replaced_segment_is_noticed() {
    let mut member = Member::new();
    let current = member.dir.join(segment(2));
    fs::copy(&current, &member.elsewhere).unwrap();
    fs::write(&current, b"").unwrap();
    member.assert_refuses("truncated");
    fs::rename(&member.elsewhere, &current).unwrap();
    member.assert_refuses("replaced");
}

#[test]
fn a_deleted_spare_segment_is_not_written_to() {
    let mut member = Member::new();
    (3..7).for_each(|index| member.write(append(1, index, index + 1)).unwrap());
    eventually("the third segment", || fs::remove_file(member.dir.join(segment(3))));
    (7..10).for_each(|index| member.write(append(1, index, index + 1)).unwrap());
    drop(member.store);
    let mut store = DiskPersistence::new(&member.dir).open(&opening()).unwrap();
    assert_eq!(store.log.load().unwrap().last, Position::new(1, 9));
}
