//! The service that is deployed, in several builds.
//!
//! Version 2 makes names unique, and adds a column, the command `Rate` and the SQL function `fold`.

use serde::{Deserialize, Serialize};
use skiff::At;
use skiff_sqlite::{
    Application, Migration, Transaction,
    rusqlite::{Connection, Result, functions::FunctionFlags},
    schema_version,
};

pub(super) const OLD: u8 = 0;
pub(super) const NEW: u8 = 1;
/// Its step misspells the table.
pub(super) const TYPO: u8 = 2;
/// Its step was edited to drop duplicates.
pub(super) const CORRECTED: u8 = 3;

#[derive(Serialize, Deserialize)]
pub(super) enum Command {
    Add(String),
    /// Needs `fold`, but forgets to require version 2.
    AddFolded(String),
    RemoveDuplicates,
    Rate {
        id: u64,
        stars: u8,
    },
}

pub(super) struct Users<const BUILD: u8>;

impl<const BUILD: u8> Application for Users<BUILD> {
    type Command = Command;
    /// The ID of the user, or the number of changed rows.
    type Response = usize;
    type Query = ();
    type Answer = ();

    const VERSION: u32 = if BUILD == OLD { 1 } else { 2 };
    const SCHEMA: &str = match BUILD {
        OLD => {
            "CREATE TABLE users (id INTEGER PRIMARY KEY, name CHECK (length(name) < 99));
                CREATE TABLE salt AS SELECT random() AS value"
        }
        _ => {
            "CREATE TABLE users (id INTEGER PRIMARY KEY, name UNIQUE, stars);
              CREATE TABLE salt AS SELECT random() AS value"
        }
    };
    const MIGRATIONS: &[Migration] = match BUILD {
        OLD => &[],
        NEW => &[Migration::sql(
            1,
            2,
            "PRAGMA foreign_keys = OFF; BEGIN;
             CREATE TABLE new (id INTEGER PRIMARY KEY, name UNIQUE, stars);
             INSERT INTO new SELECT id, name, 0 FROM users;
             DROP TABLE users; ALTER TABLE new RENAME TO users; COMMIT",
        )],
        TYPO => &[Migration::sql(1, 2, "ALTER TABLE user ADD stars")],
        _ => &[Migration::sql(
            1,
            2,
            "CREATE TABLE new (id INTEGER PRIMARY KEY, name UNIQUE, stars);
             INSERT OR IGNORE INTO new SELECT id, name, 0 FROM users;
             DROP TABLE users; ALTER TABLE new RENAME TO users",
        )],
    };

    fn apply(db: &mut Transaction<'_>, command: Command, _: At) -> Result<usize> {
        match command {
            Command::Add(name) => {
                let insert = match schema_version(db)? {
                    1 => "INSERT INTO users (name) VALUES (?) RETURNING id",
                    _ => "INSERT INTO users (name, stars) VALUES (?, 0) RETURNING id",
                };
                db.query_row(insert, [name], |row| row.get(0))
            }
            Command::AddFolded(name) => {
                db.execute("INSERT INTO users (name) VALUES (fold(?))", [name])
            }
            Command::RemoveDuplicates => {
                db.retry_migration();
                db.execute(
                    "DELETE FROM users WHERE id NOT IN (SELECT min(id) FROM users GROUP BY name)",
                    [],
                )
            }
            Command::Rate { id, stars } => {
                db.execute("UPDATE users SET stars = ? WHERE id = ?", (stars, id))
            }
        }
    }

    fn query(_: &Connection, (): ()) -> Result<()> {
        Ok(())
    }

    fn configure(db: &Connection) -> Result<()> {
        if BUILD == OLD {
            return Ok(());
        }
        db.create_scalar_function("fold", 1, FunctionFlags::SQLITE_DETERMINISTIC, |call| {
            Ok(call.get::<String>(0)?.to_lowercase())
        })
    }

    fn required_version(command: &Command) -> u32 {
        if matches!(command, Command::Rate { .. }) { 2 } else { 1 }
    }
}
