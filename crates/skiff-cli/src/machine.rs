//! Which state machine a data directory or a backup belongs to.

use std::{
    fs::File,
    path::{Path, PathBuf},
};

use skiff::{Snapshots, recover::RecoverError, storage::SnapshotMeta};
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
        Self::of_codec(newest_snapshot(dir)?.machine_codec())
    }
}

/// The path of the database in the data directory `dir`.
pub(crate) fn database_file(dir: &Path) -> PathBuf {
    dir.join(FILE)
}

/// Opens the database of a stopped node, if no snapshot in `dir` has a copy of its data.
pub(crate) fn only_copy(dir: &Path) -> Result<Option<RedbKv>, RecoverError> {
    let is_needed =
        database_file(dir).exists() && newest_snapshot(dir).is_some_and(|meta| meta.is_stub());
    let opened = is_needed.then(|| RedbKv::open(database_file(dir))).transpose();
    opened.map_err(|error| RecoverError::UnusableMachine(error.reason))
}

/// The newest snapshot whose header is readable.
fn newest_snapshot(dir: &Path) -> Option<SnapshotMeta> {
    let meta = |path: &Path| {
        let reader = BackupReader::new(File::open(path).ok()?, path).ok()?;
        Some(reader.info().meta.clone())
    };
    inspect(dir).ok()?.snapshot_files().iter().rev().find_map(|path| meta(path))
}
