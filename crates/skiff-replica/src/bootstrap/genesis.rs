//! Sends and verifies the genesis: the state and membership that a cluster starts with.
//!
//! A state above 4 MiB is streamed into the initial snapshot, and restored from there. The node
//! deletes that snapshot once a newer snapshot or a stub exists and all of the cluster's first
//! members have joined. Later members receive a newer snapshot.

use bytes::Bytes;
use skiff_core::{LogTime, Membership, Position};
use skiff_storage::{InstanceId, SnapshotMeta};
use skiff_transport::{Admission, Body, Genesis};

use super::Bootstrap;
use crate::{
    apply::Member,
    context::Context,
    event::Refusal,
    local::Local,
    peers::Peer,
    snapshot::Snapshots,
    types::{GENESIS, LinkId},
};

impl Bootstrap {
    /// Sends its initial state to a new node that is in the committed `members`: the genesis if
    /// that is in memory, or else the newest snapshot.
    pub(crate) fn send_initial_state(
        &self,
        link: LinkId,
        members: &Membership,
        snapshots: &mut Snapshots,
        member: &mut Member,
        cx: &mut Context,
    ) {
        let (Some(genesis), Some(peer)) = (self.genesis.clone(), cx.links().peer(link)) else {
            return;
        };
        let node = peer.node;
        // Sending is rate-limited, because every hello of the new node leads here, and the genesis
        // can be large.
        if !cx.peers.permit_genesis(link, &cx.local) {
            return;
        }
        // Any other position marks a genesis whose content is not in memory.
        if genesis.position != GENESIS {
            let newest = snapshots.newest().clone();
            snapshots.supply(node, newest, Some(members.clone()), Some(member), cx);
        } else if genesis.membership.contains(node) {
            // A founder finds itself in the genesis. A later member needs the current membership
            // too.
            cx.send(link, Body::Genesis(Box::new(genesis)));
        } else {
            let admission = Admission { membership: members.clone(), genesis };
            cx.send(link, Body::Admission(Box::new(admission)));
        }
    }

    /// Sends the current membership to a node of another instance, in a genesis without content.
    pub(crate) fn show_membership(&self, link: LinkId, members: &Membership, cx: &mut Context) {
        if let Some(genesis) = self.genesis.clone()
            && cx.peers.permit_genesis(link, &cx.local)
        {
            let shown = without_content(Genesis { membership: members.clone(), ..genesis });
            cx.send(link, Body::Genesis(Box::new(shown)));
        }
    }

    pub(crate) fn unreadable_genesis(&self) -> Option<&str> {
        self.unreadable_genesis.as_deref()
    }

    /// Returns whether a new node can join with this genesis now. `admitted` is the current
    /// membership, for a node that is not one of the first members. The sender repeats the genesis.
    pub(crate) fn accepts_genesis(
        &mut self,
        link: LinkId,
        genesis: &Genesis,
        admitted: Option<&Membership>,
        cx: &mut Context,
    ) -> bool {
        if !admitted.unwrap_or(&genesis.membership).contains(cx.local.id()) {
            return false;
        }
        self.unreadable_genesis =
            cx.local.check_format(genesis.machine_version, &genesis.codec).err();
        if let Err(reason) = verify(link, genesis, admitted.is_none(), cx) {
            cx.peers.defer_admission(link, &reason);
            cx.peers.report(&cx.links().address(link), Refusal::Genesis { reason }, &mut cx.local);
            return false;
        }
        !self.quarantine_if_lost(link, cx)
    }
}

/// Checks that a genesis belongs to this cluster and to its sender's instance, and that the state
/// machine can read it. A founder also refuses it while a member of another instance is connected.
fn verify(link: LinkId, genesis: &Genesis, is_founder: bool, cx: &Context) -> Result<(), String> {
    let instance = Some(InstanceId(genesis.instance));
    let is_of_another = |(_, peer): &(_, &Peer)| peer.is_member() && peer.instance() != instance;
    if let Some((_, peer)) = cx.links().peers().find(is_of_another).filter(|_| is_founder) {
        return Err(format!("`{}` belongs to another instance of this cluster", peer.hello.name));
    }
    let senders = cx.links().peer(link).and_then(Peer::instance);
    if genesis.cluster != cx.local.identity.cluster || instance != senders {
        return Err("its cluster or instance differs from its sender's".to_owned());
    }
    if genesis.position != GENESIS {
        return Err(format!("its log position is {}, but must be {GENESIS}", genesis.position));
    }
    cx.local.check_format(genesis.machine_version, &genesis.codec)
}

/// Marks a genesis whose state is not in memory: it is too large, or this node never had it.
pub(super) fn without_content(genesis: Genesis) -> Genesis {
    Genesis { position: Position::ZERO, content: Bytes::new(), ..genesis }
}

pub(super) fn meta_of(genesis: &Genesis) -> SnapshotMeta {
    SnapshotMeta {
        instance: InstanceId(genesis.instance),
        position: genesis.position,
        membership: genesis.membership.clone(),
        machine_version: genesis.machine_version,
        codec: genesis.codec.clone(),
        time: LogTime::ZERO,
        terms: vec![(genesis.position.index, genesis.position.term)],
    }
}

pub(super) fn from_meta(meta: SnapshotMeta, content: Bytes, local: &Local) -> Genesis {
    in_cluster(local.identity.cluster.clone(), meta, content)
}

pub(super) fn in_cluster(cluster: String, meta: SnapshotMeta, content: Bytes) -> Genesis {
    Genesis {
        cluster,
        instance: meta.instance.0,
        position: meta.position,
        codec: meta.machine_codec().to_owned(),
        membership: meta.membership,
        machine_version: meta.machine_version,
        content,
    }
}
