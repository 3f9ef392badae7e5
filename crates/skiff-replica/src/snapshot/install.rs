//! Installs a received snapshot on a follower (dissertation 5.1): the core discards the log that
//! the snapshot replaces, and then has the state machine load it.

use skiff_core::{self as core, Instant, Position};
use skiff_storage::{SnapshotInfo, SnapshotMeta};

use super::Snapshots;
use crate::{
    apply::Member, context::Context, error::ReplicaError, job::Job, local::Local,
    types::MachineError,
};

impl Snapshots {
    /// Whether a member needs the snapshot that ends at `position`.
    pub(crate) fn is_needed(&self, position: Position, Member { raft, .. }: &Member) -> bool {
        position.index > raft.committed().max(raft.snapshot().index)
            && position.term <= raft.term()
            // The snapshot being taken here would have the same file name.
            && self.schedule.in_progress() != Some(position)
            && !raft.is_leader()
    }

    /// Passes a durable, verified snapshot to the core.
    pub(crate) fn install(&mut self, info: SnapshotInfo, member: &mut Member, now: Instant) {
        let SnapshotMeta { position, membership, time, terms, .. } = info.meta.clone();
        self.schedule.stored(info);
        let membership = Box::new(membership);
        member.raft.step(now, core::Input::SnapshotReceived { position, membership, time, terms });
    }

    /// Returns the job that loads an installed snapshot into the state machine.
    pub(crate) fn restore(
        &mut self,
        position: Position,
        member: &mut Member,
        local: &Local,
    ) -> Job {
        self.restoring.push_back(position);
        member.restore_started(self.newest().meta.time);
        Job::RestoreSnapshot { position, node: local.id() }
    }

    pub(crate) fn restored(
        &mut self,
        result: Result<(), MachineError>,
        member: &mut Member,
        cx: &mut Context,
    ) -> Result<(), ReplicaError> {
        let Some(position) = self.restoring.pop_front() else { return Ok(()) };
        if let Err(error) = result {
            // A newer snapshot can displace the file before a slow state machine opens it.
            let is_obsolete =
                !self.restoring.is_empty() || member.raft.base().index > position.index;
            let error = ReplicaError::machine_state("take", error);
            return if is_obsolete { Ok(()) } else { Err(error) };
        }
        self.schedule.restored();
        member.restored(position, &mut cx.local);
        self.serve_waiters(true, member, cx);
        cx.requests.applied(position.index);
        Ok(())
    }
}
