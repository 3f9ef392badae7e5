//! Checks what a start needs besides the log: the snapshots, the state machine's files and a few
//! small files. A node and a group keep these in the same form.
//!
//! The state machine's file is not checked if several files could be the database, or if another
//! engine has written the files. That is reported only if the newest snapshot is a stub. If the
//! check fails while the file is changing, for example because a node in another container is using
//! it, the file is reported as in use.

use std::{
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
    time::SystemTime,
};

use skiff::{
    MachineError, MachineErrorKind, Opened, Snapshots,
    core::{NodeId, Position},
    internal::{ReplicaStartError, check_machine},
    storage::{Recovered, SnapshotMeta, StoreError},
};
use skiff_redb::RedbKv;
use skiff_wal::inspect::Inspection;

use crate::{error::Failure, machine::database_file};

/// The names of a state machine's files start with this.
const MACHINE_PREFIX: &str = "machine-";
/// Stands for them in messages.
const ANY_FILE: &str = "machine-*";
const INITIAL_SNAPSHOT_PREFIX: &str = "snapshot-00000000000000000001-";
const REDB_MAGIC: &[u8] = b"redb";
/// The codec of `skiff-sqlite`, for any application.
const SQLITE_CODEC: &str = "sqlite";
const SQLITE_MAGIC: &[u8] = b"SQLite format 3\0";
/// The endings of the copies that `skiff-sqlite` or an operator leaves beside a database.
const COPY_SUFFIXES: [&str; 5] = ["-displaced", ".corrupt", ".bak", ".old", ".orig"];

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
    /// A time before the log was read.
    pub(super) began: SystemTime,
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

    fn of_machine(error: MachineError, effect: Effect) -> Self {
        let is_corruption = error.kind == MachineErrorKind::Corruption;
        Self { reason: error.reason, is_corruption, effect }
    }

    pub(super) fn failure(&self) -> Failure {
        let reason = self.reason.clone();
        if self.is_corruption { Failure::corrupt(reason) } else { Failure::failed(reason) }
    }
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
        // The checks are in order of severity, and the first problem ends them.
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
        // Only these engines are known to keep their files in the directory.
        let is_known = [RedbKv::CODEC, SQLITE_CODEC].contains(&codec);
        let mut files = self.machine_files();
        if codec == RedbKv::CODEC {
            files = self.redb_files(files);
        } else if codec == SQLITE_CODEC {
            files = sqlite_files(&files);
        }
        match &files[..] {
            [] if is_known => self.check_position(newest, Opened::Empty, &self.dir.join(ANY_FILE)),
            [file] if is_known && !self.is_in_use => self.check_database(newest, file, remarks),
            _ => {
                if newest.is_stub() {
                    let names: Vec<_> = files.iter().map(|file| file_name(file)).collect();
                    let why = match is_known {
                        _ if self.is_in_use => "they are in use".to_owned(),
                        // Only the operator can tell the database from a copy with another name.
                        true => format!("any of {} may be the database", names.join(", ")),
                        false => "they have another format".to_owned(),
                    };
                    remarks.push(format!(
                        "the state machine's files are the only copy of the state, and were not \
                         checked because {why}"
                    ));
                }
                Ok(())
            }
        }
    }

    /// A node in another PID namespace is not known to be running. Its file may then look corrupt,
    /// or ahead of the log that was read earlier, and the remedy for that would lose data.
    fn check_database(
        &self,
        newest: &SnapshotMeta,
        file: &Path,
        remarks: &mut Vec<String>,
    ) -> Result<(), Problem> {
        let before = last_change(file);
        let opened = if newest.machine_codec() == SQLITE_CODEC {
            self.verify_sqlite(newest, file)
        } else {
            RedbKv::verify(file).map_err(|error| Problem::of_machine(error, Effect::Refuses))
        };
        let checked = opened.and_then(|opened| self.check_position(newest, opened, file));
        let after = last_change(file);
        // The first test also works if the file system has another clock.
        let has_changed = after != before
            || after.is_some_and(|time| (self.began..=SystemTime::now()).contains(&time));
        if checked.is_err() && has_changed {
            remarks.push(format!(
                "{} is in use, and was not checked; stop its node for a reliable result",
                file.display()
            ));
            return Ok(());
        }
        checked
    }

    fn verify_sqlite(&self, newest: &SnapshotMeta, file: &Path) -> Result<Opened, Problem> {
        let verified = skiff_sqlite::verify(file).map_err(|error| {
            let reason = format!(
                "{} was not checked: {error}; the check needs a copy of it in {}",
                file.display(),
                std::env::temp_dir().display()
            );
            Problem { reason, is_corruption: false, effect: Effect::None }
        })?;
        verified.map_err(|error| {
            let mut problem = Problem::of_machine(error, Effect::Refuses);
            if problem.is_corruption {
                // A start treats a corrupt database like a missing one.
                let without = self.check_position(newest, Opened::Empty, file);
                problem.effect = without.err().map_or(Effect::None, |missing| missing.effect);
            }
            problem
        })
    }

    /// Checks that the log continues from the state machine in `file`.
    fn check_position(
        &self,
        newest: &SnapshotMeta,
        opened: Opened,
        file: &Path,
    ) -> Result<(), Problem> {
        let owner = match &opened {
            Opened::At { mark, .. } => mark.node,
            Opened::Empty => NodeId::default(),
        };
        let checked = check_machine(self.log, newest, self.node.unwrap_or(owner), opened);
        checked.map_err(|error| {
            let file = file.display();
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
            _ => starts_with(path, REDB_MAGIC).unwrap_or(false),
        };
        files.retain(is_database);
        files
    }
}

/// The files that may be the database. Only the node's program knows its name.
fn sqlite_files(files: &[PathBuf]) -> Vec<PathBuf> {
    let names: Vec<String> = files.iter().map(|file| file_name(file)).collect();
    // These files reveal the name of a database, even if it is gone.
    let revealed: Vec<&str> = names
        .iter()
        .filter_map(|name| name.strip_suffix("-wal").or_else(|| name.strip_suffix("-shm")))
        .collect();
    let mut databases = Vec::new();
    for (file, name) in files.iter().zip(&names) {
        let extends_a_name = !revealed.contains(&name.as_str())
            && revealed.iter().any(|database| name.starts_with(database));
        let is_copy = extends_a_name
            || name.contains("-skiff-tmp-")
            || COPY_SUFFIXES.iter().any(|suffix| name.ends_with(suffix));
        // A start makes this copy the database.
        if name.ends_with("-skiff-rescue") {
            return vec![file.clone()];
        }
        // A file that cannot be read is not missing.
        if !is_copy && starts_with(file, SQLITE_MAGIC).unwrap_or(true) {
            databases.push(file.clone());
        }
    }
    databases
}

/// The last change of a database, or of SQLite's write-ahead log beside it.
fn last_change(file: &Path) -> Option<SystemTime> {
    let log = file.with_file_name(format!("{}-wal", file_name(file)));
    let modified = |path: &Path| fs::metadata(path).and_then(|it| it.modified()).ok();
    modified(file).max(modified(&log))
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

fn starts_with(path: &Path, magic: &[u8]) -> io::Result<bool> {
    // Opening a pipe would block.
    if !path.is_file() {
        return Ok(false);
    }
    let mut start = Vec::new();
    File::open(path)?.take(magic.len() as u64).read_to_end(&mut start)?;
    Ok(start == magic)
}
