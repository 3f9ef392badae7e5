//! Clients and operators: they send requests, await responses, and retry when it is safe.
//!
//! A client runs beside a node and calls its replica directly, so only forwarded requests cross the
//! network. Each request that is sent, except a membership change, is an *attempt*, whose `Purpose`
//! decides how its response is checked. The workload's commands and linearizable reads also enter
//! the *history*, which is checked for linearizability at the end of the run.

mod attempts;
mod backup;
mod changes;
mod commands;
mod history;
mod in_doubt;
mod reads;
mod responses;
mod restore;
mod session;

use bytes::Bytes;
use skiff_replica::{CommandError, Input, LocalRequest, Token, core::CommitStatus};

pub(crate) use self::attempts::State;
use self::{
    attempts::{Attempt, Attempts, Purpose, WorkloadCall},
    backup::Backup,
    changes::{Change, Changes},
    commands::Commands,
    history::History,
    in_doubt::InDoubt,
    session::{Next, Session, SessionRequest},
};
use super::{
    cluster::Cluster,
    context::{Context, Step},
    driver::Driver,
    queue::{ClientEvent, PlannedTry, ProcessEvent},
};
use crate::{
    plan::{self, ClientCall, SECOND, SimPlan, Successor},
    random::{mix, pick},
    registers::command_seed,
};

/// The timeout of a membership change, a snapshot request and a request for a backup's chunk.
pub(crate) const ADMIN_TIMEOUT: u64 = 2 * SECOND;

/// The number of a request's attempt; `None` if the node is down.
pub(crate) type Sent = Step<Option<usize>>;

pub(crate) struct Clients {
    attempts: Attempts,
    /// By node.
    commands: Vec<Commands>,
    sessions: Vec<Session>,
    backups: Vec<Backup>,
    changes: Changes,
    in_doubt: InDoubt,
    history: History,
    /// The node that all clients take for the leader, from the latest success or rejection.
    presumed_leader: usize,
}

impl Clients {
    pub(crate) fn new(plan: &SimPlan) -> Self {
        Self {
            attempts: Attempts::new(plan.node_count()),
            commands: (0..plan.node_count()).map(|_| Commands::default()).collect(),
            sessions: (0..plan.sessions.len()).map(Session::new).collect(),
            backups: Vec::new(),
            changes: Changes::default(),
            in_doubt: InDoubt::default(),
            history: History::default(),
            presumed_leader: 0,
        }
    }

    pub(crate) fn attempt(&self, number: usize) -> &Attempt {
        &self.attempts.all()[number]
    }

    pub(crate) fn handle(
        &mut self,
        cluster: &mut Cluster<'_>,
        node: usize,
        event: ClientEvent,
    ) -> Step {
        let (node, planned) = match event {
            ClientEvent::Call(number) => {
                (self.choose_node(cluster, number), PlannedTry { number, tries: 0 })
            }
            ClientEvent::Retry(planned) => (self.presumed_leader, planned),
            ClientEvent::Session(client) => return self.step_session(cluster, client),
            ClientEvent::QueryStatus(id) => return self.query_status(cluster, node, id).map(drop),
            ClientEvent::Backup(number) => return self.continue_backup(cluster, number),
        };
        self.call(cluster, node, cluster.cx.plan.calls[planned.number], Some(planned)).map(drop)
    }

    /// Sends a request that is not part of the history.
    pub(crate) fn request(
        &mut self,
        cluster: &mut Cluster<'_>,
        node: usize,
        call: LocalRequest,
    ) -> Sent {
        self.send(cluster, node, call, SECOND, Purpose::Other)
    }

    pub(crate) fn transfer(
        &mut self,
        cluster: &mut Cluster<'_>,
        node: usize,
        to: Successor,
    ) -> Sent {
        let (call, purpose) = changes::transfer(cluster, node, to);
        self.send(cluster, node, call, SECOND, purpose)
    }

    pub(crate) fn snapshot(&mut self, cluster: &mut Cluster<'_>, node: usize) -> Sent {
        let floor = cluster.nodes[node].applied().unwrap_or_default();
        self.send(cluster, node, LocalRequest::Snapshot, ADMIN_TIMEOUT, Purpose::Snapshot { floor })
    }

    pub(crate) fn back_up(&mut self, cluster: &mut Cluster<'_>, node: usize, chunk: u32) -> Step {
        self.backups.push(Backup::new(cluster, self.backups.len(), node, chunk));
        self.continue_backup(cluster, self.backups.len() - 1)
    }

    /// Requests a membership change. `Changes` tracks it instead of an attempt.
    pub(crate) fn change(
        &mut self,
        cluster: &mut Cluster<'_>,
        node: usize,
        request: LocalRequest,
    ) -> Step {
        if !cluster.nodes[node].is_running() {
            return Ok(());
        }
        let token = self.attempts.new_token(node, None);
        self.changes.requested(node, token, Change::of(cluster, &request));
        self.deliver(cluster, node, token, request, ADMIN_TIMEOUT)
    }

    /// Requests a graceful shutdown, and a restart `down` after it.
    pub(crate) fn shut_down(&mut self, cluster: &mut Cluster<'_>, node: usize, down: u64) -> Step {
        if !cluster.nodes[node].begin_shutdown(&mut cluster.cx, down) {
            return Ok(());
        }
        Driver::new(cluster, self, node).deliver(ProcessEvent::Input(Box::new(Input::Leave)))
    }

    /// Checks that any of `nodes` knows the commit status of each in-doubt command. Call it once a
    /// stable leader has long since committed an entry.
    pub(crate) fn resolve_in_doubt(&mut self, cluster: &mut Cluster<'_>, nodes: &[usize]) -> Step {
        for number in 0..self.in_doubt.settled(cluster.cx.now()) {
            let node = pick(&mut cluster.cx.random.client, nodes);
            let Some(attempt) = self.query_status(cluster, node, number)? else { continue };
            let at = self.in_doubt.position(number).place();
            let status = cluster.raft(node).map(|raft| raft.commit_status(at));
            let has_response = self.attempt(attempt).state == State::Succeeded;
            let is_known = has_response && status != Some(CommitStatus::Undecided);
            cluster.cx.require("fates", is_known, || {
                format!("n{node} does not know the commit status of the command at {at}")
            })?;
        }
        Ok(())
    }

    /// Checks that no request is overdue and every commit status was true. Completes the history.
    pub(crate) fn finish(&mut self, cluster: &mut Cluster<'_>) -> Step {
        let pending = self.attempts.all().iter().filter(|it| it.state == State::Waiting);
        for attempt in pending.cloned().collect::<Vec<_>>() {
            // A paused process cannot respond. In any case a command may still take effect, so it
            // enters the history with an unknown outcome.
            let is_paused = cluster.nodes[attempt.node].inbox.is_paused();
            cluster.cx.require("answers", is_paused || !attempt.is_overdue(cluster), || {
                format!("a request to n{} got no response by its deadline", attempt.node)
            })?;
            self.record(&cluster.cx, &attempt, None, None);
        }
        let cx = &mut cluster.cx;
        self.in_doubt.check(cx)?;
        for session in &mut self.sessions {
            session.finish_command(cx, &self.attempts, &mut self.history);
        }
        cx.reached.retries_answered += cx.checkers.sessions.retries_answered;
        cx.reached.sessions_full += cx.checkers.sessions.full;
        Ok(())
    }

    pub(crate) fn check_changes(&self, cx: &Context<'_>) -> Step {
        self.changes.check(cx)
    }

    pub(crate) fn check_history(&mut self, cx: &Context<'_>) -> Step {
        self.history.check(cx)
    }

    /// The presumed leader or a random node.
    fn choose_node(&self, cluster: &mut Cluster<'_>, call: usize) -> usize {
        let nodes = cluster.all();
        let plan = cluster.cx.plan;
        let random = &mut cluster.cx.random.client;
        let ClientCall { at, request, .. } = plan.calls[call];
        if request == plan::Request::OrderedCommand && plan.knobs.forward {
            // A pipelining client stays with one node for a while.
            return fastrand::Rng::with_seed(mix(plan.seed ^ (at / SECOND))).usize(nodes);
        }
        let any = random.usize(nodes);
        if random.u32(0..5) < 3 { self.presumed_leader } else { any }
    }

    /// After a failure at `node`, follows the error's leader hint or tries the next node.
    fn redirect(&mut self, node: usize, error: Option<&CommandError>) {
        // A node's name is `n` followed by its number.
        let hint = error.and_then(|error| error.leader()?.name[1..].parse().ok());
        self.presumed_leader = hint.unwrap_or((node + 1) % self.commands.len());
    }

    /// Sends a command or read of the workload. `retry` is `None` for a probe.
    pub(crate) fn call(
        &mut self,
        cluster: &mut Cluster<'_>,
        node: usize,
        mut call: ClientCall,
        retry: Option<PlannedTry>,
    ) -> Sent {
        if !cluster.nodes[node].is_running() {
            self.redirect(node, None);
            return Ok(None);
        }
        let cx = &mut cluster.cx;
        let mut command = Bytes::new();
        call.seed = command_seed(call.seed, call.kind);
        if !call.is_read() {
            command = cx.workload.command(call.seed);
            cx.checkers.responses.submitted(&command);
        }
        let request = match call.request {
            plan::Request::Command => LocalRequest::Command(command.clone()),
            plan::Request::IndexedCommand => LocalRequest::IndexedCommand(command.clone()),
            plan::Request::OrderedCommand => {
                let previous = self.commands[node].submit_ordered(self.attempts.all().len());
                let is_pipelined = previous.is_some_and(|it| self.attempts.is_waiting(it));
                cx.coverage.ordered_pipelined += u64::from(is_pipelined);
                LocalRequest::OrderedCommand(command.clone())
            }
            _ => LocalRequest::Read(reads::consistency(call, cx.checkers.last_committed().index)),
        };
        let purpose = Purpose::Workload(WorkloadCall { call, command, retry });
        self.send(cluster, node, request, call.timeout, purpose)
    }

    /// Takes a session client's next step, and schedules the one after it.
    fn step_session(&mut self, cluster: &mut Cluster<'_>, client: usize) -> Step {
        // Once one attempt has succeeded, the client cancels the other in half of the cases.
        for attempt in self.sessions[client].redundant_attempts(&cluster.cx) {
            let &Attempt { node, token, .. } = self.attempt(attempt);
            let cx = &mut cluster.cx;
            let cancels = self.attempts.is_waiting(attempt) && !cx.random.client.bool();
            // A paused or busy node may still respond when it resumes.
            if cancels && cluster.nodes[node].inbox.buffer(&mut cx.queue, node).is_none() {
                cx.reached.session_cancels += 1;
                self.attempts.abandon(attempt);
                Driver::new(cluster, self, node).step(Input::Cancel { token })?;
            }
        }
        let Next { request, also_to, delay } =
            self.sessions[client].step(&mut cluster.cx, &self.attempts, &mut self.history);
        for node in [self.presumed_leader].into_iter().chain(also_to) {
            let Some(SessionRequest { call, timeout }) = request.clone() else { break };
            if cluster.nodes[node].is_running() {
                let sent = self.sessions[client].sends(self.attempts.all().len());
                self.send(cluster, node, call, timeout, Purpose::Session(sent))?;
            } else {
                self.redirect(node, None);
            }
        }
        if let Some(delay) = delay {
            cluster.cx.queue.after(delay, 0, ClientEvent::Session(client));
        }
        Ok(())
    }

    /// Requests the next chunk. Backups stop when the fault phase ends.
    fn continue_backup(&mut self, cluster: &mut Cluster<'_>, number: usize) -> Step {
        if cluster.cx.is_fault_phase() {
            let (node, call) = self.backups[number].next_request(cluster);
            let purpose = Purpose::Backup(number);
            if self.send(cluster, node, call, ADMIN_TIMEOUT, purpose)?.is_none() {
                self.backups[number].retry(&mut cluster.cx);
            }
        }
        Ok(())
    }

    fn query_status(&mut self, cluster: &mut Cluster<'_>, node: usize, number: usize) -> Sent {
        let call = LocalRequest::Fate(self.in_doubt.position(number));
        self.send(cluster, node, call, SECOND, Purpose::CommitStatus(number))
    }

    /// Records an attempt and delivers its request, if the node is running.
    fn send(
        &mut self,
        cluster: &mut Cluster<'_>,
        node: usize,
        request: LocalRequest,
        timeout: u64,
        purpose: Purpose,
    ) -> Sent {
        if !cluster.nodes[node].is_running() {
            return Ok(None);
        }
        // The index that a read must see is fixed at its invocation: entries that are committed
        // later are concurrent with the read.
        let read = match request {
            LocalRequest::Read(level) => Some((level, reads::floor(cluster, node, level))),
            _ => None,
        };
        let number = self.attempts.all().len();
        let now = cluster.cx.now();
        let token = self.attempts.open(node, now, now + timeout, purpose, read);
        self.deliver(cluster, node, token, request, timeout).map(|()| Some(number))
    }

    fn deliver(
        &mut self,
        cluster: &mut Cluster<'_>,
        node: usize,
        token: Token,
        request: LocalRequest,
        timeout: u64,
    ) -> Step {
        let workload = cluster.cx.workload;
        let cx = &mut cluster.cx;
        cx.checkers.request_received(node);
        cx.trace(node, || super::trace::request(workload, token, &request));
        // The replica expects the deadline on its own clock.
        let deadline = cluster.nodes[node].now(cx).after(timeout);
        Driver::new(cluster, self, node).deliver(ProcessEvent::request(token, request, deadline))
    }
}
