//! Connections to other nodes and clients: dialling, handshakes, and filtering of messages.
//!
//! A *link* is one connection, dialled or accepted. Two members dial each other, so they usually
//! have two links. One of those is the *path*, on which messages to that node are sent. Each end
//! starts with a *hello*, which describes it, and repeats the hello periodically. A link has a
//! *peer* once a hello has passed the checks in `handshake`.
//!
//! An *instance* is one lifetime of a cluster; a bootstrap, restore or recovery creates a new one.
//! A node's *boot* counter rises with each start, so its ID and that counter identify one process,
//! unless its directory was copied or rolled back. A *host* is a process that runs nodes of many
//! clusters, called *groups*, behind one port.

pub(crate) mod addresses;
mod handshake;
mod instances;
mod links;
mod rejections;
pub(crate) mod repetition;
mod siblings;
mod status;

use std::collections::BTreeSet;

use skiff_core::{Instant, Membership, Message, Node, NodeId, Raft};
use skiff_transport::{Body, Envelope, Genesis, Hello, Profile};

pub(crate) use self::{
    handshake::{MISNAMED, Verdict, verify_hello},
    instances::{recorded_successor, supersession},
    links::{Dial, Links, Peer},
};
use self::{
    instances::Conflicts, rejections::Rejections, repetition::Announcement, siblings::Siblings,
};
use crate::{
    event::{Event, Refusal},
    job::Job,
    local::{GROUP, Local},
    types::LinkId,
    view::View,
};

#[derive(Debug)]
pub(crate) struct Peers {
    links: Links,
    rejections: Rejections,
    conflicts: Conflicts,
    siblings: Siblings,
    next_hello_at: Instant,
    /// In a group: the last periodic hello and profile.
    announced: Option<Box<Announcement>>,
}

/// An envelope that passed the connection's checks.
#[derive(Debug)]
pub(crate) enum Received {
    Hello(Box<Peer>),
    /// A message from the accepted peer with this ID.
    Message(NodeId, Body),
    /// A rejected node of another instance sent its membership.
    OtherInstance(Box<Genesis>),
    /// The link has no accepted hello, and the message is not of a kind that is merely dropped
    /// then. The peer must be rejected.
    BeforeHello,
    /// The peer is a host of groups, and must be rejected.
    Host,
}

impl Peers {
    pub(crate) fn new(local: &Local) -> Self {
        Self {
            links: Links::default(),
            rejections: Rejections::default(),
            conflicts: Conflicts::default(),
            siblings: Siblings::default(),
            next_hello_at: local.now.after(local.timeouts.election),
            announced: None,
        }
    }

    pub(crate) const fn links(&self) -> &Links {
        &self.links
    }

    pub(crate) const fn next_hello_at(&self) -> Instant {
        self.next_hello_at
    }

    /// Restarts the hello interval, and returns the connections that get a hello now.
    pub(crate) fn restart_hello_interval(&mut self, local: &Local) -> Vec<LinkId> {
        self.next_hello_at = local.now.after(local.timeouts.election);
        self.links.open().collect()
    }

    pub(crate) fn announced(&self) -> Option<&Announcement> {
        self.announced.as_deref()
    }

    pub(crate) fn set_announced(&mut self, announcement: Option<Announcement>) {
        self.announced = announcement.map(Box::new);
    }

    /// Records an extra hello or profile. It may report a state that ends before the next periodic
    /// one, which must then not be omitted.
    pub(crate) fn repeat_announcement(&mut self) {
        if let Some(announced) = &mut self.announced {
            announced.repeat();
        }
    }

    /// Stands in for the hellos that the other members of a busy group omit.
    pub(crate) fn presume_members_alive(&mut self, raft: &Raft, local: &Local) {
        for node in raft.membership().members() {
            let Some(path) = self.links.path(node) else { continue };
            if !repetition::explains_silence(path, raft, &self.links, local) {
                continue;
            }
            // A leader and a follower do exchange messages, though each sends on only one link.
            // Between two followers, the transport would have reported a silent link as down.
            let has_traffic = raft.is_leader() || raft.leader() == Some(node);
            let latest = self.links.of_node(node).map(|(_, link)| link.heard_at).max();
            if let Some(latest) = latest {
                self.links.set_heard(node, if has_traffic { latest } else { local.now });
            }
        }
    }

    /// Discounts time asleep. The transport would have reported a silent connection as down.
    pub(crate) fn skip(&mut self, nanos: u64, local: &Local) {
        self.next_hello_at = self.next_hello_at.after(nanos);
        self.links.all_heard(local.now);
    }

    pub(crate) fn deadline(&self, is_asleep: bool) -> Option<Instant> {
        let hello = self.links.open().next().filter(|_| !is_asleep).map(|_| self.next_hello_at);
        // Without another timer to advance the clock, a conflict would outlast its expiry.
        let all =
            [hello, self.conflicts.next_expiry(), self.links.deadline(), self.siblings.deadline()];
        all.into_iter().flatten().min()
    }

    /// Closes connections that timed out, and redials addresses that are due.
    pub(crate) fn tick(&mut self, view: View<'_>, local: &mut Local) {
        self.conflicts.expire(local.now);
        self.siblings.tick(view, &mut self.links, local);
        for link in self.links.due_to_close(local.now, local.timeouts.handshake) {
            self.close(link, true, local);
        }
        for (link, address) in self.links.redial(local.now) {
            local.push(Job::Connect { link, address });
        }
    }

    /// Adds an address to the user's peer list. Returns whether it is new.
    pub(crate) fn add_listed(&mut self, address: &str, local: &mut Local) -> bool {
        if self.links.listed().any(|dial| dial.address == address) {
            return false;
        }
        if address == local.settings.address {
            self.links.add_own(address);
        } else if let Some(link) = self.links.dial(address, true) {
            local.push(Job::Connect { link, address: address.to_owned() });
        }
        true
    }

    pub(crate) fn dial(&mut self, address: &str, local: &mut Local) {
        if let Some(link) = self.links.dial(address, false) {
            local.push(Job::Connect { link, address: address.to_owned() });
        }
    }

    pub(crate) fn dial_members(&mut self, members: &Membership, local: &mut Local) {
        for (id, Node { address, .. }) in &members.nodes {
            if *id != local.id() && !address.is_empty() {
                // Before the members were known, stale DNS may have led this node to itself.
                if *address != local.settings.address {
                    self.links.unmark_own(address, local.now);
                }
                self.dial(address, local);
            }
        }
    }

    /// Stops dialling all but the user's peer list and `keep`; with `None`, all addresses. Returns
    /// the connections to close.
    pub(crate) fn undial(&mut self, keep: Option<&BTreeSet<String>>) -> Vec<LinkId> {
        self.links.undial(keep)
    }

    pub(crate) fn connect_failed(&mut self, link: LinkId, reason: String, local: &mut Local) {
        // A former member's address may be in the notation of another transport.
        if self.is_probe(link) {
            return;
        }
        let address = self.links.address(link);
        self.links.set_rejection(link, reason.clone());
        self.links.forget(link, None);
        self.report(&address, Refusal::Address { reason }, local);
    }

    /// Returns whether the connection is still wanted, and so needs a hello.
    pub(crate) fn connected(&mut self, link: LinkId, now: Instant) -> bool {
        self.links.up(link, now)
    }

    /// Accepts a peer whose hello is valid.
    pub(crate) fn accept(&mut self, link: LinkId, peer: Peer, view: View<'_>, local: &mut Local) {
        if let Some(announced) = self.announced.as_mut().filter(|_| peer.is_member()) {
            announced.member_reported(&peer.hello);
        }
        if self.links.accept(link, peer)
            && let Some(peer) = self.links.peer(link)
        {
            let status = status::of(peer, self.links.address(link), true, view);
            local.emit(Event::PeerConnected(status));
        }
    }

    pub(crate) fn set_profile(&mut self, link: LinkId, profile: Profile) {
        self.links.set_profile(link, profile);
    }

    /// Marks a connection as down. Returns the peer's ID if it has no other connection.
    pub(crate) fn disconnected(
        &mut self,
        link: LinkId,
        reason: &str,
        view: View<'_>,
        local: &mut Local,
    ) -> Option<NodeId> {
        let address = self.links.address(link);
        let lost = self.links.down(link)?;
        let peer = status::of(&lost, address, false, view);
        local.emit(Event::PeerDisconnected { peer, reason: reason.to_owned() });
        Some(lost.node)
    }

    /// Discards the history of a disconnected non-member.
    pub(crate) fn forget_node(&mut self, node: NodeId) {
        self.links.forget_node(node);
    }

    pub(crate) fn close(&mut self, link: LinkId, redial: bool, local: &mut Local) {
        self.links.forget(link, redial.then(|| local.now.after(local.timeouts.redial)));
        local.push(Job::Close { link });
    }

    /// Closes a connection from this node to itself. Only the dialling end does so, because it
    /// knows the address.
    pub(crate) fn close_loop(&mut self, link: LinkId, local: &mut Local) {
        if self.links.mark_own(link) {
            self.close(link, false, local);
        }
    }

    /// Dials `address` again later, if it has led to this node itself.
    pub(crate) fn doubt_own(&mut self, address: &str, local: &Local) {
        self.links.unmark_own(address, local.now.after(local.timeouts.redial));
    }

    /// Closes the connection of a rejected peer.
    pub(crate) fn reject(&mut self, link: LinkId, reason: &Refusal, local: &mut Local) {
        self.links.set_rejection(link, reason.to_string());
        self.close(link, true, local);
    }

    /// Keeps the connection of a rejected peer open briefly, so that it can receive the reason.
    pub(crate) fn linger(&mut self, link: LinkId, peer: Peer, reason: &Refusal, local: &Local) {
        self.links.set_rejection(link, reason.to_string());
        self.links.linger(link, peer, local.now.after(local.timeouts.election));
    }

    /// Counts a rejection, and emits an event unless the same one was emitted recently.
    pub(crate) fn report(&mut self, address: &str, reason: Refusal, local: &mut Local) {
        if self.record(address, &reason, local.now) {
            local.emit(Event::PeerRefused { address: address.to_owned(), reason });
        }
    }

    /// Counts a rejection. Returns whether it should be reported.
    pub(crate) fn record(&mut self, address: &str, reason: &Refusal, now: Instant) -> bool {
        self.rejections.record(now, address, reason)
    }

    /// Counts a message that was dropped without an event.
    pub(crate) const fn count_dropped(&mut self) {
        self.rejections.count_one();
    }

    pub(crate) const fn rejected(&self) -> u64 {
        self.rejections.count()
    }

    /// Records why the new node on this connection is not admitted. Returns whether that changed.
    pub(crate) fn defer_admission(&mut self, link: LinkId, reason: &str) -> bool {
        self.links.defer_admission(link, reason)
    }

    /// Rate-limits the genesis. Returns whether it may be sent on this connection now.
    pub(crate) fn permit_genesis(&mut self, link: LinkId, local: &Local) -> bool {
        self.links.permit_genesis(link, local.now, local.timeouts.genesis_resend)
    }

    pub(crate) fn send(&self, link: LinkId, body: Body, local: &mut Local) {
        let to = self.links.claimed(link).map(|peer| peer.node).unwrap_or_default();
        let envelope = local.envelope(to, body);
        local.push(Job::Send { link, envelope, follows_entries: false });
    }

    /// Sends on the preferred connection to a node, or drops the message if there is none.
    pub(crate) fn send_to(&self, node: NodeId, body: Body, local: &mut Local) {
        if let Some(link) = self.links.path(node) {
            self.send(link, body, local);
        }
    }

    /// Checks an envelope against the connection's handshake. `None` if it is dropped.
    ///
    /// A hello is returned unverified: the caller passes it to `verify_hello`, and acts on the
    /// verdict.
    pub(crate) fn receive(
        &mut self,
        link: LinkId,
        envelope: Envelope,
        view: View<'_>,
        local: &Local,
    ) -> Option<Received> {
        let Envelope { group, from, to, boot, body } = envelope;
        // An envelope can still arrive for a link that is down or was closed. That is no fault of
        // the sender, and is not counted as a rejection.
        let connection = self.links.heard(link, local.now)?;
        // The peer is rejected already, and its link is about to close, so its messages are dropped
        // uncounted. One still matters: a node of another instance sends its membership in a
        // `Genesis`, which can show that this node created its own cluster by mistake.
        if connection.close_at.is_some() {
            let Body::Genesis(shown) = body else { return None };
            return Some(Received::OtherInstance(shown));
        }
        let sender = connection.peer.as_ref().map(|peer| (peer.node, peer.boot));
        // A sender that has not seen this node's hello yet does not know its ID.
        let is_addressed = to == local.id() || to == NodeId::default();
        let received = match (body, sender) {
            // Hosts and their clients send this, to manage the groups' shares of a connection. A
            // standalone node cannot talk to a host.
            (Body::Channel(_), _) => Some(Received::Host),
            // A replica runs one group, and always sees it under this number.
            _ if group != GROUP => None,
            (Body::Hello(hello), _) => {
                Some(Received::Hello(Box::new(Peer { node: from, boot, hello: *hello })))
            }
            // These can arrive first even from a correct peer, if its hello was lost or overtaken.
            // They are only dropped, because closing the link would delay the peer until the link
            // is dialled again.
            (
                Body::Raft { .. }
                | Body::Fetch(_)
                | Body::Fetched(_)
                | Body::Offer(_)
                | Body::Piece(_)
                | Body::Got(_)
                | Body::Progress { .. }
                | Body::Clock { .. }
                | Body::Sleep { .. }
                | Body::Wake
                | Body::FeedFetch(_)
                | Body::FeedChunk(_)
                | Body::Results(_)
                | Body::Profile(_),
                None,
            ) => None,
            // The other kinds, such as requests, answers and the messages of admission, get no such
            // allowance: the link is closed, even if a correct peer's hello was merely lost.
            (_, None) => Some(Received::BeforeHello),
            // The envelope must come from the node and the process that the handshake verified.
            (body, Some(sender)) => (sender == (from, boot)
                && is_addressed
                && !self.is_disruptive(from, &body, view, local))
            .then_some(Received::Message(from, body)),
        };
        if received.is_none() {
            self.count_dropped();
        }
        received
    }

    /// Whether a non-member sent a message that could disturb a node with a working quorum.
    ///
    /// Raft must accept a leader that a lagging log does not list yet (dissertation 4.1). This only
    /// delays that until the node has lost its current leader. Vote requests pass, because the
    /// reply tells a removed node of its removal. So do appends of an old term, because the reply
    /// deposes a removed node that still leads.
    fn is_disruptive(&self, from: NodeId, body: &Body, view: View<'_>, local: &Local) -> bool {
        let changes_state = match body {
            Body::Raft { message: Message::PreVote { .. } | Message::Vote { .. }, .. } => false,
            Body::Raft { term, message: Message::Append(_) } => {
                view.raft.is_none_or(|raft| *term >= raft.term())
            }
            Body::Raft { .. } | Body::NotYet { .. } | Body::Offer(_) | Body::Newcomer(_) => true,
            _ => false,
        };
        let Some(raft) = view.raft.filter(|_| changes_state) else { return false };
        let Some(leader) = raft.leader() else { return false };
        if leader == from || view.may_be_member(from) {
            return false;
        }
        let is_connected = |id| id == local.id() || self.links.path(id).is_some();
        is_connected(leader) && (!raft.is_leader() || raft.membership().has_quorum(is_connected))
    }

    /// The address to name in messages about a peer that was not accepted.
    pub(crate) fn claimed_address(&self, link: LinkId, hello: &Hello) -> String {
        match link {
            LinkId::Accepted(_) if !hello.address.is_empty() => hello.address.clone(),
            _ => self.links.address(link),
        }
    }

    /// A member's own feature level if it is connected, and else the recorded one. Zero if unknown.
    pub(crate) fn feature_level(&self, id: NodeId, node: &Node, local: &Local) -> u32 {
        if id == local.id() {
            return local.settings.feature_level;
        }
        self.links.hello_of(id).map_or_else(|| node.feature_level(), |hello| hello.feature_level)
    }

    /// A member's state machine version: from its hello, or else from the membership.
    pub(crate) fn machine_version(&self, id: NodeId, node: &Node, local: &Local) -> u32 {
        if id == local.id() {
            return local.settings.machine.version;
        }
        let hello = self.links.hello_of(id);
        hello.map_or_else(|| node.machine_version(), |hello| hello.machine_version)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{connect, context, leader};

    #[test]
    fn messages_are_accepted_only_from_the_handshake_peer() {
        let mut cx = context();
        let raft = leader();
        let link = connect(&mut cx, 2);
        let mut receive = |from, boot, view, body| {
            let envelope = Envelope { group: GROUP, from: NodeId(from), to: NodeId(1), boot, body };
            cx.peers.receive(link, envelope, view, &cx.local)
        };
        let body = || Body::NotYet { reason: String::new(), removed: true };
        let none = View::default();
        assert!(matches!(receive(2, 1, none, body()), Some(Received::Message(NodeId(2), _))));
        assert!(receive(3, 1, none, body()).is_none(), "another node");
        assert!(receive(2, 2, none, body()).is_none(), "another process");
        assert!(receive(2, 1, View::of(&raft), body()).is_none(), "a non-member, to a leader");
        assert_eq!(cx.peers.rejected(), 3);
    }
}
