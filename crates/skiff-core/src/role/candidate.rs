//! The candidate role (dissertation 3.4).

use alloc::collections::BTreeSet;

use crate::{local::Local, message::Message, role::Transition, types::NodeId};

#[derive(Clone, Debug)]
pub(crate) struct Candidate {
    /// The votes received, including this node's own once it is durable.
    pub(crate) granted: BTreeSet<NodeId>,
}

impl Candidate {
    /// Queues the vote requests. The caller has already incremented the term and voted for itself.
    pub(crate) fn new(local: &mut Local, transfer: bool) -> Self {
        let message = Message::Vote { last: local.log.last, transfer };
        local.broadcast(&message);
        Self { granted: BTreeSet::new() }
    }

    pub(crate) fn step(&mut self, local: &Local, from: NodeId, message: &Message) -> Transition {
        if let Message::VoteReply { granted: true } = message {
            self.granted.insert(from);
            return self.tally(local);
        }
        Transition::Stay
    }

    pub(crate) fn persisted(&mut self, local: &Local) -> Transition {
        if !local.is_vote_durable() {
            return Transition::Stay;
        }
        self.granted.insert(local.id());
        self.tally(local)
    }

    /// A candidate wins with votes from a quorum (3.4). Its own vote must be durable first, or it
    /// could vote for another candidate in the same term after a crash.
    fn tally(&self, local: &Local) -> Transition {
        let granted = |id| self.granted.contains(&id);
        if granted(local.id()) && local.membership().has_quorum(granted) {
            Transition::Lead
        } else {
            Transition::Stay
        }
    }
}
