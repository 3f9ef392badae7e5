//! The replica's state and its entry points.
//!
//! The submodules dispatch to the components: `inputs` and `notices` for the driver, `outputs` for
//! the core, `messages` and `hellos` for connections, `routing` for requests, with `runs`,
//! `commands`, `reads` and `leader_calls` for their kinds, `leadership` for the choice of a leader,
//! `sleeping` for idle groups, `data_faults` for corrupt data, `feed` for the copy of a held feed,
//! and `lifecycle` for changes of phase. They have no state.
//!
//! A *step* handles one input or request. It ends with `finish_step`, which runs the checks that
//! any change of state can make due, so that no handler has to call them. A step performs no I/O:
//! it queues jobs, which the driver collects afterwards.
//!
//! The *driver* is the code that runs a replica and performs its I/O. An *instance* is one lifetime
//! of a cluster; a bootstrap, restore or recovery creates a new one. A *durable* state machine
//! keeps its own files, and its *checkpoint* records the instance, node and log position that they
//! belong to. The *replay* lasts from a restart until the state machine has applied the stored log
//! again. A node that starts without data has a replay too, up to its leader's commit index.

mod access;
mod commands;
mod data_faults;
mod divergence;
mod feed;
mod hellos;
mod inputs;
mod leader_calls;
mod leadership;
mod lifecycle;
mod messages;
mod notices;
mod outputs;
mod phase;
mod reads;
mod report;
mod routing;
mod runs;
mod sleeping;

use skiff_core::{self as core, Instant, Raft, Token, Unawaited};
use skiff_storage::{Identity, Standing};

use self::phase::{Exit, Phase};
use crate::{
    apply::{EnvironmentWriter, ResultComparison, Retention, Timer},
    bootstrap::{Bootstrap, restart},
    context::Context,
    data_fault::FinalState,
    error::{Leader, Outcome, Refused, ReplicaError, StartError},
    event::Event,
    input::{Input, LocalRequest},
    job::Job,
    lineage::inherit,
    local::Local,
    log_io::LogIo,
    membership::{
        Roster, fitness::Application, known_leader::KnownLeader, peer_list::PeerListCheck,
        progress::Progress, shutdown::Shutdown, timing::Timing, transfer::Transfers,
    },
    overload::Overload,
    pause::Pause,
    peers::recorded_successor,
    repair::RepairServer,
    requests::{Operation, Replay, Stage},
    sessions::Environment,
    settings::Settings,
    sleep::Sleep,
    snapshot::Snapshots,
    status::{PeerStatus, ShortTimeouts, Status},
    stored::Start,
};

/// A complete node without I/O: the Raft core plus bootstrap, snapshots, repair and routing.
///
/// A driver repeats three steps:
///
/// 1. It passes each input to [`step`](Self::step), each notice to [`notify`](Self::notify), and
///    each local request to [`request`](Self::request).
/// 2. It calls [`next_job`](Self::next_job) until that returns `None`, and runs the jobs.
/// 3. It waits for the next input, or for the [`deadline`](Self::deadline).
///
/// The same calls at the same instants yield the same jobs.
#[derive(Debug)]
pub struct Replica {
    phase: Phase,
    cx: Context,
    bootstrap: Bootstrap,
    /// The memberships seen at the end of the last step, to detect changes.
    roster: Roster,
    known_leader: KnownLeader,
    peer_list: PeerListCheck,
    progress: Progress,
    timing: Timing,
    pause: Pause,
    overload: Overload,
    /// Leadership transfers. Snapshot transfers belong to `snapshots`.
    transfers: Transfers,
    application: Application,
    timer: Timer,
    environment: EnvironmentWriter,
    results: ResultComparison,
    /// Keeps the part of the log that consumers of the change feed still need.
    retention: Retention,
    snapshots: Snapshots,
    repair_server: RepairServer,
    /// Present until the replay is complete.
    replay: Option<Replay>,
    /// Present from the start of a graceful shutdown.
    shutdown: Option<Shutdown>,
    /// The node was removed, and completes its commands in flight until this instant.
    removal: Option<Instant>,
    /// The state machine's size in bytes, as the driver last reported it.
    quota_usage: u64,
    sleep: Sleep,
    /// Present once a member with a sound state has stopped.
    final_state: Option<Box<FinalState>>,
}

impl Replica {
    /// Creates a replica from the contents of its store and state machine.
    ///
    /// # Errors
    ///
    /// If the two do not belong together, data is missing, or the settings are invalid.
    pub fn new(now: Instant, mut settings: Settings, start: Start) -> Result<Self, StartError> {
        settings.core.validate().map_err(core::StartError::from)?;
        if settings.writes_environment {
            // The leader must write an environment entry, which has its wall clock, before the
            // first command of its term. With a lower limit, that entry would never fit, and the
            // leader would refuse every command.
            settings.core.command_bytes = settings.core.command_bytes.max(Environment::BYTES);
        }
        if start.identity.standing == Standing::Member {
            // A member needs a snapshot that covers everything before the start of its log. Only
            // the error matters. The check needs the whole of `start`, which is taken apart next.
            start.base_snapshot()?;
        }
        let Start { identity, log, snapshot, genesis, founders, remarks, mut machine } = start;
        // A recovery gives the directory a new node ID and instance, but a durable state machine's
        // checkpoint may still name the old ones. `inherit` renames it in memory, so that the
        // checks below do not take it for another node's data. It renames no other checkpoint: the
        // instance ID must show its descent from the checkpoint's, and the node ID must be the one
        // that a recovery derives from the checkpoint's IDs.
        if let Some(instance) = identity.instance {
            inherit(&mut machine, instance, identity.node);
        }
        // The application gives its state machine's data format a version. After a downgrade, this
        // program could misread the files that a newer version wrote, so it refuses them.
        restart::check_version(&machine, settings.machine.version)?;
        let standing = identity.standing;
        let name = identity.name.clone();
        let mut local = Local::new(now, settings, identity);
        // Remarks are findings from opening the store, such as a torn write or a corrupt snapshot.
        for text in log.remarks.iter().map(ToString::to_string).chain(remarks) {
            local.emit(Event::Remark(text));
        }
        // This tells subscribers that the stored state was read, ahead of the events of the start
        // below. Events are only queued, so none is delivered if the start fails.
        local.emit(Event::Loaded);
        let mut replica = Self {
            phase: Phase::New,
            bootstrap: Bootstrap::new(founders, &local),
            roster: Roster::default(),
            known_leader: KnownLeader::default(),
            peer_list: PeerListCheck::default(),
            progress: Progress::default(),
            timing: Timing::default(),
            pause: Pause::default(),
            overload: Overload::default(),
            transfers: Transfers::default(),
            application: Application::default(),
            timer: Timer::default(),
            environment: EnvironmentWriter::default(),
            results: ResultComparison::default(),
            retention: Retention::default(),
            snapshots: Snapshots::default(),
            repair_server: RepairServer::default(),
            replay: Replay::at_start(log.last, &local),
            shutdown: None,
            removal: None,
            quota_usage: 0,
            sleep: Sleep::default(),
            final_state: None,
            cx: Context::new(local, LogIo::new(log.last.index)),
        };
        // The standing is the directory's relation to its cluster. A node that was removed, or
        // whose state has diverged from the majority's (`Differs`), must not take part again with
        // this data.
        match standing {
            // The directory is new or was reset, so the node has yet to create or join a cluster.
            // Data in a durable state machine then suggests the wrong directory, and a join would
            // overwrite it. `check_empty` allows such data only with `adopt_state`, which is meant
            // to make it a new cluster's initial state, or from the instance that this node
            // rejoins.
            Standing::Fresh => {
                restart::check_empty(&machine, &replica.cx.local)?;
                replica.try_bootstrap();
            }
            // `restart` starts the core, or first repairs the log or loads the snapshot.
            Standing::Member => {
                let stored = restart::open(log, snapshot, genesis, machine, &replica.cx.local)?;
                replica.restart(stored)?;
            }
            // The data is stale or beyond repair. The node may have lost votes or acknowledged
            // entries, so it rejoins under a new ID. It creates no cluster: `try_bootstrap` only
            // records, for the node's status, why it is not a member yet. `check_empty` runs later,
            // once the old files are quarantined (renamed) and the driver has opened the state
            // machine.
            Standing::Lost => {
                replica.bootstrap.rejoin(&log, snapshot.as_ref(), &mut replica.cx)?;
                replica.try_bootstrap();
            }
            Standing::Removed => return Err(StartError::Removed { name }),
            Standing::Differs => return Err(StartError::Differs { name }),
        }
        // A node that learned before a restart that a recovered or restored instance has replaced
        // its own must not serve again. It still starts, so that its status shows the reason. The
        // checks above apply to it too, and the exit takes the durable term and log index, for the
        // node's handshakes, from the phase that the start has reached. `exit_superseded` drops the
        // core and closes the connections that were dialled, but withdraws no queued job.
        if let Some(successor) = recorded_successor(&replica.cx.local) {
            replica.exit_superseded(successor);
        }
        // A durable state machine may already have applied the whole log. A node that must first
        // load its snapshot is not in `Phase::Member` yet, so a later step ends its replay.
        replica.check_replay();
        Ok(replica)
    }

    /// Handles one input. An earlier `now` than before counts as the latest one seen. After
    /// [`Job::Stop`], requests are refused and all other inputs ignored.
    pub fn step(&mut self, now: Instant, input: Input) {
        self.advance(now, None, |replica| replica.dispatch(input));
    }

    /// Handles a local request, which is completed or rejected by `deadline`. The driver must
    /// number tokens consecutively from 1, which lets it keep its callers in a queue.
    pub fn request(
        &mut self,
        now: Instant,
        token: Token,
        request: LocalRequest,
        deadline: Instant,
    ) {
        self.advance(now, Some(token), |replica| {
            let cx = &mut replica.cx;
            cx.requests.open(token, deadline, matches!(request, LocalRequest::OrderedCommand(_)));
            if let LocalRequest::IndexedCommand(_) = request {
                cx.requests.set_indexed(token);
            }
            let operation = Operation::from_request(request, &cx.local);
            replica.handle_request(token, operation, deadline);
            Ok(())
        });
    }

    /// Runs one step, and the checks that follow every step. `request` is the request that it opens.
    fn advance(
        &mut self,
        now: Instant,
        request: Option<Token>,
        step: impl FnOnce(&mut Self) -> Result<(), ReplicaError>,
    ) {
        self.set_now(now);
        if let Phase::Stopped = self.phase {
            if let Some(token) = request {
                let reason = Refused::Stopped { outcome: Outcome::NotApplied, position: None };
                self.cx.local.push(Job::Refuse { token, reason });
            }
            return;
        }
        if let Err(error) = step(self) {
            self.stop(Err(error));
        }
        self.finish_step();
    }

    /// Runs the checks that any input may have made due.
    fn finish_step(&mut self) {
        if let Phase::New = self.phase {
            self.try_bootstrap();
        }
        if self.is_replaying() {
            self.check_replay();
        }
        self.follow_membership();
        if self.transfers.is_shutdown_pending {
            self.begin_shutdown();
        }
        if self.removal.is_some() || self.shutdown.is_some() {
            self.continue_removal();
            self.continue_shutdown();
        }
        self.write_environment();
        // A timer's command must not overtake the environment entry either.
        let may_fire = !self.environment.is_blocked();
        self.timer.append_if_due(self.phase.member().filter(|_| may_fire), &mut self.cx);
        if let Some(member) = self.phase.member() {
            // The call advances the log time, which the core needs for the entries that it appends
            // itself.
            member.log_time(&self.cx.local);
            self.retention.finish_step(member, &mut self.cx);
            self.overload.observe(member, &mut self.cx);
        }
        self.cx.requests.trim();
        // This comes last, because the checks above may have created work.
        if self.cx.local.settings.sleep {
            self.check_sleep();
        }
    }

    #[inline]
    fn write_environment(&mut self) {
        if self.cx.local.settings.writes_environment
            && let Some(member) = self.phase.member()
        {
            self.environment.append_if_due(member, &self.cx);
        }
    }

    /// When the next [`Input::Timeout`] is due.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        let phase = match &self.phase {
            Phase::New => self.bootstrap.deadline(&self.cx),
            Phase::Repairing(repair) => repair.deadline(),
            Phase::Member(member) => earliest([
                // The core's election and heartbeat timers are ignored during sleep.
                self.sleep.wakes_at(&self.cx).or_else(|| member.raft.deadline()),
                member.stall_deadline(&self.cx.local),
                member.checkpoint_deadline(),
                self.transfers.deadline(),
                self.cx.drain.deadline(),
                self.removal,
            ]),
            // A diverged node stops at its next hello, even without connections.
            Phase::Exiting(Exit::Diverged(_), _) => Some(self.cx.peers.next_hello_at()),
            Phase::Joining(_) | Phase::Exiting(..) => None,
            Phase::Stopped => return None,
        };
        let peers = self.cx.peers.deadline(self.is_asleep());
        let requests = self.cx.requests.deadline();
        let snapshots = self.snapshots.deadline();
        let shutdown = self.shutdown.map(Shutdown::deadline);
        earliest([phase, peers, requests, snapshots, shutdown, self.timer.deadline()])
    }

    /// Whether any work waits for [`Input::Applied`]. If not, a driver need not wake up for that
    /// input, provided that it passes it on before any later request, message, timeout or result of
    /// the state machine. That delays the detection of a stall by as long.
    #[must_use]
    pub fn awaits_apply(&self) -> bool {
        let Phase::Member(member) = &self.phase else { return true };
        member.raft.awaits_apply()
            || member.digest_awaits_apply()
            || member.stalled_for(self.cx.local.now).is_some()
            || (self.timer.is_set() && member.raft.is_leader())
            || self.is_replaying()
            || self.shutdown.is_some()
            || self.removal.is_some()
    }

    /// The inputs that a driver [need not wake up for](Input::is_in). It must pass them on before any
    /// later input or request, with the times at which they arrived. Ask only once no job is left.
    #[must_use]
    pub fn unawaited(&self) -> Unawaited {
        // A sleeping replica may have no deadline that would end the delay.
        let is_running = !self.is_asleep() && self.shutdown.is_none() && self.removal.is_none();
        self.raft().filter(|_| is_running).map(Raft::unawaited).unwrap_or_default()
    }

    /// The node's status.
    #[must_use]
    pub fn status(&self) -> Status {
        report::status(self)
    }

    /// The evidence that the election timeouts are too short.
    #[must_use]
    pub fn short_timeouts(&self) -> Option<ShortTimeouts> {
        self.timing.report(&self.cx.local)
    }

    /// All other nodes that this node knows of (`peers` in the 2014 API).
    #[must_use]
    pub fn peers(&self) -> Vec<PeerStatus> {
        report::peers(self.phase.view(), self.raft().map(Raft::status).as_ref(), &self.cx)
    }

    /// Whether the node dials this address only to look for another instance, so that a failure to
    /// connect is no problem.
    #[must_use]
    pub fn only_probes(&self, address: &str) -> bool {
        self.cx.peers.only_probes(address)
    }

    /// The current leader, if known.
    #[must_use]
    pub fn leader(&self) -> Option<Leader> {
        self.phase.view().leader()
    }

    /// The node's identity.
    #[must_use]
    pub const fn identity(&self) -> &Identity {
        &self.cx.local.identity
    }

    /// The Raft core, while this node is a running member. For tests and simulations.
    #[must_use]
    #[inline]
    pub fn raft(&self) -> Option<&Raft> {
        self.phase.view().raft
    }

    /// The state machine has every command that was acknowledged before this instant.
    #[must_use]
    pub const fn current_at(&self) -> Option<Instant> {
        let Phase::Member(member) = &self.phase else { return None };
        member.current_at()
    }

    /// Whether the node refuses commands and reads, because it knows of a rival instance.
    #[must_use]
    #[inline]
    pub fn has_rival(&self) -> bool {
        self.cx.peers.rival(self.cx.local.now).is_some()
    }

    /// Whether the node is repairing a corrupt log.
    #[must_use]
    pub const fn is_repairing(&self) -> bool {
        matches!(self.phase, Phase::Repairing(_))
    }

    /// Whether the replica has stopped. The jobs that it queued before may still be outstanding.
    #[must_use]
    pub const fn is_stopped(&self) -> bool {
        matches!(self.phase, Phase::Stopped)
    }

    /// Whether the driver should [delete](skiff_storage::SnapshotStore::remove_initial) the initial
    /// snapshot, because it is large and no longer needed.
    #[must_use]
    pub fn is_initial_snapshot_obsolete(&self) -> bool {
        let is_unused = |raft: &Raft| self.bootstrap.is_genesis_unused(raft.membership(), &self.cx);
        self.raft().is_some_and(is_unused) && self.snapshots.is_genesis_covered()
    }

    /// Whether the state machine may lack committed entries that the log had at start-up, or that
    /// the cluster had when this node joined it.
    #[must_use]
    pub const fn is_replaying(&self) -> bool {
        self.replay.is_some()
    }

    /// Whether [`Input::Cancel`] can still prevent a request's effect or shorten its wait. It
    /// cannot once a command is in the log or a read is being served.
    #[must_use]
    pub fn can_cancel(&self, token: Token) -> bool {
        use Stage::{Appended, Committed, Reading, Responding};
        let stage = self.cx.requests.stage(token);
        !matches!(stage, None | Some(Appended { .. } | Committed(_) | Reading(_) | Responding))
    }
}

/// A branch-free fold, since drivers ask for the deadline after every step.
#[inline]
fn earliest<const N: usize>(deadlines: [Option<Instant>; N]) -> Option<Instant> {
    let never = Instant(u64::MAX);
    let earliest = deadlines.iter().fold(never, |next, at| next.min(at.unwrap_or(never)));
    Some(earliest).filter(|at| *at != never)
}
