//! The pre-vote phase (dissertation 9.6). A node increments its term only if a quorum would vote
//! for it, so a partitioned node cannot disrupt the cluster.

use alloc::collections::BTreeSet;

use crate::{local::Local, message::Message, role::Transition, types::NodeId};

#[derive(Clone, Debug)]
pub(crate) struct PreCandidate {
    pub(crate) granted: BTreeSet<NodeId>,
}

impl PreCandidate {
    /// Queues the requests. A pre-vote is not persisted, so this node's own counts at once.
    pub(crate) fn new(local: &mut Local) -> Self {
        let message = Message::PreVote { campaign: local.hard.term.next(), last: local.log.last };
        local.broadcast(&message);
        Self { granted: BTreeSet::from([local.id()]) }
    }

    pub(crate) fn step(&mut self, local: &Local, from: NodeId, message: &Message) -> Transition {
        if let Message::PreVoteReply { campaign, granted: true } = message
            && *campaign == local.hard.term.next()
        {
            self.granted.insert(from);
            return self.tally(local);
        }
        Transition::Stay
    }

    pub(crate) fn tally(&self, local: &Local) -> Transition {
        if local.membership().has_quorum(|id| self.granted.contains(&id)) {
            Transition::Campaign { transfer: false }
        } else {
            Transition::Stay
        }
    }
}
