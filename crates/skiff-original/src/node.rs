//! Runs the core among peers of the 2014 protocol, by translating in both directions.
//!
//! The core exchanges one-way messages between node IDs, with sequence numbers and match indexes.
//! The 2014 protocol has calls between names, and each reply is only a term and a flag. `Asked`
//! tracks the incoming calls, and one `Line` for each peer tracks the outgoing calls.
//!
//! For example, an incoming `AppendEntries` is recorded in `Asked`, and passed to the core as an
//! Append. The core requests a save. Once that is durable, the core emits `Matched`, which `Asked`
//! turns into a successful reply to each call that it covers.

use std::collections::VecDeque;

use skiff_core::{
    Append, Apply, Config, Entry as CoreEntry, Fault, HardState, Index, Input as CoreInput,
    Instant, LoadError, LogTime, Membership, Message, NodeId, Options, Output as CoreOutput,
    Payload, Position, Raft, Recovered, Reject, Round, StartError, StateName, Term, Token, Write,
    WriteId,
};
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    incoming::{About, Asked, One, refuse},
    input::{Input, Log, Saved, Settings, core_entry},
    message::{AppendEntries, Question, RequestVote},
    outgoing::{Line, entry},
    output::{Event, Output, Refused, Save, Unanswered},
};

/// The maximum size of the entries in a message, a save or an apply batch, unless a single entry is
/// larger. It keeps each of these steps short.
const PIECE_BYTES: usize = 256 << 10;
/// The maximum size of a command, and of all uncommitted entries.
const COMMAND_BYTES: usize = 256 << 20;

/// A Raft node without I/O. Call [`step`](Self::step) with an input, call [`poll`](Self::poll)
/// until it returns `None`, then wait for the next input or the [`deadline`](Self::deadline).
#[derive(Clone, Debug)]
pub struct Node {
    settings: Settings,
    raft: Raft,
    now: Instant,
    /// By peer number.
    lines: Vec<Line>,
    asked: Asked,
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
    calls: u64,
    /// The number of Appends passed to the core, including heartbeats.
    appends: u64,
    /// When the next `Event::Heartbeat` is due.
    heartbeat_at: Instant,
    out: VecDeque<Output>,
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
        let me = id_of(&settings.id);
        let voted_for = voted_for.map(|name| NamedNode { id: id_of(&name), name });
        let Log { entries: recovered, terms } = log;
        let hard_state = HardState { term: Term(term), vote: voted_for.as_ref().map(|one| one.id) };
        let state = Recovered {
            hard_state,
            last: recovered.last().map_or(Position::ZERO, CoreEntry::position),
            terms,
            membership: Membership::of([me]),
            applied: Index(applied),
            ..Recovered::default()
        };
        let raft = Raft::new(now, config(me, &settings), state)?;
        Ok(Self {
            saved: u64::try_from(recovered.len()).unwrap_or(u64::MAX),
            saving: Saving { write: WriteId::ZERO, end: 0 },
            settings,
            raft,
            now,
            lines: Vec::new(),
            asked: Asked::default(),
            recovered,
            leader: None,
            voted_for,
            calls: 0,
            appends: 0,
            heartbeat_at: now,
            out: VecDeque::new(),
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
                self.tell(CoreInput::Propose { token, payload, time: LogTime::ZERO });
            }
            Input::Cancelled { token } => self.tell(CoreInput::Cancel { token: Token(token) }),
            Input::Called { peer, call, question } => match question {
                Question::RequestVote(asked) => self.asked_to_vote(peer, call, asked),
                Question::AppendEntries(asked) => self.asked_to_append(peer, call, asked),
            },
            Input::Answered { peer, call, answer } => {
                let Some(line) = self.lines.get_mut(peer) else { return };
                let from = line.id;
                match answer {
                    Some(answer) => {
                        if let Some((term, message)) = line.answered(call, answer, self.now) {
                            self.tell(CoreInput::Message { from, term, message });
                        }
                    }
                    None if line.failed(call) => self.tell(CoreInput::Unreachable { node: from }),
                    None => {}
                }
            }
            Input::Saved { save, done: true } => {
                let Saving { write, end } = self.saving;
                if write == WriteId(save) {
                    self.saved = end;
                    self.tell(CoreInput::Persisted { write });
                }
            }
            Input::Saved { save, done: false } => {
                self.tell(CoreInput::Fault(Fault::WriteRefused { write: WriteId(save) }));
                self.out.extend(self.asked.not_saved());
            }
            Input::Applied { index } => self.tell(CoreInput::Applied { index: Index(index) }),
            Input::Timeout => self.time_out(),
        }
    }

    /// Returns the next action for the driver, or `None` if there is none.
    pub fn poll(&mut self) -> Option<Output> {
        loop {
            if let Some(output) = self.out.pop_front() {
                return Some(output);
            }
            if let Some(output) = self.raft.poll() {
                self.translate(output);
                continue;
            }
            // The core has no more output, so calls of earlier terms get no other reply. A term
            // must be durable before a reply carries it.
            if self.raft.durable_hard_state().term == self.raft.term() {
                self.out.extend(self.asked.outdated(self.raft.term()));
            }
            if self.out.is_empty() {
                return self.next_call();
            }
        }
    }

    /// Returns the time at which [`Input::Timeout`] is next due.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        let lines = self.lines.iter().filter_map(Line::deadline).min();
        [self.raft.deadline(), lines, self.asked.deadline()].into_iter().flatten().min()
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
        self.leader.as_ref().filter(|one| one.id == leader).map(|one| one.name.as_str())
    }

    fn tell(&mut self, input: CoreInput) {
        self.raft.step(self.now, input);
    }

    /// Adds a peer as a voter. The membership is set directly, without consensus.
    fn join(&mut self, name: String) {
        // A call times out after half the minimum election timeout, so that the leader can repeat a
        // lost call before the follower starts an election.
        let patience = self.settings.min_election_timeout / 2;
        self.lines.push(Line::new(id_of(&name), name, patience));
        let voters = self.lines.iter().map(|line| line.id).chain([self.raft.id()]);
        let membership = Membership::of(voters);
        self.tell(CoreInput::SetMembership { membership: Box::new(membership) });
    }

    /// Handles all timers that are due: those of incoming calls, outgoing calls and the core.
    fn time_out(&mut self) {
        let now = self.now;
        self.out.extend(self.asked.expire(now));
        for peer in 0..self.lines.len() {
            if self.lines[peer].expire(now) {
                let node = self.lines[peer].id;
                self.out.push_back(Output::Reconnect { peer });
                self.tell(CoreInput::Unreachable { node });
            }
        }
        if self.raft.is_leader() && self.heartbeat_at <= now {
            self.heartbeat_at = now.after(self.settings.heartbeat_interval);
            self.out.push_back(Output::Event(Event::Heartbeat));
        }
        self.tell(CoreInput::Timeout);
    }

    /// The caller's ID and name: the name in the call, or else that of the connection's peer.
    fn caller(&self, peer: usize, name: Option<String>) -> (NodeId, String) {
        let name = name.or_else(|| self.lines.get(peer).map(|line| line.name.clone()));
        let name = name.unwrap_or_default();
        (id_of(&name), name)
    }

    /// Records an incoming call until the core replies to it.
    fn remember(&mut self, call: u64, from: NodeId, term: Term, about: About) {
        // A caller with the same settings has timed out by then.
        let until = self.now.after(self.settings.max_election_timeout.max(2_000_000_000));
        self.out.extend(self.asked.put(One { call, from, term, about, until }));
    }

    /// Passes a `RequestVote` to the core.
    fn asked_to_vote(&mut self, peer: usize, call: u64, asked: RequestVote) {
        let (from, name) = self.caller(peer, asked.candidate_id);
        if from == self.raft.id() {
            return self.out.push_back(refuse(call, Unanswered::SameId));
        }
        let term = Term(asked.term.unwrap_or_default());
        let last = match asked.last_log_index {
            None | Some(0) => Position::ZERO,
            Some(index) => Position::new(asked.last_log_term.unwrap_or_default(), index),
        };
        self.remember(call, from, term, About::Vote);
        let message = Message::Vote { last, transfer: false };
        self.tell(CoreInput::Message { from, term, message });
        // The vote is saved by name, which the core does not know.
        if self.raft.status().vote == Some(from) {
            self.voted_for = Some(NamedNode { id: from, name });
        }
    }

    /// Validates an `AppendEntries` call, and passes it to the core.
    fn asked_to_append(&mut self, peer: usize, call: u64, asked: AppendEntries) {
        let (from, name) = self.caller(peer, asked.leader_id);
        if from == self.raft.id() {
            return self.out.push_back(refuse(call, Unanswered::SameId));
        }
        let term = Term(asked.term.unwrap_or_default());
        let prev = match asked.prev_log_index.map(Index) {
            None | Some(Index::ZERO) => Position::ZERO,
            Some(index) => {
                // If the call has no previous term, the logs are assumed to match at that index, as
                // in the 2014 library.
                let said = asked.prev_log_term.map(Term);
                let term = said.or_else(|| self.raft.term_at(index)).unwrap_or_default();
                Position { term, index }
            }
        };
        let entries: Vec<CoreEntry> = (prev.index.0.saturating_add(1)..)
            .zip(asked.entries)
            .map(|(index, one)| core_entry(Index(index), one, term))
            .collect();
        // Terms never decrease along a log, and no entry is newer than its leader.
        let terms = [prev.term].into_iter().chain(entries.iter().map(|one| one.term)).chain([term]);
        if !terms.is_sorted() {
            return self.out.push_back(refuse(call, Unanswered::Disordered));
        }
        // A deposed leader may rightly have conflicting entries. It gets the usual rejection with
        // the new term, so that it steps down.
        if term >= self.raft.term()
            && let Some(index) = self.conflict(prev, &entries)
        {
            self.out.push_back(Output::Event(Event::Conflict { leader: name, index: index.0 }));
            return self.out.push_back(refuse(call, Unanswered::Conflict));
        }
        // The protocol has no sequence numbers or rounds. A new round for each call makes the core
        // reply even to a heartbeat.
        self.appends += 1;
        let seq = self.appends;
        let round = Round(self.appends);
        let end = entries.last().map_or(prev.index, |last| last.index);
        let commit = Index(asked.leader_commit.unwrap_or_default());
        self.remember(call, from, term, About::Append { seq, end });
        let append = Append { seq, round, prev, entries, commit };
        self.tell(CoreInput::Message { from, term, message: Message::Append(append) });
        if self.raft.leader() == Some(from) && self.raft.term() == term {
            self.leader = Some(NamedNode { id: from, name });
            self.out.push_back(Output::Event(Event::TimerReset));
        }
    }

    /// The first index at which an Append conflicts with a committed entry. The core would stop
    /// with a fatal error, but a peer that runs the 2014 library may simply have a wrong log.
    fn conflict(&self, prev: Position, entries: &[CoreEntry]) -> Option<Index> {
        let committed = self.raft.committed();
        let differs = |at: &Position| {
            let here = self.raft.term_at(at.index);
            at.index <= committed && here.is_some_and(|term| term != at.term)
        };
        let all = [prev].into_iter().chain(entries.iter().map(CoreEntry::position));
        all.take_while(|at| at.index <= committed).find(differs).map(|at| at.index)
    }

    /// Returns the next call to any peer, after dropping the queued messages that are outdated.
    fn next_call(&mut self) -> Option<Output> {
        let now = self.now;
        let number = self.calls + 1;
        let term = self.raft.term();
        let state = self.raft.state();
        self.lines.iter_mut().for_each(|line| line.forget(term, state));
        let Settings { id, calls_at_once, .. } = &self.settings;
        let mut lines = self.lines.iter_mut().enumerate();
        let (peer, question) = lines.find_map(|(peer, line)| {
            line.next_call(number, now, *calls_at_once, id).map(|question| (peer, question))
        })?;
        self.calls = number;
        Some(Output::Call { peer, call: number, question })
    }

    fn translate(&mut self, output: CoreOutput) {
        match output {
            CoreOutput::Persist(write) => self.save(write),
            CoreOutput::Load { load, from, to, bytes_max } => {
                let result = self.load(from, to, bytes_max);
                self.tell(CoreInput::Loaded { load, result });
            }
            CoreOutput::Apply(Apply { entries, tokens }) => self.out.push_back(Output::Apply {
                first: entries.first().map_or(0, |one| one.index.0),
                entries: entries.into_iter().map(entry).collect(),
                tokens: tokens.into_iter().map(|(index, token)| (index.0, token.0)).collect(),
            }),
            CoreOutput::Send { to, term, message } => self.send(to, term, message),
            CoreOutput::Rejected { token, reason } => {
                let reason = self.refused(&reason);
                self.out.push_back(Output::Refused { token: token.0, reason });
            }
            CoreOutput::Event(event) => self.happened(&event),
            CoreOutput::Stop(fatal) => self.out.push_back(Output::Stop(fatal)),
            // This node never compacts its log, and requests no reads or membership changes.
            CoreOutput::RestoreSnapshot { .. }
            | CoreOutput::SendSnapshot { .. }
            | CoreOutput::ReadReady { .. }
            | CoreOutput::Done { .. } => {}
        }
    }

    /// Turns a write of the core into a save, which names the vote and the entries to keep.
    fn save(&mut self, write: Write) {
        let Write { id, hard_state: HardState { term, vote }, truncate_from, entries, .. } = write;
        let me = (self.raft.id(), &self.settings.id);
        let names = self.voted_for.iter().map(|one| (one.id, &one.name)).chain([me]);
        let voted_for = names.filter(|(id, _)| Some(*id) == vote).map(|(_, name)| name.clone());
        // A failed save may have stored some of its entries, so every save truncates first.
        let cut = entries.first().map(|first| first.index).or(truncate_from);
        let keep = cut.map_or(self.saved, |cut| cut.prev().0);
        self.saving = Saving { write: id, end: entries.last().map_or(keep, |last| last.index.0) };
        self.out.push_back(Output::Save(Save {
            save: id.0,
            term: term.0,
            voted_for: { voted_for }.next(),
            keep,
            entries: entries.into_iter().map(entry).collect(),
        }));
    }

    /// Reads up to `bytes` of the entries that were recovered at startup, but at least one entry.
    /// The core does not request those that it has truncated since.
    fn load(&self, from: Index, to: Index, bytes: usize) -> Result<Vec<CoreEntry>, LoadError> {
        let at = |index: Index| usize::try_from(index.prev().0).unwrap_or(usize::MAX);
        let range = at(from)..at(to).min(self.recovered.len());
        let entries = self.recovered.get(range).ok_or(LoadError::Failed)?;
        let mut left = bytes;
        let fits = |entry: &&CoreEntry| {
            let fits = left == bytes || entry.size() <= left;
            left = left.saturating_sub(entry.size());
            fits
        };
        Ok(entries.iter().take_while(fits).cloned().collect())
    }

    /// Turns a message of the core into replies to pending calls, or queues it as a new call.
    fn send(&mut self, to: NodeId, term: Term, message: Message) {
        match message {
            Message::VoteReply { granted } => {
                if granted && let Some(NamedNode { name, .. }) = self.voted_for.clone() {
                    self.out.push_back(Output::Event(Event::VoteGranted { candidate: name }));
                    self.out.push_back(Output::Event(Event::TimerReset));
                }
                self.out.extend(self.asked.judged(to, term, granted));
            }
            Message::AppendReply(reply) => {
                self.out.extend(self.asked.compared(to, term, &reply));
            }
            Message::Vote { .. } | Message::Append(_) => {
                if let Some(line) = self.lines.iter_mut().find(|line| line.id == to) {
                    line.say(term, message);
                }
            }
            // The 2014 protocol has no other messages.
            _ => {}
        }
    }

    fn refused(&self, reason: &Reject) -> Refused {
        let leader = self.leader().map(ToOwned::to_owned);
        match reason {
            Reject::LeadershipLost { .. } => Refused::LeadershipLost { leader },
            Reject::Busy { .. } | Reject::TooLarge { .. } => Refused::Busy(reason.to_string()),
            Reject::Stopped { position } => Refused::Stopped { appended: position.is_some() },
            _ => Refused::NotLeader { leader },
        }
    }

    /// Translates an event of the core into the events of the 2014 library.
    fn happened(&mut self, event: &skiff_core::Event) {
        let term = self.raft.term().0;
        match event {
            // The core stays a candidate across elections, but the 2014 library enters that state
            // again for each one.
            skiff_core::Event::ElectionTimeout => {
                let state = Event::State { state: StateName::Candidate, term };
                self.out.extend([state, Event::ElectionTimeout].map(Output::Event));
            }
            skiff_core::Event::State(state) if *state != StateName::Candidate => {
                let state = Event::State { state: *state, term };
                self.out.push_back(Output::Event(state));
            }
            skiff_core::Event::Leader { term, .. } => {
                let leader = self.leader().map(ToOwned::to_owned);
                let event = Event::Leader { leader, term: term.0 };
                self.out.push_back(Output::Event(event));
            }
            skiff_core::Event::SlowDisk { .. } => {
                self.out.push_back(Output::Event(Event::SlowSave));
            }
            _ => {}
        }
    }
}

/// The core's settings, with the extensions that 2014 peers do not understand disabled.
fn config(me: NodeId, settings: &Settings) -> Config {
    let one = settings.min_election_timeout;
    let other = settings.max_election_timeout;
    let at_once = settings.calls_at_once.max(1);
    Config {
        heartbeat_interval: settings.heartbeat_interval.max(1_000_000),
        min_election_timeout: one.min(other).max(1_000_000),
        max_election_timeout: one.max(other).max(1_000_000),
        window_messages: at_once,
        append_bytes: PIECE_BYTES,
        apply_bytes: PIECE_BYTES,
        write_bytes: PIECE_BYTES,
        // `load` can read only recovered entries, so the core must never evict a later one.
        cache_bytes: usize::MAX,
        command_bytes: COMMAND_BYTES,
        uncommitted_bytes: COMMAND_BYTES,
        seed: settings.seed,
        options: Options::foreign(),
        ..Config::new(me)
    }
}
