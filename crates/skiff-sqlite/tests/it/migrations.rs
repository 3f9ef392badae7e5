//! A migration runs at one index, once all members have its version.

use std::{fs, process, time::SystemTime};

use skiff::{At, Snapshots};
use skiff_replica::core::Payload;
use skiff_sqlite::{
    Application, Migration, Rejection, Sqlite, Transaction, migration_failure,
    rusqlite::{Connection, Result},
    schema_version,
};
use skiff_test_support::{eventually_async, example, finish, free_address, output_text, such_that};
use tempfile::tempdir;

use crate::{
    cluster::{Cluster, view},
    harness::{Command, FILE, Log, Replica, Sql, file, query},
};

fn version<const VERSION: u32>(replica: &Replica<VERSION>) -> u32 {
    schema_version(&replica.machine().view().unwrap()).unwrap()
}

fn failure<const VERSION: u32>(replica: &Replica<VERSION>) -> Option<String> {
    migration_failure(&replica.machine().view().unwrap()).unwrap()
}

/// A replica of the program `VERSION`, whose migration to version 2 has failed for a duplicate.
fn with_duplicate<const VERSION: u32>() -> (Log, Replica<VERSION>) {
    let mut log = Log::of(&["INSERT INTO t VALUES (1, 7), (2, 7)"]);
    log.environment(2);
    let mut replica = Replica::open(<Replica>::new().stop());
    replica.apply(&log, usize::MAX);
    (log, replica)
}

#[tokio::test]
async fn a_rolling_upgrade_migrates_all_nodes_at_one_index() {
    let mut cluster = Cluster::start().await;
    cluster.command("INSERT INTO t VALUES (1, 1)").await.unwrap();
    cluster.restart::<0, 1>(0).await;
    cluster.command("INSERT INTO t VALUES (2, 2)").await.unwrap();
    assert_eq!(schema_version(&*view(cluster.node::<1>(0)).await), Ok(0));

    cluster.restart::<0, 1>(1).await;
    cluster.restart::<0, 1>(2).await;
    for node in 0..3 {
        // No command follows the last restart.
        let migrated = async || {
            such_that(query(&*view(cluster.node::<1>(node)).await, "SELECT * FROM t"), |rows| {
                *rows == ["1|1|10", "2|2|20"]
            })
        };
        eventually_async("the migration", migrated).await;
    }
    cluster.finish::<1>().await;
}

#[tokio::test]
async fn commands_see_the_date_from_the_first_one_on() {
    let unix_time = || SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let before = unix_time();
    let cluster = Cluster::start().await;
    let seen: u64 = cluster.command("SELECT unixepoch()").await.unwrap()[0].parse().unwrap();
    assert!((before - 2..=unix_time() + 2).contains(&seen), "{seen} after {before}");
    cluster.finish::<0>().await;
}

#[test]
fn a_failed_migration_leaves_the_old_schema_serving_until_it_is_retried() {
    let (mut log, mut replica) = with_duplicate::<2>();
    assert_eq!(version(&replica), 1);
    let reason = failure(&replica).unwrap();
    assert!(reason.contains("from version 1 to 2") && reason.contains("UNIQUE"), "{reason}");

    let needs_index = Command { required_version: 2, .."SELECT 1".into() };
    log.push(needs_index.clone());
    log.push("DELETE FROM t WHERE id = 2");
    // Another leader does not try again.
    log.environment(2);
    log.push(needs_index);
    log.push(Command { retries_migration: true, .."SELECT 1".into() });
    let responses = replica.apply(&log, usize::MAX);
    assert!(matches!(&responses[0], Err(Rejection::NotMigrated(text)) if text.contains(&reason)));
    assert!(matches!(responses[1..], [Ok(_), Err(Rejection::NotMigrated(_)), Ok(_)]));
    assert_eq!((version(&replica), failure(&replica)), (2, None));
}

#[test]
fn a_crash_anywhere_in_a_retry_ends_with_the_same_state() {
    let (mut log, replica) = with_duplicate::<2>();
    let mut replica = Replica::<2>::open(replica.stop());
    log.push(Command { retries_migration: true, .."DELETE FROM t WHERE id = 2".into() });
    log.append(Payload::Noop);
    replica.apply(&log, 1);
    for kept in (0..fs::metadata(replica.file("-wal")).unwrap().len()).step_by(4_000) {
        let dir = replica.killed();
        let cut = fs::File::options().write(true).open(file(dir.path(), "-wal")).unwrap();
        cut.set_len(kept).unwrap();
        let mut restarted = Replica::<2>::open(dir);
        restarted.apply(&log, 1);
        assert_eq!((version(&restarted), restarted.digest()), (2, replica.digest()));
        let outcome = restarted.machine().last_migration().unwrap();
        assert_eq!(Some(outcome), replica.machine().last_migration());
    }
}

#[test]
fn a_start_completes_a_migration_that_a_crash_interrupted() {
    let (mut log, replica) = with_duplicate::<2>();
    let mut replica = Replica::<2>::open(replica.stop());
    log.push(Command { retries_migration: true, .."DELETE FROM t WHERE id = 2".into() });
    replica.apply(&log, 1);
    for kept in (0..fs::metadata(replica.file("-wal")).unwrap().len()).step_by(4_000) {
        let dir = replica.killed();
        let cut = fs::File::options().write(true).open(file(dir.path(), "-wal")).unwrap();
        cut.set_len(kept).unwrap();
        // An idle cluster sends no further entry, and reads must not see the old schema.
        let restarted = Replica::<2>::open(dir);
        let has_retried = restarted.applier.applied() == replica.applier.applied();
        assert_eq!(version(&restarted), if has_retried { 2 } else { 1 });
    }
}

#[cfg(unix)]
#[test]
fn a_migration_survives_the_deletion_of_the_files() {
    let mut log = Log::of(&["INSERT INTO t VALUES (1, 1)"]);
    let mut replica = Replica::<1>::open(<Replica>::new().stop());
    replica.apply(&log, 1);
    for suffix in ["", "-wal", "-shm"] {
        fs::remove_file(replica.file(suffix)).unwrap();
    }
    // The connection is replaced after the migration, and only the old one has the data.
    log.environment(1);
    replica.apply(&log, 1);
    assert_eq!(Replica::<1>::open(replica.stop()).query("SELECT * FROM t"), ["1|1|10"]);
}

#[test]
fn a_later_version_can_replace_a_failed_migration() {
    let (mut log, mut replica) = with_duplicate::<3>();
    assert_eq!(version(&replica), 1);
    log.environment(3);
    replica.apply(&log, 1);
    assert_eq!((version(&replica), failure(&replica)), (3, None));
    assert_eq!(replica.query("SELECT count(*) FROM t INDEXED BY by_v WHERE v = 7"), ["2"]);
}

#[test]
fn an_older_program_restores_a_newer_ones_snapshot_until_the_migration() {
    let mut log = Log::of(&["INSERT INTO t VALUES (1, 1)"]);
    let mut newer = Replica::<1>::open(<Replica>::new().stop());
    newer.apply(&log, 1);
    let snapshot = newer.snapshot().unwrap();
    assert_eq!(snapshot.checkpoint.version, 0);
    let mut older = <Replica>::new();
    older.restore(&snapshot);

    log.environment(1);
    newer.apply(&log, 1);
    assert_eq!(newer.snapshot().unwrap().checkpoint.version, 1);
    let error = older.try_apply(&log, 1).unwrap_err().cause.reason;
    assert!(error.contains("version 1, but this program has 0"), "{error}");
}

#[test]
fn without_the_rules_a_command_that_requires_a_version_brings_its_migration() {
    let mut log = Log::default();
    log.push("INSERT INTO t VALUES (1, 1)");
    log.push(Command { required_version: 1, .."SELECT w FROM t".into() });
    let mut replica = Replica::<2>::open(<Replica>::new().stop());
    assert_eq!(replica.apply(&log, usize::MAX)[1], Ok(vec!["10".to_owned()]));
    assert_eq!(version(&replica), 1);
}

/// Has mistakes in its list of migrations.
struct Mistaken<const CASE: usize>;

impl<const CASE: usize> Application for Mistaken<CASE> {
    type Command = ();
    type Response = ();
    type Query = ();
    type Answer = ();
    const SCHEMA: &str = "CREATE TABLE t (id INTEGER PRIMARY KEY, v)";
    const VERSION: u32 = 2;
    const MIGRATIONS: &[Migration] = match CASE {
        0 => &[Migration::sql(0, 1, "")],
        1 => &[Migration::sql(0, 3, "")],
        2 => &[Migration::sql(2, 1, "")],
        3 => &[Migration::sql(0, 2, ""), Migration::sql(0, 2, "")],
        _ => &[Migration::sql(1, 2, "")],
    };

    fn apply(_: &mut Transaction<'_>, (): (), _: At) -> Result<()> {
        Ok(())
    }

    fn query(_: &Connection, (): ()) -> Result<()> {
        Ok(())
    }
}

#[test]
fn a_mistake_in_the_list_of_migrations_fails_the_start() {
    let dir = <Replica>::new().stop();
    let file = dir.path().join(FILE);
    for (error, expected) in [
        (Sqlite::<Mistaken<0>>::open(&file).unwrap_err(), "no step leads from 1"),
        (Sqlite::<Mistaken<1>>::open(&file).unwrap_err(), "raise `VERSION`"),
        (Sqlite::<Mistaken<2>>::open(&file).unwrap_err(), "does not raise"),
        (Sqlite::<Mistaken<3>>::open(&file).unwrap_err(), "two steps"),
        (Sqlite::<Mistaken<4>>::open(&file).unwrap_err(), "put the older migrations back"),
    ] {
        assert!(error.reason.contains(expected), "{error}");
    }
}

#[test]
fn an_existing_database_must_have_the_schema() {
    for (schema, missing) in [
        ("CREATE TABLE T (ID INTEGER PRIMARY KEY, extra, V); CREATE TABLE u (n)", None),
        ("CREATE TABLE t (id UNIQUE, v)", None),
        ("CREATE TABLE t (id INTEGER PRIMARY KEY)", Some("the column `t.v`")),
        ("CREATE TABLE t (id, v)", Some("a unique key on `t (id)`")),
        ("CREATE TABLE u (n)", Some("the table `t`")),
    ] {
        let dir = tempdir().unwrap();
        let file = dir.path().join(FILE);
        Connection::open(&file).unwrap().execute_batch(schema).unwrap();
        match (Sqlite::<Sql>::open(&file), missing) {
            (Ok(_), None) => {}
            (Err(error), Some(missing)) => assert!(error.reason.contains(missing), "{error}"),
            (other, _) => panic!("{schema}: {other:?}"),
        }
    }
}

#[test]
fn the_example_migrates_its_cluster() {
    let addresses = [0, 1, 2].map(|_| free_address());
    let mut program = process::Command::new(example("sqlite_migration"));
    program.args(addresses);
    let output = finish(program);
    let text = output_text(&output);
    assert!(output.status.success(), "{text}");
    assert_eq!(text.matches("schema 1: Ada / Lovelace, Alan / Turing").count(), 3, "{text}");
}
