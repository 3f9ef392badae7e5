//! A replica lets its driver delay the report of an applied batch only if no work waits for it.
//!
//! The delays of deadlines need no checker of their own: `answers` finds a request that is late.

use skiff_replica::Job;

use crate::failure::{Verdict, must};

/// Checks a job that follows a delayed report, with no other input in between.
pub(crate) fn after_delayed_report(job: &Job) -> Verdict {
    must(!matches!(job, Job::ReadReady { .. } | Job::Apply(_)), || {
        format!("the replica did not await the applied batch, but this job did: {job:?}")
    })
}
