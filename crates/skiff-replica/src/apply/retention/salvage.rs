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

use skiff_core::{Index, Instant, Raft};
use skiff_transport::{FeedChunk, FeedFetch};

use super::{FeedTask, copy::FeedCopy};
use crate::context::Context;

/// After this many failed reads in a row, each further failure skips one entry more. A corrupt file
/// can have millions of entries, and at most a sixteenth as many readable ones are skipped with them.
const FAILURES_PER_STEP: u64 = 16;
/// An I/O error may pass, so it counts as corruption only after this many delayed attempts.
const RETRIES_MAX: u32 = 10;

#[derive(Debug, Default)]
pub(super) struct Salvage {
    task: Option<FeedTask>,
    reading: Option<FeedFetch>,
    /// No read starts before this time.
    retry_at: Instant,
    /// The reads in a row that have failed with an I/O error.
    errors: u32,
    unreadable: Unreadable,
}

/// The latest run of consecutive entries that could not be read.
#[derive(Clone, Copy, Debug, Default)]
struct Unreadable {
    last: Index,
    count: u64,
}

impl Unreadable {
    /// Records that a read has failed at its first entry.
    fn extend(&mut self, FeedFetch { first, last }: FeedFetch) {
        if first != self.last.next() {
            self.count = 0;
        }
        let step = 1 + self.count / FAILURES_PER_STEP;
        self.count += step;
        self.last = Index(first.0.saturating_add(step - 1)).min(last);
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
        // A node without space reads too, because an unreadable entry needs none.
        if self.reading.is_some() || is_saved || copy.is_writing() || cx.local.now < self.retry_at {
            return;
        }
        // A crash can leave a chunk whose entries are still in the log.
        let next_chunk = copy.chunks().next_start(first);
        let last = next_chunk.map_or(corrupt, |start| start.prev().min(corrupt));
        let fetch = FeedFetch { first, last };
        self.reading = Some(fetch);
        self.task = Some(FeedTask::Read { peer: cx.local.id(), fetch });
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
        let Some(fetch) = self.reading.take().filter(|fetch| fetch.first > base) else { return };
        let later = cx.local.now.after(cx.local.timeouts.snapshot_retry);
        let Some(chunk) = chunk else {
            self.errors = self.errors.saturating_add(1);
            self.retry_at = later;
            if self.errors > RETRIES_MAX {
                self.unreadable.extend(fetch);
            }
            return;
        };
        if chunk.is_busy() {
            return;
        }
        self.errors = 0;
        if chunk.is_refusal() {
            self.unreadable.extend(fetch);
        } else if copy.may_store(cx) {
            copy.store(chunk, cx);
        } else {
            self.retry_at = later;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::context;

    const fn from(first: Index) -> FeedFetch {
        FeedFetch { first, last: Index(u64::MAX) }
    }

    #[test]
    fn an_io_error_skips_an_entry_only_after_delayed_retries() {
        let cx = &context();
        let mut salvage = Salvage::default();
        for attempt in 0..=RETRIES_MAX {
            assert_eq!(salvage.unreadable.last, Index::ZERO, "attempt {attempt}");
            salvage.reading = Some(from(Index(5)));
            salvage.read(None, Index(4), &mut FeedCopy::default(), cx);
            assert!(salvage.retry_at > cx.local.now);
        }
        assert_eq!(salvage.unreadable.last, Index(5));
    }

    #[test]
    fn a_long_unreadable_run_takes_few_reads_and_few_readable_entries() {
        for length in [1, 16, 1_000, 1_000_000] {
            let mut unreadable = Unreadable::default();
            let mut reads = 0;
            while unreadable.last.0 < length {
                unreadable.extend(from(unreadable.last.next()));
                reads += 1;
            }
            assert!(reads < 250, "{reads} reads for {length} entries");
            assert!(unreadable.last.0 - length <= (length - 1) / 16, "{unreadable:?}");

            let elsewhere = Index(unreadable.last.0 + 2);
            unreadable.extend(from(elsewhere));
            assert_eq!(unreadable.last, elsewhere);
        }
    }
}
