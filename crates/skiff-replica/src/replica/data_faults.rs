//! Dispatches the findings about corrupt data.

use skiff_core::{Index, Position};

use super::Replica;
use crate::{
    data_fault::{FinalState, RescueStatus},
    error::ReplicaError,
    requests::Replay,
};

impl Replica {
    /// The findings that still matter to a running member.
    #[must_use]
    pub fn rescue_status(&self) -> RescueStatus<'_> {
        if self.raft().is_none() {
            return RescueStatus::default();
        }
        let mut status = self.snapshots.rescue_status();
        // A node whose store lacks files must not be advised to restart.
        if self.cx.space().detached().is_some() {
            status.displaced = None;
        }
        status
    }

    /// After [`Job::Stop`](crate::Job::Stop): what the driver needs to save the state for the last
    /// time. `None` if the node was no running member, or its state cannot be trusted.
    pub const fn take_final_state(&mut self) -> Option<Box<FinalState>> {
        self.final_state.take()
    }

    /// A read that starts at `from` has failed twice.
    pub(super) fn log_unreadable(&mut self, from: Index) -> Result<(), ReplicaError> {
        // A log under repair is known to have gaps.
        let Some(member) = self.phase.member() else { return Ok(()) };
        if from > member.submitted() {
            // No snapshot can cover the entry, and a leader could never commit it. Only the repair
            // at the next start can fetch it.
            return Err(ReplicaError::Unreadable { from });
        }
        self.snapshots.read_failed(from, member, &mut self.cx);
        Ok(())
    }

    /// A snapshot replaces a deleted one, and lets a recovery do without a deleted part of the log.
    pub(super) fn rescue_if_detached(&mut self, reason: Option<&str>) {
        let was_detached = self.cx.space().detached().is_some();
        match reason {
            Some(reason) if !was_detached && self.raft().is_some() => {
                self.snapshots.save_soon(reason.to_owned(), self.cx.local.now);
            }
            None if was_detached => self.snapshots.retry_rescue(),
            _ => {}
        }
    }

    /// Records the final state of a member that is about to stop with this result.
    pub(super) fn record_final_state(&mut self, result: &Result<(), ReplicaError>) {
        let is_state_sound = matches!(
            result,
            Ok(()) | Err(ReplicaError::Unreadable { .. } | ReplicaError::Store { .. })
        );
        let Some(member) = self.phase.member().filter(|_| is_state_sound) else { return };
        let mut state = self.snapshots.final_state(member, &self.cx);
        // An unfinished replay may lack entries that an earlier run has served. A sole voter needs
        // no record, because it is its own quorum.
        let has_served = self.replay.as_ref().is_none_or(Replay::is_readable);
        let needs_peers = !member.raft.membership().has_quorum(|id| id == self.cx.local.id());
        if result.is_ok() && has_served && needs_peers {
            let index = member.submitted().max(member.stored());
            state.stopped_at = member.raft.term_at(index).map(|term| Position { term, index });
        }
        self.final_state = Some(Box::new(state));
    }
}
