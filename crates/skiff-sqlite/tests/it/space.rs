//! Deleted rows, the write-ahead log and emitted items leave the disk. The tests on a full volume
//! are with the other kernel tests, in `skiff-cli`.

use std::{fs, path::Path, sync::mpsc, thread};

use skiff::{CommandError, Queries, Snapshots, StateMachine};
use skiff_sqlite::rusqlite::{Connection, config::DbConfig};
use skiff_test_support::{eventually, eventually_async, such_that};
use tempfile::tempdir;

use crate::{
    cluster::{builder, run},
    harness::{Command, Log, Replica, dump, file, fill, query},
};

const MIB: u64 = 1 << 20;

fn size(path: impl AsRef<Path>) -> u64 {
    fs::metadata(path).unwrap().len()
}

/// Writes about 6 MiB to the write-ahead log, without adding data.
fn rewrite(replica: &mut Replica, log: &mut Log) {
    log.push("REPLACE INTO t VALUES (0, zeroblob(6000000) || random())");
    replica.apply(log, usize::MAX);
}

#[tokio::test]
async fn deleting_rows_shrinks_the_file() {
    let dir = tempdir().unwrap();
    let node = builder::<0>(dir.path()).bootstrap().start().await.unwrap();
    run(&node, &fill(100, 100_000)).await;
    assert!(size(file(dir.path(), "")) > 9 * MIB);
    // The remaining row is at the end of the file.
    run(&node, "DELETE FROM t WHERE id < 100").await;
    let shrunk = async || such_that(size(file(dir.path(), "")), |bytes| *bytes < 3 * MIB);
    eventually_async("a smaller file", shrunk).await;
    node.stop().await.unwrap();
    assert_eq!(<Replica>::open(dir).query("SELECT id, length(v) FROM t"), ["100|100000"]);
}

#[test]
fn adopted_files_shrink_too_and_keep_their_hidden_row_ids() {
    for settings in
        ["auto_vacuum = NONE", "auto_vacuum = FULL", "page_size = 65536", "encoding = 'UTF-16le'"]
    {
        let mut replica = <Replica>::adopting(settings);
        let mut log = Log::of(&[
            // A copy would put the table first, and close the gap in the schema's row IDs.
            // It would also omit `sqlite_sequence`, which no table needs any more.
            "CREATE TABLE gap (n INTEGER PRIMARY KEY AUTOINCREMENT);\nCREATE INDEX by_id ON t (id);\nDROP TABLE gap",
            "CREATE TABLE hidden (n)",
            "INSERT INTO hidden (rowid, n) VALUES (7, 1), (70, 2)",
            &fill(60, 100_000),
            "DELETE FROM t WHERE id < 60",
        ]);
        replica.apply(&log, 1);
        let before = dump(&replica.machine().view().unwrap());
        let schema_rows = "SELECT rowid, name FROM sqlite_schema";
        let schema_before = replica.query(schema_rows);
        replica.checkpoint();
        eventually("a smaller file", || {
            replica.machine().check_files().unwrap();
            such_that(size(replica.file("")), |bytes| *bytes < 3 * MIB)
        });

        let mut replica = <Replica>::open(replica.killed());
        assert!(dump(&replica.machine().view().unwrap()) == before, "{settings}");
        assert_eq!(replica.query(schema_rows), schema_before, "{settings}");
        log.push("INSERT INTO hidden VALUES (3) RETURNING rowid");
        assert_eq!(replica.apply(&log, 1), [Ok(vec!["71".to_owned()])]);
    }
}

#[test]
fn a_file_in_a_legacy_format_is_not_copied() {
    let dir = tempdir().unwrap();
    let db = Connection::open(file(dir.path(), "")).unwrap();
    db.set_db_config(DbConfig::SQLITE_DBCONFIG_LEGACY_FILE_FORMAT, true).unwrap();
    db.execute_batch("CREATE TABLE t (id INTEGER PRIMARY KEY, v)").unwrap();
    drop(db);
    let mut replica = <Replica>::open(dir);
    let log = Log::of(&[
        // This format ignores `DESC`. A copy would not, and would get new row IDs.
        "CREATE TABLE hidden (n);\nCREATE INDEX descending ON hidden (n DESC)",
        "INSERT INTO hidden (rowid, n) VALUES (7, 1), (70, 2)",
        &fill(60, 100_000),
        "DELETE FROM t",
    ]);
    replica.apply(&log, 1);
    replica.checkpoint();
    assert_eq!(replica.query("SELECT rowid FROM hidden ORDER BY n"), ["7", "70"]);
}

#[test]
fn the_write_ahead_log_of_a_view_is_counted_and_shrinks_when_the_view_is_dropped() {
    let mut replica = <Replica>::new();
    let mut log = Log::new();
    rewrite(&mut replica, &mut log);
    let usage = replica.machine().quota_usage();
    let view = replica.machine().view().unwrap();
    for _ in 0..5 {
        rewrite(&mut replica, &mut log);
    }
    replica.machine().check_files().unwrap();
    assert!(replica.machine().quota_usage() > usage + 10 * MIB);
    assert_eq!(query(&view, "SELECT count(*) FROM t"), ["1"]);

    drop(view);
    replica.machine().check_files().unwrap();
    assert!(size(replica.file("-wal")) < 16 * MIB);
    assert!(replica.machine().quota_usage() < usage + MIB);
}

#[test]
fn the_pages_of_a_rejected_command_leave_the_write_ahead_log() {
    let mut replica = <Replica>::new();
    let sql = format!("{};\nSELECT json('{{')", fill(200, 100_000));
    assert!(replica.apply(&Log::of(&[&sql]), 1)[0].is_err());
    replica.machine().check_files().unwrap();
    assert!(size(replica.file("-wal")) < 16 * MIB);
}

#[test]
fn queries_that_always_overlap_do_not_keep_the_write_ahead_log_growing() {
    let mut replica = <Replica>::new();
    let mut log = Log::new();
    let start = |replica: &Replica| replica.machine().defer_query(&"SELECT 1".to_owned()).unwrap();
    let mut running = start(&replica);
    for _ in 0..10 {
        rewrite(&mut replica, &mut log);
        // Each query starts before the previous one ends.
        let next = start(&replica);
        assert_eq!(running(), ["1"]);
        running = next;
        assert!(size(replica.file("-wal")) < 32 * MIB);
    }
}

#[test]
fn a_waiting_query_runs_once_the_earlier_ones_have_ended() {
    let mut replica = <Replica>::new();
    let mut log = Log::new();
    let start = |replica: &Replica| replica.machine().defer_query(&"SELECT 1".to_owned()).unwrap();
    let earlier = start(&replica);
    for _ in 0..3 {
        rewrite(&mut replica, &mut log);
    }
    let waiting = start(&replica);
    let (answered, answer) = mpsc::channel();
    thread::spawn(move || answered.send(waiting()));
    earlier();
    assert_eq!(answer.recv().unwrap(), ["1"]);
    assert_eq!(size(replica.file("-wal")), 0);
}

#[tokio::test]
async fn the_quota_refuses_commands_until_rows_are_deleted() {
    let dir = tempdir().unwrap();
    let node = builder::<0>(dir.path()).quota_bytes(MIB).bootstrap().start().await.unwrap();
    let insert = fill(1, 100_000);
    let mut accepted = 0;
    let refusal = loop {
        match node.command(insert.as_str()).await {
            Ok(response) => accepted += usize::from(response.is_ok()),
            Err(error) => break error,
        }
        assert!(accepted < 20);
    };
    assert!(matches!(refusal, CommandError::Full { .. }) && accepted >= 9, "{accepted}: {refusal}");
    run(&node, "DELETE FROM t").await;
    run(&node, &insert).await;
    node.stop().await.unwrap();
}

#[tokio::test]
async fn emitted_items_are_checkpointed_and_compacted_by_their_size() {
    let dir = tempdir().unwrap();
    let node = builder::<0>(dir.path()).bootstrap().start().await.unwrap();
    let total = || -> u64 {
        let files = fs::read_dir(dir.path()).unwrap().flatten();
        let kept = files.filter(|it| !it.file_name().to_string_lossy().starts_with("log-"));
        kept.filter_map(|it| it.metadata().ok()).map(|it| it.len()).sum()
    };
    for _ in 0..50 {
        let command = Command { item_bytes: 4 << 20, .."SELECT 1".into() };
        node.command(command).await.unwrap().unwrap();
    }
    let compacted = async || such_that(total(), |bytes| *bytes < 120 * MIB);
    eventually_async("less than the 200 MiB of items", compacted).await;
    node.stop().await.unwrap();
}

#[cfg(target_os = "linux")]
#[test]
fn temporary_files_are_in_the_data_directory() {
    let mut replica = <Replica>::new();
    replica.apply(&Log::of(&[&fill(100, 100_000)]), 1);
    let view = replica.machine().view().unwrap();
    // The sort has written its rows to a file by the time it returns the first.
    let open_files = view.query_row("SELECT v FROM t ORDER BY v", [], |_| {
        let descriptors = fs::read_dir("/proc/self/fd").unwrap().flatten();
        Ok(descriptors.filter_map(|it| fs::read_link(it.path()).ok()).collect::<Vec<_>>())
    });
    let prefix = file(&replica.dir.path().canonicalize().unwrap(), "-skiff-tmp-");
    let is_temporary =
        |path: &std::path::PathBuf| path.to_string_lossy().starts_with(prefix.to_str().unwrap());
    assert!(open_files.unwrap().iter().any(is_temporary));
}
