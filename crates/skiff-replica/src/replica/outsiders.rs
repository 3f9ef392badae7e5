//! Limits the effect of non-members and of other instances of the cluster.

use skiff_core::{Membership, Message, NodeId};
use skiff_storage::InstanceId;
use skiff_transport::{Body, Genesis, Standing};

use super::{Phase, Replica, admission::member_at};
use crate::{
    error::ReplicaError,
    event::{Event, Refusal},
    hello::member_named,
    lineage::Lineage,
    links::Peer,
    status::Conflict,
    types::LinkId,
};

/// Lifetime of a conflict, in multiples of `max_election_timeout`. Spans several reconnections.
const CONFLICT_LIFETIME: u64 = 20;

impl Replica {
    /// Whether this node's own data lists `node` in a membership that may be in force.
    pub(super) fn knows_member(&self, node: NodeId) -> bool {
        let raft = match &self.phase {
            Phase::Entering(entering) => entering.raft(),
            _ => self.raft(),
        };
        let lists = |members: &Membership| members.contains(node);
        self.is_member(node)
            || raft.is_some_and(|raft| raft.memberships_from(raft.committed()).any(lists))
    }

    /// Whether to drop a message because a non-member sent it to a node that has a quorum.
    ///
    /// Raft must accept a leader that a lagging log does not list yet (dissertation 4.1). This only
    /// delays that until the node has lost its current leader. Vote requests pass, because the
    /// reply tells a removed node of its removal. So do appends of an old term, because the reply
    /// deposes a removed node that still leads.
    pub(super) fn ignores(&self, from: NodeId, body: &Body) -> bool {
        let changes_state = match body {
            Body::Raft { message: Message::PreVote { .. } | Message::Vote { .. }, .. } => false,
            Body::Raft { term, message: Message::Append(_) } => {
                self.raft().is_none_or(|raft| *term >= raft.term())
            }
            Body::Raft { .. } | Body::NotYet { .. } | Body::Offer(_) | Body::Newcomer(_) => true,
            _ => false,
        };
        let Some(raft) = self.raft().filter(|_| changes_state) else { return false };
        let Some(leader) = raft.leader() else { return false };
        if leader == from || self.knows_member(from) {
            return false;
        }
        let is_connected = |id| id == self.identity.node || self.links.path(id).is_some();
        is_connected(leader) && (!raft.is_leader() || raft.membership().has_quorum(is_connected))
    }

    /// Rejects a node of another instance. If it uses a member's name or address, it is first sent
    /// the current membership: it may be that member, bootstrapped again on an empty directory.
    pub(super) fn reject_other_instance(&mut self, link: LinkId, peer: Peer, reason: Refusal) {
        let address = self.address_said(link, &peer.hello);
        let (ours, theirs) = (self.instance(), InstanceId(peer.hello.instance.unwrap_or_default()));
        let contested = self.membership().and_then(|members| {
            member_at(members, &address).or_else(|| member_named(members, &peer.hello.name))
        });
        let is_member = peer.hello.standing == Standing::Member;
        self.see_off(link, peer, &reason);
        if let Some(member) = contested.filter(|_| is_member) {
            self.show_membership(link);
            let member = self.name_of(member);
            if Lineage::of(theirs).supersedes(Lineage::of(ours)) {
                let description = format!(
                    "instance {theirs} at {address} was recovered from this node's instance \
                     {ours} and replaces it: stop this node and keep its data directory"
                );
                self.record_conflict(theirs, description, true);
            } else if !Lineage::of(ours).supersedes(Lineage::of(theirs)) {
                let description = format!(
                    "the node at {address} has the name or address of member {member} of instance \
                     {ours}, but belongs to instance {theirs}"
                );
                self.record_conflict(theirs, description, false);
            }
        }
        self.tell_refused(&address, reason);
    }

    /// Handles the membership that a node of another instance sent.
    pub(super) fn other_instance_shown(&mut self, link: LinkId, shown: &Genesis) {
        let (ours, theirs) = (self.instance(), InstanceId(shown.instance));
        let Some(size) = self.membership().map(|members| members.nodes.len()) else { return };
        let has_address = member_at(&shown.membership, &self.settings.address).is_some();
        let has_name = member_named(&shown.membership, &self.identity.name).is_some();
        let is_rival = shown.cluster == self.identity.cluster
            && theirs != ours
            && !Lineage::of(ours).is_later_than(Lineage::of(theirs));
        if !is_rival || !(has_address || has_name) {
            return;
        }
        let peer = self.links.get(link).and_then(|link| link.peer.as_ref());
        // An older release shows the first membership, which may lack the sender.
        let is_unlisted = peer.is_some_and(|peer| !shown.membership.contains(peer.node));
        let peer = format!("`{}`", peer.map_or("", |peer| &peer.hello.name).escape_debug());
        let their_size = shown.membership.nodes.len() + usize::from(is_unlisted);
        // Unrelated clusters reuse names, so a name counts only if this node chose the peer.
        let is_claimed = has_address || matches!(link, LinkId::Dialled(_));
        let is_new_cluster = size == 1 && self.founded_alone() && Lineage::of(ours).is_initial();
        if is_claimed && is_new_cluster && their_size > 1 && !self.policy.forbid_bootstrap {
            let name = self.identity.name.clone();
            return self.fail(ReplicaError::SecondInstance { name, ours, theirs, peer });
        }
        let description = format!(
            "this node belongs to instance {ours}, but {peer} of instance {theirs} lists its name \
             or address as a member"
        );
        self.record_conflict(theirs, description, is_claimed && their_size >= size);
    }

    fn record_conflict(
        &mut self,
        instance: InstanceId,
        description: String,
        fails_readiness: bool,
    ) {
        let conflict = Conflict { instance, description: description.clone(), fails_readiness };
        let lifetime = CONFLICT_LIFETIME * self.settings.core.max_election_timeout;
        if self.conflicts.record(conflict, self.now, lifetime) {
            self.tell(Event::InstanceConflict { instance, description });
        }
    }

    pub(super) fn instance(&self) -> InstanceId {
        self.identity.instance.unwrap_or_default()
    }
}
