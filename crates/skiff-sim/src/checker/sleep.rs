//! The conditions under which a process may sleep, and the messages that the sleep trial needs.
//!
//! An idle group *sleeps* by stopping its heartbeats and election timers, so no election timeout
//! would correct a wrong decision to sleep. A leader may therefore sleep only with a connected
//! quorum, it sends `Sleep` only to members that have its whole log, and every sleep must end by
//! itself.

use std::collections::BTreeMap;

use skiff_replica::{
    Instant, LinkId, Replica,
    core::{NodeId, Position, Raft},
    transport::{Body, Envelope},
};

use crate::{
    failure::{Verdict, must},
    plan::SECOND,
};

/// The longest sleep that the protocol allows.
const DURATION_MAX: u64 = 1_200 * SECOND;

#[derive(Debug, Default)]
pub(crate) struct Sleep {
    /// The last `Sleep` message.
    pub(crate) order: Option<ReceivedSleep>,
    /// The time until the next campaign, when a lost connection last woke the process.
    pub(crate) failover_delay: Option<u64>,
    /// From the last profile on each connection.
    priorities: BTreeMap<LinkId, ReportedPriority>,
    /// The peer on each connection.
    peers: BTreeMap<LinkId, NodeId>,
}

/// A `Sleep` message, kept so that the sleep trial can deliver it again.
#[derive(Debug)]
pub(crate) struct ReceivedSleep {
    /// The link on which the message arrived.
    pub(crate) link: LinkId,
    /// The message.
    pub(crate) envelope: Envelope,
}

/// The priority in a peer's profile.
#[derive(Debug)]
struct ReportedPriority {
    /// The sender of the profile.
    node: NodeId,
    /// The sender's priority for leadership.
    priority: u32,
}

impl Sleep {
    pub(crate) fn receives(&mut self, link: LinkId, envelope: &Envelope) {
        match &envelope.body {
            Body::Sleep { .. } => {
                self.order = Some(ReceivedSleep { link, envelope: envelope.clone() });
            }
            Body::Profile(it) => {
                let reported = ReportedPriority { node: envelope.from, priority: it.priority };
                self.priorities.insert(link, reported);
            }
            Body::Hello(_) => _ = self.peers.insert(link, envelope.from),
            _ => {}
        }
    }

    /// Checks a replica after a turn.
    pub(crate) fn observe(&self, replica: &Replica, now: Instant) -> Verdict {
        let Some(raft) = replica.raft().filter(|_| replica.is_asleep()) else { return Ok(()) };
        let own = raft.id();
        must(replica.deadline().is_some_and(|at| at.since(now) <= DURATION_MAX), || {
            format!("{own} does not wake by itself")
        })?;
        let is_connected = |id| id == own || self.peers.values().any(|peer| *peer == id);
        must(!raft.is_leader() || raft.membership().has_quorum(is_connected), || {
            format!("{own} sleeps as leader without a connected quorum")
        })
    }

    /// Checks a `Sleep`, unless later events of the same turn have outdated it.
    pub(crate) fn sends_order(replica: &Replica, to: NodeId, last: Position) -> Verdict {
        let raft = replica.raft().filter(|raft| replica.is_asleep() && raft.last() == last);
        let lags =
            |raft: &Raft| raft.status().peers.get(&to).is_some_and(|it| it.matched < last.index);
        must(!raft.is_some_and(lags), || format!("the leader sleeps while {to} lacks entries"))
    }

    /// Follows the step in which the replica lost a connection.
    pub(crate) fn disconnected(
        &mut self,
        link: LinkId,
        was_asleep: bool,
        replica: &Replica,
        now: Instant,
    ) {
        self.priorities.remove(&link);
        self.peers.remove(&link);
        if was_asleep && !replica.is_asleep() {
            self.failover_delay = replica.raft().and_then(Raft::deadline).map(|at| at.since(now));
        }
    }

    /// The priority that a node has reported on all its connections.
    pub(crate) fn priority_of(&self, node: NodeId) -> u32 {
        let reported = self.priorities.values().filter(|it| it.node == node);
        reported.map(|it| it.priority).min().unwrap_or(0)
    }
}
