//! `skiff log verify` on the files beside the log and the newest snapshot.

use std::{fs, path::Path, process::Command};

use skiff::{
    At, Index, Node,
    storage::{Opening, Persistence},
};
use skiff_kv::Kv;
use skiff_sqlite::{
    Application, Sqlite, Transaction,
    rusqlite::{self, Connection, functions::FunctionFlags},
};
use skiff_wal::DiskPersistence;
use skiff_wal::inspect::inspect;
use tempfile::TempDir;

use super::{CANNOT, CORRUPT, SOUND};
use crate::common::{output_text, path, skiff};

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
    assert_eq!(output.status.code(), Some(code), "{}", output_text(&output));
    assert!(output_text(&output).contains(text), "{}", output_text(&output));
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
    verify(dir.path(), CORRUPT, path(&file));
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
        verify(dir.path(), CORRUPT, "missing or older");
    }
    write("machine-a.db-wal", "log");
    write("machine-a.db-shm", "index");
    write("machine-a.db.yesterday", database);
    verify(dir.path(), CORRUPT, "missing or older");

    for name in ["machine-a.db", "machine-a.db-skiff-rescue"] {
        write(name, database);
        verify(dir.path(), CORRUPT, &format!("corrupt data in {}", path(&dir.path().join(name))));
        fs::remove_file(dir.path().join(name)).unwrap();
    }
    write("machine-a.db", database);
    write("machine-b.db", database);
    verify(dir.path(), SOUND, "not checked because any of machine-");
}

/// Its index needs a collation and a function that only the application has.
struct Words;

impl Application for Words {
    type Command = String;
    type Response = usize;
    type Query = ();
    type Answer = ();
    const SCHEMA: &str = "CREATE TABLE words (word COLLATE own PRIMARY KEY) WITHOUT ROWID;
                          CREATE INDEX by_size ON words (size(word))";

    fn apply(db: &mut Transaction<'_>, word: String, _: At) -> rusqlite::Result<usize> {
        db.execute("INSERT INTO words VALUES (?)", [word])
    }

    fn query(_: &Connection, (): ()) -> rusqlite::Result<()> {
        Ok(())
    }

    fn configure(db: &Connection) -> rusqlite::Result<()> {
        let flags = FunctionFlags::SQLITE_DETERMINISTIC;
        db.create_scalar_function("size", 1, flags, |call| Ok(call.get::<String>(0)?.len()))?;
        db.create_collation("own", |one: &str, other: &str| other.cmp(one))
    }
}

#[tokio::test]
async fn a_corrupt_or_stale_sqlite_database_is_reported() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("machine-words.db");
    let run_and_write = async |words: [&str; 2]| {
        let file = file.clone();
        let builder = Node::builder().state_machine_with(|| Sqlite::<Words>::open(file));
        let builder =
            builder.snapshots_on_demand(true).snapshot_after(Some(1), None).log_keep(0, 0);
        let node = builder.data_dir(dir.path()).bootstrap().start().await.unwrap();
        for word in words {
            node.command(word).await.unwrap().unwrap();
        }
        let applied = node.applied().0;
        node.watch().wait_for(|status| status.first >= applied).await.unwrap();
        node.stop().await.unwrap();
    };
    run_and_write(["first", "second"]).await;
    let stale = fs::read(&file).unwrap();
    run_and_write(["third", "fourth"]).await;
    let current = fs::read(&file).unwrap();
    verify(dir.path(), SOUND, "is intact");
    assert!(fs::read(&file).unwrap() == current, "the database was changed");

    // Without space for the check's copy, nothing is known against the database.
    let without_space = |command: &str| {
        let mut skiff = Command::new(env!("CARGO_BIN_EXE_skiff"));
        skiff.args(["log", command, path(dir.path()), "--json"]);
        skiff.env("TMPDIR", dir.path().join("missing")).output().unwrap()
    };
    let unchecked = without_space("verify");
    assert_eq!(unchecked.status.code(), Some(CANNOT));
    assert!(output_text(&unchecked).contains("was not checked"), "{}", output_text(&unchecked));
    let plan = output_text(&without_space("repair-plan"));
    assert!(!plan.contains(r#""start":"refuses""#), "{plan}");

    let unreadable_log = dir.path().join("machine-words.db-wal");
    fs::create_dir(&unreadable_log).unwrap();
    let plan = output_text(&skiff(&["log", "repair-plan", path(dir.path()), "--json"]));
    assert!(plan.contains(r#""start":"refuses""#), "{plan}");
    fs::remove_dir(&unreadable_log).unwrap();

    fs::write(&file, stale).unwrap();
    verify(dir.path(), CORRUPT, "missing or older");

    let mut corrupt = current;
    let at = corrupt.windows(6).position(|text| text == b"fourth").unwrap();
    corrupt[at] ^= 1;
    fs::write(&file, corrupt).unwrap();
    verify(dir.path(), CORRUPT, &format!("corrupt data in {}", path(&file)));
    let plan = output_text(&skiff(&["log", "repair-plan", path(dir.path()), "--json"]));
    assert!(plan.contains(r#""start":"refuses""#), "{plan}");
}
