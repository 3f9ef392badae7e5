//! Lists the peers for the node's status.

use super::{Peers, links::Peer};
use crate::{local::Local, status::PeerStatus, view::View};

impl Peers {
    /// Each other node once: members, then the user's peer list, then other connected nodes.
    pub(crate) fn statuses(&self, view: View<'_>, local: &Local) -> Vec<PeerStatus> {
        let members = view.members.into_iter().flat_map(|members| &members.nodes);
        let others = members.filter(|(id, _)| **id != local.id()).map(|(id, node)| PeerStatus {
            address: node.address.clone(),
            name: Some(node.name.clone()),
            node: Some(*id),
            connected: self.links.path(*id).is_some(),
            voter: view.is_voter(*id),
            ..PeerStatus::default()
        });
        let mut all: Vec<PeerStatus> = others.collect();
        for dial in self.links.listed().filter(|dial| !dial.is_own) {
            let peer = dial.link.and_then(|link| self.links.peer(link));
            let is_known = |one: &PeerStatus| {
                one.address == dial.address || peer.is_some_and(|peer| one.node == Some(peer.node))
            };
            if !all.iter().any(is_known) {
                all.push(peer.map_or_else(
                    || PeerStatus { address: dial.address.clone(), ..PeerStatus::default() },
                    |peer| of(peer, dial.address.clone(), true, view),
                ));
            }
        }
        for (link, peer) in self.links.peers() {
            if !all.iter().any(|one| one.node == Some(peer.node)) {
                all.push(of(peer, self.links.address(link), true, view));
            }
        }
        for peer in &mut all {
            let heard_at = peer.node.and_then(|node| self.links.last_heard(node));
            peer.last_contact = heard_at.map(|at| local.now.since(at));
        }
        all
    }
}

pub(super) fn of(peer: &Peer, address: String, connected: bool, view: View<'_>) -> PeerStatus {
    PeerStatus {
        address,
        name: Some(peer.hello.name.clone()),
        node: Some(peer.node),
        connected,
        voter: view.is_voter(peer.node),
        ..PeerStatus::default()
    }
}
