//! Repair files, stored next to the segments. Each holds one range of entries that was lost to
//! corruption and fetched from other members.
//!
//! A repair file is independent of this log's segments: the entries that precede a given index and
//! term are the same in every log (log matching, dissertation 3.5). It is therefore looked up by
//! its last position, and an obsolete one is harmless.

use std::{collections::BTreeMap, io};

use skiff_core::{Entry, Index, Malformed, Position, Term};
use skiff_storage::StoreError;

use crate::{
    directory::files::Files,
    disk::{Disk, DiskFile, exhaustion_error},
    format::{
        batch::{BatchBuilder, BatchHeader},
        identity::UNFINISHED,
        location::{Alignment, LogId, Place, whole_sectors},
        record::{self, Record},
        segment::{self, SegmentHeader},
    },
    recovery::{
        replay::without_command,
        walk::{Step, Walk},
    },
};

/// A repair file is written once, as a whole, so it needs no page alignment.
const ALIGNMENT: Alignment = Alignment::Sector;
const FIRST_BATCH: u64 = ALIGNMENT.first_batch();

/// A loaded repair file.
#[derive(Debug)]
pub(crate) struct RepairFile {
    /// The location of its batch.
    pub(crate) place: Place,
    /// The position that precedes its first entry.
    pub(crate) prev: Position,
    /// Its entries, in log order.
    pub(crate) entries: Vec<RepairEntry>,
}

/// An entry of a repair file.
#[derive(Debug)]
pub(crate) struct RepairEntry {
    /// The byte offset of its record in the batch's payload.
    pub(crate) offset: u32,
    /// The entry, without command bytes.
    pub(crate) entry: Entry,
}

/// All valid repair files, keyed by last position.
#[derive(Debug, Default)]
pub(crate) struct RepairFiles {
    files: BTreeMap<(Index, Term), RepairFile>,
}

impl RepairFiles {
    pub(crate) fn load<D: Disk>(disk: &D, log: LogId, files: &Files) -> io::Result<Self> {
        let mut repairs = Self::default();
        for number in files.repairs.keys() {
            let place = Place { segment: *number, offset: FIRST_BATCH };
            let mut walk = Walk::from(disk, &files.repairs, log, place);
            // Skips the file header: the batch header identifies its own log and location.
            walk.resume(place);
            // Retries once: a transient bad read must not discard what may be the last copy.
            let mut read = read_file(&mut walk)?;
            if read.is_none() {
                walk.discard_buffer();
                read = read_file(&mut walk)?;
            }
            let last = read.as_ref().and_then(|file| file.entries.last());
            // A corrupt repair file is skipped, so its entries are requested again.
            if let (Some(Position { index, term }), Some(file)) =
                (last.map(|last| last.entry.position()), read)
            {
                repairs.files.insert((index, term), file);
            }
        }
        Ok(repairs)
    }

    /// Returns the repair file whose last entry is at `last`.
    pub(crate) fn ending_with(&self, last: Position) -> Option<&RepairFile> {
        self.files.get(&(last.index, last.term))
    }
}

/// Reads the next batch of `walk` as a repair file; `None` unless it is a valid batch of entries.
fn read_file<D: Disk>(walk: &mut Walk<'_, D>) -> io::Result<Option<RepairFile>> {
    let Step::Batch(batch) = walk.step()? else { return Ok(None) };
    let entries = batch.records.iter().map(|(at, record)| match record {
        Record::Entry(raw) => without_command(raw).map(|entry| RepairEntry { offset: *at, entry }),
        _ => Err(Malformed { what: "piece" }),
    });
    let entries: Result<Vec<_>, _> = entries.collect();
    let place = batch.header.place;
    let prev = batch.header.base;
    Ok(entries.ok().map(|entries| RepairFile { place, prev, entries }))
}

/// Writes a repair file durably. `entries` must be contiguous and follow `prev`.
pub(crate) fn write<D: Disk>(
    disk: &D,
    log: LogId,
    number: u64,
    prev: Position,
    entries: &[Entry],
) -> Result<(), StoreError> {
    let name = segment::name(number);
    let place = Place { segment: number, offset: FIRST_BATCH };
    let mut batch = BatchBuilder::aligned(ALIGNMENT);
    for entry in entries {
        batch.push(&record::of_entry(entry, &entry.payload.body()));
    }
    let header = BatchHeader { log, place, base: prev, synced: prev, ..BatchHeader::default() };
    let (bytes, _) = batch.seal(header);
    let size = whole_sectors(FIRST_BATCH + bytes.len() as u64);
    let head = SegmentHeader { log, number, size, recycled: false };
    let unfinished = format!("{name}{}", UNFINISHED);
    // The file is synced before it gets its name, so a crash leaves either a complete repair file
    // or a temporary one, which the next start removes.
    let write = || {
        let file = disk.create(&unfinished)?;
        file.write_at(&head.encode(ALIGNMENT), 0)?;
        file.write_at(bytes, FIRST_BATCH)?;
        file.sync()?;
        disk.rename(&unfinished, &name)?;
        disk.sync_dir()
    };
    write().map_err(|error| {
        // The rename may be visible but never become durable, so the next start must not rely on
        // the file. If the temporary file cannot be removed here, that start removes it.
        for left in [&unfinished, &name] {
            let _ = disk.remove(left);
        }
        exhaustion_error(&error, disk.path(""))
            .unwrap_or_else(|| StoreError::io("write", disk.path(&name), error))
    })
}
