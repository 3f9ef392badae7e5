//! A Raft core with its disk and state machine, and the invariants of its outputs.

use std::collections::{BTreeSet, VecDeque};

use skiff_core::{
    Append, AppendOutcome, Apply, Config, Entry, Fatal, Fault, HardState, Index, Input, Instant,
    LoadError, LoadId, LogTime, Membership, Message, NodeId, Options, Output, Payload, Position,
    Raft, Term, Token, Write,
};

use super::store::Store;
use crate::{messages, source::Source, trace::trace};

const LOCAL: NodeId = NodeId(1);
/// The output limit per step, before the allowance for pending requests and log entries.
const OUTPUTS_MAX: usize = 1_000;

#[derive(Debug)]
pub(crate) struct Harness {
    raft: Raft,
    config: Config,
    now: Instant,
    store: Store,
    /// The membership at the log's base.
    base_members: Membership,
    pending: Option<Write>,
    loads: VecDeque<(LoadId, Index, Index, usize)>,
    /// Entries delivered to the state machine but not yet applied.
    applying: VecDeque<Entry>,
    delivered: Index,
    applied: Index,
    /// Whether the state machine keeps its state across a crash.
    is_durable: bool,
    last_token: u64,
    waiting: BTreeSet<Token>,
    cancelled: BTreeSet<Token>,
    stopped: Option<Fatal>,
}

impl Harness {
    /// Starts a node with the settings, membership and log that the first input bytes choose.
    pub(crate) fn start(source: &mut Source<'_>) -> Self {
        let config = config(source);
        let base_members = base_members(source);
        let store = log(source);
        let now = Instant(0);
        let applied = store.base.index;
        let recovered = store.recovered(base_members.clone(), applied);
        let raft = Raft::new(now, config.clone(), recovered)
            .unwrap_or_else(|error| panic!("a valid log does not start: {error}"));
        let mut node = Self {
            raft,
            config,
            now,
            store,
            base_members,
            pending: None,
            loads: VecDeque::new(),
            applying: VecDeque::new(),
            delivered: applied,
            applied,
            is_durable: source.flag(),
            last_token: 0,
            waiting: BTreeSet::new(),
            cancelled: BTreeSet::new(),
            stopped: None,
        };
        node.drain();
        node
    }

    pub(crate) const fn raft(&self) -> &Raft {
        &self.raft
    }

    pub(crate) const fn is_stopped(&self) -> bool {
        self.stopped.is_some()
    }

    pub(crate) fn step(&mut self, input: Input) {
        trace(&input);
        self.raft.step(self.now, input);
        self.drain();
        assert_eq!(self.raft.check_invariants(), Ok(()));
    }

    /// Polls and handles all outputs.
    fn drain(&mut self) {
        let limit = OUTPUTS_MAX + 4 * self.waiting.len() + 2 * self.store.entries.len();
        for count in 0.. {
            assert!(count < limit, "more than {limit} outputs at once");
            let Some(output) = self.raft.poll() else { return };
            assert!(self.stopped.is_none(), "output after stopping: {output:?}");
            self.handle(output);
        }
    }

    fn handle(&mut self, output: Output) {
        match output {
            Output::Persist(write) => {
                assert!(self.pending.is_none(), "two writes at once");
                self.store.check(&write, self.delivered);
                self.pending = Some(write);
            }
            Output::Load { load, from, to, bytes_max } => {
                assert!(from < to && bytes_max > 0, "an empty load from {from} to {to}");
                assert!(from > self.store.base.index, "{from} is not in the log");
                self.loads.push_back((load, from, to, bytes_max));
            }
            Output::Apply(apply) => self.deliver(apply),
            Output::ReadReady { token, index } => {
                assert!(index <= self.raft.committed(), "an uncommitted read index");
                self.answer(token);
            }
            Output::Send { to, term, message } => self.check_send(to, term, &message),
            Output::Done { token } | Output::Rejected { token, .. } => self.answer(token),
            // Snapshots are never delivered.
            Output::Event(_) | Output::SendSnapshot { .. } => {}
            Output::RestoreSnapshot { position } => panic!("unexpected snapshot at {position}"),
            Output::Stop(Fatal::Broken(reason)) => panic!("broken: {reason}"),
            Output::Stop(fatal) => self.stopped = Some(fatal),
        }
    }

    fn answer(&mut self, token: Token) {
        let waited = self.waiting.remove(&token) || self.cancelled.remove(&token);
        assert!(waited, "{token} is not a pending request");
    }

    /// Checks that entries to apply are durable, committed, contiguous and in order.
    fn deliver(&mut self, Apply { entries, tokens }: Apply) {
        assert!(!entries.is_empty(), "nothing is applied");
        let first = self.delivered.next();
        for entry in entries {
            assert_eq!(entry.index, self.delivered.next(), "an entry is skipped or repeated");
            assert_eq!(self.store.get(entry.index), Some(&entry), "applied, but not durable");
            assert!(entry.index <= self.raft.committed(), "applied, but not committed");
            self.delivered = entry.index;
            self.applying.push_back(entry);
        }
        let mut after = first.prev();
        for (index, token) in tokens {
            assert!(
                index > after && index <= self.delivered,
                "an answer for {index} is out of order"
            );
            let entry = self.store.get(index).map(|entry| &entry.payload);
            assert!(matches!(entry, Some(Payload::Command(_))), "an answer to no command");
            after = index;
            self.answer(token);
        }
    }

    /// Checks that an outgoing message is consistent with the durable state.
    fn check_send(&self, to: NodeId, term: Term, message: &Message) {
        let hard = self.store.hard;
        assert_ne!(to, LOCAL, "a message to itself");
        assert!(term <= hard.term, "in term {term}, durable is {}", hard.term);
        let voted = |node| hard == HardState { term, vote: Some(node) };
        match message {
            Message::VoteReply { granted: true } => assert!(voted(to), "a vote not durable"),
            Message::Vote { .. } => assert!(voted(LOCAL), "campaigns without its own vote"),
            Message::Append(append) => self.check_append(append, voted(LOCAL)),
            Message::AppendReply(reply) => {
                if let AppendOutcome::Matched(index) = reply.outcome {
                    assert!(index <= self.store.last().index, "{index} is not durable");
                }
            }
            Message::ReadIndexReply { index: Some(index), .. } => {
                assert!(*index <= self.raft.committed(), "an uncommitted read index");
            }
            _ => {}
        }
    }

    fn check_append(&self, append: &Append, voted: bool) {
        assert!(voted, "leads without its own vote");
        assert!(append.commit <= self.raft.committed(), "the commit index sent is too high");
        let mut before = append.prev;
        for entry in &append.entries {
            assert_eq!(entry.index, before.index.next(), "entries with a gap");
            assert!(entry.term >= before.term, "the term decreases");
            assert_eq!(self.raft.term_at(entry.index), Some(entry.term), "not in the log");
            before = entry.position();
        }
    }

    /// Advances to the next deadline and checks that it does not stay expired.
    pub(crate) fn fire_deadline(&mut self) {
        for _ in 0..8 {
            let Some(deadline) = self.raft.deadline() else { return };
            let early = deadline > self.now;
            self.now = self.now.max(deadline);
            self.step(Input::Timeout);
            if early {
                return;
            }
        }
        assert!(self.raft.deadline().is_none_or(|at| at > self.now), "the deadline stays expired");
    }

    pub(crate) fn advance(&mut self, nanos: u64) {
        self.now = self.now.after(nanos);
        self.step(Input::Timeout);
    }

    pub(crate) fn persist(&mut self) {
        let Some(write) = self.pending.take() else { return };
        let id = write.id;
        self.store.write(write);
        self.step(Input::Persisted { write: id });
    }

    pub(crate) fn reject_write(&mut self) {
        let Some(write) = self.pending.take() else { return };
        self.step(Input::Fault(Fault::WriteRefused { write: write.id }));
    }

    /// Applies the oldest entry queued for the state machine.
    pub(crate) fn apply(&mut self) {
        let Some(entry) = self.applying.pop_front() else { return };
        assert!(entry.index > self.applied, "applied twice");
        self.applied = entry.index;
        self.step(Input::Applied { index: entry.index });
    }

    /// Completes a load with the requested entries, too few, too many, wrong ones, or an error.
    pub(crate) fn load(&mut self, source: &mut Source<'_>) {
        let Some((load, from, to, bytes_max)) = self.loads.pop_front() else { return };
        let mut entries = self.store.read(from, to, bytes_max);
        let result = match source.pick(8) {
            0 => Err(LoadError::Compacted),
            1 => Err(LoadError::Failed),
            2 => Ok(entries.into_iter().take(1).collect()),
            3 => Ok(self.store.read(from.prev(), to, bytes_max)),
            4 => Ok(self.store.read(from, to.next().next(), usize::MAX)),
            5 => {
                entries.iter_mut().for_each(|entry| entry.term = entry.term.next());
                Ok(entries)
            }
            _ if entries.is_empty() => Err(LoadError::Truncated),
            _ => Ok(entries),
        };
        self.step(Input::Loaded { load, result });
    }

    pub(crate) fn request(&mut self, input: impl FnOnce(Token) -> Input) {
        self.last_token += 1;
        let token = Token(self.last_token);
        self.waiting.insert(token);
        self.step(input(token));
    }

    /// Cancels a request. A response that is already in flight may still arrive.
    pub(crate) fn cancel(&mut self, token: Token) {
        if self.waiting.remove(&token) {
            self.cancelled.insert(token);
        }
        self.step(Input::Cancel { token });
    }

    /// Restarts the process from its durable state.
    pub(crate) fn restart(&mut self) {
        self.pending = None;
        self.loads.clear();
        self.applying.clear();
        self.waiting = BTreeSet::new();
        self.cancelled = BTreeSet::new();
        if !self.is_durable {
            self.applied = self.store.base.index;
        }
        self.delivered = self.applied;
        self.config.seed = self.config.seed.wrapping_add(1);
        let recovered = self.store.recovered(self.base_members.clone(), self.applied);
        self.raft = Raft::new(self.now, self.config.clone(), recovered)
            .unwrap_or_else(|error| panic!("cannot restart from durable state: {error}"));
        self.drain();
    }

    /// Stops the node and checks that all pending requests are answered and that it stays idle.
    pub(crate) fn stop(mut self) {
        if self.stopped.is_none() {
            self.step(Input::Fault(Fault::StoreFailed));
        }
        assert!(self.stopped.is_some(), "a failed store stops a node");
        assert!(self.waiting.is_empty(), "without an answer: {:?}", self.waiting);
        self.raft.step(self.now.after(1 << 40), Input::Timeout);
        assert_eq!(self.raft.deadline(), None);
        assert_eq!(self.raft.poll(), None);
    }
}

fn config(source: &mut Source<'_>) -> Config {
    let mut config = Config::new(LOCAL);
    config.check_invariants = true;
    config.seed = u64::from(source.byte());
    let bits = source.byte();
    let has = |bit: u8| bits >> bit & 1 == 0;
    config.options = Options {
        pre_vote: has(0),
        check_quorum: has(1),
        refuse_while_led: has(2),
        noop: has(3),
        fixed_membership: !has(4),
    };
    if !has(5) {
        config.cache_bytes = 80;
        config.append_bytes = 80;
        config.write_bytes = 80;
        config.apply_bytes = 80;
        config.window_messages = 2;
        config.window_bytes = 200;
        config.uncommitted_bytes = 300;
        config.command_bytes = 100;
    }
    config
}

fn base_members(source: &mut Source<'_>) -> Membership {
    match source.byte() {
        voters @ 0..200 => Membership::of((0..=voters % 5).map(|id| NodeId(u128::from(id) + 1))),
        _ => messages::membership(source),
    }
}

/// Generates a short log with non-decreasing terms after an arbitrary base.
fn log(source: &mut Source<'_>) -> Store {
    let base = match source.byte() {
        0..200 => Position::new(1, 1),
        200..220 => Position::ZERO,
        _ => Position::new(source.number().clamp(1, u64::MAX >> 1), (source.number() >> 2).max(1)),
    };
    let mut term = base.term;
    let mut index = base.index;
    let entries = source.list(8, |source| {
        index = index.next();
        term = Term(term.0 + u64::from(source.byte() % 4 == 3));
        Entry { term, index, time: LogTime(index.0), payload: messages::payload(source) }
    });
    let term = Term(term.0 + u64::from(source.byte() % 3));
    let vote = source.flag().then(|| NodeId(u128::from(source.byte() % 5) + 1));
    Store { hard: HardState { term, vote }, base, entries }
}
