//! Writes the content of a snapshot or backup file.

use std::io;

use crc32c::crc32c_append;

use crate::disk::DiskFile;

/// Bytes written between syncs. Bounds the data that a sync of the log can wait behind.
const SYNC_EVERY: u64 = 256 << 10;

/// The failed operation and its error.
pub(crate) type Failed = (&'static str, io::Error);

/// A file, with the size and checksum of the content written after the space for its header.
#[derive(Debug)]
pub(crate) struct Content<F> {
    file: F,
    /// Where the content begins.
    head: u64,
    size: u64,
    checksum: u32,
    unsynced: u64,
}

impl<F: DiskFile> Content<F> {
    pub(crate) const fn new(file: F, head: u64) -> Self {
        Self { file, head, size: 0, checksum: 0, unsynced: 0 }
    }

    pub(crate) const fn size(&self) -> u64 {
        self.size
    }

    /// Returns the size and checksum of the content.
    pub(crate) const fn size_and_crc(&self) -> (u64, u32) {
        (self.size, self.checksum)
    }

    pub(crate) fn append(&mut self, bytes: &[u8]) -> Result<(), Failed> {
        self.file.write_at(bytes, self.head + self.size).map_err(|error| ("write", error))?;
        self.checksum = crc32c_append(self.checksum, bytes);
        self.size += bytes.len() as u64;
        self.unsynced += bytes.len() as u64;
        if self.unsynced >= SYNC_EVERY {
            self.unsynced = 0;
            self.file.sync_and_rest().map_err(|error| ("sync", error))?;
        }
        Ok(())
    }

    /// Writes the header before the content and syncs the file.
    pub(crate) fn complete(&self, head: &[u8]) -> Result<(), Failed> {
        self.file.write_at(head, 0).map_err(|error| ("write", error))?;
        self.file.sync().map_err(|error| ("sync", error))
    }
}
