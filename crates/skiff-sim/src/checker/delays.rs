//! A replica lets its driver delay the report of an applied batch, or any other input, only if no
//! work waits for it.
//!
//! The delays of deadlines need no checker of their own: `answers` finds a request that is late.

use skiff_replica::{Index, Job, core::Raft};

use crate::failure::{Verdict, must};

/// Checks a job that follows a delayed report, with no other input in between.
pub(crate) fn after_delayed_report(job: &Job) -> Verdict {
    must(!matches!(job, Job::ReadReady { .. } | Job::Apply(_)), || {
        format!("the replica did not await the applied batch, but this job did: {job:?}")
    })
}

/// The facts that let a leader answer commands.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Progress {
    committed: Index,
    /// The last entry that may be applied.
    applicable: Index,
}

impl Progress {
    pub(crate) fn of(raft: &Raft) -> Self {
        Self { committed: raft.committed(), applicable: raft.committed().min(raft.durable()) }
    }
}

/// Checks the step for an input that the replica has not awaited.
pub(crate) fn after_unawaited_input(before: Progress, after: Progress) -> Verdict {
    let has_advanced = after.committed > before.committed || after.applicable > before.applicable;
    must(!has_advanced, || format!("an unawaited input has turned {before:?} into {after:?}"))
}
