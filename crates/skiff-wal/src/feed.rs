//! The history of the change feed, and the copy of a held feed: one file of checksummed frames for
//! each segment.

use std::{io, sync::Arc};

use bytes::{Buf, BufMut, Bytes};
use skiff_core::Index;
use skiff_storage::{FeedStore, StoreError};

use crate::{
    directory::Directory,
    disk::{self, Disk, DiskFile},
};

const HISTORY_PREFIX: &str = "feed-";
const COPY_PREFIX: &str = "held-";
/// Frames share no page, so a torn write cannot corrupt an earlier one.
const ALIGNMENT: usize = 4096;
/// The checksum and the length.
const HEADER_BYTES: usize = 12;

/// Its failures do not poison the directory, because the log does not depend on these files.
pub(crate) struct FeedFiles<D: Disk> {
    directory: Arc<Directory<D>>,
    prefix: &'static str,
}

impl<D: Disk> FeedFiles<D> {
    pub(crate) const fn new(directory: Arc<Directory<D>>) -> Self {
        Self { directory, prefix: HISTORY_PREFIX }
    }

    fn on_file<T>(
        &self,
        action: &'static str,
        name: &str,
        job: impl FnOnce(&D, &str) -> io::Result<T>,
    ) -> Result<T, StoreError> {
        let disk = self.directory.disk();
        job(disk, name).map_err(|error| disk::failed(action, disk.path(name), error))
    }
}

impl<D: Disk> FeedStore for FeedFiles<D> {
    fn list(&self) -> Result<Vec<Index>, StoreError> {
        let names = self.on_file("list", "", |disk, _| disk.list())?;
        Ok(names.iter().filter_map(|name| segment(self.prefix, name)).collect())
    }

    fn read(&self, segment: Index) -> Result<Vec<Bytes>, StoreError> {
        let name = name(self.prefix, segment);
        let Some(file) = disk::open_if_present(self.directory.disk(), &name)? else {
            return Ok(Vec::new());
        };
        self.on_file("read", &name, |_, _| {
            let size = file.size()?;
            let mut offset = 0;
            let mut frames = Vec::new();
            while let Some(frame) = read_frame(&file, offset, size)? {
                offset += (HEADER_BYTES + frame.len()).next_multiple_of(ALIGNMENT) as u64;
                frames.push(frame);
            }
            Ok(frames)
        })
    }

    fn append(&self, segment: Index, offset: u64, frame: &[u8]) -> Result<u64, StoreError> {
        self.directory.check_writable()?;
        let size = (HEADER_BYTES + frame.len()).next_multiple_of(ALIGNMENT);
        let mut bytes = Vec::with_capacity(size);
        bytes.put_u32_le(checksum(frame));
        bytes.put_u64_le(frame.len() as u64);
        bytes.put_slice(frame);
        bytes.resize(size, 0);
        // The first frame replaces any existing file. A new file also needs a sync of the
        // directory, or a power cut could lose it with all its synced frames.
        let is_new = offset == 0;
        self.on_file("write", &name(self.prefix, segment), |disk, name| {
            let file = if is_new { disk.create(name) } else { disk.open(name) }?;
            file.write_at(&bytes, offset)?;
            file.sync()
        })?;
        if is_new {
            // Unlike the other failures, this one poisons the directory: a failed sync may also
            // lose the log's pending creations and renames.
            self.on_file("sync", "", |disk, _| disk.sync_dir())
                .map_err(|e| self.directory.failed(e))?;
        }
        Ok(offset + size as u64)
    }

    fn remove(&self, segment: Index) -> Result<(), StoreError> {
        self.on_file("remove", &name(self.prefix, segment), D::remove)
    }

    fn is_held_open(&self, segment: Index) -> bool {
        self.directory.disk().is_held_open(&name(self.prefix, segment))
    }

    fn size(&self, segment: Index) -> Result<u64, StoreError> {
        self.on_file("read", &name(self.prefix, segment), |disk, name| disk.open(name)?.size())
    }

    fn copies(&self) -> Option<Arc<dyn FeedStore>> {
        Some(Arc::new(Self { directory: Arc::clone(&self.directory), prefix: COPY_PREFIX }))
    }
}

/// Whether the file is a segment of the history or of the copy.
pub(crate) fn is_segment(file: &str) -> bool {
    segment(HISTORY_PREFIX, file).or_else(|| segment(COPY_PREFIX, file)).is_some()
}

fn segment(prefix: &str, file: &str) -> Option<Index> {
    let segment = Index(file.strip_prefix(prefix)?.parse().ok()?);
    (name(prefix, segment) == file).then_some(segment)
}

fn name(prefix: &str, segment: Index) -> String {
    format!("{prefix}{:020}", segment.0)
}

/// The offset of the first corrupt frame that an intact one follows. A crash can tear only the last.
pub(crate) fn find_corruption(file: &impl DiskFile) -> io::Result<Option<u64>> {
    let size = file.size()?;
    let mut offset = 0;
    while let Some(frame) = read_frame(file, offset, size)? {
        offset += (HEADER_BYTES + frame.len()).next_multiple_of(ALIGNMENT) as u64;
    }
    for later in (offset..size).step_by(ALIGNMENT).skip(1) {
        if read_frame(file, later, size)?.is_some() {
            return Ok(Some(offset));
        }
    }
    Ok(None)
}

/// The frame at `offset` in a file of `size` bytes, if it is intact.
fn read_frame(file: &impl DiskFile, offset: u64, size: u64) -> io::Result<Option<Bytes>> {
    let mut header = [0; HEADER_BYTES];
    let start = offset + HEADER_BYTES as u64;
    let Some(left) = size.checked_sub(start) else { return Ok(None) };
    disk::read_at(file, &mut header, offset)?;
    let mut header = &header[..];
    let expected = header.get_u32_le();
    let length = header.get_u64_le();
    // The length is not verified yet, so it must not cause an allocation larger than the file.
    let Some(length) = usize::try_from(length).ok().filter(|_| length <= left) else {
        return Ok(None);
    };
    let mut frame = vec![0; length];
    disk::read_at(file, &mut frame, start)?;
    Ok((checksum(&frame) == expected).then(|| frame.into()))
}

/// Includes the length, so that zeros are not a valid empty frame.
fn checksum(frame: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&(frame.len() as u64).to_le_bytes()), frame)
}
