//! A small network of real replicas, for checks that need an exact situation.
//!
//! Time passes only on request. Jobs complete and messages arrive at once, unless a check makes the
//! disks or the links slow.

use std::collections::VecDeque;

use skiff_replica::{
    Input, InstanceId, Job, LinkId,
    core::Message,
    storage::Opening,
    transport::{Answer, Body, Signal},
};
use skiff_wal::{Log, disk::sim::SimDisk};

use super::links::SlowLinks;
use crate::world::{
    context::ELECTION_TIMEOUT,
    node::{Fallible, Launcher, Standalone},
};

/// Longer than a bootstrap, and than the lifetime of a conflict.
const SETTLE_TIMEOUTS: u64 = 25;
/// A client's connection to any node. No connection between nodes has this ID.
pub(super) const CLIENT_LINK: LinkId = LinkId::Accepted(1 << 32);

pub(super) struct Lab<'w> {
    launcher: Launcher<'w>,
    pub(super) nodes: Vec<LabNode>,
    /// The answers that the nodes have sent on [`CLIENT_LINK`].
    pub(super) answers: Vec<Answer>,
    /// Whether a message between nodes arrives only when the clocks next advance.
    pub(super) has_latency: bool,
    /// Takes the place of `has_latency`.
    pub(super) links: Option<SlowLinks>,
    /// The time since the lab was created.
    pub(super) elapsed: u64,
    /// Whether a node has run once before [`Self::start`].
    pub(super) has_restarts: bool,
    pub(super) traffic: Traffic,
    in_flight: Vec<InFlight>,
    /// The dialled end comes first.
    connections: Vec<[End; 2]>,
    /// The connections that only one end knows to be closed.
    half_closed: Vec<[End; 2]>,
    accepted: u64,
}

/// The numbers of messages between nodes.
#[derive(Debug, Default)]
pub(super) struct Traffic {
    pub(super) all: u64,
    /// Heartbeats and commit notices.
    pub(super) empty_appends: u64,
    pub(super) hellos: u64,
    pub(super) pre_votes: u64,
    /// The entries in all Appends.
    pub(super) entries: u64,
    /// The bytes in all chunks, and the size of the last snapshot that was offered.
    pub(super) chunk_bytes: u64,
    pub(super) snapshot_bytes: u64,
}

impl Traffic {
    fn count(&mut self, body: &Body) {
        self.all += 1;
        match body {
            Body::Raft { message: Message::Append(append), .. } if append.entries.is_empty() => {
                self.empty_appends += 1;
            }
            Body::Raft { message: Message::Append(append), .. } => {
                self.entries += append.entries.len() as u64;
            }
            Body::Raft { message: Message::PreVote { .. }, .. } => self.pre_votes += 1,
            Body::Piece(chunk) => self.chunk_bytes += chunk.bytes.len() as u64,
            Body::Offer(offer) => self.snapshot_bytes = offer.size,
            Body::Hello(_) => self.hellos += 1,
            _ => {}
        }
    }
}

pub(super) struct LabNode {
    pub(super) process: Standalone,
    /// The addresses that lead to the node.
    pub(super) addresses: Vec<String>,
    /// Whether entries and snapshots are lost on their way to the node. Heartbeats still arrive.
    pub(super) drops_bulk: bool,
    /// Which of the node's own messages are lost.
    pub(super) black_hole: Option<BlackHole>,
    /// The process gets no input before the lab's time has reached this.
    pub(super) paused_until: u64,
}

/// What a link that drops large packets does to a transport.
#[derive(Clone, Copy, Debug)]
pub(super) enum BlackHole {
    /// Each message with large entries is lost, and later ones arrive.
    Messages,
    /// As with TCP, nothing in the lane for bulk data arrives any more.
    Lane,
}

impl BlackHole {
    const PACKET_BYTES: usize = 1_400;

    fn swallows(self, body: &Body, is_bulk: bool) -> bool {
        match (self, body) {
            (Self::Lane, _) => is_bulk,
            (Self::Messages, Body::Raft { message: Message::Append(append), .. }) => {
                append.entries.iter().map(|entry| entry.size()).sum::<usize>() > Self::PACKET_BYTES
            }
            (Self::Messages, _) => false,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct End {
    node: usize,
    link: LinkId,
}

struct Delivery {
    node: usize,
    input: Input,
}

struct InFlight {
    /// In the lab's time.
    arrival: u64,
    delivery: Delivery,
}

impl End {
    fn gets(self, signal: Signal) -> Delivery {
        Delivery { node: self.node, input: Input::Signal { link: self.link, signal } }
    }
}

impl<'w> Lab<'w> {
    pub(super) fn new(launcher: Launcher<'w>) -> Self {
        Self {
            launcher,
            nodes: Vec::new(),
            answers: Vec::new(),
            has_latency: false,
            links: None,
            elapsed: 0,
            has_restarts: false,
            traffic: Traffic::default(),
            in_flight: Vec::new(),
            connections: Vec::new(),
            half_closed: Vec::new(),
            accepted: 0,
        }
    }

    /// Starts a node on an empty disk. If it bootstraps a cluster, that has the ID `instance`.
    pub(super) fn start(&mut self, name: &str, address: &str, instance: InstanceId) -> Fallible {
        let launcher = &mut self.launcher;
        // A wipe gives the node an ID of its own, and keeps it from being the plan's learner.
        launcher.wipes += 1;
        // Each start has its own seed. Nodes with equal election timeouts would split every vote.
        launcher.starts += 1;
        launcher.address = address.to_owned();
        launcher.instance = Some(instance);
        let opening = Opening { name: Some(name.to_owned()), ..launcher.opening() };
        let disk = SimDisk::new();
        if self.has_restarts {
            drop(Log::open(disk.clone(), &opening, launcher.options())?);
        }
        let opened = Log::open(disk, &opening, launcher.options())?;
        let process = Standalone::new(launcher, opened)?;
        self.nodes.push(LabNode {
            process,
            addresses: vec![address.to_owned()],
            drops_bulk: false,
            black_hole: None,
            paused_until: 0,
        });
        Ok(())
    }

    /// Lets a long time pass, in steps that are too coarse to keep a leader.
    pub(super) fn settle(&mut self) -> Fallible {
        (0..SETTLE_TIMEOUTS).try_for_each(|_| self.advance(ELECTION_TIMEOUT))
    }

    /// Advances all clocks in one step. A node gets a timeout only if it has asked for one.
    pub(super) fn advance(&mut self, duration: u64) -> Fallible {
        self.elapsed += duration;
        for node in &mut self.nodes {
            node.process.now = node.process.now.after(duration);
        }
        let is_due = |it: &mut InFlight| {
            it.arrival.max(self.nodes[it.delivery.node].paused_until) <= self.elapsed
        };
        let mut arrived: Vec<_> = self.in_flight.extract_if(.., is_due).collect();
        arrived.sort_by_key(|it| it.arrival);
        for InFlight { delivery, .. } in arrived {
            self.step(delivery.node, delivery.input)?;
        }
        for node in 0..self.nodes.len() {
            if self.is_paused(node) {
                continue;
            }
            if let Some(result) = self.nodes[node].process.completed_write() {
                self.step(node, result)?;
            }
            let process = &self.nodes[node].process;
            let has_applied = process.apply_time > 0 && process.has_applied();
            if has_applied || process.replica().deadline().is_some_and(|at| at <= process.now) {
                self.step(node, Input::Timeout)?;
            }
        }
        Ok(())
    }

    pub(super) fn is_paused(&self, node: usize) -> bool {
        self.elapsed < self.nodes[node].paused_until
    }

    /// Passes an input to a node, and delivers all signals that follow from it.
    pub(super) fn step(&mut self, node: usize, input: Input) -> Fallible {
        let mut queue = VecDeque::from([Delivery { node, input }]);
        while let Some(Delivery { node, input }) = queue.pop_front() {
            for job in self.nodes[node].process.run([input])? {
                self.transmit(node, job, &mut queue);
            }
        }
        Ok(())
    }

    fn transmit(&mut self, node: usize, job: Job, queue: &mut VecDeque<Delivery>) {
        match job {
            Job::Connect { link, address } => {
                let target = self.nodes.iter().position(|it| it.addresses.contains(&address));
                let Some(target) = target else { return };
                queue.extend(self.connect(End { node, link }, target));
            }
            Job::Send { link: CLIENT_LINK, envelope, .. } => {
                if let Body::Answer(answer) = envelope.body {
                    self.answers.push(*answer);
                }
            }
            Job::Send { link, envelope, follows_entries } => {
                let Some(other) = self.opposite(End { node, link }) else { return };
                let is_bulk = follows_entries || envelope.is_bulk();
                let black_hole = self.nodes[node].black_hole;
                let is_swallowed =
                    black_hole.is_some_and(|it| it.swallows(&envelope.body, is_bulk));
                if is_swallowed || (is_bulk && self.nodes[other.node].drops_bulk) {
                    return;
                }
                self.traffic.count(&envelope.body);
                let arrival = match &mut self.links {
                    Some(links) if is_bulk => {
                        Some(links.send_bulk(node, other.node, &envelope, self.elapsed))
                    }
                    Some(links) => Some(self.elapsed + links.delay(node, other.node)),
                    None => self.has_latency.then_some(self.elapsed),
                };
                let delivery = other.gets(Signal::Received(envelope));
                match arrival {
                    Some(arrival) => self.in_flight.push(InFlight { arrival, delivery }),
                    None => queue.push_back(delivery),
                }
            }
            Job::Close { link } => {
                if let Some(other) = self.opposite(End { node, link }) {
                    self.connections.retain(|ends| !ends.contains(&other));
                    queue.push_back(other.gets(Signal::Down(String::new())));
                }
            }
            _ => {}
        }
    }

    fn connect(&mut self, dialler: End, target: usize) -> [Delivery; 2] {
        self.accepted += 1;
        let ends = [dialler, End { node: target, link: LinkId::Accepted(self.accepted) }];
        self.connections.push(ends);
        ends.map(|end| end.gets(Signal::Up))
    }

    /// The peers close their connections to a node. The node does not know, and what it sends is lost.
    pub(super) fn close_at_peers(&mut self, node: usize) -> Fallible {
        let is_own = |ends: &mut [End; 2]| ends.iter().any(|end| end.node == node);
        self.half_closed = self.connections.extract_if(.., is_own).collect();
        self.signal_closed(|end| end.node != node)
    }

    /// The node learns of [`close_at_peers`](Self::close_at_peers), and the transports dial again.
    pub(super) fn reconnect(&mut self, node: usize) -> Fallible {
        self.signal_closed(|end| end.node == node)?;
        for [dialler, acceptor] in std::mem::take(&mut self.half_closed) {
            for Delivery { node, input } in self.connect(dialler, acceptor.node) {
                self.step(node, input)?;
            }
        }
        Ok(())
    }

    /// Closes the connections between two nodes, whose transports dial again at once.
    pub(super) fn break_connections(&mut self, node: usize, peer: usize) -> Fallible {
        let is_shared =
            |ends: &mut [End; 2]| ends.iter().all(|end| [node, peer].contains(&end.node));
        self.half_closed = self.connections.extract_if(.., is_shared).collect();
        self.signal_closed(|end| end.node == peer)?;
        self.reconnect(node)
    }

    fn signal_closed(&mut self, is_selected: impl Fn(&End) -> bool) -> Fallible {
        for end in self.half_closed.concat().into_iter().filter(is_selected) {
            self.step(end.node, end.gets(Signal::Down(String::new())).input)?;
        }
        Ok(())
    }

    fn opposite(&self, end: End) -> Option<End> {
        let ends = self.connections.iter().find(|ends| ends.contains(&end))?;
        ends.iter().copied().find(|other| *other != end)
    }
}
