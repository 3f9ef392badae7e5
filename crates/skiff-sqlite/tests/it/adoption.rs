//! An existing database is adopted only if commands and migrations can work on it.

use skiff_sqlite::{
    Application, Sqlite,
    rusqlite::{Connection, functions::FunctionFlags},
};
use tempfile::tempdir;

use crate::harness::{FILE, Sql, dump};

/// Opens a file that a program with a function and a collation of its own has written.
fn refusal(sql: &str) -> Option<String> {
    let dir = tempdir().unwrap();
    let file = dir.path().join(FILE);
    let db = Connection::open(&file).unwrap();
    <Sql>::configure(&db).unwrap();
    db.create_collation("theirs", str::cmp).unwrap();
    db.create_scalar_function("theirs", 1, FunctionFlags::SQLITE_DETERMINISTIC, |_| Ok(1)).unwrap();
    db.execute_batch(&format!("PRAGMA foreign_keys = OFF; {}; {sql}", <Sql>::SCHEMA)).unwrap();
    let before = dump(&db);
    let error = Sqlite::<Sql>::open(&file).err()?;
    assert_eq!(dump(&db), before);
    Some(error.reason)
}

#[test]
fn a_file_that_cannot_work_is_refused_with_the_cause() {
    for (sql, cause) in [
        (
            "CREATE TABLE c (p REFERENCES t); INSERT INTO c (rowid, p) VALUES (7, 1)",
            "row 7 of the table `c`",
        ),
        (
            "CREATE TABLE c (p PRIMARY KEY REFERENCES t) WITHOUT ROWID; INSERT INTO c VALUES (1)",
            "a row of the table `c`",
        ),
        ("CREATE TABLE c (p REFERENCES t (v))", "foreign key mismatch"),
        ("CREATE TABLE c (p REFERENCES gone)", "gone"),
        ("CREATE INDEX i ON t (v COLLATE theirs)", "theirs"),
        ("CREATE TABLE c (n COLLATE theirs)", "theirs"),
        ("CREATE TABLE c (n COLLATE theirs PRIMARY KEY) WITHOUT ROWID", "theirs"),
        ("CREATE INDEX i ON t (theirs(v))", "theirs"),
        ("CREATE TABLE c (n CHECK (theirs(n)))", "theirs"),
        ("CREATE TABLE c (n DEFAULT (theirs(1)))", "theirs"),
        ("CREATE TABLE c (n, m AS (theirs(n)))", "theirs"),
        ("CREATE TRIGGER g AFTER UPDATE OF v ON t BEGIN SELECT theirs(1); END", "theirs"),
        ("CREATE VIEW w AS SELECT theirs(v) FROM t", "theirs"),
        (
            "PRAGMA writable_schema = ON; INSERT INTO sqlite_schema
             VALUES ('table', 'x', 'x', 0, 'CREATE VIRTUAL TABLE x USING theirs')",
            "no such module: theirs",
        ),
    ] {
        let reason = refusal(sql).unwrap_or_default();
        assert!(reason.contains(cause) && reason.contains("adopt"), "{sql}: {reason}");
    }
}

#[test]
fn a_file_that_uses_only_what_the_application_has_is_adopted() {
    let sql = "CREATE TABLE c (p REFERENCES t, n COLLATE by_length UNIQUE, m AS (twice(p)));
               INSERT INTO t VALUES (1, 1); INSERT INTO c VALUES (1, 'a');
               CREATE VIEW w AS SELECT * FROM c;
               CREATE VIRTUAL TABLE f USING fts5(body, content = '');
               CREATE VIRTUAL TABLE old USING fts4(body);
               CREATE VIRTUAL TABLE r USING rtree(id, low, high); ANALYZE";
    assert_eq!(refusal(sql), None);
}
