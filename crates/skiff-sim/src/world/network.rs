//! Addresses, connections and message delivery, with delays, losses and partitions.
//!
//! A *link* is a replica's handle for a peer. An outbound link dials until it is closed, so it may
//! have several *connections* in succession. A *route* is one direction between two nodes.
//! Partitions and the order of delivery belong to routes, and so affect all their connections.

use bytes::BytesMut;
use fastrand::Rng;
use skiff_replica::{
    LinkId,
    transport::{Body, Envelope, wire},
};

use super::queue::{ProcessEvent, Queue};
use crate::{
    plan::{Knobs, MS, SimPlan},
    random::{chance, stream},
};

pub(crate) struct Network<'w> {
    /// The fault settings; `None` after the fault phase.
    knobs: Option<&'w Knobs>,
    random: Rng,
    hosts: Vec<Host>,
    /// Indexed by connection number; closed connections are `None`.
    connections: Vec<Option<[End; 2]>>,
    /// The partitions in effect.
    partitions: Vec<Partition>,
    counters: Counters,
}

/// A sender and a receiver.
pub(crate) type Pair = (usize, usize);

/// One end of a connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct End {
    pub(crate) node: usize,
    pub(crate) link: LinkId,
}

/// Numbers of messages.
#[derive(Clone, Copy, Default)]
pub(crate) struct Counters {
    pub(crate) lost: u64,
    pub(crate) duplicated: u64,
    pub(crate) reordered: u64,
    pub(crate) bulk: u64,
}

#[derive(Clone, Default)]
struct Host {
    port: u32,
    /// The route to each node.
    routes: Vec<Route>,
    /// The links that have an open connection.
    links: Vec<ConnectedLink>,
    /// The outbound links, connected or not.
    dialled: Vec<OutboundLink>,
    /// The number of connections that the process has accepted, from which their links are named.
    accepted: u64,
}

/// A link that has an open connection.
#[derive(Clone)]
struct ConnectedLink {
    /// The replica's handle for the peer.
    link: LinkId,
    /// The index in `Network::connections`.
    connection: usize,
}

/// A link that dials until it is closed.
#[derive(Clone)]
struct OutboundLink {
    /// The replica's handle for the peer.
    link: LinkId,
    /// The number of the node that is dialled.
    target: usize,
    /// The port that is dialled. The target may have moved to another.
    port: u32,
}

/// Routes that are blocked together.
struct Partition {
    /// The number of the plan's action that caused the partition, if any.
    action: Option<usize>,
    /// The blocked routes.
    routes: Vec<Pair>,
}

/// The path from one node to another.
#[derive(Clone, Copy, Default)]
struct Route {
    /// The number of partitions that block the route.
    partitions: u32,
    /// The keepalives in a row that have not arrived.
    missed: u32,
    /// No message arrives before this time.
    clogged_until: u64,
    /// When the last envelope that may not be overtaken arrives.
    last_arrival: u64,
    /// When the last bulk request arrives. These keep their order, but others may overtake them.
    last_bulk_arrival: u64,
}

impl<'w> Network<'w> {
    pub(crate) fn new(plan: &'w SimPlan) -> Self {
        let routes = vec![Route::default(); plan.node_count()];
        Self {
            knobs: Some(&plan.knobs),
            random: stream(plan.seed, 1),
            hosts: vec![Host { port: 1, routes, ..Host::default() }; plan.node_count()],
            connections: Vec::new(),
            partitions: Vec::new(),
            counters: Counters::default(),
        }
    }

    pub(crate) const fn counters(&self) -> Counters {
        self.counters
    }

    pub(crate) fn address(&self, node: usize) -> String {
        format!("n{node}:{}", self.hosts[node].port)
    }

    pub(crate) fn change_address(&mut self, node: usize) {
        self.hosts[node].port += 1;
    }

    /// Opens an outbound link, which dials until it is closed.
    pub(crate) fn connect(&mut self, queue: &mut Queue, End { node, link }: End, address: &str) {
        let parts = address.strip_prefix('n').and_then(|rest| rest.split_once(':'));
        let target = parts.and_then(|(number, _)| number.parse().ok());
        let target = target.filter(|target| *target < self.hosts.len()).unwrap_or(node);
        let port = parts.and_then(|(_, port)| port.parse().ok()).unwrap_or(1);
        self.hosts[node].dialled.push(OutboundLink { link, target, port });
        queue.after(self.random.u64(0..MS), node, ProcessEvent::Dial(link));
    }

    /// Attempts a connection. `accepts` returns whether a node's process can accept one.
    pub(crate) fn dial(&mut self, queue: &mut Queue, from: End, accepts: impl Fn(usize) -> bool) {
        let (Some((node, port)), None) = (self.target(from), self.peer(from)) else { return };
        if self.are_separated(from.node, node) || port != self.hosts[node].port || !accepts(node) {
            return self.redial(queue, from);
        }
        self.hosts[node].accepted += 1;
        let to = End { node, link: LinkId::Accepted(self.hosts[node].accepted) };
        let connection = self.connections.len();
        let mut delay = 0;
        self.connections.push(Some([from, to]));
        for End { node, link } in [from, to] {
            self.hosts[node].links.push(ConnectedLink { link, connection });
        }
        // The accepting side learns of a connection before anything is sent on it.
        for End { node, link } in [to, from] {
            delay += self.latency();
            queue.after(delay, node, ProcessEvent::Connected { connection, link });
        }
    }

    /// Schedules a reconnect, if the link is outbound.
    pub(crate) fn redial(&mut self, queue: &mut Queue, end: End) {
        if self.target(end).is_some() {
            queue.after(self.random.u64(10 * MS..100 * MS), end.node, ProcessEvent::Dial(end.link));
        }
    }

    pub(crate) fn close(&mut self, queue: &mut Queue, end: End) {
        self.hosts[end.node].dialled.retain(|it| it.link != end.link);
        if let Some((connection, peer)) = self.peer(end) {
            self.remove(connection);
            queue.after(self.latency(), peer.node, ProcessEvent::Disconnected(peer.link));
        }
    }

    /// Closes all links of a process that has ended.
    pub(crate) fn close_all(&mut self, queue: &mut Queue, node: usize) {
        for ConnectedLink { link, .. } in self.hosts[node].links.clone() {
            let Some((connection, peer)) = self.peer(End { node, link }) else { continue };
            self.remove(connection);
            // Each peer notices the loss at a different time.
            let delay = self.random.u64(0..200 * MS);
            queue.after(delay, peer.node, ProcessEvent::Disconnected(peer.link));
        }
        self.hosts[node].dialled = Vec::new();
        self.hosts[node].accepted = 0;
    }

    /// Resets the connections between two nodes.
    pub(crate) fn reset(&mut self, queue: &mut Queue, one: usize, other: usize) {
        for ConnectedLink { connection, .. } in self.hosts[one].links.clone() {
            if self.connections[connection].iter().flatten().any(|end| end.node == other) {
                for end in self.remove(connection).into_iter().flatten() {
                    queue.after(0, end.node, ProcessEvent::Disconnected(end.link));
                }
            }
        }
    }

    /// Resets the connections that have been silent for 2 s, and schedules the next check.
    pub(crate) fn keepalive(&mut self, queue: &mut Queue, is_responsive: impl Fn(usize) -> bool) {
        let count = self.hosts.len();
        for (from, to) in (0..count).flat_map(|from| (0..count).map(move |to| (from, to))) {
            let route = &mut self.hosts[from].routes[to];
            route.missed =
                if route.partitions > 0 || !is_responsive(from) { route.missed + 1 } else { 0 };
            if route.missed > 4 && from != to {
                self.reset(queue, from, to);
            }
        }
        queue.after(500 * MS, 0, super::queue::Event::Keepalive);
    }

    /// The connection of a link, and its other end.
    pub(crate) fn peer(&self, end: End) -> Option<(usize, End)> {
        let links = &self.hosts[end.node].links;
        let connection = links.iter().find(|it| it.link == end.link)?.connection;
        let [one, other] = self.connections[connection]?;
        Some((connection, if one == end { other } else { one }))
    }

    pub(crate) fn is_open(&self, connection: usize) -> bool {
        self.connections[connection].is_some()
    }

    /// Sends an envelope, and returns its destination unless the link is down. Only the messages
    /// of Raft and of sleep are reordered or duplicated.
    pub(crate) fn send(
        &mut self,
        queue: &mut Queue,
        from: End,
        envelope: &Envelope,
    ) -> Option<usize> {
        let (connection, End { node: to, link }) = self.peer(from)?;
        let (loss, duplicate, reorder) =
            self.knobs.map_or((0, 0, false), |it| (it.loss, it.duplicate, it.reorder));
        if self.is_blocked(from.node, to) || chance(&mut self.random, loss) {
            self.counters.lost += 1;
            return Some(to);
        }
        let is_raft = matches!(envelope.body, Body::Raft { .. } | Body::Sleep { .. } | Body::Wake);
        let mut at = queue.now() + self.latency();
        let route = &mut self.hosts[from.node].routes[to];
        at = at.max(route.clogged_until);
        // Raft must tolerate any order. Other messages keep their order, as with TCP.
        if is_raft && reorder {
            self.counters.reordered += u64::from(at < route.last_arrival);
        } else {
            at = at.max(route.last_arrival);
        }
        // A large request uses the transport's bulk lane, so later messages need not wait for it.
        if matches!(envelope.body, Body::Request(_)) && envelope.is_bulk() {
            self.counters.bulk += 1;
            at = route.last_bulk_arrival.max(at + self.random.u64(0..10 * MS));
            route.last_bulk_arrival = at;
        } else {
            route.last_arrival = route.last_arrival.max(at);
        }
        let mut bytes = BytesMut::with_capacity(128);
        wire::encode(envelope, &mut bytes);
        let bytes = bytes.freeze();
        if is_raft && chance(&mut self.random, duplicate) {
            self.counters.duplicated += 1;
            let copy = ProcessEvent::Message { connection, link, bytes: bytes.clone() };
            queue.at(at + self.latency(), to, copy);
        }
        queue.at(at, to, ProcessEvent::Message { connection, link, bytes });
        Some(to)
    }

    /// Returns the sender of a message that arrives, unless the message was lost in flight.
    pub(crate) fn receive(&mut self, connection: usize, to: End) -> Option<usize> {
        let (_, from) = self.peer(to)?;
        let is_lost = !self.is_open(connection) || self.is_blocked(from.node, to.node);
        self.counters.lost += u64::from(is_lost);
        (!is_lost).then_some(from.node)
    }

    /// The latest arrival time of any message sent so far.
    pub(crate) fn last_arrival(&self) -> u64 {
        let routes = self.hosts.iter().flat_map(|host| &host.routes);
        routes.map(|route| route.last_arrival.max(route.last_bulk_arrival)).max().unwrap_or(0)
    }

    /// Holds back the messages on a route until the given time.
    pub(crate) fn clog(&mut self, from: usize, to: usize, until: u64) {
        self.hosts[from].routes[to].clogged_until = until;
    }

    /// Blocks routes until `end_partition` is called with the same `action`.
    pub(crate) fn partition(&mut self, action: Option<usize>, routes: Vec<Pair>) {
        routes.iter().for_each(|(from, to)| self.hosts[*from].routes[*to].partitions += 1);
        self.partitions.push(Partition { action, routes });
    }

    pub(crate) fn end_partition(&mut self, action: Option<usize>) {
        let ended = self.partitions.extract_if(.., |it| it.action == action);
        for (from, to) in ended.flat_map(|it| it.routes) {
            self.hosts[from].routes[to].partitions -= 1;
        }
    }

    pub(crate) fn partitions(&self) -> impl Iterator<Item = &[Pair]> {
        self.partitions.iter().map(|it| &it.routes[..])
    }

    /// Whether a partition blocks either direction between two nodes.
    pub(crate) fn are_separated(&self, one: usize, other: usize) -> bool {
        self.is_blocked(one, other) || self.is_blocked(other, one)
    }

    /// Makes the network fast and reliable.
    pub(crate) fn end_faults(&mut self) {
        self.knobs = None;
        self.partitions = Vec::new();
        for route in self.hosts.iter_mut().flat_map(|host| &mut host.routes) {
            route.partitions = 0;
            route.clogged_until = 0;
        }
    }

    fn is_blocked(&self, from: usize, to: usize) -> bool {
        self.hosts[from].routes[to].partitions > 0
    }

    fn target(&self, end: End) -> Option<(usize, u32)> {
        let outbound = self.hosts[end.node].dialled.iter().find(|it| it.link == end.link)?;
        Some((outbound.target, outbound.port))
    }

    fn latency(&mut self) -> u64 {
        match self.knobs {
            None => self.random.u64(200_000..=MS),
            Some(knobs) if chance(&mut self.random, knobs.late) => {
                self.random.u64(0..=knobs.late_max)
            }
            Some(knobs) => self.random.u64(knobs.latency_min..=knobs.latency_max),
        }
    }

    fn remove(&mut self, connection: usize) -> Option<[End; 2]> {
        let ends = self.connections[connection].take()?;
        for end in ends {
            self.hosts[end.node].links.retain(|it| it.connection != connection);
        }
        Some(ends)
    }
}
