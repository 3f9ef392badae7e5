//! Saves the held entries that precede a corrupt one.
//!
//! A log has no gaps, so removing a corrupt entry removes all entries before it. This node may have
//! the only copy of those. It therefore reads its own feed as a peer would, stores the result as
//! chunks, and compacts the log behind each chunk.
//!
//! For example, a hold is at 100 and entry 150 is corrupt. The node stores the entries 101 to 149,
//! fails to read entry 150, and compacts its log up to there. It then lacks only entry 150, which
//! the [copy](super::copy) fetches from a peer.
//!
//! Without space for a chunk, the node keeps its log until there is space or the hold has advanced.

use skiff_core::{Index, Raft};
use skiff_transport::{FeedChunk, FeedFetch};

use super::{FeedTask, copy::FeedCopy};
use crate::context::Context;

/// After this many failed reads in a row, each further failure skips one entry more. A corrupt file
/// can have millions of entries, and at most a sixteenth as many readable ones are skipped with them.
const FAILURES_PER_STEP: u64 = 16;

#[derive(Debug, Default)]
pub(super) struct Salvage {
    task: Option<FeedTask>,
    /// The first entry of the read in flight.
    reading: Option<Index>,
    unreadable: Unreadable,
}

/// The latest run of consecutive entries that could not be read.
#[derive(Clone, Copy, Debug, Default)]
struct Unreadable {
    last: Index,
    count: u64,
}

impl Unreadable {
    /// Records a failed read that started at `first`.
    fn extend(&mut self, first: Index) {
        if first != self.last.next() {
            self.count = 0;
        }
        let step = 1 + self.count / FAILURES_PER_STEP;
        self.count += step;
        self.last = Index(first.0.saturating_add(step - 1));
    }
}

impl Salvage {
    pub(super) const fn next_task(&mut self) -> Option<FeedTask> {
        self.task.take()
    }

    /// Compacts the held entries before a corrupt one, as far as they are saved or unreadable.
    pub(super) fn compact(&self, copy: &FeedCopy, raft: &mut Raft) {
        let Some(corrupt) = raft.held_corruption() else { return };
        if copy.is_unusable() {
            return raft.release_log(corrupt);
        }
        let base = raft.base().index;
        let saved = copy.chunks().first_missing(base.next()).prev();
        let done = saved.max(self.unreadable.last).min(corrupt);
        if done > base {
            raft.release_log(done);
        }
    }

    /// Reads the start of the log, if a hold keeps it from being compacted past a corrupt entry.
    pub(super) fn start_read(&mut self, copy: &FeedCopy, raft: &Raft, cx: &Context) {
        let Some(corrupt) = raft.held_corruption() else { return };
        let first = raft.base().index.next();
        let is_saved = copy.chunks().first_missing(first) > first;
        if self.reading.is_some() || is_saved || !copy.may_store(cx) {
            return;
        }
        // A crash can leave a chunk whose entries are still in the log.
        let next_chunk = copy.chunks().next_start(first);
        let last = next_chunk.map_or(corrupt, |start| start.prev().min(corrupt));
        self.reading = Some(first);
        self.task = Some(FeedTask::Read { peer: cx.local.id(), fetch: FeedFetch { first, last } });
    }

    /// Handles the result of that read. `base` is the log's base now.
    pub(super) fn read(
        &mut self,
        chunk: Option<FeedChunk>,
        base: Index,
        copy: &mut FeedCopy,
        cx: &Context,
    ) {
        // Once the log has lost these entries, the copy may be fetching them from a peer.
        let Some(first) = self.reading.take().filter(|first| *first > base) else { return };
        match chunk {
            Some(chunk) if chunk.is_busy() => {}
            Some(chunk) if !chunk.is_refusal() => copy.store(chunk, cx),
            _ => self.unreadable.extend(first),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_unreadable_run_takes_few_reads_and_few_readable_entries() {
        for length in [1, 16, 1_000, 1_000_000] {
            let mut unreadable = Unreadable::default();
            let mut reads = 0;
            while unreadable.last.0 < length {
                unreadable.extend(unreadable.last.next());
                reads += 1;
            }
            assert!(reads < 250, "{reads} reads for {length} entries");
            assert!(unreadable.last.0 - length <= (length - 1) / 16, "{unreadable:?}");

            let elsewhere = Index(unreadable.last.0 + 2);
            unreadable.extend(elsewhere);
            assert_eq!(unreadable.last, elsewhere);
        }
    }
}
