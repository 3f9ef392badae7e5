//! Keeps JavaScript's copy of the term and the membership current. Both can change without an
//! event.

use skiff::{MemberRole, MemberStatus, NodeStanding, Status, core::NodeId};

use super::{job::Job, link::Link, values::hex};

/// What was last sent to JavaScript.
#[derive(Default)]
pub(crate) struct Mirror {
    term: u64,
    members: Vec<MemberStatus>,
    removed: bool,
    is_superseded: bool,
}

impl Mirror {
    pub(crate) fn update_members(&mut self, link: &Link, status: &Status) {
        if status.members != self.members {
            self.members.clone_from(&status.members);
            let own = status.members.iter().find(|member| member.node == status.node);
            let is_learner = own
                .is_none_or(|own| matches!(own.role(), MemberRole::Learner | MemberRole::Joining));
            link.put(Job::Members { members: status.members.clone(), is_learner });
        }
        if status.standing() == NodeStanding::Removed && !self.removed {
            self.removed = true;
            link.put(Job::Removed);
        }
        if let Some(instance) = &status.superseded_by
            && !self.is_superseded
        {
            self.is_superseded = true;
            link.put(Job::Superseded { instance: instance.clone() });
        }
    }

    /// The member's name, or its node ID if it is not in the known membership.
    pub(crate) fn name_of(&self, node: NodeId) -> String {
        let id = hex(node.0);
        let member = self.members.iter().find(|member| member.node == id);
        member.map_or(id, |member| member.name.clone())
    }

    /// Call only when no event is queued: a candidate's new term must follow its `state` event.
    pub(crate) fn update_term(&mut self, link: &Link, term: u64) {
        if term > self.term {
            self.term = term;
            link.put(Job::Advance { term });
        }
    }
}
