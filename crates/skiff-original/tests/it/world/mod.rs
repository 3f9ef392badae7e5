//! A seeded simulation of a cluster in virtual time. Messages are lost, delayed and duplicated.
//! Saves are slow, fail, or are interrupted by a crash. The checkers run at every step.

mod checkers;
mod legacy;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use bytes::Bytes;
use fastrand::Rng;
use skiff_core::Instant;
use skiff_original::{
    Answer, Entry, Event, Input, Node, Output, Question, Save, Saved, Settings, Unanswered,
};

use self::{checkers::Checkers, legacy::LegacyPeer};

pub(crate) const MS: u64 = 1_000_000;

/// The fault settings. Probabilities are in thousandths, and durations are in milliseconds.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) nodes: usize,
    /// The number of additional `LegacyPeer`s, which follow and vote but never lead.
    pub(crate) legacy_peers: usize,
    /// Whether peers are identified by address instead of by ID.
    pub(crate) addresses: bool,
    pub(crate) calls_at_once: usize,
    pub(crate) lost: u64,
    pub(crate) failed: u64,
    pub(crate) duplicated: u64,
    pub(crate) delay: u64,
    pub(crate) save: u64,
    pub(crate) save_fails: u64,
    pub(crate) apply: u64,
    pub(crate) crashes: u64,
    /// The duration of the fault phase.
    pub(crate) faults: u64,
}

impl Plan {
    pub(crate) fn of_seed(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed);
        let mut zero_or_up_to = |max: u64| if rng.bool() { 0 } else { rng.u64(0..=max) };
        let lost = zero_or_up_to(200);
        let failed = zero_or_up_to(100);
        let duplicated = zero_or_up_to(100);
        let delay = zero_or_up_to(30);
        let save = zero_or_up_to(60);
        let save_fails = zero_or_up_to(50);
        let apply = zero_or_up_to(20);
        let crashes = zero_or_up_to(8);
        let nodes = rng.usize(1..=5);
        let legacy_peers = if nodes > 2 { rng.usize(0..=2) } else { 0 };
        let calls_at_once = if rng.u8(0..4) == 0 { rng.usize(2..=8) } else { 1 };
        let addresses = rng.bool();
        let faults = rng.u64(1_000..=6_000);
        Self {
            nodes,
            legacy_peers,
            addresses,
            calls_at_once,
            lost,
            failed,
            duplicated,
            delay,
            save,
            save_fails,
            apply,
            crashes,
            faults,
        }
    }
}

/// A future event.
enum Scheduled {
    Timeout,
    Request { from: usize, from_incarnation: u32, question: Question, caller_call: u64 },
    Reply { peer: usize, call: u64, answer: Option<Answer> },
    Saved(Save),
    Applied(u64),
    Started,
}

/// A node's durable state.
#[derive(Clone, Default)]
pub(crate) struct Disk {
    pub(crate) term: u64,
    pub(crate) voted_for: Option<String>,
    pub(crate) log: Vec<Entry>,
    pub(crate) applied: u64,
}

/// A node and its simulated environment.
#[derive(Default)]
pub(crate) struct Member {
    pub(crate) node: Option<Node>,
    pub(crate) disk: Disk,
    /// The save in progress, which may or may not survive a crash.
    pending: Option<Save>,
    pub(crate) applied: Vec<Entry>,
    /// The number of crashes so far. Timers and replies of an earlier incarnation are dropped.
    incarnation: u32,
    /// When the scheduled `Timeout` is due.
    timer: Option<u64>,
    /// The unanswered calls on each current connection.
    in_flight: BTreeMap<usize, BTreeSet<u64>>,
    /// Unanswered calls from peers: the caller, its incarnation, its call ID, and the request.
    incoming: BTreeMap<u64, (usize, u32, u64, Question)>,
}

pub(crate) struct World {
    plan: Plan,
    rng: Rng,
    pub(crate) now: u64,
    pub(crate) members: Vec<Member>,
    legacy_peers: Vec<LegacyPeer>,
    queue: BTreeMap<(u64, u64), (usize, u32, Scheduled)>,
    last_id: u64,
    faults_ended: bool,
    pub(crate) checkers: Checkers,
    pub(crate) events: u64,
}

impl World {
    pub(crate) fn new(seed: u64, plan: Plan) -> Self {
        let members = (0..plan.nodes).map(|_| Member::default()).collect();
        let legacy_peers = (0..plan.legacy_peers).map(|_| LegacyPeer::default()).collect();
        let mut world = Self {
            plan,
            rng: Rng::with_seed(seed ^ 0xd1ce),
            now: 0,
            members,
            legacy_peers,
            queue: BTreeMap::new(),
            last_id: 0,
            faults_ended: false,
            checkers: Checkers::default(),
            events: 0,
        };
        (0..world.plan.nodes).for_each(|node_index| world.start(node_index));
        world
    }

    fn cluster_size(&self) -> usize {
        self.plan.nodes + self.plan.legacy_peers
    }

    pub(crate) fn id(node_index: usize) -> String {
        format!("id-{node_index}")
    }

    /// The name by which peers join this node.
    fn name(&self, node_index: usize) -> String {
        if self.plan.addresses {
            format!("tcp://10.0.0.{node_index}")
        } else {
            Self::id(node_index)
        }
    }

    /// The peers of a node, in the order of their peer numbers.
    fn peers_of(&self, node_index: usize) -> Vec<usize> {
        (0..self.cluster_size()).filter(|other| *other != node_index).collect()
    }

    fn chance(&mut self, thousandths: u64) -> bool {
        !self.faults_ended && self.rng.u64(0..1_000) < thousandths
    }

    fn random_delay(&mut self, max: u64) -> u64 {
        let max = if self.faults_ended { max.min(5) } else { max };
        self.rng.u64(0..=max * MS) + 50_000
    }

    fn schedule(&mut self, delay: u64, node_index: usize, event: Scheduled) {
        self.last_id += 1;
        let incarnation = self.members.get(node_index).map_or(0, |member| member.incarnation);
        self.queue.insert((self.now + delay, self.last_id), (node_index, incarnation, event));
    }

    fn start(&mut self, node_index: usize) {
        let settings = Settings {
            id: Self::id(node_index),
            heartbeat_interval: 50 * MS,
            min_election_timeout: 150 * MS,
            max_election_timeout: 300 * MS,
            calls_at_once: self.plan.calls_at_once,
            may_have_peers: self.cluster_size() > 1,
            seed: self.rng.u64(..),
        };
        let member = &mut self.members[node_index];
        let Disk { term, voted_for, log, applied } = member.disk.clone();
        let saved = Saved { term, voted_for, log: log.into_iter().collect(), applied };
        let node =
            Node::new(Instant(self.now), settings, saved).expect("the saved state is consistent");
        member.node = Some(node);
        self.step(node_index, Input::Timeout);
        for peer in self.peers_of(node_index) {
            self.step(node_index, Input::Joined { name: self.name(peer) });
        }
    }

    fn crash(&mut self, node_index: usize) {
        let save_survives = self.rng.bool();
        let member = &mut self.members[node_index];
        if let Some(save) = member.pending.take()
            && save_survives
        {
            write(&mut member.disk, &save);
        }
        *member = Member {
            disk: std::mem::take(&mut member.disk),
            applied: std::mem::take(&mut member.applied),
            incarnation: member.incarnation + 1,
            ..Member::default()
        };
        let pause = self.random_delay(500);
        self.schedule(pause, node_index, Scheduled::Started);
    }

    pub(crate) fn step(&mut self, node_index: usize, input: Input) {
        let Some(node) = &mut self.members[node_index].node else { return };
        node.step(Instant(self.now), input);
        while let Some(output) = self.members[node_index].node.as_mut().and_then(Node::poll) {
            self.perform(node_index, output);
        }
        let member = &mut self.members[node_index];
        let deadline = member.node.as_ref().and_then(Node::deadline).map(|due| due.0);
        if let Some(due) = deadline.filter(|due| member.timer.is_none_or(|timer| *due < timer)) {
            member.timer = Some(due);
            self.schedule(due.saturating_sub(self.now), node_index, Scheduled::Timeout);
        }
    }

    fn perform(&mut self, node_index: usize, output: Output) {
        match output {
            Output::Save(save) => {
                assert!(self.members[node_index].pending.is_none(), "two saves at once");
                self.members[node_index].pending = Some(save.clone());
                let delay = self.random_delay(self.plan.save);
                self.schedule(delay, node_index, Scheduled::Saved(save));
            }
            Output::Apply { first, entries, tokens } => {
                let last = first + entries.len() as u64 - 1;
                for (index, entry) in (first..).zip(entries) {
                    self.checkers.check_apply(
                        node_index,
                        &self.members[node_index].disk,
                        index,
                        &entry,
                    );
                    let member = &mut self.members[node_index];
                    assert_eq!(index, member.applied.len() as u64 + 1, "applied out of order");
                    member.applied.push(entry);
                    member.disk.applied = index;
                }
                for (index, token) in tokens {
                    self.checkers.check_result(index, &command_of(token));
                    let offset = usize::try_from(index).unwrap() - 1;
                    let disks = self.members.iter().map(|member| &member.disk.log);
                    let logs = disks.chain(self.legacy_peers.iter().map(|peer| &peer.log));
                    let holders =
                        logs.filter(|log| log.get(offset) == self.checkers.committed(index));
                    let quorum = self.cluster_size() / 2 + 1;
                    assert!(
                        holders.count() >= quorum,
                        "entry {index} was acknowledged before a quorum saved it"
                    );
                    self.checkers.acknowledged(index);
                }
                let delay = self.random_delay(self.plan.apply);
                self.schedule(delay, node_index, Scheduled::Applied(last));
            }
            Output::Call { peer, call, question } => self.call(node_index, peer, call, question),
            Output::Reconnect { peer } => {
                self.members[node_index].in_flight.remove(&peer);
            }
            Output::Reply { call, answer } => self.reply(node_index, call, answer),
            Output::Event(Event::Conflict { leader, index }) => {
                panic!(
                    "leader {leader} conflicts with committed entry {index} on node {node_index}"
                )
            }
            Output::Event(Event::Separate { peer }) => {
                panic!("node {node_index} takes {peer} for a member of a separate cluster")
            }
            Output::Stop(fatal) => panic!("node {node_index} stopped: {fatal}"),
            Output::Refused { token, reason } if !reason.may_take_effect() => {
                self.checkers.check_refusal(command_of(token));
            }
            Output::Refused { .. } | Output::Event(_) => {}
        }
    }

    fn call(&mut self, node_index: usize, peer: usize, call: u64, question: Question) {
        self.checkers.check_request(node_index, &self.members[node_index].disk, &question);
        let in_flight = self.members[node_index].in_flight.entry(peer).or_default();
        in_flight.insert(call);
        assert!(in_flight.len() <= self.plan.calls_at_once, "too many calls in flight");
        if self.chance(self.plan.lost) {
            return;
        }
        if self.chance(self.plan.failed) {
            let delay = self.random_delay(self.plan.delay);
            let failed = Scheduled::Reply { peer, call, answer: None };
            return self.schedule(delay, node_index, failed);
        }
        let to = self.peers_of(node_index)[peer];
        let from_incarnation = self.members[node_index].incarnation;
        for _ in 0..=usize::from(self.chance(self.plan.duplicated)) {
            let delay = self.random_delay(self.plan.delay);
            let question = question.clone();
            let request = Scheduled::Request {
                from: node_index,
                from_incarnation,
                question,
                caller_call: call,
            };
            self.schedule(delay, to, request);
        }
    }

    fn reply(&mut self, node_index: usize, call: u64, answer: Result<Answer, Unanswered>) {
        let incoming = self.members[node_index].incoming.remove(&call);
        let (from, incarnation, caller_call, question) =
            incoming.expect("each call is answered once");
        if let Ok(answer) = answer {
            self.checkers.check_response(
                node_index,
                &self.members[node_index].disk,
                &question,
                answer,
            );
        }
        self.send_reply(node_index, from, incarnation, caller_call, answer.ok());
    }

    fn send_reply(
        &mut self,
        node_index: usize,
        to: usize,
        incarnation: u32,
        call: u64,
        answer: Option<Answer>,
    ) {
        if self.members[to].incarnation != incarnation || self.chance(self.plan.lost) {
            return;
        }
        let peer = self
            .peers_of(to)
            .iter()
            .position(|other| *other == node_index)
            .expect("the responder is a peer of the caller");
        for _ in 0..=usize::from(self.chance(self.plan.duplicated)) {
            let delay = self.random_delay(self.plan.delay);
            self.schedule(delay, to, Scheduled::Reply { peer, call, answer });
        }
    }

    fn run_next_event(&mut self) {
        let ((now, _), (node_index, incarnation, event)) =
            self.queue.pop_first().expect("nodes are never idle");
        self.now = now;
        self.events += 1;
        if let Scheduled::Request { from, from_incarnation, question, caller_call } = event {
            return self.deliver_request(node_index, from, from_incarnation, question, caller_call);
        }
        if self.members[node_index].incarnation != incarnation {
            return;
        }
        match event {
            Scheduled::Timeout => {
                self.members[node_index].timer = None;
                self.step(node_index, Input::Timeout);
            }
            Scheduled::Reply { peer, call, answer } => {
                if let Some(in_flight) = self.members[node_index].in_flight.get_mut(&peer) {
                    in_flight.remove(&call);
                }
                self.step(node_index, Input::Answered { peer, call, answer });
            }
            Scheduled::Saved(save) => {
                let fails = self.chance(self.plan.save_fails);
                let written_despite_failure = self.rng.bool();
                let member = &mut self.members[node_index];
                member.pending = None;
                if !fails || written_despite_failure {
                    write(&mut member.disk, &save);
                }
                self.step(node_index, Input::Saved { save: save.save, done: !fails });
            }
            Scheduled::Applied(index) => self.step(node_index, Input::Applied { index }),
            Scheduled::Started => self.start(node_index),
            Scheduled::Request { .. } => {}
        }
    }

    fn deliver_request(
        &mut self,
        node_index: usize,
        from: usize,
        incarnation: u32,
        question: Question,
        caller_call: u64,
    ) {
        if let Some(legacy_index) = node_index.checked_sub(self.plan.nodes) {
            let answer = self.legacy_peers[legacy_index].answer(question, &mut self.rng);
            return self.send_reply(node_index, from, incarnation, caller_call, Some(answer));
        }
        if self.members[node_index].node.is_none() {
            return;
        }
        self.last_id += 1;
        let call = self.last_id;
        self.members[node_index]
            .incoming
            .insert(call, (from, incarnation, caller_call, question.clone()));
        let peer = self
            .peers_of(node_index)
            .iter()
            .position(|other| *other == from)
            .expect("the caller is a peer");
        self.step(node_index, Input::Called { peer, call, question });
    }

    /// Runs the plan's fault phase, and submits occasional commands.
    pub(crate) fn run_with_faults(&mut self) {
        let end = self.plan.faults * MS;
        while self.now < end {
            self.run_next_event();
            if self.rng.u8(0..8) == 0 {
                self.command();
            }
            if self.chance(self.plan.crashes) && self.rng.u8(0..4) == 0 {
                let node_index = self.rng.usize(0..self.plan.nodes);
                if self.members[node_index].node.is_some() {
                    self.crash(node_index);
                }
            }
        }
        self.faults_ended = true;
    }

    pub(crate) fn command(&mut self) {
        let node_index = self.rng.usize(0..self.plan.nodes);
        self.last_id += 1;
        let command = command_of(self.last_id);
        self.step(node_index, Input::Command { token: self.last_id, command });
    }

    /// Runs for up to `ms` milliseconds, and returns whether `done` became true.
    pub(crate) fn run_until(&mut self, ms: u64, done: impl Fn(&Self) -> bool) -> bool {
        let end = self.now + ms * MS;
        while self.now < end {
            if done(self) {
                return true;
            }
            self.run_next_event();
        }
        false
    }
}

impl fmt::Debug for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "at {} ms, legacy peers: {:?}", self.now / MS, self.legacy_peers)?;
        for node in self.members.iter().filter_map(|member| member.node.as_ref()) {
            let mut status = node.raft().status();
            status.membership = Default::default();
            writeln!(f, "{status:?}")?;
        }
        Ok(())
    }
}

fn command_of(token: u64) -> Bytes {
    Bytes::from(format!("{{\"n\":{token}}}"))
}

/// Applies a save to the disk, as a persistence provider would.
fn write(disk: &mut Disk, save: &Save) {
    disk.term = save.term;
    disk.voted_for.clone_from(&save.voted_for);
    let keep = usize::try_from(save.keep).expect("a small log");
    assert!(keep <= disk.log.len(), "the save leaves a gap in the log");
    disk.log.truncate(keep);
    disk.log.extend(save.entries.iter().cloned());
}
