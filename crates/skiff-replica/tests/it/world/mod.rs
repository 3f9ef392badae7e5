//! A simulation of whole nodes, with virtual time, in-memory connections and stores, and crashes at
//! any job. One queue orders all events, so every run is deterministic.

#![allow(dead_code, unused_imports, reason = "each test uses a part of it")]

mod calls;
mod executor;
mod later;
pub(crate) mod machine;
mod network;
pub(crate) mod node;
mod short;
pub(crate) mod stranger;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use skiff_replica::{
    Consistency, Encoded, Event, Index, Input, Instant, Job, LinkId, LocalRequest, Refused,
    ReplicaError, State, Status, Token,
};
use skiff_transport::{Body, Envelope, Signal};

use self::{
    network::{End, Network},
    node::Node,
};
pub(crate) use self::{
    node::Spec,
    short::{
        bytes, followers, instances, old_cluster, refused, three_forwarding, upgraded_without_c,
    },
};

pub(crate) const MS: u64 = 1_000_000;
pub(crate) const SECOND: u64 = 1000 * MS;
/// The request timeout in these tests.
pub(crate) const TIMEOUT: u64 = 5 * SECOND;

/// The result of a request.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Answer {
    Response(i64),
    /// A completed read: the state machine's value, and the index at which the read was ready.
    Read(i64, Index),
    /// The encoded response to a session or admin request.
    Encoded(Bytes),
    Refused(Refused),
}

/// Identifies a request by the node's name, the node's run number and the token.
pub(crate) type CallId = (String, u64, Token);

/// An event that is scheduled for a node. It is dropped if the node is no longer running.
#[derive(Clone, Debug)]
pub(crate) enum Happening {
    Input(Input),
    Request {
        token: Token,
        call: LocalRequest,
        deadline: Instant,
    },
    /// The node's timer fires.
    Wake,
    /// The node makes a connection attempt.
    Dial {
        link: LinkId,
        address: String,
    },
    /// An envelope arrives, if the connection is still open.
    Arrive {
        connection: u64,
        link: LinkId,
        envelope: Envelope,
    },
    /// The state machine answers a local caller.
    Answer {
        token: Token,
        value: i64,
    },
    /// A local caller receives the result of a session request.
    SessionResult {
        token: Token,
        result: Result<Bytes, Refused>,
    },
}

#[derive(Default)]
pub(crate) struct World {
    pub(crate) now: Instant,
    queue: BTreeMap<(Instant, u64), (String, u64, Happening)>,
    sequence: u64,
    nodes: BTreeMap<String, Node>,
    network: Network,
    answers: BTreeMap<CallId, Vec<Answer>>,
    /// The admin requests, which address the node rather than its state machine.
    orders: BTreeSet<CallId>,
    /// The envelopes that nodes have sent on connections opened with `stranger`.
    strangers: BTreeMap<End, Vec<Envelope>>,
    /// A description of every job of every node, if recording is enabled.
    pub(crate) record: Option<Vec<String>>,
    /// A request for the next elected leader, delivered before that node is polled for jobs.
    pub(crate) with_election: Option<LocalRequest>,
}

impl World {
    pub(crate) fn new() -> Self {
        Self { now: Instant(SECOND), ..Self::default() }
    }

    /// Starts three nodes that list each other as peers.
    pub(crate) fn of_three() -> Self {
        let mut world = Self::new();
        for name in ["a", "b", "c"] {
            world.add(name, Spec::peers(&["a", "b", "c"]));
        }
        world
    }

    pub(crate) fn add(&mut self, name: &str, spec: Spec) {
        self.nodes.insert(name.to_owned(), Node::new(name, spec));
        self.start(name);
    }

    /// Adds a node without starting it.
    pub(crate) fn prepare(&mut self, name: &str, spec: Spec) {
        self.nodes.insert(name.to_owned(), Node::new(name, spec));
    }

    pub(crate) fn spec(&mut self, name: &str) -> &mut Spec {
        &mut self.node_mut(name).spec
    }

    pub(crate) fn start(&mut self, name: &str) {
        let now = self.now;
        if let Err(error) = self.node_mut(name).start(now) {
            self.node_mut(name).stopped = Some(Err(error));
            return;
        }
        let node = self.node_mut(name);
        let mut inputs: Vec<Input> = node.spec.joins();
        if node.spec.closed {
            inputs.push(Input::CloseList);
        }
        if node.spec.bootstrap {
            inputs.push(Input::Bootstrap);
        }
        for input in inputs {
            self.happen(name, 0, Happening::Input(input));
        }
        self.happen(name, 0, Happening::Wake);
    }

    /// Crashes the node, which loses everything that was not durable.
    pub(crate) fn crash(&mut self, name: &str) {
        self.node_mut(name).crash();
        for (other, link) in self.network.drop_node(name) {
            let down = Signal::Down("the other side is gone".to_owned());
            self.send_signal(&other, link, down);
        }
    }

    /// Restarts a node of an earlier release with this one.
    pub(crate) fn upgrade(&mut self, name: &str) {
        self.crash(name);
        self.spec(name).level = None;
        self.start(name);
    }

    /// The session table of a running node.
    pub(crate) fn sessions(&self, name: &str) -> &skiff_replica::Sessions {
        self.nodes[name].running.as_ref().expect("the node runs").applier.sessions()
    }

    /// Crashes the node and empties its directory.
    pub(crate) fn wipe(&mut self, name: &str) {
        self.crash(name);
        self.node_mut(name).wipe();
    }

    /// Crashes the node and corrupts its directory beyond repair.
    pub(crate) fn lose(&mut self, name: &str) {
        self.crash(name);
        self.node_mut(name).is_lost = true;
    }

    /// Returns whether the directory is still beyond repair and has not been quarantined.
    pub(crate) fn is_lost(&self, name: &str) -> bool {
        self.nodes[name].is_lost
    }

    /// Crashes the node and restores its directory from a complete copy.
    pub(crate) fn put_back(&mut self, name: &str) {
        self.crash(name);
        self.node_mut(name).is_lost = false;
    }

    /// Crashes the node and lowers the boot counter in its directory by `count`.
    pub(crate) fn forget_openings(&mut self, name: &str, count: u64) {
        self.crash(name);
        self.node_mut(name).older = count;
    }

    /// Crashes the node and removes its log entries from index `from` onwards.
    pub(crate) fn lose_entries(&mut self, name: &str, from: Index) {
        self.crash(name);
        self.node_mut(name).lose_entries(from);
    }

    /// Crashes the node and rolls its directory back to before it held any data.
    pub(crate) fn roll_back(&mut self, name: &str) {
        self.crash(name);
        self.node_mut(name).roll_back();
    }

    pub(crate) fn is_running(&self, name: &str) -> bool {
        self.nodes[name].running.is_some()
    }

    /// Makes the node reachable at `address` as well as at its own address.
    pub(crate) fn alias(&mut self, address: &str, name: &str) {
        self.network.alias(address, name);
    }

    pub(crate) fn cut(&mut self, one: &str, other: &str) {
        for (name, link) in self.network.cut(one, other) {
            self.send_signal(&name, link, Signal::Down("the network is cut".to_owned()));
        }
    }

    pub(crate) fn heal(&mut self, one: &str, other: &str) {
        self.network.heal(one, other);
    }

    pub(crate) fn input(&mut self, name: &str, input: Input) {
        self.happen(name, 0, Happening::Input(input));
    }

    /// Passes a driver's finding about the node's stored data to it at once.
    pub(crate) fn report_data_fault(&mut self, name: &str, fault: skiff_replica::DataFault) {
        self.notify(name, skiff_replica::Notice::DataFault(fault));
    }

    pub(crate) fn notify(&mut self, name: &str, notice: skiff_replica::Notice) {
        let now = self.now;
        let running = self.node_mut(name).running.as_mut().expect("the node runs");
        running.replica.notify(now, notice);
        self.drain(name);
    }

    pub(crate) fn join(&mut self, name: &str, address: &str) {
        self.input(name, Input::Join { address: address.to_owned() });
    }

    pub(crate) fn status(&self, name: &str) -> Status {
        let running = self.nodes[name].running.as_ref();
        running.expect("the node runs").replica.status()
    }

    /// Makes the node's state machine diverge without changing its value.
    pub(crate) fn corrupt(&mut self, name: &str) {
        self.node_mut(name).corrupt();
    }

    /// Corrupts the file of the node's newest snapshot.
    pub(crate) fn corrupt_snapshot(&mut self, name: &str) {
        self.node_mut(name).is_snapshot_corrupt = true;
    }

    /// The state machine's value.
    pub(crate) fn value(&self, name: &str) -> i64 {
        let running = self.nodes[name].running.as_ref();
        running.expect("the node runs").applier.machine().value
    }

    pub(crate) fn history(&self, name: &str) -> Vec<i64> {
        let running = self.nodes[name].running.as_ref();
        running.expect("the node runs").applier.machine().history.clone()
    }

    /// Returns the number of snapshots that the node's durable state machine has restored.
    pub(crate) fn restores(&self, name: &str) -> usize {
        self.nodes[name].kept.lock().expect("no panic").restores
    }

    /// Sets the state machine version in the checkpoint of the node's durable state machine.
    pub(crate) fn written_by(&self, name: &str, version: u32) {
        let mut kept = self.nodes[name].kept.lock().expect("no panic");
        kept.checkpoint.as_mut().expect("it has a mark").version = version;
    }

    pub(crate) fn events(&self, name: &str) -> &[Event] {
        &self.nodes[name].events
    }

    pub(crate) fn stopped(&self, name: &str) -> Option<&Result<(), ReplicaError>> {
        self.nodes[name].stopped.as_ref()
    }

    /// Returns the number of times that the node has started or crashed.
    pub(crate) fn run_of(&self, name: &str) -> u64 {
        self.nodes[name].run
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.nodes.keys().cloned().collect()
    }

    /// Returns the leader with the highest term.
    pub(crate) fn leader(&self) -> Option<String> {
        let running = self.nodes.keys().filter(|name| self.is_running(name));
        let leading = running.filter(|name| self.status(name).state == State::Leader);
        leading.max_by_key(|name| self.status(name).term).cloned()
    }

    /// Runs until all running nodes follow one leader.
    pub(crate) fn elect(&mut self) -> String {
        self.until("a leader that all follow", |world| {
            let running: Vec<_> =
                world.nodes.keys().filter(|name| world.is_running(name)).collect();
            let Some(leader) = world.leader() else { return false };
            running
                .iter()
                .all(|name| world.status(name).leader.is_some_and(|found| found.name == leader))
        });
        self.leader().expect("it was just there")
    }

    /// Runs until the leader is a node that `may` accepts.
    pub(crate) fn elect_among(&mut self, may: impl Fn(&String) -> bool) -> String {
        self.until("a leader", |world| world.leader().is_some_and(|leader| may(&leader)));
        self.leader().expect("it was just there")
    }

    /// Runs until the call is answered.
    pub(crate) fn wait(&mut self, call: &CallId) -> Answer {
        self.until("an answer", |world| world.answers.contains_key(call));
        self.answer(call).expect("it was just there")
    }

    /// Runs until `holds` returns true. Panics after a minute of virtual time.
    pub(crate) fn until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) {
        let end = self.now.after(60 * SECOND);
        while !holds(self) {
            let in_time = self.now < end && self.step();
            assert!(in_time, "waited in vain for {what}\n{}", self.describe());
        }
    }

    /// Runs for `nanos` nanoseconds of virtual time.
    pub(crate) fn run(&mut self, nanos: u64) {
        let end = self.now.after(nanos);
        while self.queue.first_key_value().is_some_and(|((at, _), _)| *at <= end) {
            self.step();
        }
        self.now = end;
    }

    fn step(&mut self) -> bool {
        let Some(((at, _), (name, run, happening))) = self.queue.pop_first() else { return false };
        self.now = self.now.max(at);
        let node = &self.nodes[&name];
        if node.run != run || node.running.is_none() {
            return true;
        }
        let input = match happening {
            Happening::Input(input) => Some(input),
            Happening::Request { token, call, deadline } => {
                let now = self.now;
                let running = self.node_mut(&name).running.as_mut().expect("it was just there");
                running.replica.request(now, token, call, deadline);
                self.drain(&name);
                None
            }
            Happening::Wake => self.node_mut(&name).due(at).then_some(Input::Timeout),
            Happening::Dial { link, address } => {
                self.dial(&name, link, &address);
                None
            }
            Happening::Arrive { connection, link, envelope } => self
                .network
                .stands(connection)
                .then_some(Input::Signal { link, signal: Signal::Received(envelope) }),
            Happening::Answer { token, value } => {
                self.answered(&name, token, Answer::Response(value));
                None
            }
            Happening::SessionResult { token, result } => {
                let answer = result.map_or_else(Answer::Refused, Answer::Encoded);
                self.answered(&name, token, answer);
                None
            }
        };
        if let Some(input) = input {
            self.feed(&name, input);
        }
        true
    }

    fn feed(&mut self, name: &str, input: Input) {
        let now = self.now;
        let running = self.node_mut(name).running.as_mut().expect("it was just there");
        running.replica.step(now, input);
        let leads = running.replica.raft().is_some_and(skiff_core::Raft::is_leader);
        if let Some(call) = self.with_election.take_if(|_| leads) {
            let id = self.number_call(name, &call);
            let token = id.2;
            let deadline = now.after(TIMEOUT);
            let running = self.node_mut(name).running.as_mut().expect("it was just there");
            running.replica.request(now, token, call, deadline);
        }
        self.drain(name);
    }

    fn drain(&mut self, name: &str) {
        let now = self.now;
        let running = self.node_mut(name).running.as_mut().expect("it was just there");
        let mut jobs = VecDeque::new();
        while let Some(job) = running.replica.next_job() {
            if let Job::TakeSnapshot { is_stream, .. } | Job::ReadPiece { is_stream, .. } = job {
                running.stream_jobs += usize::from(is_stream);
            }
            jobs.push_back(job);
        }
        for job in jobs {
            if let Some(record) = &mut self.record {
                record.push(format!("{} {name}: {job:?}", now.0));
            }
            if self.crashes_at(name, &job) {
                return self.crash(name);
            }
            self.work(name, job);
            if !self.is_running(name) {
                return;
            }
        }
        if let Some(deadline) = self.node_mut(name).wake_at() {
            let run = self.nodes[name].run;
            self.push(deadline.max(self.now), name, run, Happening::Wake);
        }
    }

    /// Returns whether the node crashes at this job. The job may complete before the crash.
    fn crashes_at(&mut self, name: &str, job: &Job) -> bool {
        if matches!(job, Job::Event(_)) {
            return false;
        }
        let node = self.node_mut(name);
        let Some(crash) = &mut node.spec.crash else { return false };
        if crash.jobs > 0 {
            crash.jobs -= 1;
            return false;
        }
        let done = crash.done;
        node.spec.crash = None;
        if done {
            self.work(name, job.clone());
        }
        true
    }

    fn work(&mut self, name: &str, job: Job) {
        match job {
            Job::Connect { link, address } => {
                self.happen(name, MS, Happening::Dial { link, address });
            }
            Job::Send { link, envelope, .. } => self.send(name, link, envelope),
            Job::Close { link } => {
                self.node_mut(name).closed.insert(link);
                if let Some((other, link)) = self.network.close(name, link) {
                    self.send_signal(
                        &other,
                        link,
                        Signal::Down("closed by the other side".to_owned()),
                    );
                }
            }
            Job::ReadReady { token, index } => {
                let value = self.value(name);
                self.answered(name, token, Answer::Read(value, index));
            }
            Job::Respond { token, response } => {
                let id = (name.to_owned(), self.nodes[name].run, token);
                let answer = match self.orders.contains(&id) {
                    true => Answer::Encoded(response),
                    false => Answer::Response(i64::decode(&response).expect("a response")),
                };
                self.answered(name, token, answer);
            }
            Job::Refuse { token, reason } => {
                let id = (name.to_owned(), self.nodes[name].run, token);
                // A request that already has an answer is not affected.
                if !self.answers.contains_key(&id) {
                    self.answered(name, token, Answer::Refused(reason));
                }
            }
            Job::Event(event) => self.node_mut(name).events.push(event),
            Job::Stop(result) => {
                self.node_mut(name).stopped = Some(result);
                self.crash(name);
            }
            job => {
                for (after, done) in self.node_mut(name).work(job) {
                    match done {
                        node::Done::Input(input) => {
                            self.happen(name, after, Happening::Input(input));
                        }
                        node::Done::Answer(token, value) => {
                            self.happen(name, after, Happening::Answer { token, value });
                        }
                        node::Done::SessionResult(token, result) => {
                            self.happen(name, after, Happening::SessionResult { token, result });
                        }
                    }
                }
            }
        }
    }

    fn answered(&mut self, name: &str, token: Token, answer: Answer) {
        let id = (name.to_owned(), self.nodes[name].run, token);
        self.answers.entry(id).or_default().push(answer);
    }

    fn send(&mut self, name: &str, link: LinkId, envelope: Envelope) {
        if let Body::Genesis(_) = envelope.body {
            let running = self.nodes[name].running.as_ref();
            let is_member = running.is_some_and(|running| running.is_member);
            assert!(is_member, "{name} gives away what it does not keep");
        }
        if let Some((connection, (other, link))) = self.network.other(name, link) {
            let is_later = self.nodes[name].spec.level > Some(skiff_replica::FEATURE_LEVEL);
            let envelope = if is_later { later::from_later_release(&envelope) } else { envelope };
            if let Body::Raft { message: skiff_core::Message::Append(append), .. } = &envelope.body
                && self.nodes[&other].spec.drops_entries
                && !append.entries.is_empty()
            {
                return;
            }
            let run = self.nodes[&other].run;
            // As on TCP, later messages can overtake a large request.
            let is_bulk = matches!(envelope.body, Body::Request(_)) && envelope.is_bulk();
            let latency = if is_bulk { 10 * MS } else { MS };
            let happening = Happening::Arrive { connection, link, envelope };
            self.push(self.now.after(latency), &other, run, happening);
        } else if let Some(outgoing) = self.strangers.get_mut(&(name.to_owned(), link)) {
            outgoing.push(envelope);
        }
    }

    fn dial(&mut self, name: &str, link: LinkId, address: &str) {
        if self.nodes[name].closed.contains(&link) {
            return;
        }
        let target = self.network.resolve(address);
        let reachable = self.nodes.get(&target).is_some_and(|node| node.running.is_some())
            && !self.network.is_cut(name, &target);
        if !reachable {
            let address = address.to_owned();
            return self.happen(name, 20 * MS, Happening::Dial { link, address });
        }
        let accepted = self.node_mut(&target).accept();
        self.network.connect((name, link, address), (&target, accepted));
        self.send_signal(name, link, Signal::Up);
        self.send_signal(&target, accepted, Signal::Up);
    }

    /// Delivers a connection signal to a node. A dialled connection that is down is redialled.
    fn send_signal(&mut self, name: &str, link: LinkId, signal: Signal) {
        if let (LinkId::Dialled(_), Signal::Down(_)) = (link, &signal)
            && let Some(address) = self.network.address_of(name, link)
        {
            self.happen(name, 20 * MS, Happening::Dial { link, address });
        }
        self.happen(name, MS / 10, Happening::Input(Input::Signal { link, signal }));
    }

    /// Opens a connection to a node on which the test plays the remote peer or client.
    pub(crate) fn stranger(&mut self, name: &str) -> LinkId {
        let link = self.node_mut(name).accept();
        self.strangers.insert((name.to_owned(), link), Vec::new());
        self.send_signal(name, link, Signal::Up);
        link
    }

    pub(crate) fn strange(&mut self, name: &str, link: LinkId, envelope: Envelope) {
        let signal = Signal::Received(envelope);
        self.happen(name, MS, Happening::Input(Input::Signal { link, signal }));
    }

    /// Whether the node has closed this connection.
    pub(crate) fn was_closed(&self, name: &str, link: LinkId) -> bool {
        self.nodes[name].closed.contains(&link)
    }

    /// Returns the envelopes that the node has sent on a connection opened with `stranger`.
    pub(crate) fn sent_to(&self, name: &str, link: LinkId) -> &[Envelope] {
        &self.strangers[&(name.to_owned(), link)]
    }

    fn happen(&mut self, name: &str, after: u64, happening: Happening) {
        let run = self.nodes[name].run;
        self.push(self.now.after(after), name, run, happening);
    }

    fn push(&mut self, at: Instant, name: &str, run: u64, happening: Happening) {
        self.sequence += 1;
        self.queue.insert((at, self.sequence), (name.to_owned(), run, happening));
    }

    pub(crate) fn node_mut(&mut self, name: &str) -> &mut Node {
        self.nodes.get_mut(name).expect("there is such a node")
    }

    fn describe(&self) -> String {
        let describe = |(name, node): (&String, &Node)| match &node.running {
            None => format!("{name}: down, {:?}\n", node.stopped),
            Some(running) => {
                let status = running.replica.status();
                let waits: Vec<_> = status.waiting_for.iter().map(ToString::to_string).collect();
                let last: Vec<_> = node.events.iter().rev().take(5).collect();
                format!("{name}: {:?} {:?} {waits:?} {last:?}\n", status.state, status.leader)
            }
        };
        self.nodes.iter().map(describe).collect()
    }
}
