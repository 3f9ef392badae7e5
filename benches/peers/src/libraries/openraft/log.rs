//! A log for openraft that reads from memory, and passes its writes to a [`Disk`].

use std::{
    collections::VecDeque,
    io,
    ops::{Bound, RangeBounds},
    sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard},
};

use openraft::{
    LogIdOptionExt, LogState, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
    type_config::alias::{EntryOf, LogIdOf, VoteOf},
};

use super::Types;

pub(super) trait Disk: Clone + Send + Sync + 'static {
    fn save_vote(&self, vote: &VoteOf<Types>) -> impl Future<Output = io::Result<()>> + Send;

    /// Completes `flushed` once the entries are durable.
    fn append<'a>(
        &self,
        entries: impl Iterator<Item = &'a EntryOf<Types>>,
        flushed: IOFlushed<Types>,
    );
}

#[derive(Clone)]
pub(super) struct Log<D> {
    state: Arc<RwLock<State>>,
    disk: D,
}

#[derive(Default)]
struct State {
    vote: Option<VoteOf<Types>>,
    purged: Option<LogIdOf<Types>>,
    entries: VecDeque<EntryOf<Types>>,
}

impl State {
    /// The number of stored entries before `index`.
    fn offset(&self, index: u64) -> usize {
        let first = self.entries.front().map_or(0, |entry| entry.log_id.index);
        (index.saturating_sub(first) as usize).min(self.entries.len())
    }
}

impl<D> Log<D> {
    pub(super) fn new(disk: D) -> Self {
        Self { state: Arc::default(), disk }
    }

    fn read(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<D: Disk> RaftLogReader<Types> for Log<D> {
    async fn try_get_log_entries<R: RangeBounds<u64>>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<EntryOf<Types>>> {
        let state = self.read();
        let start = match range.start_bound() {
            Bound::Included(index) => state.offset(*index),
            Bound::Excluded(index) => state.offset(index + 1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(index) => state.offset(index + 1),
            Bound::Excluded(index) => state.offset(*index),
            Bound::Unbounded => state.entries.len(),
        };
        Ok(state.entries.range(start..end.max(start)).cloned().collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        Ok(self.read().vote)
    }
}

impl<D: Disk> RaftLogStorage<Types> for Log<D> {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let state = self.read();
        let last_log_id = state.entries.back().map(|entry| entry.log_id).or(state.purged);
        Ok(LogState { last_purged_log_id: state.purged, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> io::Result<()> {
        self.write().vote = Some(*vote);
        self.disk.save_vote(vote).await
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<Types>>,
    {
        let mut state = self.write();
        let start = state.entries.len();
        state.entries.extend(entries);
        self.disk.append(state.entries.range(start..), flushed);
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> io::Result<()> {
        let mut state = self.write();
        let kept = state.offset(last.next_index());
        state.entries.truncate(kept);
        Ok(())
    }

    async fn purge(&mut self, last: LogIdOf<Types>) -> io::Result<()> {
        let mut state = self.write();
        let purged = state.offset(last.index + 1);
        state.entries.drain(..purged);
        state.purged = Some(last);
        Ok(())
    }
}
