//! After a report of a data fault, a node compacts nothing until a later snapshot is durable. It then
//! compacts the corrupt entries, and starts no stub while its state machine's files are displaced.
//!
//! This checker also chooses the reports, for plans with [`Feature::DataFaults`].
//!
//! [`Feature::DataFaults`]: crate::plan::Feature::DataFaults

use skiff_replica::{DataFault, Index, Position, core::Raft, storage::SnapshotMeta};

use crate::failure::{Verdict, must};

/// A process gets a report after this many batches.
const BATCHES_PER_REPORT: u64 = 7;

#[derive(Debug, Default)]
pub(crate) struct Rescue {
    /// Whether the last snapshot that the node started has failed.
    has_snapshot_failed: bool,
    batches: u64,
    is_displaced: bool,
    /// The last entry that was reported as corrupt.
    corrupt: Index,
    unsaved: Option<Unsaved>,
}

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
        self.has_snapshot_failed = false;
        if let Some(unsaved) = &mut self.unsaved {
            unsaved.snapshot = Some(meta.position);
        }
        must(!(meta.is_stub() && self.is_displaced), || {
            format!("the stub at {} stands for displaced files", meta.position)
        })
    }

    pub(crate) const fn snapshot_failed(&mut self) {
        self.has_snapshot_failed = true;
    }

    /// The node's own snapshot, or one from a peer, has become durable.
    pub(crate) fn snapshot_stored(&mut self, position: Position, is_own: bool) {
        let Some(unsaved) = &mut self.unsaved else { return };
        if !is_own {
            // It may replace the whole log.
            unsaved.base = unsaved.base.max(position.index);
        } else if unsaved.snapshot == Some(position) {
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
    pub(crate) fn settled(&self, raft: &Raft) -> Verdict {
        let base = raft.base().index;
        // The retention check exempts a paused node, so only this check bounds its log.
        // After a failed snapshot, the delay before the next attempt can outlast the run.
        let is_resumed = !raft.is_compaction_paused() || self.has_snapshot_failed;
        must(is_resumed, || "compaction is still paused".to_owned())?;
        must(self.unsaved.is_none(), || "no snapshot has followed the fault".to_owned())?;
        must(self.corrupt <= base, || format!("the corrupt entry {} is still kept", self.corrupt))
    }
}
