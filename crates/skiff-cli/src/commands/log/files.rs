//! Checks what a start needs besides the log: the snapshots, the state machine's files and a few
//! small files. A node and a group keep these in the same form.

use std::{
    fs::{self, File},
    io::Read,
    path::{Path, PathBuf},
};

use skiff::{
    MachineErrorKind, Opened, ReplicaStartError, Snapshots, check_machine,
    core::{NodeId, Position},
    storage::{Recovered, SnapshotMeta, StoreError},
};
use skiff_redb::RedbKv;
use skiff_wal::inspect::Inspection;

use crate::{error::Failure, machine::database_file};

/// The names of a state machine's files start with this.
const MACHINE_PREFIX: &str = "machine-";
const INITIAL_SNAPSHOT_PREFIX: &str = "snapshot-00000000000000000001-";
const REDB_MAGIC: &[u8] = b"redb";
/// The codec of `skiff-sqlite`, which this program does not contain.
const SQLITE_CODEC: &str = "sqlite";

/// A snapshot file, with its metadata if all of it is intact.
pub(super) type Verified = (PathBuf, Result<SnapshotMeta, StoreError>);

/// The directory of a member whose log and newest snapshot are usable.
pub(super) struct Member<'a> {
    pub(super) dir: &'a Path,
    pub(super) inspection: &'a Inspection,
    pub(super) snapshots: &'a [Verified],
    pub(super) log: &'a Recovered,
    /// `None` if unknown. The state machine's files then count as this node's.
    pub(super) node: Option<NodeId>,
    /// Whether a process is writing the files.
    pub(super) is_in_use: bool,
}

#[derive(Debug, Default)]
pub(super) struct Findings {
    /// The most severe problem.
    pub(super) problem: Option<Problem>,
    /// What could not be checked.
    pub(super) remarks: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Problem {
    /// It includes the remedy, unless that follows from the effect.
    pub(super) reason: String,
    pub(super) is_corruption: bool,
    pub(super) effect: Effect,
}

/// What a problem does to the next start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    Refuses,
    /// The node needs a snapshot from another member.
    FetchesState,
    /// The node starts.
    None,
}

impl Problem {
    pub(super) fn of_store(error: &StoreError) -> Self {
        let is_corruption = error.is_damage();
        Self { reason: error.to_string(), is_corruption, effect: Effect::Refuses }
    }

    pub(super) fn failure(&self) -> Failure {
        let reason = self.reason.clone();
        if self.is_corruption { Failure::corrupt(reason) } else { Failure::failed(reason) }
    }
}

/// The directory with the snapshots and the state machine's files of a host's group.
pub(super) fn group_dir(host: &Path, group: u64) -> PathBuf {
    host.join("groups").join(group.to_string())
}

/// Checks that the newest snapshot is intact, and that a member's log continues from it.
pub(super) fn check_newest_snapshot(
    label: &Path,
    snapshots: &[Verified],
    is_member: bool,
    base: Position,
) -> Result<(), StoreError> {
    let lost = |reason| Err(StoreError::Lost { path: label.to_owned(), reason });
    match snapshots.last() {
        Some((_, Err(error))) => Err(error.clone()),
        None if is_member => lost("the snapshot that precedes the log is missing".to_owned()),
        // The log may start before the snapshot, for lagging followers, but not after it.
        Some((_, Ok(meta))) if is_member && meta.position.index < base.index => {
            let snapshot = meta.position;
            lost(format!("the log starts after {base}, but the newest snapshot is at {snapshot}"))
        }
        _ => Ok(()),
    }
}

impl Member<'_> {
    pub(super) fn check(&self) -> Findings {
        let mut remarks = Vec::new();
        let checked = self
            .check_readable()
            .and_then(|()| self.check_machine(&mut remarks))
            .and_then(|()| self.check_feed());
        Findings { problem: checked.err(), remarks }
    }

    fn check_readable(&self) -> Result<(), Problem> {
        // A start does without a corrupt initial snapshot, but fails on any other error.
        if let Some((path, Err(error))) = self.snapshots.first()
            && file_name(path).starts_with(INITIAL_SNAPSHOT_PREFIX)
            && !matches!(error, StoreError::Corrupt { .. })
        {
            return Err(Problem::of_store(error));
        }
        self.inspection.check_successor().map_err(|error| Problem::of_store(&error))
    }

    fn check_feed(&self) -> Result<(), Problem> {
        let Err(error) = self.inspection.check_feed() else { return Ok(()) };
        let reason = format!(
            "{error}; the node starts and has its whole state, but its change feed has a gap, so \
             run consumers that are behind on another member"
        );
        Err(Problem { reason, is_corruption: error.is_damage(), effect: Effect::None })
    }

    fn check_machine(&self, remarks: &mut Vec<String>) -> Result<(), Problem> {
        let Some((_, Ok(newest))) = self.snapshots.last() else { return Ok(()) };
        let codec = newest.machine_codec();
        let mut files = self.machine_files();
        if codec == RedbKv::CODEC {
            files = self.redb_files(files);
        }
        // Only these engines are known to keep their files in the directory.
        let is_known = [RedbKv::CODEC, SQLITE_CODEC].contains(&codec);
        let opened = match &files[..] {
            [] if is_known => Opened::Empty,
            [file] if codec == RedbKv::CODEC && !self.is_in_use => verify_redb(file)?,
            _ => {
                if newest.is_stub() {
                    let why = if self.is_in_use { "are in use" } else { "have another format" };
                    remarks.push(format!(
                        "the state machine's files are the only copy of the state, and were not \
                         checked because they {why}"
                    ));
                }
                return Ok(());
            }
        };
        let owner = match &opened {
            Opened::At { mark, .. } => mark.node,
            Opened::Empty => NodeId::default(),
        };
        let checked = check_machine(self.log, newest, self.node.unwrap_or(owner), opened);
        checked.map_err(|error| {
            let any = self.dir.join(format!("{MACHINE_PREFIX}*"));
            let file = files.first().unwrap_or(&any).display();
            let effect = match error {
                ReplicaStartError::StateLost { .. } => Effect::FetchesState,
                _ => Effect::Refuses,
            };
            Problem { reason: format!("{file}: {error}"), is_corruption: true, effect }
        })
    }

    fn machine_files(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.dir).into_iter().flatten().flatten();
        let paths = entries.map(|entry| entry.path());
        paths.filter(|path| file_name(path).starts_with(MACHINE_PREFIX)).collect()
    }

    /// The server's database, or else the files that another program may use as its database.
    fn redb_files(&self, mut files: Vec<PathBuf>) -> Vec<PathBuf> {
        let server = database_file(self.dir);
        if files.contains(&server) {
            return vec![server];
        }
        let is_database = |path: &PathBuf| match path.extension() {
            Some(extension) if extension == "redb" => true,
            // The remedy for corruption leaves such a file.
            Some(extension) if extension == "corrupt" => false,
            _ => starts_with(path, REDB_MAGIC),
        };
        files.retain(is_database);
        files
    }
}

fn verify_redb(file: &Path) -> Result<Opened, Problem> {
    RedbKv::verify(file).map_err(|error| Problem {
        is_corruption: MachineErrorKind::of(&error.reason) == MachineErrorKind::Corruption,
        reason: error.reason,
        effect: Effect::Refuses,
    })
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

fn starts_with(path: &Path, magic: &[u8]) -> bool {
    // Opening a pipe would block.
    if !path.is_file() {
        return false;
    }
    let mut start = vec![0; magic.len()];
    File::open(path).and_then(|mut file| file.read_exact(&mut start)).is_ok() && start == magic
}
