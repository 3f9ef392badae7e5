//! Which state machine a data directory or a backup belongs to.
//!
//! A node with snapshots on demand stores a *stub* in place of a snapshot: a header without the
//! state. Its database is then the only copy of the state in the directory, so `backup` and
//! `recover` must read the database as well.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};

use skiff::{MachineError, Opened, Snapshots, storage::SnapshotMeta};
use skiff_kv::Kv;
use skiff_redb::RedbKv;
use skiff_wal::{backup::BackupReader, inspect::inspect};

/// The database file. It is inside the data directory, so the two are quarantined together.
const FILE: &str = "machine-kv.redb";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Machine {
    KeyValue,
    Etcd,
}

impl Machine {
    pub(crate) fn of_codec(codec: &str) -> Option<Self> {
        match codec {
            Kv::CODEC => Some(Self::KeyValue),
            skiff_etcd::Store::CODEC => Some(Self::Etcd),
            _ => None,
        }
    }

    /// Reads the header of a snapshot, and changes nothing. `None` if the directory has no readable
    /// snapshot, or belongs to another program.
    pub(crate) fn of_directory(dir: &Path) -> Option<Self> {
        Self::of_codec(snapshots(dir).flatten().next()?.machine_codec())
    }
}

/// The path of the database in the data directory `dir`.
pub(crate) fn database_file(dir: &Path) -> PathBuf {
    dir.join(FILE)
}

/// A function that opens the database, if `dir` has a snapshot that is, or may have been, a stub.
pub(crate) fn only_copy(dir: &Path) -> Option<impl FnOnce() -> Result<RedbKv, MachineError>> {
    let file = database_file(dir);
    // A snapshot with an unreadable header may have been a stub.
    let is_needed = file.exists() && snapshots(dir).any(|meta| meta.is_none_or(|it| it.is_stub()));
    is_needed.then_some(move || RedbKv::open(file))
}

/// Whether the newest snapshot in `dir` is a stub.
pub(crate) fn has_stub(dir: &Path) -> bool {
    snapshots(dir).next().flatten().is_some_and(|meta| meta.is_stub())
}

/// Describes the problem if the newest snapshot is a stub of the key-value store, and the database
/// does not hold its state. Reads the whole database, and changes nothing.
pub(crate) fn missing_state(dir: &Path) -> Option<String> {
    let newest = snapshots(dir).next()??;
    if !newest.is_stub() || Machine::of_codec(newest.machine_codec()) != Some(Machine::KeyValue) {
        return None;
    }
    let file = database_file(dir);
    let index = newest.position.index;
    let problem = match file.exists().then(|| RedbKv::verify(&file)) {
        Some(Ok(Opened::At { mark, .. })) if mark.position.index >= index => return None,
        Some(Ok(_)) => format!("is older than entry {index}"),
        Some(Err(_)) => "cannot be read".to_owned(),
        // Another program may use the same state machine, and only it knows its database's name.
        None if has_other_database(dir) => return None,
        None => "is missing".to_owned(),
    };
    Some(format!("{}, the only copy of the state in this directory, {problem}", file.display()))
}

/// Whether `dir` has any `machine-*.redb` file, which may be another program's database.
fn has_other_database(dir: &Path) -> bool {
    let mut entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.any(|entry| {
        let is_redb = entry.path().extension().is_some_and(|extension| extension == "redb");
        is_redb && entry.file_name().as_encoded_bytes().starts_with(b"machine-")
    })
}

/// The snapshots from newest to oldest; `None` for an unreadable header.
pub(crate) fn snapshots(dir: &Path) -> impl Iterator<Item = Option<SnapshotMeta>> {
    let meta = |path: &Path| {
        let reader = BackupReader::new(File::open(path).ok()?, path).ok()?;
        Some(reader.info().meta.clone())
    };
    let files = inspect(dir).map(|found| found.snapshot_files()).unwrap_or_default();
    files.into_iter().rev().map(move |path| meta(&path))
}
