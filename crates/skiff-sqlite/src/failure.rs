//! The failures of one node, as opposed to the [rejections](crate::Rejection) of all nodes.

use std::io;

use rusqlite::{ErrorCode, ffi};
use skiff::{Index, MachineError, Malformed, internal::SpaceWait};

use crate::rejection::Rejection;

pub(crate) type Fallible<T = ()> = Result<T, Failure>;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error("the disk is full: free some space, or enlarge the volume")]
    Full,
    /// The content differs from what was written. The next start finds that too.
    #[error("{0}")]
    Changed(&'static str),
    /// SQLite cannot parse a page, whose checksum may be right.
    #[error("{0}")]
    Malformed(rusqlite::Error),
    #[error(
        "the snapshot does not match its checksum or is malformed: take it from another member, or restore \
         another backup"
    )]
    CorruptSnapshot,
    #[error("SQLite's compacted copy differs from the database")]
    CopyDiffers,
    #[error("{0}")]
    Sqlite(rusqlite::Error),
    #[error("{0}")]
    Io(io::Error),
    #[error("{0}")]
    Machine(#[from] MachineError),
    #[error("{0}")]
    Undecodable(#[from] Malformed),
    #[error(
        "the data has version {found}, but this program has {known}: upgrade it, or restore an \
         older backup"
    )]
    NewerData { found: u32, known: u32 },
    #[error(
        "all members have reached version {reached}, but this program has {known}, so it may lack \
         a migration: upgrade it"
    )]
    NewerCluster { reached: u32, known: u32 },
    #[error("the upgrade from version {from} violates a foreign key of the table `{table}`")]
    UpgradeViolatesKey { from: u32, table: String },
    #[error(
        "`Application::{0}` sets `PRAGMA case_sensitive_like`, which ends with it, although the \
         definition of a table or an index has `LIKE`: remove the pragma, and use `GLOB`"
    )]
    ChangesLike(&'static str),
    #[error(
        "`Application::{name}` uses `PRAGMA writable_schema`, and leaves a corrupt database \
         ({finding}): rebuild the table instead of editing its definition"
    )]
    SchemaEdited { name: &'static str, finding: String },
    #[error("`Application::MIGRATIONS` is invalid: {0}")]
    InvalidMigrations(String),
    #[error(
        "the migration from version {from} to {to} cannot work ({reason}): correct that step; the \
         data is unchanged, so the previous program can start again; but if all members have \
         already reached version {to}, this node only lags: move the file and its -wal file away \
         and start this program, which rebuilds them from its own snapshot or another member's"
    )]
    DefectiveMigration { from: u32, to: u32, reason: Rejection },
    #[error(
        "the migration from version {from} to {to} was edited after it ran at index {index}, so new \
         members would diverge: put its statements back, and make the change in a step to a new \
         version, which starts at version {from} if the old step has failed; if the step was edited \
         during its rollout, so that members ran different statements, keep those of the \
         majority, and replace each other member with an empty node"
    )]
    EditedMigration { from: u32, to: u32, index: Index },
    #[error(
        "the existing database lacks {0}, which `Application::SCHEMA` has: bring it to the \
         current schema before you adopt it"
    )]
    SchemaDiffers(String),
    #[error(
        "in the existing database, {row} of the table `{table}` refers to a missing row of \
         `{parent}`, so every migration would fail: correct the rows that `PRAGMA \
         foreign_key_check` lists before you adopt it"
    )]
    OrphanedRow { table: String, row: String, parent: String },
    #[error(
        "`{name}` in the existing database cannot be used ({reason}): register what is missing in \
         `Application::configure`, or correct the database before you adopt it"
    )]
    UnusableTable { name: String, reason: Rejection },
    #[error(
        "the command at index {index} succeeded, but failed when it was applied again ({rejection}): `apply` must \
         depend only on the database, the command and `At`"
    )]
    NotDeterministic { index: Index, rejection: Rejection },
}

impl Failure {
    /// The failure for one of SQLite's extended result codes.
    pub(crate) fn of_code(code: i32) -> Self {
        rusqlite::Error::SqliteFailure(ffi::Error::new(code), None).into()
    }
}

impl From<rusqlite::Error> for Failure {
    fn from(error: rusqlite::Error) -> Self {
        match error.sqlite_extended_error_code() {
            Some(ffi::SQLITE_IOERR_DATA) => {
                return Self::Changed("a page does not match its checksum");
            }
            // Commands can give a full-text index wrong content. A restore would not repair that.
            Some(ffi::SQLITE_CORRUPT_VTAB) => return Self::Sqlite(error),
            _ => {}
        }
        match error.sqlite_error_code() {
            Some(ErrorCode::DiskFull) => Self::Full,
            Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase) => Self::Malformed(error),
            _ => Self::Sqlite(error),
        }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        if SpaceWait::is_full(&error) { Self::Full } else { Self::Io(error) }
    }
}
