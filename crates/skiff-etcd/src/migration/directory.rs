//! Reads the data directory of a stopped etcd, or one that `etcdutl snapshot restore` has written.
//!
//! Unlike a snapshot, such a directory may have a database that is behind its log, and it names the
//! members of its cluster. Nothing here changes the directory.

use std::{
    fs::{self, File},
    hash::Hasher,
    io::{self, BufReader, Write},
    num::NonZeroU64,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use serde::Deserialize;
use thiserror::Error;
use xxhash_rust::xxh3::Xxh3;

use super::{Export, Import, ImportError, WalSummary, bolt::Reader, corrupt};

/// A member applies the rest of its log only once it has a leader.
const RESTART_ETCD: &str = "start etcd on all members, and stop them together with SIGTERM; or save a \
                            snapshot of a running member, and restore it with `etcdutl snapshot \
                            restore`";

/// The content of etcd's data directory. Internal: it is not part of the API.
#[derive(Clone, Debug)]
pub struct DirectoryImport {
    /// The store.
    pub import: Import,
    /// Equal for directories with the same keys, history, leases, users and roles.
    pub hash: NonZeroU64,
    /// The member that has owned the directory. `None` if the database does not list it, as after a
    /// restore by etcd 3.4.
    pub own: Option<FormerMember>,
    /// The other members.
    pub others: Vec<FormerMember>,
}

/// A row of the bucket `members`. Internal: it is not part of the API.
#[derive(Clone, Debug, Deserialize)]
pub struct FormerMember {
    /// etcd's ID of the member.
    pub id: u64,
    /// Empty if the member was added, but has never started.
    #[serde(default)]
    pub name: String,
    /// The URLs of its peer port.
    #[serde(default, rename = "peerURLs")]
    pub peer_urls: Vec<String>,
    /// Whether it has no vote.
    #[serde(default, rename = "isLearner")]
    pub is_learner: bool,
}

/// Why etcd's data directory cannot be imported. Internal: it is not part of the API.
#[derive(Debug, Error)]
pub enum DirectoryError {
    /// The database cannot be imported.
    #[error("cannot use {}: {source}", path.display())]
    Database {
        /// The file.
        path: PathBuf,
        /// The reason.
        source: ImportError,
    },
    /// The log cannot be read, so it may have further writes.
    #[error(
        "cannot read etcd's log at {}: {source}; {RESTART_ETCD}",
        path.display()
    )]
    Log {
        /// The file or the directory.
        path: PathBuf,
        /// The reason.
        source: io::Error,
    },
    /// The log has a change that the database lacks.
    #[error(
        "etcd's log has entry {index}, but its database ends at entry {applied} and may lack \
         acknowledged writes; {RESTART_ETCD}"
    )]
    Behind {
        /// The change.
        index: u64,
        /// The last entry in the database.
        applied: u64,
    },
    /// The cluster has continued without this member.
    #[error(
        "member {id:x} was removed from etcd's cluster, so its data is outdated; to add it again, run \
         `etcdctl member add`, and start it with the printed settings and an empty data directory. If \
         etcd 3.4 has just restored it, restore again with another --initial-cluster-token"
    )]
    Removed {
        /// etcd's ID of the member.
        id: u64,
    },
}

/// The rows of the database that describe its place in the cluster.
struct Standing {
    applied: u64,
    members: Vec<FormerMember>,
    /// The IDs of removed members, in hexadecimal.
    removed: Vec<Bytes>,
}

impl DirectoryImport {
    /// Reads the database `file`, which was opened at `path`, and checks it against the log in `wal`.
    ///
    /// # Errors
    ///
    /// If either is unreadable or corrupt, the database is behind the log, or the member was removed.
    pub fn read(file: &File, path: &Path, wal: &Path) -> Result<Self, DirectoryError> {
        let unusable = |source| DirectoryError::Database { path: path.to_owned(), source };
        let Standing { applied, mut members, removed } = read_standing(file).map_err(unusable)?;
        let log = read_log(wal, applied)?;
        let id = log.member_id();
        let own = members.extract_if(.., |member| member.id == id).next();
        if own.is_none() && removed.contains(&format!("{id:x}").into()) {
            return Err(DirectoryError::Removed { id });
        }
        if let Some(index) = log.missing_change() {
            return Err(DirectoryError::Behind { index, applied });
        }
        let import = Import::read(file, false).map_err(unusable)?;
        let hash = hash(&import).map_err(|error| unusable(error.into()))?;
        Ok(Self { import, hash, own, others: members })
    }
}

fn read_standing(file: &File) -> Result<Standing, ImportError> {
    let mut database = Reader::open(file, file.metadata()?.len())?;
    let mut standing = Standing { applied: 0, members: Vec::new(), removed: Vec::new() };
    database.rows("meta", |key, value| {
        if key == "consistent_index" {
            standing.applied = u64::from_be_bytes(value[..].try_into().map_err(corrupt)?);
        }
        Ok(())
    })?;
    database.rows("members", |_, value| {
        standing.members.push(serde_json::from_slice(&value).map_err(corrupt)?);
        Ok(())
    })?;
    database.rows("members_removed", |id, _| {
        standing.removed.push(id);
        Ok(())
    })?;
    Ok(standing)
}

fn read_log(dir: &Path, applied: u64) -> Result<WalSummary, DirectoryError> {
    let unreadable = |path: &Path, source| DirectoryError::Log { path: path.to_owned(), source };
    let mut summary = WalSummary::new(applied);
    for path in log_files(dir).map_err(|error| unreadable(dir, error))? {
        let read = File::open(&path).and_then(|file| summary.read_file(BufReader::new(file)));
        read.map_err(|error| unreadable(&path, error))?;
    }
    Ok(summary)
}

/// The files of a log, oldest first. Their names begin with a number of fixed width.
fn log_files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "wal") {
            paths.push(path);
        }
    }
    if paths.is_empty() {
        return Err(io::Error::new(io::ErrorKind::NotFound, "it has no files"));
    }
    paths.sort();
    Ok(paths)
}

/// Hashes an export, because members with equal data have different databases: their pages differ, and
/// each deletes compacted rows at its own pace.
fn hash(import: &Import) -> io::Result<NonZeroU64> {
    let mut hasher = HashWriter(Xxh3::new());
    Export::new(&import.store)?.write(&mut hasher)?;
    Ok(NonZeroU64::new(hasher.0.finish()).unwrap_or(NonZeroU64::MIN))
}

struct HashWriter(Xxh3);

impl Write for HashWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
