//! The rules that start at the cluster's secret, and scripts that could corrupt an index.

use std::cell::Cell;

use skiff::At;
use skiff_sqlite::{
    Application, Migration, Sqlite, Transaction, migration_failure,
    rusqlite::{Connection, Result},
};
use tempfile::{TempDir, tempdir};

use crate::harness::{Command, Log, Replica, ReplicaOf, Rows, Sql, agreed, file};

thread_local! {
    /// What the step of [`FUNCTION`] and the `upgrade` of [`UPGRADE`] execute.
    static TEXT: Cell<&'static str> = const { Cell::new("") };
}

const FUNCTION: u8 = 0;
const UNIX: u8 = 1;
const WINDOWS: u8 = 2;
const MARKED: u8 = 3;
const UPGRADE: u8 = 4;
const LIKE_SCHEMA: u8 = 5;
const EDITED_SCHEMA: u8 = 6;

const LIKE_INDEX: &str = "CREATE INDEX i ON t (v) WHERE v LIKE 'a%'";
const CASE_SENSITIVE: &str = "PRAGMA case_sensitive_like = ON; INSERT INTO t VALUES (1, 'ABC')";

/// Version 1 of [`Sql`].
struct Program<const CASE: u8>;

impl<const CASE: u8> Application for Program<CASE> {
    type Command = Command;
    type Response = Rows;
    type Query = ();
    type Answer = ();
    const VERSION: u32 = 1;
    const SCHEMA: &str = match CASE {
        LIKE_SCHEMA => {
            "CREATE TABLE t (v); CREATE INDEX i ON t (v) WHERE v LIKE 'a%';
             PRAGMA case_sensitive_like = ON; INSERT INTO t VALUES ('ABC')"
        }
        EDITED_SCHEMA => {
            "CREATE TABLE t (v); CREATE INDEX i ON t (v) WHERE v > 5; INSERT INTO t VALUES (1);
             PRAGMA writable_schema = ON; UPDATE sqlite_schema SET sql = replace(sql, '5', '0')"
        }
        _ => <Sql>::SCHEMA,
    };
    const MIGRATIONS: &[Migration] = match CASE {
        FUNCTION => &[Migration::function(0, 1, |db| db.execute_batch(TEXT.get()))],
        UNIX => &[Migration::sql(0, 1, "INSERT INTO t VALUES (1, 'a\nb');\nVACUUM")],
        WINDOWS => &[Migration::sql(0, 1, "INSERT INTO t VALUES (1, 'a\r\nb');\r\n\u{feff}VACUUM")],
        MARKED => &[Migration::sql(0, 1, "\u{feff}INSERT INTO t VALUES (1, 'a\nb');\nVACUUM")],
        _ => &[],
    };

    fn apply(db: &mut Transaction<'_>, command: Command, at: At) -> Result<Rows> {
        <Sql>::apply(db, command, at)
    }

    fn query(_: &Connection, (): ()) -> Result<()> {
        Ok(())
    }

    fn upgrade(db: &Connection, _: u32) -> Result<()> {
        db.execute_batch(TEXT.get())
    }
}

fn log_with_secret(commands: &[&str]) -> Log {
    let mut log = Log::of(commands);
    log.secret(1);
    log
}

/// A stopped node of version 0.
fn deployed(log: &Log) -> TempDir {
    let mut replica = <Replica>::new();
    assert!(replica.apply(log, usize::MAX).iter().all(|response| response.is_ok()));
    replica.stop()
}

/// Runs the step, without a trial of `text` at the start.
fn migrated<const CASE: u8>(log: &mut Log, text: &'static str) -> ReplicaOf<Program<CASE>> {
    TEXT.set("");
    let mut replica = ReplicaOf::open(deployed(log));
    TEXT.set(text);
    log.environment(1);
    replica.apply(log, 1);
    replica
}

fn failure(replica: &ReplicaOf<Program<FUNCTION>>) -> Option<String> {
    migration_failure(&replica.machine().view().unwrap()).unwrap()
}

fn refusal<const CASE: u8>(dir: &TempDir) -> String {
    Sqlite::<Program<CASE>>::open(file(dir.path(), "")).unwrap_err().reason
}

#[test]
fn random_values_depend_on_the_first_secret_from_its_entry_on() {
    let responses = |first, second| {
        let select = "SELECT hex(randomblob(16)), random()";
        let mut log = Log::of(&[select]);
        for byte in [first, second] {
            log.secret(byte);
            log.push(select);
        }
        agreed(&log).0
    };
    let one = responses(1, 2);
    let other = responses(2, 2);
    assert_eq!(one[0], other[0]);
    assert!(one[1] != other[1] && one[2] != other[2] && one[1] != one[2]);
    assert_eq!(responses(1, 3), one);
    // Stored rows depend on the function.
    assert_eq!(one[1], Ok(vec!["D244B38EEA7754134FACCA4BAE4E9A01|337378573124197467".to_owned()]));
}

#[test]
fn the_secret_may_precede_the_rules_and_is_hidden_from_commands() {
    let mut log = Log::default();
    log.secret(1);
    log.environment(0);
    log.push("SELECT * FROM skiff_secret");
    let (responses, replica) = agreed(&log);
    assert!(responses[0].as_ref().unwrap_err().to_string().contains("Skiff's table"));

    let mut restored = <Replica>::new();
    restored.restore(&replica.snapshot().unwrap());
    log.push("SELECT random()");
    assert_eq!(restored.apply(&log, 1)[0], agreed(&log).0[1]);
}

#[test]
fn a_step_cannot_change_the_meaning_of_like_in_the_schema() {
    for (setup, step) in [
        (LIKE_INDEX, CASE_SENSITIVE),
        (LIKE_INDEX, "PRAGMA case_sensitive_like = ON; CREATE TABLE u (n); SELECT missing"),
        ("CREATE INDEX i ON t (\"like\"('a%', v))", CASE_SENSITIVE),
        ("ALTER TABLE t ADD w AS (v LIKE 'a%');\nCREATE INDEX i ON t (w)", CASE_SENSITIVE),
        (
            "SELECT 1",
            "CREATE INDEX i ON t (v) WHERE v LIKE 'a%'; PRAGMA case_sensitive_like = ON;
             INSERT INTO t VALUES (1, 'ABC')",
        ),
        (
            "INSERT INTO t VALUES (1, 'ABC')",
            "CREATE INDEX i ON t (v LIKE 'a%'); PRAGMA case_sensitive_like = ON; DELETE FROM t",
        ),
        (
            "SELECT 1",
            "CREATE INDEX i ON t (v LIKE 'a%'); PRAGMA case_sensitive_like = ON; ALTER TABLE t ADD w",
        ),
    ] {
        let mut log = log_with_secret(&[setup]);
        TEXT.set(step);
        assert!(refusal::<FUNCTION>(&deployed(&log)).contains("case_sensitive_like"), "{step}");

        let mut replica = migrated(&mut log, step);
        assert!(failure(&replica).unwrap().contains("case_sensitive_like"), "{step}");
        log.push("DELETE FROM t WHERE id = 1");
        assert_eq!(replica.apply(&log, 1), [Ok(Vec::new())], "{step}");
    }
}

#[test]
fn a_step_may_change_like_for_its_own_statements() {
    let view = "CREATE VIEW likes AS SELECT v LIKE 'a%' FROM t";
    let mut log = log_with_secret(&[view, "INSERT INTO t VALUES (1, 'ABC')"]);
    let step = "ALTER TABLE t ADD w DEFAULT 'like'; PRAGMA case_sensitive_like = ON;
                UPDATE t SET w = v LIKE 'a%'; PRAGMA case_sensitive_like = OFF";
    let replica = migrated(&mut log, step);
    assert_eq!(failure(&replica), None);
    assert_eq!(replica.query("SELECT w FROM t"), ["0"]);
}

#[test]
fn an_index_that_an_earlier_step_has_corrupted_stops_no_node() {
    let mut log = Log::of(&[LIKE_INDEX]);
    let mut replica = migrated(&mut log, CASE_SENSITIVE);
    assert_eq!(failure(&replica), None);
    for sql in ["DELETE FROM t WHERE id = 1", "REINDEX i", "DELETE FROM t WHERE id = 1"] {
        log.push(sql);
    }
    let responses = replica.apply(&log, usize::MAX);
    assert!(responses[0].as_ref().unwrap_err().to_string().contains("`REINDEX`"));
    assert_eq!(responses[1..], [Ok(Vec::new()), Ok(Vec::new())]);
}

#[test]
fn the_secret_entry_rebuilds_an_index_that_has_an_entry_without_a_row() {
    let mut log = Log::of(&[LIKE_INDEX, "INSERT INTO t VALUES (1, 'ABC')"]);
    let mut replica =
        migrated(&mut log, "PRAGMA case_sensitive_like = ON; DELETE FROM t WHERE id = 1");
    assert_eq!(failure(&replica), None);
    log.secret(1);
    log.push("SELECT count(*) FROM t INDEXED BY i WHERE v LIKE 'a%'");
    assert_eq!(replica.apply(&log, usize::MAX), [Ok(vec!["0".to_owned()])]);
}

#[test]
fn a_view_cannot_read_the_secret() {
    let (_, replica) = agreed(&log_with_secret(&[]));
    let view = replica.machine().view().unwrap();
    for select in ["SELECT secret FROM skiff_secret", "SELECT checkpoint FROM skiff_state"] {
        let bytes: Option<Vec<u8>> = view.query_row(select, [], |row| row.get(0)).unwrap();
        assert_eq!(bytes, None);
    }
}

#[test]
fn an_upgrade_gets_no_constant_in_place_of_a_random_value() {
    TEXT.set("UPDATE t SET v = randomblob(16)");
    let reason = refusal::<UPGRADE>(&deployed(&Log::of(&["INSERT INTO t VALUES (1, 'a')"])));
    assert!(reason.contains("no random values"), "{reason}");
}

#[test]
fn a_schema_or_an_upgrade_that_would_corrupt_an_index_is_refused() {
    assert!(refusal::<LIKE_SCHEMA>(&tempdir().unwrap()).contains("case_sensitive_like"));
    assert!(refusal::<EDITED_SCHEMA>(&tempdir().unwrap()).contains("writable_schema"));
    TEXT.set(CASE_SENSITIVE);
    let reason = refusal::<UPGRADE>(&deployed(&Log::of(&[LIKE_INDEX])));
    assert!(reason.contains("`Application::upgrade` sets"), "{reason}");
}

#[test]
fn line_endings_and_byte_order_marks_change_no_row() {
    let unix = migrated::<UNIX>(&mut log_with_secret(&[]), "");
    let windows = migrated::<WINDOWS>(&mut log_with_secret(&[]), "");
    assert_eq!(windows.query("SELECT v FROM t"), [r"a\nb"]);
    assert_eq!(windows.digest(), unix.digest());
    ReplicaOf::<Program<WINDOWS>>::open(unix.stop());
}

#[test]
fn a_byte_order_mark_is_no_edit_under_any_rules() {
    for log in [Log::new, || log_with_secret(&[])] {
        ReplicaOf::<Program<MARKED>>::open(migrated::<UNIX>(&mut log(), "").stop());
        ReplicaOf::<Program<UNIX>>::open(migrated::<MARKED>(&mut log(), "").stop());
    }
}
