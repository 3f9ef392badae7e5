//! A small network of real replicas, for checks that need an exact situation.
//!
//! Jobs complete at once, and time passes only on request. Messages arrive at once too, unless a
//! check turns the latency on. The lab shares no state with the simulated cluster, so it changes
//! neither a run's events nor its hash.

use std::{collections::VecDeque, mem};

use skiff_replica::{
    Input, InstanceId, Job, LinkId,
    core::Message,
    storage::Opening,
    transport::{Answer, Body, Signal},
};
use skiff_wal::{Log, disk::sim::SimDisk};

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
    /// Whether a node has run once before [`Self::start`].
    pub(super) has_restarts: bool,
    pub(super) traffic: Traffic,
    in_flight: Vec<Delivery>,
    connections: Vec<[End; 2]>,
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
}

impl Traffic {
    const fn count(&mut self, body: &Body) {
        self.all += 1;
        match body {
            Body::Raft { message: Message::Append(append), .. } if append.entries.is_empty() => {
                self.empty_appends += 1;
            }
            Body::Raft { message: Message::PreVote { .. }, .. } => self.pre_votes += 1,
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
            has_restarts: false,
            traffic: Traffic::default(),
            in_flight: Vec::new(),
            connections: Vec::new(),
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
        });
        Ok(())
    }

    /// Lets a long time pass, in steps that are too coarse to keep a leader.
    pub(super) fn settle(&mut self) -> Fallible {
        (0..SETTLE_TIMEOUTS).try_for_each(|_| self.advance(ELECTION_TIMEOUT))
    }

    /// Advances all clocks in one step. A node gets a timeout only if it has asked for one.
    pub(super) fn advance(&mut self, duration: u64) -> Fallible {
        for node in &mut self.nodes {
            node.process.now = node.process.now.after(duration);
        }
        for Delivery { node, input } in mem::take(&mut self.in_flight) {
            self.step(node, input)?;
        }
        for node in 0..self.nodes.len() {
            let process = &self.nodes[node].process;
            if process.replica().deadline().is_some_and(|at| at <= process.now) {
                self.step(node, Input::Timeout)?;
            }
        }
        Ok(())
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
                self.accepted += 1;
                let accepted = End { node: target, link: LinkId::Accepted(self.accepted) };
                let ends = [End { node, link }, accepted];
                self.connections.push(ends);
                queue.extend(ends.map(|end| end.gets(Signal::Up)));
            }
            Job::Send { link: CLIENT_LINK, envelope } => {
                if let Body::Answer(answer) = envelope.body {
                    self.answers.push(*answer);
                }
            }
            Job::Send { link, envelope } => {
                if let Some(other) = self.opposite(End { node, link })
                    && !(self.nodes[other.node].drops_bulk && envelope.is_bulk())
                {
                    self.traffic.count(&envelope.body);
                    let delivery = other.gets(Signal::Received(envelope));
                    if self.has_latency {
                        self.in_flight.push(delivery);
                    } else {
                        queue.push_back(delivery);
                    }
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

    fn opposite(&self, end: End) -> Option<End> {
        let ends = self.connections.iter().find(|ends| ends.contains(&end))?;
        ends.iter().copied().find(|other| *other != end)
    }
}
