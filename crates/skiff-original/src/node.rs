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

mod calls;
mod outputs;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use skiff_core::{
    Config, Entry as CoreEntry, Fault, HardState, Index, Input as CoreInput, Instant, LogTime,
    Membership, NodeId, Options, Payload, Position, Raft, Recovered, StartError, StateName, Term,
    Token, WriteId,
};
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    incoming::IncomingCalls,
    input::{Input, Log, Saved, Settings},
    lone::{LoneTerm, LoneTerms},
    message::Question,
    outgoing::OutgoingCalls,
    output::{Event, Output},
};

/// The maximum size of the entries in a message, a save or an apply batch, unless a single entry is
/// larger. The limit keeps each of these steps short.
const CHUNK_BYTES: usize = 256 << 10;
/// The maximum size of a command, and of all uncommitted entries.
const COMMAND_BYTES: usize = 256 << 20;
/// The shortest heartbeat interval or election timeout, in nanoseconds.
const INTERVAL_MIN: u64 = 1_000_000;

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
    /// When a node that has joined its peers late asks for their votes.
    campaign_at: Option<Instant>,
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
            campaign_at: None,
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
                let retry_at = self.after_heartbeat_interval();
                let Some(calls) = self.outgoing.get_mut(peer) else { return };
                let from = calls.id;
                match answer {
                    Some(answer) => {
                        if let Some((term, message)) = calls.on_reply(call, answer, self.now) {
                            self.step_core(CoreInput::Message { from, term, message });
                        }
                    }
                    None => {
                        if calls.on_failure(call, retry_at) {
                            self.step_core(CoreInput::Unreachable { node: from });
                        }
                    }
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
        let timers = [self.raft.deadline(), outgoing, self.incoming.deadline(), self.campaign_at];
        timers.into_iter().flatten().min()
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
        // A node that joins its peers late after a restart has elected itself. Its log may lack
        // committed entries, so it needs their votes. That also holds for a log that it began alone,
        // because it does not know whether its cluster has grown since.
        let last = self.raft.last();
        let has_old_log = last.index > Index::ZERO && last.term < self.raft.term();
        let needs_votes = has_old_log && self.elected_alone == Some(self.raft.term());
        if needs_votes {
            self.raft.resign(self.now);
        }
        // A call times out after half the minimum election timeout, so that the leader can repeat a
        // lost call before the follower starts an election.
        let timeout = self.settings.min_election_timeout / 2;
        self.outgoing.push(OutgoingCalls::new(id_of(&name), name, timeout));
        let voters = self.outgoing.iter().map(|calls| calls.id).chain([self.raft.id()]);
        let membership = Membership::of(voters);
        self.step_core(CoreInput::SetMembership { membership: Box::new(membership) });
        // The peers may be empty, and must not elect one of themselves first. But the campaign
        // waits for further joins, or a minority could elect this node. A campaign that has begun
        // would not ask the new peer.
        let is_campaigning =
            self.campaign_at.is_some() || self.raft.state() == StateName::Candidate;
        if needs_votes || (has_old_log && is_campaigning) {
            self.campaign_at = Some(self.after_heartbeat_interval());
        }
    }

    fn after_heartbeat_interval(&self) -> Instant {
        self.now.after(self.settings.heartbeat_interval.max(INTERVAL_MIN))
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
        if self.campaign_at.take_if(|at| *at <= now).is_some() {
            self.raft.campaign(now);
        }
        self.step_core(CoreInput::Timeout);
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
}

/// The core's settings, with the extensions that 2014 peers do not understand disabled.
fn config(own_id: NodeId, settings: &Settings) -> Config {
    let configured_min = settings.min_election_timeout;
    let configured_max = settings.max_election_timeout;
    let in_flight_max = settings.calls_at_once.max(1);
    Config {
        heartbeat_interval: settings.heartbeat_interval.max(INTERVAL_MIN),
        min_election_timeout: configured_min.min(configured_max).max(INTERVAL_MIN),
        max_election_timeout: configured_min.max(configured_max).max(INTERVAL_MIN),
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
