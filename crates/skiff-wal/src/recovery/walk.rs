//! Iterates over a log's batches in write order, and scans the data after their end. Read-only.
//!
//! A *batch* is the unit of writing and syncing, and a *segment* is a file of batches. Each batch
//! *links* to its predecessor by that batch's number and by a checksum that runs through all
//! records. Where the log continues in another segment, a batch names that segment. Format 1 pads a
//! batch to a sector, and format 2 to a page.
//!
//! A walk follows the links from batch to batch and from segment to segment, and stops at the first
//! location without a valid batch. It cannot tell the end of the log from corruption. For that, the
//! caller scans every later page for a newer batch header. For example, if the walk stops after
//! batch 7 and the scan finds batch 9, the data between them was synced and is corrupt.

use std::{collections::BTreeMap, io};

use crate::{
    directory::files::{self, LogFile},
    disk::Disk,
    format::{
        batch::{self, BatchHeader, HEADER, MAGIC},
        location::{Alignment, LogId, Place, SECTOR, ZERO_PAGE, whole_pages},
        record::Record,
        segment::BadHeader,
    },
    read::read_buffer::ReadBuffer,
};

/// Links a batch to its predecessor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Link {
    pub(crate) number: u64,
    pub(crate) chain: u32,
}

impl Link {
    pub(crate) const fn after(header: &BatchHeader) -> Self {
        Self { number: header.number, chain: header.chain_out }
    }

    pub(crate) const fn before(header: &BatchHeader) -> Self {
        Self { number: header.previous, chain: header.chain_in }
    }
}

/// A fully verified batch.
#[derive(Debug)]
pub(crate) struct Batch<'a> {
    pub(crate) header: BatchHeader,
    /// Whether it is known to be the first of its segment.
    pub(crate) is_first: bool,
    /// The records, each with its offset in the payload.
    pub(crate) records: Vec<(u32, Record<'a>)>,
}

/// The first location that holds no valid batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct End {
    pub(crate) place: Place,
    pub(crate) reason: Reason,
    /// The batch header at that location, if it is valid.
    pub(crate) header: Option<BatchHeader>,
}

impl End {
    /// Returns the offset of the defect in the segment.
    pub(crate) const fn offset(&self) -> u64 {
        match self.reason {
            Reason::Corrupt { offset, .. } => offset,
            Reason::Header(_) | Reason::NoSegment => 0,
            Reason::NoBatch(_) | Reason::Unlinked => self.place.offset,
        }
    }
}

/// The reason why a walk ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    /// The segment is missing.
    NoSegment,
    /// The segment header is corrupt.
    Header(&'static str),
    /// No valid batch header is stored here.
    NoBatch(&'static str),
    /// The batch here does not link to the previous batch.
    Unlinked,
    /// The batch is corrupt at this offset in its segment.
    Corrupt { offset: u64, reason: &'static str },
}

impl Reason {
    pub(crate) const fn text(&self) -> &'static str {
        match self {
            Self::NoSegment => "the segment is missing",
            Self::Unlinked => "the batch before this one is missing",
            Self::Header(reason) | Self::NoBatch(reason) | Self::Corrupt { reason, .. } => reason,
        }
    }
}

#[derive(Debug)]
pub(crate) enum Step<'a> {
    Batch(Batch<'a>),
    End(End),
}

/// A cursor over the batches of a log.
pub(crate) struct Walk<'a, D: Disk> {
    segments: &'a BTreeMap<u64, LogFile>,
    log: LogId,
    place: Place,
    /// The expected link. If `None`, any valid batch at `place` is accepted.
    link: Option<Link>,
    /// The segment that is read even if its header is corrupt.
    resumed_segment: Option<u64>,
    buffer: ReadBuffer<D>,
}

impl<'a, D: Disk> Walk<'a, D> {
    /// Starts at the batch at `place`, without checking its link.
    pub(crate) fn from(
        disk: &D,
        segments: &'a BTreeMap<u64, LogFile>,
        log: LogId,
        place: Place,
    ) -> Self {
        let buffer = ReadBuffer::new(disk.clone());
        Self { segments, log, place, link: None, resumed_segment: None, buffer }
    }

    /// Resumes after corruption at the batch at `place`, without checking its link.
    pub(crate) fn resume(&mut self, place: Place) {
        self.place = place;
        self.link = None;
        self.resumed_segment = Some(place.segment);
        self.buffer.clear();
    }

    /// Takes the first read error since the previous call.
    pub(crate) const fn take_error(&mut self) -> Option<io::Error> {
        self.buffer.take_error()
    }

    /// Discards buffered data, so that the next step reads from disk.
    pub(crate) fn discard_buffer(&mut self) {
        self.buffer.clear();
    }

    /// Skips the rest of the page if the batches of format 1 end here and the log continues on the
    /// next page. The skipped bytes may hold a torn batch: erasing it would endanger the page.
    fn skip_upgrade_gap(&mut self) -> io::Result<()> {
        let next = Place { offset: whole_pages(self.place.offset), ..self.place };
        let Some(found) = self.segments.get(&next.segment).filter(|_| next != self.place) else {
            return Ok(());
        };
        let gap = usize::try_from(next.offset - self.place.offset).unwrap_or_default();
        let bytes = self.buffer.get(self.place, found.end(), gap + HEADER)?;
        let bytes = bytes.get(gap..).unwrap_or_default();
        if batch::alignment(bytes) == Alignment::Page
            && let Ok(header) = BatchHeader::decode(bytes, self.log, next)
            && self.link == Some(Link::before(&header))
        {
            self.place = next;
        }
        Ok(())
    }

    /// Passes batches to `visit` until they end or `visit` fails. An invalid batch is read twice,
    /// because a transient misread must not drop acknowledged data.
    pub(crate) fn visit_all<E>(
        &mut self,
        mut visit: impl FnMut(&Batch<'_>) -> Result<(), E>,
        read_error: impl Fn(io::Error) -> E,
    ) -> Result<End, E> {
        let mut is_retry = false;
        loop {
            match self.step().map_err(&read_error)? {
                Step::Batch(batch) => {
                    visit(&batch)?;
                    is_retry = false;
                }
                Step::End(end) if is_retry => return Ok(end),
                Step::End(_) => {
                    is_retry = true;
                    self.discard_buffer();
                }
            }
        }
    }

    /// Returns the next batch, or the end of the batches. Does not advance past the end.
    ///
    /// An unreadable sector reads as zeros, so it shows as an invalid batch and not as an error.
    /// `take_error` returns the first such read error.
    pub(crate) fn step(&mut self) -> io::Result<Step<'_>> {
        self.skip_upgrade_gap()?;
        let place = self.place;
        let end = |reason, header| Ok(Step::End(End { place, reason, header }));
        let Some(found) = self.segments.get(&place.segment) else {
            return end(Reason::NoSegment, None);
        };
        // A bad segment header ends the walk until the caller resumes in that segment. The batches
        // behind the header can be verified without it.
        if let Some(reason) = bad_segment(found, self.log, place.segment)
            && self.resumed_segment != Some(place.segment)
        {
            return end(Reason::Header(reason), None);
        }
        let size = found.end();
        let bytes = self.buffer.get(place, size, HEADER)?;
        // A header must name this log and this location, so the old batches in a reused file fail
        // here.
        let header = match BatchHeader::decode(bytes, self.log, place) {
            Ok(header) => header,
            Err(reason) => return end(Reason::NoBatch(reason), None),
        };
        match self.link {
            // Batch numbers only increase, so this batch cannot continue the log.
            Some(link) if header.number <= link.number => {
                return end(Reason::NoBatch("a stale batch is stored here"), None);
            }
            // The batch is newer, but its synced predecessor is not the batch that the walk has
            // just read.
            Some(link) if Link::before(&header) != link => {
                return end(Reason::Unlinked, Some(header));
            }
            // The link matches, or the walk has just started or resumed and has none to compare.
            _ => {}
        }
        // From here on an end carries the header. Even if the records are torn, it tells the caller
        // where the log ended before them.
        let length = header.length as usize;
        let bytes = self.buffer.get(place, size, HEADER + length)?;
        let payload = bytes.get(HEADER..).unwrap_or_default();
        if payload.len() < length {
            let reason = Reason::Corrupt { offset: size, reason: "a batch is truncated" };
            return end(reason, Some(header));
        }
        match header.records(payload) {
            Ok(records) => {
                let next = records.iter().find_map(|(_, record)| match record {
                    Record::NextSegment(segment) => Some(*segment),
                    _ => None,
                });
                // Each batch records its own padding, because an upgraded segment holds batches of
                // both formats.
                self.place = match next {
                    Some(segment) => files::first_batch(self.segments, segment),
                    None => header.end(batch::alignment(bytes)),
                };
                self.link = Some(Link::after(&header));
                let is_first = place.offset == found.alignment.first_batch();
                Ok(Step::Batch(Batch { header, is_first, records }))
            }
            Err(defect) => {
                let offset = place.offset + HEADER as u64 + u64::from(defect.at);
                end(Reason::Corrupt { offset, reason: defect.reason }, Some(header))
            }
        }
    }
}

/// Returns the reason why the file is not segment `number` of `log`, if its header shows one.
fn bad_segment(found: &LogFile, log: LogId, number: u64) -> Option<&'static str> {
    match found.header {
        Ok(header) if header.log != log => Some("the segment belongs to another log"),
        Ok(header) if header.number != number => Some("the segment header has the wrong number"),
        Ok(_) => None,
        Err(BadHeader::Corrupt(reason)) => Some(reason),
        Err(BadHeader::Newer(_)) => Some("a newer version wrote the segment"),
    }
}

/// The result of scanning from the end of a walk onwards.
#[derive(Debug, Default)]
pub(crate) struct PastEnd {
    /// The first batch header after the end that is newer than the batches before it.
    pub(crate) later: Option<BatchHeader>,
    /// The highest batch number found.
    pub(crate) highest: u64,
    /// The end of the non-zero data in the same segment, rounded up to a page.
    pub(crate) data_end: Option<u64>,
    /// The first read error.
    pub(crate) failure: Option<io::Error>,
}

/// Looks for headers of batches numbered above `above`, from the end of a walk to the end of its
/// segment and in all later segments.
pub(crate) fn scan_past_end<D: Disk>(
    disk: &D,
    segments: &BTreeMap<u64, LogFile>,
    log: LogId,
    end: &End,
    above: u64,
) -> io::Result<PastEnd> {
    let place = end.place;
    let mut past_end = PastEnd::default();
    // A header at the end itself may be the torn batch, unless the reason rules out a torn write.
    let counts_here = match end.reason {
        Reason::NoSegment | Reason::Header(_) | Reason::Unlinked => true,
        Reason::NoBatch(_) | Reason::Corrupt { .. } => false,
    };
    let mut buffer = ReadBuffer::new(disk.clone());
    for (number, found) in segments.range(place.segment..) {
        let is_same = *number == place.segment;
        let from = if is_same { place.offset } else { found.alignment.first_batch() };
        let from = Place { segment: *number, offset: from };
        let failure = headers(&mut buffer, found, log, from, |at, header, is_zero| {
            if is_same && !is_zero {
                past_end.data_end = Some(whole_pages(at.offset + SECTOR).min(found.size));
            }
            if let Some(header) = header {
                past_end.highest = past_end.highest.max(header.number);
                if (at != place || counts_here) && header.number > above && past_end.later.is_none()
                {
                    past_end.later = Some(header);
                }
            }
        })?;
        past_end.failure = past_end.failure.take().or(failure);
    }
    Ok(past_end)
}

/// Calls `visit` for each page of a segment (each sector in format 1), with the batch header that
/// begins there and whether the page is all zeros. Returns the first read error that was skipped.
pub(crate) fn headers<D: Disk>(
    buffer: &mut ReadBuffer<D>,
    found: &LogFile,
    log: LogId,
    from: Place,
    mut visit: impl FnMut(Place, Option<BatchHeader>, bool),
) -> io::Result<Option<io::Error>> {
    let step = found.alignment.round_up(1);
    let zeros = &ZERO_PAGE[..usize::try_from(step).unwrap_or_default()];
    // Also scan past the declared size: data there is unexpected, and therefore significant.
    let size = found.size;
    let mut place = from;
    while place.offset < size {
        let bytes = buffer.get(place, size, zeros.len())?;
        let is_batch = bytes.starts_with(MAGIC);
        let header = if is_batch { BatchHeader::decode(bytes, log, place).ok() } else { None };
        visit(place, header, bytes == &zeros[..bytes.len()]);
        place.offset += step;
    }
    Ok(buffer.take_error())
}
