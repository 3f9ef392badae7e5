//! Invariant checkers. Each module checks one property, which its first sentence states.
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
mod durability;
pub(crate) mod durable_identity;
pub(crate) mod durable_log;
mod election_safety;
mod election_timer;
mod environment;
mod feed;
mod holds;
mod leader_append_only;
mod leader_completeness;
pub(crate) mod leases;
mod log_matching;
mod log_time;
mod members;
mod monotonic;
pub(crate) mod no_storm;
mod one_instance;
mod one_vote;
pub(crate) mod reads;
pub(crate) mod reference;
pub(crate) mod rescue;
pub(crate) mod responses;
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
use skiff_replica::{
    Answer, CommitStatus, Environment, HoldChange, Index, InstanceId, LogTime, Position,
    SessionEntry, Term,
    core::{Entry, Membership, Message, NodeId, Payload, Raft, Write},
    storage::Recovered,
};

use self::{
    durable_log::{DurableLog, Survival, entry_hash},
    election_safety::ElectionSafety,
    log_matching::LogMatching,
    log_time::LogTimes,
    members::Members,
    monotonic::Monotonic,
    no_storm::NoStorm,
    one_instance::OneInstance,
    one_vote::OneVote,
    responses::Responses,
    snapshots::Snapshots,
    state_machine_safety::StateMachineSafety,
    timers::Timers,
};
use crate::{
    failure::{Failure, Verdict, must},
    hash,
};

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
    /// When the newest committed entry changed, and its index.
    commit_times: Vec<(u64, Index)>,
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
    pub(crate) holds: holds::Holds,
    pub(crate) feed: feed::Feed,
}

/// The checkers whose state ends with a process.
#[derive(Debug, Default)]
pub(crate) struct ProcessCheckers {
    monotonic: Monotonic,
    election_timer: election_timer::ElectionTimer,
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
        let earlier = &self.commit_times[..self.commit_times.partition_point(|(at, _)| *at < time)];
        earlier.last().map_or(Index::ZERO, |(_, index)| *index)
    }

    /// The committed entries in a node's log.
    pub(crate) fn committed_at(&self, node: usize) -> impl Iterator<Item = Position> {
        let log = &self.logs[node];
        let position = |index| log.at(index).map(|(term, _)| Position { term, index });
        let entries = (1..=log.last().0).map(Index).filter_map(position);
        entries.filter(|at| self.state_machine_safety.is_committed(*at))
    }

    /// The newest entry that was committed by a leader of a term before this one.
    fn newest_before(&self, term: Term) -> Position {
        let before = self.committed_in.range(..term).next_back();
        before.map(|(_, at)| *at).unwrap_or_default()
    }

    /// A node issues a log write. Checks its entries, and records it as in flight.
    pub(crate) fn writes(&mut self, node: usize, write: &Write) -> Checked {
        let log = &mut self.logs[node];
        let verdict = match write.entries.first() {
            Some(first) => {
                let index = first.index.prev();
                let before = match write.begin_after {
                    Some(base) if base.index == index => Some(base.term),
                    _ => log.term_at(index),
                };
                let prev = before.unwrap_or_default();
                // Every log starts with the genesis at index 1 of term 1, which is a snapshot and
                // may be missing from the model. Index 0 has term 0.
                let prev = if index.0 <= 1 { Term(index.0) } else { prev };
                self.log_matching.observe(Position { term: prev, index }, &write.entries)
            }
            None => Ok(()),
        };
        log.in_flight = Some(write.clone());
        self.strict("log_matching", verdict)?;
        // Only the leader that creates a membership entry decides on a promotion. Followers merely
        // store the entry.
        let observed = self.observed[node];
        for entry in
            write.entries.iter().filter(|entry| observed.leads && entry.term == observed.term)
        {
            if let Payload::Membership(members) = &entry.payload {
                let verdict = members::promotes(&self.logs, members, observed.elected);
                self.strict("members", verdict)?;
            }
        }
        Ok(())
    }

    /// A write is reported durable while `unsynced` file operations are still unsynced.
    pub(crate) fn written(&mut self, node: usize, write: &Write, unsynced: usize) -> Checked {
        self.logs[node].written(write);
        self.no_storm.record_durable(write.entries.len());
        let verdict = must(unsynced == 0 || self.is_relaxed, || {
            format!("a write was reported durable with {unsynced} unsynced operations")
        });
        self.named("durable_before_told", verdict)
    }

    /// A node sends a Raft message.
    pub(crate) fn sends(
        &mut self,
        node: usize,
        to: NodeId,
        term: Term,
        message: &Message,
    ) -> Checked {
        let verdict = self.no_storm.sends(node, self.now);
        self.named("no_storm", verdict)?;
        let log = &self.logs[node];
        let me = log.node;
        let verdict = durability::sends(log, to, term, message);
        self.named("durable_before_told", verdict)?;
        match message {
            // A vote request implies the candidate's vote for itself.
            Message::Vote { .. } => {
                let verdict = self.one_vote.votes(me, term, me);
                self.strict("one_vote", verdict)?;
            }
            Message::VoteReply { granted: true } => {
                let verdict = self.one_vote.votes(me, term, to);
                self.strict("one_vote", verdict)?;
            }
            Message::Append(append) => {
                let verdict = self.election_safety.leads(me, term);
                self.strict("election_safety", verdict)?;
                let verdict = self.log_matching.observe(append.prev, &append.entries);
                self.strict("log_matching", verdict)?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks a node's Raft state after an event, by comparing it with the last observed state.
    /// Returns the transitions between the two.
    pub(crate) fn observe(
        &mut self,
        node: usize,
        instance: InstanceId,
        raft: &Raft,
    ) -> Checked<Changed> {
        let verdict = self.processes[node].election_timer.observe(raft);
        self.strict("election_timer", verdict)?;
        let observed = self.observed[node];
        let term = raft.term();
        let leads = raft.is_leader();
        let committed = raft.committed();
        // Leading in a different term than at the last observation counts as an election too.
        let begins = leads && !(observed.leads && observed.term == term);
        let elected = if begins { last_index_at_election(raft) } else { observed.elected };
        let now = Observed { term, leads, committed, elected, last: raft.last() };
        self.observed[node] = now;
        let mut changed = Changed {
            elected: begins,
            stepped_down: observed.leads && !now.leads,
            same_term: observed.term == now.term,
            newly_committed: 0,
        };
        let verdict = self.processes[node].monotonic.observe(raft);
        self.strict("monotonic", verdict)?;
        if observed.leads {
            let verdict = leader_append_only::observe(raft, observed.term, observed.last);
            self.strict("leader_append_only", verdict)?;
        }
        // A new leader resumes from this time. `log_time` limits what it may add.
        if now.last != observed.last || changed.elected {
            let verdict = self.log_matching.check_log_time(now.last, raft.last_time());
            self.strict("log_matching", verdict)?;
        }
        if changed.elected {
            self.elected = self.elected.max(term);
            let verdict = self.election_safety.leads(raft.id(), now.term);
            self.strict("election_safety", verdict)?;
            self.strict("one_vote", self.one_vote.elected(raft))?;
            // The comparison is with earlier terms only. Delayed votes can elect a leader after a
            // later term has committed entries, and that leader need not have them.
            self.strict(
                "leader_completeness",
                leader_completeness::elected(raft, self.newest_before(now.term)),
            )?;
            let verdict = self.sessions.elected(now.term, raft.last_time());
            self.strict("sessions", verdict)?;
            let verdict = self.one_instance.serves(instance);
            self.strict("one_instance", verdict)?;
        }
        if now.committed > observed.committed {
            if now.leads {
                self.strict("commit_rule", commit_rule::advanced(raft, observed.committed))?;
            }
            changed.newly_committed = self.commits(raft, observed.committed)?;
        }
        Ok(changed)
    }

    /// Checks that the entries that a node has committed after index `before` are durable and
    /// identical on all nodes. Returns how many of them no node had committed yet.
    fn commits(&mut self, raft: &Raft, before: Index) -> Checked<u64> {
        let mut new = 0;
        // Index 1 is the genesis snapshot, which every node starts from.
        for index in before.0.max(1) + 1..=raft.committed().0 {
            let index = Index(index);
            // An entry that a snapshot has already replaced cannot be compared.
            let Some(term) = raft.term_at(index) else { continue };
            let hash = self.log_matching.hash_of(index, term).unwrap_or_default();
            let verdict = self.state_machine_safety.committed(Position { term, index }, hash);
            match verdict {
                Ok(first) => new += u64::from(first),
                Err(_) if self.is_relaxed => {}
                Err(text) => return self.named("state_machine_safety", Err(text)),
            }
        }
        if new > 0 {
            let at = self.last_committed();
            self.committed_in.insert(raft.term(), at);
            self.commit_times.push((self.now, at.index));
            // By log matching, a quorum that holds the newest entry holds the earlier ones too.
            let verdict = durability::committed(&self.logs, &self.wiped, raft, at);
            self.strict("durable_before_told", verdict)?;
        }
        Ok(new)
    }

    /// A state machine was restored to its state at `index`.
    pub(crate) fn restored(&mut self, node: usize, index: Index) {
        self.state_machine_safety.restored(node, index);
    }

    /// A running state machine installed a snapshot that ends at `index`.
    pub(crate) fn installed(&mut self, node: usize, index: Index) -> Checked {
        let verdict = self.state_machine_safety.installed(node, index);
        self.strict("state_machine_safety", verdict)
    }

    /// Checks the log time of a snapshot that ends at `at`.
    pub(crate) fn snapshot_time(&self, at: Position, time: LogTime) -> Checked {
        self.strict("snapshots", self.log_matching.check_log_time(at, time))
    }

    /// Checks the state that a state machine exports or installs at `at`.
    pub(crate) fn state(&mut self, at: Position, state: &[u8]) -> Checked {
        let verdict = self.snapshots.state(at, hash::of(state));
        self.strict("snapshots", verdict)
    }

    /// An entry is passed to a state machine.
    pub(crate) fn applies(&mut self, node: usize, entry: &Entry, raft: &Raft) -> Checked {
        if let Payload::Command(bytes) = &entry.payload {
            self.responses.delivered(entry.index, bytes);
        }
        let verdict = self.processes[node].monotonic.applies(entry.index, raft);
        self.strict("monotonic", verdict)
    }

    /// A state machine has applied an entry and returned `response`.
    pub(crate) fn applied(
        &mut self,
        node: usize,
        entry: &Entry,
        response: Option<&Bytes>,
    ) -> Checked {
        let response = response.map(|bytes| hash::of(bytes));
        let at = entry.position();
        let hash = entry_hash(entry);
        let first = self.state_machine_safety.is_first(at.index);
        let verdict = self.state_machine_safety.applied(node, at, hash, response);
        self.strict("state_machine_safety", verdict)?;
        if let Payload::Membership(members) = &entry.payload {
            self.members.applied(at.index, members);
        }
        let verdict = self.log_times.applied(entry);
        self.strict("log_time", verdict)?;
        // Every node applies the entry, and again after a restart, but it was committed only once.
        if first {
            let verdict = self.environments.committed(entry);
            self.strict("environment", verdict)?;
        }
        match &entry.payload {
            Payload::Command(bytes) if first => self.command_committed(bytes, entry),
            _ => Ok(()),
        }
    }

    /// A timer or a client must account for each committed command.
    fn command_committed(&mut self, command: &[u8], entry: &Entry) -> Checked {
        let by_timer = self.timers.committed(hash::of(command), entry);
        // A timer's command has no client, so a valid firing counts as its submission.
        if by_timer == Some(Ok(())) {
            self.responses.submitted(command);
        }
        // A client may have sent an equal command. An invalid firing is therefore a violation only
        // if no client's attempt accounts for the entry either.
        match (self.responses.committed(command, entry.index), by_timer) {
            (Err(_), Some(Err(text))) => self.strict("timers", Err(text)),
            (verdict, _) => self.strict("answers", verdict),
        }
    }

    /// A node has applied a session entry. Changes of feed holds and environment entries use the
    /// same kind of payload, and are not passed to the session model.
    pub(crate) fn session_applied(
        &mut self,
        node: usize,
        entry: &Entry,
        bytes: &Bytes,
        answer: &Answer,
    ) -> Checked {
        // The outcome stands in for the response, so that all nodes must agree on it.
        let outcome = (answer.executed, &answer.result);
        let outcome = Bytes::from(format!("{outcome:?}"));
        self.applied(node, entry, Some(&outcome))?;
        if let Some(change) = HoldChange::decode(bytes) {
            self.holds.applied(entry.index, &change);
            return Ok(());
        }
        if Environment::decode(bytes).is_some() {
            return Ok(());
        }
        let verdict = match SessionEntry::decode(bytes) {
            Ok(operation) => self.sessions.applied(entry, &operation, answer),
            Err(error) => Err(error.to_string()),
        };
        self.strict("sessions", verdict)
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

    /// Checks the membership that a snapshot ending at `end` contains, or that its receiver adopts.
    pub(crate) fn snapshot_members(&self, end: Index, members: &Membership) -> Checked {
        self.strict("members", self.members.snapshot(end, members))
    }

    /// Whether the state at `at` has not been observed yet. Always `false` with relaxed checks.
    pub(crate) fn is_first_state(&self, at: Position) -> bool {
        !self.is_relaxed && self.snapshots.is_first(at.index)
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

    /// A data directory was wiped. The node restarts with a new ID.
    pub(crate) fn wiped(&mut self, node: usize) {
        self.wiped.insert(self.logs[node].node);
        self.logs[node] = DurableLog::default();
        self.processes[node].monotonic = Monotonic::new(Term::ZERO);
    }

    /// A data directory was rolled back. Acknowledgements for the lost writes were valid when sent.
    pub(crate) fn rolled_back(&mut self, node: usize) {
        self.wiped.insert(self.logs[node].node);
        self.rolled_back.insert(node);
        self.processes[node].monotonic = Monotonic::new(Term::ZERO);
    }

    /// Checks the state that a process recovered from its data directory. Returns how much of the
    /// write that was in flight has survived.
    pub(crate) fn recovered(
        &mut self,
        node: usize,
        id: NodeId,
        state: &Recovered,
    ) -> Checked<Survival> {
        let log = &mut self.logs[node];
        log.node = id;
        let survival = log.recovered(state, |at| self.state_machine_safety.is_committed(at));
        let is_old = self.rolled_back.remove(&node);
        match survival {
            // The simulator itself has destroyed durable data, so the model restarts from the
            // result.
            Err(_) if self.is_relaxed || is_old => {
                log.adopt(state);
                Ok(Survival::NoWrite)
            }
            survival => self.named("recovery", survival),
        }
    }

    /// Checks an entry that was read back from disk.
    pub(crate) fn read_back(&self, node: usize, entry: &Entry) -> Checked {
        self.strict("recovery", self.logs[node].check_read(entry))
    }
}

/// A new leader's last log index at its election, before the entries of its own term.
fn last_index_at_election(raft: &Raft) -> Index {
    let mut last = raft.last().index;
    while last > Index::ZERO && raft.term_at(last) == Some(raft.term()) {
        last = last.prev();
    }
    last
}
