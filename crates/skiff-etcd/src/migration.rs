//! Converts between a store and etcd's snapshot files: a bbolt database and its SHA-256.
//!
//! | Bucket | Rows |
//! |---|---|
//! | `key` | Every uncompacted version and deletion, by [revision](revision_key) |
//! | `meta` | The compacted revision, and from etcd 3.6 on the `storageVersion` |
//! | `lease`, `authUsers`, `authRoles` | A message for each, by ID or name |
//! | `auth` | Whether authentication is enabled, and its revision |
//! | `alarm` | A message for each, as the key |
//! | `members` | A JSON object for each, by ID |
//!
//! `directory` reads such a database from etcd's data directory. The `wal` there shows who the
//! `members` are, and its `replay` shows whether the database lacks a write.

mod bolt;
mod directory;
mod export;
mod import;
mod members;
mod replay;
mod wal;

use std::io;

use thiserror::Error;

pub use self::{
    directory::{DirectoryError, DirectoryImport},
    export::Export,
    import::Import,
    members::{FormerMember, FormerMembers},
    wal::{LogEntry, WalSummary},
};

/// The rows of `meta` that hold a compacted revision. The second may be ahead.
const COMPACTIONS: [&[u8]; 2] = [b"finishedCompactRev", b"scheduledCompactRev"];
/// The row of `meta` in which Skiff records the revision of its export. etcd's tools keep the row.
const EXPORTED_REVISION: &[u8] = b"writtenBySkiffAtRev";
const AUTH_ENABLED: &[u8] = b"authEnabled";
const AUTH_REVISION: &[u8] = b"authRevision";
const HASH_BYTES: u64 = 32;

/// Why an etcd snapshot cannot be imported.
#[derive(Error)]
#[non_exhaustive]
pub enum ImportError {
    /// The file is truncated or corrupt, or is the database of another program.
    #[error("it is not an intact etcd snapshot: {reason}; copy or save it again")]
    #[non_exhaustive]
    Corrupt {
        /// The first fault that was found.
        reason: String,
    },
    /// The file lacks its hash, as a copy of `member/snap/db` does.
    #[error(
        "it has no hash: it is truncated, or is a copy of member/snap/db, which may lack \
         acknowledged writes; take a snapshot with `etcdctl snapshot save`"
    )]
    NoHash,
    /// A newer etcd wrote the file.
    #[error("it has {format}, but only etcd 3.7 and earlier are supported; use a newer Skiff")]
    #[non_exhaustive]
    Newer {
        /// The name and version of the format.
        format: String,
    },
    /// etcd had found that its members differ.
    #[error(
        "etcd's CORRUPT alarm is raised in it; repair that cluster, run `etcdctl alarm disarm`, \
         and save a new snapshot"
    )]
    CorruptAlarm,
    /// The name of a user or a role is not UTF-8. etcd accepts any bytes, but a store does not.
    #[error(
        "the name of the {kind} `{}` is not UTF-8; add a replacement with a UTF-8 name, delete \
         the original in etcd, and save a new snapshot",
        name.escape_ascii()
    )]
    #[non_exhaustive]
    NameNotUtf8 {
        /// `user` or `role`.
        kind: &'static str,
        /// The name, as etcd has stored it.
        name: Vec<u8>,
    },
    /// The file cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
}

fn corrupt(reason: impl ToString) -> ImportError {
    ImportError::Corrupt { reason: reason.to_string() }
}

/// The key of the row for the change with this number in a revision.
fn revision_key(revision: i64, number: u64, is_delete: bool) -> Vec<u8> {
    let suffix: &[u8] = if is_delete { b"t" } else { b"" };
    [&revision.to_be_bytes()[..], b"_", &number.to_be_bytes(), suffix].concat()
}

skiff::internal::debug_as_display!(ImportError);
