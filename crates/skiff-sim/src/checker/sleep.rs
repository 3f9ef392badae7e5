//! What the sleep trial needs to know of the messages that a process has received.

use std::collections::BTreeMap;

use skiff_replica::{
    Instant, LinkId, Replica,
    core::{NodeId, Raft},
    transport::{Body, Envelope},
};

#[derive(Debug, Default)]
pub(crate) struct Sleep {
    /// The last `Sleep` message.
    pub(crate) order: Option<(LinkId, Envelope)>,
    /// The time until the next campaign, when a lost connection last woke the process.
    pub(crate) failover_delay: Option<u64>,
    /// The sender and priority of the last profile on each connection.
    priorities: BTreeMap<LinkId, (NodeId, u32)>,
}

impl Sleep {
    pub(crate) fn receives(&mut self, link: LinkId, envelope: &Envelope) {
        match &envelope.body {
            Body::Sleep { .. } => self.order = Some((link, envelope.clone())),
            Body::Profile(it) => _ = self.priorities.insert(link, (envelope.from, it.priority)),
            _ => {}
        }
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
        if was_asleep && !replica.is_asleep() {
            self.failover_delay = replica.raft().and_then(Raft::deadline).map(|at| at.since(now));
        }
    }

    /// The priority that a node has reported on all its connections.
    pub(crate) fn priority_of(&self, node: NodeId) -> u32 {
        self.priorities.values().filter(|it| it.0 == node).map(|it| it.1).min().unwrap_or(0)
    }
}
