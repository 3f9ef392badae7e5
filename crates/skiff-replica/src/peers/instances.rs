//! Detects other instances of the cluster that use the names or addresses of its members.
//!
//! An *instance* is one lifetime of a cluster. A recovery or a restore creates a *successor* of the
//! old instance, and the instance IDs show that relation (see `lineage`). A node of the old
//! instance is *superseded* once a successor has taken a member's place. It must then stop serving,
//! because its writes would be lost. Any weaker evidence is only reported, as a *conflict*.
//!
//! A recovery continues the old log on a surviving node, and a restore starts a new log from a
//! backup. A *hello* is the handshake message in which a peer states its instance, name, address
//! and commit index.
//!
//! A node that bootstrapped alone, is still alone and may bootstrap stops when a larger cluster
//! lists it as a member. Any other node keeps running, and reports the conflict until twenty
//! maximum election timeouts after the last contact.
//!
//! The other instance is a *rival* if clients may mean it when they reach this node. The node then
//! fails its readiness, and refuses commands and reads. That holds for:
//!
//! - an instance at least as large as this one, which lists this node's address;
//! - an instance at an address of the peer list, if this node bootstrapped alone and is still alone;
//! - the instance that this one was restored from, if it has a quorum elsewhere and lists this node's
//!   address under another name, so that it is not superseded;
//! - a sibling (see `siblings`).

use std::collections::BTreeMap;

use skiff_core::{Instant, Membership, NodeId};
use skiff_storage::InstanceId;
use skiff_transport::Genesis;

use super::Peers;
use crate::{
    error::ReplicaError,
    event::Event,
    lineage::Lineage,
    local::Local,
    status::Conflict,
    types::LinkId,
    view::{View, member_at, member_named},
};

/// Bounds the memory that non-members can occupy.
const CONFLICTS_MAX: usize = 16;

/// Conflicts expire, so that they clear once the other instance is stopped.
#[derive(Debug, Default)]
pub(super) struct Conflicts(BTreeMap<(InstanceId, bool), (Conflict, Instant)>);

impl Conflicts {
    pub(super) fn next_expiry(&self) -> Option<Instant> {
        self.0.values().map(|(_, expiry)| *expiry).min()
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.0.retain(|_, (_, expiry)| now < *expiry);
    }

    pub(super) fn record(&mut self, conflict: Conflict, local: &mut Local) {
        self.expire(local.now);
        let Conflict { instance, description, fails_readiness } = conflict.clone();
        let key = (instance, fails_readiness);
        let expiry = local.now.after(local.timeouts.conflict);
        if (self.0.len() < CONFLICTS_MAX || self.0.contains_key(&key))
            && self.0.insert(key, (conflict, expiry)).is_none()
        {
            local.emit(Event::InstanceConflict { instance, description });
        }
    }
}

/// The permanent conflict of a node whose instance `theirs` has superseded.
pub(crate) fn supersession(theirs: InstanceId, local: &Local) -> Conflict {
    let description = format!(
        "this node is superseded and serves nothing: instance {theirs} was recovered from this \
         node's instance {} or its backup, and has taken a member's place",
        local.instance()
    );
    Conflict { instance: theirs, description, fails_readiness: true }
}

/// The recorded successor, if it keeps this node from serving. A recovery of the directory by an
/// earlier release leaves a record that no longer applies.
pub(crate) fn recorded_successor(local: &Local) -> Option<InstanceId> {
    let theirs = local.settings.successor.filter(|one| !one.is_overridden)?.instance;
    let applies = Lineage::of(theirs).supersedes(Lineage::of(local.instance()));
    (applies || theirs == InstanceId::UNKNOWN).then_some(theirs)
}

impl Peers {
    pub(crate) fn conflicts(&self, now: Instant) -> Vec<Conflict> {
        let current = self.conflicts.0.values().filter(|(_, expiry)| now < *expiry);
        current.map(|(conflict, _)| conflict.clone()).collect()
    }

    /// The conflict with a rival instance, if there is one.
    #[inline]
    pub(crate) fn rival(&self, now: Instant) -> Option<&Conflict> {
        let mut current = self.conflicts.0.values().filter(|(_, expiry)| now < *expiry);
        current.find(|(conflict, _)| conflict.fails_readiness).map(|(conflict, _)| conflict)
    }

    /// Records that a node which created a cluster of one has found instance `theirs` at `address`
    /// of its peer list. The list says that both nodes were meant to be one cluster.
    pub(crate) fn listed_peer_is_apart(
        &mut self,
        address: &str,
        theirs: InstanceId,
        local: &mut Local,
    ) {
        let description = format!(
            "this node has created instance {} alone, but its listed peer at {address} belongs to \
             instance {theirs}, so they are two clusters with separate data; if that is intended, \
             remove the address from the peer list (--peers)",
            local.instance()
        );
        let conflict = Conflict { instance: theirs, description, fails_readiness: true };
        self.conflicts.record(conflict, local);
    }

    /// Handles the rejected peer on `link`, which belongs to instance `theirs` and has the name or
    /// address of `member`. Returns whether that proves that this node is superseded. If not, it
    /// records a conflict, unless the peer's instance is the outdated one.
    ///
    /// Any node can claim a name or an address, and a copy of the cluster for tests has the same
    /// names and lineage. So the proof is a successor that this node finds by dialling the address
    /// of a silent member, and that advertises this address itself. Backups are restored for tests
    /// too, so a restored instance must also have the member's name.
    pub(crate) fn member_contested(
        &mut self,
        member: NodeId,
        link: LinkId,
        theirs: InstanceId,
        view: View<'_>,
        local: &mut Local,
    ) -> bool {
        let ours = local.instance();
        let links = &self.links;
        // The peer is the outdated one, which is no conflict for this node.
        if Lineage::of(ours).supersedes(Lineage::of(theirs)) {
            return false;
        }
        let is_successor = Lineage::of(theirs).supersedes(Lineage::of(ours));
        // An operator has decided that this node keeps serving despite that successor.
        let is_overridden =
            local.settings.successor.is_some_and(|one| one.is_overridden && one.instance == theirs);
        // A member that still answers has not been replaced. One without a connection counts as
        // silent at once.
        let heard_at = links.path(member).and_then(|_| links.last_heard(member));
        let is_silent = heard_at.is_none_or(|at| local.now.since(at) > local.timeouts.peer_silence);
        // An outdated membership may list an address that was given up long ago. So this node must
        // have every entry that a peer reports as committed. During a repair it has no core, and
        // draws no conclusion.
        let is_current = view.raft.is_some_and(|raft| {
            links.peers().all(|(_, peer)| peer.hello.committed <= raft.last().index)
        });
        let is_plausible = is_successor && !is_overridden && is_silent && is_current;
        let address = links.address(link);
        let name = view.name_of(member);
        // Only recoveries, and no restore, lie between the two instances.
        let is_recovered = Lineage::of(theirs).shares_log_with(Lineage::of(ours));
        // The dialled and the advertised address must both be the member's. A node at this node's
        // own address proves nothing, since this node is still running.
        let is_in_place =
            view.contact(member).zip(links.claimed(link)).is_some_and(|(listed, peer)| {
                matches!(link, LinkId::Dialled(_))
                    && member != local.id()
                    && [&address, &peer.hello.address] == [&listed.address; 2]
                    && (is_recovered || peer.hello.name == listed.name)
            });
        if is_plausible && is_in_place {
            return true;
        }
        let origin = if is_successor { ", which was recovered or restored from it" } else { "" };
        let description = format!(
            "the node at {address} has the name or address of member {name} of instance {ours}, \
             but belongs to instance {theirs}{origin}"
        );
        // The peer may belong to a copy for tests, so this conflict does not fail readiness.
        let conflict = Conflict { instance: theirs, description, fails_readiness: false };
        self.conflicts.record(conflict, local);
        false
    }

    /// Compares the membership of another instance with this node's own. Fails if this node
    /// bootstrapped alone, is still alone, and a larger cluster lists it as a member.
    pub(crate) fn other_instance_shown(
        &mut self,
        link: LinkId,
        shown: &Genesis,
        members: &Membership,
        is_new_cluster: bool,
        local: &mut Local,
    ) -> Result<(), ReplicaError> {
        let ours = local.instance();
        let theirs = InstanceId(shown.instance);
        let has_address = member_at(&shown.membership, &local.settings.address).is_some();
        let has_name = member_named(&shown.membership, &local.identity.name).is_some();
        let lineage = Lineage::of(ours);
        // An import does not record the cluster that its data came from, so it has replaced none.
        let is_outdated = match lineage.is_import() {
            true => lineage.supersedes(Lineage::of(theirs)),
            false => lineage.is_later_than(Lineage::of(theirs)),
        };
        // A restored node supersedes its predecessor only under the name of the member at its
        // address.
        let is_unnoticed = has_address
            && !has_name
            && lineage.supersedes(Lineage::of(theirs))
            && !lineage.shares_log_with(Lineage::of(theirs));
        let is_rival = shown.cluster == local.identity.cluster
            && theirs != ours
            && (!is_outdated || is_unnoticed);
        if !is_rival || !(has_address || has_name) {
            return Ok(());
        }
        let peer = self.links.claimed(link);
        // The sender's instance is compared before its release, which may be an old one that shows
        // its first membership. That may lack the sender.
        let is_unlisted = peer.is_some_and(|peer| !shown.membership.contains(peer.node));
        let peer = format!("`{}`", peer.map_or("", |peer| &peer.hello.name).escape_debug());
        let size = members.nodes.len();
        let their_size = shown.membership.nodes.len() + usize::from(is_unlisted);
        // Unrelated clusters reuse names, so a name counts only if this node chose the peer.
        let is_claimed = has_address || matches!(link, LinkId::Dialled(_));
        // Such a node was probably a member that lost its directory and bootstrapped again. A
        // cluster that has grown, or was recovered or restored, is only warned.
        if is_claimed && is_new_cluster && their_size > 1 && !local.settings.forbid_bootstrap {
            let name = local.identity.name.clone();
            return Err(ReplicaError::SecondInstance { name, ours, theirs, peer });
        }
        let description = format!(
            "this node belongs to instance {ours}, but {peer} of instance {theirs} lists its name \
             or address as a member"
        );
        // The members that a restore has left over do no harm unless they can still commit.
        let is_left_over = |id| {
            let node = shown.membership.nodes.get(&id);
            node.is_some_and(|node| member_at(members, &node.address).is_none())
        };
        let is_harmless = lineage.is_later_than(Lineage::of(theirs))
            && !shown.membership.has_quorum(is_left_over);
        let fails_readiness = has_address && their_size >= size && !is_harmless;
        self.conflicts.record(Conflict { instance: theirs, description, fails_readiness }, local);
        Ok(())
    }
}
