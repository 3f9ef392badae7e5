//! Commands and queries end.

use std::time::Duration;

use skiff::{At, Client, Consistency, Node};
use skiff_sqlite::{
    Application, Rejection, Sqlite, Transaction,
    rusqlite::{Connection, Result},
};
use skiff_test_support::{TIMEOUT, free_address};
use tempfile::tempdir;
use tokio::{sync::Notify, task::JoinSet};

use crate::{
    cluster::builder,
    harness::{Command, FILE, Log, Replica, Sql, agreed, fill, response_to, series},
};

const ENDLESS: &str = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i FROM n)";

fn limited(sql: &str, steps: u64) -> Command {
    Command { step_limit: Some(steps), ..sql.into() }
}

#[test]
fn an_endless_command_is_rejected() {
    for sql in ["SELECT count(*) FROM n", "INSERT INTO t (v) SELECT 'undone' FROM n"] {
        for limit in [5_000, 1_100_000] {
            let command = limited(&format!("{ENDLESS} {sql}"), limit);
            assert_eq!(response_to(&[], command.clone()), Err(Rejection::StepLimit(limit)));
            let ignoring = Command { ignores_errors: true, ..command };
            assert_eq!(response_to(&[], ignoring), Err(Rejection::StepLimit(limit)));
        }
    }
}

#[test]
fn the_limit_falls_at_the_same_step_with_warm_and_cold_caches() {
    let setup = ["CREATE VIRTUAL TABLE f USING fts5(body)", "INSERT INTO f VALUES ('word')"];
    let search = "SELECT count(*) FROM f('word')";
    let work = format!("{} SELECT count(*) FROM n", series(130));
    // Each run leaves its statements with another number of uncounted steps.
    let sql = [search, &work, &work, &work].join(";\n");
    let mut log = Log::of(&setup);
    for limit in (3_000..12_000).step_by(1_000) {
        log.push(sql.as_str());
        log.push(limited(&sql, limit));
    }
    let (responses, _) = agreed(&log);
    let accepted: Vec<bool> = responses.iter().skip(3).step_by(2).map(|it| it.is_ok()).collect();
    assert!(accepted.is_sorted() && !accepted[0] && accepted[8], "{accepted:?}");
}

#[test]
fn dropping_a_table_counts_alike_in_files_with_different_layouts() {
    let tables: Vec<_> = (0..400).map(|number| format!("CREATE TABLE t{number} (n)")).collect();
    let mut log = Log::of(&[&tables.join(";\n")]);
    // Only a file that can shrink moves the last table's root page into the gap.
    for number in 1..20 {
        log.push(limited(&format!("DROP TABLE t{number}"), number * 500));
    }
    let responses = <Replica>::new().apply(&log, 1);
    assert_eq!(<Replica>::adopting("auto_vacuum = NONE").apply(&log, 1), responses);
}

#[test]
fn the_statements_of_a_full_text_index_inside_a_drop_do_not_change_its_count() {
    let tables: Vec<_> = (0..400).map(|number| format!("CREATE TABLE t{number} (n)")).collect();
    let mut log = Log::of(&["CREATE VIRTUAL TABLE docs USING fts5(body)", &tables.join(";\n")]);
    // The index writes its pending changes when the `DROP` begins.
    for number in 1..20 {
        let sql = format!("INSERT INTO docs VALUES ('word');\nDROP TABLE t{number}");
        log.push(limited(&sql, number * 500));
    }
    let responses = <Replica>::new().apply(&log, 1);
    assert_eq!(<Replica>::adopting("auto_vacuum = NONE").apply(&log, 1), responses);
}

#[test]
fn a_check_of_the_whole_file_counts_alike_after_different_batches() {
    // The check would also read Skiff's record of each batch.
    let mut log = Log::of(&["SELECT 1"; 600]);
    log.push("CREATE VIRTUAL TABLE docs USING fts5(body)");
    for limit in (500..4_000).step_by(500) {
        log.push(limited("PRAGMA quick_check(1)", limit));
    }
    assert_eq!(<Replica>::new().apply(&log, 1), <Replica>::new().apply(&log, usize::MAX));
}

#[test]
fn a_command_near_its_limit_is_applied_once() {
    let sql =
        format!("{} INSERT INTO t (v) SELECT i FROM n;\nSELECT count(*) FROM t", series(5_000));
    assert_eq!(response_to(&[], limited(&sql, 1_002_000)).unwrap(), ["5001"]);
}

#[test]
fn many_short_statements_count_too() {
    let statements: Vec<String> = (0..300).map(|number| format!("SELECT {number}")).collect();
    let response = response_to(&[], limited(&statements.join(";\n"), 10_000));
    assert_eq!(response, Err(Rejection::StepLimit(10_000)));
}

/// The README extrapolates from this to the default limit.
#[test]
fn a_bulk_update_with_an_index_takes_under_50_steps_for_each_row() {
    let mut log = Log::of(&["CREATE INDEX by_v ON t (v)", &fill(2_000, 8)]);
    log.push(limited("UPDATE t SET v = v || 'x' WHERE length(v) > 0", 2_000 * 50));
    assert!(<Replica>::new().apply(&log, 1).iter().all(|response| response.is_ok()));
}

#[tokio::test]
async fn the_rules_apply_also_if_commands_must_be_smaller_than_the_entry_that_starts_them() {
    let dir = tempdir().unwrap();
    let file = dir.path().join(FILE);
    let node = Node::builder().state_machine_with(|| Sqlite::<Endless>::open(file));
    let node = node.data_dir(dir.path()).max_command_bytes(4).bootstrap().start().await.unwrap();
    node.command(()).await.unwrap().unwrap();
    let view = node.read(Consistency::Linearizable, Sqlite::view).await.unwrap().unwrap();
    assert!(view.prepare("SELECT 1 FROM skiff_rules").unwrap().exists([]).unwrap());
    drop(view);
    node.stop().await.unwrap();
}

#[tokio::test]
async fn a_query_ends_at_its_deadline() {
    let dir = tempdir().unwrap();
    let address = free_address();
    let node = builder::<0>(dir.path()).listen(&address).bootstrap().start().await.unwrap();
    node.ready().await.unwrap();
    let client = Client::<Sqlite<Sql>>::new("skiff", [address]).unwrap();
    let mut queries = JoinSet::new();
    for _ in 0..4 {
        let client = client.clone().with_timeout(Duration::from_millis(500));
        let endless = format!("{ENDLESS} SELECT count(*) FROM n");
        queries.spawn(async move { client.query(Consistency::Local, endless).await });
    }
    assert!(queries.join_all().await.iter().all(|answer| answer.is_err()));
    // All threads for queries would still be busy.
    let answer =
        client.with_timeout(TIMEOUT).query(Consistency::Local, "SELECT 1".to_owned()).await;
    assert_eq!(answer.unwrap(), ["1"]);
    node.stop().await.unwrap();
}

static QUERY_STARTED: Notify = Notify::const_new();

/// Its query and its digest never end by themselves.
struct Endless;

impl Application for Endless {
    type Command = ();
    type Response = ();
    type Query = ();
    type Answer = u64;
    const SCHEMA: &str = "";

    fn apply(_: &mut Transaction<'_>, (): (), _: At) -> Result<()> {
        Ok(())
    }

    fn query(db: &Connection, (): ()) -> Result<u64> {
        QUERY_STARTED.notify_one();
        db.query_row(&format!("{ENDLESS} SELECT count(*) FROM n"), [], |row| row.get(0))
    }

    fn digest(db: &Connection) -> Result<Option<u64>> {
        Self::query(db, ()).map(Some)
    }
}

#[tokio::test]
async fn a_query_and_a_digest_delay_no_command_and_end_when_the_node_stops() {
    let dir = tempdir().unwrap();
    let address = free_address();
    let file = dir.path().join(FILE);
    let node =
        Node::builder().state_machine_with(|| Sqlite::<Endless>::open(file)).answer_queries();
    let node = node.data_dir(dir.path()).listen(&address).command_timeout(TIMEOUT);
    let node = node.bootstrap().start().await.unwrap();
    node.ready().await.unwrap();
    let client = Client::<Sqlite<Endless>>::new("skiff", [address]).unwrap();
    let client = client.with_timeout(Duration::from_secs(3_600));

    let mut calls = JoinSet::new();
    let caller = client.clone();
    calls.spawn(async move { drop(caller.query(Consistency::Local, ()).await) });
    QUERY_STARTED.notified().await;
    calls.spawn(async move { drop(client.compare().await) });
    QUERY_STARTED.notified().await;
    node.command(()).await.unwrap().unwrap();
    node.stop().await.unwrap();
}
