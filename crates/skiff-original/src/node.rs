//! The core among peers of the original's kind: what they say is translated for it, and what it says
//! for them.

use std::collections::VecDeque;

use skiff_core::{
    Append, Apply, Config, Entry as CoreEntry, Fault, HardState, Index, Input as CoreInput,
    Instant, LoadError, LogTime, Membership, Message, NodeId, Options, Output as CoreOutput,
    Payload, Position, Raft, Recovered, Reject, Round, StartError, StateName, Term, Token, Write,
    WriteId,
};
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    asked::{About, Asked, One, refuse},
    input::{Input, Log, Saved, Settings, core_entry},
    line::{Line, entry},
    message::{AppendEntries, Question, RequestVote},
    output::{Event, Output, Refused, Save, Unanswered},
};

/// No message, no save and no part of the log to apply has more bytes of entries than this, unless it is one entry:
/// nobody shall be busy with any of them for long.
const PIECE_BYTES: usize = 256 << 10;
const COMMAND_BYTES: usize = 256 << 20;

/// A Raft node without I/O. Call [`step`](Self::step) with an input, call [`poll`](Self::poll)
/// until it returns `None`, then wait for the next input or the [`deadline`](Self::deadline).
#[derive(Clone, Debug)]
pub struct Node {
    settings: Settings,
    raft: Raft,
    now: Instant,
    lines: Vec<Line>,
    asked: Asked,
    /// The log as it was recovered: the core remembers only what came since.
    recovered: Vec<CoreEntry>,
    /// How many entries are saved, and how many will be after the save under way.
    saved: u64,
    saving: (WriteId, u64),
    /// The ids behind the numbers that the core has for them.
    leader: Option<(NodeId, String)>,
    voted_for: Option<(NodeId, String)>,
    /// So many calls were made.
    calls: u64,
    /// So many entries or signs of life came.
    appends: u64,
    heartbeat_at: Instant,
    out: VecDeque<Output>,
}

/// A node is known by its name only, so one that was wiped is taken for who it was.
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
        let voted_for = voted_for.map(|name| (id_of(&name), name));
        let Log { entries: recovered, terms } = log;
        let hard_state = HardState { term: Term(term), vote: voted_for.as_ref().map(|one| one.0) };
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
            saving: (WriteId::ZERO, 0),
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
                let (write, end) = self.saving;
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
        self.leader.as_ref().filter(|(id, _)| *id == leader).map(|(_, name)| name.as_str())
    }

    fn tell(&mut self, input: CoreInput) {
        self.raft.step(self.now, input);
    }

    fn join(&mut self, name: String) {
        // Half of what a follower waits for a leader: a lost call shall not cost one its office.
        let patience = self.settings.min_election_timeout / 2;
        self.lines.push(Line::new(id_of(&name), name, patience));
        let voters = self.lines.iter().map(|line| line.id).chain([self.raft.id()]);
        let membership = Membership::of(voters);
        self.tell(CoreInput::SetMembership { membership: Box::new(membership) });
    }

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

    /// Who asks, if it says so; otherwise the peer on whose connection it does.
    fn caller(&self, peer: usize, name: Option<String>) -> (NodeId, String) {
        let name = name.or_else(|| self.lines.get(peer).map(|line| line.name.clone()));
        let name = name.unwrap_or_default();
        (id_of(&name), name)
    }

    fn remember(&mut self, call: u64, from: NodeId, term: Term, about: About) {
        // Longer than anybody waits for it.
        let until = self.now.after(self.settings.max_election_timeout.max(2_000_000_000));
        self.out.extend(self.asked.put(One { call, from, term, about, until }));
    }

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
        if self.raft.status().vote == Some(from) {
            self.voted_for = Some((from, name));
        }
    }

    fn asked_to_append(&mut self, peer: usize, call: u64, asked: AppendEntries) {
        let (from, name) = self.caller(peer, asked.leader_id);
        if from == self.raft.id() {
            return self.out.push_back(refuse(call, Unanswered::SameId));
        }
        let term = Term(asked.term.unwrap_or_default());
        let prev = match asked.prev_log_index.map(Index) {
            None | Some(Index::ZERO) => Position::ZERO,
            Some(index) => {
                // Without a term it is believed that the logs agree there, as the original did.
                let said = asked.prev_log_term.map(Term);
                let term = said.or_else(|| self.raft.term_at(index)).unwrap_or_default();
                Position { term, index }
            }
        };
        let entries: Vec<CoreEntry> = (prev.index.0.saturating_add(1)..)
            .zip(asked.entries)
            .map(|(index, one)| core_entry(Index(index), one, term))
            .collect();
        let terms = [prev.term].into_iter().chain(entries.iter().map(|one| one.term)).chain([term]);
        if !terms.is_sorted() {
            return self.out.push_back(refuse(call, Unanswered::Disordered));
        }
        // Who leads no longer may well think so: it is told the new term, as always.
        if term >= self.raft.term()
            && let Some(index) = self.conflict(prev, &entries)
        {
            self.out.push_back(Output::Event(Event::Conflict { leader: name, index: index.0 }));
            return self.out.push_back(refuse(call, Unanswered::Conflict));
        }
        self.appends += 1;
        let seq = self.appends;
        let round = Round(self.appends);
        let end = entries.last().map_or(prev.index, |last| last.index);
        let commit = Index(asked.leader_commit.unwrap_or_default());
        self.remember(call, from, term, About::Append { seq, end });
        let append = Append { seq, round, prev, entries, commit };
        self.tell(CoreInput::Message { from, term, message: Message::Append(append) });
        if self.raft.leader() == Some(from) && self.raft.term() == term {
            self.leader = Some((from, name));
            self.out.push_back(Output::Event(Event::TimerReset));
        }
    }

    /// The first place where something else is committed here. The core would stop for it; but such a peer
    /// may merely be mistaken, as those of the original were.
    fn conflict(&self, prev: Position, entries: &[CoreEntry]) -> Option<Index> {
        let committed = self.raft.committed();
        let differs = |at: &Position| {
            let here = self.raft.term_at(at.index);
            at.index <= committed && here.is_some_and(|term| term != at.term)
        };
        let all = [prev].into_iter().chain(entries.iter().map(CoreEntry::position));
        all.take_while(|at| at.index <= committed).find(differs).map(|at| at.index)
    }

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
            // Such a log begins at its beginning for ever, and nobody reads through it.
            CoreOutput::RestoreSnapshot { .. }
            | CoreOutput::SendSnapshot { .. }
            | CoreOutput::ReadReady { .. }
            | CoreOutput::Done { .. } => {}
        }
    }

    fn save(&mut self, write: Write) {
        let Write { id, hard_state: HardState { term, vote }, truncate_from, entries, .. } = write;
        let me = (self.raft.id(), &self.settings.id);
        let names = self.voted_for.iter().map(|(id, name)| (*id, name)).chain([me]);
        let voted_for = names.filter(|(id, _)| Some(*id) == vote).map(|(_, name)| name.clone());
        // A save that failed may have left a trace, which this one cuts off.
        let cut = entries.first().map(|first| first.index).or(truncate_from);
        let keep = cut.map_or(self.saved, |cut| cut.prev().0);
        self.saving = (id, entries.last().map_or(keep, |last| last.index.0));
        self.out.push_back(Output::Save(Save {
            save: id.0,
            term: term.0,
            voted_for: { voted_for }.next(),
            keep,
            entries: entries.into_iter().map(entry).collect(),
        }));
    }

    /// Entries from before the start. What was cut off since is known to the core.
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

    fn send(&mut self, to: NodeId, term: Term, message: Message) {
        match message {
            Message::VoteReply { granted } => {
                if granted && let Some((_, name)) = self.voted_for.clone() {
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
            // The original has no words for these.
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

    fn happened(&mut self, event: &skiff_core::Event) {
        let term = self.raft.term().0;
        match event {
            // The core has one candidacy for all terms; the original began it anew with each.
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
        cache_bytes: usize::MAX,
        command_bytes: COMMAND_BYTES,
        uncommitted_bytes: COMMAND_BYTES,
        seed: settings.seed,
        options: Options::foreign(),
        ..Config::new(me)
    }
}
