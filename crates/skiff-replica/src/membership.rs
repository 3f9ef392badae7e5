//! Membership and leadership on a running member. The core keeps the state and enforces the safety
//! rules; these modules turn requests and hellos into its inputs, and its results into replies.

pub(crate) mod admission;
pub(crate) mod changes;
pub(crate) mod fitness;
pub(crate) mod known_leader;
pub(crate) mod peer_list;
mod placement;
pub(crate) mod progress;
pub(crate) mod removal;
pub(crate) mod replacement;
mod search;
pub(crate) mod shutdown;
mod successor;
pub(crate) mod timing;
pub(crate) mod transfer;

use std::{collections::BTreeSet, mem, sync::Arc};

use skiff_core::{Membership, Node, NodeId, Raft};

use crate::{
    context::Context, event::Event, local::Local, peers::addresses, status::Waiting, types::LinkId,
};

/// The memberships last seen in the core, kept to detect changes.
#[derive(Debug, Default)]
pub(crate) struct Roster {
    latest: Arc<Membership>,
    committed: Arc<Membership>,
}

impl Roster {
    pub(crate) fn of(raft: &Raft) -> Self {
        let committed = Arc::clone(&raft.committed_membership().1);
        Self { latest: Arc::clone(raft.membership()), committed }
    }

    /// Emits events for committed changes and dials new members. Returns whether anything changed.
    pub(crate) fn update(&mut self, raft: &Raft, cx: &mut Context) -> bool {
        // This runs after every step. The core shares its memberships, so comparing pointers
        // suffices.
        let is_committed = !Arc::ptr_eq(&raft.committed_membership().1, &self.committed);
        if !is_committed && Arc::ptr_eq(raft.membership(), &self.latest) {
            return false;
        }
        let before = mem::replace(self, Self::of(raft));
        emit_changes(&before.committed, &self.committed, &mut cx.local);
        cx.peers.dial_members(&self.latest, &mut cx.local);
        true
    }

    /// Stops dialling addresses that belong to no member, are not listed by the user and are not
    /// invited. Returns the connections to close.
    pub(crate) fn undial_others(&self, raft: &Raft, cx: &mut Context) -> Vec<LinkId> {
        let members = self.latest.nodes.values().chain(self.committed.nodes.values());
        let dialled = cx.links().dials().iter().map(|dial| &dial.address);
        let invited = dialled.filter(|address| !changes::inviting(address, cx).is_empty());
        let mut keep: BTreeSet<_> =
            members.map(|node| &node.address).chain(invited).cloned().collect();
        keep.extend(addresses::current(raft, cx.links(), &cx.local));
        cx.peers.undial(Some(&keep))
    }
}

/// Emits an event for each member that differs between two committed memberships.
fn emit_changes(before: &Membership, after: &Membership, local: &mut Local) {
    let info = |members: &Membership, id| members.nodes.get(&id).cloned().unwrap_or_default();
    for node in after.members() {
        let Node { name, address, .. } = info(after, node);
        if !before.contains(node) {
            local.emit(Event::MemberJoined { name, node, address, voter: after.is_voter(node) });
        } else if after.is_voter(node) && !before.is_voter(node) {
            local.emit(Event::MemberPromoted { name, node });
        } else if before.is_voter(node) && !after.is_voter(node) {
            local.emit(Event::MemberDemoted { name, node });
        } else if address != info(before, node).address {
            local.emit(Event::MemberMoved { name, node, address });
        }
    }
    for node in before.members().filter(|id| !after.contains(*id)) {
        local.emit(Event::MemberLeft { name: info(before, node).name, node });
    }
}

/// On the leader: the learners whose promotion waits for silent voters.
pub(crate) fn blocked_promotions(raft: &Raft, local: &Local) -> Vec<Waiting> {
    let members = raft.membership();
    if !raft.is_leader() || members.wishes.is_empty() {
        return Vec::new();
    }
    let status = raft.status();
    let is_silent = |id: &&NodeId| {
        let heard_at = status.peers.get(id).and_then(|peer| peer.heard).unwrap_or_default();
        **id != local.id() && local.now.since(heard_at) > local.timeouts.election
    };
    let name = |id| members.nodes.get(id).map(|node| node.name.clone());
    let silent: Vec<String> = members.voters.iter().filter(is_silent).filter_map(name).collect();
    // Only a promotion that enlarges the set of voters needs all of them. A replacement does not.
    let pending =
        members.wishes.iter().filter(|(_, replaces)| replaces.is_none() && !silent.is_empty());
    let learners = pending.filter_map(|(id, _)| name(id));
    learners.map(|learner| Waiting::Voters { learner, silent: silent.clone() }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        job::Job,
        testing::{context, jobs},
    };

    #[test]
    fn a_change_is_reported_per_member() {
        let mut cx = context();
        let [before, after] = [[1, 2], [1, 3]].map(|ids| Membership::of(ids.map(NodeId)));
        emit_changes(&before, &after, &mut cx.local);
        assert!(matches!(
            jobs(&mut cx)[..],
            [
                Job::Event(Event::MemberJoined { node: NodeId(3), voter: true, .. }),
                Job::Event(Event::MemberLeft { node: NodeId(2), .. })
            ]
        ));
    }
}
