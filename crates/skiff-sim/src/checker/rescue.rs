//! After a report of a data fault, a node compacts nothing until a later snapshot is durable. It
//! then compacts the corrupt entries, and starts no stub while its state machine's files are
//! displaced.
//!
//! A *data fault* is corruption that a running node finds in its own files. Its state machine may
//! then hold the node's only intact copy of the data, and the *rescue* saves that state in a
//! snapshot. A *stub* is a snapshot without content that refers to the state machine's files, so it
//! is useless while those are *displaced*: deleted or replaced while open.
//!
//! A node must retry a failed snapshot in time.
//!
//! This checker also chooses the reports, for plans with [`Feature::DataFaults`]. Only the scenario
//! `data-faults` has that feature.
//!
//! [`Feature::DataFaults`]: crate::plan::Feature::DataFaults

use skiff_replica::{DataFault, Index, Position, core::Raft, storage::SnapshotMeta};

use crate::{
    failure::{Verdict, must},
    plan::MS,
};

/// A process gets a report after this many batches.
const BATCHES_PER_REPORT: u64 = 7;
/// The time within which a node retries its first failed snapshot. It is twice the node's delay of
/// ten election timeouts, because clocks drift and processes pause.
const RETRY_WITHIN: u64 = 6_000 * MS;
/// Each further failure doubles that time, this often.
const DOUBLINGS_MAX: u32 = 6;

#[derive(Debug, Default)]
pub(crate) struct Rescue {
    /// If the last snapshot that the node started has failed, the latest time for the next one.
    retry_by: Option<u64>,
    failed_snapshots: u32,
    batches: u64,
    is_displaced: bool,
    /// The last entry that was reported as corrupt.
    corrupt: Index,
    unsaved: Option<Unsaved>,
}

/// A reported fault that no durable snapshot of the node's own has followed yet.
#[derive(Debug)]
struct Unsaved {
    /// The log's base must not pass this index.
    base: Index,
    /// The snapshot that has started since the report.
    snapshot: Option<Position>,
}

impl Rescue {
    /// Returns the report to make before a batch that ends at `applied` is completed.
    pub(crate) fn next_report(&mut self, applied: Index, base: Index) -> Option<DataFault> {
        self.batches += 1;
        if !self.batches.is_multiple_of(BATCHES_PER_REPORT) || applied <= base {
            return None;
        }
        if self.is_displaced {
            self.is_displaced = false;
            return Some(DataFault::MachineInPlace);
        }
        self.unsaved = Some(Unsaved { base, snapshot: None });
        if (self.batches / BATCHES_PER_REPORT).is_multiple_of(3) {
            self.is_displaced = true;
            return Some(DataFault::MachineDisplaced { reason: "they were replaced".to_owned() });
        }
        self.corrupt = applied;
        Some(DataFault::Log { through: applied })
    }

    pub(crate) fn snapshot_started(&mut self, meta: &SnapshotMeta) -> Verdict {
        self.retry_by = None;
        if let Some(unsaved) = &mut self.unsaved {
            unsaved.snapshot = Some(meta.position);
        }
        must(!(meta.is_stub() && self.is_displaced), || {
            format!("the stub at {} stands for displaced files", meta.position)
        })
    }

    pub(crate) fn snapshot_failed(&mut self, now: u64) {
        self.retry_by = Some(now + (RETRY_WITHIN << self.failed_snapshots.min(DOUBLINGS_MAX)));
        self.failed_snapshots += 1;
    }

    /// The node's own snapshot, or one from a peer, has become durable.
    pub(crate) fn snapshot_stored(&mut self, position: Position, is_own: bool) {
        let Some(unsaved) = &mut self.unsaved else { return };
        if !is_own {
            // It may replace the whole log.
            unsaved.base = unsaved.base.max(position.index);
        } else if unsaved.snapshot == Some(position) {
            // Only a snapshot that started after the report ends the rescue.
            self.unsaved = None;
        }
    }

    /// Checks the base of the log after an event.
    pub(crate) fn observe(&self, base: Index) -> Verdict {
        let Some(unsaved) = &self.unsaved else { return Ok(()) };
        must(base <= unsaved.base, || {
            format!("the log was compacted to {base} before the state was saved")
        })
    }

    /// Checks that the rescue has ended on a node that has settled after the faults.
    pub(crate) fn settled(&self, raft: &Raft, now: u64) -> Verdict {
        let base = raft.base().index;
        // The retention check exempts a paused node, so only this check bounds its log.
        // After a failed snapshot, the delay before the next attempt can outlast the run.
        let awaits_retry = self.retry_by.is_some_and(|latest| now <= latest);
        let is_resumed = !raft.is_compaction_paused() || awaits_retry;
        must(is_resumed, || "compaction is still paused".to_owned())?;
        must(self.unsaved.is_none(), || "no snapshot has followed the fault".to_owned())?;
        must(self.corrupt <= base, || format!("the corrupt entry {} is still kept", self.corrupt))
    }
}
