//! A memory log for raft-rs. Unlike `MemStorage`, it takes no lock.

use std::collections::VecDeque;

use raft::{
    Error, GetEntriesContext, RaftState, Result, Storage, StorageError,
    eraftpb::{ConfState, Entry, HardState, Snapshot},
};

#[derive(Default)]
pub(super) struct Log {
    compacted_index: u64,
    compacted_term: u64,
    entries: VecDeque<Entry>,
}

impl Log {
    fn offset(&self, index: u64) -> usize {
        (index - self.compacted_index - 1) as usize
    }

    pub(super) fn append(&mut self, entries: Vec<Entry>) {
        if let Some(first) = entries.first() {
            self.entries.truncate(self.offset(first.index));
            self.entries.extend(entries);
        }
    }

    /// Removes the entries up to and including `index`.
    pub(super) fn compact(&mut self, index: u64) {
        if index > self.compacted_index {
            let offset = self.offset(index);
            (self.compacted_index, self.compacted_term) = (index, self.entries[offset].term);
            self.entries.drain(..=offset);
        }
    }
}

impl Storage for Log {
    fn initial_state(&self) -> Result<RaftState> {
        Ok(RaftState::new(HardState::default(), ConfState::from((vec![1, 2, 3], vec![]))))
    }

    /// Ignores the size limit, because the nodes are configured without one.
    fn entries(
        &self,
        low: u64,
        high: u64,
        _: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> Result<Vec<Entry>> {
        if low <= self.compacted_index {
            return Err(Error::Store(StorageError::Compacted));
        }
        Ok(self.entries.range(self.offset(low)..self.offset(high)).cloned().collect())
    }

    fn term(&self, index: u64) -> Result<u64> {
        if index < self.compacted_index {
            return Err(Error::Store(StorageError::Compacted));
        }
        if index == self.compacted_index {
            return Ok(self.compacted_term);
        }
        let entry = self.entries.get(self.offset(index));
        entry.map(|entry| entry.term).ok_or(Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> Result<u64> {
        Ok(self.compacted_index + 1)
    }

    fn last_index(&self) -> Result<u64> {
        Ok(self.compacted_index + self.entries.len() as u64)
    }

    /// Never needed: the leader compacts only what every follower has.
    fn snapshot(&self, _: u64, _: u64) -> Result<Snapshot> {
        Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable))
    }
}
