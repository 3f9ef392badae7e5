//! Serves a read from this node's state if its consistency allows that, and routes it otherwise.

use skiff_core::{Index, Token};
use skiff_transport::Consistency;

use super::{
    Replica,
    phase::{Exit, Phase},
};
use crate::{
    error::Refused,
    local::MILLISECOND,
    requests::{Operation, Stage},
};

impl Replica {
    /// Serves a read or query. If a lease has expired or the state is too stale, the read falls
    /// back to a linearizable one.
    pub(super) fn read(&mut self, token: Token, read: Operation) {
        let now = self.cx.local.now;
        let has_leases = self.cx.local.settings.lease_drift_ppm.is_some();
        match (read.consistency().unwrap_or_default(), self.phase.member()) {
            (Consistency::Local, _) => self.read_locally(token, read),
            (Consistency::AtLeast(index), _) => self.read_at(token, read, index),
            (Consistency::Lease, _) if !has_leases => {
                let what = "a lease read on a node without the `lease_reads` option".to_owned();
                self.cx.refuse(token, Refused::Unsupported { what });
            }
            (Consistency::Lease, Some(member)) => match member.raft.lease() {
                // The lease replaces the heartbeat round, but the state machine must still reach
                // the commit index.
                Some(lease) if now < lease.until => self.read_at(token, read, lease.index),
                _ => self.route(token, read),
            },
            (Consistency::BoundedStale(ms), Some(member)) => {
                if member.is_current_within(ms.saturating_mul(MILLISECOND), now) {
                    return self.read_locally(token, read);
                }
                // The node's own read renews the bound, so that later reads are local again.
                member.refresh(now);
                self.route(token, read);
            }
            _ => self.route(token, read),
        }
    }

    /// Serves a read once the state machine has applied `index`, without contacting another node.
    fn read_at(&mut self, token: Token, read: Operation, index: Index) {
        let Some(member) = self.phase.member() else {
            return self.cx.refuse(token, Refused::NotLeader { leader: None });
        };
        self.cx.requests.advance(token, Stage::Reading(read.into_query()));
        member.raft.read_at(token, index);
    }

    /// Serves a read from the state machine as it is.
    fn read_locally(&mut self, token: Token, read: Operation) {
        let index = match &self.phase {
            Phase::Member(member) => member.applied(),
            Phase::New if !self.bootstrap.is_lost() => Index::ZERO,
            Phase::Joining(_) | Phase::Exiting(Exit::Removed, _) => Index::ZERO,
            // The state machine is not restored, or cannot be trusted.
            _ => return self.cx.refuse(token, Refused::NotLeader { leader: None }),
        };
        self.cx.requests.advance(token, Stage::Reading(read.into_query()));
        if let Some(job) = self.cx.requests.read_ready(token, index) {
            self.cx.local.push(job);
        }
    }
}
