//! The directory and the backup of a node whose state machine is an SQLite database.

use std::{fs, path::Path, process::Command, time::Duration};

use skiff::{At, Consistency, Node, backup::Restore};
use skiff_sqlite::{
    Application, Rejection, Sqlite, Transaction,
    rusqlite::{self, Connection},
};

use super::{
    releases_since,
    scenario::{COMMANDS, IN_BACKUP},
    unpack,
    write::output,
};
use crate::common::{PATIENCE, free_address};

const DATABASE: &str = "machine-rows.db";

#[tokio::test]
async fn an_sqlite_database_opens() {
    for release in releases_since("e54399b") {
        let root = unpack(release, "sqlite");
        assert!(root.path().join("a").join(DATABASE).exists());
        // The second start opens what this build has written to the release's database.
        for count in [COMMANDS, COMMANDS + 1] {
            assert_rows_and_insert(&root.path().join("a"), count).await;
        }
    }
}

#[tokio::test]
async fn an_sqlite_log_replays_to_the_same_rows() {
    for release in releases_since("e54399b") {
        let root = unpack(release, "sqlite");
        let dir = root.path().join("a");
        for suffix in ["", "-wal", "-shm"] {
            fs::remove_file(dir.join(format!("{DATABASE}{suffix}"))).unwrap();
        }
        assert_rows_and_insert(&dir, COMMANDS).await;
    }
}

#[tokio::test]
async fn an_sqlite_backup_restores() {
    for release in releases_since("e54399b") {
        let root = unpack(release, "sqlite");
        let dir = root.path().join("r");
        let restore = Restore { name: "a".into(), address: free_address(), cluster: None };
        skiff::backup::restore::<Sqlite<Rows>>(&root.path().join("backup"), &dir, &restore)
            .unwrap();
        assert_rows_and_insert(&dir, IN_BACKUP).await;
    }
}

#[tokio::test]
#[ignore = "run by compat/write-fixtures"]
async fn write_fixture() {
    let root = output("sqlite");
    fs::create_dir(&root).unwrap();
    let running = tempfile::tempdir().unwrap();
    let node = start(running.path()).await;
    for number in 0..COMMANDS {
        if number == IN_BACKUP {
            node.backup(&root.join("backup")).await.unwrap();
            node.snapshot().await.unwrap();
        }
        node.command(number).await.unwrap().unwrap();
    }
    // A copy of the idle node is what a kill would leave: commands after the last checkpoint.
    let copy = Command::new("cp").arg("-r").arg(running.path()).arg(root.join("a")).status();
    assert!(copy.unwrap().success());
    node.stop().await.unwrap();
}

/// A table with a column of each of SQLite's types.
struct Rows;

/// The columns `id`, `text`, `real` and `bytes`.
type Row = (u8, String, Option<f64>, Vec<u8>);

impl Application for Rows {
    type Command = u8;
    type Response = ();
    type Query = ();
    type Answer = Vec<Row>;

    const SCHEMA: &str =
        "CREATE TABLE rows (id INTEGER PRIMARY KEY, text TEXT UNIQUE, real REAL, bytes BLOB)";

    fn apply(db: &mut Transaction<'_>, number: u8, _: At) -> rusqlite::Result<()> {
        db.execute("INSERT INTO rows VALUES (?, ?, ?, ?)", row(number))?;
        db.emit(&number)
    }

    fn query(db: &Connection, (): ()) -> rusqlite::Result<Vec<Row>> {
        let mut select = db.prepare("SELECT * FROM rows ORDER BY id")?;
        select.query_map([], |row| row.try_into())?.collect()
    }
}

fn row(number: u8) -> Row {
    let real = number.is_multiple_of(2).then(|| f64::from(number) / 3.0);
    (number, format!("größe {number}"), real, vec![0, number, 255])
}

async fn start(dir: &Path) -> Node<Sqlite<Rows>> {
    let file = dir.join(DATABASE);
    let node = Node::builder().state_machine_with(|| Sqlite::<Rows>::open(file));
    let node = node.id("a").data_dir(dir).listen(free_address()).command_timeout(PATIENCE);
    // No checkpoint may change the files while `write_fixture` copies them.
    let node = node
        .checkpoint_after_entries(1_000)
        .checkpoint_after_bytes(1 << 20)
        .checkpoint_when_idle(Duration::from_secs(3_600));
    let node = node.bootstrap().start().await.unwrap();
    node.ready_within(PATIENCE).await.unwrap();
    node
}

/// Asserts that the node has exactly the first `count` rows, and inserts the next one.
async fn assert_rows_and_insert(dir: &Path, count: u8) {
    let node = start(dir).await;
    let view = node.read(Consistency::Linearizable, Sqlite::view).await.unwrap().unwrap();
    assert_eq!(Rows::query(&view, ()).unwrap(), (0..count).map(row).collect::<Vec<_>>());
    drop(view);
    assert!(matches!(node.command(0).await.unwrap(), Err(Rejection::Constraint(_))));
    node.command(count).await.unwrap().unwrap();
    node.stop().await.unwrap();
}
