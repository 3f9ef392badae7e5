//! What a feed needs besides the log: which entries executed no command, and the emitted items.
//!
//! A *feed* delivers the applied commands to a consumer, with the *items* that each command
//! emitted. It skips entries that executed no command, such as a retry that a client's *session*
//! recognised.
//!
//! Only `apply` knows these facts, and a restart does not apply the entries before its snapshot or
//! its *checkpoint* (the point up to which the state machine has synced its own data) again. So the
//! node stores them beside the log. The history is divided into *segments* of consecutive entries,
//! each named by its first index. A save appends the new part of a segment to the store as one
//! *frame*.
//!
//! The newest segment is in memory. It is [saved](History::save) when it is full, and before a
//! checkpoint or a snapshot lets a restart skip its entries. A restart records the later entries
//! again, in a new segment that supersedes whatever was stored for them. Each frame names the
//! entries that it covers, so lost data always shows as a gap.
//!
//! For example, a node has a checkpoint at entry 100, has stored segments that start at 2 and at
//! 130, and crashes. It applies the entries from 101 on again, into a new segment. Saving that
//! segment removes the one at 130, and the one at 2 is from then on read only up to entry 100.
//!
//! The node and each feed keep about 1 MiB of encoded items in memory, besides the items of the
//! current batch. Items count towards `checkpoint_after_bytes`, so they make a checkpoint due. They
//! also make a snapshot due: after 64 MiB of items with snapshots on demand, and otherwise after at
//! least 256 MiB. On a small volume, the snapshot comes sooner.
//!
//! If a save fails, a restart can rebuild the items only by applying their commands again. A node
//! therefore omits the checkpoint at its shutdown while items cannot be saved. For other
//! checkpoints, the rule depends on holds:
//!
//! - Without a hold, checkpoints and snapshots proceed, because they free the disk.
//! - With a hold, checkpoints wait while the disk is full, while the process has no file descriptor
//!   left, and after a failure of the store that stops the node at its next write. Once the history
//!   in memory exceeds `AWAITED_BYTES_MAX`, the checkpoint goes ahead, because it may be what frees
//!   the disk. For the same reason, a full snapshot never waits.
//!
//! After any other I/O error, the node repeats the save once. If that fails too, checkpoints
//! proceed.

mod segment;

use std::{
    collections::VecDeque,
    mem,
    sync::{Mutex, MutexGuard, PoisonError},
};

use skiff_replica::{
    Emitted, Index, InstanceId,
    core::{Entry, NodeId, Payload, Run},
    storage::{FeedStore, StoreCause, StoreError},
};

use self::segment::{Owner, Segment};

/// A segment of this size is full.
const SEGMENT_BYTES: u64 = 1 << 20;
/// While the store fails, the oldest segments beyond this size are dropped.
const UNSAVED_BYTES_MAX: u64 = 32 << 20;
/// Unsaved history up to this size may delay a checkpoint. With more, the items themselves may be
/// what fills the disk, and only a checkpoint removes them from the state machine's files.
const AWAITED_BYTES_MAX: u64 = 2 * SEGMENT_BYTES;

/// The history of one node. The state machine's task records it, feeds read it, and blocking
/// threads save it.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// Never held during I/O.
    state: Mutex<State>,
    /// Held while saving. Only its holder removes segments from memory.
    writer: Mutex<Writer>,
}

/// The part of the log that a feed can deliver.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Bounds {
    /// The lifetime of the cluster that the indexes refer to. A restore or a recovery starts a new
    /// one.
    pub(crate) instance: InstanceId,
    /// The first index in the log; zero while the node is not a running member.
    pub(crate) first: Index,
    /// The last entry whose effect is known.
    pub(crate) last: Index,
    /// The index from which compacted entries may still be copied from a peer.
    pub(crate) expected_from: Option<Index>,
}

/// The history from a requested index on.
#[derive(Debug, Default)]
pub(crate) struct Window {
    /// The last entry that the window describes, or the end of the gap.
    pub(crate) last: Index,
    /// `None` if the history of these entries is lost.
    pub(crate) segment: Option<Segment>,
}

#[derive(Debug, Default)]
struct State {
    bounds: Bounds,
    node: NodeId,
    /// The segments that are not saved completely, and the newest.
    segments: VecDeque<Segment>,
    /// Whether the history is saved at all: the node has items, sessions or feeds.
    is_needed: bool,
    /// Whether a segment is complete, or the log was compacted, since the last save.
    is_save_due: bool,
    has_save_failed: bool,
    /// Whether the last save failed for a reason that a checkpoint [can wait for](has_end).
    awaits_store: bool,
}

/// How far the oldest segment in memory has been saved.
#[derive(Debug, Default)]
struct Writer {
    /// The stored size of the oldest segment in memory, and so the offset of its next frame. Zero
    /// makes the next write create the stored segment, or replace it.
    offset: u64,
    /// The start of the log when the store was last trimmed.
    trimmed_for: Index,
    /// The last entry saved, if `offset` is not zero.
    saved: Index,
}

impl History {
    pub(crate) fn bounds(&self) -> Bounds {
        self.state().bounds
    }

    /// Makes the node save its history from now on, also after restarts.
    pub(crate) fn require(&self) {
        self.state().is_needed = true;
    }

    /// Records the start of the log, before the store drops anything below it.
    pub(crate) fn record_log(
        &self,
        instance: InstanceId,
        node: NodeId,
        first: Index,
        expected_from: Option<Index>,
    ) {
        let mut state = self.state();
        let is_compacted = state.bounds.first > Index::ZERO && state.bounds.first != first;
        state.is_save_due |= state.is_needed && is_compacted;
        state.bounds.expected_from = expected_from;
        state.bounds.instance = instance;
        state.node = node;
        state.bounds.first = first;
    }

    /// Records a state that was opened or restored, and includes the entries up to `last`.
    pub(crate) fn record_state(&self, last: Index) {
        self.state().bounds.last = last;
    }

    /// Records applied entries. Returns whether [`save`](Self::save) is due.
    ///
    /// `unexecuted` has the session entries that executed no command, such as retries, and
    /// `emitted` the items of the commands that have any. Both are in log order.
    pub(crate) fn record_batch(
        &self,
        run: &Run,
        unexecuted: &[Index],
        emitted: &[(Index, Emitted)],
    ) -> bool {
        let mut state = self.state();
        // Skip the entries that the opened or restored state already included.
        let entries = &run[run.partition_point(|entry| entry.index <= state.bounds.last)..];
        let Some(last) = entries.last() else { return false };
        // Once there are sessions, a later feed cannot tell retries apart without the history.
        state.is_needed = state.is_needed
            || entries.iter().any(|entry| matches!(entry.payload, Payload::Session(_)));
        // A command that was executed and emitted nothing needs no record. A batch of only such
        // commands is the common case, and merely moves the end of the segment.
        let is_plain = run.is_uniform() && unexecuted.is_empty() && emitted.is_empty();
        let mut emitted = emitted.iter().peekable();
        for Entry { index, payload, .. } in if is_plain { &[] } else { entries } {
            let is_executed = match payload {
                Payload::Command(_) => true,
                Payload::Session(_) => unexecuted.binary_search(index).is_err(),
                _ => false,
            };
            let items = emitted.next_if(|(at, _)| at == index);
            if !is_executed || items.is_some() {
                state.advance(*index).push(*index, items.map(|(_, items)| items.clone()));
            }
        }
        if state.bounds.last < last.index {
            state.advance(last.index);
        }
        state.is_save_due
    }

    /// The history from `index` to at most `last`, if it is in memory.
    pub(crate) fn recent(&self, index: Index, last: Index) -> Option<Window> {
        let state = self.state();
        let segment = state.segments.iter().rfind(|one| one.contains(index))?.slice(index, last);
        Some(Window { last: segment.last, segment: Some(segment) })
    }

    /// Reads the history from an index that is not [in memory](Self::recent). Blocks.
    pub(crate) fn read(&self, store: &dyn FeedStore, index: Index) -> Result<Window, StoreError> {
        let state = self.state();
        let owner = state.owner();
        let last = state.bounds.last.max(index);
        let in_memory = state.segments.iter().map(|one| one.first).find(|first| *first > index);
        drop(state);
        // The entry can only be in the last segment that starts at or before it. The start of the
        // next segment, stored or in memory, ends the window: it supersedes what follows, or ends a
        // gap.
        let (earlier, later): (Vec<_>, _) = store.list()?.into_iter().partition(|at| *at <= index);
        let last = later.into_iter().chain(in_memory).map(Index::prev).fold(last, Index::min);
        let segment = match earlier.into_iter().max() {
            Some(first) => Some(Segment::decode(first, store.read(first)?, owner)),
            None => None,
        };
        let segment = segment.filter(|segment| segment.contains(index));
        Ok(Window { last: segment.as_ref().map_or(last, |one| one.last.min(last)), segment })
    }

    /// Makes the history durable, and removes that of compacted entries. Blocks.
    ///
    /// A failure is not returned, because a checkpoint or a snapshot is what frees a full disk. The
    /// history then stays in memory for the next attempt.
    pub(crate) fn save(&self, store: &dyn FeedStore) {
        let mut writer = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        self.state().is_save_due = false;
        // Trim first, because that may free the space for the write. Its failure prevents no write.
        let trimmed = self.trim(store, &mut writer);
        let mut written = self.write(store, &mut writer);
        // No checkpoint waits for the end of an I/O error, so a transient one is retried at once.
        if written.as_ref().is_err_and(|error| !has_end(error)) {
            written = self.write(store, &mut writer);
        }
        let mut state = self.state();
        state.awaits_store = written.as_ref().is_err_and(has_end);
        let result = written.and(trimmed);
        let was_failing = mem::replace(&mut state.has_save_failed, result.is_err());
        drop(state);
        let Err(error) = result else { return };
        if !was_failing {
            tracing::warn!(target: "skiff::feed", %error,
                "cannot save the feed history; until that succeeds, a restart may leave a gap in \
                 this node's feed");
        }
        // Bound the memory while the store fails. The dropped entries become a gap, and the next
        // segment is written from its start.
        let mut state = self.state();
        while state.bytes() > UNSAVED_BYTES_MAX {
            state.segments.pop_front();
            writer.offset = 0;
        }
    }

    pub(crate) fn has_save_failed(&self) -> bool {
        self.state().has_save_failed
    }

    /// Whether a small part of the history is only in memory, until a shortage ends or until a
    /// restart replaces a failed store.
    pub(crate) fn awaits_store(&self) -> bool {
        let state = self.state();
        state.awaits_store && state.bytes() <= AWAITED_BYTES_MAX
    }

    /// Whether a save is due or has failed, and no other is running.
    pub(crate) fn awaits_save(&self) -> bool {
        let state = self.state();
        let is_due = state.is_needed && (state.is_save_due || state.has_save_failed);
        drop(state);
        is_due && self.writer.try_lock().is_ok()
    }

    /// Removes the stored segments of compacted entries. Keeps the segment of the last compacted
    /// entry, which shows whether a cursor can resume.
    fn trim(&self, store: &dyn FeedStore, writer: &mut Writer) -> Result<(), StoreError> {
        let first = self.bounds().first;
        if writer.trimmed_for != first {
            let mut stored = store.list()?;
            // A stored segment shows that an earlier run needed the history, so this one does too.
            self.state().is_needed |= !stored.is_empty();
            stored.retain(|segment| *segment < first);
            stored.sort_unstable();
            stored.pop();
            // A checkpoint must not wait for another program. The next save tries again.
            if stored.iter().any(|segment| store.is_held_open(*segment)) {
                return Ok(());
            }
            stored.into_iter().try_for_each(|segment| store.remove(segment))?;
            writer.trimmed_for = first;
        }
        Ok(())
    }

    /// Writes the segments that are in memory, oldest first, and drops each one that is complete.
    ///
    /// Further batches may be recorded meanwhile, so `state` is locked only between the calls of
    /// the store. Batches add to the back, and only the holder of `writer` removes from the front,
    /// so `segments[0]` stays the same segment across those calls. After an error, `writer` says
    /// where the next attempt continues.
    fn write(&self, store: &dyn FeedStore, writer: &mut Writer) -> Result<(), StoreError> {
        let mut state = self.state();
        let count = state.segments.len();
        // Each frame names its node and instance, so that a reader ignores frames that another one
        // left in the directory.
        let owner = state.owner();
        // Nothing is stored for a node without feeds, sessions or items. It keeps only the newest
        // segment, for a feed that may still be opened.
        if !state.is_needed {
            state.segments.drain(..count.saturating_sub(1));
            return Ok(());
        }
        drop(state);
        // Segments that begin during this save are left to the next, so that a busy node cannot
        // keep it from ending.
        for _ in 0..count {
            let first = self.state().segments[0].first;
            if writer.offset == 0 {
                self.prepare(store, first)?;
                writer.saved = first.prev();
            }
            // Copy all that follows the last saved entry, so that the lock is free during the
            // write. The copy ends where the segment does, and so at `saved` if nothing is new.
            let unsaved = self.state().segments[0].slice(writer.saved.next(), Index(u64::MAX));
            if unsaved.last > writer.saved {
                // The store writes the frame at this offset, syncs it, and returns the new size.
                match store.append(first, writer.offset, &unsaved.encode(owner)) {
                    Ok(size) => (writer.offset, writer.saved) = (size, unsaved.last),
                    Err(error) => {
                        // The next attempt normally writes at the same offset, over what this one
                        // has left. If the stored segment has disappeared, it must write the
                        // segment from its start.
                        if store.list().is_ok_and(|stored| !stored.contains(&first)) {
                            writer.offset = 0;
                        }
                        return Err(error);
                    }
                }
            }
            // The newest segment stays in memory, because it still grows. So does one that grew
            // during the write, and has an unsaved end.
            let segments = &mut self.state().segments;
            if segments.len() > 1 && segments[0].last == writer.saved {
                segments.pop_front();
                writer.offset = 0;
            } else {
                // The stored size includes each frame's header and padding. Count those, or a
                // segment of many small frames would grow on disk without becoming full, and `trim`
                // never removes the newest segment.
                segments[0].bytes = segments[0].bytes.max(writer.offset);
            }
        }
        Ok(())
    }

    /// Prepares the first write of the segment that starts at `first`.
    ///
    /// Removes the stored segments that start later. They date from before a restart, and would
    /// hide the new segment's entries.
    ///
    /// Consecutive entries that executed no command are recorded as one *run*. If the segment
    /// begins in the middle of a run, this copies the run's start from the previous segment, which
    /// may be trimmed later. A feed needs that start to tell that a consumer whose position was
    /// compacted has missed no command.
    fn prepare(&self, store: &dyn FeedStore, first: Index) -> Result<(), StoreError> {
        let mut superseded = store.list()?.into_iter().filter(|segment| *segment > first);
        superseded.try_for_each(|segment| store.remove(segment))?;
        let starts_empty = self.state().segments[0].empty_since(first).is_some();
        if starts_empty
            && let Ok(Window { segment: Some(previous), .. }) = self.read(store, first.prev())
            && let Some(from) = previous.empty_since(first.prev())
        {
            self.state().segments[0].extend_first_run(from);
        }
        Ok(())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether a checkpoint can wait for the end of this error. Space and descriptors return, other
/// programs close their files, and a failed store stops the node. Any other error could last while
/// the log grows without a limit.
const fn has_end(error: &StoreError) -> bool {
    use StoreCause::{
        Corrupt, Failed, FilesGone, HeldOpen, NoDescriptors, NoSpace, Poisoned, Unavailable,
    };
    match error.classify() {
        NoSpace | NoDescriptors | HeldOpen | Poisoned => true,
        FilesGone | Unavailable | Corrupt | Failed => false,
    }
}

impl State {
    const fn owner(&self) -> Owner {
        Owner { instance: self.bounds.instance, node: self.node }
    }

    fn bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.bytes).sum()
    }

    /// Extends the history to `index`, and returns the segment that ends there.
    fn advance(&mut self, index: Index) -> &mut Segment {
        let last = mem::replace(&mut self.bounds.last, index);
        // A segment covers consecutive entries, so a restore that skips some starts a new one too.
        if self.segments.back().is_none_or(|one| one.last != last || one.bytes >= SEGMENT_BYTES) {
            self.is_save_due |= !self.segments.is_empty();
            self.segments.push_back(Segment::new(last.next()));
        }
        let segment = self.segments.back_mut().expect("one was just added if there was none");
        segment.last = index;
        segment
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use skiff_replica::{LogTime, Term};

    use super::*;

    /// Stores nothing, and fails to append if it is full.
    struct Sink {
        is_full: bool,
    }

    impl FeedStore for Sink {
        fn list(&self) -> Result<Vec<Index>, StoreError> {
            Ok(Vec::new())
        }

        fn read(&self, _: Index) -> Result<Vec<Bytes>, StoreError> {
            Ok(Vec::new())
        }

        fn append(&self, _: Index, offset: u64, frame: &[u8]) -> Result<u64, StoreError> {
            let size = (!self.is_full).then_some(offset + frame.len() as u64);
            size.ok_or_else(|| StoreError::Full { path: "".into() })
        }

        fn remove(&self, _: Index) -> Result<(), StoreError> {
            Ok(())
        }
    }

    /// Lists segments, of which another program may hold one open.
    struct Scanned {
        segments: Mutex<Vec<Index>>,
        held: Option<Index>,
    }

    impl FeedStore for Scanned {
        fn list(&self) -> Result<Vec<Index>, StoreError> {
            Ok(self.segments.lock().unwrap().clone())
        }

        fn read(&self, _: Index) -> Result<Vec<Bytes>, StoreError> {
            Ok(Vec::new())
        }

        fn append(&self, _: Index, offset: u64, frame: &[u8]) -> Result<u64, StoreError> {
            Ok(offset + frame.len() as u64)
        }

        fn remove(&self, segment: Index) -> Result<(), StoreError> {
            assert!(!self.is_held_open(segment), "this removal would wait for seconds");
            self.segments.lock().unwrap().retain(|other| *other != segment);
            Ok(())
        }

        fn is_held_open(&self, segment: Index) -> bool {
            self.held == Some(segment)
        }
    }

    #[test]
    fn a_held_segment_fails_no_save_and_goes_once_it_is_closed() {
        let segments = Mutex::new(vec![Index(1), Index(10), Index(20)]);
        let mut store = Scanned { segments, held: Some(Index(10)) };
        let history = History::default();
        history.state().bounds.first = Index(25);
        history.save(&store);
        assert!(!history.has_save_failed());

        store.held = None;
        history.save(&store);
        assert_eq!(store.list().unwrap(), [Index(20)]);
    }

    #[test]
    fn memory_is_bounded_also_while_the_store_fails() {
        let items = Emitted(vec![0; 300 << 10].into());
        for (is_full, bound) in [(false, SEGMENT_BYTES), (true, UNSAVED_BYTES_MAX)] {
            let history = History::default();
            let store = Sink { is_full };
            history.require();
            for index in (1..200).map(Index) {
                let payload = Payload::Command(Bytes::new());
                let entry = Entry { term: Term(1), index, time: LogTime(0), payload };
                if history.record_batch(&vec![entry].into(), &[], &[(index, items.clone())]) {
                    history.save(&store);
                }
                assert!(history.state().bytes() <= bound + SEGMENT_BYTES);
            }
            assert_eq!(history.recent(Index(150), Index(150)).is_some(), is_full);
            assert!(history.read(&store, Index(1)).unwrap().segment.is_none());
        }
    }
}
