//! Writes a backup in one pass, as to a pipe.

use crc32c::crc32c_append;
use skiff_storage::{SnapshotInfo, StoreError};

use crate::snapshot::header;

/// Provides the header of a backup, and verifies the content that the caller writes after it.
#[derive(Debug)]
pub struct BackupEncoder<'a> {
    info: &'a SnapshotInfo,
    size: u64,
    checksum: u32,
}

impl<'a> BackupEncoder<'a> {
    /// Starts a backup of the snapshot described by `info`.
    #[must_use]
    pub const fn new(info: &'a SnapshotInfo) -> Self {
        Self { info, size: 0, checksum: 0 }
    }

    /// Returns the bytes that precede the content, for the cluster named `cluster`.
    #[must_use]
    pub fn header(&self, cluster: &str) -> Vec<u8> {
        header::encode(&self.info.meta, Some(cluster), self.info.size, self.info.checksum)
    }

    /// Records the next chunk of the content. Returns the size so far.
    pub fn record(&mut self, chunk: &[u8]) -> u64 {
        self.checksum = crc32c_append(self.checksum, chunk);
        self.size += chunk.len() as u64;
        self.size
    }

    /// Verifies the recorded content.
    ///
    /// # Errors
    ///
    /// If its size or checksum differs from the header's.
    pub fn finish(self) -> Result<(), StoreError> {
        let found = (self.size, self.checksum);
        let expected = (self.info.size, self.info.checksum);
        if found == expected {
            return Ok(());
        }
        Err(StoreError::not_as_expected(self.info.meta.position, found, expected))
    }
}
