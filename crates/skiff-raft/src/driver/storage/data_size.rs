//! Measures the size of a node's data on disk.

use std::{
    fs,
    sync::{Arc, Mutex, PoisonError},
};

use skiff_replica::storage::DiskSpace;
use skiff_wal::START_SPACE;

/// The latest measurement. Clones share it.
#[derive(Clone, Default)]
pub(super) struct DataSize(Arc<Mutex<Option<u64>>>);

impl DataSize {
    pub(super) fn bytes(&self) -> Option<u64> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds up the files in the log's directory, which also holds the snapshots and the files of a
    /// durable state machine. Subdirectories are not the node's. Blocks.
    pub(super) fn measure(&self, room: &DiskSpace) {
        let bytes = fs::read_dir(&room.path).ok().map(|entries| {
            let with_data = entries.flatten().filter(|entry| entry.file_name() != START_SPACE);
            let files = with_data.filter_map(|entry| entry.metadata().ok());
            let sizes = files.filter(fs::Metadata::is_file).map(|file| file.len());
            sizes.fold(0, u64::saturating_add).saturating_sub(room.own)
        });
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = bytes;
    }
}
