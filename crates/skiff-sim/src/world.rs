//! The simulated world: an event queue, nodes, a network, clients, and checkers that run at every
//! step. It is single-threaded and uses virtual time, so a plan always produces the same run.

mod churn;
mod claims;
mod clients;
mod clock;
mod copies;
mod corruption;
mod faults;
mod handing;
mod healing;
mod jobs;
mod leases;
mod lost;
mod machines;
mod network;
mod news;
mod node;
mod orders;
mod outsiders;
mod placement;
mod process;
mod queue;
mod reads;
mod recoverable;
mod reference;
mod restoring;
mod says;
mod sessions;
mod snapshots;
mod stalls;
mod steady;
mod supply;
mod synced;
mod timers;
mod watch;

use skiff_replica::{
    Input, InstanceId, Policy, SessionId,
    core::Raft,
    transport::{Body, Signal, wire},
};

pub(crate) use self::churn::REPLACE_TIMEOUT;
pub(crate) use self::healing::{is_reordered, is_same_content};
pub(crate) use self::{
    clients::Attempt,
    watch::{Counted, Struck, Watch},
};
use self::{
    clock::Clock,
    copies::Copying,
    healing::Healing,
    network::Network,
    node::Node,
    orders::Doubt,
    placement::Demotion,
    queue::{Event, Item, Queue},
    reference::Reference,
    sessions::SessionClient,
};
use crate::{
    checker::{Judges, transfers},
    coverage::Coverage,
    erased::AnyWorkload,
    failure::Failure,
    hash,
    plan::{NodeSettings, SimPlan},
    random::Streams,
    reached::Reached,
    workload::Operation,
};

/// Receives each line of a run's trace.
pub(crate) type Tracer<'t> = &'t mut dyn FnMut(&str);

pub(crate) struct World<'w, 't> {
    plan: &'w SimPlan,
    /// The part of the policy that all nodes share.
    policy: Policy,
    settings: Vec<NodeSettings>,
    /// The rates of the slowest and the fastest clock, in millionths.
    clock_rates: (u64, u64),
    /// The sum of all clock jumps.
    leaped: u64,
    workload: &'w dyn AnyWorkload,
    tracer: Option<Tracer<'t>>,
    now: u64,
    queue: Queue,
    nodes: Vec<Node>,
    network: Network,
    random: Streams,
    judges: Judges,
    pub(crate) reached: Reached,
    coverage: Coverage,
    pub(crate) hash: hash::Running,
    pub(crate) events: u64,
    attempts: Vec<Attempt>,
    /// Commands with an unknown outcome, and their log positions.
    doubts: Vec<Doubt>,
    /// Demotions that succeeded.
    demotions: Vec<Demotion>,
    /// Backups started by operators.
    copies: Vec<Copying>,
    /// The reference state machine.
    reference: Reference,
    pub(crate) history: Vec<Operation>,
    /// The commands of the history.
    remembered: Vec<bytes::Bytes>,
    /// The clients with sessions.
    sessions: Vec<SessionClient>,
    /// The history index, session ID and sequence number of each session command.
    session_places: Vec<(usize, SessionId, u64)>,
    /// The clients' latest leader hint.
    believed_leader: usize,
    /// The active partitions, by the fault that caused them.
    cuts: Vec<(usize, Vec<(usize, usize)>)>,
    /// Whether the fault phase has ended.
    calm: bool,
    healing: Healing,
    finished: bool,
    /// Tracks each node's jobs and disk operations for crash-point testing.
    pub(crate) watch: Option<Watch>,
}

type Step = Result<(), Failure>;

impl<'w, 't> World<'w, 't> {
    pub(crate) fn new(
        plan: &'w SimPlan,
        workload: &'w dyn AnyWorkload,
        tracer: Option<Tracer<'t>>,
    ) -> Self {
        let clocks = plan.knobs.clocks.iter().map(|knobs| Clock::new(knobs.offset, knobs.drift));
        let nodes: Vec<_> = clocks.take(plan.nodes).map(Node::new).collect();
        Self {
            plan,
            policy: plan.node_settings(0).policy,
            settings: (0..nodes.len()).map(|node| plan.node_settings(node)).collect(),
            clock_rates: plan.clock_rates(),
            leaped: 0,
            workload,
            tracer,
            now: 0,
            queue: Queue::default(),
            network: Network::new(nodes.len()),
            random: Streams::new(plan.seed),
            judges: Judges::new(nodes.len()),
            nodes,
            reached: Reached::default(),
            coverage: Coverage::default(),
            hash: hash::Running::default(),
            events: 0,
            attempts: Vec::new(),
            doubts: Vec::new(),
            demotions: Vec::new(),
            copies: Vec::new(),
            reference: Reference::default(),
            history: Vec::new(),
            remembered: Vec::new(),
            sessions: vec![SessionClient::default(); plan.sessions.len()],
            session_places: Vec::new(),
            believed_leader: 0,
            cuts: Vec::new(),
            calm: false,
            healing: Healing::default(),
            finished: false,
            watch: None,
        }
    }

    /// Runs to the end.
    pub(crate) fn run(&mut self) -> Step {
        self.schedule();
        while !self.finished {
            let Some(item) = self.queue.pop() else {
                return Err(self.failure(
                    "liveness",
                    "no events remain, but the run has not finished".to_owned(),
                ));
            };
            self.now = self.now.max(item.at);
            self.events += 1;
            self.judges.event(self.now, self.queue.len())?;
            self.handle_event(item)?;
        }
        self.end()
    }

    pub(crate) const fn simulated(&self) -> u64 {
        self.now
    }

    pub(crate) fn coverage(&self) -> Coverage {
        let relaxed_seeds = u64::from(self.judges.lenient);
        let timers_fired = self.judges.timers.fired;
        Coverage { strict_seeds: 1 - relaxed_seeds, relaxed_seeds, timers_fired, ..self.coverage }
    }

    pub(crate) fn failure(&self, judge: &str, text: String) -> Failure {
        Failure { judge: judge.to_owned(), text, at: self.now }
    }

    fn schedule(&mut self) {
        for node in 0..self.nodes.len() {
            let at = self.random.process.u64(0..500 * crate::plan::MS);
            self.queue.push(at, node, 0, Event::Start);
        }
        for (number, call) in self.plan.calls.iter().enumerate() {
            self.queue.push(call.at, 0, 0, Event::Call(number));
        }
        for (client, session) in self.plan.sessions.iter().enumerate() {
            self.queue.push(session.at, 0, 0, Event::SessionTurn(client));
        }
        for (number, (at, _)) in self.plan.actions.iter().enumerate() {
            self.queue.push(*at, 0, 0, Event::Fault(number));
        }
        self.queue.push(self.plan.nanos, 0, 0, Event::Heal);
    }

    fn handle_event(&mut self, item: Item) -> Step {
        self.hash.number(item.at);
        self.hash.number(item.node as u64);
        match item.event {
            Event::Call(number) => self.call(number),
            Event::AskAfterwards(number) => self.query_commit_status(item.node, number).map(drop),
            Event::CallAgain(number, tries) => self.retry_request(number, tries),
            Event::SessionTurn(client) => self.step_session(client),
            Event::CopyOn(number) => self.request_next_chunk(number),
            Event::Fault(number) => self.fault(number),
            Event::Mend(number) => {
                self.mend(number, item.node);
                Ok(())
            }
            Event::Heal => self.heal(),
            Event::Probe => self.probe(),
            Event::Start => self.start(item.node),
            Event::Comeback => self.restart_removed(item.node),
            Event::Resume => self.resume(item.node),
            event => {
                let node = &self.nodes[item.node];
                if node.process.is_none() || (item.run != 0 && item.run != node.run) {
                    return Ok(());
                }
                if matches!(event, Event::RecordSynced) {
                    self.record_synced(item.node);
                    return Ok(());
                }
                if matches!(event, Event::Turn) {
                    return self.turn(item.node);
                }
                self.deliver(item.node, event)
            }
        }
    }

    /// Hands an event to a process, now or when it is no longer paused or busy.
    fn deliver(&mut self, node: usize, event: Event) -> Step {
        if let Some(waiting) = self.inbox(node) {
            waiting.push(event);
            return Ok(());
        }
        self.take(node, event)?;
        self.drain(node)
    }

    fn raft_of(&self, node: usize) -> Option<&Raft> {
        self.nodes[node].process.as_ref()?.replica.raft()
    }

    /// Translates an event into a replica input and steps the replica.
    fn take(&mut self, node: usize, event: Event) -> Step {
        match event {
            Event::Wake => self.wake(node),
            Event::Join(peer) => self.step(node, Input::Join { address: self.address(peer) }),
            Event::Bootstrap => self.step(node, Input::Bootstrap),
            Event::CloseList => self.step(node, Input::CloseList),
            Event::Asked(input) => self.step(node, *input),
            Event::Submitted { token, command, deadline } => {
                let now = self.nodes[node].clock.shows(self.now);
                if let Some(process) = &mut self.nodes[node].process {
                    process.replica.submit(now, token, command, deadline);
                }
            }
            Event::Requested { token, ask, deadline } => {
                let now = self.nodes[node].clock.shows(self.now);
                if let Some(process) = &mut self.nodes[node].process {
                    process.replica.ask(now, token, *ask, deadline);
                }
            }
            Event::Dial(link) => self.dial(node, link),
            Event::Up { connection, link } => {
                if self.network.stands(connection) {
                    self.step(node, Input::Signal { link, signal: Signal::Up });
                }
            }
            Event::Down { link } => {
                let signal = Signal::Down("the connection broke".to_owned());
                self.step(node, Input::Signal { link, signal });
                self.redial(node, link);
            }
            Event::Arrive { connection, link, bytes } => {
                return self.arrive(node, connection, link, bytes);
            }
            Event::DiskDone => return self.disk_done(node),
            Event::SnapshotDone => return self.snapshot_done(node),
            Event::PieceRead(transfer, offset) => self.chunk_read(node, transfer, offset),
            Event::MachineDone => return self.machine_done(node),
            Event::Loaded(load) => return self.loaded(node, load),
            Event::LookForRoom => self.poll_free_space(node),
            Event::Start
            | Event::Comeback
            | Event::Turn
            | Event::RecordSynced
            | Event::Resume
            | Event::Call(_)
            | Event::AskAfterwards(_)
            | Event::CallAgain(..)
            | Event::SessionTurn(_)
            | Event::CopyOn(_)
            | Event::Fault(_)
            | Event::Mend(_)
            | Event::Heal
            | Event::Probe => {}
        }
        Ok(())
    }

    fn step(&mut self, node: usize, input: Input) {
        self.note_progress(node, &input);
        let now = self.nodes[node].clock.shows(self.now);
        if let Some(process) = &mut self.nodes[node].process {
            process.replica.step(now, input);
        }
    }

    /// Handles a wake-up, which may be spurious.
    fn wake(&mut self, node: usize) {
        let now = self.nodes[node].clock.shows(self.now);
        self.healing.wakes += u64::from(self.healing.steady.is_some());
        let Some(process) = &mut self.nodes[node].process else { return };
        process.wake_at = process.wake_at.filter(|at| *at > self.now);
        if process.replica.deadline().is_some_and(|at| at <= now) {
            process.replica.step(now, Input::Timeout);
        }
    }

    fn arrive(
        &mut self,
        node: usize,
        connection: u32,
        link: skiff_replica::LinkId,
        bytes: bytes::Bytes,
    ) -> Step {
        let Some((_, from)) = self.network.other(node, link) else { return Ok(()) };
        if !self.network.stands(connection) || self.network.is_cut(from.node, node) {
            self.reached.messages_lost += 1;
            return Ok(());
        }
        self.hash.bytes(&bytes);
        let envelope = wire::decode(bytes)
            .map_err(|error| self.failure("wire", format!("cannot decode an envelope: {error}")))?;
        self.note_arrival(node, from.node, &envelope);
        self.note_received_offer(node, &envelope);
        let may_transfer = matches!(envelope.body, Body::Progress { is_reply: true, .. })
            && self.transfer_target(node).is_none();
        self.step(node, Input::Signal { link, signal: Signal::Received(envelope) });
        self.coverage.stall_transfers +=
            u64::from(may_transfer && self.transfer_target(node).is_some());
        Ok(())
    }

    /// Runs all of a replica's jobs, checks its state, and schedules its next wake-up.
    fn drain(&mut self, node: usize) -> Step {
        let mut count = 0;
        loop {
            let Some(process) = &mut self.nodes[node].process else { return Ok(()) };
            let Some(job) = process.replica.poll() else { break };
            count += 1;
            self.judges.job(count)?;
            self.job(node, job)?;
            self.watch_job(node);
            if self.nodes[node].process.is_some()
                && let Some((_, down)) =
                    self.nodes[node].take_due_crash(|point| point == crate::plan::Point::AfterJob)
            {
                self.end_process(node, true, down);
            }
        }
        self.nodes[node].offers.clear();
        self.look(node)?;
        self.check_stall(node)?;
        self.arm(node);
        let turn = if self.calm { 0 } else { self.plan.knobs.turn_max };
        if turn > 0 {
            self.nodes[node].busy_until = self.now + self.random.process.u64(0..turn);
        }
        Ok(())
    }

    /// The buffer for a node's events, if the node is paused or busy.
    fn inbox(&mut self, node: usize) -> Option<&mut Vec<Event>> {
        let state = &mut self.nodes[node];
        if state.paused.is_none() && state.turn.is_none() && self.now < state.busy_until {
            state.turn = Some(Vec::new());
            self.queue.push(state.busy_until, node, state.run, Event::Turn);
        }
        state.paused.as_mut().or(state.turn.as_mut())
    }

    /// Steps all events buffered while the node was busy and only then polls for jobs, as the real
    /// driver does.
    fn turn(&mut self, node: usize) -> Step {
        let Some(waiting) = self.nodes[node].turn.take() else { return Ok(()) };
        self.reached.turns += u64::from(waiting.len() > 1);
        self.take_all(node, waiting)
    }

    /// Runs the checkers on a node's current state.
    fn look(&mut self, node: usize) -> Step {
        let Some(process) = &self.nodes[node].process else { return Ok(()) };
        let Some(raft) = process.replica.raft() else { return Ok(()) };
        let instance: InstanceId = process.replica.identity().instance.unwrap_or_default();
        let (shown, resumed) = (self.nodes[node].clock.shows(self.now), self.nodes[node].resumed);
        let transfer = raft.transferring().filter(|_| self.now > resumed + transfers::SLACK);
        self.judges.named("transfers", transfers::look(transfer, shown))?;
        self.check_shutdown_deadline(node)?;
        if raft.is_leader() && self.times_commits() {
            self.healing.commit_delay.look(raft, self.now);
        }
        if raft.is_leader() && raft.last().term == raft.term() {
            // No clock has advanced further than this one, over any interval.
            let fastest = Clock::new(self.leaped, self.clock_rates.1.cast_signed() - 1_000_000);
            self.judges.log_times.leads(raft.last(), || fastest.shows(self.now).0);
        }
        let changed = self.judges.look(node, instance, raft)?;
        if raft.is_leader() || changed.newly_committed > 0 {
            self.check_leases()?;
        }
        self.nodes[node].applied =
            (raft.id(), self.applied_before(node).max(process.applier.applied()));
        self.reached.commits += changed.newly_committed;
        if changed.elected {
            self.reached.leaders_elected += 1;
            self.reached.leaders_under_partition += u64::from(self.has_partition());
        }
        if changed.stepped_down {
            self.reached.leaders_replaced += u64::from(!changed.same_term);
            self.reached.quorum_step_downs += u64::from(changed.same_term);
        }
        Ok(())
    }

    fn has_partition(&self) -> bool {
        let nodes = 0..self.nodes.len();
        nodes.clone().any(|one| nodes.clone().any(|other| self.network.is_cut(one, other)))
    }

    /// Schedules a wake-up at the replica's deadline.
    fn arm(&mut self, node: usize) {
        let (clock, run) = (self.nodes[node].clock, self.nodes[node].run);
        let Some(process) = &mut self.nodes[node].process else { return };
        let Some(deadline) = process.replica.deadline() else { return };
        let at = clock.when(deadline).max(self.now);
        if process.wake_at.is_none_or(|armed| at < armed) {
            process.wake_at = Some(at);
            self.queue.push(at, node, run, Event::Wake);
        }
    }

    fn resume(&mut self, node: usize) -> Step {
        let Some(waiting) = self.nodes[node].paused.take() else { return Ok(()) };
        self.nodes[node].resumed = self.now;
        self.take_all(node, waiting)
    }

    fn take_all(&mut self, node: usize, waiting: Vec<Event>) -> Step {
        // Step all other events first, so that no timeout preempts them.
        let (clocks, others): (Vec<_>, Vec<_>) =
            waiting.into_iter().partition(|event| matches!(event, Event::Wake));
        for event in others.into_iter().chain(clocks.into_iter().take(1)) {
            if self.nodes[node].process.is_some() {
                self.take(node, event)?;
            }
        }
        self.drain(node)
    }

    /// Emits a trace line.
    fn trace(&mut self, node: usize, words: impl FnOnce(&Self) -> String) {
        if self.tracer.is_some() {
            let line = format!("{:>12.3} ms  n{node}  {}", millis(self.now), words(self));
            if let Some(tracer) = &mut self.tracer {
                tracer(&line);
            }
        }
    }
}

/// Converts nanoseconds to milliseconds for display.
#[expect(clippy::cast_precision_loss, reason = "for people")]
fn millis(nanos: u64) -> f64 {
    nanos as f64 / 1e6
}
