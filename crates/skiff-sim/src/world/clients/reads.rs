//! Serves and checks reads at every consistency level.

use bytes::Bytes;
use skiff_replica::{Consistency, Index, Instant, Refused};

use super::attempts::{Attempt, Purpose};
use crate::{
    checker::reads,
    failure::must,
    plan::{ClientCall, MS, Reading, Request},
    random::mix,
    world::{
        cluster::Cluster,
        context::{Response, Step},
    },
};

/// The bounds of planned bounded-staleness reads, in milliseconds.
const MAX_AGES: [u64; 6] = [0, 10, 50, 200, 500, 2_000];

impl From<Reading> for Consistency {
    fn from(level: Reading) -> Self {
        match level {
            Reading::Linearizable => Self::Linearizable,
            Reading::Local => Self::Local,
            Reading::Lease => Self::Lease,
            Reading::BoundedStale(max_age_ms) => Self::BoundedStale(max_age_ms),
        }
    }
}

/// The consistency of a planned read. Its seed selects the bound.
pub(super) fn consistency(call: ClientCall, Index(committed): Index) -> Consistency {
    let choice = |count: usize| usize::try_from(mix(call.seed) % count as u64).unwrap_or(0);
    // An old index, the newest, or one that is not committed yet.
    let indexes = [committed / 2, committed, committed, committed + 2];
    match call.request {
        Request::LeaseRead => Consistency::Lease,
        Request::StaleRead => Consistency::BoundedStale(MAX_AGES[choice(MAX_AGES.len())]),
        Request::ReadAtLeast => Consistency::AtLeast(Index(indexes[choice(indexes.len())])),
        _ => Consistency::Linearizable,
    }
}

/// The index that a read must see if it begins now.
pub(super) fn floor(cluster: &Cluster<'_>, node: usize, consistency: Consistency) -> Index {
    let node = &cluster.nodes[node];
    let cx = &cluster.cx;
    match consistency {
        Consistency::Local => Index::ZERO,
        Consistency::AtLeast(index) => index,
        Consistency::BoundedStale(ms) => {
            let oldest = Instant(node.now(cx).0.saturating_sub(ms.saturating_mul(MS)));
            cx.checkers.committed_before(node.clock.when(oldest))
        }
        _ => cx.checkers.last_committed().index,
    }
}

/// Serves a read that the replica reports as ready at `index`.
pub(super) fn serve(cluster: &mut Cluster<'_>, attempt: &Attempt, index: Index) -> Step<Bytes> {
    let number = attempt.node;
    let (node, cx) = cluster.node(attempt.node);
    let read = attempt.read.zip(node.machine()).ok_or("a request was wrongly served as a read");
    let ((consistency, floor), machine) = cx.check("reads", read)?;
    // A restart hides nothing that the node had applied, unless its disk lost it.
    let applied = machine.applier().applied();
    let before = node.highest_applied();
    let verdict = must(applied >= before || node.disk.is_corrupt(), || {
        format!("n{number} served a read at {applied}, but had applied {before} before a restart")
    });
    cx.checkers.strict("reads", verdict)?;
    cx.checkers.strict("reads", reads::served(floor, index, applied))?;
    // A round trip takes time.
    let has_peers = node.raft().is_some_and(|raft| raft.membership().voters.len() > 1);
    let is_immediate = attempt.invoked == cx.now() && has_peers;
    let follows = !node.is_leader();
    match consistency {
        Consistency::Local => cx.reached.reads_local += 1,
        Consistency::AtLeast(_) => cx.coverage.reads_at_least += 1,
        Consistency::BoundedStale(_) => {
            cx.coverage.stale_reads += u64::from(is_immediate && follows)
        }
        _ => {
            cx.reached.reads_served += 1;
            cx.reached.reads_by_followers += u64::from(follows);
            cx.coverage.lease_reads += u64::from(is_immediate && consistency == Consistency::Lease);
        }
    }
    let seed = if let Purpose::Workload(it) = &attempt.purpose { it.call.seed } else { 0 };
    Ok(cx.workload.read(seed, machine.applier()))
}

/// A node must refuse a lease read as unsupported if and only if it has no leases.
pub(super) fn check_lease_read(
    cluster: &mut Cluster<'_>,
    node: usize,
    response: &Response,
) -> Step {
    let has_leases = cluster.nodes[node].settings().lease_drift_ppm.is_some();
    let is_expected = match response {
        Err(Refused::Unsupported { .. }) => {
            cluster.cx.reached.leases_refused += 1;
            !has_leases
        }
        // The node stops, or the deadline passed during a pause.
        Err(Refused::Stopped { .. } | Refused::Timeout { .. } | Refused::NotLeader { .. }) => true,
        // A node that differs from the leader refuses every read.
        Err(Refused::Other(refusal)) if refusal.code == "EDIVERGED" => {
            cluster.cx.plan.has_fault(|fault| matches!(fault, crate::plan::Fault::Slip { .. }))
        }
        _ => has_leases,
    };
    cluster.cx.require("reads", is_expected, || {
        let setting = if has_leases { "enabled" } else { "disabled" };
        format!("n{node} has leases {setting}, but answered a lease read with {response:?}")
    })
}
