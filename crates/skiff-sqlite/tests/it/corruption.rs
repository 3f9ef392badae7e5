//! A file that differs from what was committed is neither served nor copied.

use std::{
    fs,
    io::{Seek, SeekFrom, Write},
    path::Path,
};

use skiff::{Consistency, MachineErrorKind, Opened, Snapshots};
use skiff_replica::Applier;
use skiff_sqlite::{Sqlite, rusqlite::Connection};
use skiff_test_support::{eventually_async, such_that};
use tempfile::{TempDir, tempdir};

use crate::{
    cluster::{Cluster, builder, run, view},
    harness::{Log, Replica, Sql, file, fill, query, series},
};

const BALANCE: &str = "INSERT INTO t VALUES (0, 'balance 100')";

/// Changes every `balance 100` in a file to `balance 900`, in place.
fn flip(path: &Path) {
    let content = fs::read(path).unwrap();
    let found = content.windows(11).enumerate().filter(|(_, text)| *text == b"balance 100");
    let offsets: Vec<usize> = found.map(|(offset, _)| offset + 8).collect();
    assert!(!offsets.is_empty());
    let mut file = fs::File::options().write(true).open(path).unwrap();
    for offset in offsets {
        file.seek(SeekFrom::Start(offset as u64)).unwrap();
        file.write_all(b"9").unwrap();
    }
}

/// A stopped replica that has applied the log.
fn stopped(log: &Log) -> TempDir {
    let mut replica = <Replica>::new();
    replica.apply(log, usize::MAX);
    replica.checkpoint();
    replica.stop()
}

/// Asserts that the database serves nothing, stays as it is, and is replaced by a snapshot.
#[track_caller]
fn assert_corrupt(dir: TempDir) {
    let before = fs::read(file(dir.path(), "")).unwrap();
    let mut replica = <Replica>::open(dir);
    assert_eq!(replica.machine().opened_at(), Opened::Empty);
    let error = replica.machine().view().unwrap_err();
    assert_eq!(error.kind, MachineErrorKind::Corruption, "{error}");
    assert!(replica.machine().snapshot().is_err());

    replica.restore(&<Replica>::open(stopped(&Log::of(&[BALANCE]))).snapshot().unwrap());
    assert_eq!(replica.query("SELECT v FROM t"), ["balance 100"]);
    assert!(fs::read(replica.file("-displaced")).unwrap() == before);
}

#[test]
fn a_changed_value_is_found_at_the_start() {
    let dir = stopped(&Log::of(&[BALANCE]));
    flip(&file(dir.path(), ""));
    assert_corrupt(dir);
}

#[test]
fn a_file_without_its_first_page_is_replaced_too() {
    let dir = stopped(&Log::of(&[BALANCE]));
    let mut database = fs::File::options().write(true).open(file(dir.path(), "")).unwrap();
    database.write_all(&[0; 4096]).unwrap();
    assert_corrupt(dir);
}

#[test]
fn a_changed_header_is_found_or_has_no_effect() {
    let mut log = Log::of(&[BALANCE, &fill(40, 4000), "DELETE FROM t WHERE id % 2 = 1"]);
    let intact = fs::read(file(stopped(&log).path(), "")).unwrap();
    // This takes the free pages, to which the header points.
    log.push(fill(30, 4000).as_str());
    log.push("CREATE TABLE later (n)");
    let expected = <Replica>::open(stopped(&log)).digest();

    for offset in 0..100 {
        for bit in [1, 2, 4] {
            let mut content = intact.clone();
            content[offset] ^= bit;
            let dir = tempdir().unwrap();
            fs::write(file(dir.path(), ""), content).unwrap();
            let context = format!("bit {bit} of byte {offset}");
            let machine = Sqlite::<Sql>::open(file(dir.path(), "")).expect(&context);
            if machine.opened_at() == Opened::Empty {
                continue;
            }
            let mut replica = Replica { applier: Applier::new(machine), dir };
            replica.try_apply(&log, usize::MAX).expect(&context);
            assert_eq!(replica.digest(), expected, "{context}");
            assert_eq!(replica.query("PRAGMA integrity_check"), ["ok"], "{context}");
        }
    }
}

#[test]
fn a_changed_schema_is_found_at_the_start() {
    let dir = stopped(&Log::of(&["CREATE TABLE d (v DEFAULT 'balance 100')"]));
    flip(&file(dir.path(), ""));
    assert_corrupt(dir);
}

#[test]
fn an_older_file_beside_the_write_ahead_log_is_found() {
    let mut log = Log::of(&[&fill(2000, 100)]);
    let dir = stopped(&log);
    let older = fs::read(file(dir.path(), "")).unwrap();
    let mut replica = <Replica>::open(dir);
    log.push("UPDATE t SET v = randomblob(100)");
    replica.apply(&log, 1);
    let mut replica = <Replica>::open(replica.stop());
    log.push("UPDATE t SET v = randomblob(100) WHERE id = 1");
    replica.apply(&log, 1);

    let dir = replica.killed();
    fs::write(file(dir.path(), ""), older).unwrap();
    assert_corrupt(dir);
}

#[test]
fn an_older_write_ahead_log_beside_the_file_is_found() {
    let mut log = Log::of(&[&fill(2000, 100)]);
    let mut replica = <Replica>::open(stopped(&log));
    log.push("UPDATE t SET v = randomblob(100) WHERE id = 1");
    replica.apply(&log, 1);
    let older = fs::read(replica.file("-wal")).unwrap();
    log.push("UPDATE t SET v = randomblob(100)");
    replica.apply(&log, 1);

    let dir = replica.stop();
    fs::write(file(dir.path(), "-wal"), older).unwrap();
    assert_corrupt(dir);
}

#[test]
fn a_file_that_lost_its_log_during_a_checkpoint_is_found() {
    let mut log = Log::of(&["CREATE TABLE counter (n)", "INSERT INTO counter VALUES (0)"]);
    let mut replica = <Replica>::open(stopped(&log));
    log.push("UPDATE counter SET n = n + 1");
    replica.apply(&log, 1);
    // The view lets a checkpoint move the counter's page, but not the later batch records.
    let _view = replica.machine().view().unwrap();
    log.push(fill(60, 100_000).as_str());
    replica.apply(&log, 1);

    let dir = replica.killed();
    fs::remove_file(file(dir.path(), "-wal")).unwrap();
    assert_corrupt(dir);
}

#[test]
fn every_prefix_of_the_write_ahead_log_is_an_intact_state() {
    let mut log = Log::of(&[&fill(50, 1000)]);
    let mut replica = <Replica>::open(stopped(&log));
    for sql in ["DELETE FROM t WHERE id % 2", "CREATE INDEX i ON t (v)", "DROP INDEX i", BALANCE] {
        log.push(sql);
    }
    replica.apply(&log, 1);
    let length = fs::metadata(replica.file("-wal")).unwrap().len();
    for kept in (0..length).step_by(9_000) {
        let dir = replica.killed();
        let cut = fs::File::options().write(true).open(file(dir.path(), "-wal")).unwrap();
        cut.set_len(kept).unwrap();
        let mut restarted = <Replica>::open(dir);
        assert_ne!(restarted.machine().opened_at(), Opened::Empty);
        restarted.apply(&log, 1);
        assert_eq!(restarted.digest(), replica.digest());
    }
}

#[test]
fn a_table_that_writes_during_the_commit_leaves_no_wrong_seal() {
    let mut log = Log::of(&[
        "CREATE VIRTUAL TABLE old USING fts4(body)",
        "INSERT INTO old (old) VALUES ('automerge=2')",
    ]);
    let mut replica = <Replica>::open(stopped(&log));
    for _ in 0..8 {
        let words = "SELECT hex(randomblob(20)) FROM n";
        log.push(format!("{} INSERT INTO old {words}", series(1500)).as_str());
    }
    replica.apply(&log, 1);
    // A power cut may keep the first of the two commits. The second has only the seal's page.
    let dir = replica.killed();
    let cut = fs::File::options().write(true).open(file(dir.path(), "-wal")).unwrap();
    cut.set_len(cut.metadata().unwrap().len() - 1).unwrap();
    assert_eq!(<Replica>::open(dir).query("SELECT count(*) FROM old"), ["12000"]);
}

#[test]
fn a_full_text_index_that_lags_behind_its_content_is_no_corruption() {
    let mut log = Log::default();
    log.push("CREATE VIRTUAL TABLE old USING fts4(v, content=t)");
    log.push(BALANCE);
    assert_eq!(<Replica>::open(stopped(&log)).query("SELECT v FROM t"), ["balance 100"]);
}

#[test]
fn another_program_may_inspect_a_killed_database_and_change_it_without_the_seal() {
    let mut replica = <Replica>::new();
    replica.apply(&Log::of(&[BALANCE]), 1);
    let dir = replica.killed();
    // Closing this connection moves the write-ahead log into the file.
    let db = Connection::open(file(dir.path(), "")).unwrap();
    assert_eq!(query(&db, "SELECT v FROM t"), ["balance 100"]);
    drop(db);
    let dir = <Replica>::open(dir).stop();

    let db = Connection::open(file(dir.path(), "")).unwrap();
    db.execute_batch("INSERT INTO t VALUES (1, 'by hand'); DROP TABLE skiff_seal").unwrap();
    drop(db);
    let replica = <Replica>::open(dir);
    assert_eq!(replica.query("SELECT count(*) FROM t"), ["2"]);
    let dir = replica.stop();
    flip(&file(dir.path(), ""));
    assert_corrupt(dir);
}

#[test]
fn a_page_that_changes_while_in_use_reaches_no_view_and_no_snapshot() {
    let large =
        "INSERT INTO t SELECT 1, randomblob(20000) || ('balance ' || 100) || randomblob(9000)";
    for (sql, suffix) in [(BALANCE, ""), (BALANCE, "-wal"), (large, "")] {
        let log = Log::of(&[sql]);
        let mut replica =
            <Replica>::open(if suffix.is_empty() { stopped(&log) } else { tempdir().unwrap() });
        replica.apply(&log, 1);
        flip(&replica.file(suffix));
        let read = "SELECT instr(v, 'balance') FROM t";
        let view = replica.machine().view().unwrap();
        view.query_row(read, [], |_| Ok(())).unwrap_err();
        let error = replica.snapshot().err().unwrap().to_string();
        assert!(error.contains("checksum"), "{error}");
    }
}

#[test]
fn a_snapshot_that_has_changed_is_not_restored() {
    let mut snapshot = <Replica>::open(stopped(&Log::of(&[BALANCE]))).snapshot().unwrap();
    let offset = snapshot.content.windows(11).position(|text| text == b"balance 100").unwrap();
    snapshot.content[offset + 8] = b'9';
    let mut replica = <Replica>::new();
    let error = replica.applier.restore(&snapshot.content, snapshot.checkpoint).unwrap_err();
    assert!(error.reason.contains("snapshot does not match"), "{error}");
    assert_eq!(replica.query("SELECT count(*) FROM t"), ["0"]);
}

#[tokio::test]
async fn a_member_with_a_corrupt_file_fetches_a_snapshot() {
    let mut cluster = Cluster::start().await;
    cluster.command(BALANCE).await.unwrap();
    // The log must no longer reach back to the row.
    let mut status = cluster.node::<0>(2).watch();
    for _ in 0..60 {
        cluster.command("SELECT 1").await.unwrap();
    }
    status.wait_for(|status| status.first > 10).await.unwrap();
    cluster.stop::<0>(2).await;
    flip(&file(cluster.dirs[2].path(), ""));

    cluster.start_node::<0>(2).await;
    assert_eq!(query(&*view(cluster.node::<0>(2)).await, "SELECT v FROM t"), ["balance 100"]);
    cluster.finish::<0>().await;
}

#[tokio::test]
async fn a_node_stops_when_a_view_finds_a_changed_page_and_repairs_it_at_the_next_start() {
    let dir = tempdir().unwrap();
    let start = async || builder::<0>(dir.path()).bootstrap().start().await.unwrap();
    let node = start().await;
    run(&node, BALANCE).await;
    node.stop().await.unwrap();
    let node = start().await;
    node.replayed().await.unwrap();
    flip(&file(dir.path(), ""));
    let opened = node.read(Consistency::Local, Sqlite::view).await.unwrap().unwrap();
    opened.query_row("SELECT v FROM t", [], |_| Ok(())).unwrap_err();
    drop(opened);
    let error = node.stopped().await.unwrap_err().to_string();
    assert!(error.contains("checksum") && error.contains("restart"), "{error}");
    node.stop().await.unwrap_err();

    let node = start().await;
    let rows = async || {
        such_that(query(&*view(&node).await, "SELECT v FROM t"), |rows| *rows == ["balance 100"])
    };
    eventually_async("the row from the log", rows).await;
    node.stop().await.unwrap();
}

#[tokio::test]
async fn a_corrupt_database_is_not_adopted_as_an_empty_one() {
    let dir = stopped(&Log::of(&[BALANCE]));
    flip(&file(dir.path(), ""));
    let error = builder::<0>(dir.path()).adopt_state().init().await.unwrap_err().to_string();
    assert!(error.contains("corrupt data"), "{error}");
}

#[test]
fn a_snapshot_with_another_layout_is_restored_while_a_view_is_open() {
    for settings in ["page_size = 65536", "encoding = 'UTF-16le'"] {
        let mut adopted = <Replica>::adopting(settings);
        adopted.apply(&Log::of(&[BALANCE]), 1);

        let mut member = <Replica>::new();
        let view = member.machine().view().unwrap();
        member.restore(&adopted.snapshot().unwrap());
        assert_eq!(query(&view, "SELECT count(*) FROM t"), ["0"]);
        drop(view);
        assert_eq!(member.query("SELECT v FROM t"), ["balance 100"], "{settings}");
        assert_eq!(<Replica>::open(member.killed()).digest(), adopted.digest(), "{settings}");
    }
}
