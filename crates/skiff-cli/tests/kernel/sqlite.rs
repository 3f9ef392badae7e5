//! An SQLite state machine on a small volume.

use std::time::Duration;

use skiff::{At, CommandError, Consistency, Node};
use skiff_sqlite::{
    Application, DEFAULT_WRITE_LIMIT, Rejection, Sqlite, Transaction,
    rusqlite::{Connection, Result},
};
use tempfile::TempDir;
use tokio::time::timeout;

use crate::{
    common::{TIMEOUT, eventually_async, such_that},
    mounted::Mounted,
};

const MIB: u64 = 1 << 20;
const INSERT: &str = "INSERT INTO t (v) VALUES (zeroblob(1000000))";
/// Rewrites every row.
const UPDATE: &str = "UPDATE t SET v = zeroblob(length(v) + 1)";

struct Sql;

impl Application for Sql {
    type Command = String;
    type Response = ();
    type Query = ();
    type Answer = u64;
    const SCHEMA: &str = "CREATE TABLE t (id INTEGER PRIMARY KEY, v)";

    fn apply(db: &mut Transaction<'_>, sql: String, _: At) -> Result<()> {
        db.execute_batch(&sql)
    }

    fn query(db: &Connection, (): ()) -> Result<u64> {
        db.query_row("SELECT coalesce(sum(length(v)), 0) FROM t", [], |row| row.get(0))
    }

    fn frees_space(sql: &String) -> bool {
        sql.starts_with("DELETE")
    }
}

struct Volume {
    disk: Mounted,
    /// Outlives the mount in it.
    _directory: TempDir,
}

impl Volume {
    fn new() -> Option<Self> {
        Self::of(200 * MIB)
    }

    fn of(bytes: u64) -> Option<Self> {
        let directory = tempfile::tempdir().unwrap();
        let disk = Mounted::tmpfs(&directory.path().join("disk"), bytes)?;
        Some(Self { disk, _directory: directory })
    }

    async fn start(&self) -> Node<Sqlite<Sql>> {
        let dir = self.disk.path().join("data");
        let file = dir.join("machine-test.db");
        let node = Node::builder().state_machine_with(|| Sqlite::open(file)).data_dir(dir);
        let node = node.snapshots_on_demand(true).command_timeout(TIMEOUT);
        node.bootstrap().start().await.unwrap()
    }
}

async fn stored(node: &Node<Sqlite<Sql>>) -> u64 {
    let view = node.read(Consistency::Linearizable, Sqlite::view).await.unwrap().unwrap();
    Sql::query(&view, ()).unwrap()
}

async fn write(node: &Node<Sqlite<Sql>>, sql: &str) {
    eventually_async(sql, async || node.command(sql).await).await.unwrap();
}

/// Repeats a command, as large in the log as in the database, until the node has no space for it.
async fn write_until_full(node: &Node<Sqlite<Sql>>, sql: &str) {
    let padded = format!("{sql} -- {}", "x".repeat(900_000));
    for _ in 0..400 {
        match node.command(padded.as_str()).await {
            Ok(response) => response.unwrap(),
            Err(CommandError::Full { .. }) => return,
            Err(error) => panic!("{error}"),
        }
    }
    panic!("the volume never filled");
}

#[tokio::test]
async fn deleting_rows_frees_a_full_volume() {
    let Some(volume) = Volume::new() else { return };
    let node = volume.start().await;
    write_until_full(&node, INSERT).await;
    write(&node, "DELETE FROM t").await;
    let freed = async || such_that(volume.disk.free_space(), |free_space| *free_space > 100 * MIB);
    eventually_async("free space", freed).await;
    write(&node, INSERT).await;
    assert_eq!(stored(&node).await, 1_000_000);
    node.stop().await.unwrap();
}

#[tokio::test]
async fn closing_the_view_that_filled_a_volume_frees_it() {
    let Some(volume) = Volume::new() else { return };
    let node = volume.start().await;
    write(&node, INSERT).await;
    let view = node.read(Consistency::Local, Sqlite::view).await.unwrap().unwrap();
    write_until_full(&node, UPDATE).await;
    drop(view);
    let freed = async || such_that(volume.disk.free_space(), |free_space| *free_space > 100 * MIB);
    eventually_async("free space", freed).await;
    write(&node, INSERT).await;
    node.stop().await.unwrap();
}

#[tokio::test]
async fn an_idle_write_ahead_log_leaves_a_full_volume() {
    let Some(volume) = Volume::new() else { return };
    let node = volume.start().await;
    write(&node, INSERT).await;
    for _ in 0..6 {
        write(&node, UPDATE).await;
    }
    let log = volume.disk.path().join("data/machine-test.db-wal");
    let log_bytes = || log.metadata().unwrap().len();
    assert!(log_bytes() > 2 * MIB);
    let _ballast = volume.disk.fill_but(0);
    eventually_async("a smaller log", async || such_that(log_bytes(), |it| *it < MIB)).await;
    node.stop().await.unwrap();
}

#[tokio::test]
async fn a_command_that_exceeds_the_free_space_waits_for_it_also_across_a_restart() {
    let Some(volume) = Volume::new() else { return };
    let node = volume.start().await;
    for _ in 0..50 {
        write(&node, INSERT).await;
    }
    let ballast = volume.disk.fill_but(40 * MIB);
    assert!(timeout(Duration::from_secs(2), node.command(UPDATE)).await.is_err());
    let view = node.read(Consistency::Local, Sqlite::view).await.unwrap().unwrap();
    assert_eq!(Sql::query(&view, ()).unwrap(), 50 * 1_000_000);
    drop(view);
    let error = node.stop().await.unwrap_err().to_string();
    assert!(error.contains("the disk is full"), "{error}");

    let node = volume.start().await;
    assert!(timeout(Duration::from_secs(2), node.stopped()).await.is_err());
    ballast.remove();
    node.replayed().await.unwrap();
    assert_eq!(stored(&node).await, 50 * 1_000_001);
    node.stop().await.unwrap();
}

#[tokio::test]
async fn a_join_without_its_condition_is_rejected_before_it_fills_a_small_volume() {
    let Some(volume) = Volume::of(100 * MIB) else { return };
    let node = volume.start().await;
    write(&node, &"INSERT INTO t (v) VALUES (randomblob(3000));".repeat(300)).await;
    // The first fills a temporary file, and the second the write-ahead log.
    for start in ["INSERT INTO t (v)", "CREATE TABLE u AS"] {
        let response = node.command(format!("{start} SELECT x.v FROM t x, t y")).await.unwrap();
        assert_eq!(response, Err(Rejection::WriteLimit(DEFAULT_WRITE_LIMIT)));
    }
    assert_eq!(stored(&node).await, 900_000);
    write(&node, INSERT).await;
    node.stop().await.unwrap();
}
