//! How a node learns that it was removed from the cluster.

use crate::{
    message::Message,
    mutants::{Mutant, planted},
    output::Event,
    raft::Raft,
    types::{Index, NodeId, Position},
};

impl Raft {
    /// Where the newest membership stands, if it is without `node` and that is committed. Whoever says that
    /// it is a member was removed then, or knows of a later one: it obeys only what is above its own.
    #[must_use]
    pub fn removed_as_of(&self, node: NodeId) -> Option<Index> {
        self.local.removal_index(node).filter(|_| !planted(Mutant::RemovedUntold))
    }

    /// Tells somebody who wants to campaign that it is no member any more, if that is so and committed. It
    /// is answered all the same: it may know of a later membership. Whether it was told.
    pub(crate) fn notify_if_removed(&mut self, from: NodeId) -> bool {
        let Some(index) = self.removed_as_of(from) else { return false };
        self.local.send(from, Message::Removed { index });
        true
    }

    /// A node that cannot campaign and hears nobody asks whether it is still a member. It names no log, so
    /// that nobody grants it anything.
    pub(crate) fn probe_removal(&mut self) {
        let (me, local) = (self.id(), &mut self.local);
        let is_member = local.members.ever_contained(me) && !local.removed;
        if is_member && !local.membership().is_voter(me) && !local.config.options.fixed_membership {
            let (campaign, last) = (local.hard.term.next(), Position::ZERO);
            local.broadcast(&Message::PreVote { campaign, last });
        }
    }

    /// Somebody says that this node is no member any more. What is known here may be newer.
    pub(crate) fn handle_removed(&mut self, index: Index) {
        // After a start that may still be behind the snapshot.
        let committed = self.local.log.committed.max(self.local.snapshot.index);
        let confirmed = self.local.members.confirms_removal(index, self.id(), committed);
        if (confirmed || planted(Mutant::OldRemovalObeyed)) && !self.is_leader() {
            self.become_removed(index);
        }
    }

    /// What is committed here may say that this node is no member any more. A leader leaves first.
    pub(crate) fn check_removal(&mut self) {
        if !self.local.removed
            && !self.is_leader()
            && let Some(index) = self.local.removal_index(self.id())
        {
            self.become_removed(index);
        }
    }

    /// A node that was never a member, as far as it knows, is one to be.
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
