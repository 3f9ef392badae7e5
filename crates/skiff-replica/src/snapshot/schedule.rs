//! Decides when a member takes a snapshot, and how much log it keeps.
//!
//! The configured policy counts entries and their bytes. The disk can fill sooner, because each
//! write is rounded up to whole pages. That *padding* is counted separately, and also makes a
//! snapshot due. A *stub* is a snapshot without content, which stands for a durable state machine's
//! own files. [`space_policy`] has the limits that depend on the free space.

use skiff_core::{Index, Instant, Position, Run};
use skiff_storage::SnapshotInfo;

use crate::{
    context::Context,
    local::Local,
    log_io::{Space, space_policy},
    types::GENESIS,
};

/// The delay after a failed snapshot doubles at most this often.
const DOUBLINGS_MAX: u32 = 6;
/// After a snapshot that is meant to free space, the trailing window keeps at most this fraction of
/// the entries since the previous one.
const WINDOW_DIVISOR: u64 = 4;

#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// The newest durable snapshot. It counts as a stub as soon as one may overwrite it.
    newest: SnapshotInfo,
    /// The size of the last full snapshot.
    full_size: u64,
    /// Whether the snapshot in progress is a stub.
    is_stubbing: bool,
    /// Snapshots are full, and cost as much, even if they are on demand.
    are_stubs_suspended: bool,
    /// The snapshot in progress.
    in_progress: Option<InProgress>,
    /// The size of the entries submitted since the newest snapshot, and their padding in the log.
    bytes: u64,
    padding: u64,
    /// The store shares its space with other logs, and wants some of it back.
    is_trim_wanted: bool,
    /// After a failure, only a requested snapshot starts before this instant.
    retry_at: Option<Instant>,
    /// The number of snapshots that have failed in a row.
    failures: u32,
    /// While the disk is full: the last attempt to reclaim space.
    reclaimed: Option<Attempt>,
}

/// A snapshot that is being taken.
#[derive(Clone, Copy, Debug)]
struct InProgress {
    /// The last entry that it covers.
    position: Position,
    /// The value of `Schedule::bytes` at its start.
    bytes: u64,
}

/// An attempt to reclaim space by a snapshot. Before the first, the newest snapshot counts as one.
#[derive(Clone, Copy, Debug)]
struct Attempt {
    /// The last index that the snapshot covers.
    index: Index,
    /// When the attempt started. Before the first, when the lack of space was noticed.
    at: Instant,
}

impl Schedule {
    pub(super) fn new(newest: SnapshotInfo) -> Self {
        Self { full_size: newest.size, newest, ..Self::default() }
    }

    pub(super) const fn newest(&self) -> &SnapshotInfo {
        &self.newest
    }

    pub(super) fn in_progress(&self) -> Option<Position> {
        self.in_progress.map(|snapshot| snapshot.position)
    }

    pub(super) const fn count_entries(&mut self, entries: &Run) {
        self.bytes += entries.size() as u64;
    }

    pub(super) const fn count_padding(&mut self, bytes: u64) {
        self.padding += bytes;
    }

    pub(super) fn want_trim(&mut self, local: &Local) {
        self.is_trim_wanted = true;
        // After the many failures on a full volume, the delay would let the logs fill it again.
        let latest = local.now.after(local.timeouts.election);
        self.retry_at = self.retry_at.map(|at| at.min(latest));
    }

    pub(super) const fn restored(&mut self) {
        self.bytes = 0;
    }

    pub(super) const fn set_stubs_suspended(&mut self, are_suspended: bool) {
        self.are_stubs_suspended = are_suspended;
    }

    /// Whether a snapshot that is due is a stub.
    pub(super) const fn uses_stubs(&self, local: &Local) -> bool {
        local.settings.snapshots_on_demand && !self.are_stubs_suspended
    }

    /// Ends the delay after a failure.
    pub(super) const fn retry_now(&mut self) {
        self.retry_at = None;
    }

    /// Whether the log up to `submitted` has grown enough to justify a snapshot.
    pub(super) fn is_due(&self, submitted: Index, cx: &Context) -> bool {
        let count = self.entries_until(submitted);
        let is_wasteful = is_automatic(&cx.local) && self.is_wasteful(cx);
        // A snapshot rewrites the whole state, so a larger state needs more log to justify one. A
        // stub writes nothing.
        let cost = if self.uses_stubs(&cx.local) { 0 } else { self.newest.size };
        let free = cx.space().room().map_or(0, |room| room.free);
        let cost = space_policy::log_per_snapshot(cost, count, self.bytes, free);
        count > 0 && (is_wasteful || cx.local.settings.snapshots.is_due(count, self.bytes, cost))
    }

    /// Whether the store has a full snapshot that a stub would free.
    pub(super) fn has_full_copy(&self, local: &Local) -> bool {
        let is_initial = self.newest.meta.position == GENESIS;
        self.newest.size > if is_initial { local.settings.genesis_bytes as u64 } else { 0 }
    }

    pub(super) const fn has_failed(&self) -> bool {
        self.failures > 0
    }

    pub(super) const fn is_stubbing(&self) -> bool {
        self.is_stubbing
    }

    pub(super) fn stub_started(&mut self, position: Position, now: Instant) {
        self.started(position, true, now);
        self.newest.meta = self.newest.meta.to_stub();
        self.is_stubbing = true;
    }

    /// Deleted data leaves the disk only through a snapshot, so a full node tries one at intervals
    /// while it applies entries, regardless of earlier failures.
    pub(super) fn should_reclaim_space(&mut self, submitted: Index, cx: &Context) -> bool {
        if !cx.space().is_low() || !is_automatic(&cx.local) {
            self.reclaimed = None;
            return false;
        }
        let now = cx.local.now;
        let initial = Attempt { index: self.newest.meta.position.index, at: now };
        let Attempt { index, at } = *self.reclaimed.get_or_insert(initial);
        let is_due = now.since(at) >= cx.local.timeouts.snapshot_retry
            && submitted > index
            && self.in_progress.is_none();
        self.retry_at.take_if(|_| is_due);
        is_due
    }

    /// Only a requested snapshot ignores the delay after a failure.
    pub(super) fn may_start(&self, is_requested: bool, now: Instant) -> bool {
        self.in_progress.is_none() && (is_requested || self.retry_at.is_none_or(|at| at <= now))
    }

    /// Whether the next snapshot can be expected to fit on the disk.
    pub(super) fn can_store(&self, space: &Space) -> bool {
        self.failures == 0 && space.fits_snapshot(self.full_size.saturating_add(self.bytes))
    }

    pub(super) fn started(&mut self, position: Position, is_stored: bool, now: Instant) {
        self.in_progress = Some(InProgress { position, bytes: self.bytes });
        self.is_stubbing = false;
        if is_stored {
            self.reclaimed = self.reclaimed.map(|_| Attempt { index: position.index, at: now });
        }
    }

    /// Ends the snapshot in progress, and returns the size of the entries that it covers.
    pub(super) fn finish(&mut self, position: Position) -> Option<u64> {
        self.in_progress
            .take_if(|snapshot| snapshot.position == position)
            .map(|snapshot| snapshot.bytes)
    }

    /// Returns the number of entries that the log should keep before the new snapshot.
    pub(super) fn succeeded(&mut self, info: SnapshotInfo, bytes: u64, cx: &Context) -> u64 {
        // The trailing window is measured in entries, so it could keep all the padding.
        let mut keep = cx.local.settings.core.keep_entries;
        if self.is_wasteful(cx) || cx.space().is_low() {
            keep = keep.min(self.entries_until(info.meta.position.index) / WINDOW_DIVISOR);
        }
        self.bytes = self.bytes.saturating_sub(bytes);
        self.padding = 0;
        self.retry_at = None;
        self.failures = 0;
        self.is_trim_wanted = false;
        self.stored(info);
        keep
    }

    pub(super) fn failed(&mut self, local: &Local) {
        let delay = local.timeouts.snapshot_retry << self.failures.min(DOUBLINGS_MAX);
        self.retry_at = Some(local.now.after(delay));
        self.failures = self.failures.saturating_add(1);
    }

    /// Records a durable snapshot. It may replace one at the same position.
    pub(super) fn stored(&mut self, info: SnapshotInfo) {
        if info.meta.position.index >= self.newest.meta.position.index {
            if !info.meta.is_stub() {
                self.full_size = info.size;
            }
            self.newest = info;
        }
    }

    /// The most log to retain for slow members, in bytes.
    pub(super) fn retained_log_limit(&self, cx: &Context) -> u64 {
        let configured = cx.local.settings.retained_log_bytes;
        space_policy::retained_log_limit(configured, self.full_size, cx.space().available())
    }

    const fn entries_until(&self, index: Index) -> u64 {
        index.0.saturating_sub(self.newest.meta.position.index.0)
    }

    /// Whether the log should be compacted early: it has too much padding, or its host wants space
    /// back and the log has outgrown the snapshot.
    fn is_wasteful(&self, cx: &Context) -> bool {
        let uses_stubs = self.uses_stubs(&cx.local);
        let available = cx.space().available();
        let limit = space_policy::padding_limit(uses_stubs, self.newest.size, available);
        self.padding > limit || (self.is_trim_wanted && self.bytes >= self.newest.size)
    }
}

fn is_automatic(local: &Local) -> bool {
    local.settings.snapshots.entries.or(local.settings.snapshots.bytes).is_some()
}

#[cfg(test)]
mod tests {
    use skiff_storage::DiskSpace;

    use super::*;
    use crate::testing::{context, snapshot};

    #[test]
    fn the_retained_log_is_limited_by_snapshot_size_and_free_space() {
        let mut cx = context();
        let limit = |size, cx: &Context| Schedule::new(snapshot(5, size)).retained_log_limit(cx);
        assert_eq!((limit(1, &cx), limit(1 << 30, &cx)), (128 << 20, 2 << 30));
        let room =
            DiskSpace { path: "d".into(), free: 6 << 20, own: 0, total: 1 << 30, step: 1, log: 0 };
        cx.log.space_measured(Some(room), 0, &mut cx.local);
        assert_eq!(limit(1 << 30, &cx), 3 << 20);
    }
}
