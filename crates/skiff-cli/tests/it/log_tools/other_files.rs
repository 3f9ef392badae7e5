//! `skiff log verify` on the files beside the log and the newest snapshot.

use std::{fs, path::Path};

use skiff::{
    Index, Node,
    disk::inspect::inspect,
    storage::{Opening, Persistence},
};
use skiff_kv::Kv;
use skiff_wal::DiskPersistence;
use tempfile::TempDir;

use super::{CANNOT, DAMAGED, SOUND};
use crate::common::{path, said, skiff};

/// The directory of a stopped node, with a snapshot after the initial one.
fn directory() -> TempDir {
    let dir = TempDir::new().unwrap();
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let builder = Node::builder().state_machine(Kv::default()).data_dir(dir.path());
        let node = builder.cluster("orders").bootstrap().start().await.unwrap();
        node.watch().wait_for(|status| status.applied > 1).await.unwrap();
        node.snapshot().await.unwrap();
        node.stop().await.unwrap();
    });
    dir
}

#[track_caller]
fn verify(dir: &Path, code: i32, text: &str) {
    let output = skiff(&["log", "verify", path(dir)]);
    assert_eq!(output.status.code(), Some(code), "{}", said(&output));
    assert!(said(&output).contains(text), "{}", said(&output));
}

#[test]
fn corrupt_feed_history_is_told_from_a_torn_last_frame() {
    let dir = directory();
    let opening = Opening { cluster: "orders".into(), ..Opening::default() };
    let store = DiskPersistence::new(dir.path()).open(&opening).unwrap();
    let feed = store.log.feed();
    let second = feed.append(Index(2), 0, b"first").unwrap();
    feed.append(Index(2), second, b"second").unwrap();
    drop((store, feed));
    verify(dir.path(), SOUND, "is intact");

    let file = dir.path().join("feed-00000000000000000002");
    let intact = fs::read(&file).unwrap();
    let flip = |offset: u64| {
        let mut content = intact.clone();
        content[usize::try_from(offset).unwrap()] ^= 1;
        fs::write(&file, content).unwrap();
    };
    flip(second);
    verify(dir.path(), SOUND, "is intact");
    flip(0);
    verify(dir.path(), DAMAGED, path(&file));
}

#[test]
fn a_file_that_a_start_cannot_read_is_reported() {
    let dir = directory();
    let initial = inspect(dir.path()).unwrap().snapshot_files().remove(0);
    fs::remove_file(&initial).unwrap();
    for file in [initial, dir.path().join("SUCCESSOR")] {
        fs::create_dir(&file).unwrap();
        verify(dir.path(), CANNOT, path(&file));
        fs::remove_dir(&file).unwrap();
    }
    verify(dir.path(), SOUND, "is intact");
}

#[test]
fn what_remains_beside_a_missing_sqlite_database_is_not_taken_for_it() {
    let dir = directory();
    let opening = Opening { cluster: "orders".into(), ..Opening::default() };
    let store = DiskPersistence::new(dir.path()).open(&opening).unwrap();
    let (mut meta, _) = store.snapshots.newest().unwrap().unwrap();
    meta.codec = "sqlite".into();
    store.snapshots.save(&meta.to_stub(), b"").unwrap();
    drop(store);

    let database = "SQLite format 3\0";
    let write = |name: &str, content: &str| fs::write(dir.path().join(name), content).unwrap();
    for copy in ["machine-a.db-displaced", "machine-a.db.corrupt", "machine-a.db-skiff-tmp-x"] {
        write(copy, database);
        verify(dir.path(), DAMAGED, "missing or older");
    }
    write("machine-a.db-wal", "log");
    write("machine-a.db-shm", "index");
    write("machine-a.db.yesterday", database);
    verify(dir.path(), DAMAGED, "missing or older");

    for name in ["machine-a.db", "machine-a.db-skiff-rescue"] {
        write(name, database);
        verify(dir.path(), SOUND, &format!("(found: {name})"));
        fs::remove_file(dir.path().join(name)).unwrap();
    }
}
