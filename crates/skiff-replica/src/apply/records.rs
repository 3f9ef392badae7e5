//! Keeps the membership's record of each member current. The recorded feature levels and versions
//! decide by which rules an entry is applied.

use skiff_core::{Change, Node, Raft};

use crate::{context::Context, level::SECRET, requests::validation::raise_feature_level};

/// On the leader, records one member's new address or version in the membership. Once all are
/// recorded, it raises the feature level to that of the secret, which the core then appends.
pub(crate) fn record_member_updates(raft: &mut Raft, cx: &Context) {
    let local = &cx.local;
    let peers = cx.links().peers().map(|(_, peer)| peer).filter(|peer| peer.is_member());
    let peers = peers.map(|peer| (peer.node, &peer.hello.address, peer.hello.feature_level));
    let me = (local.id(), &local.settings.address, local.settings.feature_level);
    // The core makes one membership change at a time. Later calls record the other members.
    let update = peers.chain([me]).filter(|_| raft.is_leader()).find_map(|(id, address, level)| {
        let known = raft.membership().nodes.get(&id)?;
        let address = if address.is_empty() { &known.address } else { address };
        let node = Node { name: known.name.clone(), address: address.clone(), level };
        let node = node.with_machine_version(cx.peers.machine_version(id, known, local));
        (node != *known).then_some(Change::Renew { id, node })
    });
    if let Some(change) = update {
        local.propose_change(raft, change);
    } else if raft.is_leader() && raft.membership().level < SECRET {
        raise_feature_level(SECRET, raft, local);
    }
}
