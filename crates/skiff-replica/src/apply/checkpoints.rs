//! Schedules the checkpoints of a durable state machine.
//!
//! A durable state machine need not sync each batch, because the log can replay it. A *checkpoint*
//! (`mark` in the code) makes its data durable together with the log position and the sessions. The
//! log is compacted only up to the last checkpoint. One is due after a number of entries or bytes,
//! when the node becomes idle, and when it would let a full disk take commands again.
//!
//! The last case arises if only the space that is reserved for unsynced data makes the disk count
//! as full. The checkpoint then starts at once, provided that the reserved size is free, because
//! one that did not fit would block reads too. Otherwise the node refuses commands until space is
//! freed or the idle time has passed.

use skiff_core::{self as core, Index, Instant, Position, Run};

use super::Member;
use crate::{
    error::ReplicaError, job::Job, local::Local, machine::Checkpoint, types::MachineError,
};

#[derive(Debug, Default)]
pub(super) struct Checkpoints {
    /// The newest finished checkpoint: the state machine has this entry after a crash.
    newest: Index,
    /// The last entry that the state machine had when it was opened. Until that entry is
    /// submitted, its data is ahead of its sessions and must not be captured.
    stored: Index,
    /// The checkpoint in progress, and the size of the entries that it covers.
    in_progress: Option<Index>,
    in_progress_bytes: u64,
    /// The size of the entries submitted since the last checkpoint started.
    bytes: u64,
    /// When to make a checkpoint if no further entry arrives.
    idle_at: Option<Instant>,
}

impl Checkpoints {
    pub(super) fn new(newest: Index, stored: Index) -> Self {
        Self { newest, stored, ..Self::default() }
    }

    pub(super) const fn stored(&self) -> Index {
        self.stored
    }

    /// The state machine loaded a snapshot, which it stores with a checkpoint.
    pub(super) fn restored(&mut self, newest: Index) {
        *self = Self {
            newest,
            in_progress: self.in_progress,
            idle_at: self.idle_at,
            ..Self::default()
        };
    }

    fn is_due(&self, submitted: Index, local: &Local) -> bool {
        let policy = local.settings.marks;
        submitted.0.saturating_sub(self.newest.0) >= policy.entries || self.bytes >= policy.bytes
    }
}

impl Member {
    /// The size of the submitted entries that no finished checkpoint covers.
    pub(crate) fn uncheckpointed_bytes(&self) -> u64 {
        let Checkpoints { bytes, in_progress, in_progress_bytes, .. } = self.checkpoints;
        bytes + in_progress.map_or(0, |_| in_progress_bytes)
    }

    pub(crate) const fn checkpoint_deadline(&self) -> Option<Instant> {
        self.checkpoints.idle_at
    }

    /// Counts submitted entries, and starts a checkpoint when there are enough.
    pub(crate) fn checkpoint_if_due(&mut self, entries: &Run, local: &mut Local) {
        let policy = local.settings.marks;
        let Some(last) = entries.last().filter(|_| policy.kept) else { return };
        self.checkpoints.bytes += entries.size() as u64;
        self.checkpoints.idle_at = Some(local.now.after(policy.idle));
        if self.checkpoints.is_due(last.index, local) {
            self.checkpoint(local);
        }
    }

    /// Counts emitted items, which an engine stores in its batch records until the next checkpoint.
    pub(crate) fn count_emitted(&mut self, index: Index, bytes: u64, local: &mut Local) {
        // No later checkpoint may follow, which would clear the count.
        let covered = self.checkpoints.in_progress.unwrap_or_default().max(self.checkpoints.newest);
        if !local.settings.marks.kept || index <= covered {
            return;
        }
        self.checkpoints.bytes += bytes;
        if self.checkpoints.is_due(self.submitted, local) {
            self.checkpoint(local);
        }
    }

    pub(crate) fn checkpoint_if_idle(&mut self, local: &mut Local) {
        if self.checkpoints.idle_at.take_if(|at| *at <= local.now).is_some() {
            self.checkpoint(local);
        }
    }

    /// Starts a checkpoint of the submitted entries, unless one exists or is in progress.
    pub(crate) fn checkpoint(&mut self, local: &mut Local) {
        if self.checkpoints.in_progress.is_none()
            && let Some(mark) = self.next_checkpoint(local)
        {
            self.start_checkpoint(mark, local);
        }
    }

    /// Starts a checkpoint at the apply position, even if one exists or is in progress.
    pub(crate) fn start_checkpoint(&mut self, mark: Box<Checkpoint>, local: &mut Local) {
        let bytes = self.uncheckpointed_bytes();
        let state = &mut self.checkpoints;
        state.in_progress = Some(mark.position.index);
        state.in_progress_bytes = bytes;
        state.bytes = 0;
        state.idle_at = None;
        local.push(Job::Checkpoint { mark });
    }

    /// Makes all submitted entries durable, even if an older checkpoint is in progress.
    pub(crate) fn checkpoint_all(&mut self, local: &mut Local) {
        if let Some(mark) = self.next_checkpoint(local)
            && self.checkpoints.in_progress != Some(mark.position.index)
        {
            self.start_checkpoint(mark, local);
        }
    }

    fn next_checkpoint(&self, local: &Local) -> Option<Box<Checkpoint>> {
        let is_new = local.settings.marks.kept && self.submitted > self.checkpoints.newest;
        let point = (is_new && self.is_at_apply_position()).then(|| self.raft.mark_point());
        let (position, membership) = point??;
        Some(Box::new(Checkpoint::new(local.instance(), local.id(), position, membership)))
    }

    /// The driver has left the checkpoint out. It is due again after a pause, also on an idle node.
    pub(crate) fn checkpoint_postponed(&mut self, index: Index, local: &Local) {
        let state = &mut self.checkpoints;
        if state.in_progress.take_if(|started| *started == index).is_some() {
            state.bytes += state.in_progress_bytes;
        }
        state.idle_at = Some(local.now.after(local.timeouts.snapshot_retry));
    }

    /// Handles the result of a checkpoint: lets the core compact up to it, and schedules the next
    /// one. A failed checkpoint stops the node.
    pub(crate) fn checkpointed(
        &mut self,
        Position { index, .. }: Position,
        result: Result<(), MachineError>,
        local: &mut Local,
    ) -> Result<(), ReplicaError> {
        self.checkpoints.in_progress.take_if(|started| *started == index);
        match result {
            // The earlier failure is the cause, and is already being reported.
            Err(_) if self.machine_error.is_some() => return Ok(()),
            Err(error) => return Err(ReplicaError::machine_state("keep", error)),
            Ok(()) => self.checkpoints.newest = self.checkpoints.newest.max(index),
        }
        self.raft.step(local.now, core::Input::Marked { index });
        // Entries may have arrived, and the idle timer fired, during the checkpoint.
        let ready = self.raft.mark_point().map_or(index, |(position, _)| position.index);
        if self.checkpoints.is_due(ready, local) {
            self.checkpoint(local);
        } else if ready > self.checkpoints.newest {
            self.checkpoints
                .idle_at
                .get_or_insert_with(|| local.now.after(local.settings.marks.idle));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{commit, context, jobs, member};

    #[test]
    fn a_postponed_checkpoint_starts_again_without_a_further_entry() {
        let mut cx = context();
        let mut member = member();
        cx.local.settings.marks.kept = true;
        commit(&mut member, &mut cx);
        member.checkpoint(&mut cx.local);
        jobs(&mut cx);

        member.checkpoint_postponed(member.submitted(), &cx.local);
        cx.local.now = member.checkpoint_deadline().unwrap();
        member.checkpoint_if_idle(&mut cx.local);
        assert!(matches!(&jobs(&mut cx)[..], [Job::Checkpoint { .. }]));
    }

    #[test]
    fn one_checkpoint_runs_at_a_time() {
        let mut cx = context();
        let mut member = member();
        cx.local.settings.marks.kept = true;
        cx.local.settings.marks.entries = 1;
        let mut started = Vec::new();
        for _ in 0..2 {
            let entries = commit(&mut member, &mut cx);
            member.checkpoint_if_due(&entries.into(), &mut cx.local);
            started.extend(jobs(&mut cx));
        }
        let [Job::Checkpoint { mark }] = &started[..] else { panic!("{started:?}") };
        member.checkpointed(mark.position, Ok(()), &mut cx.local).unwrap();
        let is_next = |next: &Checkpoint| next.position.index == member.submitted();
        assert!(matches!(&jobs(&mut cx)[..], [Job::Checkpoint { mark }] if is_next(mark)));
    }
}
