//! Detects other instances of the cluster that use the names or addresses of its members.

use std::collections::BTreeMap;

use skiff_core::{Instant, Membership};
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
    view::{member_at, member_named},
};

/// Bounds the memory that non-members can occupy.
const CONFLICTS_MAX: usize = 16;

/// Conflicts expire, so that they clear once the other instance is stopped.
#[derive(Debug, Default)]
pub(super) struct Conflicts(BTreeMap<(InstanceId, bool), (Conflict, Instant)>);

impl Conflicts {
    fn record(&mut self, conflict: Conflict, local: &mut Local) {
        self.0.retain(|_, (_, expiry)| local.now < *expiry);
        let Conflict { instance, description, fails_readiness } = conflict.clone();
        let (key, expiry) = ((instance, fails_readiness), local.now.after(local.timeouts.conflict));
        if (self.0.len() < CONFLICTS_MAX || self.0.contains_key(&key))
            && self.0.insert(key, (conflict, expiry)).is_none()
        {
            local.emit(Event::InstanceConflict { instance, description });
        }
    }
}

impl Peers {
    pub(crate) fn conflicts(&self, now: Instant) -> Vec<Conflict> {
        let current = self.conflicts.0.values().filter(|(_, expiry)| now < *expiry);
        current.map(|(conflict, _)| conflict.clone()).collect()
    }

    /// Records that a node of instance `theirs` has the name or address of `member`.
    pub(crate) fn member_contested(
        &mut self,
        member: &str,
        address: &str,
        theirs: InstanceId,
        local: &mut Local,
    ) {
        let ours = local.instance();
        let is_superseded = Lineage::of(theirs).supersedes(Lineage::of(ours));
        let description = if is_superseded {
            format!(
                "instance {theirs} at {address} was recovered from this node's instance {ours} \
                 and replaces it: stop this node and keep its data directory"
            )
        } else if Lineage::of(ours).supersedes(Lineage::of(theirs)) {
            return;
        } else {
            format!(
                "the node at {address} has the name or address of member {member} of instance \
                 {ours}, but belongs to instance {theirs}"
            )
        };
        let conflict = Conflict { instance: theirs, description, fails_readiness: is_superseded };
        self.conflicts.record(conflict, local);
    }

    /// Compares the membership of another instance with this node's own. Fails if this node
    /// bootstrapped alone, is still alone, and a larger cluster lists it as a member.
    pub(crate) fn other_instance_shown(
        &mut self,
        link: LinkId,
        shown: &Genesis,
        members: &Membership,
        bootstrapped_alone: bool,
        local: &mut Local,
    ) -> Result<(), ReplicaError> {
        let (ours, theirs) = (local.instance(), InstanceId(shown.instance));
        let has_address = member_at(&shown.membership, &local.settings.address).is_some();
        let has_name = member_named(&shown.membership, &local.identity.name).is_some();
        let is_rival = shown.cluster == local.identity.cluster
            && theirs != ours
            && !Lineage::of(ours).is_later_than(Lineage::of(theirs));
        if !is_rival || !(has_address || has_name) {
            return Ok(());
        }
        let peer = self.links.claimed(link);
        // An older release shows the first membership, which may lack the sender.
        let is_unlisted = peer.is_some_and(|peer| !shown.membership.contains(peer.node));
        let peer = format!("`{}`", peer.map_or("", |peer| &peer.hello.name).escape_debug());
        let size = members.nodes.len();
        let their_size = shown.membership.nodes.len() + usize::from(is_unlisted);
        // Unrelated clusters reuse names, so a name counts only if this node chose the peer.
        let is_claimed = has_address || matches!(link, LinkId::Dialled(_));
        let is_new_cluster = size == 1 && bootstrapped_alone && Lineage::of(ours).is_initial();
        if is_claimed && is_new_cluster && their_size > 1 && !local.policy.forbid_bootstrap {
            let name = local.identity.name.clone();
            return Err(ReplicaError::SecondInstance { name, ours, theirs, peer });
        }
        let description = format!(
            "this node belongs to instance {ours}, but {peer} of instance {theirs} lists its name \
             or address as a member"
        );
        let fails_readiness = is_claimed && their_size >= size;
        self.conflicts.record(Conflict { instance: theirs, description, fails_readiness }, local);
        Ok(())
    }
}
