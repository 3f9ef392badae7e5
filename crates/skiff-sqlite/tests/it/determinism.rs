//! Commands get replicated time and randomness, and nothing else that differs between nodes.

use std::collections::BTreeSet;

use skiff_sqlite::{
    Rejection,
    rusqlite::{Connection, ErrorCode},
};

use crate::harness::{Command, Log, ONLY_PREPARE, Replica, agreed, query, response_to};

const LARGEST: &str = "9223372036854775807";

#[track_caller]
fn assert_forbidden(setup: &[&str], sql: &str, name: &str) {
    match response_to(setup, sql) {
        Err(Rejection::Forbidden(what)) => assert!(what.contains(name), "{sql}: {what}"),
        other => panic!("{sql}: {other:?}"),
    }
}

#[test]
fn time_functions_return_the_date_of_the_entry() {
    let (responses, _) = agreed(&Log::of(&[
        "CREATE TABLE d (n, at DEFAULT CURRENT_TIMESTAMP)",
        "INSERT INTO d (n) VALUES (1) RETURNING at",
        "SELECT unixepoch(), date('now'), CURRENT_TIME, strftime('%f', 'now', '+1 hour')",
    ]));
    assert_eq!(responses[1].as_ref().unwrap(), &["2001-09-09 01:46:42"]);
    assert_eq!(responses[2].as_ref().unwrap(), &["1000000003|2001-09-09|01:46:43|43.000"]);
}

#[test]
fn random_values_agree_between_nodes_and_differ_between_calls() {
    let insert = "INSERT INTO r (n) VALUES (random()), (random())";
    let (_, replica) =
        agreed(&Log::of(&["CREATE TABLE r (n, token DEFAULT (randomblob(16)))", insert, insert]));
    let values = replica.query("SELECT n FROM r UNION ALL SELECT hex(token) FROM r");
    assert_eq!(values.iter().collect::<BTreeSet<_>>().len(), 8);
    // Logs are replayed by later releases, so the sequence must never change.
    assert_eq!(values[0], "5342452719672537812");
}

#[test]
fn state_of_the_connection_or_the_node_is_rejected_by_name() {
    for (sql, name) in [
        ("SELECT total_changes()", "total_changes"),
        ("SELECT sqlite_version()", "sqlite_version"),
        ("SELECT fts5_locale('de', 'wort')", "fts5_locale"),
        ("SELECT datetime('now', 'local' || 'time')", "localtime"),
        ("SELECT datetime(0, 'unixepoch', 'utc')", "utc"),
        ("PRAGMA foreign_keys = OFF", "PRAGMA foreign_keys"),
        ("PRAGMA case_sensitive_like = ON", "PRAGMA case_sensitive_like"),
        ("SELECT * FROM pragma_page_count", "PRAGMA page_count"),
        ("CREATE TEMP TABLE x (n)", "temporary"),
        ("CREATE VIEW temp.x AS SELECT 1", "temporary"),
        ("CREATE TRIGGER temp.x AFTER INSERT ON main.t BEGIN SELECT 1; END", "temporary"),
        ("CREATE VIRTUAL TABLE temp.x USING fts5(body)", "temporary"),
        ("ATTACH ':memory:' AS other", "ATTACH"),
        ("ATTACH ':mem' || 'ory:' AS other", "ATTACH"),
        ("SELECT count(*) FROM dbstat", "dbstat"),
        ("SELECT rootpage FROM sqlite_schema", "rootpage"),
        ("EXPLAIN SELECT * FROM t", "EXPLAIN"),
        ("EXPLAIN QUERY PLAN SELECT * FROM t", "EXPLAIN"),
        ("SELECT count(*) FROM skiff_batches", "skiff_batches"),
        ("DROP TABLE skiff_seal", "skiff_seal"),
    ] {
        assert_forbidden(&[], sql, name);
    }
    let with_default = ["CREATE TABLE c (n DEFAULT (total_changes()))"];
    assert_forbidden(&with_default, "INSERT INTO c DEFAULT VALUES", "total_changes");
}

#[test]
fn local_time_still_works_outside_commands() {
    let (_, replica) = agreed(&Log::of(&["SELECT 1"]));
    let round_trip = "SELECT datetime('2020-06-01 12:00:00', 'localtime'), 1";
    assert_eq!(
        replica.query(round_trip),
        query(&Connection::open_in_memory().unwrap(), round_trip)
    );
    assert!(replica.query(round_trip)[0].starts_with("2020-0"));
}

#[test]
fn ordinary_schema_changes_and_virtual_tables_are_allowed() {
    let (responses, _) = agreed(&Log::of(&[
        "CREATE TABLE a (n)",
        "CREATE TABLE b (n UNIQUE)",
        "INSERT INTO b VALUES (1), (2)",
        "ALTER TABLE b ADD m DEFAULT 1 CHECK (m > 0)",
        "ALTER TABLE b RENAME COLUMN m TO k",
        "ALTER TABLE b DROP COLUMN k",
        "ALTER TABLE b RENAME TO c",
        "DROP TABLE a",
        "ANALYZE",
        "REINDEX",
        "SELECT * FROM sqlite_stat1 ORDER BY 1, 2",
        "SELECT name FROM pragma_table_info('c')",
        "SELECT name, sql FROM sqlite_schema ORDER BY name",
        "CREATE VIRTUAL TABLE r USING rtree(id, low, high)",
        "INSERT INTO r VALUES (1, 2, 3)",
        "CREATE VIRTUAL TABLE old USING fts4(body)",
        "INSERT INTO old VALUES ('one two')",
        "CREATE VIRTUAL TABLE f USING fts5(body)",
        "INSERT INTO f VALUES ('one two');\nINSERT INTO f (f) VALUES ('optimize')",
        "SELECT highlight(f, 0, '[', ']') FROM f('two') ORDER BY rank",
        "CREATE VIRTUAL TABLE words USING fts5vocab(f, row)",
        "SELECT * FROM words;\nDROP TABLE words",
        "DROP TABLE f",
        "CREATE TABLE docs_content (id INTEGER PRIMARY KEY, body)",
        "CREATE VIRTUAL TABLE docs USING fts5(body, content = 'docs_content')",
        "INSERT INTO docs_content VALUES (1, 'one')",
    ]));
    assert!(responses.iter().all(Result::is_ok), "{responses:#?}");
}

#[test]
fn an_fts4_index_merges_alike_in_batches_of_any_size() {
    let merge = "INSERT INTO old (old) VALUES ('automerge=2')";
    let rejected_merge = format!("{merge};\nSELECT json('{{')");
    let undone_merge = format!("SAVEPOINT own;\n{merge};\nROLLBACK TO own;\nRELEASE own");
    for setting in [merge, &rejected_merge, &undone_merge] {
        let mut log = Log::of(&["CREATE VIRTUAL TABLE old USING fts4(body)", setting]);
        for row in 0..40 {
            let words: Vec<_> = (0..4_000).map(|word| format!("word{word}of{row}")).collect();
            log.push(format!("INSERT INTO old VALUES ('{}')", words.join(" ")).as_str());
            log.push("SELECT count(*) FROM old_segdir");
        }
        agreed(&log);
    }
}

#[test]
fn an_undone_setting_of_a_full_text_index_leaves_no_trace() {
    agreed(&Log::of(&[
        "CREATE VIRTUAL TABLE docs USING fts5(body)",
        "INSERT INTO docs VALUES ('word')",
        "INSERT INTO docs (docs, rank) VALUES ('rank', 'bm25(9.0)');\n\
         SELECT rank FROM docs('word');\nSELECT json('{')",
        "SELECT rank FROM docs('word')",
    ]));
}

#[test]
fn the_snippet_function_of_fts4_stops_no_node() {
    let create = "CREATE VIRTUAL TABLE old USING fts4(body);\nINSERT INTO old VALUES ('word')";
    // SQLite reports a null argument as a lack of memory.
    let search = "SELECT snippet(old, '[', ']', NULL) FROM old WHERE old MATCH 'word'";
    assert_forbidden(&[create], search, "snippet");
    assert_forbidden(&[], &format!("{create};\n{search}"), "snippet");

    let search = "SELECT snippet(old, 0, '[', ']', NULL, 5) FROM old('word')";
    assert_eq!(response_to(&[&create.replace("fts4", "fts5")], search).unwrap(), ["[word]"]);
}

#[test]
fn a_change_of_the_schema_does_not_depend_on_an_earlier_command_that_prepared_it() {
    let alter = "ALTER TABLE t ADD w DEFAULT 1 CHECK (w > 0)";
    let (responses, _) = agreed(&Log::of(&[&format!("{ONLY_PREPARE}{alter}"), alter]));
    assert!(responses.iter().all(Result::is_ok), "{responses:?}");
}

#[test]
fn altering_a_table_allows_no_check_of_other_tables() {
    for target in ["1", "skiff_batches"] {
        let sql = format!("ALTER TABLE t ADD w;\nPRAGMA main.quick_check({target})");
        let mut log = Log::of(&[]);
        log.push(sql.as_str());
        let (responses, _) = agreed(&log);
        assert!(matches!(responses[0], Err(Rejection::Forbidden(_))), "{responses:?}");
    }
}

#[test]
fn a_check_that_was_prepared_after_a_failed_change_does_not_reach_a_later_command() {
    let check = "PRAGMA main.quick_check(t)";
    let sql = format!("ALTER TABLE t RENAME COLUMN absent TO w;\n{ONLY_PREPARE}{check}");
    let mut log = Log::of(&[]);
    log.push(Command { ignores_errors: true, ..sql.as_str().into() });
    log.push(check);
    let (responses, _) = agreed(&log);
    assert!(matches!(responses[1], Err(Rejection::Forbidden(_))), "{responses:?}");
}

#[test]
fn an_index_that_failed_leaves_no_trace_in_later_query_plans() {
    let mut log = Log::of(&[
        "CREATE TABLE c (n, x, y)",
        "INSERT INTO c VALUES (3, '{', '{'), (2, '{', '{'), (1, '{', '{');\nANALYZE",
    ]);
    log.push(Command { ignores_errors: true, .."CREATE INDEX i ON c (x ->> '$.a')".into() });
    log.push("SELECT one.n, other.n FROM c AS one JOIN c AS other ON one.x = other.y");
    let (responses, _) = agreed(&log);
    assert_eq!(responses[3].as_ref().unwrap().len(), 9);
}

#[test]
fn the_largest_row_id_is_rejected() {
    assert_forbidden(&[], &format!("INSERT INTO t VALUES ({LARGEST}, 0)"), "row ID");
    assert_forbidden(&[], &format!("UPDATE t SET id = {LARGEST}"), "row ID");
    let almost = [
        "CREATE TABLE a (id INTEGER PRIMARY KEY AUTOINCREMENT)",
        "INSERT INTO a VALUES (9223372036854775806)",
    ];
    assert_forbidden(&almost, "INSERT INTO a DEFAULT VALUES", "row ID");
}

#[test]
fn a_table_that_already_has_the_largest_row_id_takes_only_explicit_ones() {
    let mut log = Log::default();
    log.push("CREATE TABLE a (id INTEGER PRIMARY KEY AUTOINCREMENT)");
    log.push(
        format!("INSERT INTO t VALUES ({LARGEST}, 0);\nINSERT INTO a VALUES ({LARGEST})").as_str(),
    );
    log.environment(0);
    log.push("INSERT INTO t (v) VALUES (1)");
    log.push("INSERT INTO a DEFAULT VALUES");
    log.push("INSERT INTO t VALUES (5, 2)");
    log.push("DELETE FROM t WHERE v = 0");
    log.push(format!("UPDATE t SET id = {LARGEST}").as_str());
    log.push("INSERT INTO t (v) VALUES (3)");
    let (responses, replica) = agreed(&log);
    let rejected = &responses[2..4];
    assert!(
        matches!(rejected, [Err(Rejection::Forbidden(_)), Err(Rejection::Sql(_))]),
        "{rejected:?}"
    );
    assert_eq!(replica.query("SELECT * FROM t"), ["5|2", "6|3"]);
}

#[test]
fn an_application_has_its_functions_and_collations_everywhere() {
    let log = Log::of(&[
        "CREATE TABLE w (word COLLATE by_length UNIQUE, n CHECK (twice(n) < 10))",
        "CREATE INDEX doubled ON w (twice(n))",
        "INSERT INTO w VALUES ('bbb', 1), ('c', 2)",
    ]);
    let (_, replica) = agreed(&log);
    let mut member = <Replica>::new();
    member.restore(&replica.snapshot().unwrap());
    assert_eq!(member.query("SELECT word, twice(n) FROM w ORDER BY word"), ["c|4", "bbb|2"]);
}

#[test]
fn a_view_leaves_nothing_for_the_next() {
    let (_, replica) = agreed(&Log::of(&["INSERT INTO t VALUES (1, 'a'), (2, 'b')"]));
    let observe = "SELECT id FROM t WHERE v LIKE 'A' OR v LIKE 'B';
                   SELECT count(*) FROM pragma_database_list WHERE name = 'other'";
    for sql in [
        "PRAGMA case_sensitive_like = ON",
        "PRAGMA reverse_unordered_selects = ON",
        "COMMIT; ATTACH ':memory:' AS other; BEGIN",
        "COMMIT; CREATE TEMP TABLE t (id, v); BEGIN",
    ] {
        replica.query(sql);
        assert_eq!(replica.query(observe), ["1", "2", "0"], "{sql}");
    }
}

#[test]
fn a_view_cannot_change_the_settings_of_the_whole_process() {
    let replica = <Replica>::new();
    let view = replica.machine().view().unwrap();
    // These values would do no harm to the other tests.
    for sql in ["PRAGMA hard_heap_limit = 0", "PRAGMA Temp_Store_Directory = ''"] {
        let error = view.execute_batch(sql).unwrap_err();
        assert_eq!(error.sqlite_error_code(), Some(ErrorCode::AuthorizationForStatementDenied));
    }
}

#[test]
fn the_default_digest_covers_every_value() {
    let digests: BTreeSet<u64> =
        ["1, 1", "1, 2", "2, 1", "1, 1.0", "1, '1'", "1, x'31'", "1, NULL"]
            .map(|row| {
                let mut replica = <Replica>::new();
                replica.apply(&Log::of(&[&format!("INSERT INTO t VALUES ({row})")]), 2);
                replica.digest()
            })
            .into();
    assert_eq!(digests.len(), 7);
}
