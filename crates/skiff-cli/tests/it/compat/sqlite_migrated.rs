//! The directory and the backup of an SQLite state machine after a migration.
//!
//! The snapshot has the old schema, and the migration is in the log's tail, between commands. The
//! commands and the migration store times and random numbers, which a replay must reproduce.

use std::{fs, path::Path, process::Command, time::Duration};

use serde::{Deserialize, Serialize};
use skiff::{At, Consistency, Node, Opened, StateMachine as _, backup::Restore};
use skiff_sqlite::{
    Application, Migration, Sqlite, Transaction, migration_failure,
    rusqlite::{self, Connection},
    schema_version, verify,
};

use super::{releases_since, unpack, write::output};
use crate::common::{TIMEOUT, eventually_async, free_address};

const DATABASE: &str = "machine-events.db";
const IN_SNAPSHOT: u8 = 3;
const BEFORE_MIGRATION: u8 = 6;
const COMMANDS: u8 = 9;
const ADD_COLUMN: Migration = Migration::sql(
    0,
    1,
    "ALTER TABLE events ADD COLUMN migrated TEXT;
     UPDATE events SET migrated = datetime('now', 'subsec') || ' ' || hex(randomblob(4));",
);

#[tokio::test]
async fn a_migrated_database_opens() {
    for release in releases_since("928033d") {
        let root = unpack(release, "sqlite-migrated");
        assert_content_and_insert(root.path(), "a").await;
    }
}

#[test]
fn the_stored_checksum_matches_until_a_row_changes() {
    for release in releases_since("928033d") {
        let root = unpack(release, "sqlite-migrated");
        let file = root.path().join("a").join(DATABASE);
        // A start would hide a mismatch, because the node would rebuild the file from its snapshot.
        assert!(matches!(verify(&file).unwrap().unwrap(), Opened::At { .. }));

        let db = Connection::open(&file).unwrap();
        assert_eq!(db.execute("UPDATE events SET random = 0 WHERE id = 0", []).unwrap(), 1);
        drop(db);
        assert!(verify(&file).unwrap().is_err());
    }
}

#[tokio::test]
async fn a_replay_repeats_the_migration_the_times_and_the_random_numbers() {
    for release in releases_since("928033d") {
        let root = unpack(release, "sqlite-migrated");
        for suffix in ["", "-wal", "-shm"] {
            fs::remove_file(root.path().join(format!("a/{DATABASE}{suffix}"))).unwrap();
        }
        assert_content_and_insert(root.path(), "a").await;
    }
}

#[tokio::test]
async fn a_backup_of_a_migrated_database_restores() {
    for release in releases_since("928033d") {
        let root = unpack(release, "sqlite-migrated");
        let backup = root.path().join("backup");
        let dir = root.path().join("r");
        let restore = Restore { name: "a".into(), address: free_address(), cluster: None };
        skiff::backup::restore::<Sqlite<Events<1>>>(&backup, &dir, &restore).unwrap();
        assert_content_and_insert(root.path(), "r").await;
    }
}

#[tokio::test]
#[ignore = "run by compat/write-fixtures"]
async fn write_fixture() {
    let root = output("sqlite-migrated");
    fs::create_dir(&root).unwrap();
    let running = tempfile::tempdir().unwrap();
    let node = start::<0>(running.path()).await;
    for number in 0..BEFORE_MIGRATION {
        if number == IN_SNAPSHOT {
            node.snapshot().await.unwrap();
        }
        node.command(number).await.unwrap().unwrap();
    }
    node.stop().await.unwrap();
    drop(node);

    let node = start::<1>(running.path()).await;
    eventually_async("the migration", async || {
        let view = node.read(Consistency::Linearizable, Sqlite::view).await.unwrap().unwrap();
        schema_version(&view).unwrap() == 1
    })
    .await;
    for number in BEFORE_MIGRATION..COMMANDS {
        node.command(number).await.unwrap().unwrap();
    }
    let content = serde_json::to_vec(&content(&node).await).unwrap();
    fs::write(root.join("content.json"), content).unwrap();
    // The copy comes first, because the backup's snapshot would cover the migration.
    let copy = Command::new("cp").arg("-r").arg(running.path()).arg(root.join("a")).status();
    assert!(copy.unwrap().success());
    node.backup(&root.join("backup")).await.unwrap();
    node.stop().await.unwrap();
}

/// The application in version 0 or 1.
struct Events<const V: u32>;

impl<const V: u32> Application for Events<V> {
    type Command = u8;
    type Response = ();
    type Query = ();
    type Answer = Vec<Event>;

    const VERSION: u32 = V;
    const SCHEMA: &'static str = if V == 0 {
        "CREATE TABLE events (id INTEGER PRIMARY KEY, time TEXT, random INTEGER)"
    } else {
        "CREATE TABLE events (id INTEGER PRIMARY KEY, time TEXT, random INTEGER, migrated TEXT)"
    };
    const MIGRATIONS: &'static [Migration] = if V == 0 { &[] } else { &[ADD_COLUMN] };

    fn apply(db: &mut Transaction<'_>, number: u8, _: At) -> rusqlite::Result<()> {
        let insert =
            "INSERT INTO events (id, time, random) VALUES (?, datetime('now', 'subsec'), random())";
        db.execute(insert, [number])?;
        Ok(())
    }

    fn query(db: &Connection, (): ()) -> rusqlite::Result<Vec<Event>> {
        let mut select = db.prepare("SELECT * FROM events ORDER BY id")?;
        let events = select.query_map([], |row| {
            Ok(Event {
                id: row.get("id")?,
                time: row.get("time")?,
                random: row.get("random")?,
                migrated: row.get("migrated")?,
            })
        })?;
        events.collect()
    }
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Event {
    id: u8,
    time: String,
    random: i64,
    /// Set only in the rows that existed at the migration's index.
    migrated: Option<String>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Content {
    events: Vec<Event>,
    /// Members of different releases compare their digests, so the digest must not change.
    digest: u64,
}

async fn start<const V: u32>(dir: &Path) -> Node<Sqlite<Events<V>>> {
    let file = dir.join(DATABASE);
    let node = Node::builder().state_machine_with(|| Sqlite::<Events<V>>::open(file));
    let node = node.id("a").data_dir(dir).listen(free_address()).command_timeout(TIMEOUT);
    // No checkpoint may change the files while `write_fixture` copies them.
    let node = node.checkpoint_when_idle(Duration::from_secs(3_600));
    let node = node.bootstrap().start().await.unwrap();
    node.ready_within(TIMEOUT).await.unwrap();
    node
}

async fn content(node: &Node<Sqlite<Events<1>>>) -> Content {
    let digest = node.read(Consistency::Linearizable, Sqlite::digest).await.unwrap().unwrap();
    let view = node.read(Consistency::Linearizable, Sqlite::view).await.unwrap().unwrap();
    assert_eq!(migration_failure(&view).unwrap(), None);
    assert_eq!(schema_version(&view).unwrap(), 1);
    Content { events: Events::<1>::query(&view, ()).unwrap(), digest }
}

/// Asserts that the directory `name` has the content that the release read, and inserts a row.
async fn assert_content_and_insert(root: &Path, name: &str) {
    let written = fs::read(root.join("content.json")).unwrap();
    let written: Content = serde_json::from_slice(&written).unwrap();
    assert!(written.events.iter().map(|event| event.id).eq(0..COMMANDS));
    for event in &written.events {
        assert_eq!(event.migrated.is_some(), event.id < BEFORE_MIGRATION, "{event:?}");
    }

    let node = start::<1>(&root.join(name)).await;
    assert_eq!(content(&node).await, written);
    node.command(COMMANDS).await.unwrap().unwrap();
    node.stop().await.unwrap();
}
