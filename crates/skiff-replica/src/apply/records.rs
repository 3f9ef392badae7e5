//! Keeps the membership's record of each member current. The recorded feature levels and versions
//! decide by which rules an entry is applied.
//!
//! The membership records a new program shortly after its start. For example, the first upgraded
//! member may become the leader while all members are still recorded with version 1. Its commands
//! wait for the record, or the others would take a field of version 2 for a mistake.

use skiff_core::{Change, Node, Raft};

use crate::{
    context::Context, level::SECRET, local::Local, machine::strict_version,
    requests::validation::raise_feature_level,
};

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

/// On the leader, updates its record ahead of a command. Returns whether the command must wait.
pub(crate) fn awaits_own_record(raft: &mut Raft, cx: &Context) -> bool {
    if !is_leader_misrecorded(raft, &cx.local) {
        return false;
    }
    record_member_updates(raft, cx);
    is_leader_misrecorded(raft, &cx.local)
}

/// Whether this node leads, and the membership would give its commands the wrong rules: they would
/// be strict for another version than its own, or would needlessly precede the cluster's secret.
pub(crate) fn is_leader_misrecorded(raft: &Raft, local: &Local) -> bool {
    let settings = &local.settings;
    let members = raft.membership();
    let has_other_version = settings.skips_fields
        && strict_version(members).is_some_and(|version| version != settings.machine.version);
    // For example, the node was restored from the backup of an earlier release. With other members,
    // the raise could wait for one of them without a bound.
    let lacks_secret =
        members.level < SECRET && members.nodes.len() == 1 && settings.feature_level >= SECRET;
    (has_other_version || lacks_secret) && raft.is_leader() && can_record(local)
}

pub(super) const fn can_record(local: &Local) -> bool {
    !local.settings.core.options.fixed_membership
}
