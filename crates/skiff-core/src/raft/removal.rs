//! How a node learns that it was removed from the cluster.

use crate::{
    message::Message,
    output::Event,
    raft::Raft,
    types::{Index, NodeId, Position},
};

impl Raft {
    /// Returns the index of the latest membership if it is committed and excludes `node`. The node
    /// was either removed or added by a later membership, so it checks this index against its log.
    #[must_use]
    pub fn removed_as_of(&self, node: NodeId) -> Option<Index> {
        self.local.removal_index(node)
    }

    /// Sends `Removed` if a committed membership excludes `from`, and returns whether it did. The
    /// vote request still needs a reply, because the sender may know a later membership.
    pub(crate) fn notify_if_removed(&mut self, from: NodeId) -> bool {
        let Some(index) = self.removed_as_of(from) else { return false };
        self.local.send(from, Message::Removed { index });
        true
    }

    /// Lets a non-voter without a leader find out whether it was removed. Its pre-vote claims an
    /// empty log, so no node grants it.
    pub(crate) fn probe_removal(&mut self) {
        let me = self.id();
        let local = &mut self.local;
        let is_member = local.members.ever_contained(me) && !local.removed;
        if is_member && !local.membership().is_voter(me) && !local.config.options.fixed_membership {
            let campaign = local.hard.term.next();
            let last = Position::ZERO;
            local.broadcast(&Message::PreVote { campaign, last });
        }
    }

    /// Handles `Removed`, unless the local log has a later membership that includes this node.
    pub(crate) fn handle_removed(&mut self, index: Index) {
        // After a restart, the commit index may still be behind the snapshot.
        let committed = self.local.log.committed.max(self.local.snapshot.index);
        let confirmed = self.local.members.confirms_removal(index, self.id(), committed);
        if confirmed && !self.is_leader() {
            self.become_removed(index);
        }
    }

    /// Detects a committed removal in the local log. A leader steps down first.
    pub(crate) fn check_removal(&mut self) {
        if !self.local.removed
            && !self.is_leader()
            && let Some(index) = self.local.removal_index(self.id())
        {
            self.become_removed(index);
        }
    }

    /// Ignores the removal if no known membership included this node: it is still joining.
    fn become_removed(&mut self, index: Index) {
        let local = &mut self.local;
        if local.removed || !local.members.ever_contained(local.id()) {
            return;
        }
        local.removed = true;
        local.outbox.event(Event::Removed { index });
        self.step_down();
    }
}
