//! Whatever fails on every node is a rejection of one command, whichever batch that is in.

use skiff::{Consistency, Encoded, SessionId, internal::SessionEntry};
use skiff_replica::{Limits, core::Payload};
use skiff_sqlite::Rejection;

use crate::{
    cluster::Cluster,
    harness::{Command, FILE, Log, Replica, agreed, response_to, series},
};

const DEFERRED: [&str; 2] = [
    "CREATE TABLE parent (id INTEGER PRIMARY KEY)",
    "CREATE TABLE child (parent REFERENCES parent DEFERRABLE INITIALLY DEFERRED)",
];

/// Asserts that `sql` is rejected with a message that contains `reason`, and undone.
#[track_caller]
fn assert_rejected(setup: &[&str], sql: &str, reason: &str) {
    let sql = format!("INSERT INTO t (v) VALUES ('undone');\n{sql}");
    let rejection = response_to(setup, sql.as_str()).unwrap_err().to_string();
    assert!(rejection.contains(reason), "{sql}: {rejection}");
}

#[test]
fn errors_of_functions_indexes_and_syntax_are_rejections() {
    let indexed = ["CREATE TABLE j (v)", "CREATE INDEX by_a ON j (v ->> '$.a')"];
    assert_rejected(&indexed, "INSERT INTO j VALUES ('{bad')", "malformed JSON");
    let search = ["CREATE VIRTUAL TABLE f USING fts5(body)"];
    assert_rejected(&search, "SELECT * FROM f WHERE f MATCH 'don''t'", "fts5: syntax error");
    assert_rejected(&[], "SELECT FROM", "syntax error");
    assert_rejected(&[], "SELECT * FROM missing", "no such table");
    assert_rejected(&[], "SELECT abs(-9223372036854775807 - 1)", "integer overflow");
    assert_rejected(&[], "SELECT zeroblob(2000000000)", "too big");
    assert_rejected(&[], "SELECT randomblob(2000000000)", "too big");
    assert_rejected(&[], "SELECT twice('text')", "SQL error");
    assert_rejected(&[], "VACUUM", "cannot VACUUM");
}

#[test]
fn a_cascade_that_is_too_deep_is_a_rejection() {
    let tree = "CREATE TABLE tree (id INTEGER PRIMARY KEY, up REFERENCES tree ON DELETE CASCADE)";
    let levels = format!("{} INSERT INTO tree SELECT i, nullif(i - 1, 0) FROM n", series(1100));
    let setup = [tree, "CREATE INDEX by_up ON tree (up)", &levels];
    assert_rejected(&setup, "DELETE FROM tree WHERE id = 1", "too deep");
}

#[test]
fn a_rollback_undoes_only_its_own_command() {
    assert_rejected(&[], "INSERT OR ROLLBACK INTO t VALUES (-1, 0)", "UNIQUE");
    let trigger = "CREATE TRIGGER no BEFORE DELETE ON t BEGIN SELECT raise(ROLLBACK, 'keep'); END";
    assert_rejected(&[trigger], "DELETE FROM t", "keep");
    assert_rejected(&[], "COMMIT", "`COMMIT`");
    assert_rejected(&[], "ROLLBACK", "`ROLLBACK`");
    assert_rejected(&[], "RELEASE skiff_command", "savepoint");

    let sql = "INSERT OR ROLLBACK INTO t VALUES (-1, 0);\nSAVEPOINT a;\n\
               INSERT INTO t (v) VALUES ('undone')";
    let ignoring = Command { ignores_errors: true, ..sql.into() };
    assert!(response_to(&[], ignoring).unwrap_err().to_string().contains("ignored"));
}

#[test]
fn a_command_can_use_savepoints_of_its_own() {
    let sql = "SAVEPOINT a;\nINSERT INTO t (v) VALUES ('x');\nROLLBACK TO a;\nSAVEPOINT left_open;\n\
               SELECT count(*) FROM t";
    assert_eq!(response_to(&[], sql).unwrap(), ["1"]);
}

#[test]
fn a_deferred_key_is_checked_at_the_end_of_each_command() {
    let mut log = Log::of(&DEFERRED);
    log.push("INSERT INTO child VALUES (1)");
    log.push("INSERT INTO parent VALUES (1)");
    log.push("INSERT INTO child VALUES (2);\nINSERT INTO parent VALUES (2)");
    let (responses, replica) = agreed(&log);
    assert!(matches!(responses[2..], [Err(Rejection::Constraint(_)), Ok(_), Ok(_)]));
    assert_eq!(replica.query("SELECT * FROM child"), ["2"]);
}

#[test]
fn a_full_text_index_with_wrong_content_stops_no_node() {
    let setup = [
        "CREATE VIRTUAL TABLE f USING fts5(v, content = t, content_rowid = id)",
        "INSERT INTO f (rowid, v) VALUES (7, 'word')",
    ];
    assert_rejected(&setup, "SELECT v FROM f WHERE f MATCH 'word'", "missing row");
}

#[test]
fn a_log_from_before_the_rules_gives_the_same_rows_and_stops_no_node() {
    let mut log = Log::default();
    DEFERRED.into_iter().for_each(|sql| log.push(sql));
    // Release 0.1.1 acknowledged these, if the first two shared a batch.
    log.push("INSERT INTO child VALUES (1)");
    log.push("INSERT INTO parent VALUES (1)");
    log.push("PRAGMA user_version = 5;\nINSERT INTO t VALUES (9223372036854775807, changes())");
    // It stopped at this one.
    log.push("SELECT json('{bad')");
    log.environment(0);
    log.push("PRAGMA user_version = 6");
    let (responses, replica) = agreed(&log);
    assert!(responses[..5].iter().all(Result::is_ok), "{responses:?}");
    assert!(matches!(responses[5..], [Err(Rejection::Sql(_)), Err(Rejection::Forbidden(_))]));
    let rows = replica.query("SELECT * FROM child; SELECT * FROM t; PRAGMA user_version");
    assert_eq!(rows, ["1", "9223372036854775807|1", "5"]);
}

#[test]
fn a_batch_that_is_committed_in_parts_keeps_its_sessions_and_items() {
    let mut log = Log::new();
    let limits = Limits { sessions: 9, bytes: 1 << 20 };
    log.append(Payload::Session(SessionEntry::Begin { timeout: u64::MAX / 2, limits }.encode()));
    let insert = "INSERT OR ROLLBACK INTO t VALUES (1, 0) RETURNING id";
    for (number, sql) in (1..).zip([insert, insert, "SELECT 3"]) {
        let command = Command { item_bytes: 4, ..sql.into() }.encode().unwrap();
        let entry = SessionEntry::Command { session: SessionId(2), number, command };
        log.append(Payload::Session(entry.encode()));
    }
    let mut replica = <Replica>::new();
    replica.apply(&log, usize::MAX);
    assert_eq!(replica.applier.emitted().len(), 2);

    let mut restarted = <Replica>::open(replica.killed());
    restarted.try_apply(&log, 0).unwrap();
    assert_eq!(restarted.applier.emitted(), replica.applier.emitted());
    assert_eq!(restarted.applier.sessions(), replica.applier.sessions());
}

#[test]
fn repairing_an_old_violation_hides_no_new_one() {
    let mut log = Log::default();
    DEFERRED.into_iter().for_each(|sql| log.push(sql));
    log.push("INSERT INTO child VALUES (7)");
    log.environment(0);
    log.push("INSERT INTO child VALUES (7);\nINSERT INTO parent VALUES (7)");
    log.push("INSERT INTO child VALUES (8)");
    let (responses, _) = agreed(&log);
    assert!(matches!(responses[3..], [Ok(_), Err(Rejection::Constraint(_))]), "{responses:?}");
}

#[test]
fn before_the_rules_a_command_defers_only_its_own_keys() {
    let mut log = Log::default();
    log.push("CREATE TABLE child (parent REFERENCES t)");
    log.push("PRAGMA defer_foreign_keys = ON");
    log.push("INSERT INTO child VALUES (7)");
    assert!(matches!(agreed(&log).0[2], Err(Rejection::Constraint(_))));
}

#[tokio::test]
async fn the_error_of_a_query_names_its_cause_and_not_the_servers_file() {
    let cluster = Cluster::start().await;
    let query = "SELECT * FROM absent".to_owned();
    let error = cluster.client.query(Consistency::Linearizable, query).await.unwrap_err();
    let error = error.to_string();
    assert!(error.contains("no such table: absent") && !error.contains(FILE), "{error}");
    cluster.finish::<0>().await;
}
