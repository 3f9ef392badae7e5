//! The table of connections, dialled addresses and known peers.

use std::collections::{BTreeMap, BTreeSet};

use skiff_core::{Index, Instant, NodeId, Term};
use skiff_storage::InstanceId;
use skiff_transport::{Hello, Profile, Standing};

use crate::types::LinkId;

/// A connection.
#[derive(Debug, Default)]
pub(crate) struct Link {
    is_up: bool,
    /// The address that was dialled; `None` for an accepted connection.
    address: Option<String>,
    /// The other end, once it has sent a hello.
    pub(super) peer: Option<Peer>,
    /// The peer's latest profile. It is valid only for the process that sent it.
    profile: Profile,
    pub(super) up_since: Instant,
    pub(crate) heard_at: Instant,
    /// When the latest valid hello arrived.
    pub(super) hello_at: Instant,
    /// Set for a rejected peer: the connection stays open until then for a last message.
    pub(super) close_at: Option<Instant>,
    genesis_sent_at: Option<Instant>,
    /// The latest reason why the new node at either end is not admitted.
    pub(crate) not_admitted: String,
}

/// The other end of a connection, with its latest hello.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) node: NodeId,
    pub(crate) boot: u64,
    pub(crate) hello: Hello,
}

impl Peer {
    /// Whether `other` is a different node with the same name.
    pub(crate) fn shares_name(&self, other: &Self) -> bool {
        self.node != other.node && self.hello.name == other.hello.name
    }

    /// Whether the peer claims to be a member of a cluster.
    pub(crate) fn is_member(&self) -> bool {
        self.hello.standing == Standing::Member
    }

    /// Whether the peer belongs to no cluster.
    pub(crate) fn is_new(&self) -> bool {
        self.hello.standing == Standing::Fresh
    }

    pub(crate) fn is_client(&self) -> bool {
        self.hello.standing == Standing::Client
    }

    pub(crate) fn instance(&self) -> Option<InstanceId> {
        self.hello.instance.map(InstanceId)
    }
}

/// An address that this node dials.
#[derive(Debug, Default)]
pub(crate) struct Dial {
    pub(crate) address: String,
    /// The address is on the user's peer list.
    is_listed: bool,
    /// `None` between attempts.
    pub(crate) link: Option<LinkId>,
    /// The address leads to this node itself.
    pub(crate) is_own: bool,
    /// Why the node at the address was rejected.
    pub(crate) rejection: Option<String>,
    redial_at: Option<Instant>,
}

/// A node's history, against which its next hello is checked for a stale or copied directory.
#[derive(Clone, Debug)]
pub(crate) struct Seen {
    pub(crate) boot: u64,
    /// The random number of its latest process.
    pub(crate) nonce: u64,
    /// The highest term and commit index that any of its processes had made durable.
    pub(super) term: Term,
    pub(super) committed: Index,
    pub(super) address: String,
    pub(crate) heard_at: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct Links {
    links: BTreeMap<LinkId, Link>,
    /// The `close_at` of each connection that has one, so that a deadline visits no other.
    closing: BTreeMap<LinkId, Instant>,
    dials: Vec<Dial>,
    /// The preferred connection to each node.
    paths: BTreeMap<NodeId, LinkId>,
    seen: BTreeMap<NodeId, Seen>,
    last_dialled: u64,
    any_full: bool,
}

impl Links {
    /// Whether a connected peer reports a full disk.
    pub(crate) const fn any_full(&self) -> bool {
        self.any_full
    }

    pub(crate) fn get(&self, link: LinkId) -> Option<&Link> {
        self.links.get(&link)
    }

    pub(crate) fn dials(&self) -> &[Dial] {
        &self.dials
    }

    /// The user's peer list.
    pub(crate) fn listed(&self) -> impl Iterator<Item = &Dial> {
        self.dials.iter().filter(|dial| dial.is_listed)
    }

    pub(crate) fn seen(&self, node: NodeId) -> Option<&Seen> {
        self.seen.get(&node)
    }

    pub(crate) fn last_heard(&self, node: NodeId) -> Option<Instant> {
        let linked = self.paths.get(&node).and_then(|link| self.links.get(link));
        linked.map(|link| link.heard_at).max(self.seen(node).map(|seen| seen.heard_at))
    }

    /// The preferred connection to a node.
    pub(crate) fn path(&self, node: NodeId) -> Option<LinkId> {
        self.paths.get(&node).copied()
    }

    /// The preferred connection to each node.
    pub(crate) fn paths(&self) -> Vec<LinkId> {
        self.paths.values().copied().collect()
    }

    /// The latest hello of a connected node.
    pub(crate) fn hello_of(&self, node: NodeId) -> Option<&Hello> {
        Some(&self.peer(self.path(node)?)?.hello)
    }

    /// The accepted peer on a connection.
    pub(crate) fn peer(&self, link: LinkId) -> Option<&Peer> {
        self.links.get(&link).filter(|link| link.close_at.is_none())?.peer.as_ref()
    }

    /// The profile of the peer on a connection; the default if it has sent none.
    pub(crate) fn profile(&self, link: LinkId) -> Profile {
        self.links.get(&link).map(|link| link.profile).unwrap_or_default()
    }

    pub(super) fn set_profile(&mut self, link: LinkId, profile: Profile) {
        if let Some(link) = self.links.get_mut(&link) {
            link.profile = profile;
        }
    }

    /// The peer on a connection, even if it was rejected.
    pub(crate) fn claimed(&self, link: LinkId) -> Option<&Peer> {
        self.links.get(&link)?.peer.as_ref()
    }

    /// Each accepted node once, with its preferred connection. Clients are not included.
    pub(crate) fn peers(&self) -> impl Iterator<Item = (LinkId, &Peer)> {
        self.paths.values().filter_map(|link| Some((*link, self.peer(*link)?)))
    }

    /// The connections that are up and not about to close.
    pub(crate) fn open(&self) -> impl Iterator<Item = LinkId> {
        self.links.iter().filter(|(_, link)| link.is_open()).map(|(id, _)| *id)
    }

    /// When the oldest open connection without a valid hello came up.
    pub(crate) fn unverified_since(&self) -> Option<Instant> {
        let unverified = self.links.values().filter(|link| link.is_open() && link.peer.is_none());
        unverified.map(|link| link.up_since).min()
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = LinkId> {
        self.links.keys().copied()
    }

    /// The open connections of a node. The ID that a client claims is ignored.
    pub(crate) fn of_node(&self, node: NodeId) -> impl Iterator<Item = (LinkId, &Link)> {
        let links = self.links.iter().filter(move |(_, link)| link.leads_to(node));
        links.map(|(id, link)| (*id, link))
    }

    /// When the oldest open connection of a node came up.
    pub(crate) fn connected_since(&self, node: NodeId) -> Option<Instant> {
        self.of_node(node).map(|(_, link)| link.up_since).min()
    }

    /// The address of the other end, for messages.
    pub(crate) fn address(&self, link: LinkId) -> String {
        let advertised = self.claimed(link).map(|peer| &peer.hello.address);
        let dialled = self.links.get(&link).and_then(|link| link.address.as_ref());
        let known = dialled.or_else(|| advertised.filter(|address| !address.is_empty()));
        known.cloned().unwrap_or_else(|| format!("connection {link}"))
    }

    /// The dialled address of a connection; empty for an accepted one.
    pub(crate) fn dialled_at(&self, link: LinkId) -> String {
        self.links.get(&link).and_then(|link| link.address.clone()).unwrap_or_default()
    }

    fn dial_of(&mut self, link: LinkId) -> Option<&mut Dial> {
        self.dials.iter_mut().find(|dial| dial.link == Some(link))
    }

    pub(super) fn set_rejection(&mut self, link: LinkId, reason: String) {
        if let Some(dial) = self.dial_of(link) {
            dial.rejection = Some(reason);
        }
    }

    /// Returns whether this node dialled the connection.
    pub(super) fn mark_own(&mut self, link: LinkId) -> bool {
        let Some(dial) = self.dial_of(link) else { return false };
        dial.is_own = true;
        dial.rejection = None;
        true
    }

    /// Dials an address again that once led to this node itself.
    pub(super) fn unmark_own(&mut self, address: &str, redial_at: Instant) {
        for dial in self.dials.iter_mut().filter(|dial| dial.is_own && dial.address == address) {
            dial.is_own = false;
            dial.redial_at = Some(redial_at);
        }
    }

    pub(super) fn defer_admission(&mut self, link: LinkId, reason: &str) -> bool {
        let Some(link) = self.links.get_mut(&link) else { return false };
        let is_new = link.not_admitted != reason;
        reason.clone_into(&mut link.not_admitted);
        is_new
    }

    pub(super) fn permit_genesis(&mut self, link: LinkId, now: Instant, interval: u64) -> bool {
        let is_due =
            |link: &&mut Link| link.genesis_sent_at.is_none_or(|at| now >= at.after(interval));
        let due = self.links.get_mut(&link).filter(is_due);
        due.map(|link| link.genesis_sent_at = Some(now)).is_some()
    }

    pub(super) fn undial(&mut self, keep: Option<&BTreeSet<String>>) -> Vec<LinkId> {
        let stays = |dial: &Dial| {
            keep.is_some_and(|keep| dial.is_listed || dial.is_own || keep.contains(&dial.address))
        };
        self.dials.extract_if(.., |dial| !stays(dial)).filter_map(|dial| dial.link).collect()
    }

    /// Returns the new connection, or `None` if the address is already dialled.
    pub(super) fn dial(&mut self, address: &str, is_listed: bool) -> Option<LinkId> {
        if let Some(dial) = self.dials.iter_mut().find(|dial| dial.address == address) {
            dial.is_listed |= is_listed;
            return None;
        }
        self.dials.push(Dial { address: address.to_owned(), is_listed, ..Dial::default() });
        self.connect(self.dials.len() - 1)
    }

    pub(super) fn add_own(&mut self, address: &str) {
        let address = address.to_owned();
        self.dials.push(Dial { address, is_listed: true, is_own: true, ..Dial::default() });
    }

    /// An unused ID for an outgoing connection.
    pub(super) const fn next_id(&mut self) -> LinkId {
        self.last_dialled += 1;
        LinkId::Dialled(self.last_dialled)
    }

    fn connect(&mut self, at: usize) -> Option<LinkId> {
        let link = self.next_id();
        let dial = self.dials.get_mut(at)?;
        dial.link = Some(link);
        dial.redial_at = None;
        self.links.insert(link, Link { address: Some(dial.address.clone()), ..Link::default() });
        Some(link)
    }

    pub(super) fn up(&mut self, link: LinkId, now: Instant) -> bool {
        if let LinkId::Accepted(_) = link {
            self.links.entry(link).or_default();
        }
        let Some(link) = self.links.get_mut(&link) else { return false };
        link.is_up = true;
        link.up_since = now;
        link.heard_at = now;
        true
    }

    /// Records traffic on a connection, and returns the connection if it is up.
    pub(super) fn heard(&mut self, link: LinkId, now: Instant) -> Option<&Link> {
        let link = self.links.get_mut(&link).filter(|link| link.is_up)?;
        link.heard_at = now;
        Some(link)
    }

    pub(super) fn all_heard(&mut self, now: Instant) {
        self.links.values_mut().filter(|link| link.is_up).for_each(|link| link.heard_at = now);
    }

    /// Counts a node as heard on all of its open connections.
    pub(super) fn set_heard(&mut self, node: NodeId, at: Instant) {
        for link in self.links.values_mut().filter(|link| link.leads_to(node)) {
            link.heard_at = at;
        }
        if let Some(seen) = self.seen.get_mut(&node) {
            seen.heard_at = seen.heard_at.max(at);
        }
    }

    /// Records a valid hello. Returns whether this is the first connection to that node.
    pub(super) fn accept(&mut self, link: LinkId, peer: Peer) -> bool {
        let Peer { node, boot, hello: Hello { nonce, term, committed, .. } } = peer;
        let before = self.seen(node).map(|seen| (seen.term, seen.committed)).unwrap_or_default();
        // A delayed hello must not lower the values that later processes are checked against.
        let term = term.max(before.0);
        let committed = committed.max(before.1);
        let address = peer.hello.address.clone();
        let is_client = peer.is_client();
        if let Some(dial) = self.dial_of(link) {
            dial.rejection = None;
        }
        let Some(link) = self.links.get_mut(&link) else { return false };
        // A dialled link is reused after a reconnection. The profile, with its lease promise, is
        // valid only for the process that sent it.
        if link.peer.as_ref().is_none_or(|before| (before.node, before.boot) != (node, boot)) {
            link.profile = Profile::default();
        }
        link.peer = Some(peer);
        link.hello_at = link.heard_at;
        // A client's ID is not verified, so it must enter neither the history nor the paths.
        if is_client {
            return false;
        }
        let heard_at = link.heard_at;
        self.seen.insert(node, Seen { boot, nonce, term, committed, address, heard_at });
        let is_first = !self.paths.contains_key(&node);
        self.choose_path(node);
        is_first
    }

    pub(super) fn linger(&mut self, id: LinkId, peer: Peer, until: Instant) {
        if let Some(link) = self.links.get_mut(&id) {
            self.closing.insert(id, until);
            link.is_up = true;
            link.peer = Some(peer);
            link.close_at = Some(until);
        }
    }

    /// Marks a connection as down. Returns the node on it, if that was its last connection.
    pub(super) fn down(&mut self, id: LinkId) -> Option<Peer> {
        let link = self.links.get_mut(&id)?;
        link.is_up = false;
        link.genesis_sent_at = None;
        let peer = link.peer.take()?;
        self.closing.remove(&id);
        // Neither a rejected peer nor a client was counted as a connected node.
        if link.close_at.take().is_some() || peer.is_client() {
            return None;
        }
        if let Some(seen) = self.seen.get_mut(&peer.node) {
            seen.heard_at = seen.heard_at.max(link.heard_at);
        }
        self.choose_path(peer.node);
        (!self.paths.contains_key(&peer.node)).then_some(peer)
    }

    pub(super) fn forget(&mut self, link: LinkId, redial_at: Option<Instant>) {
        if let Some(dial) = self.dial_of(link) {
            dial.link = None;
            dial.redial_at = redial_at;
        }
        self.links.remove(&link);
        self.closing.remove(&link);
    }

    pub(super) fn forget_node(&mut self, node: NodeId) {
        self.seen.remove(&node);
    }

    /// Rejected connections whose time is up, and accepted ones without a hello after `handshake`.
    pub(super) fn due_to_close(&self, now: Instant, handshake: u64) -> Vec<LinkId> {
        let is_due = |(id, link): &(&LinkId, &Link)| match link.close_at {
            Some(at) => at <= now,
            None => {
                let is_silent = matches!(id, LinkId::Accepted(_)) && link.peer.is_none();
                is_silent && now.since(link.up_since) > handshake
            }
        };
        self.links.iter().filter(is_due).map(|(id, _)| *id).collect()
    }

    pub(super) fn redial(&mut self, now: Instant) -> Vec<(LinkId, String)> {
        let is_due = |dial: &Dial| dial.redial_at.is_some_and(|at| at <= now);
        let due: Vec<usize> =
            (0..self.dials.len()).filter(|at| self.dials.get(*at).is_some_and(is_due)).collect();
        due.into_iter()
            .filter_map(|at| Some((self.connect(at)?, self.dials.get(at)?.address.clone())))
            .collect()
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let redials = self.dials.iter().filter_map(|dial| dial.redial_at);
        redials.chain(self.closing.values().copied()).min()
    }

    /// Chooses the connection for messages to `node`, and updates `any_full`.
    fn choose_path(&mut self, node: NodeId) {
        // Dialled connections sort before accepted ones, and older before newer.
        let best = self.of_node(node).next().map(|(id, _)| id);
        match best {
            Some(link) => self.paths.insert(node, link),
            None => self.paths.remove(&node),
        };
        let any_full = self.peers().any(|(_, peer)| peer.hello.full);
        self.any_full = any_full;
    }
}

impl Link {
    fn leads_to(&self, node: NodeId) -> bool {
        let is_node = |peer: &Peer| peer.node == node && !peer.is_client();
        self.is_open() && self.peer.as_ref().is_some_and(is_node)
    }

    const fn is_open(&self) -> bool {
        self.is_up && self.close_at.is_none()
    }
}
