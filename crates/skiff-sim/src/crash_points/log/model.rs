//! A model of the expected log contents.

use std::fmt;

use bytes::{BufMut, Bytes, BytesMut};
use skiff_replica::{
    Index, LogTime, Position, Term,
    core::{Entry, HardState, Payload, Write},
    storage::{LogReader, StoreError},
};
use skiff_wal::{Opened, disk::sim::SimDisk};

use crate::random::mix;

#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Model {
    pub(super) hard_state: HardState,
    base: Position,
    entries: Vec<Entry>,
}

impl Model {
    /// Reads the contents of an open log.
    pub(super) fn of(opened: &Opened<SimDisk>) -> Result<Self, StoreError> {
        let base = opened.recovered.base;
        let last = opened.recovered.last;
        let entries = if base == last {
            Vec::new()
        } else {
            opened.log.reader().read(base.index.next(), last.index.next(), usize::MAX)?
        };
        Ok(Self { hard_state: opened.recovered.hard_state, base, entries })
    }

    pub(super) fn last(&self) -> Position {
        self.entries.last().map_or(self.base, Entry::position)
    }

    /// Builds a write that appends `count` entries of `size` bytes in the next term.
    pub(super) fn append(&self, count: u64, size: usize) -> Write {
        let term = self.hard_state.term.next();
        let last = self.last().index.0;
        Self::write(term, last + 1..last + 1 + count, size)
    }

    /// Builds a write that truncates the last `truncated` entries and appends `count` new ones.
    pub(super) fn overwrite(&self, truncated: u64, count: u64, size: usize) -> Write {
        let term = self.hard_state.term.next();
        let last = self.last().index.0;
        let from = (last + 1).saturating_sub(truncated).max(self.base.index.0 + 1);
        let truncate_from = (truncated > 0).then_some(Index(from));
        Write { truncate_from, ..Self::write(term, from..from + count, size) }
    }

    /// Builds a write that resets the log to `ahead` entries past its end, as after a snapshot.
    pub(super) fn begin_after(&self, ahead: u64, count: u64, size: usize) -> Write {
        let term = self.hard_state.term.next();
        let index = self.last().index.0 + ahead;
        let begin_after = Some(Position::new(term.0, index));
        Write { begin_after, ..Self::write(term, index + 1..index + 1 + count, size) }
    }

    fn write(term: Term, indexes: std::ops::Range<u64>, size: usize) -> Write {
        let hard_state = HardState { term, vote: None };
        let entries = indexes.map(|index| entry(term, Index(index), size)).collect();
        Write { hard_state, entries, ..Write::default() }
    }

    /// Returns every valid state after a power cut during `write`, from unwritten to complete.
    pub(super) fn during(&self, write: &Write) -> Vec<Self> {
        let mut state = self.clone();
        let mut all = vec![state.clone()];
        if let Some(base) = write.begin_after {
            state.base = base;
            state.entries = Vec::new();
            all.push(state.with_term());
        }
        if let Some(from) = write.truncate_from {
            state.entries.retain(|entry| entry.index < from);
            all.push(state.with_term());
        }
        for entry in &write.entries {
            state.entries.push(entry.clone());
            all.push(state.with_term());
        }
        state.hard_state = write.hard_state;
        all.push(state);
        all
    }

    pub(super) fn after(&self, write: &Write) -> Self {
        self.during(write).pop().unwrap_or_default()
    }

    /// Returns a copy whose hard state has at least the term of the last entry. Recovery raises the
    /// term likewise if a write's entries have survived without its hard state.
    fn with_term(&self) -> Self {
        let term = self.last().term;
        let mut raised = self.clone();
        if raised.hard_state.term < term {
            raised.hard_state = HardState { term, vote: None };
        }
        raised
    }
}

/// Builds an entry whose sectors differ from each other and from those of any other entry.
fn entry(term: Term, index: Index, size: usize) -> Entry {
    let mut bytes = BytesMut::with_capacity(size + 8);
    let mut number = term.0 << 32 | index.0;
    while bytes.len() < size {
        number = mix(number);
        bytes.put_u64_le(number);
    }
    let payload = Payload::Command(Bytes::from(bytes));
    Entry { term, index, time: LogTime(index.0), payload }
}

impl fmt::Debug for Model {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let term = self.hard_state.term;
        let vote = self.hard_state.vote;
        write!(f, "term {term}, vote {vote:?}, after {}", self.base)?;
        self.entries.iter().try_for_each(|entry| write!(f, " {}", entry.position()))
    }
}
