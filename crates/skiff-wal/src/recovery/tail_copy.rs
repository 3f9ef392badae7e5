//! Makes the last batch durable at start-up without endangering it.
//!
//! After a failed sync, a batch may be readable from the page cache but never reach the disk unless
//! it is rewritten. It may also be durable and acknowledged, and an interrupted rewrite can destroy
//! its pages. They are therefore first copied to the file TAIL, from which recovery reads them. An
//! outdated copy is harmless: the pages of a batch never change.

use std::io;

use bytes::{Buf, BufMut};
use crc32c::{crc32c, crc32c_append};
use skiff_storage::StoreError;

use crate::{
    disk::{self, Disk, DiskFile},
    format::{
        batch::{self, BatchHeader, HEADER},
        identity,
        location::{Alignment, LogId, PAGE, Place},
        record::Record,
        segment::{self, FORMAT},
    },
};

pub(crate) const NAME: &str = "TAIL";
const MAGIC: &[u8; 8] = b"SKIFFTAI";
const CHECKED_FROM: usize = 12;
const HEAD: usize = 48;
/// More than the largest batch.
const LENGTH_MAX: u64 = (1 << 30) + (2 << 20);

/// The pages of a segment that hold a batch.
#[derive(Debug)]
pub(crate) struct TailCopy {
    pub(crate) log: LogId,
    pub(crate) place: Place,
    bytes: Vec<u8>,
}

/// Reads the file TAIL; `None` if it is missing or corrupt.
pub(crate) fn read<D: Disk>(disk: &D) -> Result<Option<TailCopy>, StoreError> {
    let Some(file) = disk::open_if_present(disk, NAME)? else { return Ok(None) };
    let failed = |error| StoreError::io("read", disk.path(NAME), error);
    let length = file.size().map_err(failed)?.min(LENGTH_MAX);
    let mut bytes = vec![0; usize::try_from(length).unwrap_or_default()];
    disk::read_at(&file, &mut bytes, 0).map_err(failed)?;
    let Some(mut rest) = bytes.strip_prefix(MAGIC).filter(|_| bytes.len() >= HEAD) else {
        return Ok(None);
    };
    if rest.get_u32_le() != crc32c(rest) {
        return Ok(None);
    }
    let found = rest.get_u32_le();
    if found > FORMAT {
        return Err(StoreError::NewerFormat { path: disk.path(NAME), found, known: FORMAT });
    }
    let log = LogId(rest.get_u128_le());
    let place = Place { segment: rest.get_u64_le(), offset: rest.get_u64_le() };
    bytes.drain(..HEAD);
    Ok(Some(TailCopy { log, place, bytes }))
}

/// Removes a copy that is corrupt or of another log, once the log has been recovered without it.
pub(crate) fn remove_corrupt<D: Disk>(disk: &D) -> Result<(), StoreError> {
    if disk::open_if_present(disk, NAME)?.is_none() {
        return Ok(());
    }
    disk.remove(NAME).map_err(|error| StoreError::io("remove", disk.path(NAME), error))
}

/// Writes the batch again and syncs it. For `saved`, see [`TailCopy::replace`].
pub(crate) fn rewrite<D: Disk>(
    disk: &D,
    last: &BatchHeader,
    saved: impl FnOnce() -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let failed = |error| failed(disk, last.place, error);
    let file = disk.open(&segment::name(last.place.segment)).map_err(failed)?;
    let (copy, kind) = TailCopy::of(&file, last).map_err(failed)?;
    match kind {
        // A close marker needs no copy, except in format 1, where it shares its page with data.
        Kind::Data | Kind::CloseMarker(Alignment::Sector) => copy.replace(disk, last, saved),
        Kind::CloseMarker(Alignment::Page) => copy.write_to(&file).map_err(failed),
    }
}

enum Kind {
    Data,
    CloseMarker(Alignment),
}

impl TailCopy {
    /// Reads the pages of a valid batch and verifies it again, since these bytes will replace it.
    fn of(file: &impl DiskFile, header: &BatchHeader) -> io::Result<(Self, Kind)> {
        let before = header.place.offset % PAGE;
        let place = Place { offset: header.place.offset - before, ..header.place };
        let mut bytes = vec![0; usize::try_from(before + header.span()).map_err(io::Error::other)?];
        // A second attempt keeps one transient misread from failing the start.
        for _ in 0..2 {
            disk::read_at(file, &mut bytes, place.offset)?;
            let batch = &bytes[usize::try_from(before).map_err(io::Error::other)?..];
            if BatchHeader::decode(batch, header.log, header.place) == Ok(*header)
                && let Some(payload) = batch.get(HEADER..HEADER + header.length as usize)
                && let Ok(records) = header.records(payload)
            {
                let alignment = batch::alignment(batch);
                let kind = match records[..] {
                    [(_, Record::Closed)] => Kind::CloseMarker(alignment),
                    _ => Kind::Data,
                };
                let padded = alignment.round_up(bytes.len() as u64);
                bytes.resize(usize::try_from(padded).map_err(io::Error::other)?, 0);
                // A batch of format 1 can end within a page, and a power cut destroys all of it.
                // An unreadable rest is left out: recovery tolerates it, so the log must open.
                let gap = padded.next_multiple_of(PAGE) - padded;
                let mut rest = vec![0; usize::try_from(gap).map_err(io::Error::other)?];
                if gap > 0
                    && let Ok(read) = disk::read_at(file, &mut rest, place.offset + padded)
                {
                    bytes.extend(&rest[..read]);
                }
                return Ok((Self { log: header.log, place, bytes }, kind));
            }
        }
        Err(io::Error::other("two reads of the same bytes differ"))
    }

    /// Writes the copy to TAIL, atomically and durably.
    fn save<D: Disk>(&self, disk: &D) -> Result<(), StoreError> {
        let mut head = MAGIC.to_vec();
        head.put_u32_le(0);
        head.put_u32_le(FORMAT);
        head.put_u128_le(self.log.0);
        head.put_u64_le(self.place.segment);
        head.put_u64_le(self.place.offset);
        let checksum = crc32c_append(crc32c(&head[CHECKED_FROM..]), &self.bytes);
        head[MAGIC.len()..CHECKED_FROM].copy_from_slice(&checksum.to_le_bytes());
        identity::replace(disk, NAME, &[&head, &self.bytes])
    }

    /// Saves the copy and rewrites its pages. In between it calls `saved`, if the copy holds the
    /// `last` batch and that has data.
    ///
    /// Also completes the rewrite of an earlier process, which may have failed to make the name of
    /// the copy durable.
    pub(crate) fn replace<D: Disk>(
        &self,
        disk: &D,
        last: &BatchHeader,
        saved: impl FnOnce() -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        // The copy is durable before the segment is touched, because a power cut during the rewrite
        // can destroy the only other instance of an acknowledged batch.
        self.save(disk)?;
        if self.holds_data_of(last) == Some(true) {
            saved()?;
        }
        self.restore(disk)
    }

    /// Whether the batch holds more than a marker; `None` if this is not a copy of that batch.
    fn holds_data_of(&self, header: &BatchHeader) -> Option<bool> {
        let start = header.place.offset.checked_sub(self.place.offset)?;
        let batch = self.bytes.get(usize::try_from(start).ok()?..)?;
        BatchHeader::decode(batch, header.log, header.place)
            .ok()
            .filter(|found| found == header)?;
        let records = header.records(batch.get(HEADER..HEADER + header.length as usize)?).ok()?;
        // A link to the next segment can extend its file, and a power cut can undo that.
        let is_marker = matches!(
            records[..],
            [(_, Record::Opened { .. } | Record::Closed | Record::NextSegment(_))]
        );
        Some(!is_marker)
    }

    /// Writes the saved copy back to its segment, then removes it.
    fn restore<D: Disk>(&self, disk: &D) -> Result<(), StoreError> {
        if let Some(file) = disk::open_if_present(disk, &segment::name(self.place.segment))? {
            self.write_to(&file).map_err(|error| failed(disk, self.place, error))?;
        }
        // The rewritten pages are synced by now. If a crash undoes the removal, the next start only
        // repeats the rewrite.
        disk.remove(NAME).map_err(|error| StoreError::io("remove", disk.path(NAME), error))
    }

    fn write_to(&self, file: &impl DiskFile) -> io::Result<()> {
        // A segment that was truncated must not look complete afterwards.
        if self.place.offset < file.size()? {
            file.write_at(&self.bytes, self.place.offset)?;
        }
        file.sync()
    }

    /// Replaces the part of `read`, the segment's bytes from `at` on, that this copy covers.
    /// Returns the length of that part.
    pub(crate) fn overlay(&self, read: &mut [u8], at: u64) -> usize {
        let distance = |from: u64, to: u64| usize::try_from(to.saturating_sub(from));
        let target = distance(at, self.place.offset).ok().and_then(|skip| read.get_mut(skip..));
        let source = distance(self.place.offset, at).ok().and_then(|skip| self.bytes.get(skip..));
        let (Some(target), Some(source)) = (target, source) else { return 0 };
        let length = target.len().min(source.len());
        target[..length].copy_from_slice(&source[..length]);
        length
    }
}

fn failed<D: Disk>(disk: &D, place: Place, error: io::Error) -> StoreError {
    StoreError::io("rewrite the end of", disk.path(&segment::name(place.segment)), error)
}
