//! Shared fixtures: a log on a simulated disk, and a model of its expected contents.

#![allow(dead_code, unreachable_pub, reason = "each test uses a part of it")]
#![allow(clippy::unwrap_used, reason = "a test may fail")]

use std::fmt;

use bytes::Bytes;
use skiff_core::{Entry, HardState, Index, LogTime, NodeId, Payload, Position, Term, Write};
use skiff_storage::{LogReader, OnLostData, Opening, StoreError};
use skiff_wal::{
    Log, LogId, Opened, Options, Place,
    disk::sim::SimDisk,
    inspect::{Finding, Inspection},
};

/// A segment size option that gives the smallest batches, and segments of `SMALLEST` bytes.
pub const TINY: u64 = 2_048;
pub const SMALLEST: u64 = 16 << 10;

pub fn opening() -> Opening {
    Opening {
        cluster: "test".to_owned(),
        name: Some("a".to_owned()),
        fresh_name: String::new(),
        fresh_node: NodeId(7),
        on_lost_data: OnLostData::Refuse,
        rejoin: false,
    }
}

pub fn options(segment_size: u64) -> Options {
    Options { segment_size, fresh_log: LogId(0xabc) }
}

pub fn try_open(disk: &SimDisk, segment_size: u64) -> Result<Opened<SimDisk>, StoreError> {
    Log::open(disk.clone(), &opening(), options(segment_size))
}

/// Opens the log even if corruption has left gaps in it.
pub fn try_open_with_gaps(
    disk: &SimDisk,
    segment_size: u64,
) -> Result<Opened<SimDisk>, StoreError> {
    let opening = Opening { on_lost_data: OnLostData::Mend, ..opening() };
    Log::open(disk.clone(), &opening, options(segment_size))
}

#[track_caller]
pub fn open(disk: &SimDisk, segment_size: u64) -> Opened<SimDisk> {
    match try_open(disk, segment_size) {
        Ok(opened) => opened,
        Err(error) => panic!("cannot open: {error}"),
    }
}

pub fn entry(term: u64, index: u64, size: usize) -> Entry {
    // Pseudo-random payloads make every sector unique, so a misplaced sector is detected.
    let mut state = (term << 32) + index;
    let payload: Vec<u8> = (0..size).map(|_| (random(&mut state) >> 56).to_le_bytes()[0]).collect();
    let payload = Payload::Command(Bytes::from(payload));
    Entry { term: Term(term), index: Index(index), time: LogTime(index), payload }
}

/// Entries from `from` up to but not including `to`.
pub fn append(term: u64, from: u64, to: u64) -> Write {
    Write {
        hard_state: HardState { term: Term(term), vote: None },
        entries: (from..to).map(|index| entry(term, index, 30)).collect(),
        ..Write::default()
    }
}

pub fn truncate(from: u64, write: Write) -> Write {
    Write { truncate_from: Some(Index(from)), ..write }
}

pub fn begin_after(term: u64, index: u64, write: Write) -> Write {
    Write { begin_after: Some(Position::new(term, index)), ..write }
}

pub fn vote(term: u64, candidate: u128) -> Write {
    let hard_state = HardState { term: Term(term), vote: Some(NodeId(candidate)) };
    Write { hard_state, ..Write::default() }
}

/// Returns the next number of a SplitMix64 generator.
pub fn random(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mixed = (*state ^ (*state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// Closes the log and releases the directory lock.
pub fn close(opened: Opened<SimDisk>) {
    opened.log.close();
}

#[track_caller]
pub fn put(log: &mut Log<SimDisk>, write: Write) {
    if let Err(error) = try_put(log, write) {
        panic!("a write failed: {error}");
    }
}

pub fn try_put(log: &mut Log<SimDisk>, write: Write) -> Result<(), StoreError> {
    let appended = log.append(&[write]);
    match appended.error {
        Some(error) => Err(error),
        None => Ok(()),
    }
}

/// The expected contents of a log.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Model {
    pub hard_state: HardState,
    pub base: Position,
    pub entries: Vec<Entry>,
}

impl fmt::Debug for Model {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries: Vec<Position> = self.entries.iter().map(Entry::position).collect();
        write!(f, "({:?} after {:?}: {entries:?})", self.hard_state, self.base)
    }
}

impl Model {
    /// Reads the contents of an open log, and checks them against its recovered summary.
    #[track_caller]
    pub fn of(opened: &Opened<SimDisk>) -> Self {
        let recovered = &opened.recovered;
        let base = recovered.base;
        let last = recovered.last;
        let entries = if base == last {
            Vec::new()
        } else {
            let read = opened.log.reader().read(base.index.next(), last.index.next(), usize::MAX);
            read.unwrap_or_else(|error| panic!("cannot read the recovered entries: {error}"))
        };
        let model = Self { hard_state: recovered.hard_state, base, entries };
        assert_eq!(model.last(), last, "the last position");
        assert_eq!(model.terms(), recovered.terms, "the term history");
        let time = model.entries.last().map_or(LogTime::ZERO, |entry| entry.time);
        assert_eq!(recovered.last_time, time, "the time of the last entry");
        model
    }

    pub fn last(&self) -> Position {
        self.entries.last().map_or(self.base, Entry::position)
    }

    fn terms(&self) -> Vec<(Index, Term)> {
        let mut terms: Vec<(Index, Term)> = Vec::new();
        for entry in &self.entries {
            if terms.last().is_none_or(|(_, term)| *term != entry.term) {
                terms.push((entry.index, entry.term));
            }
        }
        terms
    }

    /// Returns every state that a power cut during `write` may leave. The last is the complete
    /// write.
    pub fn states_during(&self, write: &Write) -> Vec<Self> {
        let mut states = vec![self.clone()];
        let mut now = self.clone();
        if let Some(base) = write.begin_after {
            now.base = base;
            now.entries = Vec::new();
            states.push(now.with_raised_term());
        }
        if let Some(base) = write.compact_to {
            now.entries.retain(|entry| entry.index > base.index);
            now.base = base;
            states.push(now.with_raised_term());
        }
        if let Some(from) = write.truncate_from {
            now.entries.retain(|entry| entry.index < from);
            states.push(now.with_raised_term());
        }
        for entry in &write.entries {
            now.entries.push(entry.clone());
            states.push(now.with_raised_term());
        }
        now.hard_state = write.hard_state;
        states.push(now.with_raised_term());
        states
    }

    pub fn after(&self, write: &Write) -> Self {
        self.states_during(write).pop().unwrap_or_default()
    }

    /// Raises the current term to that of the last entry, as recovery does.
    fn with_raised_term(&self) -> Self {
        let mut with_raised_term = self.clone();
        let term = self.last().term;
        if with_raised_term.hard_state.term < term {
            with_raised_term.hard_state = HardState { term, vote: None };
        }
        with_raised_term
    }
}

/// Returns the location of each batch.
pub fn batches(disk: &SimDisk) -> Vec<Place> {
    batch_ranges(disk).into_iter().map(|(place, _)| place).collect()
}

/// Returns the location and end offset of each batch.
pub fn batch_ranges(disk: &SimDisk) -> Vec<(Place, u64)> {
    let mut found = Vec::new();
    let walked = Inspection::of(disk.clone()).unwrap().walk(|finding| {
        if let Finding::Batch { header, .. } = finding {
            found.push((header.place, header.place.offset + header.span()));
        }
    });
    walked.unwrap();
    found
}

/// Returns the file name of a segment.
pub fn segment(number: u64) -> String {
    format!("log-{number:020}")
}

/// Flips a bit of a file, durably.
#[track_caller]
pub fn flip(disk: &SimDisk, name: &str, offset: usize) {
    let mut content = disk.content(name).unwrap();
    content[offset] ^= 0x10;
    disk.put(name, content);
}
