//! Reads segments in chunks, with one open file and one buffer.
//!
//! A full scan of the log skips unreadable sectors. They read as zeros, which never decode as valid
//! data, and the first error is recorded.

use std::io;

use crate::{
    disk::{self, Disk, DiskFile},
    format::{location::Place, segment},
};

/// A segment that is kept open between reads.
pub(crate) struct OpenSegment<F> {
    /// The segment's number.
    pub(super) number: u64,
    /// The segment's file.
    pub(super) file: F,
}

pub(crate) struct ReadBuffer<D: Disk> {
    disk: D,
    /// The read-ahead size, limited by the length of the file.
    read_ahead: usize,
    /// The segment that was read last.
    open: Option<OpenSegment<D::File>>,
    /// The allocation that all reads share. It only grows.
    bytes: Vec<u8>,
    /// The number of bytes of the last read, which began at offset `start`.
    filled: usize,
    start: u64,
    /// Whether to skip unreadable sectors instead of failing.
    skips_errors: bool,
    /// The first error that was skipped.
    failure: Option<io::Error>,
}

impl<D: Disk> ReadBuffer<D> {
    const CHUNK_MIN: usize = 16 << 10;
    const CHUNK_MAX: usize = 256 << 10;

    /// Creates a buffer for scanning whole segments.
    pub(crate) fn new(disk: D) -> Self {
        Self { skips_errors: true, ..Self::for_reading(disk, Self::CHUNK_MAX) }
    }

    /// Creates a buffer for reading about `bytes` bytes.
    pub(crate) fn for_reading(disk: D, bytes: usize) -> Self {
        let read_ahead = bytes.clamp(Self::CHUNK_MIN, Self::CHUNK_MAX);
        Self {
            disk,
            read_ahead,
            open: None,
            bytes: Vec::new(),
            filled: 0,
            start: 0,
            skips_errors: false,
            failure: None,
        }
    }

    /// Takes the first read error that was skipped, if any.
    pub(crate) const fn take_error(&mut self) -> Option<io::Error> {
        self.failure.take()
    }

    /// Discards the buffer, because the files may have changed.
    pub(crate) const fn clear(&mut self) {
        self.filled = 0;
    }

    /// Returns `len` bytes at `place`, or fewer if the segment ends first. Never reads past the
    /// segment's `size`, regardless of `len`.
    pub(crate) fn get(&mut self, place: Place, size: u64, len: usize) -> io::Result<&[u8]> {
        let at = place.offset;
        let left = usize::try_from(size.saturating_sub(at)).unwrap_or(usize::MAX);
        let len = len.min(left);
        let is_open = self.open.as_ref().is_some_and(|open| open.number == place.segment);
        let end = self.start + self.filled as u64;
        if !is_open || at < self.start || at + len as u64 > end {
            let ahead = len.max(self.read_ahead).min(left);
            let loaded = self.load(place, ahead);
            if loaded.is_err() && len < ahead {
                // The error may be in the read-ahead, beyond the requested range.
                self.load(place, len)?;
            } else {
                loaded?;
            }
        }
        let from = usize::try_from(at - self.start).unwrap_or(usize::MAX).min(self.filled);
        Ok(&self.bytes[from..(from + len).min(self.filled)])
    }

    /// Replaces the buffer with up to `len` bytes at `place`.
    fn load(&mut self, place: Place, len: usize) -> io::Result<()> {
        self.clear();
        self.start = place.offset;
        let file = match self.open.take() {
            Some(OpenSegment { number, file }) if number == place.segment => file,
            _ => match self.disk.open(&segment::name(place.segment)) {
                // A leftover file that has since been removed.
                Err(error) if self.skips_errors && error.kind() == io::ErrorKind::NotFound => {
                    return Ok(());
                }
                opened => opened?,
            },
        };
        if self.bytes.len() < len {
            // Unlike `resize`, this is fast in unoptimised builds too.
            self.bytes = vec![0; len];
        }
        let into = &mut self.bytes[..len];
        let read = match disk::read_at(&file, into, place.offset) {
            Err(error) if self.skips_errors => {
                self.failure.get_or_insert(error);
                Ok(read_sectors(&file, into, place.offset))
            }
            read => read,
        };
        self.open = Some(OpenSegment { number: place.segment, file });
        self.filled = *read.as_ref().unwrap_or(&0);
        read.map(drop)
    }
}

/// Reads sector by sector, filling unreadable sectors with zeros.
fn read_sectors(file: &impl DiskFile, into: &mut [u8], at: u64) -> usize {
    let mut length = 0;
    const STEP: usize = 512;
    for (sector, at) in into.chunks_mut(STEP).zip((at..).step_by(STEP)) {
        let wanted = sector.len();
        let read = disk::read_at(file, sector, at).unwrap_or_else(|_| {
            sector.fill(0);
            wanted
        });
        length += read;
        if read < wanted {
            break;
        }
    }
    length
}
