//! Leader leases (dissertation 6.4.1), and the promise on which they rest.
//!
//! A node with leases enabled promises, with each Append that it accepts, to help elect no other
//! leader for `min_election_timeout`. The leader's side is in `role/leader/lease.rs`.

use crate::{
    local::Local,
    raft::Raft,
    role::Role,
    types::{Index, Instant, NodeId, Token},
};

/// A leader's permission to serve linearizable reads without contacting a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lease {
    /// No other leader is elected before this instant.
    pub until: Instant,
    /// The index that the state machine must have applied before it serves a read.
    pub index: Index,
}

/// The lease state that outlives a role.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Leasing {
    /// How much faster than this node's clock another one may run, in parts per million.
    pub(crate) drift_ppm: u32,
    /// Until then this node neither votes nor campaigns, except in a leadership transfer.
    promised_until: Instant,
}

impl Local {
    /// Renews the promise. It is kept through changes of term and role, and if a connection closes.
    pub(crate) const fn promise(&mut self) {
        if let Some(leasing) = &mut self.leasing {
            leasing.promised_until = self.now.after(self.config.min_election_timeout);
        }
    }

    /// Nanoseconds until the promise ends; zero if it has.
    pub(crate) fn promise_left(&self) -> u64 {
        self.leasing.map_or(0, |leasing| leasing.promised_until.since(self.now))
    }
}

impl Raft {
    /// Enables leases. Call it before the first step. `drift_ppm` bounds, in parts per million, how
    /// much faster any member's clock runs than this node's.
    ///
    /// The node then supports no election for `min_election_timeout` after each Append.
    pub const fn enable_leases(&mut self, drift_ppm: u32) {
        self.local.leasing = Some(Leasing { drift_ppm, promised_until: Instant(0) });
        // A promise is not stored, so assume that the previous run made one as it ended.
        self.local.promise();
    }

    /// On a leader, records for how many nanoseconds `node` supports no election after an Append.
    /// Call it before stepping each reply, with the value of the process that sent that reply. A
    /// member without a promise does not count towards a lease.
    pub fn set_promise(&mut self, node: NodeId, nanos: u64) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(progress) = leader.peers.get_mut(&node)
        {
            progress.promise = nanos;
        }
    }

    /// This leader's latest lease, which may have expired. A driver that serves reads from a copy
    /// must update that copy before it executes each output.
    #[must_use]
    pub fn lease(&self) -> Option<Lease> {
        let Role::Leader(leader) = &self.role else { return None };
        let index = Some(self.local.log.committed).filter(|index| *index >= leader.term_start)?;
        Some(Lease { until: leader.lease.until()?, index })
    }

    /// Requests a read that waits only until `index` is applied. The response is
    /// [`ReadReady`](crate::Output::ReadReady), or a rejection if the node stops.
    pub fn read_at(&mut self, token: Token, index: Index) {
        match self.stopped {
            Some(_) => self.local.reject(token, crate::Reject::Stopped { position: None }),
            None => self.local.apply.read_at(index, token),
        }
    }
}
