//! Deletion and replacement of a group's directory, on real files.

use std::{fs, path::Path};

#[cfg(unix)]
use skiff_core::Position;
use skiff_storage::{Opening, Persistence, Standing};
#[cfg(unix)]
use skiff_storage::{SnapshotMeta, StoreError};
use tempfile::TempDir;

use crate::journal::{Inspection, Journal};

fn open(dir: &Path) -> Journal {
    Journal::open(dir, &Opening::default()).unwrap()
}

/// Creates group 7 with a file of its state machine.
fn create(journal: &Journal, content: &str) {
    drop(journal.group(7).open(&Opening::default()).unwrap());
    fs::write(journal.group_dir(7).join("machine-db"), content).unwrap();
}

fn content(journal: &Journal) -> Option<String> {
    fs::read_to_string(journal.group_dir(7).join("machine-db")).ok()
}

#[test]
fn a_finished_deletion_removes_no_later_file() {
    for restarts in [false, true] {
        let dir = TempDir::new().unwrap();
        let mut journal = open(dir.path());
        create(&journal, "old");
        journal.delete(7).unwrap();
        assert_eq!(fs::read_dir(dir.path().join("groups")).unwrap().count(), 0);

        fs::create_dir(journal.group_dir(7)).unwrap();
        fs::write(journal.group_dir(7).join("machine-db"), "new").unwrap();
        if restarts {
            drop(journal);
            journal = open(dir.path());
        }
        assert_eq!(journal.standing(7), None);
        drop(journal.group(7).open(&Opening::default()).unwrap());
        assert_eq!(content(&journal).as_deref(), Some("new"), "restarts: {restarts}");
    }
}

#[test]
fn a_crash_before_the_tombstone_keeps_the_whole_group() {
    let dir = TempDir::new().unwrap();
    let journal = open(dir.path());
    create(&journal, "old");
    fs::rename(journal.group_dir(7), dir.path().join("groups/7.deleting")).unwrap();
    drop(journal);
    let inspection = Inspection::of(dir.path()).unwrap().unwrap();
    let error = inspection.extract(7, &dir.path().join("copy")).unwrap_err();
    assert!(error.to_string().contains("was interrupted"), "{error}");

    let journal = open(dir.path());
    assert_eq!(journal.standing(7), Some(Standing::Fresh));
    assert_eq!(content(&journal).as_deref(), Some("old"));
}

#[test]
fn a_crash_after_the_tombstone_leaves_no_file_of_the_group() {
    for restarts in [false, true] {
        let dir = TempDir::new().unwrap();
        let mut journal = open(dir.path());
        create(&journal, "old");
        journal.delete(7).unwrap();
        let leftover = dir.path().join("groups/7.deleting");
        fs::create_dir(&leftover).unwrap();
        fs::write(leftover.join("machine-db"), "old").unwrap();
        if restarts {
            drop(journal);
            journal = open(dir.path());
        } else {
            drop(journal.group(7).open(&Opening::default()).unwrap());
        }
        assert!(!leftover.exists(), "restarts: {restarts}");
        assert_eq!(content(&journal), None);
    }
}

/// Version 0.1.1 wrote the tombstone first, and could crash before it removed the directory.
#[test]
fn the_files_of_a_replica_beside_its_tombstone_make_the_group_lost() {
    let dir = TempDir::new().unwrap();
    let journal = open(dir.path());
    create(&journal, "old");
    journal.delete(7).unwrap();
    fs::create_dir(journal.group_dir(7)).unwrap();
    fs::write(journal.group_dir(7).join("REPLICA"), "").unwrap();
    drop(journal);
    assert_eq!(open(dir.path()).standing(7), Some(Standing::Lost));
}

#[cfg(unix)]
#[test]
fn a_group_leaves_another_directory_at_its_path_alone() {
    let meta = |index| SnapshotMeta { position: Position::new(1, index), ..Default::default() };
    let is_detached = |result| matches!(result, Err(StoreError::Detached { .. }));
    for replaced in ["", "groups/7"] {
        let root = TempDir::new().unwrap();
        let [own, other, moved] = ["own", "other", "moved"].map(|name| root.path().join(name));
        let store = open(&other).group(7).open(&Opening::default()).unwrap();
        store.snapshots.save(&meta(2), b"other").unwrap();
        store.snapshots.save(&meta(3), b"other").unwrap();
        drop(store);
        let journal = open(&own);
        let mut store = journal.group(7).open(&Opening::default()).unwrap();
        let begun = store.snapshots.create(&meta(8)).unwrap();

        fs::rename(own.join(replaced), &moved).unwrap();
        fs::rename(other.join(replaced), own.join(replaced)).unwrap();
        let files = || {
            let mut names = crate::journal::layout::list(&journal.group_dir(7)).unwrap();
            names.sort();
            names
        };
        let before = files();
        assert!(is_detached(store.snapshots.save(&meta(9), b"own")), "{replaced}");
        assert!(is_detached(begun.finish(None).map(drop)));
        assert!(is_detached(store.log.reader().check_present()));
        // Only a group whose whole host is gone may stop without its state.
        let missing = store.log.reader().missing_data().unwrap();
        let is_discarded = matches!(missing, skiff_storage::MissingData::Directory(_));
        assert_eq!(is_discarded, replaced.is_empty());
        assert!(is_detached(store.log.begin_anew(&store.identity).map(drop)));
        assert_eq!(files(), before);

        fs::rename(own.join(replaced), other.join(replaced)).unwrap();
        fs::rename(&moved, own.join(replaced)).unwrap();
        store.log.reader().check_present().unwrap();
        store.snapshots.save(&meta(9), b"own").unwrap();
    }
}

#[cfg(unix)]
#[test]
fn a_displaced_host_opens_and_deletes_no_group_of_the_directory_at_its_path() {
    let root = TempDir::new().unwrap();
    let [own, other, moved] = ["own", "other", "moved"].map(|name| root.path().join(name));
    create(&open(&other), "other");
    let journal = open(&own);
    create(&journal, "own");
    fs::rename(&own, &moved).unwrap();
    fs::rename(&other, &own).unwrap();

    assert!(matches!(journal.delete(7), Err(StoreError::Detached { .. })));
    let opened = journal.group(7).open(&Opening::default());
    assert!(matches!(opened, Err(StoreError::Detached { .. })));
    assert_eq!(content(&journal).as_deref(), Some("other"));
}
