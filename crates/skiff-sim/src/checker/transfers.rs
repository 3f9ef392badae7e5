//! A leadership transfer ends by its deadline. `TimeoutNow` goes only to a node that has the
//! leader's whole log, all committed, and success is reported only once another node leads.

use skiff_replica::{
    Instant,
    core::{NodeId, Raft},
};

use super::durable_log::DurableLog;
use crate::{
    failure::{Verdict, must},
    plan::MS,
};

/// How late a deadline may be noticed, allowing for clock reads and running jobs.
pub(crate) const SLACK: u64 = 20 * MS;

/// Checks that a pending transfer is not past its deadline. `now` is the node's clock reading.
pub(crate) fn observe(transfer: Option<(NodeId, Instant)>, now: Instant) -> Verdict {
    match transfer {
        Some((to, until)) => must(now.since(until) <= SLACK, || {
            format!("proposals are blocked by a transfer to {to} that is past its deadline")
        }),
        None => Ok(()),
    }
}

/// A leader sends `TimeoutNow` to `to`.
pub(crate) fn sends_timeout_now(logs: &[DurableLog], raft: &Raft, to: NodeId) -> Verdict {
    let last = raft.last();
    let committed = raft.committed();
    // A node whose data directory has been wiped has no log to check.
    let Some(log) = logs.iter().find(|log| log.node == to) else {
        return Ok(());
    };
    must(last.index == committed && log.holds(last), || {
        format!(
            "TimeoutNow was sent too early: the log of {to} ends at {}, the leader's log ends \
                 at {last}, and the commit index is {committed}",
            log.last()
        )
    })
}
