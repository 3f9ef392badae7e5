//! Recovers the log's state from its files and detects data loss.
//!
//! The log is a chain of files, the *segments*. They hold numbered *batches*, each written with one
//! sync. The files IDENTITY and SYNCED record the *watermark*: the number of a batch that is known
//! to be synced. A log that ends before that batch has lost data, even if it looks intact.
//!
//! The hard part is classifying an invalid batch. If a power failure interrupted its write, it was
//! never acknowledged and is dropped. If it was synced, it may have been acknowledged, and dropping
//! it would lose data. A batch is written only after the previous one is synced. An invalid batch
//! is therefore a torn tail only if no newer batch follows it, the watermark does not reach it, and
//! an unwritten sector can explain its defect, which [`last_batch`] decides.
//!
//! After corruption that is not a torn tail, recovery resumes at the next newer batch, or fails if
//! there is none. Entries that cannot be recovered form a gap.
//!
//! This file only reads: [`walk`] visits the batches, [`replay`] builds the state from them, and
//! [`repair`] supplies the entries that were stored to fill a gap. [`open`] then makes the result
//! writable, with the help of [`tail_copy`], or leaves the directory [`lost`].
//! [`remark`] words the warnings about the defects that were found.

pub(crate) mod last_batch;
pub(crate) mod lost;
pub(crate) mod open;
mod remark;
pub(crate) mod repair;
pub(crate) mod replay;
pub(crate) mod tail_copy;
pub(crate) mod walk;

use std::{collections::BTreeMap, io};

use skiff_core::Index;
use skiff_storage::{Recovered, Remark, Standing, StoreError};

use self::{
    last_batch::{IsExpendable, LastBatch, Remains},
    repair::RepairFiles,
    replay::{Corruption, Inconsistency, Replay},
    walk::{End, Link, Reason, Step, Walk},
};
use crate::{
    directory::files::{self, Files, LogFile},
    disk::Disk,
    format::{
        batch::BatchHeader,
        identity::IdentityFile,
        location::{LogId, Place},
        segment,
        synced::Watermark,
    },
    read::read_buffer::ReadBuffer,
    snapshot,
    write::{
        segment_starts::SegmentStarts,
        tail::{Extents, Tail},
    },
};

/// The result of a successful recovery.
#[derive(Debug, Default)]
pub(crate) struct Recovery {
    pub(crate) recovered: Recovered,
    pub(crate) tail: Tail,
    pub(crate) extents: Extents,
    /// The last valid batch.
    pub(crate) last: BatchHeader,
    /// The last synced batch. It is newer than `last` if corruption precedes a torn batch.
    pub(crate) link: Link,
    /// Where the batches end.
    pub(crate) end: Place,
    /// Whether the next batch is the first of its segment.
    pub(crate) is_segment_empty: bool,
    /// The highest batch number seen.
    pub(crate) highest: u64,
    /// Maps each segment and repair file of the log to the size available for batches, in bytes.
    pub(crate) segments: BTreeMap<u64, u64>,
    /// The segments at which the log could begin.
    pub(crate) starts: SegmentStarts,
    /// Segments that are no longer, or not yet, part of the log. They may not be fully durable, so
    /// they are never recycled.
    pub(crate) obsolete: Vec<String>,
    /// Whether the last entry's timestamp is unknown because later entries were truncated. Opening
    /// then reads that entry.
    pub(crate) needs_time: bool,
    /// The end offset of any fragments of a dropped batch after the end of the log. Opening
    /// overwrites them with zeros, so that they are reported only once.
    pub(crate) fragments_end: Option<u64>,
    /// Segment numbers from this one on have never been used.
    pub(crate) next_segment: u64,
    /// Repair file numbers from this one on have never been used.
    pub(crate) next_repair: u64,
}

impl Recovery {
    /// Fails if the log has a gap.
    pub(crate) fn check_no_gaps(&self) -> Result<(), StoreError> {
        match self.recovered.holes.first() {
            Some(gap) => Err(gap.to_error()),
            None => Ok(()),
        }
    }
}

/// Reads and verifies the whole log, without changing a file. Gaps are part of the result. Fails if
/// the log ends before the `watermark` or in a corrupt batch, or if its start or its end cannot be
/// determined.
pub(crate) fn recover<D: Disk>(
    disk: &D,
    stored: &IdentityFile,
    watermark: Watermark,
    files: &Files,
    is_expendable: IsExpendable,
) -> Result<Recovery, StoreError> {
    recover_to(disk, stored, Some(watermark), files, is_expendable)
}

/// Like `recover`. Without a watermark, also accepts a log that has lost its end, so that an
/// offline inspection can save what remains. Such a log must only be read.
pub(crate) fn recover_to<D: Disk>(
    disk: &D,
    stored: &IdentityFile,
    watermark: Option<Watermark>,
    files: &Files,
    is_expendable: IsExpendable,
) -> Result<Recovery, StoreError> {
    let log_files =
        LogFiles { disk, log: stored.log, segments: &files.segments, repairs: &files.repairs };
    let first = log_files.first_segment()?;
    let repairs =
        RepairFiles::load(disk, stored.log, files).map_err(|error| log_files.unreadable(error))?;
    let mut replay = Replay::new(&repairs);
    let mut remains = Remains::default();
    let place = files::first_batch(&files.segments, first);
    let mut walk = Walk::from(disk, &files.segments, stored.log, place);
    // Each pass replays one stretch of valid batches, and then decides whether the log ends there.
    let (end, last, past_end) = loop {
        let end = walk.visit_all(
            |batch| {
                remains.observe(batch);
                replay.apply_batch(batch).map_err(|defect| log_files.inconsistent(defect))
            },
            |error| log_files.unreadable(error),
        )?;
        let last = replay.last.unwrap_or_default();
        let past_end = walk::scan_past_end(disk, &files.segments, stored.log, &end, last.number);
        let mut past_end = past_end.map_err(|error| log_files.unreadable(error))?;
        // A batch is written only after the previous one is synced, so a later batch proves that
        // this is corruption and not a torn tail. A valid header is proof enough. If its batch is
        // torn, the next pass ends at that header, which does not count as later than itself.
        if let Some(later) = past_end.later {
            // If the batch at the end names another predecessor, the last replayed batch may be
            // stale, so the replay also discards that batch's entries. Its checksums do not rule
            // that out. For example, an earlier start misread it as torn and wrote another batch in
            // its place, and the disk has since lost that write. A header names only its direct
            // predecessor, so the mismatch is no evidence against earlier batches.
            replay.skip(Corruption::at(disk, &end, &later), end.reason == Reason::Unlinked);
            walk.resume(later.place);
            // Reading restarts there, so a read error that still matters is recorded again.
            drop(walk.take_error());
            continue;
        }
        // An unreadable region could hold anything, including the last synced batch.
        let mut unread = Vec::new();
        if let Some(failure) = walk.take_error().or_else(|| past_end.failure.take()) {
            if !log_files.is_unwritten(&end) {
                return Err(log_files.unreadable(failure));
            }
            let text = format!("data after the end of the log cannot be read: {failure}");
            unread.push(Remark::Other(text));
        }
        // A log always has a batch, because its first open marker is synced before its creation
        // counts as complete.
        if replay.last.is_none() {
            let proof = "and no valid batch remains at the start of the log";
            return Err(log_files.corrupt(&end, Index::ZERO, proof));
        }
        // Without a watermark, the end is accepted unchecked, and `unread` is not reported. The
        // caller reports the error with which `recover` has already failed.
        let Some(watermark) = watermark else { break (end, last, past_end) };
        // The batch at the watermark may be corrupt and yet be followed by a torn batch. The torn
        // header then tells where the synced log ended, and `end_before` below makes the missing
        // entries a gap. The watermark is lowered in that case, so that `check_end` does not report
        // a lost tail.
        let is_newer = end.header.is_some_and(|torn| torn.number > watermark.batch);
        let synced =
            if is_newer { Watermark { batch: last.number, ..watermark } } else { watermark };
        log_files.check_end(&end, &last, synced, replay.recovered.last.index)?;
        if let Some(segment) = files.segments.get(&end.place.segment) {
            let log = stored.log;
            let batch =
                LastBatch { disk, log, segment, end: &end, remains: &remains, is_expendable };
            if batch.is_lost().map_err(|error| log_files.unreadable(error))? {
                let proof = "but this last batch was written and may have been acknowledged";
                return Err(log_files.corrupt(&end, replay.recovered.last.index, proof));
            }
        }
        replay.recovered.remarks.extend(unread);
        break (end, last, past_end);
    };
    // A torn batch is dropped, but its header tells where the synced log ended. Without it,
    // corruption just before the torn batch would be dropped silently too. The filter is only a
    // safeguard: the walk returns no header for a batch that is not newer than `last`.
    //
    // `end_before` returns `None` if that end precedes or contradicts the log's *base*, the
    // position before its first entry. No crash explains such a header, and no gap can describe it.
    let torn = end.header.filter(|torn| torn.number > last.number);
    if let Some(torn) = torn
        && replay.end_before(&torn).is_none()
    {
        return Err(log_files.corrupt(&end, torn.synced.index, "and the log ends before its base"));
    }
    // This fails only if a Raft truncation has removed the end of a gap, and no entry or batch
    // header follows it. For example, entries 11 to 14 are a gap, and the last record truncates the
    // log from 13. Only the term of a gap's last entry is known, so that of entry 12 is not, and
    // the missing entries cannot be requested by their last position. A truncation that removes the
    // whole gap fails here too, although it leaves a known last entry.
    if let Some(Corruption { path, offset, reason }) = replay.take_tail_corruption() {
        let index = Some(replay.recovered.last.index.next());
        return Err(StoreError::Corrupt { path, offset, index, reason });
    }
    // Earlier segments are gone, but no batch confirms that their entries were compacted.
    if replay.has_missing_prefix() {
        return Err(log_files.corrupt(&end, Index::ZERO, "and the first entries are missing"));
    }
    // A recycled segment reuses an old file without zeroing it, so the remains of a torn batch
    // cannot be told from stale bytes.
    let fragments_end = past_end.data_end.filter(|_| !log_files.is_recycled(end.place.segment));
    let mut remarks = Vec::new();
    if let Some(header) = end.header {
        remarks.push(remark::torn_write(header.number, end.place, end.reason.text()));
    } else if fragments_end.is_some() {
        remarks.push(remark::fragments(end.place));
    }
    // SYNCED was missing or corrupt. The watermark from IDENTITY may be far behind, so a lost tail
    // may have gone unnoticed.
    if watermark.is_some_and(|it| it.is_degraded) {
        remarks.push(remark::lost_watermark(replay.recovered.last.index));
    }
    let mut recovery = log_files.finish(replay, last, end.place, past_end.highest, remarks);
    recovery.fragments_end = fragments_end;
    // The next batch takes the torn batch's place, so it must name the same predecessor, even if
    // that predecessor is corrupt.
    recovery.link = torn.as_ref().map_or(recovery.link, Link::before);
    Ok(recovery)
}

/// Returns the number of the log's first segment.
pub(crate) fn first_segment<D: Disk>(
    disk: &D,
    log: LogId,
    files: &Files,
) -> Result<u64, StoreError> {
    LogFiles { disk, log, segments: &files.segments, repairs: &files.repairs }.first_segment()
}

/// Checks that a snapshot covers the base of a member's log.
pub(crate) fn check_snapshot<D: Disk>(
    disk: &D,
    stored: &IdentityFile,
    recovery: &Recovery,
    files: &Files,
) -> Result<(), StoreError> {
    let base = recovery.tail.base.index;
    let is_member = stored.identity.standing == Standing::Member;
    if is_member && base > Index::ZERO && !snapshot::covers(files, base) {
        let reason = format!("the log begins after index {base}, which no snapshot covers");
        return Err(StoreError::Lost { path: disk.path(""), reason });
    }
    Ok(())
}

/// The segments and repair files of one log, with the checks and error messages that need them.
struct LogFiles<'a, D: Disk> {
    disk: &'a D,
    log: LogId,
    segments: &'a BTreeMap<u64, LogFile>,
    repairs: &'a BTreeMap<u64, LogFile>,
}

impl<D: Disk> LogFiles<'_, D> {
    /// Returns the log's first segment, as recorded in the newest intact batch.
    fn first_segment(&self) -> Result<u64, StoreError> {
        for (number, found) in self.segments.iter().rev() {
            let newest = self.newest_batch(*number, found);
            let Some(header) = newest.map_err(|error| self.unreadable(error))? else { continue };
            return Ok(header.first_segment);
        }
        match self.segments.keys().next() {
            None => Err(self.lost("IDENTITY exists, but the log is missing".to_owned())),
            Some(number) => {
                let place = files::first_batch(self.segments, *number);
                let end =
                    End { place, reason: Reason::NoBatch("no valid batch exists"), header: None };
                Err(self.corrupt(&end, Index::ZERO, "here or in any other segment"))
            }
        }
    }

    /// Returns the newest intact batch of a segment. A torn batch is skipped, since it may belong
    /// to a log reset that never completed.
    fn newest_batch(&self, number: u64, found: &LogFile) -> io::Result<Option<BatchHeader>> {
        let mut headers = Vec::new();
        let start = files::first_batch(self.segments, number);
        let mut buffer = ReadBuffer::new(self.disk.clone());
        walk::headers(&mut buffer, found, self.log, start, |place, header, _| {
            headers.extend(header.map(|header| (header.number, place)));
        })?;
        headers.sort_unstable();
        for (_, place) in headers.into_iter().rev() {
            let mut walk = Walk::from(self.disk, self.segments, self.log, place);
            walk.resume(place);
            if let Step::Batch(batch) = walk.step()? {
                return Ok(Some(batch.header));
            }
        }
        Ok(None)
    }

    /// Validates an end that no newer batch follows. Fails unless it is clean or a torn tail, and
    /// `last` reaches the watermark `synced`. `index` is the last valid entry, for the error.
    fn check_end(
        &self,
        end: &End,
        last: &BatchHeader,
        synced: Watermark,
        index: Index,
    ) -> Result<(), StoreError> {
        match end.reason {
            // A segment is durable before any batch links to it, so a crash explains neither a
            // missing file nor a corrupt header.
            Reason::NoSegment => {
                let missing = segment::name(end.place.segment);
                let from = segment::name(last.place.segment);
                return Err(self.lost(format!("{missing} is missing, but {from} continues in it")));
            }
            Reason::Header(_) => {
                return Err(self.corrupt(
                    end,
                    index,
                    "but the previous segment says that the log continues here",
                ));
            }
            // A batch names only a synced predecessor, so that predecessor has been lost.
            Reason::Unlinked => return Err(self.corrupt(end, index, "although it was synced")),
            Reason::NoBatch(_) | Reason::Corrupt { .. } => {}
        }
        self.check_length(end.place.segment)?;
        if last.number < synced.batch {
            let proof = format!(
                "but {} says that batch {} was synced: the tail of the log after batch {} is missing",
                synced.source, synced.batch, last.number
            );
            return Err(self.corrupt(end, index, &proof));
        }
        Ok(())
    }

    /// Whether the sector at `end` is readable and no batch was ever written to it. Batches are
    /// contiguous, so any data after it, even if unreadable, is not part of the log.
    ///
    /// A recycled segment is not zeroed, so there any readable sector without a valid header counts
    /// as unwritten. Only the watermark then tells it from a destroyed header.
    fn is_unwritten(&self, end: &End) -> bool {
        let Some(found) = self.segments.get(&end.place.segment) else { return false };
        let mut buffer = ReadBuffer::for_reading(self.disk.clone(), 0);
        let sector = buffer.get(end.place, found.size, 512);
        let is_recycled = self.is_recycled(end.place.segment);
        let is_unwritten = |bytes: &[u8]| is_recycled || bytes.iter().all(|byte| *byte == 0);
        end.header.is_none() && sector.is_ok_and(is_unwritten)
    }

    /// Detects a truncated segment. Its length is synced before use, so a crash cannot shorten it.
    fn check_length(&self, segment: u64) -> Result<(), StoreError> {
        let found = self.segments.get(&segment);
        let expected = found.and_then(|found| found.header.ok()).map_or(0, |header| header.size);
        let size = found.map_or(0, |found| found.size);
        if size >= expected {
            return Ok(());
        }
        let name = segment::name(segment);
        Err(self.lost(format!("{name} was truncated to {size} of its {expected} bytes")))
    }

    /// Whether the unwritten part of the segment holds stale bytes.
    fn is_recycled(&self, segment: u64) -> bool {
        let header = self.segments.get(&segment).and_then(|found| found.header.ok());
        header.is_some_and(|header| header.recycled)
    }

    /// Builds the result from a complete replay, and sorts the files into those that the log needs
    /// and those that may be removed. `last` is the last valid batch, `end` is where the next one
    /// belongs, and `highest` is the highest batch number found from there on.
    fn finish(
        &self,
        replay: Replay<'_>,
        last: BatchHeader,
        end: Place,
        highest: u64,
        remarks: Vec<Remark>,
    ) -> Recovery {
        let mut recovered = replay.recovered;
        for Corruption { path, offset, reason } in &replay.corruptions {
            let remark =
                Remark::Corruption { path: path.clone(), offset: *offset, reason: reason.clone() };
            recovered.remarks.push(remark);
        }
        recovered.remarks.extend(remarks);
        // A large write spans several batches, and only the last carries its term. A crash between
        // them can leave an entry whose term is above the stored one.
        recovered.hard_state = replay::raise_term(recovered.hard_state, &recovered);
        let mut segments = BTreeMap::new();
        let mut obsolete = Vec::new();
        let is_corrupt = !replay.corruptions.is_empty();
        for (number, found) in self.segments {
            let header = found.header.ok();
            // The last segment has no batch yet if a crash came directly after the link to it.
            let is_used = replay.visited.contains(number) || *number == end.segment;
            if is_used && *number >= last.first_segment {
                let size = header.map_or(found.size, |header| header.size);
                segments.insert(*number, size);
            } else if is_corrupt && (last.first_segment..end.segment).contains(number) {
                // Keep it: it may be a completely corrupt segment of the log.
            } else if header.is_none_or(|header| header.log == self.log) {
                // A compaction or a reset has freed it, or it was created but never linked to. Its
                // header may be incomplete in the last case.
                obsolete.push(found.name.clone());
            } else {
                let text = format!("{} belongs to another log and is ignored", found.name);
                recovered.remarks.push(Remark::Other(text));
            }
        }
        for (number, found) in self.repairs {
            if replay.used.contains(number) {
                segments.insert(*number, found.size);
            } else if !is_corrupt {
                // With corruption present, a repair file may only appear unused due to a misread.
                obsolete.push(found.name.clone());
            }
        }
        // Obsolete and ignored files count too, so that this run does not reuse their numbers.
        let newest = self.segments.keys().next_back();
        let newest_repair = self.repairs.keys().next_back();
        // An empty log has no last entry to read, and a log with gaps is reloaded after its repair.
        let is_known = recovered.last == recovered.base || !recovered.holes.is_empty();
        Recovery {
            needs_time: replay.needs_time && !is_known,
            tail: Tail::of(&recovered),
            recovered,
            extents: replay.extents,
            starts: replay.starts,
            last,
            link: Link::after(&last),
            end,
            // A segment of format 1 never counts as empty. Its first batch belongs in its second
            // sector, and new batches begin only on a page boundary.
            is_segment_empty: end.offset == segment::FIRST_BATCH
                && end == files::first_batch(self.segments, end.segment),
            highest: highest.max(last.number),
            segments,
            obsolete,
            fragments_end: None,
            next_segment: newest.map_or(1, |number| number.saturating_add(1)),
            // Repair files share `segments` with the segments, so a high bit sets their numbers
            // apart.
            next_repair: newest_repair
                .map_or(segment::REPAIR_BIT, |number| number.saturating_add(1)),
        }
    }

    fn lost(&self, reason: String) -> StoreError {
        StoreError::Lost { path: self.disk.path(""), reason }
    }

    fn unreadable(&self, error: io::Error) -> StoreError {
        StoreError::io("read", self.disk.path(""), error)
    }

    /// `index` is the index of the last valid entry.
    fn corrupt(&self, end: &End, index: Index, proof: &str) -> StoreError {
        StoreError::Corrupt {
            path: self.disk.path(&segment::name(end.place.segment)),
            offset: end.offset(),
            index: Some(index.next()),
            reason: format!("{}, {proof}", end.reason.text()),
        }
    }

    fn inconsistent(&self, defect: Inconsistency) -> StoreError {
        StoreError::Corrupt {
            path: self.disk.path(&segment::name(defect.place.segment)),
            offset: defect.place.offset,
            index: Some(defect.index),
            reason: defect.reason.to_owned(),
        }
    }
}
