//! Keeps the event `LeaderChanged` in line with the leader in the node's status.
//!
//! The core knows its leader by ID, but users need the name, which is in the membership. The two
//! change independently. For example, a new member starts from the cluster's initial membership,
//! and follows a leader that joined later. The leader has a name there only once the new member has
//! received the entry that added the leader.

use skiff_core::{NodeId, Raft, Term};

use crate::{event::Event, view::View};

/// The leader of the last event.
#[derive(Debug, Default)]
pub(crate) struct KnownLeader {
    id: Option<NodeId>,
    name: Option<String>,
}

impl KnownLeader {
    /// Records a new leader, or the lack of one. Returns the event, unless users would see no change.
    pub(crate) fn set(&mut self, id: Option<NodeId>, term: Term, view: View<'_>) -> Option<Event> {
        let leader = id.and_then(|id| view.contact(id));
        let is_visible = leader.is_some() || self.name.is_some();
        *self = Self { id, name: leader.as_ref().map(|leader| leader.name.clone()) };
        is_visible.then_some(Event::LeaderChanged { leader, term })
    }

    /// Returns the event if the new membership has given the leader a name, or has taken it away.
    pub(crate) fn membership_changed(&mut self, raft: &Raft) -> Option<Event> {
        let view = View::of(raft);
        // The core has yet to report another leader, and that event will use the new membership.
        if self.id != raft.leader() || self.name == view.leader().map(|leader| leader.name) {
            return None;
        }
        self.set(self.id, raft.term(), view)
    }
}
