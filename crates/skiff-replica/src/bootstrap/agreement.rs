//! Decides whether new nodes may create a cluster. They must agree unanimously.
//!
//! A majority is not enough: overlapping peer lists would form two clusters, and a majority of
//! emptied disks would form a second cluster beside the data. So every connected new node must list
//! the same nodes, all of those must be connected, and no list may still grow. Once that has lasted
//! for an election timeout, which gives an unlisted member time to connect, the node with the
//! lowest name creates the cluster. In every other case all nodes wait, without a timeout.
//!
//! The creator's state becomes that of all members. Nodes that have imported a state therefore also
//! require equal imports, or the writes that only one of them has would be lost.
//!
//! A node's *peer list* has the addresses that the user gave it, and is *closed* once the user
//! declares it complete, or while nothing has been added for some time. Each new node sends its
//! list in its *hello*, the handshake message that it repeats on every connection. A hello names an
//! *instance*, the ID of one lifetime of a cluster, if its sender is a member or has lost its data
//! and rejoins.

use std::collections::BTreeSet;

use skiff_core::{Instant, Node, NodeId};
use skiff_transport::{Fitness, Hello, Listed, Profile};

use crate::{
    event::Event,
    local::Local,
    peers::{Links, Peer},
    status::Waiting,
};

#[derive(Debug, Default)]
pub(super) struct Agreement {
    /// The user has declared the peer list complete.
    is_closed: bool,
    /// When a peer was last added. A list that is not closed explicitly closes some time after
    /// that.
    changed_at: Instant,
    /// The obstacles to a bootstrap, since when they are the same, and those last reported.
    waits: Vec<Waiting>,
    waits_since: Instant,
    reported: Vec<Waiting>,
    /// The members met so far. They prove that a cluster exists, even while they are down.
    met: Vec<Waiting>,
}

/// The state of the agreement at one instant.
#[derive(Debug)]
pub(crate) struct Survey {
    /// This node and the connected nodes of its peer list.
    pub(super) list: BTreeSet<Listed>,
    /// The addresses of the peer list at which no node has answered.
    pub(super) unresolved: Vec<String>,
    /// The list will not grow.
    pub(super) is_closed: bool,
    /// No peer has, or may have, another import than this node.
    pub(super) has_equal_imports: bool,
    pub(super) waits: Vec<Waiting>,
    /// The first members, if all agree and this node is the one to create the cluster.
    pub(super) members: Option<Vec<(NodeId, Node)>>,
}

impl Agreement {
    pub(super) fn new(local: &Local) -> Self {
        Self { changed_at: local.now, waits_since: local.now, ..Self::default() }
    }

    pub(super) const fn peer_added(&mut self, now: Instant) {
        self.changed_at = now;
    }

    pub(super) const fn close(&mut self) {
        self.is_closed = true;
    }

    /// Remembers the member that `wait` is about, in place of any earlier one with its name or
    /// address.
    pub(super) fn remember(&mut self, wait: &Waiting) {
        if let Waiting::Admission { name, address, .. } = wait {
            self.met.retain(|met| !is_for(met, name, address));
            self.met.push(wait.clone());
        }
    }

    pub(super) fn waits(&self) -> &[Waiting] {
        &self.waits
    }

    /// Records the obstacles, and reports them once they have lasted for an election timeout.
    pub(super) fn set_waits(&mut self, waits: Vec<Waiting>, local: &mut Local) {
        if waits != self.waits {
            self.waits = waits;
            self.waits_since = local.now;
        }
        if self.waits != self.reported
            && (self.waits.is_empty() || local.now >= self.stable_at(local))
        {
            self.reported.clone_from(&self.waits);
            local.emit(Event::Waiting(self.waits.clone()));
        }
    }

    pub(super) fn deadline(&self, local: &Local) -> Option<Instant> {
        let close = Some(self.closes_at(local)).filter(|at| !self.is_closed && *at > local.now);
        let is_pending = self.waits != self.reported || self.waits.is_empty();
        close.into_iter().chain(is_pending.then(|| self.stable_at(local))).min()
    }

    /// Whether all nodes have agreed for long enough.
    pub(super) fn is_stable(&self, local: &Local) -> bool {
        self.waits.is_empty() && local.now >= self.stable_at(local)
    }

    fn stable_at(&self, local: &Local) -> Instant {
        let limit = local.settings.startup_delay.unwrap_or(u64::MAX);
        self.waits_since.after(local.timeouts.election.min(limit))
    }

    const fn closes_at(&self, local: &Local) -> Instant {
        self.changed_at.after(local.timeouts.peer_list)
    }

    /// Collects every obstacle to a bootstrap in `Survey::waits`. If there is none, this node is
    /// the one to create the cluster, and `Survey::members` is set. The caller then still waits for
    /// `is_stable`.
    ///
    /// `rejoins` is set if this node had a cluster. It is an obstacle that never ends, so such a
    /// node never creates another cluster.
    pub(super) fn survey(
        &mut self,
        rejoins: Option<Waiting>,
        links: &Links,
        local: &Local,
    ) -> Survey {
        // A node that rejoins is blocked already, and reports that more specific reason.
        let is_forbidden = local.settings.forbid_bootstrap && rejoins.is_none();
        let myself = Listed { name: local.identity.name.clone(), node: local.id() };
        let is_closed = self.is_closed || local.now >= self.closes_at(local);
        let mut survey = Survey {
            list: BTreeSet::from([myself.clone()]),
            unresolved: Vec::new(),
            is_closed,
            has_equal_imports: true,
            waits: rejoins.into_iter().collect(),
            members: None,
        };
        // The comparison needs the resolved list, and finds the members to remember.
        survey.resolve(links);
        survey.compare(links, local);
        self.remember_members(links, &mut survey.waits);
        // A cluster that is created now would lack the peers that are added a moment later.
        if !survey.is_closed && survey.has_peers() {
            survey.waits.push(Waiting::OwnList);
        }
        // A complete list that names only this node describes a cluster of one. The user must have
        // closed it, and a node that is configured as a learner cannot be the only voter.
        let is_alone =
            self.is_closed && !local.settings.learner && links.listed().any(|dial| dial.is_own);
        if !survey.has_peers() && !is_alone && survey.waits.is_empty() {
            survey.waits.push(Waiting::Peers);
        }
        // The node took another name of its own address for a peer, and may have quarantined its
        // data to rejoin there. A cluster of one would be a second cluster.
        if !survey.has_peers() && local.settings.rejoins && survey.waits.is_empty() {
            survey.waits.push(Waiting::RejoinsAlone);
        }
        if survey.waits.is_empty() {
            // All listed nodes agree on the list, so only one of them finds itself first.
            match survey.list.first() {
                Some(first) if *first != myself => {
                    survey.waits.push(Waiting::Founder { name: first.name.clone() });
                }
                _ => survey.members = Some(Survey::first_members(links, local)),
            }
        }
        // The survey was still needed: it finds the members of an existing cluster, and the peers
        // that are unreachable or rejected.
        if is_forbidden {
            survey.forbid();
        }
        survey
    }

    /// Keeps waiting for the cluster of a member that has disconnected, unless that member returns
    /// as a new node.
    fn remember_members(&mut self, links: &Links, waits: &mut Vec<Waiting>) {
        for (link, peer) in links.peers().filter(|(_, peer)| peer.instance().is_none()) {
            self.met.retain(|met| !is_for(met, &peer.hello.name, &links.address(link)));
        }
        for wait in waits.iter() {
            self.remember(wait);
        }
        let away: Vec<_> = self.met.iter().filter(|met| !waits.contains(met)).cloned().collect();
        waits.extend(away);
    }
}

impl Survey {
    /// Whether a peer belongs to an existing cluster. This node then agrees to no new one.
    pub(super) fn sees_cluster(&self) -> bool {
        let is_of_one = |wait: &Waiting| {
            matches!(wait, Waiting::Admission { .. } | Waiting::PeerReturns { .. })
        };
        self.waits.iter().any(is_of_one)
    }

    /// This node neither creates a cluster nor agrees to a peer creating one: it reports its list
    /// as open, which blocks every peer. The obstacles that suggest a coming bootstrap are dropped.
    fn forbid(&mut self) {
        self.is_closed = false;
        self.members = None;
        self.waits.retain(|wait| {
            !matches!(
                wait,
                Waiting::Peers
                    | Waiting::RejoinsAlone
                    | Waiting::OwnList
                    | Waiting::PeerList { .. }
                    | Waiting::Founder { .. }
            )
        });
        if !self.sees_cluster() {
            self.waits.insert(0, Waiting::BootstrapForbidden);
        }
    }

    fn has_peers(&self) -> bool {
        self.list.len() > 1 || !self.unresolved.is_empty()
    }

    /// Resolves each address of the peer list to the node that answers there.
    fn resolve(&mut self, links: &Links) {
        for dial in links.listed().filter(|dial| !dial.is_own) {
            if let Some(peer) = dial.link.and_then(|link| links.peer(link)) {
                self.list.insert(listed(peer));
                continue;
            }
            let address = dial.address.clone();
            self.unresolved.push(address.clone());
            self.waits.push(match &dial.rejection {
                Some(reason) => Waiting::Refused { address, reason: reason.clone() },
                None => Waiting::Address { address },
            });
        }
    }

    /// Compares the peer list with that of every connected node.
    ///
    /// Each peer adds at most one obstacle. A peer that belongs or belonged to a cluster proves
    /// that the cluster exists, whatever its list says.
    fn compare(&mut self, links: &Links, local: &Local) {
        for (link, peer) in links.peers() {
            let hello = &peer.hello;
            let name = hello.name.clone();
            let address = links.address(link);
            if let Some(instance) = peer.instance().filter(|_| peer.is_member()) {
                let reason =
                    links.get(link).map(|link| link.not_admitted.clone()).unwrap_or_default();
                self.waits.push(Waiting::Admission { name, address, instance, reason });
            } else if let Some(instance) = peer.instance() {
                self.waits.push(Waiting::PeerReturns { name, address, instance });
            } else if let Some(wait) = other_import(links.profile(link), hello, &address, local) {
                self.has_equal_imports = false;
                self.waits.push(wait);
            } else if let Some(wait) = self.differs(peer, address) {
                self.waits.push(wait);
            } else if !hello.unresolved.is_empty() {
                let addresses = hello.unresolved.clone();
                self.waits.push(Waiting::PeerWaits { name, addresses });
            } else if !hello.list_closed {
                self.waits.push(Waiting::PeerList { name });
            }
        }
    }

    /// Reports a new peer that lists other nodes. An unresolved address is no difference yet.
    fn differs(&self, peer: &Peer, address: String) -> Option<Waiting> {
        let hello = &peer.hello;
        let theirs: BTreeSet<Listed> = hello.list.iter().cloned().collect();
        let names = |one: &BTreeSet<Listed>, other: &BTreeSet<Listed>| -> Vec<String> {
            one.difference(other).map(|listed| listed.name.clone()).collect()
        };
        // The peer may have connected to this node before this node could reach it.
        let awaited = self.unresolved.contains(&hello.address);
        let expected = awaited || self.list.contains(&listed(peer));
        let only_there = match self.unresolved.is_empty() {
            true => names(&theirs, &self.list),
            false if expected => Vec::new(),
            // Its other nodes may be the ones that are unresolved here.
            false => vec![hello.name.clone()],
        };
        // Likewise, the nodes that only this list has may be the ones that are unresolved at the
        // peer.
        let unknown_there = !hello.unresolved.is_empty();
        let only_here = if unknown_there { Vec::new() } else { names(&self.list, &theirs) };
        if only_there.is_empty() && only_here.is_empty() && expected {
            return None;
        }
        Some(Waiting::OtherList { name: hello.name.clone(), address, only_there, only_here })
    }

    /// The members of the new cluster, each with the address that others are to dial.
    fn first_members(links: &Links, local: &Local) -> Vec<(NodeId, Node)> {
        let others = links.listed().filter_map(|dial| {
            let Peer { node, hello, .. } = links.peer(dial.link?)?;
            let Hello { name, address, feature_level, .. } = hello;
            let address = if address.is_empty() { &dial.address } else { address };
            let name = name.clone();
            let address = address.clone();
            let member = Node { name, address, level: *feature_level };
            Some((*node, member.with_machine_version(hello.machine_version)))
        });
        others.chain([(local.id(), local.as_member())]).collect()
    }
}

/// Reports a new peer that has another import than this node, or has not said yet which it has.
fn other_import(profile: Profile, hello: &Hello, address: &str, local: &Local) -> Option<Waiting> {
    if profile.imported_state == local.settings.imported_state {
        return None;
    }
    let name = hello.name.clone();
    // The profile follows the first hello.
    if profile.fitness == Fitness::Unknown {
        return Some(Waiting::PeerList { name });
    }
    Some(Waiting::OtherImport { name, address: address.to_owned() })
}

/// Whether `wait` is about the member with this name or address.
fn is_for(wait: &Waiting, name: &str, at: &str) -> bool {
    match wait {
        Waiting::Admission { name: met, address, .. } => met == name || address == at,
        _ => false,
    }
}

fn listed(peer: &Peer) -> Listed {
    Listed { name: peer.hello.name.clone(), node: peer.node }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::context;

    #[test]
    fn one_silent_peer_blocks_the_bootstrap() {
        let mut cx = context();
        let mut agreement = Agreement::new(&cx.local);
        cx.peers.add_listed("b:1", &mut cx.local);
        agreement.close();
        let survey = agreement.survey(None, cx.links(), &cx.local);
        assert_eq!(survey.waits, [Waiting::Address { address: "b:1".into() }]);
        assert!(survey.members.is_none());
    }
}
