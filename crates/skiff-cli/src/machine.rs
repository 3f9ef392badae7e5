//! Which state machine a data directory or a backup belongs to.

use std::{fs::File, path::Path};

use skiff::{Snapshots, storage::SnapshotMeta};
use skiff_kv::Kv;
use skiff_wal::{backup::BackupReader, inspect::inspect};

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

/// The newest snapshot whose header is readable.
pub(crate) fn newest_snapshot(dir: &Path) -> Option<SnapshotMeta> {
    let meta = |path: &Path| {
        let reader = BackupReader::new(File::open(path).ok()?, path).ok()?;
        Some(reader.info().meta.clone())
    };
    inspect(dir).ok()?.snapshot_files().iter().rev().find_map(|path| meta(path))
}
