//! A replica with its store, state machine and clients, and the invariants of its jobs.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use skiff_core::{
    Config, Fatal, HardState, LoadError, NodeId, Position, Raft, Secret, Term, Token, Write,
};
use skiff_kv::Kv;
use skiff_replica::{
    Applier, Encoded, Incoming, Input, Instant, Job, LinkId, LocalRequest, Replica, ReplicaError,
    Settings, Snapshots, Start, is_remote,
};
use skiff_storage::{
    Done, Identity, InstanceId, MemoryPersistence, OnLostData, Opening, Persistence, SnapshotMeta,
    Standing, Store, StoreCause,
};
use skiff_transport::{Ask, Body, Envelope, Refusal, Signal};

use super::{ME, executor::execute, strangers};
use crate::{messages, source::Source, trace::trace};

pub(super) const CLUSTER: &str = "fuzz";
pub(super) const INSTANCE: InstanceId = InstanceId(0xbeef);
/// The job limit per step, before the allowance for links, pending requests and log entries.
const JOBS: usize = 1_000;
/// The limit on the bytes of pending remote requests.
const REMOTE: usize = 1_000;

pub(super) struct Node {
    replica: Replica,
    settings: Settings,
    now: Instant,
    persistence: MemoryPersistence,
    store: Store,
    applier: Applier<Kv>,
    incoming: Incoming,
    /// The queued jobs of the disk and the state machine.
    disk: VecDeque<Job>,
    machine: VecDeque<Job>,
    /// The links that have not been closed, and whether each is up.
    links: BTreeMap<LinkId, bool>,
    forwarded: Vec<u64>,
    last_token: u64,
    waiting: BTreeSet<Token>,
    stopped: bool,
}

impl Node {
    /// Starts a node in the scenario that the first input bytes choose.
    pub(super) fn begin(source: &mut Source<'_>) -> Self {
        let situation = source.pick(4);
        let settings = settings(situation, source);
        let persistence = MemoryPersistence::new();
        if situation == 3 {
            make_member(&persistence);
        }
        let (replica, store, applier) = start(&persistence, Instant(0), &settings)
            .unwrap_or_else(|error| panic!("an intact store does not start: {error}"));
        let mut node = Self {
            replica,
            settings,
            now: Instant(0),
            persistence,
            store,
            applier,
            incoming: Incoming::default(),
            disk: VecDeque::new(),
            machine: VecDeque::new(),
            links: BTreeMap::new(),
            forwarded: Vec::new(),
            last_token: 0,
            waiting: BTreeSet::new(),
            stopped: false,
        };
        node.drain();
        match situation {
            0 => {
                for id in 2..=3 {
                    node.step(Input::Join { address: messages::address(NodeId(id)) });
                }
            }
            2 => node.step(Input::Bootstrap),
            _ => {}
        }
        node
    }

    pub(super) const fn is_over(&self) -> bool {
        self.stopped
    }

    pub(super) fn raft(&self) -> Option<&Raft> {
        self.replica.raft()
    }

    pub(super) fn dialled(&self) -> impl Iterator<Item = LinkId> {
        self.links.keys().filter(|link| matches!(link, LinkId::Dialled(_))).copied()
    }

    /// Returns the ID of a request that the node forwarded, counting back from the newest.
    pub(super) fn forwarded(&self, back: usize) -> Option<u64> {
        self.forwarded.iter().rev().nth(back).copied()
    }

    pub(super) fn step(&mut self, input: Input) {
        trace(&input);
        self.replica.step(self.now, input);
        self.drain();
    }

    fn drain(&mut self) {
        let log = self.raft().map_or(0, |raft| raft.last().index.0 - raft.status().base.index.0);
        let log = usize::try_from(log).unwrap_or(usize::MAX);
        let limit = JOBS + 4 * (self.links.len() + self.replica.status().waiting_calls + log);
        for count in 0.. {
            assert!(count < limit, "more than {limit} jobs at once");
            let Some(job) = self.replica.next_job() else { return };
            let is_rejection = matches!(job, Job::Refuse { .. });
            assert!(!self.stopped || is_rejection, "job after the stop: {job:?}");
            self.take(job);
        }
    }

    fn take(&mut self, job: Job) {
        match job {
            Job::Connect { link, .. } => {
                let is_new = self.links.insert(link, false).is_none();
                assert!(is_new, "{link} is opened twice");
            }
            Job::Send { link, envelope, .. } => self.send(link, &envelope),
            Job::Close { link } => {
                assert!(self.links.remove(&link).is_some(), "{link} is closed but was not open");
            }
            Job::Write(_)
            | Job::SaveSnapshot { .. }
            | Job::Identify(_)
            | Job::Load { .. }
            | Job::KeepPiece(_)
            | Job::ForgetPieces
            | Job::Feed(_)
            | Job::ReadPiece { .. } => {
                self.disk.push_back(job);
            }
            Job::Mend { .. } | Job::EndWith { .. } | Job::Reload => {
                panic!("an in-memory log has no gaps: {job:?}");
            }
            Job::BeginAnew(_) => panic!("rejoin without data loss: {job:?}"),
            Job::Capture
            | Job::Restore { .. }
            | Job::RestoreSnapshot { .. }
            | Job::TakeSnapshot { .. }
            | Job::Checkpoint { .. }
            | Job::Digest { .. }
            | Job::CloseMachine { .. }
            | Job::Apply(_)
            | Job::Query { .. } => {
                self.machine.push_back(job);
            }
            Job::Describe { token } => {
                assert!(is_remote(token), "status request with a local token");
                self.machine.push_back(Job::Describe { token });
            }
            // Any job that the driver answers will do.
            Job::LeaderCall { token, .. } => self.machine.push_back(Job::Describe { token }),
            Job::ReadReady { token, .. } | Job::Respond { token, .. } => {
                self.answer(token);
            }
            Job::Refuse { token, reason } => {
                let refusal = Refusal::from(reason);
                assert!(!refusal.code.is_empty(), "refused without a reason");
                self.answer(token);
            }
            Job::Event(_) => {}
            Job::Stop(result) => {
                if let Err(ReplicaError::Core(Fatal::Broken(sentence))) = &result {
                    panic!("broken: {sentence}");
                }
                assert!(self.links.is_empty(), "stopped with links open: {:?}", self.links);
                self.stopped = true;
            }
        }
    }

    fn answer(&mut self, token: Token) {
        assert!(self.waiting.remove(&token), "{token} is not pending");
    }

    fn send(&mut self, link: LinkId, envelope: &Envelope) {
        assert!(self.links.contains_key(&link), "sent on {link}, which is not open");
        assert_eq!(envelope.from, ME);
        if let Body::Request(request) = &envelope.body {
            let may = matches!(
                request.ask,
                Ask::Command(_) | Ask::Session(_) | Ask::Time | Ask::Change(_) | Ask::Compare
            );
            assert!(may, "only commands, the time, changes and comparisons are forwarded");
            assert!(request.hops <= self.settings.hops_max, "the hop limit is exceeded");
            self.forwarded.push(request.id);
        }
    }

    /// Delivers a link signal. An accepted link is registered on its first [`Signal::Up`].
    pub(super) fn signal(&mut self, link: LinkId, signal: Signal) {
        match &signal {
            Signal::Up if matches!(link, LinkId::Accepted(_)) => {
                self.links.insert(link, true);
            }
            Signal::Up | Signal::Down(_) => {
                let up = matches!(signal, Signal::Up);
                self.links.entry(link).and_modify(|is_up| *is_up = up);
            }
            Signal::Received(_) => {}
        }
        self.step(Input::Signal { link, signal });
    }

    /// Reports a failed connection, but only for a link the node is dialling, like a transport.
    pub(super) fn connect_failed(&mut self, link: LinkId, reason: String) {
        if self.links.get(&link) == Some(&false) && matches!(link, LinkId::Dialled(_)) {
            self.links.remove(&link);
            self.step(Input::ConnectFailed { link, reason });
        }
    }

    /// Advances to the next deadline and checks that it does not stay expired.
    pub(super) fn due(&mut self) {
        for _ in 0..8 {
            let Some(deadline) = self.replica.deadline() else { return };
            let early = deadline > self.now;
            self.now = self.now.max(deadline);
            self.step(Input::Timeout);
            if early {
                return;
            }
        }
        assert!(self.replica.deadline().is_none_or(|at| at > self.now), "the deadline is stuck");
    }

    pub(super) fn pass(&mut self, nanos: u64) {
        self.now = self.now.after(nanos);
        self.step(Input::Timeout);
    }

    pub(super) fn call(&mut self, call: LocalRequest, within: u64) {
        self.last_token += 1;
        let token = Token(self.last_token);
        self.waiting.insert(token);
        trace(&call);
        self.replica.request(self.now, token, call, self.now.after(within));
        self.drain();
    }

    /// Cancels a request. It gets no response, unless the state machine is about to produce one.
    pub(super) fn cancel(&mut self, back: u64) {
        let token = Token(self.last_token.saturating_sub(back));
        if self.waiting.remove(&token) {
            self.step(Input::Cancel { token });
        }
    }

    /// Runs or fails the oldest queued disk job.
    pub(super) fn work_disk(&mut self, source: &mut Source<'_>) {
        let Some(job) = self.disk.pop_front() else { return };
        let fails = source.byte() >= 245;
        let reason = || "the disk is full".to_owned();
        let failure = match job {
            Job::Write(Write { id, .. }) if fails => {
                let cause = if source.flag() { StoreCause::NoSpace } else { StoreCause::Failed };
                Input::WriteFailed { write: id, cause, reason: reason() }
            }
            Job::SaveSnapshot { .. } if fails => Input::SnapshotSaved { result: Err(reason()) },
            Job::Identify(_) if fails => Input::Identified { result: Err(reason()) },
            job => return self.execute(job),
        };
        self.step(failure);
    }

    /// Runs the oldest queued state machine job.
    pub(super) fn work_machine(&mut self, source: &mut Source<'_>) {
        let Some(job) = self.machine.pop_front() else { return };
        let input = match job {
            Job::Capture if source.byte() >= 250 => {
                Input::Captured { result: Err(skiff_replica::MachineError::new("no")) }
            }
            Job::Describe { token } => {
                let result = Ok(format!("{:?}", self.replica.status()).into());
                Input::Responded { token, result }
            }
            Job::Apply(apply) => return self.apply(&apply),
            job => return self.execute(job),
        };
        self.step(input);
    }

    fn execute(&mut self, job: Job) {
        match execute(job, &mut self.store, &mut self.applier, &mut self.incoming) {
            Some(
                Input::SnapshotSaved { result: Err(reason) }
                | Input::Identified { result: Err(reason) }
                | Input::Digested { result: Err(reason), .. },
            ) => panic!("a job failed without a fault: {reason}"),
            Some(Input::Loaded { load, result }) => {
                self.step(Input::Loaded { load, result: result.map_err(|_| LoadError::Truncated) });
            }
            Some(input) => self.step(input),
            None => {}
        }
    }

    fn apply(&mut self, apply: &skiff_core::Apply) {
        let mut responses = Vec::new();
        let index = match self.applier.apply(apply, &mut responses) {
            Ok(index) => index,
            Err(error) => {
                return self.step(Input::MachineFailed(error));
            }
        };
        for (token, response) in responses {
            if is_remote(token) {
                let result = response.encode();
                let result = Ok(result.unwrap_or_else(|error| panic!("no response: {error}")));
                self.step(Input::Responded { token, result });
            } else {
                // A request that was cancelled or timed out gets no response.
                self.waiting.remove(&token);
            }
        }
        self.step(Input::Applied { index });
    }

    /// Restarts the process from its durable state. A bootstrap that no peer has learned of may be
    /// repeated.
    pub(super) fn restart(&mut self) {
        self.disk.clear();
        self.machine.clear();
        self.links.clear();
        self.waiting.clear();
        self.last_token = 0;
        self.settings.nonce += 1;
        // The store must be closed before it is opened again.
        (self.replica, self.store, self.applier) =
            start(&MemoryPersistence::new(), self.now, &self.settings)
                .unwrap_or_else(|error| panic!("a new node does not start: {error}"));
        (self.replica, self.store, self.applier) =
            start(&self.persistence, self.now, &self.settings)
                .unwrap_or_else(|error| panic!("cannot restart from durable state: {error}"));
        self.drain();
    }

    /// Disconnects all peers and checks that none is reported as connected. Then stops the node and
    /// checks that every pending request has a response and that the node stays idle.
    pub(super) fn end(mut self) {
        for link in self.links.keys().copied().collect::<Vec<_>>() {
            self.signal(link, Signal::Down("gone".to_owned()));
        }
        if !self.stopped {
            for peer in &self.replica.status().peers {
                assert!(!peer.connected, "{peer:?} is gone");
            }
            self.step(Input::Stop);
        }
        assert!(self.stopped, "the node ignored `Stop`");
        assert!(self.waiting.is_empty(), "without an answer: {:?}", self.waiting);
        assert_eq!(self.replica.deadline(), None);
        self.call(LocalRequest::Command(Encoded::encode(&0_u8).unwrap_or_default()), 1 << 30);
        assert!(self.waiting.is_empty(), "a stopped node answers too");
        self.step(Input::Timeout);
    }
}

fn settings(situation: usize, source: &mut Source<'_>) -> Settings {
    let mut config = Config::new(ME);
    config.check_invariants = true;
    config.seed = u64::from(source.byte());
    let bits = source.byte();
    if bits & 1 == 1 {
        config.cache_bytes = 80;
        config.append_bytes = 80;
        config.window_messages = 2;
        config.uncommitted_bytes = 300;
        config.command_bytes = 200;
    }
    let mut settings = Settings::new::<Kv>(config, 1, INSTANCE.0, Secret([1; 16]));
    settings.address = messages::address(ME);
    settings.lone = situation == 1;
    settings.forward = bits & 2 == 0;
    settings.remote_bytes = REMOTE;
    settings.waiting_bytes = REMOTE;
    settings
}

fn opening() -> Opening {
    Opening {
        cluster: CLUSTER.to_owned(),
        name: Some(messages::name(ME)),
        fresh_name: String::new(),
        fresh_node: ME,
        on_lost_data: OnLostData::Mend,
        rejoin: false,
    }
}

/// Initializes the store as one member of a three-node cluster with an empty log.
fn make_member(persistence: &MemoryPersistence) {
    let position = Position::new(1, 1);
    let meta = SnapshotMeta {
        instance: INSTANCE,
        position,
        membership: strangers::members(&[1, 2, 3]),
        machine_version: 0,
        codec: "msgpack-named".to_owned(),
        ..SnapshotMeta::default()
    };
    let hard_state = HardState { term: Term(1), vote: None };
    let begin = Write { hard_state, begin_after: Some(position), ..Write::default() };
    let made = || {
        let mut store = persistence.open(&opening())?;
        store.snapshots.save(&meta, &strangers::node_content())?;
        store.log.write(begin, Done::new(drop))?;
        store.log.identify(&Identity {
            standing: Standing::Member,
            instance: Some(INSTANCE),
            ..store.identity.clone()
        })
    };
    made().unwrap_or_else(|error| panic!("memory does not fail: {error}"));
}

fn start(
    persistence: &MemoryPersistence,
    now: Instant,
    settings: &Settings,
) -> Result<(Replica, Store, Applier<Kv>), String> {
    let text = |error: skiff_storage::StoreError| error.to_string();
    let mut store = persistence.open(&opening()).map_err(text)?;
    let machine = Kv::new();
    let identity = store.identity.clone();
    let log = store.log.load().map_err(text)?;
    let start = Start::of(identity, log, &*store.snapshots, machine.opened_at()).map_err(text)?;
    let replica = Replica::new(now, settings.clone(), start);
    let mut replica = replica.map_err(|error| error.to_string())?;
    replica.notify(now, skiff_replica::Notice::FeedHolds(Vec::new()));
    Ok((replica, store, Applier::new(machine)))
}
