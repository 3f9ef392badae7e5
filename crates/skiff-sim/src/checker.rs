//! Invariant checkers. Each module but `hooks` checks one property, which its first sentence states.
//!
//! # The problem
//!
//! Most of Raft's guarantees concern several nodes and the whole of a run: "a term has one leader"
//! must hold although the first leader has crashed and forgotten its role. No node can check that,
//! and a node with a bug is no reliable witness of its own state. Clients may notice a violation
//! much later, or never.
//!
//! # The design
//!
//! `Checkers` watches all nodes from outside, and remembers what a crash makes them forget. The
//! simulator reports each write, message and applied entry as it happens, and calls `observe` once
//! a node has handled an event. Checks are incremental: they examine only what has changed.
//!
//! - For facts on which nodes must agree, such as a term's leader or the entry at an index, the
//!   first observation is recorded, and every later one must equal it.
//! - `durable_log` models what each disk must hold after a power cut. Checks of durability consult
//!   that model, not the node.
//!
//! A check returns a `Verdict`, which `named` or `strict` turns into the failure that ends the run.
//! Raft assumes that a disk keeps what it has synced. A run becomes *relaxed* when a fault breaks
//! that assumption undetectably, as a lying disk does. A correct node may then vote twice or lose a
//! committed entry, so `strict` ignores violations, whereas `named` reports them in every run.
//!
//! # The names of failures
//!
//! A failure has the name of its module, except for the following. A path with a directory is
//! below `world/`. The table in `lab.rs` gives the names of the lab's checks.
//!
//! | Name | Module |
//! |---|---|
//! | `answers` | `responses` |
//! | `durable_before_told` | `durability` |
//! | `fates` | `commit_status` |
//! | `snapshots` | `snapshots`, `snapshot_transfers`, `stubs` |
//! | `sleep` | `sleep`, `liveness/sleep_trial` |
//! | `timers` | `timers`, `liveness/timer_trial`, `liveness/distant_timer_trial` |
//! | `stalls` | `stalls`, `liveness/stall_trial` |
//! | `recovery` | `durable_log`, `durable_identity`, `node/recovery` |
//! | `linearizable` | `clients/history` |
//! | `outsiders` | `faults/outsiders` |
//! | `liveness` | `liveness/progress`, `liveness/stability`, `liveness/transfer_trial` |
//! | `succession` | `liveness/succession_trial` |
//!
//! These properties have no module, and are checked where their facts are known:
//!
//! | Name | Property |
//! |---|---|
//! | `equal_states` | After the faults, the healthy nodes have equal states. |
//! | `marks` | Compaction never passes the newest checkpoint; a shutdown checkpoint is complete. |
//! | `leaving` | A graceful shutdown ends on time. |
//! | `set_aside` | A node quarantines its files only if others preserve the committed entries. |
//! | `no_false_alarm` | A node with a healthy disk is not reported to have lost its log. |
//! | `no_stop` | A node with a healthy disk does not stop. |
//! | `state_machine`, `wire`, `no_panic` | No state machine error, undecodable message or panic. |
//! | `determinism` | One seed in a hundred is run twice, with the same result. |
//!
//! # An example
//!
//! Suppose that a bug lets a follower acknowledge entry 7 before its write is synced:
//!
//! 1. The follower issues the write. `writes` records it as in flight, so the model still ends at
//!    entry 6.
//! 2. The follower sends its reply. `sends` compares the acknowledged index with the model, and the
//!    run fails as `durable_before_told`.
//!
//! The run fails at the faulty step, without the crashes and the election that it would take to
//! lose the entry.

pub(crate) mod backups;
pub(crate) mod bounds;
pub(crate) mod commit_delay;
mod commit_rule;
pub(crate) mod commit_status;
pub(crate) mod delays;
mod durability;
pub(crate) mod durable_identity;
pub(crate) mod durable_log;
mod election_safety;
mod election_timer;
pub(crate) mod environment;
mod events;
mod feed;
mod full_disk;
pub(crate) mod holds;
mod hooks;
mod leader_append_only;
mod leader_completeness;
pub(crate) mod leases;
mod log_matching;
mod log_time;
mod members;
mod monotonic;
pub(crate) mod no_storm;
pub(crate) mod notices;
mod one_instance;
mod one_vote;
pub(crate) mod reads;
pub(crate) mod reference;
mod replacements;
pub(crate) mod rescue;
pub(crate) mod responses;
pub(crate) mod secret;
pub(crate) mod sessions;
pub(crate) mod sleep;
pub(crate) mod snapshot_transfers;
pub(crate) mod snapshots;
pub(crate) mod stalls;
mod state_machine_safety;
pub(crate) mod stubs;
pub(crate) mod submission_order;
pub(crate) mod timers;
pub(crate) mod transfers;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use skiff_replica::{CommitStatus, Index, Position, Term, core::NodeId};

use self::{
    durable_log::DurableLog, election_safety::ElectionSafety, log_matching::LogMatching,
    log_time::LogTimes, members::Members, monotonic::Monotonic, no_storm::NoStorm,
    one_instance::OneInstance, one_vote::OneVote, responses::Responses, snapshots::Snapshots,
    state_machine_safety::StateMachineSafety, timers::Timers,
};
use crate::failure::{Failure, Verdict, must};

/// The result of a check. A failure carries the checker's name and the violation.
type Checked<T = ()> = Result<T, Failure>;

/// A node's last observed state.
#[derive(Clone, Copy, Debug, Default)]
struct Observed {
    term: Term,
    leads: bool,
    committed: Index,
    /// The node's last log index when it was elected.
    elected: Index,
    last: Position,
}

/// A change of the newest committed entry.
#[derive(Debug)]
struct CommitTime {
    /// The simulated time of the change, in nanoseconds.
    at: u64,
    /// The index of the newest committed entry from then on.
    index: Index,
}

/// All checkers and their shared state.
#[derive(Debug, Default)]
pub(crate) struct Checkers {
    now: u64,
    pub(crate) logs: Vec<DurableLog>,
    /// Nodes whose data was wiped or rolled back. Their earlier acknowledgements were valid, so
    /// they still count towards the quorum of an entry that is committed afterwards.
    wiped: BTreeSet<NodeId>,
    /// Nodes whose data directory was rolled back and has not been reopened yet.
    rolled_back: BTreeSet<usize>,
    /// Whether disks may lie or be rolled back. If so, checks that need reliable disks are skipped.
    pub(crate) is_relaxed: bool,
    /// By node.
    observed: Vec<Observed>,
    /// The newest entry that was committed in each term.
    committed_in: BTreeMap<Term, Position>,
    /// Every change of the newest committed entry, oldest first.
    commit_times: Vec<CommitTime>,
    /// The latest term in which a leader was elected.
    pub(crate) elected: Term,
    election_safety: ElectionSafety,
    log_matching: LogMatching,
    state_machine_safety: StateMachineSafety,
    snapshots: Snapshots,
    pub(crate) members: Members,
    one_vote: OneVote,
    pub(crate) responses: Responses,
    one_instance: OneInstance,
    no_storm: NoStorm,
    pub(crate) in_flight: bounds::AppendsInFlight,
    /// By node.
    pub(crate) processes: Vec<ProcessCheckers>,
    /// Present while nothing but the commit interval can delay a commit index.
    pub(crate) commit_delay: Option<commit_delay::CommitDelay>,
    pub(crate) sessions: sessions::Sessions,
    pub(crate) log_times: LogTimes,
    pub(crate) timers: Timers,
    pub(crate) environments: environment::Environments,
    pub(crate) secrets: secret::Secrets,
    pub(crate) holds: holds::Holds,
    pub(crate) replacements: replacements::Replacements,
    pub(crate) feed: feed::Feed,
}

/// The checkers whose state ends with a process.
#[derive(Debug, Default)]
pub(crate) struct ProcessCheckers {
    monotonic: Monotonic,
    election_timer: election_timer::ElectionTimer,
    full_disk: full_disk::FullDisk,
    pub(crate) events: events::Events,
    pub(crate) notices: notices::Notices,
    pub(crate) rescue: rescue::Rescue,
    pub(crate) sleep: sleep::Sleep,
    pub(crate) stalls: stalls::Stalls,
    pub(crate) transfers: snapshot_transfers::SnapshotTransfers,
}

/// State transitions of a node, for the coverage counters.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Changed {
    pub(crate) elected: bool,
    pub(crate) stepped_down: bool,
    pub(crate) same_term: bool,
    pub(crate) newly_committed: u64,
}

impl Checkers {
    pub(crate) fn new(nodes: usize) -> Self {
        Self {
            logs: vec![DurableLog::default(); nodes],
            observed: vec![Observed::default(); nodes],
            processes: (0..nodes).map(|_| ProcessCheckers::default()).collect(),
            state_machine_safety: StateMachineSafety::new(nodes),
            no_storm: NoStorm::new(nodes),
            ..Self::default()
        }
    }

    /// Attaches the checker's name and the current time to a violation.
    pub(crate) fn named<T>(&self, checker: &str, verdict: Result<T, String>) -> Checked<T> {
        verdict.map_err(|text| Failure { judge: checker.to_owned(), text, at: self.now })
    }

    /// Like [`named`](Self::named), for properties that hold only with reliable disks.
    pub(crate) fn strict(&self, checker: &str, verdict: Verdict) -> Checked {
        if self.is_relaxed { Ok(()) } else { self.named(checker, verdict) }
    }

    pub(crate) fn event(&mut self, now: u64, waiting: usize) -> Checked {
        self.now = now;
        let verdict = self.no_storm.event(now, waiting);
        self.named("no_storm", verdict)
    }

    /// The newest entry known to be committed.
    pub(crate) const fn last_committed(&self) -> Position {
        self.state_machine_safety.newest()
    }

    /// The newest index that was committed before this time.
    pub(crate) fn committed_before(&self, time: u64) -> Index {
        let earlier = &self.commit_times[..self.commit_times.partition_point(|it| it.at < time)];
        earlier.last().map_or(Index::ZERO, |it| it.index)
    }

    /// The committed entries in a node's log.
    pub(crate) fn committed_at(&self, node: usize) -> impl Iterator<Item = Position> {
        let log = &self.logs[node];
        let position = |index| log.at(index).map(|entry| Position { term: entry.term, index });
        let entries = (1..=log.last().0).map(Index).filter_map(position);
        entries.filter(|at| self.state_machine_safety.is_committed(*at))
    }

    /// A node receives a request.
    pub(crate) fn request_received(&mut self, node: usize) {
        self.no_storm.request_received(node);
    }

    /// Checks the commit status reported for the command at `at`.
    pub(crate) fn status_reported(&self, status: CommitStatus, at: Position) -> Checked {
        let is_committed = self.state_machine_safety.is_committed(at);
        self.strict("fates", commit_status::reported(status, at, is_committed))
    }

    /// Checks at the end of the run that a reported commit status still holds.
    pub(crate) fn check_commit_status(
        &self,
        status: CommitStatus,
        at: Position,
        command: &Bytes,
    ) -> Checked {
        let index = self.responses.only_index_of(command);
        let is_committed = self.state_machine_safety.is_committed(at);
        self.strict("fates", commit_status::recheck(status, at, is_committed, index))
    }

    /// Checks a transfer reported as complete: `to`, or any node but `by`, has led after `term`.
    pub(crate) fn transferred(&self, by: NodeId, to: Option<NodeId>, term: Term) -> Checked {
        let verdict = must(self.election_safety.has_led_since(term, by, to), || {
            format!(
                "a transfer was reported as complete, but no successor of {by} has led since term \
                 {term}"
            )
        });
        self.strict("transfers", verdict)
    }

    /// A process has exited. If it belonged to no cluster, no peer has seen its persisted term.
    pub(crate) fn ended(&mut self, node: usize, belonged: bool) {
        self.observed[node] = Observed::default();
        self.processes[node] = ProcessCheckers::default();
        let term = if belonged { self.logs[node].hard.term } else { Term::ZERO };
        self.processes[node].monotonic = Monotonic::new(term);
    }
}
