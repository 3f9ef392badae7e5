//! Reads the data directory of a stopped etcd, or one that `etcdutl snapshot restore` has written.
//!
//! Unlike a snapshot, such a directory may have a database that is behind its log, and it names the
//! members of its cluster. Nothing here changes the directory.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    hash::Hasher,
    io::{self, BufReader, Write},
    num::NonZeroU64,
    path::{Path, PathBuf},
};

use thiserror::Error;
use xxhash_rust::xxh3::Xxh3;

use super::{
    Export, FormerMember, FormerMembers, Import, ImportError, WalSummary, bolt::Reader, corrupt,
    members::parse_id, replay::missing_change,
};

/// A member applies the rest of its log only once it has a leader, and etcd 3.4 records its index
/// only with a change of keys.
const RESTART_ETCD: &str = "start etcd on all members, put any key, and stop them together with \
                            SIGTERM";
const BY_SNAPSHOT: &str = "save a snapshot of a running member, restore it with `etcdutl snapshot \
                           restore`, and start Skiff there";

/// The content of etcd's data directory. Internal: it is not part of the API.
#[derive(Clone, Debug)]
pub struct DirectoryImport {
    /// The store.
    pub import: Import,
    /// Equal for directories with the same keys, history, leases, users and roles.
    pub hash: NonZeroU64,
    /// The member that has owned the directory.
    pub own: FormerMember,
    /// The other members that vote, by ID.
    pub other_voters: BTreeMap<u64, FormerMember>,
}

/// Why etcd's data directory cannot be imported. Internal: it is not part of the API.
#[derive(Error)]
pub enum DirectoryError {
    /// The database cannot be imported.
    #[error("cannot use {}: {source}", path.display())]
    Database {
        /// The file.
        path: PathBuf,
        /// The reason.
        source: ImportError,
    },
    /// The log or its snapshot cannot be read, so the writes or the members are unknown.
    #[error(
        "cannot read etcd's log at {}: {source}; {RESTART_ETCD}; or {BY_SNAPSHOT}",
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
         acknowledged writes; {RESTART_ETCD}; or {BY_SNAPSHOT}"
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
         `etcdctl member add`, and start it with the printed settings and an empty data directory"
    )]
    Removed {
        /// etcd's ID of the member.
        id: u64,
    },
    /// The member has not yet received the entry that adds it.
    #[error("etcd's files do not list their own member {id:x}; {RESTART_ETCD}; or {BY_SNAPSHOT}")]
    NotListed {
        /// etcd's ID of the member.
        id: u64,
    },
}

/// The rows of the database that describe its place in the cluster.
struct Standing {
    applied: u64,
    /// `None` before etcd 3.6, which is the first release that relies on these rows.
    members: Option<FormerMembers>,
}

impl DirectoryImport {
    /// Reads the database `file`, which was opened at `path`, and checks it against the log in `wal`.
    /// The log's snapshots are beside the database.
    ///
    /// # Errors
    ///
    /// If a file is unreadable or corrupt, the database is behind the log, or the directory is not
    /// that of a member.
    pub fn read(file: &File, path: &Path, wal: &Path) -> Result<Self, DirectoryError> {
        let unusable = |source| DirectoryError::Database { path: path.to_owned(), source };
        let Standing { applied, members } = read_standing(file).map_err(unusable)?;
        let behind = |index| DirectoryError::Behind { index, applied };
        let log = read_log(wal, applied)?;
        let is_decided_up_to = if members.is_some() { applied } else { applied.max(log.commit) };
        let mut members = match members {
            Some(members) => members,
            None => read_members(&log, is_decided_up_to, path, wal)?,
        };
        let id = log.member_id;
        if members.removed.contains(&id) {
            return Err(DirectoryError::Removed { id });
        }
        if log.snapshot.index > applied {
            return Err(behind(log.snapshot.index));
        }
        if let Some(change) = log.member_changes().iter().find(|it| it.index > is_decided_up_to) {
            return Err(behind(change.index));
        }
        let own = members.current.remove(&id).ok_or(DirectoryError::NotListed { id })?;
        let mut other_voters = members.current;
        other_voters.retain(|_, member| !member.is_learner);

        let import = Import::read(file, false).map_err(unusable)?;
        if let Some(index) = missing_change(&import.store, log.later_requests()) {
            return Err(behind(index));
        }
        let hash = hash(&import).map_err(|error| unusable(error.into()))?;
        Ok(Self { import, hash, own, other_voters })
    }
}

fn read_standing(file: &File) -> Result<Standing, ImportError> {
    let mut database = Reader::open(file, file.metadata()?.len())?;
    let mut applied = 0;
    let mut has_members = false;
    database.rows("meta", |key, value| {
        if key == "consistent_index" {
            applied = u64::from_be_bytes(value[..].try_into().map_err(corrupt)?);
        } else if key == "storageVersion" {
            has_members = !value.starts_with(b"3.5.");
        }
        Ok(())
    })?;
    if !has_members {
        return Ok(Standing { applied, members: None });
    }
    let mut members = FormerMembers::default();
    database.rows("members", |id, value| {
        members.current.insert(parse_id(&id)?, serde_json::from_slice(&value).map_err(corrupt)?);
        Ok(())
    })?;
    database.rows("members_removed", |id, _| {
        members.removed.insert(parse_id(&id)?);
        Ok(())
    })?;
    Ok(Standing { applied, members: Some(members) })
}

/// The members after the entry `commit`, from the log in `wal` and its snapshot beside `database`.
fn read_members(
    log: &WalSummary,
    commit: u64,
    database: &Path,
    wal: &Path,
) -> Result<FormerMembers, DirectoryError> {
    let mut members = FormerMembers::default();
    let newest = log.snapshot;
    if newest.index > 0 {
        let path =
            database.with_file_name(format!("{:016x}-{:016x}.snap", newest.term, newest.index));
        let read = fs::read(&path).and_then(|file| FormerMembers::of_snapshot(&file));
        members = read.map_err(|source| DirectoryError::Log { path, source })?;
    }
    for change in log.member_changes().iter().take_while(|change| change.index <= commit) {
        members
            .apply(change)
            .map_err(|source| DirectoryError::Log { path: wal.to_owned(), source })?;
    }
    Ok(members)
}

fn read_log(dir: &Path, applied: u64) -> Result<WalSummary, DirectoryError> {
    let unreadable = |path: &Path, source| DirectoryError::Log { path: path.to_owned(), source };
    let mut summary = WalSummary::new(applied);
    for path in log_files(dir).map_err(|error| unreadable(dir, error))? {
        let read = File::open(&path).and_then(|file| summary.read_file(BufReader::new(file)));
        read.map_err(|error| unreadable(&path, error))?;
    }
    summary.check_complete().map_err(|error| unreadable(dir, error))?;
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
///
/// In etcd 3.4, each member also hashes a password with a salt of its own. A member that lacks a new
/// password is still found, by the revision of the users and roles.
fn hash(import: &Import) -> io::Result<NonZeroU64> {
    let mut hasher = HashWriter(Xxh3::new());
    Export::without_passwords(&import.store)?.write(&mut hasher)?;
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

skiff::internal::debug_as_display!(DirectoryError);
