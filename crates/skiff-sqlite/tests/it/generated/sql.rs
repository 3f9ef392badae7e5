//! Generates commands. Many are invalid, or try to observe the node that runs them.

use fastrand::Rng;
use skiff_sqlite::rusqlite::Connection;

use crate::harness::{CALL_FUNCTIONS, Command};

/// Every table has the columns `id`, `x` and `y`.
const TABLES: [&str; 4] = ["a", "b", "c", "d"];
/// High enough for commands to share a transaction, and low enough for an endless one to end soon.
const STEP_LIMIT: u64 = 1_200_000;

const VALUES: &[&str] = &[
    "NULL",
    "0",
    "1",
    "2",
    "3",
    "-1",
    "7",
    "1000",
    "0.5",
    "-0.0",
    "1e308",
    "-1e999",
    "4.9e-324",
    "9223372036854775807",
    "9223372036854775806",
    "-9223372036854775808",
    "''",
    "'don''t'",
    "'one two'",
    "'two AND'",
    "'tw*'",
    "'größe'",
    "'%'",
    "'now'",
    "'localtime'",
    "'utc'",
    "'subsec'",
    "'+1 day'",
    "'2024-02-29'",
    "'%s %J'",
    "'%d|%.3f|%s'",
    "'$.a'",
    "'$[0]'",
    "'{bad'",
    r#"'{"a": [1, {"b": null}]}'"#,
    "'[1, 2.5, \"x\"]'",
    "x''",
    "x'00ff'",
    "CAST(x'c328' AS TEXT)",
    "char(0)",
    "random() % 5",
    "randomblob(9000)",
    "CURRENT_TIMESTAMP",
    "changes()",
    "last_insert_rowid()",
];

/// `{t}` is a table, `{e}` an expression, `{r}` one over a row, and `{n}` a small number.
const DATA: &[&str] = &[
    "INSERT {c} INTO {t} (x, y) VALUES ({e}, {e}) RETURNING id",
    "INSERT {c} INTO {t} (x, y) VALUES ({n}, {e}), ({n}, {n})",
    "INSERT {c} INTO {t} (id, x) VALUES ({e}, {e})",
    "INSERT INTO {t} (id, x) VALUES ({n}, {e}) ON CONFLICT DO UPDATE SET x = {r}",
    "INSERT {c} INTO {t} DEFAULT VALUES RETURNING *",
    "INSERT {c} INTO {t} (x, y) SELECT {r}, y FROM {t} LIMIT {n}",
    "INSERT INTO t (v) VALUES ({e})",
    "UPDATE {c} {t} SET x = {r} WHERE id % 3 = {n} % 3",
    "UPDATE {c} {t} SET id = {r}, y = {n} WHERE id = {n}",
    "DELETE FROM {t} WHERE id = {n} OR {r}",
    "SELECT id, {r} FROM {t} WHERE {r} LIMIT 20",
    "SELECT group_concat(one.id) FROM {t} AS one JOIN {t} AS other ON one.x = other.y",
    "SELECT key, value FROM json_tree({e}) LIMIT 9",
    "INSERT INTO f (x, y) VALUES ({e}, 'one two three')",
    "UPDATE f SET x = {e} WHERE rowid = {n}",
    "DELETE FROM f WHERE rowid = {n}",
    "SELECT rowid, rank, snippet(f, -1, '[', ']', '', 4) FROM f WHERE f MATCH {e} ORDER BY rank",
    "SELECT rowid, bm25(f), highlight(f, 1, '[', ']') FROM f('two') LIMIT 9",
    "INSERT INTO external (rowid, x) VALUES ({n}, {e})",
    "SELECT rowid, x FROM external('two OR one')",
    "INSERT {c} INTO boxes VALUES ({n}, {e}, {n})",
];

const RARE: &[&str] = &[
    "DROP TABLE {t};\n{create}",
    "{create}",
    "CREATE INDEX i{n} ON {t} ({r})",
    "CREATE UNIQUE INDEX i{n} ON {t} (y) WHERE x > {n}",
    "CREATE INDEX i{n} ON {t} (x ->> '$.a')",
    "CREATE INDEX i{n} ON {t} (y, x)",
    "DROP INDEX i{n}",
    "CREATE TRIGGER g{n} AFTER INSERT ON {t} BEGIN INSERT INTO f (x) VALUES (new.x); END",
    "CREATE TRIGGER g{n} AFTER UPDATE ON {t} BEGIN INSERT INTO {t} (x) VALUES ({e}); END",
    "CREATE TRIGGER g{n} BEFORE DELETE ON {t} WHEN old.id % 2 BEGIN SELECT raise({raise}); END",
    "DROP TRIGGER g{n}",
    "ALTER TABLE {t} ADD z{n} DEFAULT {n} CHECK (z{n} > 2)",
    "ALTER TABLE {t} ADD z{n} AS ({r})",
    "ALTER TABLE {t} DROP COLUMN z{n}",
    "ALTER TABLE {t} RENAME TO moved;\nALTER TABLE moved RENAME TO {t}",
    "ANALYZE",
    "UPDATE sqlite_stat1 SET stat = '{n} 1'",
    "DELETE FROM sqlite_sequence",
    "REINDEX",
    "INSERT INTO f (f) VALUES ('optimize')",
    "INSERT INTO f (f, rank) VALUES ('automerge', {n})",
    "INSERT INTO external (external, rowid, x) VALUES ('delete', {n}, {e})",
    "INSERT INTO external (external) VALUES ('rebuild')",
    "DELETE FROM f_data",
    "SAVEPOINT s",
    "ROLLBACK TO s",
    "RELEASE s",
    "COMMIT",
    "VACUUM",
    "/* skiff */ PRAGMA main.page_count",
    "PRAGMA recursive_triggers = ON",
    "PRAGMA defer_foreign_keys = ON",
    "CREATE TEMP TABLE a (id, x, y)",
    "SELECT * FROM pragma_freelist_count",
    "SELECT name FROM sqlite_schema ORDER BY name",
    "SELECT FROM",
    "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT count(*) FROM n",
    "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 30) \
     INSERT INTO t (v) SELECT zeroblob(100000) FROM n;\nDELETE FROM t WHERE length(v) > 99999",
];

const KEYS: &[&str] = &[
    "id INTEGER PRIMARY KEY",
    "id INTEGER PRIMARY KEY",
    "id INTEGER PRIMARY KEY AUTOINCREMENT",
    "id DEFAULT (random() % 50) UNIQUE",
];

const COLUMNS: &[&str] = &[
    "",
    "",
    "DEFAULT CURRENT_TIMESTAMP",
    "DEFAULT (hex(randomblob(4)))",
    "DEFAULT (total_changes())",
    "TEXT COLLATE by_length",
    "UNIQUE ON CONFLICT ROLLBACK",
    "CHECK (id != 7)",
    "REFERENCES {t} (id) ON DELETE CASCADE ON UPDATE CASCADE",
    "REFERENCES {t} (id) DEFERRABLE INITIALLY DEFERRED",
];

struct Function {
    name: String,
    /// Negative if any number is allowed.
    arguments: i64,
    is_window: bool,
}

pub(super) struct Generator {
    rng: Rng,
    functions: Vec<Function>,
    /// The functions are called in turn.
    calls: usize,
    pub(super) statements: usize,
}

impl Generator {
    pub(super) fn new(rng: Rng) -> Self {
        let db = Connection::open_in_memory().unwrap();
        let list = "SELECT DISTINCT name, narg, type = 'w' FROM pragma_function_list ORDER BY 1, 2";
        let mut list = db.prepare(list).unwrap();
        let functions = list.query_map([], |row| {
            Ok(Function { name: row.get(0)?, arguments: row.get(1)?, is_window: row.get(2)? })
        });
        let functions = functions.unwrap().map(Result::unwrap).collect();
        Self { rng, functions, calls: 0, statements: 0 }
    }

    pub(super) const fn has_called_every_function(&self) -> bool {
        self.calls >= self.functions.len()
    }

    /// The commands that create the tables.
    pub(super) fn setup(&mut self) -> Vec<Command> {
        let mut all: Vec<String> = TABLES.map(|table| self.create(table)).into();
        all.push("CREATE VIRTUAL TABLE f USING fts5(x, y)".to_owned());
        all.push("CREATE VIRTUAL TABLE external USING fts5(x, content = a)".to_owned());
        all.push("CREATE VIRTUAL TABLE boxes USING rtree(id, low, high)".to_owned());
        self.statements += all.len();
        all.iter().map(|sql| sql.as_str().into()).collect()
    }

    pub(super) fn command(&mut self) -> Command {
        let statements: Vec<String> =
            (0..self.rng.usize(1..=3)).map(|_| self.statement()).collect();
        // A low limit lies within the range that ordinary commands need.
        let step_limit = if self.rng.u8(..30) == 0 { self.rng.u64(..3_000) } else { STEP_LIMIT };
        Command {
            sql: statements.join(";\n"),
            step_limit: Some(step_limit),
            write_limit: (self.rng.u8(..10) == 0).then(|| self.rng.u64(..20_000)),
            ignores_errors: self.rng.u8(..8) == 0,
            retries_migration: self.rng.u8(..40) == 0,
            item_bytes: self.rng.usize(..2),
            ..Command::default()
        }
    }

    fn statement(&mut self) -> String {
        self.statements += 1;
        match self.rng.u8(..100) {
            0..14 => format!("SELECT {}", self.next_call()),
            14..26 => self.one_of(RARE),
            26..32 => CALL_FUNCTIONS.to_owned(),
            _ => self.one_of(DATA),
        }
    }

    fn one_of(&mut self, templates: &[&str]) -> String {
        let mut rest = templates[self.rng.usize(..templates.len())];
        let mut sql = String::new();
        while let Some((text, after)) = rest.split_once('{') {
            let (name, after) = after.split_once('}').unwrap();
            sql += text;
            sql += &self.part(name);
            rest = after;
        }
        sql + rest
    }

    fn part(&mut self, name: &str) -> String {
        match name {
            "t" => self.one_of(&TABLES),
            "n" => self.rng.u8(1..9).to_string(),
            "c" => self.one_of(&["", "", "OR IGNORE", "OR REPLACE", "OR FAIL", "OR ROLLBACK"]),
            "raise" => self.one_of(&["IGNORE", "ABORT, 'no'", "FAIL, 'no'", "ROLLBACK, 'no'"]),
            "e" if self.rng.u8(..5) == 0 => format!("(SELECT {})", self.next_call()),
            "e" => self.value(),
            "r" => self.one_of(&[
                "x",
                "y",
                "x + {n}",
                "x = {e}",
                "abs(x)",
                "floor(pow(x, 0.5))",
                "date(x)",
                "json(x)",
                "twice(id)",
                "substr(x || y, 1, 99)",
                "x LIKE {e}",
                "datetime('now', y)",
            ]),
            "create" => {
                let table = self.one_of(&TABLES);
                self.create(&table)
            }
            other => panic!("unknown placeholder {other}"),
        }
    }

    fn create(&mut self, table: &str) -> String {
        let key = self.one_of(KEYS);
        let x = self.one_of(COLUMNS);
        let y = self.one_of(COLUMNS);
        format!("CREATE TABLE IF NOT EXISTS {table} ({key}, x {x}, y {y})")
    }

    fn value(&mut self) -> String {
        VALUES[self.rng.usize(..VALUES.len())].to_owned()
    }

    fn next_call(&mut self) -> String {
        let function = &self.functions[self.calls % self.functions.len()];
        self.calls += 1;
        let name = function.name.clone();
        let window = if function.is_window { " OVER ()" } else { "" };
        let count = usize::try_from(function.arguments).unwrap_or_else(|_| self.rng.usize(1..4));
        let mut arguments: Vec<String> = (0..count).map(|_| self.value()).collect();
        if name == "zeroblob" || name == "randomblob" {
            // A random length could be a gigabyte.
            arguments[0] = self.one_of(&["-1", "{n}", "'{n}'", "1e308", "NULL"]);
        }
        format!("\"{name}\"({}){window}", arguments.join(", "))
    }
}
