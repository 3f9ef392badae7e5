//! Replays a log's batches from the start to reconstruct its state.
//!
//! A *batch* is the unit of writing and syncing. Its records append an entry, truncate the log,
//! compact it, or *reset* it to begin after a snapshot. Other records mark a start or a close, or
//! name the next segment. Its header has the log's *base* (the position before the first entry) and
//! last position (`synced`) from before the batch.
//!
//! Batches are stored in numbered files, the *segments*. A header also has the number of the
//! `previous` batch, which is 0 for a new log's first batch, and `first_segment`, the oldest
//! segment that the log needs once this batch is durable. The replay begins in the segment that the
//! newest intact batch names. The header of a torn batch does not count.
//!
//! After corrupt batches, the header of the next valid batch gives the last entry before it. If the
//! log already holds that entry, nothing was lost. Otherwise *repair files*, which `Log::mend`
//! writes, supply entries backwards from it. The range that they do not cover is a *gap*.
//!
//! For example, the log is valid up to entry 10, a corrupt batch follows, and the next header says
//! that the log ended with entry 14 of term 3. Entries 11 to 14 are then a gap. Any member that has
//! entry 14 of term 3 can supply them, by Log Matching.

use std::{collections::BTreeSet, path::PathBuf};

use bytes::Bytes;
use skiff_core::{Entry, HardState, Index, Malformed, Payload, Position};
use skiff_storage::{Gap, Recovered};

use crate::{
    disk::Disk,
    format::{
        batch::{BatchHeader, HEADER},
        location::Place,
        record::{RawEntry, Record},
        segment,
    },
    recovery::{
        repair::{RepairEntry, RepairFile, RepairFiles},
        walk::{Batch, End},
    },
    write::{
        segment_starts::SegmentStarts,
        tail::{Change, Extents},
    },
};

/// A batch that has valid checksums but inconsistent contents.
pub(crate) struct Inconsistency {
    pub(crate) place: Place,
    pub(crate) index: Index,
    pub(crate) reason: &'static str,
}

/// Corruption of synced data.
#[derive(Clone, Debug)]
pub(crate) struct Corruption {
    pub(crate) path: PathBuf,
    pub(crate) offset: u64,
    pub(crate) reason: String,
}

/// The state of the log as of the batches that have been applied so far.
pub(crate) struct Replay<'a> {
    repairs: &'a RepairFiles,
    pub(crate) recovered: Recovered,
    /// Where the entries are in the files. Its ranges must match those of `recovered`.
    pub(crate) extents: Extents,
    /// The segments at which a future replay could begin, so that a compaction can free older ones.
    pub(crate) starts: SegmentStarts,
    /// The last index when the oldest remaining segment was started. Replay must later show that
    /// the log was compacted up to it.
    started_at: Option<Index>,
    /// The index up to which the log is known to be compacted.
    compacted: Index,
    /// The last batch.
    pub(crate) last: Option<BatchHeader>,
    /// The segments that hold batches.
    pub(crate) visited: BTreeSet<u64>,
    /// Whether the last entry's timestamp is unknown, after a truncation or a gap. Opening then
    /// reads that entry, because a leader must not stamp new entries with an earlier time.
    pub(crate) needs_time: bool,
    /// All corruption found so far.
    pub(crate) corruptions: Vec<Corruption>,
    /// Whether corruption precedes the next batch.
    follows_corruption: bool,
    /// Set after a truncation in or before a gap. The next entry or batch reveals the log's end.
    truncated_gap: Option<Corruption>,
    /// The repair files in use.
    pub(crate) used: BTreeSet<u64>,
}

impl<'a> Replay<'a> {
    pub(crate) fn new(repairs: &'a RepairFiles) -> Self {
        Self {
            repairs,
            recovered: Recovered::default(),
            extents: Extents::default(),
            starts: SegmentStarts::default(),
            started_at: None,
            compacted: Index::ZERO,
            last: None,
            visited: BTreeSet::new(),
            needs_time: false,
            corruptions: Vec::new(),
            follows_corruption: false,
            truncated_gap: None,
            used: BTreeSet::new(),
        }
    }

    /// Records corruption after the last batch. If the following batch does not link to it, the
    /// last batch may itself be stale, so its entries are discarded.
    pub(crate) fn skip(&mut self, corruption: Corruption, is_unlinked: bool) {
        self.corruptions.push(corruption);
        self.follows_corruption = true;
        self.starts.clear();
        if let Some(last) = self.last.filter(|_| is_unlinked) {
            self.truncate_suffix(last.synced.index.max(self.recovered.base.index).next());
        }
    }

    /// Whether uncompacted entries are missing before the first segment.
    pub(crate) fn has_missing_prefix(&self) -> bool {
        self.started_at.is_some_and(|index| self.compacted < index)
    }

    /// Takes the corruption, if any, that leaves the log's last entry unknown.
    pub(crate) fn take_tail_corruption(&mut self) -> Option<Corruption> {
        self.truncated_gap.take()
    }

    /// Applies a batch whose checksums are valid. Fails if its records contradict the log so far,
    /// which no crash can cause.
    pub(crate) fn apply_batch(&mut self, batch: &Batch<'_>) -> Result<(), Inconsistency> {
        let header = batch.header;
        let inconsistent = |at: u32, index: Index, reason| {
            let offset = header.place.offset + HEADER as u64 + u64::from(at);
            Err(Inconsistency { place: Place { offset, ..header.place }, index, reason })
        };
        // If corruption has left the log's end unknown, this header settles it before any record is
        // applied.
        if self.advance_to(&header).is_none() {
            return inconsistent(0, header.synced.index, "a batch ends the log before its base");
        }
        let is_reset = matches!(batch.records.first(), Some((_, Record::BeginAfter(_))));
        // If the first batch of the replay has a predecessor, compaction must have removed the
        // earlier segments. A reset needs no earlier segments, and after corruption `advance_to`
        // has already accounted for the missing entries.
        if self.last.is_none() && self.corruptions.is_empty() && header.previous != 0 && !is_reset {
            // The writer lets a compaction move `first_segment` only to a segment whose first batch
            // is already durable, so that batch names an older segment. Only a reset or a new log
            // begins with a batch that names its own.
            if header.first_segment >= header.place.segment {
                return inconsistent(0, Index::ZERO, "the first entries of the log are missing");
            }
            self.start_at(&header);
        }
        // The header also proves a compaction whose record the replay has not seen.
        self.compacted = self.compacted.max(header.base.index);
        // If this is the first batch of its segment, a future replay could begin here.
        if batch.is_first {
            self.starts.first_batch(&header);
        }
        // Each start writes an open marker. The upgrade from format 1 leaves unused bytes before
        // that marker, and readers cannot step over them within an extent (a run of adjacent
        // batches).
        if matches!(batch.records.first(), Some((_, Record::Opened { .. }))) {
            self.extents.split();
        }
        for (at, record) in &batch.records {
            // Markers and links to the next segment do not change the log.
            let Some(change) = Change::of(*at, record) else { continue };
            let index = self.recovered.last.index.next();
            // After a truncation in or before a gap, the term of the last entry may be unknown, so
            // the missing entries cannot be requested by that position. This entry becomes the end
            // of the gap instead.
            if let Change::Append(position, _) = change
                && let Some(corruption) = self.truncated_gap.take()
            {
                if self.end_with(position, corruption).is_some() {
                    continue;
                }
                return inconsistent(*at, index, "a record is out of sequence");
            }
            if !self.is_valid(change) {
                return inconsistent(*at, index, "a record is out of sequence");
            }
            if self.apply(header.place, change, record).is_err() {
                return inconsistent(*at, index, "an entry's payload is malformed for its kind");
            }
        }
        // Every header has the current term and vote, so they need no record.
        self.recovered.hard_state = header.hard_state;
        self.visited.insert(header.place.segment);
        self.last = Some(header);
        Ok(())
    }

    /// Applies the valid header of a torn last batch. The data before it was synced, but may be
    /// corrupt. Returns `None` if the header is inconsistent with the log.
    pub(crate) fn end_before(&mut self, torn: &BatchHeader) -> Option<()> {
        let follows_corruption = self.follows_corruption;
        self.advance_to(torn)?;
        if follows_corruption {
            // The header reflects all earlier votes. A new vote in it was never sent to a peer.
            self.recovered.hard_state = torn.hard_state;
        }
        Some(())
    }

    /// Starts the replay at this batch, because compaction removed the earlier segments.
    fn start_at(&mut self, header: &BatchHeader) {
        self.started_at = Some(header.synced.index);
        self.recovered.begin_after(header.synced);
        self.extents.apply(header.place, Change::BeginAfter(header.synced));
    }

    /// Advances to a batch, possibly after corruption. Returns `None` if it is inconsistent.
    fn advance_to(&mut self, header: &BatchHeader) -> Option<()> {
        let follows_corruption = std::mem::take(&mut self.follows_corruption);
        let corruption = self.corruptions.last().cloned().filter(|_| follows_corruption);
        match corruption {
            Some(corruption) => {
                // A different base shows that the corrupt batches held a compaction or a reset.
                if header.base != self.recovered.base && !self.is_compacted_later(header.base) {
                    self.apply_lost_base(header);
                }
                self.truncated_gap = None;
                self.end_with(header.synced, corruption)
            }
            None => match self.truncated_gap.take() {
                Some(corruption) => self.end_with(header.synced, corruption),
                None => Some(()),
            },
        }
    }

    /// Whether `base` precedes the start of the replay, because earlier segments were removed by a
    /// later compaction. A reset is ruled out: it would have changed the first segment.
    fn is_compacted_later(&self, base: Position) -> bool {
        let begins_at = self.recovered.base.index;
        self.started_at == Some(begins_at) && base.index < begins_at
    }

    /// Applies a reset or compaction whose record was lost to corruption.
    fn apply_lost_base(&mut self, header: &BatchHeader) {
        let base = header.base;
        if self.can_compact_to(base) {
            self.compact_to(header.place, base);
        } else {
            self.recovered.begin_after(base);
            self.extents.apply(header.place, Change::BeginAfter(base));
        }
    }

    fn compact_to(&mut self, place: Place, base: Position) {
        self.recovered.compact_to(base);
        self.extents.apply(place, Change::CompactTo(base));
        let is_at_start = |gap: &&Gap| gap.first == base.index.next();
        if let Some(gap) = self.recovered.holes.first().filter(is_at_start) {
            self.extents.start_with_gap(gap);
        }
    }

    /// Whether the log continues after `base`: either it holds that entry, or the entry was written
    /// in a gap, possibly replacing another.
    fn can_compact_to(&self, base: Position) -> bool {
        let follows = |gap: &Gap| gap.last.index > base.index && gap.last.term >= base.term;
        base.index > self.recovered.base.index
            && (self.holds(base) || self.recovered.holes.iter().any(follows))
    }

    /// Makes `last` the last entry, using repair files or a gap for entries lost to corruption.
    /// Returns `None` if the log would end before its base.
    fn end_with(&mut self, last: Position, corruption: Corruption) -> Option<()> {
        if self.holds(last) {
            self.truncate_suffix(last.index.next());
            return Some(());
        }
        // Repair files are chained backwards from `last`, until the chain meets the log or no file
        // continues it. `end` is the position before the earliest file.
        let mut end = last;
        let mut repairs = Vec::new();
        let base = self.recovered.base;
        let fits = |prev: Position| prev.index > base.index || prev == base;
        let next = |end| self.repairs.ending_with(end).filter(|repair| fits(repair.prev));
        while let Some(repair) = next(end).filter(|_| !self.holds(end)) {
            repairs.push(repair);
            end = repair.prev;
        }
        // Both the index and the term must match. Otherwise entries that a corrupt batch had
        // replaced would reappear.
        if self.holds(end) {
            self.truncate_suffix(end.index.next());
        } else {
            // If the log has another entry at `end`, that entry was replaced and becomes part of
            // the gap.
            let first = self.recovered.last.index.next().min(end.index);
            if first <= self.recovered.base.index {
                return None;
            }
            let Corruption { path, offset, reason } = corruption;
            self.recovered.open_hole(Gap { first, last: end, path, offset, reason });
            let first = self.recovered.holes.last().map_or(first, |gap| gap.first);
            self.extents.open_gap(first);
            self.needs_time = true;
        }
        repairs.iter().rev().for_each(|repair| self.append(repair));
        Some(())
    }

    /// Whether the log holds this entry, and hence all earlier entries or gaps in their place.
    fn holds(&self, position: Position) -> bool {
        self.recovered.term_at(position.index) == Some(position.term)
    }

    fn truncate_suffix(&mut self, from: Index) {
        self.needs_time |= from <= self.recovered.last.index;
        self.recovered.truncate_from(from);
        self.extents.apply(Place::default(), Change::TruncateFrom(from));
        self.starts.apply(Change::TruncateFrom(from));
    }

    /// Appends the entries of a repair file, which must follow the last entry.
    fn append(&mut self, repair: &RepairFile) {
        self.used.insert(repair.place.segment);
        for RepairEntry { offset, entry } in &repair.entries {
            self.recovered.append(entry);
            self.extents.apply(repair.place, Change::Append(entry.position(), *offset));
            self.needs_time = false;
        }
    }

    /// Whether a change is valid in the log's current state.
    fn is_valid(&self, change: Change) -> bool {
        match change {
            Change::BeginAfter(_) => true,
            Change::CompactTo(base) => {
                // A replay that starts in a later segment can meet compactions from before its own
                // start.
                let begin = self.recovered.base;
                base.index < begin.index || base == begin || self.can_compact_to(base)
            }
            Change::TruncateFrom(from) => from.0 > self.recovered.base.index.0,
            Change::Append(position, _) => position.index.0 == self.recovered.last.index.next().0,
        }
    }

    /// Applies one record of the batch at `place`. The caller has validated `change`, the record's
    /// effect, which also has an entry's offset but not its payload. Fails if that payload is
    /// malformed.
    fn apply(
        &mut self,
        place: Place,
        change: Change,
        record: &Record<'_>,
    ) -> Result<(), Malformed> {
        // A future replay cannot begin in a segment if this record truncates entries from before
        // that segment.
        self.starts.apply(change);
        match record {
            Record::Entry(raw) => {
                self.recovered.append(&without_command(raw)?);
                self.needs_time = false;
                self.extents.apply(place, change);
            }
            Record::TruncateFrom(from) => {
                // Only the last position of a gap is known. If this truncation removes it, the
                // log's end stays open until the next entry or batch header reveals it. An end that
                // is already open stays so.
                let is_truncated = |gap: &&Gap| *from <= gap.last.index;
                let corruption = self.recovered.holes.iter().find(is_truncated).map(Corruption::of);
                self.truncated_gap = corruption.or_else(|| self.truncated_gap.take());
                self.needs_time |= *from <= self.recovered.last.index;
                self.recovered.truncate_from(*from);
                // A truncation inside a gap discards all of that gap, so the log may end before
                // `from`.
                let from = self.recovered.last.index.next().min(*from);
                self.extents.apply(place, Change::TruncateFrom(from));
            }
            Record::CompactTo(base) => {
                self.compacted = self.compacted.max(base.index);
                // A replay that started in a later segment may already be past this base.
                if base.index > self.recovered.base.index {
                    self.compact_to(place, *base);
                }
            }
            Record::BeginAfter(base) => {
                // A reset discards all earlier entries, so it no longer matters whether any were
                // missing.
                self.started_at = None;
                self.needs_time = false;
                self.truncated_gap = None;
                self.recovered.begin_after(*base);
                self.extents.apply(place, change);
            }
            // These records have no `Change`, so the caller never passes them.
            Record::NextSegment(_) | Record::Opened { .. } | Record::Closed => {}
        }
        Ok(())
    }
}

impl Corruption {
    /// Describes the corruption at `end`, given a later batch that proves it was synced.
    pub(crate) fn at(disk: &impl Disk, end: &End, later: &BatchHeader) -> Self {
        let reason = format!(
            "{}, but the later batch {} at byte {} of {} shows that this data was synced",
            end.reason.text(),
            later.number,
            later.place.offset,
            segment::name(later.place.segment)
        );
        Self { path: disk.path(&segment::name(end.place.segment)), offset: end.offset(), reason }
    }

    fn of(gap: &Gap) -> Self {
        let Gap { path, offset, reason, .. } = gap;
        Self { path: path.clone(), offset: *offset, reason: reason.clone() }
    }
}

/// Decodes the parts of an entry that [`Recovered`] needs, without copying a command's bytes.
pub(crate) fn without_command(raw: &RawEntry<'_>) -> Result<Entry, Malformed> {
    let empty = [Payload::Command(Bytes::new()), Payload::Session(Bytes::new())];
    let is_opaque = empty.iter().any(|payload| payload.kind() == raw.kind);
    let raw = if is_opaque { RawEntry { payload: &[], ..*raw } } else { *raw };
    raw.to_entry()
}

/// Raises the term to that of the last entry. A lower term means that a write was torn between its
/// batches. The node has not voted in the entry's term, or the batch with the vote would exist.
pub(crate) fn raise_term(hard_state: HardState, recovered: &Recovered) -> HardState {
    if hard_state.term < recovered.last.term {
        HardState { term: recovered.last.term, vote: None }
    } else {
        hard_state
    }
}
