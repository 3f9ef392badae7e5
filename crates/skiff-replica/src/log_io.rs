//! Tracks the log's reads and writes in flight, its free space, its growth and its latency.

mod lag;
mod latency;
mod space;
pub(crate) mod space_policy;

use std::collections::{BTreeMap, BTreeSet};

use skiff_core::{Entry, Index, Instant, LoadId, Position, Run, Write, WriteId};
use skiff_storage::{DiskSpace, StoreCause, StoreReserve};

pub(crate) use self::{
    lag::Growth,
    latency::{Latency, write_limit},
    space::{Space, WriteRefusal},
};
use crate::{error::ReplicaError, event::Event, local::Local, status::RefusalCause};

#[derive(Debug)]
pub(crate) struct LogIo {
    /// The first index of each of the core's reads in flight.
    reads: BTreeMap<LoadId, Index>,
    /// The first index of each read that failed and has not succeeded since.
    failed_reads: BTreeSet<Index>,
    space: Space,
    growth: Growth,
    latency: Latency,
    /// The host has reported that the disk does not complete writes.
    is_hung: bool,
    /// The last failed write.
    failure: Option<WriteFailure>,
}

#[derive(Debug)]
struct WriteFailure {
    cause: StoreCause,
    reason: String,
}

impl LogIo {
    pub(crate) fn new(last: Index) -> Self {
        Self {
            reads: BTreeMap::new(),
            failed_reads: BTreeSet::new(),
            space: Space::default(),
            growth: Growth::new(last),
            latency: Latency::default(),
            is_hung: false,
            failure: None,
        }
    }

    pub(crate) const fn space(&self) -> &Space {
        &self.space
    }

    pub(crate) const fn growth(&self) -> &Growth {
        &self.growth
    }

    /// An upper bound on the size of the entries after `index` that were added since the start.
    pub(crate) fn bytes_after(&self, index: Index) -> u64 {
        self.growth.lag(index).map_or(0, |lag| lag.bytes) + self.space.unsubmitted()
    }

    pub(crate) const fn latency(&self) -> &Latency {
        &self.latency
    }

    pub(crate) const fn is_hung(&self) -> bool {
        self.is_hung
    }

    pub(crate) const fn set_hung(&mut self, is_hung: bool) {
        self.is_hung = is_hung;
    }

    /// This node transfers leadership because its disk is slow.
    pub(crate) fn set_outrun(&mut self) {
        self.latency.set_outrun();
    }

    /// Whether the disk is full or hangs, so that this node should not lead.
    pub(crate) fn cannot_append(&self) -> bool {
        self.is_hung || self.space.is_full()
    }

    pub(crate) fn set_oldest_hold(&mut self, name: &str, bytes: u64) {
        self.space.set_oldest_hold(name, bytes);
    }

    pub(crate) fn clear_oldest_hold(&mut self) {
        self.space.clear_oldest_hold();
    }

    /// The leader appended a command of this size.
    pub(crate) const fn appended(&mut self, size: usize) {
        self.space.append(size);
    }

    /// Records a write to a log that ends at `last`. Returns the bytes of padding that it takes.
    pub(crate) fn write_started(
        &mut self,
        write: &Write,
        entries: &Run,
        last: Position,
        now: Instant,
    ) -> u64 {
        self.growth.record(write, entries, now);
        self.latency.write_started(now);
        self.space.submit(entries.size() as u64, entries.last().map(Entry::position) == Some(last))
    }

    pub(crate) fn write_done(&mut self, local: &mut Local) {
        self.latency.write_done(local.now, write_limit(local));
        self.space.written().into_iter().for_each(|event| local.emit(event));
    }

    pub(crate) fn write_failed(&mut self, cause: StoreCause, reason: String) {
        self.failure = Some(WriteFailure { cause, reason });
    }

    /// The core will retry a failed write. Returns an event for the first failure in a row.
    pub(crate) fn write_refused(&mut self, write: WriteId) -> Option<Event> {
        let failure = self.failure.as_ref()?;
        let reason = failure.reason.clone();
        let cause = match failure.cause {
            StoreCause::NoSpace => RefusalCause::NoSpace,
            StoreCause::NoDescriptors => RefusalCause::NoDescriptors,
            StoreCause::FilesGone => RefusalCause::FilesGone,
            StoreCause::HeldOpen | StoreCause::Unavailable => RefusalCause::StoreBusy,
            // These stop the node, and so never lead to a retry.
            StoreCause::Corrupt | StoreCause::Poisoned | StoreCause::Failed => {
                RefusalCause::StoreBusy
            }
        };
        self.space.refuse(cause, reason.clone()).then_some(Event::WriteRefused { write, reason })
    }

    /// The error to stop with after a write failed permanently.
    pub(crate) fn fatal_error(&mut self) -> ReplicaError {
        let reason = self.failure.take().map(|failure| failure.reason);
        store_failed(reason.unwrap_or_else(|| "no reason was given".to_owned()))
    }

    pub(crate) fn read_started(&mut self, load: LoadId, from: Index) {
        self.reads.insert(load, from);
    }

    /// Ends one of the core's reads, and returns its first index.
    pub(crate) fn read_done(&mut self, load: LoadId) -> Option<Index> {
        self.reads.remove(&load)
    }

    /// Records the result of a read. Returns whether it has now failed twice in a row, which counts
    /// as corruption.
    pub(crate) fn is_unreadable(&mut self, from: Index, has_failed: bool) -> bool {
        if !has_failed {
            self.failed_reads.remove(&from);
            return false;
        }
        let has_failed_before = !self.failed_reads.insert(from);
        // Files that are gone may come back, and are reported separately.
        has_failed_before && self.space.detached().is_none()
    }

    /// Returns whether the node's ability to accept commands changed.
    pub(crate) fn set_detached(&mut self, reason: Option<String>, local: &mut Local) -> bool {
        self.update_space(local, |space| space.set_detached(reason))
    }

    pub(crate) const fn set_store_reserve(&mut self, reserve: StoreReserve) {
        self.space.set_store_reserve(reserve);
    }

    pub(crate) fn measuring_space(&mut self) {
        self.space.measuring();
    }

    /// Records a free-space measurement. `uncheckpointed` is the size of the entries that a durable
    /// state machine has only cached. Returns whether the ability to accept commands changed.
    pub(crate) fn space_measured(
        &mut self,
        mut room: Option<DiskSpace>,
        uncheckpointed: u64,
        local: &mut Local,
    ) -> bool {
        if let Some(room) = room.as_mut().filter(|_| local.settings.marks.kept) {
            self.space.share_with_machine(room, uncheckpointed);
        }
        let reserve = local.settings.reserve_bytes;
        self.space.set_group(local.settings.group.is_some());
        self.update_space(local, |space| space.measured(room.as_ref(), reserve))
    }

    fn update_space(
        &mut self,
        local: &mut Local,
        update: impl FnOnce(&mut Space) -> Option<Event>,
    ) -> bool {
        let was_full = self.space.is_full();
        update(&mut self.space).into_iter().for_each(|event| local.emit(event));
        was_full != self.space.is_full()
    }
}

/// The fatal error for a failed write. A write reads no old data, so it never reports corruption.
pub(crate) const fn store_failed(reason: String) -> ReplicaError {
    ReplicaError::Store { reason, damaged: false }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_repeated_read_failure_counts_as_corruption() {
        let mut log = LogIo::new(Index(9));
        for has_failed in [true, false, true] {
            assert!(!log.is_unreadable(Index(3), has_failed));
        }
        assert!(log.is_unreadable(Index(3), true));
    }
}
