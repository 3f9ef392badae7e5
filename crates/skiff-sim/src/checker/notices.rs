//! A replica obeys the notices of its driver.
//!
//! - A leader appends no client's command while its files are detached or its quota is reached.
//! - A leader keeps its uncommitted entries within a lowered memory limit.
//! - A leader does not sleep while it is kept awake.
//! - A leader starts no planned change of leader while a leader task is finishing.
//! - A node admits only by invitation while its clients must log in.
//! - The writes during a measurement of the free space are deducted from its result.
//! - A follower that is asked to trim its log compacts all that its snapshot allows.
//!
//! The scenario `finishing-task` exercises the rule for leader tasks.

use skiff_replica::{
    Admission, Index, Replica,
    core::{Entry, Payload, Raft},
};

use super::bounds;
use crate::{
    failure::{Verdict, must},
    plan::Restriction,
};

/// The restrictions of one process.
#[derive(Debug, Default)]
pub(crate) struct Notices {
    active: Vec<Active>,
    /// The index up to which a request to trim the log must have compacted it, until that is checked.
    trimmed_to: Option<Index>,
}

#[derive(Debug)]
struct Active {
    restriction: Restriction,
    /// The last log index when the restriction began. A leader's later entries are subject to it.
    after: Index,
}

impl Notices {
    /// A restriction begins. It replaces an earlier one of its kind.
    pub(crate) fn begin(&mut self, restriction: Restriction, last: Index) {
        self.end(restriction);
        self.active.push(Active { restriction, after: last });
    }

    /// The restriction of this kind ends, if there is one.
    pub(crate) fn end(&mut self, restriction: Restriction) {
        let kind = std::mem::discriminant(&restriction);
        self.active.retain(|active| std::mem::discriminant(&active.restriction) != kind);
    }

    /// Checks the entries of a write. `has_timers` if commands may also come from the state
    /// machine's timer, which no quota refuses.
    pub(crate) fn writes(&self, raft: &Raft, entries: &[Entry], has_timers: bool) -> Verdict {
        if !raft.is_leader() {
            return Ok(());
        }
        for &Active { restriction, after } in &self.active {
            let later = &entries[entries.partition_point(|entry| entry.index <= after)..];
            match restriction {
                Restriction::QuotaReached if has_timers => {}
                Restriction::FilesDetached | Restriction::QuotaReached => {
                    let is_own_command = |entry: &&Entry| {
                        entry.term == raft.term() && matches!(entry.payload, Payload::Command(_))
                    };
                    if let Some(entry) = later.iter().find(is_own_command) {
                        let position = entry.position();
                        return Err(format!("{position} was appended despite {restriction:?}"));
                    }
                }
                Restriction::MemoryLimit(bytes) => bounds::uncommitted(raft, later, bytes)?,
                _ => {}
            }
        }
        Ok(())
    }

    /// A member was just asked to trim its log. The check waits for the end of the turn, because an
    /// earlier event of the turn may have stopped the core.
    pub(crate) fn trimmed(&mut self, raft: &Raft) {
        // A leader may keep entries for its peers.
        if !raft.is_leader() && raft.blocking_hold().is_none() {
            self.trimmed_to = Some(raft.compactable());
        }
    }

    /// Checks a replica after a turn.
    pub(crate) fn observe(&mut self, replica: &Replica) -> Verdict {
        if let Some((raft, index)) = replica.raft().zip(self.trimmed_to.take()) {
            let base = raft.base().index;
            must(base >= index, || {
                format!("a trimmed log starts after {base}, but could start after {index}")
            })?;
        }
        if self.active.iter().any(|it| it.restriction == Restriction::FinishingTask)
            && let Some(raft) = replica.raft().filter(|raft| raft.is_leader())
        {
            let stays =
                raft.transferring().is_none() && raft.membership().voters.contains(&raft.id());
            must(stays, || "the leader does not wait for its leader task".to_owned())?;
        }
        if self.active.iter().any(|it| it.restriction == Restriction::LoginRequired) {
            let admission = replica.status().admission;
            must(admission == Admission::Invitation, || {
                format!("the admission is {admission:?}, although clients must log in")
            })?;
        }
        let is_kept_awake = self.active.iter().any(|it| it.restriction == Restriction::KeptAwake);
        let is_sleeping_leader = replica.is_asleep() && replica.raft().is_some_and(Raft::is_leader);
        must(!(is_kept_awake && is_sleeping_leader), || {
            "the leader sleeps although it is kept awake".to_owned()
        })
    }
}

/// Checks a member that has learned that `written` bytes were free before it wrote as many.
pub(crate) fn measured(replica: &Replica, written: u64) -> Verdict {
    let status = replica.status();
    // A node without its files does not report its disk as full too.
    must(status.disk_full || status.detached.is_some(), || {
        format!("the {written} bytes written during a measurement still count as free")
    })
}
