//! The log's bounds, terms, durable and commit indexes, and a cache of recent entries.
//!
//! ```text
//! base ... | applied ... committed ... verified ... last
//!          |        durable ... stored ... last
//! ```
//!
//! `stored` is the last index sent to the log store, `durable` the last one it has confirmed. If
//! entries are truncated and appended again while a write is outstanding, that write does not make
//! them durable, even if their terms and indexes are the same.

use alloc::vec::Vec;

use crate::{
    config::Recovered,
    entry::Entry,
    error::StartError,
    log_size::LogSize,
    output::Write,
    run::Run,
    run_queue::RunQueue,
    term_history::TermHistory,
    types::{HardState, Index, LogTime, Position, Term, WriteId},
};

/// Released entries stay cached up to this many bytes, for the next leader's slower peers.
const RELEASED_BYTES: usize = 256 << 10;

#[derive(Clone, Debug, Default)]
pub(crate) struct Log {
    /// The position before the first entry.
    pub(crate) base: Position,
    /// The position of the last entry; `base` if the log is empty.
    pub(crate) last: Position,
    pub(crate) last_time: LogTime,
    pub(crate) terms: TermHistory,
    /// The most recent entries, contiguous up to `last`.
    cache: RunQueue,
    pub(crate) cache_limit: usize,
    /// Bytes of the cached entries after `committed`.
    pub(crate) uncommitted_bytes: usize,
    /// The size of all entries that have left `uncommitted_bytes` by being committed.
    pub(crate) committed_bytes: u64,
    pub(crate) durable: Index,
    pub(crate) committed: Index,
    pub(crate) stored: Index,
    pub(crate) trims: Trims,
    pub(crate) outstanding: Option<PendingWrite>,
    size: LogSize,
}

/// Removals that the next write performs before it appends. See [`Write`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Trims {
    begin_after: Option<Position>,
    compact_to: Option<Position>,
    truncate_from: Option<Index>,
}

#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct PendingWrite {
    trims: Trims,
    /// The store's last index after `trims`, before the new entries.
    kept: Index,
    /// The last entry of the write that is still in the log.
    pub(crate) last: Index,
}

impl Log {
    pub(crate) fn new(recovered: &Recovered, cache_limit: usize) -> Result<Self, StartError> {
        check(recovered)?;
        let Recovered { base, last, last_time, applied, begin_anew, .. } = *recovered;
        let mut terms = TermHistory::up_to(base.index, &recovered.past);
        recovered.terms.iter().for_each(|(first, term)| terms.record(*first, *term));
        Ok(Self {
            base,
            last,
            last_time,
            terms,
            cache_limit,
            durable: last.index,
            committed: applied,
            stored: last.index,
            trims: Trims { begin_after: begin_anew.then_some(base), ..Trims::default() },
            ..Self::default()
        })
    }

    /// The first cached index, or the index after `last` if the cache is empty.
    pub(crate) fn cached_from(&self) -> Index {
        self.cache.first().map_or_else(|| self.last.index.next(), |entry| entry.index)
    }

    /// The term at `index`; `None` outside `base..=last`.
    pub(crate) fn term_at(&self, index: Index) -> Option<Term> {
        if index < self.base.index { None } else { self.historic_term_at(index) }
    }

    /// Like [`term_at`](Self::term_at), but includes the known terms of compacted entries.
    pub(crate) fn historic_term_at(&self, index: Index) -> Option<Term> {
        if index == self.base.index {
            return Some(self.base.term);
        }
        if index <= self.last.index { self.terms.at(index) } else { None }
    }

    pub(crate) fn position_at(&self, index: Index) -> Option<Position> {
        self.term_at(index).map(|term| Position { term, index })
    }

    /// The AppendEntries consistency check (dissertation 3.5). A committed index always passes,
    /// because every leader has the same entry there (Leader Completeness, 3.6.3).
    pub(crate) fn contains(&self, position: Position) -> bool {
        position.index <= self.committed || self.term_at(position.index) == Some(position.term)
    }

    /// Whether a different entry is committed at this index.
    pub(crate) fn conflicts_with_committed(&self, position: Position) -> bool {
        position.index <= self.committed
            && self.term_at(position.index).is_some_and(|term| term != position.term)
    }

    /// The last position at which this log can match a log that contains `position`: neither its
    /// index nor its term is greater. Never before `base`.
    pub(crate) fn last_possible_match(&self, position: Position) -> Position {
        let end = self.terms.first_above(position.term).map_or(self.last.index, Index::prev);
        self.position_at(end.min(position.index)).unwrap_or(self.base)
    }

    pub(crate) fn append(&mut self, entry: Entry) {
        self.account(core::slice::from_ref(&entry), entry.size());
        self.cache.push(entry);
    }

    /// Appends a [uniform](Run::is_uniform) run.
    pub(crate) fn append_run(&mut self, run: Run) {
        self.account(&run, run.size());
        self.cache.push_run(run);
    }

    /// Extends the log by entries of one term, of `size` bytes in all.
    fn account(&mut self, entries: &[Entry], size: usize) {
        let (Some(first), Some(entry)) = (entries.first(), entries.last()) else { return };
        debug_assert!(first.index == self.last.index.next(), "an entry must follow the last");
        self.terms.record(first.index, first.term);
        self.last = entry.position();
        // Not the maximum of both: `last_time` may belong to a truncated entry.
        self.last_time = entry.time;
        self.uncommitted_bytes += size;
        self.size.add_all(entries, size);
    }

    /// Removes the entries from `from` on. None of them may be committed.
    pub(crate) fn truncate(&mut self, from: Index) {
        debug_assert!(from > self.committed, "committed entries are never truncated");
        let keep = from.prev();
        let bytes = self.cache.truncate(from);
        self.uncommitted_bytes = self.uncommitted_bytes.saturating_sub(bytes);
        self.last = self.position_at(keep).unwrap_or(self.last);
        self.terms.truncate(from);
        self.size.truncate(from);
        // The entries that replace these are not durable until they are written themselves.
        self.durable = self.durable.min(keep);
        if self.stored > keep {
            self.stored = keep;
            self.trims.truncate_from = earlier(self.trims.truncate_from, Some(from));
        }
        if let Some(write) = &mut self.outstanding {
            // The write in flight holds the old entries, so it must not count for their
            // replacements.
            write.last = write.last.min(keep);
        }
    }

    pub(crate) fn has_unwritten(&self) -> bool {
        self.trims != Trims::default() || self.stored < self.last.index
    }

    /// Builds write `id`, with up to `bytes_max` bytes of entries or one larger entry. No write may
    /// be outstanding.
    ///
    /// On a full disk, a pending compaction or reset is written without entries. The store refuses
    /// a write as a whole, so entries that do not fit would keep it from freeing their space.
    pub(crate) fn next_write(
        &mut self,
        id: WriteId,
        hard_state: HardState,
        bytes_max: usize,
        is_full: bool,
    ) -> (Write, Run) {
        let frees_space = self.trims.compact_to.is_some() || self.trims.begin_after.is_some();
        let end = if is_full && frees_space { self.stored } else { self.last.index };
        let entries = self.cached(self.stored.next(), end.next(), bytes_max);
        let last = entries.last().map_or(self.stored, |entry| entry.index);
        let trims = core::mem::take(&mut self.trims);
        let kept = self.stored;
        self.outstanding = Some(PendingWrite { trims, kept, last });
        self.stored = last;
        let Trims { begin_after, compact_to, truncate_from } = trims;
        (
            Write { id, hard_state, begin_after, compact_to, truncate_from, entries: Vec::new() },
            entries,
        )
    }

    pub(crate) fn persisted(&mut self) {
        if let Some(write) = self.outstanding.take() {
            self.durable = self.durable.max(write.last);
            self.evict();
        }
    }

    /// Requeues the content of the outstanding write, which the store rejected as a whole.
    pub(crate) fn refused(&mut self) {
        let Some(PendingWrite { trims, kept, .. }) = self.outstanding.take() else { return };
        if self.trims.begin_after.is_some() {
            return; // A later log reset supersedes the whole write.
        }
        self.stored = self.stored.min(kept);
        self.trims = Trims {
            begin_after: trims.begin_after,
            // A newer compaction covers the older one.
            compact_to: self.trims.compact_to.or(trims.compact_to),
            truncate_from: earlier(self.trims.truncate_from, trims.truncate_from),
        };
    }

    /// Advances the commit index to `index`, or to the end of the log if that is lower.
    pub(crate) fn commit(&mut self, index: Index) {
        let index = index.min(self.last.index);
        if index <= self.committed {
            return;
        }
        // Recovered entries are not cached and were never counted.
        let freed = self.cache.size_of(self.committed.next()..index.next());
        self.uncommitted_bytes = self.uncommitted_bytes.saturating_sub(freed);
        self.committed_bytes += freed as u64;
        self.committed = index;
        self.evict();
    }

    /// The cached entries in `from..to`, up to `bytes_max` bytes or one larger entry. Empty if
    /// `from` is not cached.
    pub(crate) fn cached(&mut self, from: Index, to: Index, bytes_max: usize) -> Run {
        if from < self.cached_from() { Run::default() } else { self.cache.get(from..to, bytes_max) }
    }

    /// Evicts the entries up to `index`, which neither the state machine nor a peer still needs.
    pub(crate) fn release(&mut self, index: Index) {
        self.evict_to(RELEASED_BYTES, index);
    }

    fn evict(&mut self) {
        self.evict_to(self.cache_limit, self.last.index);
    }

    /// Shrinks the cache to `limit` bytes. Only durable, committed entries up to `last` are evicted.
    pub(crate) fn evict_to(&mut self, limit: usize, last: Index) {
        self.cache.discard(self.durable.min(self.committed).min(last), limit);
    }

    /// Whether no log reset is queued or being written.
    pub(crate) fn is_reset_durable(&self) -> bool {
        let outstanding = self.outstanding.and_then(|write| write.trims.begin_after);
        self.trims.begin_after.or(outstanding).is_none()
    }

    /// Discards all entries and restarts the log after the durable snapshot at `position`.
    pub(crate) fn begin_after(
        &mut self,
        position: Position,
        time: LogTime,
        terms: &[(Index, Term)],
    ) {
        if let Some(write) = &mut self.outstanding {
            write.last = write.last.min(position.index);
        }
        *self = Self {
            base: position,
            last: position,
            last_time: time,
            terms: TermHistory::up_to(position.index, terms),
            cache_limit: self.cache_limit,
            durable: position.index,
            committed: self.committed.max(position.index),
            stored: position.index,
            trims: Trims { begin_after: Some(position), ..Trims::default() },
            outstanding: self.outstanding,
            ..Self::default()
        };
    }

    /// Discards the entries up to `index`, which must be applied and durable.
    pub(crate) fn compact(&mut self, index: Index) {
        let Some(base) = self.position_at(index) else { return };
        self.base = base;
        self.terms.compact(index);
        self.cache.discard(index, 0);
        self.size.compact(index);
        self.trims.compact_to = Some(base);
    }

    /// The first index of each known term up to `index`.
    pub(crate) fn terms_to(&self, index: Index) -> Vec<(Index, Term)> {
        TermHistory::up_to(index, &self.terms.runs).runs
    }

    /// The index after which the log holds at most `entries` entries and `bytes` bytes.
    pub(crate) fn window_start(&self, entries: u64, bytes: usize) -> Index {
        Index(self.last.index.0.saturating_sub(entries)).max(self.size.start_of(bytes))
    }
}

fn earlier(one: Option<Index>, other: Option<Index>) -> Option<Index> {
    one.into_iter().chain(other).min()
}

/// Checks that the recovered state describes a valid log.
fn check(recovered: &Recovered) -> Result<(), StartError> {
    let Recovered { base, last, terms, applied, hard_state, .. } = recovered;
    let must = |holds, broken| {
        if holds { Ok(()) } else { Err(StartError::Inconsistent(broken)) }
    };
    let ascend = terms.is_sorted_by(|one, next| one.0 < next.0 && one.1 < next.1);
    let inside = terms
        .iter()
        .all(|(first, term)| (base.index < *first && *first <= last.index) && *term >= base.term);
    let begin = terms.first().map_or(last.index, |run| run.0.prev());
    let end = terms.last().map_or(base.term, |run| run.1);
    must(last.index >= base.index, "its last index is below its base index")?;
    must(ascend && inside, "its terms are out of order")?;
    must(begin == base.index && end == last.term, "its terms do not cover all entries")?;
    must(hard_state.term >= last.term, "the current term is below that of the last entry")?;
    if *applied > last.index {
        return Err(StartError::AppliedBeyondLog { applied: *applied, last: last.index });
    }
    if *applied < base.index {
        return Err(StartError::AppliedBeforeLog { applied: *applied, base: base.index });
    }
    Ok(())
}
