//! Clients: they send requests, await responses, and retry when it is safe.

use bytes::Bytes;
use skiff_replica::{
    Call, CommandError, Consistency, Index, Input, Outcome, Refused, Token, core::Payload,
    transport::Ask,
};

use super::{Step, World, churn::CHANGE, orders::Order, queue::Event, sessions::InSession};
use crate::{
    failure::{Failure, must},
    plan::{ClientCall, MS, Request, SECOND},
    random::mix,
    workload::Operation,
};

/// Retry limit for a request that was rejected without effect.
const ATTEMPTS_MAX: u32 = 3;
/// How late a response may be, to allow for reading the clock and finishing a job.
const SLACK: u64 = 20 * MS;

/// One attempt at a request.
#[derive(Clone, Debug)]
pub(crate) struct Attempt {
    pub(crate) seed: u64,
    pub(super) read: bool,
    /// The call of the plan; `None` for a probe.
    pub(super) call: Option<usize>,
    pub(super) tries: u32,
    pub(super) node: usize,
    pub(super) invoked: u64,
    pub(super) deadline: u64,
    /// The index that a read must see; otherwise the commit index at the time of the request.
    pub(crate) floor: Index,
    /// The consistency of a read.
    pub(super) consistency: Consistency,
    pub(super) command: Bytes,
    /// The client and command, for a request in a session.
    pub(super) session: Option<InSession>,
    /// The applied index at which the read was served.
    pub(super) read_at: Option<Index>,
    /// The admin request, if this is one.
    pub(super) order: Option<Order>,
    pub(crate) state: Progress,
    /// When the response arrived.
    pub(super) told: u64,
    /// Rejected as busy: earlier requests may remain in flight for a while.
    pub(super) was_busy: bool,
    /// Whether the outcome is unknown.
    pub(super) is_unknown: bool,
}

impl Attempt {
    /// Creates an attempt for a client with a session.
    pub(super) const fn in_session(of: InSession, node: usize, now: u64, patience: u64) -> Self {
        Self {
            seed: 0,
            read: false,
            call: None,
            tries: 0,
            node,
            invoked: now,
            deadline: now + patience,
            floor: Index::ZERO,
            consistency: Consistency::Linearizable,
            command: Bytes::new(),
            session: Some(of),
            read_at: None,
            order: None,
            state: Progress::Waiting,
            told: 0,
            was_busy: false,
            is_unknown: false,
        }
    }

    /// Abandons the attempt.
    pub(super) const fn abandon_attempt(&mut self) {
        self.state = Progress::Gone;
    }

    pub(super) const fn node(&self) -> usize {
        self.node
    }

    /// Whether the response is one that a healthy cluster may give.
    pub(super) fn is_served(&self) -> bool {
        self.state == Progress::Answered || self.was_busy
    }

    /// Whether the deadline has passed.
    pub(super) const fn was_due(&self, now: u64) -> bool {
        self.deadline <= now
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.state == Progress::Waiting
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    Waiting,
    Answered,
    Refused,
    /// No response will arrive, for example because the node crashed.
    Gone,
}

/// The response to a request.
#[derive(Debug)]
pub(super) enum Answer {
    Response(Bytes),
    Refused(Refused),
}

impl World<'_, '_> {
    /// Sends a planned request to the presumed leader or to a random node.
    pub(super) fn call(&mut self, number: usize) -> Step {
        let call = self.plan.calls[number];
        if call.request == Request::OrderedCommand && self.plan.knobs.forward {
            // A pipelining client stays with one node for a while.
            let node = fastrand::Rng::with_seed(mix(self.plan.seed ^ (call.at / SECOND)))
                .usize(0..self.nodes.len());
            return self.ask(node, call, Some(number), 0).map(drop);
        }
        let random = &mut self.random.client;
        let anybody = random.usize(0..self.nodes.len());
        let node = if random.u32(0..5) < 3 { self.believed_leader } else { anybody };
        self.ask(node, call, Some(number), 0).map(drop)
    }

    /// Sends a request to a node, if it is running. Returns the attempt.
    pub(super) fn ask(
        &mut self,
        node: usize,
        call: ClientCall,
        number: Option<usize>,
        tries: u32,
    ) -> Result<Option<usize>, Failure> {
        let call =
            ClientCall { seed: crate::registers::command_seed(call.seed, call.kind), ..call };
        let attempt = self.attempts.len();
        let consistency = self.consistency_of(call);
        let floor = self.floor_of(node, consistency);
        let now = self.nodes[node].clock.shows(self.now);
        let Some(process) = &mut self.nodes[node].process else {
            self.believed_leader = (node + 1) % self.nodes.len();
            return Ok(None);
        };
        process.calls.push(attempt);
        self.judges.called(node);
        let token = Token(process.calls.len() as u64);
        if call.request == Request::OrderedCommand {
            let earlier = process.last_ordered.replace(attempt);
            self.coverage.ordered_pipelined +=
                u64::from(earlier.is_some_and(|earlier| self.attempts[earlier].is_waiting()));
        }
        let command = if call.is_read() { Bytes::new() } else { self.workload.command(call.seed) };
        self.attempts.push(Attempt {
            seed: call.seed,
            read: call.is_read(),
            call: number,
            tries,
            node,
            invoked: self.now,
            deadline: self.now + call.timeout,
            floor,
            consistency,
            command: command.clone(),
            session: None,
            read_at: None,
            order: None,
            state: Progress::Waiting,
            told: 0,
            was_busy: false,
            is_unknown: false,
        });
        let (deadline, is_ordered) =
            (now.after(call.timeout), call.request == Request::OrderedCommand);
        let is_indexed = call.request == Request::IndexedCommand;
        let call = if call.is_read() {
            Call::Read(consistency)
        } else {
            self.judges.asked(&command);
            Call::Command(command)
        };
        self.trace(node, |world| match &call {
            Call::Command(bytes) => {
                let kind = if is_ordered { "ordered request" } else { "request" };
                format!("receives {kind} {token}: {}", world.workload.describe(bytes))
            }
            call => format!("receives request {token}: {call:?}"),
        });
        let event = match call {
            Call::Command(command) if is_ordered => Event::Submitted { token, command, deadline },
            Call::Command(command) if is_indexed => {
                Event::Requested { token, ask: Box::new(Ask::IndexedCommand(command)), deadline }
            }
            call => Event::Asked(Box::new(Input::Call { token, call, deadline })),
        };
        self.deliver(node, event)?;
        Ok(Some(attempt))
    }

    pub(super) fn attempt_of(&self, node: usize, token: Token) -> Option<&Attempt> {
        let process = self.nodes[node].process.as_ref()?;
        let place = usize::try_from(token.0.checked_sub(1)?).ok()?;
        self.attempts.get(*process.calls.get(place)?)
    }

    pub(super) fn attempt_mut(&mut self, node: usize, token: Token) -> Option<&mut Attempt> {
        let process = self.nodes[node].process.as_ref()?;
        let place = usize::try_from(token.0.checked_sub(1)?).ok()?;
        self.attempts.get_mut(*process.calls.get(place)?)
    }

    /// Handles the response to a local request.
    pub(super) fn answered(&mut self, node: usize, token: Token, answer: Answer) -> Step {
        let place = usize::try_from(token.0 - 1).unwrap_or(usize::MAX);
        let process = self.nodes[node].process.as_ref();
        let Some(number) = process.and_then(|process| process.calls.get(place)).copied() else {
            return Err(self.failure("answers", format!("response to unknown request {token}")));
        };
        self.hash.number(number as u64);
        if number == CHANGE {
            self.change_answered(node, token, &answer);
            return Ok(());
        }
        self.trace(node, |_| format!("responds to {token}: {answer:?}"));
        let attempt = self.attempts[number].clone();
        if attempt.state != Progress::Waiting {
            // The replica may reject a request that its state machine answered at the same instant.
            // For a session command, that answer may have been a rejection too.
            let by_machine = attempt.state == Progress::Answered
                || (attempt.state == Progress::Refused && attempt.session.is_some());
            let crosses = by_machine && attempt.told == self.now;
            if crosses && matches!(answer, Answer::Refused(_)) {
                return Ok(());
            }
            return Err(self.failure("answers", format!("request {token} got a second response")));
        }
        if self.now > self.due(&attempt) {
            let late = super::millis(self.now - attempt.deadline);
            let text = format!("request {token} got its response {late} ms after its deadline");
            return Err(self.failure("answers", text));
        }
        self.attempts[number].told = self.now;
        if let Some(of) = attempt.session {
            let is_response = matches!(answer, Answer::Response(_));
            self.attempts[number].state =
                if is_response { Progress::Answered } else { Progress::Refused };
            return self.session_answered(of, node, answer);
        }
        if attempt.consistency == Consistency::Lease {
            self.lease_read_answered(node, &answer)?;
        }
        if let Some(order) = attempt.order {
            return self.ordered(number, order, answer);
        }
        match answer {
            Answer::Response(response) => {
                self.attempts[number].state = Progress::Answered;
                let response = self.without_index(&attempt, response)?;
                if !attempt.read {
                    self.judges.answered(&attempt.command)?;
                    self.reached.commands_answered += 1;
                    self.check_order(token, &attempt)?;
                }
                self.remember(&attempt, Some(response));
                self.believed_leader = node;
                Ok(())
            }
            Answer::Refused(refused) => {
                self.attempts[number].state = Progress::Refused;
                self.attempts[number].was_busy = matches!(refused, Refused::Busy { .. });
                self.refused(number, &attempt, refused)
            }
        }
    }

    fn is_indexed(&self, attempt: &Attempt) -> bool {
        attempt.call.is_some_and(|call| self.plan.calls[call].request == Request::IndexedCommand)
    }

    /// Gives an indexed command that completes locally the form of a forwarded one.
    pub(super) fn with_index(
        &self,
        node: usize,
        token: Token,
        index: Index,
        response: Bytes,
    ) -> Bytes {
        if self.attempt_of(node, token).is_some_and(|attempt| self.is_indexed(attempt)) {
            [&index.0.to_le_bytes(), &response[..]].concat().into()
        } else {
            response
        }
    }

    /// Checks and removes the index that precedes the response to an indexed command.
    fn without_index(&mut self, attempt: &Attempt, response: Bytes) -> Result<Bytes, Failure> {
        if !self.is_indexed(attempt) {
            return Ok(response);
        }
        let Some(index) = response.first_chunk().map(|it| Index(u64::from_le_bytes(*it))) else {
            return Err(self.failure("answers", "a response lacks its index".to_owned()));
        };
        let is_there = self.reference.entry(index).is_some_and(
            |entry| matches!(&entry.payload, Payload::Command(it) if *it == attempt.command),
        );
        let found =
            must(is_there, || format!("a command returned index {index}, but is not there"));
        self.judges.if_disks_reliable("answers", found)?;
        self.coverage.indexed_commands += 1;
        self.coverage.indexed_forwarded +=
            u64::from(self.raft_of(attempt.node).is_some_and(|raft| !raft.is_leader()));
        Ok(response.slice(size_of::<u64>()..))
    }

    /// A command has succeeded. If it is ordered, it must be in its place in the log.
    fn check_order(&mut self, token: Token, attempt: &Attempt) -> Step {
        if attempt.call.is_some_and(|call| self.plan.calls[call].request == Request::OrderedCommand)
            && let Some(index) = self.judges.only_index_of(&attempt.command)
            && let Some(process) = &mut self.nodes[attempt.node].process
        {
            let follows = process.replica.raft().is_some_and(|raft| !raft.is_leader());
            self.coverage.ordered_commands += 1;
            self.coverage.ordered_forwarded += u64::from(follows);
            let found = process.order.succeeded(token, index);
            return self.judges.if_disks_reliable("submission_order", found);
        }
        Ok(())
    }

    /// The latest time for a response. A slow clock extends the timeout, and a paused process
    /// cannot respond until it resumes.
    fn due(&self, attempt: &Attempt) -> u64 {
        let patience = (attempt.deadline - attempt.invoked) / 10;
        (attempt.deadline + patience).max(self.nodes[attempt.node].resumed) + SLACK
    }

    fn refused(&mut self, number: usize, attempt: &Attempt, refused: Refused) -> Step {
        self.reached.busy += u64::from(matches!(refused, Refused::Busy { .. }));
        self.reached.no_room += u64::from(matches!(refused, Refused::Full { .. }));
        let error = CommandError::from(refused);
        if error.outcome() != Outcome::NotApplied {
            self.reached.unknown += 1;
            self.attempts[number].is_unknown = true;
            if error.outcome() == Outcome::AppliedResponseLost {
                self.judges.response_lost(&attempt.command)?;
            }
            if let Some(position) = error.position().filter(|_| !attempt.read) {
                self.schedule_status_query(position, attempt.command.clone());
            }
            self.remember(attempt, None);
            return Ok(());
        }
        self.reached.refused += 1;
        if !attempt.read {
            self.judges.refused(&attempt.command)?;
        }
        let leader = error.leader().and_then(|leader| leader.name[1..].parse().ok());
        self.believed_leader = leader.unwrap_or((attempt.node + 1) % self.nodes.len());
        // Retry the same request at the presumed leader.
        if let Some(number) = attempt.call
            && attempt.tries < ATTEMPTS_MAX
        {
            let at = self.now + self.random.client.u64(0..50 * MS);
            self.queue.push(at, 0, 0, Event::CallAgain(number, attempt.tries + 1));
        }
        Ok(())
    }

    pub(super) fn retry_request(&mut self, number: usize, tries: u32) -> Step {
        let (node, call) = (self.believed_leader, self.plan.calls[number]);
        self.ask(node, call, Some(number), tries).map(drop)
    }

    /// Records the outcome in the history, as the client saw it.
    fn remember(&mut self, attempt: &Attempt, answer: Option<Bytes>) {
        let is_linearizable =
            matches!(attempt.consistency, Consistency::Linearizable | Consistency::Lease);
        if attempt.read && (answer.is_none() || !is_linearizable) {
            return;
        }
        self.history.push(Operation {
            seed: attempt.seed,
            read: attempt.read,
            invoked: attempt.invoked,
            returned: answer.as_ref().map(|_| self.now),
            answer,
            place: attempt.read_at.map(|index| 2 * index.0 + 1),
        });
        self.remembered.push(attempt.command.clone());
    }

    /// Fails the pending requests of a process that has ended.
    pub(super) fn fail_pending_requests(&mut self, calls: &[usize]) {
        for number in calls {
            let Some(attempt) = self.attempts.get_mut(*number) else { continue };
            if attempt.state == Progress::Waiting {
                attempt.state = Progress::Gone;
                attempt.is_unknown = !attempt.read;
                let attempt = attempt.clone();
                if let Some(of) = attempt.session {
                    self.session_lost(of);
                    continue;
                }
                if let Some(Order::Copy(number)) = attempt.order {
                    self.copy_later(number);
                    continue;
                }
                self.reached.unknown += u64::from(!attempt.read);
                self.remember(&attempt, None);
            }
        }
    }

    /// At the end of the run, records the log index at which each command took effect.
    pub(super) fn record_command_indexes(&mut self) {
        for (operation, command) in self.history.iter_mut().zip(&self.remembered) {
            if !operation.read {
                operation.place = self.judges.index_of(command).map(|index| 2 * index.0);
            }
        }
    }

    /// At the end of the run, checks that no pending request is overdue.
    pub(super) fn check_pending_requests(&mut self) -> Step {
        for number in 0..self.attempts.len() {
            let attempt = self.attempts[number].clone();
            if attempt.state != Progress::Waiting {
                continue;
            }
            if self.due(&attempt) < self.now && self.nodes[attempt.node].paused.is_none() {
                let text =
                    format!("a request to n{} got no response by its deadline", attempt.node);
                return Err(self.failure("answers", text));
            }
            if attempt.session.is_none() {
                self.remember(&attempt, None);
            }
        }
        Ok(())
    }
}
