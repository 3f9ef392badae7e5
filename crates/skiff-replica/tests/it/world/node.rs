//! One simulated node: its settings, its store, and the jobs that involve no other node.

use std::{
    collections::BTreeSet,
    ops::{Deref, DerefMut},
    sync::atomic::Ordering,
};

use bytes::Bytes;
use skiff_core::{Config, Index, LoadError, NodeId, Secret, Write};
use skiff_replica::{
    Admission, Applier, Apply, Encoded, Event, Incoming, Input, Instant, Job, LinkId, NotKept,
    Outcome, Refused, Replica, ReplicaError, Settings, Snapshots, Standing, Start, Token,
    is_remote,
};
use skiff_storage::{
    Done as WriteDone, MemoryPersistence, OnLostData, Opening, Persistence, Recovered, Remark,
    Store, Written,
};

use super::{
    MS,
    executor::execute,
    machine::{Counter, Disk},
};

/// How a node is set up.
#[derive(Clone, Debug, Default)]
pub(crate) struct Spec {
    pub(crate) peers: Vec<String>,
    pub(crate) closed: bool,
    pub(crate) bootstrap: bool,
    pub(crate) forward: bool,
    pub(crate) lone: bool,
    pub(crate) cluster: Option<String>,
    /// Whether the node joins as a learner.
    pub(crate) learner: bool,
    /// Whether the node rejoins as a new node after it has been removed.
    pub(crate) rejoin: bool,
    /// The advertised address, if it is not derived from the node's name.
    pub(crate) address: Option<String>,
    /// The node's own name, if it is not the name that `World` uses for the node.
    pub(crate) name: Option<String>,
    pub(crate) crash: Option<Crash>,
    /// The initial state of the state machine.
    pub(crate) history: Vec<i64>,
    pub(crate) fails_at: Option<i64>,
    /// Whether the state machine's data survives crashes.
    pub(crate) durable: bool,
    /// How long a write takes.
    pub(crate) disk: u64,
    /// Whether the disk is full, so that writes are refused.
    pub(crate) full: bool,
    /// Whether the network drops the Appends to this node that have entries.
    pub(crate) drops_entries: bool,
    /// Whether the next read of log entries fails.
    pub(crate) unreadable: bool,
    /// Every read of this entry fails.
    pub(crate) corrupt: Option<Index>,
    /// How long the state machine takes to apply a batch.
    pub(crate) machine: u64,
    pub(crate) command_bytes: Option<usize>,
    pub(crate) waiting_bytes: Option<usize>,
    pub(crate) remote_bytes: Option<usize>,
    /// The number of entries between snapshots. The log is compacted up to each snapshot.
    pub(crate) snapshots: Option<u64>,
    /// How much longer than a log write it takes to write a snapshot.
    pub(crate) snapshot_write: u64,
    /// Whether writing a full snapshot fails with a recoverable error.
    pub(crate) snapshots_fail: bool,
    /// The size limit, in bytes, for a state that is sent in a single envelope.
    pub(crate) genesis_bytes: Option<usize>,
    /// The feature level of another release. An earlier one accepts peers of its own level.
    pub(crate) level: Option<u32>,
    /// Whether the node accepts peers of every level, as 0.1.3 does.
    pub(crate) accepts_old_releases: bool,
    /// The version of the state machine's data.
    pub(crate) version: u32,
    /// The number of entries between state comparisons.
    pub(crate) compare_every: Option<u64>,
    /// The rate limit for sending snapshots, in bytes per second.
    pub(crate) rate: Option<u64>,
    /// Whether commands with trailing bytes are accepted, so that a command can be large.
    pub(crate) padded: bool,
    /// The settings that have no field above.
    pub(crate) settings: BaseSettings,
}

/// The default settings for a `Counter`, without the values that are drawn at each start. Admission
/// is open, so that a test can add a node by starting it.
#[derive(Clone, Debug)]
pub(crate) struct BaseSettings(Settings);

impl Default for BaseSettings {
    fn default() -> Self {
        let settings =
            Settings::new::<Counter>(Config::new(NodeId::default()), 0, 0, Secret([0; 16]));
        Self(Settings { admission: Some(Admission::Open), ..settings })
    }
}

impl Deref for BaseSettings {
    type Target = Settings;

    fn deref(&self) -> &Settings {
        &self.0
    }
}

impl DerefMut for BaseSettings {
    fn deref_mut(&mut self) -> &mut Settings {
        &mut self.0
    }
}

/// When a node is to crash.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Crash {
    /// The number of jobs that complete before the crash.
    pub(crate) jobs: usize,
    /// Whether the job at which the node crashes completes too.
    pub(crate) done: bool,
}

impl Spec {
    /// Returns a `Spec` with a closed peer list of the named nodes.
    pub(crate) fn peers(names: &[&str]) -> Self {
        let peers = names.iter().map(|name| format!("{name}:1")).collect();
        Self { peers, closed: true, ..Self::default() }
    }

    pub(crate) fn forwarding(mut self) -> Self {
        self.forward = true;
        self
    }

    pub(crate) fn joins(&self) -> Vec<Input> {
        self.peers.iter().map(|address| Input::Join { address: address.clone() }).collect()
    }
}

pub(crate) struct Node {
    name: String,
    pub(crate) spec: Spec,
    persistence: MemoryPersistence,
    /// The storage of a durable state machine.
    pub(crate) kept: Disk,
    /// How often the directory was emptied.
    wiped: u128,
    /// Whether the directory is corrupt beyond repair.
    pub(crate) is_lost: bool,
    /// Whether the file of the newest snapshot is corrupt.
    pub(crate) is_snapshot_corrupt: bool,
    /// The amount by which the boot counter is lowered at the next start.
    pub(crate) older: u64,
    /// The run number, which keeps events for an earlier run from reaching a later run.
    pub(crate) run: u64,
    pub(crate) running: Option<Running>,
    pub(crate) events: Vec<Event>,
    pub(crate) stopped: Option<Result<(), ReplicaError>>,
    pub(crate) closed: BTreeSet<LinkId>,
}

pub(crate) struct Running {
    pub(crate) replica: Replica,
    pub(crate) store: Store,
    pub(crate) applier: Applier<Counter>,
    pub(crate) tokens: u64,
    /// The number of jobs that took or read a streamed snapshot.
    pub(crate) stream_jobs: usize,
    accepted: u64,
    woken_at: Option<Instant>,
    /// Whether a write in this run has set the start of the log.
    begun: bool,
    incoming: Incoming,
    /// Whether the store records the node as a member.
    pub(crate) is_member: bool,
}

/// The result of a job.
pub(crate) enum Done {
    Input(Input),
    Answer(Token, i64),
    /// The result of a session request.
    SessionResult(Token, Result<Bytes, Refused>),
}

impl Node {
    pub(crate) fn new(name: &str, spec: Spec) -> Self {
        Self {
            name: name.to_owned(),
            spec,
            persistence: MemoryPersistence::new(),
            kept: Disk::default(),
            wiped: 0,
            is_lost: false,
            is_snapshot_corrupt: false,
            older: 0,
            run: 0,
            running: None,
            events: Vec::new(),
            stopped: None,
            closed: BTreeSet::new(),
        }
    }

    /// Returns a number that is unique to this node and changes when its directory is wiped.
    fn number(&self) -> u128 {
        let name: u128 = self.name.bytes().fold(7, |sum, byte| sum * 31 + u128::from(byte));
        name + (self.wiped << 64)
    }

    fn opening(&self) -> Opening {
        let name = self.spec.name.clone().unwrap_or_else(|| self.name.clone());
        Opening {
            cluster: self.spec.cluster.clone().unwrap_or_else(|| "orders".to_owned()),
            name: Some(name),
            fresh_name: String::new(),
            fresh_node: NodeId(
                self.number() + if self.spec.rejoin { u128::from(self.run) << 96 } else { 0 },
            ),
            on_lost_data: OnLostData::Mend,
            rejoin: self.spec.rejoin,
        }
    }

    /// Truncates the log from index `from`, even if the entries were durable.
    pub(crate) fn lose_entries(&mut self, from: Index) {
        let mut store = self.persistence.open(&self.opening()).expect("the store opens");
        let hard_state = store.log.load().expect("the log loads").hard_state;
        let cut = Write { hard_state, truncate_from: Some(from), ..Write::default() };
        let written = store.log.write(cut, WriteDone::new(|_| unreachable!("memory is done")));
        assert_eq!(written.expect("memory does not fail"), Written::Done);
    }

    pub(crate) fn start(&mut self, now: Instant) -> Result<(), ReplicaError> {
        let mut store = self.persistence.open(&self.opening()).expect("the store opens");
        let machine = self.machine();
        let mut identity = store.identity.clone();
        let mut log = store.log.load().expect("the log loads");
        identity.boot -= std::mem::take(&mut self.older);
        if self.is_lost {
            identity.standing = Standing::Lost;
            let remarks = vec![Remark::Other("the log is gone".to_owned())];
            log = Recovered { remarks, ..Recovered::default() };
        }
        let start = Start::of(identity, log, &*store.snapshots, machine.opened_at());
        let start = start.expect("the snapshot loads");
        let is_member = start.identity.standing == Standing::Member;
        self.run += 1;
        let mut replica = Replica::new(now, self.settings(), start)?;
        // Until it knows the holds, a replica keeps its log for them.
        replica.notify(now, skiff_replica::Notice::FeedHolds(Vec::new()));
        self.closed.clear();
        self.running = Some(Running {
            replica,
            store,
            applier: Applier::new(machine),
            tokens: 0,
            stream_jobs: 0,
            accepted: 0,
            woken_at: None,
            begun: false,
            incoming: Incoming::default(),
            is_member,
        });
        Ok(())
    }

    fn machine(&self) -> Counter {
        if self.spec.durable {
            return Counter::open(&self.kept);
        }
        let history = self.spec.history.clone();
        let fails_at = self.spec.fails_at;
        Counter { value: history.iter().sum(), history, fails_at, ..Counter::default() }
    }

    fn settings(&self) -> Settings {
        let mut config = Config::new(NodeId::default());
        config.seed = u64::try_from(self.number() % 1000).expect("a small number");
        if let Some(bytes) = self.spec.command_bytes {
            config.command_bytes = bytes;
        }
        let instance = (self.number() << 8) + u128::from(self.run);
        let secret = Secret((!instance).to_le_bytes());
        let Settings { core, nonce, instance_seed, fresh_node, .. } =
            Settings::new::<Counter>(config, self.run, instance, secret);
        let mut settings = Settings {
            core,
            nonce,
            instance_seed,
            secret,
            fresh_node,
            ..self.spec.settings.0.clone()
        };
        let address = self.spec.address.clone();
        settings.address = address.unwrap_or_else(|| format!("{}:1", self.name));
        settings.named = true;
        settings.has_peers = !self.spec.peers.is_empty();
        settings.learner = self.spec.learner;
        settings.forward = self.spec.forward;
        settings.lone = self.spec.lone;
        if let Some(bytes) = self.spec.genesis_bytes {
            settings.genesis_bytes = bytes;
        }
        settings.snapshots.rate = self.spec.rate;
        if let Some(entries) = self.spec.snapshots {
            settings.snapshots.entries = Some(entries);
            settings.core.keep_entries = 0;
            settings.core.keep_bytes = 0;
        }
        if let Some(level) = self.spec.level {
            settings.feature_level = level;
            settings.min_peer_level = settings.min_peer_level.min(level);
        }
        if self.spec.accepts_old_releases {
            settings.min_peer_level = 0;
        }
        if self.spec.padded {
            settings.check = |_| Ok(None);
        }
        settings.machine.version = self.spec.version;
        settings.compare_every = self.spec.compare_every;
        if let Some(bytes) = self.spec.waiting_bytes {
            settings.waiting_bytes = bytes;
        }
        if let Some(bytes) = self.spec.remote_bytes {
            settings.remote_bytes = bytes;
        }
        settings
    }

    pub(crate) fn corrupt(&mut self) {
        let running = self.running.as_ref().expect("the node runs");
        running.applier.machine().flaw.store(1, Ordering::Relaxed);
    }

    pub(crate) fn crash(&mut self) {
        self.running = None;
        self.run += 1;
    }

    pub(crate) fn wipe(&mut self) {
        self.roll_back();
        self.wiped += 1;
    }

    pub(crate) fn roll_back(&mut self) {
        self.persistence = MemoryPersistence::new();
        self.kept = Disk::default();
    }

    pub(crate) fn accept(&mut self) -> LinkId {
        let running = self.running.as_mut().expect("the node runs");
        running.accepted += 1;
        LinkId::Accepted(running.accepted)
    }

    /// Returns the node's next deadline, unless a wake-up is already scheduled by then.
    pub(crate) fn wake_at(&mut self) -> Option<Instant> {
        let running = self.running.as_mut()?;
        let deadline = running.replica.deadline()?;
        let earlier = running.woken_at.is_none_or(|at| deadline < at);
        if earlier {
            running.woken_at = Some(deadline);
        }
        earlier.then_some(deadline)
    }

    /// Clears a scheduled wake-up that has expired. Returns whether the node is running.
    pub(crate) fn due(&mut self, now: Instant) -> bool {
        let Some(running) = &mut self.running else { return false };
        if running.woken_at.is_some_and(|at| at <= now) {
            running.woken_at = None;
        }
        true
    }

    /// Runs a disk or state machine job with this node's faults. Returns each result and its delay.
    pub(crate) fn work(&mut self, job: Job) -> Vec<(u64, Done)> {
        let disk = self.spec.disk.max(MS / 10);
        let machine = self.spec.machine.max(MS / 100);
        let running = self.running.as_mut().expect("the node runs");
        let done = |after, input| vec![(after, Done::Input(input))];
        let mut after = disk;
        match &job {
            Job::Write(write) if self.spec.full => {
                let cause = skiff_storage::StoreCause::NoSpace;
                let reason = "no room at all".to_owned();
                return done(disk, Input::WriteFailed { write: write.id, cause, reason });
            }
            Job::Write(write) => running.begun |= write.begin_after.is_some(),
            Job::Identify(identity) => {
                let held = running.store.snapshots.newest().expect("the snapshot loads");
                assert!(held.is_some(), "a member has a snapshot");
                let is_member = identity.standing == Standing::Member;
                assert!(running.begun || !is_member, "a member's log begins with its genesis");
                running.is_member = is_member;
            }
            Job::BeginAnew(_) => self.is_lost = false,
            Job::Load { load, .. } if std::mem::take(&mut self.spec.unreadable) => {
                return done(disk, Input::Loaded { load: *load, result: Err(LoadError::Failed) });
            }
            Job::Load { load, from, to, .. }
                if self.spec.corrupt.is_some_and(|index| (*from..*to).contains(&index)) =>
            {
                return done(disk, Input::Loaded { load: *load, result: Err(LoadError::Failed) });
            }
            Job::TakeSnapshot { meta, .. } if self.spec.snapshots_fail && !meta.is_stub() => {
                let result = Err(NotKept { recoverable: true, reason: "no space".to_owned() });
                return done(disk, Input::SnapshotTaken { position: meta.position, result });
            }
            Job::TakeSnapshot { .. } => {
                self.is_snapshot_corrupt = false;
                after += self.spec.snapshot_write;
            }
            Job::Describe { token } => {
                let result = Ok(running.replica.status().name.into());
                return done(machine, Input::Responded { token: *token, result });
            }
            Job::Apply(apply) => return running.apply(apply, machine),
            Job::Capture
            | Job::Restore { .. }
            | Job::RestoreSnapshot { .. }
            | Job::Checkpoint { .. }
            | Job::Digest { .. }
            | Job::Query { .. } => after = machine,
            _ => {}
        }
        let Running { store, applier, incoming, .. } = running;
        let Some(mut input) = execute(job, store, applier, incoming) else { return Vec::new() };
        if let Input::PieceRead { result: Ok(bytes), .. } = &mut input
            && self.is_snapshot_corrupt
        {
            *bytes = vec![0; bytes.len()].into();
        }
        done(after, input)
    }
}

impl Running {
    fn apply(&mut self, apply: &Apply, after: u64) -> Vec<(u64, Done)> {
        let mut responses = Vec::new();
        let index = match self.applier.apply(apply, &mut responses) {
            Ok(index) => index,
            Err(error) => {
                let input = Input::MachineFailed(error);
                return vec![(after, Done::Input(input))];
            }
        };
        let mut done: Vec<(u64, Done)> = Vec::new();
        for (token, response) in responses {
            done.push((
                after,
                if is_remote(token) {
                    let result = response.encode();
                    let outcome = Outcome::AppliedResponseLost;
                    let result = result
                        .map_err(|error| Refused::Undecodable { reason: error.reason, outcome });
                    Done::Input(Input::Responded { token, result })
                } else {
                    Done::Answer(token, response)
                },
            ));
        }
        for answer in self.applier.take_answers() {
            let Some(token) = answer.token else { continue };
            let result = answer.result;
            let remote = is_remote(token);
            done.push((
                after,
                if remote {
                    Done::Input(Input::Responded { token, result })
                } else {
                    Done::SessionResult(token, result)
                },
            ));
        }
        done.push((after, Done::Input(Input::Applied { index })));
        done
    }
}
