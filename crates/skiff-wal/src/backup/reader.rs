//! Reads a backup in one pass, as from a pipe.

use std::{
    fmt,
    io::Read,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use crc32c::crc32c_append;
use skiff_storage::{SnapshotInfo, StoreError};

use super::CHUNK;
use crate::snapshot::header::{FIXED, Header, HeaderError};

/// The header's length is read before its checksum can be verified, so it needs a limit.
const HEADER_BYTES_MAX: usize = 64 << 20;

/// A backup or snapshot that is read sequentially and verified on the way. Its content is known to
/// be intact only once [`next_chunk`](Self::next_chunk) has reported the end.
pub struct BackupReader<R> {
    from: R,
    path: PathBuf,
    head: Header,
    size: u64,
    checksum: u32,
}

impl<R> fmt::Debug for BackupReader<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BackupReader").field("path", &self.path).finish_non_exhaustive()
    }
}

impl<R: Read> BackupReader<R> {
    /// Reads and verifies the header. `path` names the input in errors.
    ///
    /// # Errors
    ///
    /// If the input is unreadable, compressed or corrupt, or has a newer format.
    pub fn new(mut from: R, path: &Path) -> Result<Self, StoreError> {
        let read = |_, length| {
            if length > HEADER_BYTES_MAX {
                return Err(HeaderError::Corrupt(
                    FIXED as u64 - 4,
                    "its header length is too large",
                ));
            }
            read_up_to(&mut from, length, path).map_err(HeaderError::Failed)
        };
        let head = Header::read_with(read, path).map_err(|bad| bad.into_error(path))?;
        Ok(Self { from, path: path.to_owned(), head, size: 0, checksum: 0 })
    }

    /// Returns the metadata, size and checksum that the header declares.
    pub const fn info(&self) -> &SnapshotInfo {
        &self.head.info
    }

    /// Returns the cluster name; `None` for a snapshot that is not a backup.
    pub fn cluster(&self) -> Option<&str> {
        self.head.cluster.as_deref()
    }

    /// Returns the next chunk of the content, or an empty chunk after all of it was verified.
    ///
    /// # Errors
    ///
    /// If reading fails, or the content is truncated, too long or has a wrong checksum.
    pub fn next_chunk(&mut self) -> Result<Bytes, StoreError> {
        let start = self.head.length;
        let expected = self.head.info.size;
        if self.size == expected {
            if !read_up_to(&mut self.from, 1, &self.path)?.is_empty() {
                let reason = format!("its content has more than the expected {expected} bytes");
                return Err(self.corrupt(start + self.size, reason));
            }
            if self.checksum != self.head.info.checksum {
                return Err(self.corrupt(start, "the checksum of its content is wrong".to_owned()));
            }
            return Ok(Bytes::new());
        }
        let length = usize::try_from(expected - self.size).unwrap_or(CHUNK).min(CHUNK);
        let chunk = read_up_to(&mut self.from, length, &self.path)?;
        self.size += chunk.len() as u64;
        self.checksum = crc32c_append(self.checksum, &chunk);
        if chunk.len() < length {
            let reason = format!(
                "it is truncated: its content has {} bytes, expected {expected}",
                self.size
            );
            return Err(self.corrupt(start + self.size, reason));
        }
        Ok(chunk.into())
    }

    fn corrupt(&self, offset: u64, reason: String) -> StoreError {
        let path = self.path.clone();
        let index = Some(self.head.info.meta.position.index);
        StoreError::Corrupt { path, offset, index, reason }
    }
}

/// Reads `length` bytes, or fewer at the end of the input.
fn read_up_to(from: &mut impl Read, length: usize, path: &Path) -> Result<Vec<u8>, StoreError> {
    let mut bytes = Vec::with_capacity(length.min(CHUNK));
    let read = from.take(length as u64).read_to_end(&mut bytes);
    read.map(|_| bytes).map_err(|error| StoreError::io("read", path, error))
}
