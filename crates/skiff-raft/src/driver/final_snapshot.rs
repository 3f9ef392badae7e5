//! The last check of a node's stored data, while its state machine is still open.
//!
//! A running replica saves its state when it learns of a data fault. A stop aborts that snapshot, and
//! a fault in the last second is not noticed at all. So the driver checks once more after all other
//! work has ended, and writes the snapshot itself.

use std::sync::Arc;

use skiff_replica::{
    DataFault, FinalState, ReplicaError,
    storage::{FeedStore, LogReader, MissingData, SnapshotStore},
    write_snapshot,
};
use tracing::{Span, error, warn};

use super::{
    applied::AppliedLog,
    machine::Machine,
    storage::{Storage, catch_store_panic, checks},
};

pub(super) struct FinalSnapshot {
    state: FinalState,
    log: Arc<dyn LogReader>,
    snapshots: Arc<dyn SnapshotStore>,
    feed: Arc<dyn FeedStore>,
    span: Span,
}

impl FinalSnapshot {
    pub(super) fn new(state: FinalState, storage: &Storage, span: Span) -> Self {
        let snapshots = storage.snapshot_store();
        Self { state, log: storage.reader(), snapshots, feed: storage.feed(), span }
    }

    /// Writes a full snapshot if the stored data has a fault. A failure to write it is returned
    /// only if a restart may lack data as a result, and is otherwise logged.
    ///
    /// Blocks. The log must still be open, to compare its files with those in the directory.
    /// `machine` is `None` if the state machine is stuck.
    pub(super) fn save_if_needed(
        self,
        machine: Option<&dyn Machine>,
        applied: &AppliedLog,
    ) -> Result<(), ReplicaError> {
        let corrupt = self.state.unsaved.clone().or_else(|| self.check_store());
        // If only the state machine's files are displaced, a restart rebuilds them from the
        // snapshot and the log. That fails if the snapshot is a stub, which has no content.
        let is_at_risk = corrupt.is_some() || self.state.is_stub;
        let Some(fault) = corrupt.or_else(|| self.check_machine(machine?)) else { return Ok(()) };
        let Err(reason) = self.save(machine, applied) else {
            warn!(parent: &self.span, fault, "saved the state in a snapshot before the stop");
            return Ok(());
        };
        // Programs delete the directory of a node that they no longer need, and then stop it.
        let is_directory_gone =
            matches!(checks::missing_data(&*self.log), Some(MissingData::Directory(_)));
        if is_directory_gone || !is_at_risk {
            error!(parent: &self.span, fault, reason, "cannot save the state before the stop");
            return Ok(());
        }
        Err(ReplicaError::unsaved(fault, reason))
    }

    /// Describes a fault in the data that a restart needs from the store.
    fn check_store(&self) -> Option<String> {
        let newest = self.state.newest;
        if let Some(DataFault::Log { through }) = checks::log(&*self.log)
            && through > newest.index
        {
            return Some(format!("log entry {through} cannot be read"));
        }
        // A full snapshot of everything applied does without the log, and is checked below.
        let is_all_saved = !self.state.is_stub
            && self.state.meta.as_ref().is_some_and(|meta| meta.position.index <= newest.index);
        if !is_all_saved && let Some(missing) = checks::missing_data(&*self.log) {
            return Some(missing.error().to_string());
        }
        let DataFault::Snapshot { reason, .. } = checks::snapshot(&*self.snapshots, newest)? else {
            return None;
        };
        Some(format!("the snapshot at {newest} cannot be read: {reason}"))
    }

    /// Describes the fault if the state machine's files were deleted or replaced, unless the
    /// replica has already dealt with that.
    fn check_machine(&self, machine: &dyn Machine) -> Option<String> {
        if self.state.was_displaced {
            return None;
        }
        machine.check_files().err().map(|error| error.reason)
    }

    fn save(&self, machine: Option<&dyn Machine>, applied: &AppliedLog) -> Result<(), String> {
        let machine = machine.ok_or("the state machine is still busy")?;
        let mut meta = self.state.meta.clone().ok_or("the state machine is not up to date")?;
        meta.machine_version = machine.snapshot_version();
        let view = machine.view_for(&meta).map_err(|error| error.reason)?;
        // A restart from the snapshot cannot recompute the history of the entries before it.
        applied.history.save(&*self.feed);
        let written = catch_store_panic(|| write_snapshot(&*self.snapshots, &meta, view, &|| true));
        match written.unwrap_or_else(Err) {
            Ok(_) => Ok(()),
            Err(error) => Err(error.reason),
        }
    }
}
