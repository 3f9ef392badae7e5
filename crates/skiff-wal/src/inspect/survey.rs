//! Reads as much of a log as possible, despite corrupt or missing data.
//!
//! Opening a log fails at the first unexplained defect. A survey continues, reports the missing
//! ranges, and reports for each entry whether a missing write could have replaced it.

use std::{fmt, path::PathBuf, sync::Arc};

use skiff_core::{Entry, Index, Position, Term};
use skiff_storage::{Gap, LogReader, Recovered, StoreError};

use super::{Start, read_only::ReadOnlyDisk, salvage::Salvaged};
use crate::{
    directory::files::Files,
    disk::Disk,
    format::{
        location::{LogId, Place},
        record::Record,
        segment,
    },
    read::reader::{Reader, Shared, Visible},
    recovery::{
        repair::RepairFiles,
        replay::{Corruption, Replay},
        walk::{self, Batch, End, Reason, Walk},
    },
    write::tail::Tail,
};

/// Turns an error into the reason for a missing range.
type Describe = fn(&StoreError) -> String;

/// Chunk size for reads.
const CHUNK: usize = 1 << 20;

/// The readable contents of a possibly corrupt log.
pub struct Survey<D: Disk> {
    disk: ReadOnlyDisk<D>,
    log: LogId,
    reader: Reader<ReadOnlyDisk<D>>,
    recovered: Recovered,
    salvaged: Salvaged,
    /// Entries salvaged from an incomplete batch at the end of the log.
    salvaged_tail: Salvaged,
    torn: Option<Torn>,
    lost_end: Option<String>,
}

/// An incomplete last write. The next start discards it, because there is no evidence that it was
/// synced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Torn {
    /// The file.
    pub path: PathBuf,
    /// The byte offset of the batch.
    pub offset: u64,
    /// The number of the batch.
    pub batch: u64,
    /// The number of records that its header declares. Most records are entries.
    pub records: u32,
    /// The last position of the log before the batch.
    pub after: Position,
    /// The batch's defect.
    pub reason: &'static str,
}

/// A readable entry or a range of unreadable entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part {
    /// An entry.
    Entry {
        /// The entry.
        entry: Entry,
        /// `true` if the entry is known to be in the log. Otherwise it was written, but a corrupt
        /// or missing write may have replaced it.
        is_certain: bool,
    },
    /// Entries that cannot be read.
    Missing {
        /// The first missing index.
        first: Index,
        /// The last missing index, if known.
        last: Option<Index>,
        /// The term of the last missing entry, if known.
        last_term: Option<Term>,
        /// The reason why the entries are unreadable.
        reason: String,
    },
}

impl<D: Disk> fmt::Debug for Survey<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut out = f.debug_struct("Survey");
        out.field("recovered", &self.recovered).field("torn", &self.torn);
        out.field("lost_end", &self.lost_end).finish_non_exhaustive()
    }
}

impl<D: Disk> Survey<D> {
    /// Scans the log from `start`. `failure` is the error from opening the log, if any.
    pub(super) fn scan(
        disk: &ReadOnlyDisk<D>,
        files: &Files,
        start: Option<Start>,
        failure: Option<&StoreError>,
    ) -> Self {
        let log = start.map(|start| start.log).unwrap_or_default();
        let repairs = RepairFiles::load(disk, log, files).unwrap_or_default();
        let replay = Replay::new(&repairs);
        let salvaged = Salvaged::default();
        let mut scan = Scan { disk, log, files, replay, salvaged, newest: 0 };
        let end = start.and_then(|start| scan.replay_batches(start.place));
        // If the log has lost its end, the invalid last batch may hold acknowledged entries.
        let mut salvaged_tail = Salvaged::default();
        end.iter().for_each(|end| salvaged_tail.scan(disk, log, files, end));
        let torn = end.and_then(|end| scan.torn(&end));
        let salvaged = scan.salvaged;
        let Replay { recovered, extents, .. } = scan.replay;
        // An ordinary reader serves the replayed entries, from whichever files exist.
        let all = files.segments.iter().chain(&files.repairs);
        let segments = all.map(|(number, found)| (*number, found.size)).collect();
        let span = Tail::of(&recovered).span();
        let shared =
            Arc::new(Shared::new(Visible { span, extents, segments, ..Visible::default() }));
        Self {
            disk: disk.clone(),
            log,
            reader: Reader::new(disk.clone(), log, shared),
            recovered,
            salvaged,
            salvaged_tail,
            // If the log cannot be opened, no start would discard the last batch as a torn write.
            torn: torn.filter(|_| failure.is_none()),
            lost_end: failure.map(ToString::to_string),
        }
    }

    /// Returns the position after which the log begins.
    #[must_use]
    pub const fn base(&self) -> Position {
        self.recovered.base
    }

    /// Returns the position of the last known entry.
    #[must_use]
    pub const fn last(&self) -> Position {
        self.recovered.last
    }

    /// Returns the gaps in the log.
    #[doc(alias = "gaps")]
    #[must_use]
    pub fn holes(&self) -> &[Gap] {
        &self.recovered.holes
    }

    /// Returns the last write if it was torn.
    #[must_use]
    pub const fn torn(&self) -> Option<&Torn> {
        self.torn.as_ref()
    }

    /// Calls `visit` once for each readable entry and each missing range, in index order.
    pub fn parts(&self, visit: impl FnMut(Part)) {
        self.parts_described(StoreError::to_string, visit);
    }

    /// Like [`parts`](Self::parts). `describe` turns an error into the reason for a missing range,
    /// except for a lost end of the log, whose error is kept only as text.
    pub(crate) fn parts_described(&self, describe: Describe, mut visit: impl FnMut(Part)) {
        let mut visit = Merger { missing: None, visit: &mut visit };
        let mut next = self.recovered.base.index.next();
        for gap in &self.recovered.holes {
            self.report_range(next, gap.first, describe, &mut visit);
            let reason = describe(&gap.to_error());
            self.report_gap(&self.salvaged, gap.first, gap.last, &reason, &mut visit);
            next = gap.last.index.next();
        }
        self.report_range(next, self.recovered.last.index.next(), describe, &mut visit);
        if let Some(reason) = &self.lost_end {
            let mut first = self.recovered.last.index.next();
            if let Some(last) = self.salvaged_tail.last().filter(|last| last.index >= first) {
                self.report_gap(&self.salvaged_tail, first, last, reason, &mut visit);
                first = last.index.next();
            }
            visit.flush();
            let reason = reason.clone();
            visit.missing = Some(Part::Missing { first, last: None, last_term: None, reason });
        }
        visit.flush();
    }

    /// Whether no data is missing after `index`, so that the entry cannot have been replaced.
    fn is_certain(&self, index: Index) -> bool {
        let is_after = |gap: &Gap| index >= gap.last.index;
        self.lost_end.is_none() && self.recovered.holes.last().is_none_or(is_after)
    }

    /// Reports a range of entries that are all expected to be readable.
    fn report_range(&self, from: Index, to: Index, describe: Describe, visit: &mut Merger<'_>) {
        let mut next = from;
        while next < to {
            let mut read = self.reader.read(next, to, CHUNK);
            if read.is_err() {
                // The error may concern a later entry, so retry with this one alone.
                read = self.reader.read(next, next.next(), 0);
            }
            let reason = match read {
                Ok(entries) if !entries.is_empty() => {
                    for entry in entries {
                        next = entry.index.next();
                        let is_certain = self.is_certain(entry.index);
                        visit.push(Part::Entry { entry, is_certain });
                    }
                    continue;
                }
                Ok(_) => "the entry disappeared while the log was being read".to_owned(),
                Err(error) => describe(&error),
            };
            let last_term = self.recovered.term_at(next);
            visit.push(Part::Missing { first: next, last: Some(next), last_term, reason });
            next = next.next();
        }
    }

    /// Reports a range lost to corruption, including any salvaged entries in it.
    fn report_gap(
        &self,
        salvaged: &Salvaged,
        first: Index,
        last: Position,
        reason: &str,
        visit: &mut Merger<'_>,
    ) {
        let missing = |first, last: Position, visit: &mut Merger<'_>| {
            let last_term = Some(last.term);
            let reason = reason.to_owned();
            let last = Some(last.index);
            visit.push(Part::Missing { first, last, last_term, reason });
        };
        let mut next = first;
        while let Some(entry) = salvaged.next(&self.disk, self.log, next, last) {
            if next < entry.index {
                missing(next, Position { index: entry.index.prev(), ..last }, visit);
            }
            next = entry.index.next();
            // Index and term identify an entry uniquely.
            let is_certain = entry.position() == last && self.is_certain(entry.index);
            let is_last = entry.index == last.index;
            visit.push(Part::Entry { entry, is_certain });
            if is_last {
                return;
            }
        }
        missing(next, last, visit);
    }
}

/// Forwards parts, merging adjacent missing ranges that have the same reason.
struct Merger<'a> {
    missing: Option<Part>,
    visit: &'a mut dyn FnMut(Part),
}

impl Merger<'_> {
    fn push(&mut self, part: Part) {
        match (&mut self.missing, part) {
            (
                Some(Part::Missing { last, last_term, reason, .. }),
                Part::Missing { last: next, last_term: term, reason: other, .. },
            ) if *reason == other => (*last, *last_term) = (next, term),
            (_, part @ Part::Missing { .. }) => {
                self.flush();
                self.missing = Some(part);
            }
            (_, part) => {
                self.flush();
                (self.visit)(part);
            }
        }
    }

    fn flush(&mut self) {
        if let Some(part) = self.missing.take() {
            (self.visit)(part);
        }
    }
}

/// The state of a scan in progress.
struct Scan<'a, D: Disk> {
    disk: &'a ReadOnlyDisk<D>,
    log: LogId,
    files: &'a Files,
    replay: Replay<'a>,
    /// Entries salvaged from corrupt batches.
    salvaged: Salvaged,
    /// The number of the newest valid batch.
    newest: u64,
}

impl<D: Disk> Scan<'_, D> {
    /// Replays all valid batches and returns where they end.
    fn replay_batches(&mut self, place: Place) -> Option<End> {
        let mut walk = Walk::from(self.disk, &self.files.segments, self.log, place);
        loop {
            let apply = |batch: &Batch<'_>| {
                self.apply_batch(batch);
                Ok(())
            };
            let end = walk.visit_all(apply, drop).ok()?;
            let segments = &self.files.segments;
            let past_end = walk::scan_past_end(self.disk, segments, self.log, &end, self.newest);
            let Some(later) = past_end.ok().and_then(|past_end| past_end.later) else {
                return Some(end);
            };
            self.salvaged.scan(self.disk, self.log, self.files, &end);
            let corruption = Corruption::at(self.disk, &end, &later);
            self.replay.skip(corruption, end.reason == Reason::Unlinked);
            walk.resume(later.place);
        }
    }

    /// Applies a batch as recovery does, but records an inconsistency as corruption instead of
    /// failing.
    fn apply_batch(&mut self, batch: &Batch<'_>) {
        let header = batch.header;
        self.newest = self.newest.max(header.number);
        let is_untouched = self.replay.last.is_none() && self.replay.corruptions.is_empty();
        let is_reset = matches!(batch.records.first(), Some((_, Record::BeginAfter(_))));
        // Batches missing before a segment other than the log's first were compacted.
        let is_first = header.first_segment >= header.place.segment;
        if is_untouched && header.previous != 0 && !is_reset && is_first {
            self.record_corruption(header.place, "the preceding batches are missing");
        }
        if let Err(inconsistent) = self.replay.apply_batch(batch) {
            self.record_corruption(inconsistent.place, inconsistent.reason);
        }
    }

    fn record_corruption(&mut self, place: Place, reason: &str) {
        let path = self.disk.path(&segment::name(place.segment));
        self.replay
            .skip(Corruption { path, offset: place.offset, reason: reason.to_owned() }, false);
    }

    /// Returns the torn batch at the end, if any.
    fn torn(&mut self, end: &End) -> Option<Torn> {
        let header = end.header.filter(|header| header.number > self.newest)?;
        // The header describes the log before the batch, even if that part is corrupt.
        let _is_consistent = self.replay.end_before(&header);
        Some(Torn {
            path: self.disk.path(&segment::name(end.place.segment)),
            offset: end.place.offset,
            batch: header.number,
            records: header.records,
            after: header.synced,
            reason: end.reason.text(),
        })
    }
}
