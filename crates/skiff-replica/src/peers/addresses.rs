//! Finds members whose new address is not in the log yet, and addresses that lead elsewhere.
//!
//! A member that moves dials the others, and the leader records its address. Two members that move
//! at once dial each other's old addresses, and if a quorum needs both, the log cannot change. So
//! each node lists the moved members that it is connected to in its hello. These addresses are only
//! hints: a node found there goes through the normal handshake.

use skiff_core::Raft;
use skiff_transport::Moved;

use super::links::{Links, Peer};
use crate::{
    event::Refusal,
    local::Local,
    types::LinkId,
    view::{View, member_at},
};

/// These limits keep a hello small, whatever addresses the peers advertise.
const MOVED_MAX: usize = 64;
const ADDRESS_MAX: usize = 1024;

/// The members that have been connected for a while at an address other than the log's. Without a
/// leader it lists all of them, because the other nodes' logs may differ.
pub(crate) fn moved(raft: &Raft, links: &Links, local: &Local) -> Vec<Moved> {
    let moved = |(link, Peer { node, hello, .. }): (_, &Peer)| {
        let known = raft.leader().and_then(|_| raft.membership().nodes.get(node));
        let has_moved = known.is_none_or(|known| known.address != hello.address)
            && (1..=ADDRESS_MAX).contains(&hello.address.len())
            && local.now.since(links.get(link)?.up_since) >= local.timeouts.address_gossip;
        has_moved.then(|| Moved { node: *node, address: hello.address.clone() })
    };
    same_instance(links, local).filter_map(moved).take(MOVED_MAX).collect()
}

/// The addresses that peers report for disconnected members: one per peer and member.
pub(crate) fn hinted(raft: &Raft, links: &Links, local: &Local) -> Vec<String> {
    let members = raft.membership().nodes.keys();
    let absent = members.filter(|id| **id != local.id() && links.path(**id).is_none());
    let hints = absent.flat_map(|id| {
        let peers = same_instance(links, local);
        peers.filter_map(|(_, peer)| peer.hello.moved.iter().find(|hint| hint.node == *id))
    });
    hints.map(|hint| hint.address.clone()).collect()
}

/// The addresses that connected members advertise, and the hints for the others.
pub(crate) fn current(raft: &Raft, links: &Links, local: &Local) -> Vec<String> {
    let peers = same_instance(links, local).map(|(_, peer)| peer);
    let members = peers.filter(|peer| raft.membership().contains(peer.node));
    members.map(|peer| peer.hello.address.clone()).chain(hinted(raft, links, local)).collect()
}

/// The rejection of a peer that answers at the `dialled` address of another member. A peer that
/// advertises the address has moved there, and one with the member's name replaces it.
pub(crate) fn wrong_node(
    dialled: &str,
    peer: &Peer,
    view: View<'_>,
    local: &Local,
) -> Option<Refusal> {
    let members = view.members?;
    let hello = &peer.hello;
    let member = member_at(members, dialled).filter(|id| *id != local.id())?;
    let expected = view.contact(member)?.name;
    let is_listed = members.nodes.get(&peer.node).is_some_and(|node| node.address == dialled);
    (!is_listed && hello.address != dialled && hello.name != expected).then(|| Refusal::WrongNode {
        expected,
        name: hello.name.clone(),
        address: hello.address.clone(),
    })
}

/// The peers that claim membership of this instance. The local log may not list them yet.
fn same_instance<'a>(links: &'a Links, local: &Local) -> impl Iterator<Item = (LinkId, &'a Peer)> {
    let instance = local.identity.instance;
    links.peers().filter(move |(_, peer)| peer.is_member() && peer.instance() == instance)
}
