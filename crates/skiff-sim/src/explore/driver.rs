//! One step of a node: delivers an event, then executes and checks every output. Writes are the
//! exception: the search decides when they complete.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use bytes::Bytes;
use skiff_replica::{
    Apply, Index, Instant, LogTime, Token,
    core::{
        AppendOutcome, Event as CoreEvent, Fatal, Input, Message, Output, Payload, Raft, StateName,
        Write,
    },
};

use super::{
    bounds::UNLIMITED,
    disk::Disk,
    member::{ELECTION_TIMEOUT_MAX, ELECTION_TIMEOUT_MIN, Invariant, Member, RNG_SEED, Setup},
    message::Envelope,
    node::{Node, id, node},
    step::{Event, WriteSpeed},
};

/// The number of outputs after one event at which a node is considered to loop forever.
const OUTPUTS_MAX: usize = 1_000;

/// The result of an event.
#[derive(Clone, Debug)]
pub(super) enum Outcome {
    /// The event cannot occur here, or has no effect.
    Unchanged,
    Violated(Invariant),
    /// The node's new state and the messages that it sent.
    Changed(Arc<Member>, Arc<[Arc<Envelope>]>),
}

impl Member {
    /// Delivers an event to the node and processes all of its outputs.
    pub(super) fn transition(
        &self,
        setup: &Setup,
        me: Node,
        event: &Event<'_>,
        speed: WriteSpeed,
    ) -> Outcome {
        match catch_unwind(AssertUnwindSafe(|| Driver::transition(self, setup, me, event, speed))) {
            Ok(Ok(Some((member, sent)))) => self.outcome(me, member, sent),
            Ok(Ok(None)) => Outcome::Unchanged,
            Ok(Err(violated)) => Outcome::Violated(violated),
            Err(_) => Outcome::Violated("a node does not panic".into()),
        }
    }

    fn outcome(&self, me: Node, mut to: Self, sent: Vec<Arc<Envelope>>) -> Outcome {
        to.fingerprints = to.fingerprint(me);
        if to.fingerprints == self.fingerprints && sent.is_empty() {
            return Outcome::Unchanged;
        }
        Outcome::Changed(Arc::new(to), sent.into())
    }
}

struct Driver<'a> {
    setup: &'a Setup,
    me: Node,
    raft: Raft,
    disk: Disk,
    writing: Option<Write>,
    now: Instant,
    sent: Vec<Arc<Envelope>>,
    /// Whether the core reported a slow disk.
    slow: bool,
}

/// Returns `invariant` as an error unless `holds` is `true`.
fn ensure(holds: bool, invariant: &str) -> Result<(), Invariant> {
    if holds { Ok(()) } else { Err(invariant.into()) }
}

/// The node's state after the step and the messages it sent. `None` if the event cannot occur.
type Transition = Option<(Member, Vec<Arc<Envelope>>)>;

impl<'a> Driver<'a> {
    /// Runs one step on a copy of `member`.
    fn transition(
        member: &Member,
        setup: &'a Setup,
        me: Node,
        event: &Event<'_>,
        speed: WriteSpeed,
    ) -> Result<Transition, Invariant> {
        let mut driver = Driver {
            setup,
            me,
            raft: member.raft.clone(),
            disk: member.disk.clone(),
            writing: member.writing.clone(),
            now: member.now,
            sent: Vec::new(),
            slow: false,
        };
        // The RNG's state is not part of the fingerprint, so it must not affect the outcome.
        driver.raft.seed_rng(RNG_SEED);
        if !driver.deliver_event(event)? {
            return Ok(None);
        }
        driver.drain()?;
        // A write that was in flight before this step already counts as slow.
        let is_new_write = driver.writing.as_ref().map(|write| write.id)
            != member.writing.as_ref().map(|write| write.id);
        match speed {
            WriteSpeed::Immediate if is_new_write => while driver.persist()? {},
            WriteSpeed::Slow if !is_new_write && setup.bounds.max_slow_writes != UNLIMITED => {
                // Without a new write, this step equals the immediate one and only wastes budget.
                return Ok(None);
            }
            WriteSpeed::Immediate | WriteSpeed::Slow => {}
        }
        driver.check_commit_term(&member.raft)?;
        let Driver { raft, disk, writing, now, sent, .. } = driver;
        Ok(Some((Member { raft, disk, writing, now, fingerprints: member.fingerprints }, sent)))
    }

    /// Delivers the event. Returns `false` if it cannot occur.
    fn deliver_event(&mut self, event: &Event<'_>) -> Result<bool, Invariant> {
        match event {
            Event::Message(Envelope { from, term, message, .. }) => {
                let term = *term;
                let message = message.clone();
                self.step(Input::Message { from: id(*from), term, message });
            }
            Event::ElectionTimeout => return self.election_timeout(),
            Event::Heartbeat => {
                self.now = self.now.after(ELECTION_TIMEOUT_MIN);
                self.step(Input::Timeout);
            }
            Event::QuorumTimeout => {
                self.now = self.now.after(2 * ELECTION_TIMEOUT_MAX);
                self.step(Input::Timeout);
                return Ok(!self.raft.is_leader());
            }
            Event::MinElectionTimeout => {
                self.now = self.now.after(ELECTION_TIMEOUT_MIN);
                // The input has no effect. It only passes the new time to the core.
                self.step(Input::Applied { index: Index::ZERO });
            }
            Event::Propose => {
                let token = Token::ZERO;
                let time = LogTime::ZERO;
                let payload = Payload::Command(Bytes::new());
                self.step(Input::Propose { token, payload, time });
            }
            // The core returns the token with the read, so the token carries the index to check.
            Event::Read { floor } => self.step(Input::Read { token: Token(floor.0) }),
            Event::Persisted => return self.persist(),
            Event::Crash { kept } => {
                if let Some(write) = self.writing.take_if(|_| *kept) {
                    self.disk.write(&write)?;
                }
                if self.setup.bounds.disks_forget {
                    self.disk = Disk::default();
                }
                self.writing = None;
                self.now = Instant(0);
                self.raft = self.setup.start(self.me, &self.disk)?;
            }
            Event::Disconnect(node) => self.step(Input::Unreachable { node: id(*node) }),
        }
        Ok(true)
    }

    fn step(&mut self, input: Input) {
        self.raft.step(self.now, input);
    }

    /// Completes the write in flight. Returns `false` if there was none.
    fn persist(&mut self) -> Result<bool, Invariant> {
        let Some(write) = self.writing.take() else { return Ok(false) };
        self.disk.write(&write)?;
        self.step(Input::Persisted { write: write.id });
        self.drain()?;
        Ok(true)
    }

    /// Fires the election timer. The slow-disk timer may fire first.
    fn election_timeout(&mut self) -> Result<bool, Invariant> {
        loop {
            let Some(at) = self.raft.deadline() else { return Ok(true) };
            self.now = self.now.max(at);
            self.step(Input::Timeout);
            self.drain()?;
            if !std::mem::take(&mut self.slow) {
                return Ok(true);
            }
        }
    }

    /// Performs outputs until the core has none left.
    fn drain(&mut self) -> Result<(), Invariant> {
        for _ in 0..OUTPUTS_MAX {
            let Some(output) = self.raft.poll() else { return Ok(()) };
            self.perform(output)?;
        }
        Err("a step produces a bounded number of outputs".into())
    }

    /// Checks one output of the core, and performs it. A write stays in flight.
    fn perform(&mut self, output: Output) -> Result<(), Invariant> {
        match output {
            Output::Persist(write) => {
                ensure(self.writing.is_none(), "at most one write is in flight")?;
                self.writing = Some(write);
            }
            Output::Load { load, from, to, .. } => {
                let result = self.disk.read(from, to);
                self.step(Input::Loaded { load, result });
            }
            Output::Apply(apply) => return self.apply(&apply),
            Output::Send { to, term, message } => {
                let envelope = Envelope::new(self.me, node(to), term, message);
                self.check_message(&envelope)?;
                self.sent.push(Arc::new(envelope));
            }
            Output::Event(CoreEvent::SlowDisk { .. }) => self.slow = true,
            Output::ReadReady { token, index } => ensure(
                index.0 >= token.0,
                "a read sees every entry committed before it was requested",
            )?,
            Output::RestoreSnapshot { .. } | Output::SendSnapshot { .. } => {
                return Err("no snapshot is needed, since the log is never compacted".into());
            }
            Output::Event(_) | Output::Done { .. } | Output::Rejected { .. } => {}
            Output::Stop(Fatal::Broken(invariant)) => return Err(invariant.into()),
            Output::Stop(fatal) => {
                return Err(format!("a node does not stop with a fatal error: {fatal}"));
            }
        }
        Ok(())
    }

    /// Entries are applied once, in order, when they are committed and on disk.
    fn apply(&mut self, apply: &Apply) -> Result<(), Invariant> {
        for entry in &apply.entries {
            let index = entry.index;
            ensure(index <= self.raft.committed(), "only committed entries are applied")?;
            ensure(
                self.disk.term_at(index) == Some(entry.term),
                "only durable entries are applied",
            )?;
        }
        if let Some(last) = apply.entries.last() {
            self.step(Input::Applied { index: last.index });
        }
        Ok(())
    }

    /// Checks that the state a message depends on is durable before the message is sent.
    fn check_message(&self, envelope: &Envelope) -> Result<(), Invariant> {
        let hard = self.disk.hard;
        ensure(hard.term == envelope.term, "a term is durable before a message is sent in it")?;
        match &envelope.message {
            Message::Vote { .. } => ensure(
                hard.vote == Some(id(self.me)),
                "a candidate's own vote is durable before it requests votes",
            ),
            Message::VoteReply { granted: true } => {
                ensure(hard.vote == Some(id(envelope.to)), "a vote is durable before it is granted")
            }
            Message::AppendReply(reply) => match reply.outcome {
                AppendOutcome::Matched(matched) => ensure(
                    (1..=matched.0).map(Index).all(|at| {
                        self.raft.term_at(at).is_some()
                            && self.disk.term_at(at) == self.raft.term_at(at)
                    }),
                    "entries are durable before they are acknowledged",
                ),
                AppendOutcome::Mismatch { .. } => Ok(()),
            },
            _ => Ok(()),
        }
    }

    /// Checks that a leader advances its commit index only to an entry of its own term.
    fn check_commit_term(&self, before: &Raft) -> Result<(), Invariant> {
        let committed = self.raft.committed();
        ensure(
            self.raft.state() != StateName::Leader
                || committed <= before.committed()
                || self.raft.term_at(committed) == Some(self.raft.term()),
            "a leader advances its commit index only to an entry of its own term",
        )
    }
}
