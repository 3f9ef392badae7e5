//! Runs the core among peers of the 2014 protocol, by translating in both directions.
//!
//! The core exchanges one-way messages between node IDs, with sequence numbers and match indexes.
//! The 2014 protocol has calls between names, and each reply is only a term and a flag.
//! `IncomingCalls` tracks the calls from all peers, and one `OutgoingCalls` for each peer tracks
//! the calls to that peer.
//!
//! For example, an incoming `AppendEntries` is recorded in `IncomingCalls`, and passed to the core
//! as an Append. The core requests a save. Once the save is durable, the core emits `Matched`,
//! which `IncomingCalls` turns into a successful reply to each call that the match covers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use skiff_core::{
    Append, Apply, CommitStatus, Config, Entry as CoreEntry, Fault, HardState, Index,
    Input as CoreInput, Instant, LoadError, LogTime, Membership, Message, NodeId, Options,
    Output as CoreOutput, Payload, Position, Raft, Recovered, Reject, Round, StartError, StateName,
    Term, Token, Write, WriteId,
};
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    incoming::{CallKind, IncomingCalls, PendingCall, error_reply},
    input::{Input, Log, Saved, Settings, core_entry},
    lone::{LoneTerm, LoneTerms},
    message::{AppendEntries, Entry, Question, RequestVote},
    outgoing::{OutgoingCalls, wire_entry},
    output::{Event, Output, Refused, Save, Unanswered},
};

/// The maximum size of the entries in a message, a save or an apply batch, unless a single entry is
/// larger. The limit keeps each of these steps short.
const CHUNK_BYTES: usize = 256 << 10;
/// The maximum size of a command, and of all uncommitted entries.
const COMMAND_BYTES: usize = 256 << 20;

/// A Raft node without I/O. Call [`step`](Self::step) with an input, call [`poll`](Self::poll)
/// until it returns `None`, then wait for the next input or the [`deadline`](Self::deadline).
#[derive(Clone, Debug)]
pub struct Node {
    settings: Settings,
    raft: Raft,
    now: Instant,
    /// The outgoing calls, indexed by peer number.
    outgoing: Vec<OutgoingCalls>,
    incoming: IncomingCalls,
    /// The log as it was at startup. The core caches only the entries appended since.
    recovered: Vec<CoreEntry>,
    /// The number of saved entries.
    saved: u64,
    /// The latest save.
    saving: Saving,
    /// The names of the leader and of the candidate voted for. The core knows only their hashes.
    leader: Option<NamedNode>,
    voted_for: Option<NamedNode>,
    /// The ID of the last outgoing call.
    last_call: u64,
    /// The number of Appends passed to the core, including heartbeats.
    appends: u64,
    /// When the next `Event::Heartbeat` is due.
    heartbeat_at: Instant,
    /// The entries of the commands that were uncommitted when leadership ended, by token.
    in_doubt: BTreeMap<u64, Position>,
    lone_terms: LoneTerms,
    /// The latest term in which this node was elected without peers.
    elected_alone: Option<Term>,
    /// The peers that belong to a separate cluster.
    separate: BTreeSet<NodeId>,
    outputs: VecDeque<Output>,
}

/// A save that has been requested.
#[derive(Clone, Copy, Debug)]
struct Saving {
    /// The core's write that the save stores.
    write: WriteId,
    /// The number of saved entries once the save has completed.
    end: u64,
}

/// A node whose name is known.
#[derive(Clone, Debug)]
struct NamedNode {
    /// The node's ID in the core, which is the hash of its name.
    id: NodeId,
    /// The node's name in the 2014 protocol.
    name: String,
}

/// Derives a node ID from a name. A wiped node therefore keeps its ID.
fn id_of(name: &str) -> NodeId {
    NodeId(xxh3_128(name.as_bytes()))
}

impl Node {
    /// Creates a follower with no peers from its saved state.
    ///
    /// # Errors
    ///
    /// Fails if the saved state is inconsistent.
    pub fn new(now: Instant, settings: Settings, saved: Saved) -> Result<Self, StartError> {
        let Saved { term, voted_for, log, applied } = saved;
        let own_id = id_of(&settings.id);
        let voted_for = voted_for.map(|name| NamedNode { id: id_of(&name), name });
        let Log { entries: recovered, terms, lone_terms } = log;
        let hard_state =
            HardState { term: Term(term), vote: voted_for.as_ref().map(|node| node.id) };
        let state = Recovered {
            hard_state,
            last: recovered.last().map_or(Position::ZERO, CoreEntry::position),
            terms,
            membership: Membership::of([own_id]),
            applied: Index(applied),
            ..Recovered::default()
        };
        let raft = Raft::new(now, config(own_id, &settings), state)?;
        Ok(Self {
            saved: u64::try_from(recovered.len()).unwrap_or(u64::MAX),
            saving: Saving { write: WriteId::ZERO, end: 0 },
            settings,
            raft,
            now,
            outgoing: Vec::new(),
            incoming: IncomingCalls::default(),
            recovered,
            leader: None,
            voted_for,
            last_call: 0,
            appends: 0,
            heartbeat_at: now,
            in_doubt: BTreeMap::new(),
            lone_terms,
            elected_alone: None,
            separate: BTreeSet::new(),
            outputs: VecDeque::new(),
        })
    }

    /// Processes one input. If `now` is earlier than in a previous call, the later time is used.
    pub fn step(&mut self, now: Instant, input: Input) {
        self.now = self.now.max(now);
        match input {
            Input::Joined { name } => self.join(name),
            Input::Command { token, command } => {
                let token = Token(token);
                let payload = Payload::Command(command);
                self.step_core(CoreInput::Propose { token, payload, time: LogTime::ZERO });
                self.record_lone_term();
            }
            Input::Cancelled { token } => {
                self.in_doubt.remove(&token);
                self.step_core(CoreInput::Cancel { token: Token(token) });
            }
            Input::Called { peer, call, question } => match question {
                Question::RequestVote(request) => self.on_request_vote(peer, call, request),
                Question::AppendEntries(request) => self.on_append_entries(peer, call, request),
            },
            Input::Answered { peer, call, answer } => {
                let Some(calls) = self.outgoing.get_mut(peer) else { return };
                let from = calls.id;
                match answer {
                    Some(answer) => {
                        if let Some((term, message)) = calls.on_reply(call, answer, self.now) {
                            self.step_core(CoreInput::Message { from, term, message });
                        }
                    }
                    None if calls.on_failure(call) => {
                        self.step_core(CoreInput::Unreachable { node: from });
                    }
                    None => {}
                }
            }
            Input::Saved { save, done: true } => {
                let Saving { write, end } = self.saving;
                if write == WriteId(save) {
                    self.saved = end;
                    self.step_core(CoreInput::Persisted { write });
                }
            }
            Input::Saved { save, done: false } => {
                self.step_core(CoreInput::Fault(Fault::WriteRefused { write: WriteId(save) }));
                self.outputs.extend(self.incoming.on_save_failure());
            }
            Input::Applied { index } => self.step_core(CoreInput::Applied { index: Index(index) }),
            Input::Timeout => self.on_timeout(),
        }
    }

    /// Returns the next action for the driver, or `None` if there is none.
    pub fn poll(&mut self) -> Option<Output> {
        loop {
            if let Some(output) = self.outputs.pop_front() {
                return Some(output);
            }
            if let Some(output) = self.raft.poll() {
                self.translate(output);
                continue;
            }
            // The core has no more output, so calls of earlier terms get no other reply. A term
            // must be durable before a reply carries it.
            if self.raft.durable_hard_state().term == self.raft.term() {
                self.outputs.extend(self.incoming.reject_stale(self.raft.term()));
            }
            self.refuse_ruled_out();
            if self.outputs.is_empty() {
                return self.next_call();
            }
        }
    }

    /// Returns the time at which [`Input::Timeout`] is next due.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        let outgoing = self.outgoing.iter().filter_map(OutgoingCalls::deadline).min();
        [self.raft.deadline(), outgoing, self.incoming.deadline()].into_iter().flatten().min()
    }

    /// Returns the Raft core, for inspection.
    #[must_use]
    pub const fn raft(&self) -> &Raft {
        &self.raft
    }

    /// Returns the ID of the current term's leader, if known.
    #[must_use]
    pub fn leader(&self) -> Option<&str> {
        let leader = self.raft.leader()?;
        if leader == self.raft.id() {
            return Some(&self.settings.id);
        }
        self.leader.as_ref().filter(|node| node.id == leader).map(|node| node.name.as_str())
    }

    fn step_core(&mut self, input: CoreInput) {
        self.raft.step(self.now, input);
    }

    /// Adds a peer as a voter. The membership is set directly, without consensus.
    fn join(&mut self, name: String) {
        // A member that joins its peers late after a restart has elected itself. Its log may lack
        // committed entries, so it needs their votes.
        let has_shared_log = self.raft.last().index > Index::ZERO && !self.has_own_log();
        if has_shared_log && self.elected_alone == Some(self.raft.term()) {
            self.raft.resign(self.now);
        }
        // A call times out after half the minimum election timeout, so that the leader can repeat a
        // lost call before the follower starts an election.
        let timeout = self.settings.min_election_timeout / 2;
        self.outgoing.push(OutgoingCalls::new(id_of(&name), name, timeout));
        let voters = self.outgoing.iter().map(|calls| calls.id).chain([self.raft.id()]);
        let membership = Membership::of(voters);
        self.step_core(CoreInput::SetMembership { membership: Box::new(membership) });
    }

    /// Whether the log ends in a lone term of this node.
    fn has_own_log(&self) -> bool {
        let lone = self.lone_terms.get(self.raft.last().term);
        lone.is_some_and(|lone| lone.leader == self.settings.id)
    }

    /// Whether a new leader needs a command to commit the entries of earlier terms. A node that has
    /// yet to join its peers must not commit their common log alone.
    #[must_use]
    pub fn needs_noop(&self) -> bool {
        let may_commit = !self.outgoing.is_empty() || self.has_own_log();
        may_commit && self.raft.committed() < self.raft.last().index
    }

    /// Records the current term if a leader that has elected itself has just appended its first
    /// entry, and no majority of its peers follows it yet. Each of those may have done the same.
    fn record_lone_term(&mut self) {
        let Position { term, index } = self.raft.last();
        let is_first = self.elected_alone == Some(term)
            && self.raft.is_leader()
            && term == self.raft.term()
            && self.raft.term_at(index.prev()) != Some(term);
        if !is_first || !self.settings.may_have_peers {
            return;
        }
        let peers = self.raft.status().peers;
        let follows =
            |id| id == self.raft.id() || peers.get(&id).is_some_and(|peer| peer.heard.is_some());
        if self.outgoing.is_empty() || !self.raft.membership().has_quorum(follows) {
            let leader = self.settings.id.clone();
            self.lone_terms.record(LoneTerm { term: term.0, index: index.0, leader });
        }
    }

    /// Rejects this call and all later ones of a peer that belongs to a separate cluster. The node
    /// keeps calling that peer, which learns of the separation in the same way.
    fn reject_separate(&mut self, call: u64, from: NodeId, peer: String) {
        if self.separate.insert(from) {
            self.outputs.push_back(Output::Event(Event::Separate { peer }));
        }
        self.outputs.push_back(error_reply(call, Unanswered::Separate));
    }

    fn is_separate(&self, from: NodeId, lone_terms: &[LoneTerm]) -> bool {
        self.separate.contains(&from) || self.lone_terms.contradict(lone_terms, &self.raft)
    }

    /// Handles all timers that are due: those of incoming calls, outgoing calls and the core.
    fn on_timeout(&mut self) {
        let now = self.now;
        self.outputs.extend(self.incoming.expire(now));
        for peer in 0..self.outgoing.len() {
            if self.outgoing[peer].expire(now) {
                let node = self.outgoing[peer].id;
                self.outputs.push_back(Output::Reconnect { peer });
                self.step_core(CoreInput::Unreachable { node });
            }
        }
        if self.raft.is_leader() && self.heartbeat_at <= now {
            self.heartbeat_at = now.after(self.settings.heartbeat_interval);
            self.outputs.push_back(Output::Event(Event::Heartbeat));
        }
        self.step_core(CoreInput::Timeout);
    }

    /// The caller's ID and name: the name in the call, or else that of the connection's peer.
    fn caller(&self, peer: usize, name: Option<String>) -> (NodeId, String) {
        let name = name.or_else(|| self.outgoing.get(peer).map(|calls| calls.name.clone()));
        let name = name.unwrap_or_default();
        (id_of(&name), name)
    }

    /// Records an incoming call until the core replies to it.
    fn record_call(&mut self, call: u64, from: NodeId, term: Term, kind: CallKind) {
        // By this deadline, a caller with the same settings has stopped waiting for the reply.
        let deadline = self.now.after(self.settings.max_election_timeout.max(2_000_000_000));
        self.outputs.extend(self.incoming.insert(PendingCall { call, from, term, kind, deadline }));
    }

    /// Passes a `RequestVote` to the core.
    fn on_request_vote(&mut self, peer: usize, call: u64, request: RequestVote) {
        let (from, name) = self.caller(peer, request.candidate_id);
        if from == self.raft.id() {
            return self.outputs.push_back(error_reply(call, Unanswered::SameId));
        }
        if self.is_separate(from, &request.lone_terms) {
            return self.reject_separate(call, from, name);
        }
        let term = Term(request.term.unwrap_or_default());
        let last = match request.last_log_index {
            None | Some(0) => Position::ZERO,
            Some(index) => Position::new(request.last_log_term.unwrap_or_default(), index),
        };
        self.record_call(call, from, term, CallKind::Vote);
        let message = Message::Vote { last, transfer: false };
        self.step_core(CoreInput::Message { from, term, message });
        // The vote is saved by name, which the core does not know.
        if self.raft.status().vote == Some(from) {
            self.voted_for = Some(NamedNode { id: from, name });
        }
    }

    /// Validates an `AppendEntries` call, and passes it to the core.
    fn on_append_entries(&mut self, peer: usize, call: u64, request: AppendEntries) {
        let (from, name) = self.caller(peer, request.leader_id);
        if from == self.raft.id() {
            return self.outputs.push_back(error_reply(call, Unanswered::SameId));
        }
        if self.is_separate(from, &request.lone_terms) {
            return self.reject_separate(call, from, name);
        }
        let term = Term(request.term.unwrap_or_default());
        let prev = match request.prev_log_index.map(Index) {
            None | Some(Index::ZERO) => Position::ZERO,
            Some(index) => {
                // If the call has no previous term, the logs are assumed to match at that index, as
                // in the 2014 library.
                let prev_term = request.prev_log_term.map(Term);
                let term = prev_term.or_else(|| self.raft.term_at(index)).unwrap_or_default();
                Position { term, index }
            }
        };
        let entries: Vec<CoreEntry> = (prev.index.0.saturating_add(1)..)
            .zip(request.entries)
            .map(|(index, entry)| core_entry(Index(index), entry, term))
            .collect();
        // Terms never decrease along a log, and no entry is newer than its leader.
        let terms =
            [prev.term].into_iter().chain(entries.iter().map(|entry| entry.term)).chain([term]);
        if !terms.is_sorted() {
            return self.outputs.push_back(error_reply(call, Unanswered::Disordered));
        }
        // Nodes that were elected alone can meet as leaders of one term. Their logs can be merged
        // only if at most one of them has entries of that term.
        if self.raft.is_leader() && self.raft.term() == term && self.elected_alone == Some(term) {
            let has_entries = self.raft.last().term == term;
            let caller_has_entries = entries.last().map_or(prev.term, |last| last.term) == term;
            if has_entries && caller_has_entries {
                return self.reject_separate(call, from, name);
            }
            if !has_entries {
                self.raft.resign(self.now);
            }
            // A follower keeps its first leader of a term, so that must be the one with entries.
            if !caller_has_entries {
                return self.outputs.push_back(error_reply(call, Unanswered::SecondLeader));
            }
        }
        // A deposed leader may legitimately have conflicting entries. That leader gets the usual
        // rejection, whose newer term makes it step down.
        if term >= self.raft.term()
            && let Some(index) = self.conflict(prev, &entries)
        {
            let own_term = self.raft.term_at(index).unwrap_or_default();
            if self.lone_terms.get(own_term).is_some() {
                return self.reject_separate(call, from, name);
            }
            self.outputs.push_back(Output::Event(Event::Conflict { leader: name, index: index.0 }));
            return self.outputs.push_back(error_reply(call, Unanswered::Conflict));
        }
        // The protocol has no sequence numbers or rounds. A new round for each call makes the core
        // reply even to a heartbeat.
        self.appends += 1;
        let seq = self.appends;
        let round = Round(self.appends);
        let end = entries.last().map_or(prev.index, |last| last.index);
        let commit = Index(request.leader_commit.unwrap_or_default());
        self.record_call(call, from, term, CallKind::Append { seq, end });
        let append = Append { seq, round, prev, entries, commit };
        self.step_core(CoreInput::Message { from, term, message: Message::Append(append) });
        if self.raft.leader() == Some(from) && self.raft.term() == term {
            self.lone_terms.adopt(request.lone_terms, &self.raft);
            self.leader = Some(NamedNode { id: from, name });
            self.outputs.push_back(Output::Event(Event::TimerReset));
        }
    }

    /// The first index at which an Append conflicts with a committed entry. The core would stop
    /// with a fatal error, but the log of a peer that runs the 2014 library may have diverged.
    fn conflict(&self, prev: Position, entries: &[CoreEntry]) -> Option<Index> {
        let committed = self.raft.committed().max(self.lone_terms.committed());
        let conflicts = |position: &Position| {
            let local_term = self.raft.term_at(position.index);
            position.index <= committed && local_term.is_some_and(|term| term != position.term)
        };
        let positions = [prev].into_iter().chain(entries.iter().map(CoreEntry::position));
        positions
            .take_while(|position| position.index <= committed)
            .find(conflicts)
            .map(|position| position.index)
    }

    /// Returns the next call to any peer, after dropping stale queued messages.
    fn next_call(&mut self) -> Option<Output> {
        let now = self.now;
        let call = self.last_call + 1;
        let term = self.raft.term();
        let state = self.raft.state();
        self.outgoing.iter_mut().for_each(|calls| calls.drop_stale(term, state));
        let Settings { id, calls_at_once, .. } = &self.settings;
        let mut peers = self.outgoing.iter_mut().enumerate();
        let (peer, mut question) = peers.find_map(|(peer, calls)| {
            calls.next_call(call, now, *calls_at_once, id).map(|question| (peer, question))
        })?;
        self.last_call = call;
        *question.lone_terms_mut() = self.lone_terms.to_vec();
        Some(Output::Call { peer, call, question })
    }

    fn translate(&mut self, output: CoreOutput) {
        match output {
            CoreOutput::Persist(write) => self.save(write),
            CoreOutput::Load { load, from, to, bytes_max } => {
                let result = self.load(from, to, bytes_max);
                self.step_core(CoreInput::Loaded { load, result });
            }
            CoreOutput::Apply(batch) => self.apply(batch),
            CoreOutput::Send { to, term, message } => self.send(to, term, message),
            // A later leader may still commit the entry, so the caller waits for that decision.
            CoreOutput::Rejected { token, reason: Reject::LeadershipLost { position, .. } } => {
                self.in_doubt.insert(token.0, position);
            }
            CoreOutput::Rejected { token, reason } => {
                let reason = self.translate_rejection(&reason);
                self.outputs.push_back(Output::Refused { token: token.0, reason });
            }
            CoreOutput::Event(event) => self.translate_event(&event),
            CoreOutput::Stop(fatal) => self.outputs.push_back(Output::Stop(fatal)),
            // This node never compacts its log, and requests no reads or membership changes.
            CoreOutput::RestoreSnapshot { .. }
            | CoreOutput::SendSnapshot { .. }
            | CoreOutput::ReadReady { .. }
            | CoreOutput::Done { .. } => {}
        }
    }

    /// Emits a committed batch, which also completes the commands in doubt whose entries it has.
    fn apply(&mut self, Apply { entries, tokens }: Apply) {
        let first = entries.first().map_or(0, |entry| entry.index.0);
        let end = first + entries.len() as u64;
        let mut tokens: Vec<_> =
            tokens.into_iter().map(|(index, token)| (index.0, token.0)).collect();
        self.in_doubt.retain(|token, position| {
            let is_in_batch = (first..end).contains(&position.index.0)
                && self.raft.commit_status(*position) == CommitStatus::Applied;
            if is_in_batch {
                tokens.push((position.index.0, *token));
            }
            !is_in_batch
        });
        tokens.sort_unstable();
        let entries = entries.into_iter().map(wire_entry).collect();
        self.outputs.push_back(Output::Apply { first, entries, tokens });
    }

    /// Refuses the commands in doubt that no leader can commit any more. It is not enough that this
    /// node has truncated an entry: another node that has it can still be elected.
    fn refuse_ruled_out(&mut self) {
        if self.in_doubt.is_empty() {
            return;
        }
        let reason = Refused::NotLeader { leader: self.leader().map(ToOwned::to_owned) };
        self.in_doubt.retain(|token, position| {
            let is_ruled_out = self.raft.commit_status(*position) == CommitStatus::Never;
            if is_ruled_out {
                self.outputs.push_back(Output::Refused { token: *token, reason: reason.clone() });
            }
            !is_ruled_out
        });
    }

    /// The first entry of a lone term is saved with its leader's ID, which a restart reads.
    fn saved_entry(&self, entry: CoreEntry) -> Entry {
        let lone = self.lone_terms.get(entry.term).filter(|lone| lone.index == entry.index.0);
        Entry { lone_leader: lone.map(|lone| lone.leader.clone()), ..wire_entry(entry) }
    }

    /// Turns a write of the core into a save, which names the vote and the entries to keep.
    fn save(&mut self, write: Write) {
        let Write { id, hard_state: HardState { term, vote }, truncate_from, entries, .. } = write;
        let own = (self.raft.id(), &self.settings.id);
        let names = self.voted_for.iter().map(|node| (node.id, &node.name)).chain([own]);
        let voted_for = names.filter(|(id, _)| Some(*id) == vote).map(|(_, name)| name.clone());
        // A failed save may have stored some of its entries, so every save truncates first.
        let first_replaced = entries.first().map(|first| first.index).or(truncate_from);
        let keep = first_replaced.map_or(self.saved, |index| index.prev().0);
        self.saving = Saving { write: id, end: entries.last().map_or(keep, |last| last.index.0) };
        self.outputs.push_back(Output::Save(Save {
            save: id.0,
            term: term.0,
            voted_for: { voted_for }.next(),
            keep,
            entries: entries.into_iter().map(|entry| self.saved_entry(entry)).collect(),
        }));
    }

    /// Reads up to `bytes` of the entries that were recovered at startup, but at least one entry.
    /// The core does not request entries that it has truncated since startup.
    fn load(&self, from: Index, to: Index, bytes: usize) -> Result<Vec<CoreEntry>, LoadError> {
        let offset = |index: Index| usize::try_from(index.prev().0).unwrap_or(usize::MAX);
        let range = offset(from)..offset(to).min(self.recovered.len());
        let entries = self.recovered.get(range).ok_or(LoadError::Failed)?;
        let mut remaining = bytes;
        let fits = |entry: &&CoreEntry| {
            let fits = remaining == bytes || entry.size() <= remaining;
            remaining = remaining.saturating_sub(entry.size());
            fits
        };
        Ok(entries.iter().take_while(fits).cloned().collect())
    }

    /// Turns a message of the core into replies to pending calls, or queues it as a new call.
    fn send(&mut self, to: NodeId, term: Term, message: Message) {
        match message {
            Message::VoteReply { granted } => {
                if granted && let Some(NamedNode { name, .. }) = self.voted_for.clone() {
                    self.outputs.push_back(Output::Event(Event::VoteGranted { candidate: name }));
                    self.outputs.push_back(Output::Event(Event::TimerReset));
                }
                self.outputs.extend(self.incoming.on_vote_reply(to, term, granted));
            }
            Message::AppendReply(reply) => {
                self.outputs.extend(self.incoming.on_append_reply(to, term, &reply));
            }
            Message::Vote { .. } | Message::Append(_) => {
                if let Some(calls) = self.outgoing.iter_mut().find(|calls| calls.id == to) {
                    calls.enqueue(term, message);
                }
            }
            // The 2014 protocol has no other messages.
            _ => {}
        }
    }

    fn translate_rejection(&self, reason: &Reject) -> Refused {
        let leader = self.leader().map(ToOwned::to_owned);
        match reason {
            Reject::Busy { .. } | Reject::TooLarge { .. } => Refused::Busy(reason.to_string()),
            Reject::Stopped { position } => Refused::Stopped { appended: position.is_some() },
            _ => Refused::NotLeader { leader },
        }
    }

    /// Translates an event of the core into the events of the 2014 library.
    fn translate_event(&mut self, event: &skiff_core::Event) {
        let term = self.raft.term().0;
        match event {
            // The core stays a candidate across elections, but the 2014 library enters that state
            // again for each election.
            skiff_core::Event::ElectionTimeout => {
                let state = Event::State { state: StateName::Candidate, term };
                self.outputs.extend([state, Event::ElectionTimeout].map(Output::Event));
            }
            skiff_core::Event::State(state) if *state != StateName::Candidate => {
                if *state == StateName::Leader && self.outgoing.is_empty() {
                    self.elected_alone = Some(self.raft.term());
                }
                let state = Event::State { state: *state, term };
                self.outputs.push_back(Output::Event(state));
            }
            skiff_core::Event::Leader { term, .. } => {
                let leader = self.leader().map(ToOwned::to_owned);
                let event = Event::Leader { leader, term: term.0 };
                self.outputs.push_back(Output::Event(event));
            }
            skiff_core::Event::SlowDisk { .. } => {
                self.outputs.push_back(Output::Event(Event::SlowSave));
            }
            _ => {}
        }
    }
}

/// The core's settings, with the extensions that 2014 peers do not understand disabled.
fn config(own_id: NodeId, settings: &Settings) -> Config {
    let configured_min = settings.min_election_timeout;
    let configured_max = settings.max_election_timeout;
    let in_flight_max = settings.calls_at_once.max(1);
    Config {
        heartbeat_interval: settings.heartbeat_interval.max(1_000_000),
        min_election_timeout: configured_min.min(configured_max).max(1_000_000),
        max_election_timeout: configured_min.max(configured_max).max(1_000_000),
        window_messages: in_flight_max,
        append_bytes: CHUNK_BYTES,
        apply_bytes: CHUNK_BYTES,
        write_bytes: CHUNK_BYTES,
        // `load` can read only recovered entries, so the core must never evict a newer entry.
        cache_bytes: usize::MAX,
        command_bytes: COMMAND_BYTES,
        uncommitted_bytes: COMMAND_BYTES,
        seed: settings.seed,
        options: Options::foreign(),
        ..Config::new(own_id)
    }
}
