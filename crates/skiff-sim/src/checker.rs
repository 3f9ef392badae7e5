//! Invariant checkers. Each module checks one property, which its first sentence states. Checks are
//! incremental: they examine only what has changed.

pub(crate) mod answers;
pub(crate) mod backups;
pub(crate) mod bounds;
pub(crate) mod commit_delay;
mod commit_rule;
mod durable_before_told;
pub(crate) mod durable_identity;
mod election_safety;
pub(crate) mod fates;
mod leader_append_only;
mod leader_completeness;
pub(crate) mod leases;
pub(crate) mod ledger;
mod log_matching;
mod log_time;
mod members;
mod monotonic;
pub(crate) mod no_storm;
mod one_instance;
mod one_vote;
mod reads;
pub(crate) mod reference;
pub(crate) mod sessions;
pub(crate) mod snapshot_transfers;
pub(crate) mod snapshots;
pub(crate) mod stalls;
mod state_machine_safety;
pub(crate) mod submission_order;
pub(crate) mod timers;
pub(crate) mod transfers;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use skiff_replica::{
    Answer, Fate, Index, InstanceId, LogTime, Position, SessionEntry, SessionId,
    Sessions as Tables, Term,
    core::{Entry, Membership, Message, NodeId, Payload, Raft, Write},
    storage::Recovered,
};

use self::{
    answers::Answers,
    election_safety::ElectionSafety,
    leader_append_only::LeaderAppendOnly,
    ledger::{Ledger, Left, entry_hash},
    log_matching::LogMatching,
    log_time::LogTimes,
    members::Members,
    monotonic::Monotonic,
    no_storm::NoStorm,
    one_instance::OneInstance,
    one_vote::OneVote,
    snapshots::Snapshots,
    state_machine_safety::StateMachineSafety,
    timers::Timers,
};
use crate::{
    failure::{Failure, must},
    hash,
};

/// The result of a check. A failure carries the checker's name and the violation.
type Judged<T = ()> = Result<T, Failure>;

/// A node's last observed state.
#[derive(Clone, Copy, Debug, Default)]
struct Seen {
    term: Term,
    leads: bool,
    committed: Index,
    /// The node's last log index when it was elected.
    elected: Index,
    last: Position,
}

/// All checkers and their shared state.
#[derive(Debug, Default)]
pub(crate) struct Judges {
    now: u64,
    pub(crate) ledgers: Vec<Ledger>,
    /// Nodes whose data was wiped or rolled back. Their earlier acknowledgements were valid.
    wiped: BTreeSet<NodeId>,
    /// Nodes whose data directory was rolled back and has not been reopened yet.
    put_back: BTreeSet<usize>,
    /// Whether disks may lie or be rolled back. If so, checks that need reliable disks are skipped.
    pub(crate) lenient: bool,
    seen: Vec<Seen>,
    /// The newest entry that was committed in each term.
    committed_in: BTreeMap<Term, Position>,
    /// When the newest committed entry changed, and its index.
    commit_times: Vec<(u64, Index)>,
    /// The latest term in which a leader was elected.
    pub(crate) elected: Term,
    election_safety: ElectionSafety,
    leader_append_only: LeaderAppendOnly,
    log_matching: LogMatching,
    state_machine_safety: StateMachineSafety,
    snapshots: Snapshots,
    members: Members,
    monotonic: Monotonic,
    one_vote: OneVote,
    answers: Answers,
    one_instance: OneInstance,
    no_storm: NoStorm,
    pub(crate) on_the_way: bounds::OnTheWay,
    /// By node.
    pub(crate) processes: Vec<ProcessCheckers>,
    /// Present while nothing but the commit interval can delay a commit index.
    pub(crate) commit_delay: Option<commit_delay::CommitDelay>,
    pub(crate) sessions: sessions::Sessions,
    pub(crate) log_times: LogTimes,
    pub(crate) timers: Timers,
}

/// The checkers whose state ends with a process.
#[derive(Debug, Default)]
pub(crate) struct ProcessCheckers {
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

impl Judges {
    pub(crate) fn new(nodes: usize) -> Self {
        Self {
            ledgers: vec![Ledger::default(); nodes],
            seen: vec![Seen::default(); nodes],
            processes: (0..nodes).map(|_| ProcessCheckers::default()).collect(),
            leader_append_only: LeaderAppendOnly::new(nodes),
            state_machine_safety: StateMachineSafety::new(nodes),
            monotonic: Monotonic::new(nodes),
            no_storm: NoStorm::new(nodes),
            ..Self::default()
        }
    }

    /// Attaches the checker's name and the current time to a violation.
    pub(crate) fn named<T>(&self, judge: &str, found: Result<T, String>) -> Judged<T> {
        found.map_err(|text| Failure { judge: judge.to_owned(), text, at: self.now })
    }

    /// Like [`named`](Self::named), for properties that hold only with reliable disks.
    pub(crate) fn if_disks_reliable(&self, judge: &str, found: Result<(), String>) -> Judged {
        if self.lenient { Ok(()) } else { self.named(judge, found) }
    }

    pub(crate) fn event(&mut self, now: u64, waiting: usize) -> Judged {
        self.now = now;
        let found = self.no_storm.event(now, waiting);
        self.named("no_storm", found)
    }

    pub(crate) fn job(&self, count: u32) -> Judged {
        self.named("no_storm", NoStorm::job(count))
    }

    /// The newest entry known to be committed.
    pub(crate) const fn newest(&self) -> Position {
        self.state_machine_safety.newest()
    }

    /// The newest index that was committed before this time.
    pub(crate) fn committed_before(&self, time: u64) -> Index {
        let earlier = &self.commit_times[..self.commit_times.partition_point(|(at, _)| *at < time)];
        earlier.last().map_or(Index::ZERO, |(_, index)| *index)
    }

    /// The committed entries in a node's log.
    pub(crate) fn committed_at(&self, node: usize) -> impl Iterator<Item = Position> {
        let ledger = &self.ledgers[node];
        let position = |index| ledger.at(index).map(|(term, _)| Position { term, index });
        let entries = (1..=ledger.last().0).map(Index).filter_map(position);
        entries.filter(|at| self.state_machine_safety.is_committed(*at))
    }

    /// The newest entry that was committed by a leader of a term before this one.
    fn newest_before(&self, term: Term) -> Position {
        let before = self.committed_in.range(..term).next_back();
        before.map(|(_, at)| *at).unwrap_or_default()
    }

    /// A node issues a log write.
    pub(crate) fn writes(&mut self, node: usize, write: &Write) -> Judged {
        let ledger = &mut self.ledgers[node];
        let found = match write.entries.first() {
            Some(first) => {
                let index = first.index.prev();
                let before = match write.begin_after {
                    Some(base) if base.index == index => Some(base.term),
                    _ => ledger.term_at(index),
                };
                let prev = before.unwrap_or_default();
                let prev = if index.0 <= 1 { Term(index.0) } else { prev };
                self.log_matching.look(Position { term: prev, index }, &write.entries)
            }
            None => Ok(()),
        };
        ledger.in_flight = Some(write.clone());
        self.if_disks_reliable("log_matching", found)?;
        let seen = self.seen[node];
        for entry in write.entries.iter().filter(|entry| seen.leads && entry.term == seen.term) {
            if let Payload::Membership(members) = &entry.payload {
                let found = members::promotes(&self.ledgers, members, seen.elected);
                self.if_disks_reliable("members", found)?;
            }
        }
        Ok(())
    }

    /// A write is reported durable while `unsynced` file operations are still unsynced.
    pub(crate) fn written(&mut self, node: usize, write: &Write, unsynced: usize) -> Judged {
        self.ledgers[node].written(write);
        self.no_storm.record_durable(write.entries.len());
        let found = must(unsynced == 0 || self.lenient, || {
            format!("a write was reported durable with {unsynced} unsynced operations")
        });
        self.named("durable_before_told", found)
    }

    /// A write was rejected and left the disk unchanged.
    pub(crate) fn write_refused(&mut self, node: usize) {
        self.ledgers[node].in_flight = None;
    }

    /// A node sends a Raft message.
    pub(crate) fn sends(
        &mut self,
        node: usize,
        to: NodeId,
        term: Term,
        message: &Message,
    ) -> Judged {
        let found = self.no_storm.sends(node, self.now);
        self.named("no_storm", found)?;
        let ledger = &self.ledgers[node];
        let (me, found) = (ledger.node, durable_before_told::sends(ledger, to, term, message));
        self.named("durable_before_told", found)?;
        match message {
            Message::Vote { .. } => {
                let found = self.one_vote.votes(me, term, me);
                self.if_disks_reliable("one_vote", found)?;
            }
            Message::VoteReply { granted: true } => {
                let found = self.one_vote.votes(me, term, to);
                self.if_disks_reliable("one_vote", found)?;
            }
            Message::Append(append) => {
                let found = self.election_safety.leads(me, term);
                self.if_disks_reliable("election_safety", found)?;
                let found = self.log_matching.look(append.prev, &append.entries);
                self.if_disks_reliable("log_matching", found)?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks a node's Raft state after an event.
    pub(crate) fn look(
        &mut self,
        node: usize,
        instance: InstanceId,
        raft: &Raft,
    ) -> Judged<Changed> {
        let seen = self.seen[node];
        let (term, leads, committed) = (raft.term(), raft.is_leader(), raft.committed());
        let begins = leads && !(seen.leads && seen.term == term);
        let elected = if begins { last_index_at_election(raft) } else { seen.elected };
        let now = Seen { term, leads, committed, elected, last: raft.last() };
        self.seen[node] = now;
        let mut changed = Changed {
            elected: now.leads && !(seen.leads && seen.term == now.term),
            stepped_down: seen.leads && !now.leads,
            same_term: seen.term == now.term,
            newly_committed: 0,
        };
        let found = self.monotonic.look(node, raft);
        self.if_disks_reliable("monotonic", found)?;
        let found = self.leader_append_only.look(node, raft);
        self.if_disks_reliable("leader_append_only", found)?;
        // A new leader resumes from this time. `log_time` limits what it may add.
        if now.last != seen.last || changed.elected {
            let found = self.log_matching.goes_on(now.last, raft.last_time());
            self.if_disks_reliable("log_matching", found)?;
        }
        if changed.elected {
            self.elected = self.elected.max(term);
            let found = self.election_safety.leads(raft.id(), now.term);
            self.if_disks_reliable("election_safety", found)?;
            self.if_disks_reliable("one_vote", self.one_vote.elected(raft))?;
            self.if_disks_reliable(
                "leader_completeness",
                leader_completeness::elected(raft, self.newest_before(now.term)),
            )?;
            let found = self.sessions.elected(now.term, raft.last_time());
            self.if_disks_reliable("sessions", found)?;
            let found = self.one_instance.serves(instance);
            self.if_disks_reliable("one_instance", found)?;
        }
        if now.committed > seen.committed {
            if now.leads {
                self.if_disks_reliable("commit_rule", commit_rule::advanced(raft, seen.committed))?;
            }
            changed.newly_committed = self.commits(raft, seen.committed)?;
        }
        Ok(changed)
    }

    /// Checks that newly committed entries are durable and identical on all nodes.
    fn commits(&mut self, raft: &Raft, before: Index) -> Judged<u64> {
        let mut new = 0;
        // Index 1 is the genesis snapshot, which every node starts from.
        for index in before.0.max(1) + 1..=raft.committed().0 {
            let index = Index(index);
            let Some(term) = raft.term_at(index) else { continue };
            let hash = self.log_matching.hash_of(index, term).unwrap_or_default();
            let found = self.state_machine_safety.committed(Position { term, index }, hash);
            match found {
                Ok(first) => new += u64::from(first),
                Err(_) if self.lenient => {}
                Err(text) => return self.named("state_machine_safety", Err(text)),
            }
        }
        if new > 0 {
            let at = self.newest();
            self.committed_in.insert(raft.term(), at);
            self.commit_times.push((self.now, at.index));
            let found = durable_before_told::committed(&self.ledgers, &self.wiped, raft, at);
            self.if_disks_reliable("durable_before_told", found)?;
        }
        Ok(new)
    }

    /// A state machine was restored to its state at `index`.
    pub(crate) fn restored(&mut self, node: usize, index: Index) {
        self.state_machine_safety.restored(node, index);
    }

    /// A running state machine installed a snapshot that ends at `index`.
    pub(crate) fn installed(&mut self, node: usize, index: Index) -> Judged {
        let found = self.state_machine_safety.installed(node, index);
        self.if_disks_reliable("state_machine_safety", found)
    }

    /// Checks the log time of a snapshot that ends at `at`.
    pub(crate) fn snapshot_time(&self, at: Position, time: LogTime) -> Judged {
        self.if_disks_reliable("snapshots", self.log_matching.goes_on(at, time))
    }

    /// Checks the state that a state machine exports or installs at `at`.
    pub(crate) fn state(&mut self, at: Position, state: &[u8]) -> Judged {
        let found = self.snapshots.state(at, hash::of(state));
        self.if_disks_reliable("snapshots", found)
    }

    /// An entry is passed to a state machine.
    pub(crate) fn applies(&mut self, node: usize, entry: &Entry, raft: &Raft) -> Judged {
        if let Payload::Command(bytes) = &entry.payload {
            self.answers.handed(entry.index, || hash::of(bytes));
        }
        let found = self.monotonic.applies(node, entry.index, raft);
        self.if_disks_reliable("monotonic", found)
    }

    /// A state machine has applied an entry and returned `response`.
    pub(crate) fn applied(
        &mut self,
        node: usize,
        entry: &Entry,
        response: Option<&Bytes>,
    ) -> Judged {
        let response = response.map(|bytes| hash::of(bytes));
        let (at, hash) = (entry.position(), entry_hash(entry));
        let first = self.state_machine_safety.is_first(at.index);
        let found = self.state_machine_safety.applied(node, at, hash, response);
        self.if_disks_reliable("state_machine_safety", found)?;
        if let Payload::Membership(members) = &entry.payload {
            self.members.applied(at.index, members);
        }
        let found = self.log_times.applied(entry);
        self.if_disks_reliable("log_time", found)?;
        match &entry.payload {
            Payload::Command(bytes) if first => self.command_committed(hash::of(bytes), entry),
            _ => Ok(()),
        }
    }

    /// A timer or a client must account for each committed command.
    fn command_committed(&mut self, command: u64, entry: &Entry) -> Judged {
        let by_timer = self.timers.committed(command, entry);
        if by_timer == Some(Ok(())) {
            self.answers.asked(command);
        }
        match (self.answers.committed(command, entry.index), by_timer) {
            (Err(_), Some(Err(text))) => self.if_disks_reliable("timers", Err(text)),
            (found, _) => self.if_disks_reliable("answers", found),
        }
    }

    /// A node has applied a session entry.
    pub(crate) fn session_applied(
        &mut self,
        node: usize,
        entry: &Entry,
        bytes: &Bytes,
        answer: &Answer,
    ) -> Judged {
        let told = (answer.executed, &answer.result);
        let told = Bytes::from(format!("{told:?}"));
        self.applied(node, entry, Some(&told))?;
        let found = match SessionEntry::decode(bytes) {
            Ok(held) => self.sessions.applied(entry, &held, answer),
            Err(error) => Err(error.to_string()),
        };
        self.if_disks_reliable("sessions", found)
    }

    /// Checks a node's session tables after the entry at `index`.
    pub(crate) fn session_tables(&mut self, index: Index, tables: &Tables) -> Judged {
        let found = self.sessions.tables(index, hash::of(&tables.encode()));
        self.if_disks_reliable("sessions", found)
    }

    /// A client receives the response to a session command.
    pub(crate) fn session_responded(&self, id: SessionId, number: u64, response: &[u8]) -> Judged {
        self.if_disks_reliable("sessions", self.sessions.told(id, number, response))
    }

    /// A session command is reported to its client as having had no effect.
    pub(crate) fn session_refused(&self, id: SessionId, number: u64) -> Judged {
        self.if_disks_reliable("sessions", self.sessions.refused(id, number))
    }

    /// A node receives a request.
    pub(crate) fn called(&mut self, node: usize) {
        self.no_storm.asked(node);
    }

    /// The index at which a command was first committed, if any.
    pub(crate) fn index_of(&self, command: &Bytes) -> Option<Index> {
        self.answers.index_of(hash::of(command))
    }

    /// The index at which a command was committed, unless an equal one was committed too.
    pub(crate) fn only_index_of(&self, command: &Bytes) -> Option<Index> {
        self.answers.only_index_of(hash::of(command))
    }

    pub(crate) fn asked(&mut self, command: &Bytes) {
        self.answers.asked(hash::of(command));
    }

    pub(crate) fn refused(&mut self, command: &Bytes) -> Judged {
        let found = self.answers.refused(hash::of(command));
        self.if_disks_reliable("answers", found)
    }

    /// A command is reported to its client as applied, with the response lost.
    pub(crate) fn response_lost(&self, command: &Bytes) -> Judged {
        self.if_disks_reliable("answers", self.answers.response_lost(hash::of(command)))
    }

    pub(crate) fn answered(&self, command: &Bytes) -> Judged {
        self.if_disks_reliable("answers", self.answers.answered(hash::of(command)))
    }

    /// Checks the commit status reported for the command at `at`.
    pub(crate) fn fate(&self, fate: Fate, at: Position) -> Judged {
        let is_committed = self.state_machine_safety.is_committed(at);
        self.if_disks_reliable("fates", fates::told(fate, at, is_committed))
    }

    /// Checks at the end of the run that a reported commit status still holds.
    pub(crate) fn check_commit_status(&self, fate: Fate, at: Position, command: &Bytes) -> Judged {
        let index = self.answers.only_index_of(hash::of(command));
        let is_committed = self.state_machine_safety.is_committed(at);
        self.if_disks_reliable("fates", fates::held(fate, at, is_committed, index))
    }

    pub(crate) fn read(&self, floor: Index, index: Index, applied: Index) -> Judged {
        self.if_disks_reliable("reads", reads::served(floor, index, applied))
    }

    /// Checks that a requested snapshot or backup, which ends at `index`, covers `floor`.
    pub(crate) fn covers(&self, floor: Index, index: Index) -> Judged {
        self.if_disks_reliable("backups", backups::covers(floor, index))
    }

    /// Checks that a requested snapshot or backup contains exactly the state applied up to `at`.
    pub(crate) fn holds(&self, at: Position, state: &[u8], applied: &[u8]) -> Judged {
        self.if_disks_reliable("backups", backups::holds(at, state, applied))
    }

    /// Checks the membership that a snapshot ending at `end` contains, or that its receiver adopts.
    pub(crate) fn snapshot_members(&self, end: Index, members: &Membership) -> Judged {
        self.if_disks_reliable("members", self.members.snapshot(end, members))
    }

    /// The demotion of a node with one of these IDs succeeded between these commit indexes.
    pub(crate) fn demoted(&self, ids: [NodeId; 2], between: (Index, Index)) -> Judged {
        self.if_disks_reliable("members", self.members.demoted(ids, between))
    }

    /// Whether the state at `at` has not been observed yet. Always `false` in lenient mode.
    pub(crate) fn is_first_state(&self, at: Position) -> bool {
        !self.lenient && self.snapshots.is_first(at.index)
    }

    /// Checks a transfer reported as complete: `to`, or any node but `by`, has led after `term`.
    pub(crate) fn transferred(&self, by: NodeId, to: Option<NodeId>, term: Term) -> Judged {
        let found = must(self.election_safety.has_led_since(term, by, to), || {
            format!(
                "a transfer was reported as complete, but no successor of {by} has led since term \
                 {term}"
            )
        });
        self.if_disks_reliable("transfers", found)
    }

    /// A process has exited. If it belonged to no cluster, no peer has seen its persisted term.
    pub(crate) fn ended(&mut self, node: usize, belonged: bool) {
        self.seen[node] = Seen::default();
        self.processes[node] = ProcessCheckers::default();
        self.leader_append_only.ended(node);
        let term = if belonged { self.ledgers[node].hard.term } else { Term::ZERO };
        self.monotonic.ended(node, term);
    }

    /// A data directory was wiped. The node restarts with a new ID.
    pub(crate) fn wiped(&mut self, node: usize) {
        self.wiped.insert(self.ledgers[node].node);
        self.ledgers[node] = Ledger::default();
        self.monotonic.ended(node, Term::ZERO);
    }

    /// A data directory was rolled back. Acknowledgements for the lost writes were valid when sent.
    pub(crate) fn put_back(&mut self, node: usize) {
        self.wiped.insert(self.ledgers[node].node);
        self.put_back.insert(node);
        self.monotonic.ended(node, Term::ZERO);
    }

    /// Checks the state that a process recovered from its data directory.
    pub(crate) fn recovered(&mut self, node: usize, id: NodeId, found: &Recovered) -> Judged<Left> {
        let ledger = &mut self.ledgers[node];
        ledger.node = id;
        let left = ledger.recovered(found, |at| self.state_machine_safety.is_committed(at));
        let is_old = self.put_back.remove(&node);
        match left {
            Err(_) if self.lenient || is_old => {
                ledger.adopt(found);
                Ok(Left::Nothing)
            }
            left => self.named("recovery", left),
        }
    }

    /// Checks an entry that was read back from disk.
    pub(crate) fn read_back(&self, node: usize, entry: &Entry) -> Judged {
        self.if_disks_reliable("recovery", self.ledgers[node].check_read(entry))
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
