//! Read-only lookups in the cluster's membership.

use skiff_core::{Membership, Node, NodeId, Raft};

use crate::error::Leader;

/// The node's knowledge of its cluster. A node that repairs its log has a membership but no core;
/// a node outside a cluster has neither.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct View<'a> {
    pub(crate) raft: Option<&'a Raft>,
    pub(crate) members: Option<&'a Membership>,
}

impl<'a> View<'a> {
    pub(crate) fn of(raft: &'a Raft) -> Self {
        Self { raft: Some(raft), members: Some(raft.membership()) }
    }

    pub(crate) fn is_member(self, id: NodeId) -> bool {
        self.members.is_some_and(|members| members.contains(id))
    }

    pub(crate) fn is_voter(self, id: NodeId) -> bool {
        self.members.is_some_and(|members| members.is_voter(id))
    }

    /// Whether the node is in any membership that may be in force, committed or not.
    pub(crate) fn may_be_member(self, id: NodeId) -> bool {
        self.is_member(id) || self.any_in_force(|members| members.contains(id))
    }

    /// Whether both nodes vote in a membership that may be in force. While a node replaces a voter
    /// of the same name, a quorum may need both until the change is committed.
    pub(crate) fn both_vote(self, one: NodeId, other: NodeId) -> bool {
        self.any_in_force(|members| members.is_voter(one) && members.is_voter(other))
    }

    /// Whether a membership that may be in force lists this node ID under another name.
    pub(crate) fn has_other_name(self, id: NodeId, name: &str) -> bool {
        let differs = |members: &Membership| {
            members.nodes.get(&id).is_some_and(|node| !node.name.is_empty() && node.name != name)
        };
        self.members.is_some_and(differs) || self.any_in_force(differs)
    }

    fn any_in_force(self, predicate: impl Fn(&Membership) -> bool) -> bool {
        self.raft.is_some_and(|raft| raft.memberships_from(raft.committed()).any(predicate))
    }

    pub(crate) fn leader(self) -> Option<Leader> {
        self.contact(self.raft?.leader()?)
    }

    /// A member's name and address.
    pub(crate) fn contact(self, id: NodeId) -> Option<Leader> {
        let node = self.members?.nodes.get(&id)?;
        Some(Leader { name: node.name.clone(), address: node.address.clone() })
    }

    /// A member's quoted name for messages, or the ID of an unknown node.
    pub(crate) fn name_of(self, id: NodeId) -> String {
        self.contact(id).map_or_else(|| id.to_string(), |node| format!("`{}`", node.name))
    }
}

/// The member with this name. During a replacement there are two; the new one is returned.
pub(crate) fn member_named(members: &Membership, name: &str) -> Option<NodeId> {
    find_member(members, |node| node.name == name)
}

/// The member at this address. During a replacement there are two; the new one is returned.
pub(crate) fn member_at(members: &Membership, address: &str) -> Option<NodeId> {
    find_member(members, |node| !address.is_empty() && node.address == address)
}

fn find_member(members: &Membership, matches: impl Fn(&Node) -> bool) -> Option<NodeId> {
    let mut found = members.nodes.iter().filter(|(_, node)| matches(node)).map(|(id, _)| *id);
    let first = found.next()?;
    Some(found.find(|id| members.learners.contains(id)).unwrap_or(first))
}

#[cfg(test)]
mod tests {
    use skiff_core::{Config, HardState, Index, Instant, Position, Recovered, Term};

    use super::*;

    #[test]
    fn replaced_and_new_voter_both_count_until_the_final_membership_commits() {
        let [old, second, third, new] = [1, 2, 3, 4].map(NodeId);
        let after = Membership::of([new, second, third]);
        let joint = Membership { outgoing: [old, second, third].into(), ..after.clone() };
        let need_both = |memberships| {
            let recovered = Recovered {
                hard_state: HardState { term: Term(1), vote: None },
                base: Position::new(1, 1),
                last: Position::new(1, 3),
                terms: vec![(Index(2), Term(1))],
                membership: Membership::of([old, second, third]),
                memberships,
                applied: Index(1),
                ..Recovered::default()
            };
            let raft = Raft::new(Instant(0), Config::new(old), recovered).expect("it can start");
            View::of(&raft).both_vote(old, new)
        };
        assert!(need_both(vec![(Index(2), joint), (Index(3), after.clone())]));
        assert!(!need_both(vec![(Index(2), after)]));
    }
}
