//! Which state machine a data directory or a backup belongs to.

use std::{fs::File, path::Path};

use skiff::Snapshots;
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
        let codec = |path: &Path| {
            let reader = BackupReader::new(File::open(path).ok()?, path).ok()?;
            Some(reader.info().meta.codec.clone())
        };
        let files = inspect(dir).ok()?.snapshot_files();
        Self::of_codec(&files.iter().rev().find_map(|path| codec(path))?)
    }
}
