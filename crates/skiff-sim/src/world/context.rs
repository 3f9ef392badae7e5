//! The services that all components share: time, the network, randomness, checkers and counters.

use std::collections::VecDeque;

use bytes::Bytes;
use skiff_replica::{Index, Position, Refused, Token};

use super::{
    network::Network,
    queue::Queue,
    trace::{Tracer, millis},
};
use crate::{
    checker::{Checkers, backups, reference::Reference},
    erased::AnyWorkload,
    failure::{Failure, must},
    hash,
    plan::{Feature, MS, SimPlan},
    random::{Streams, mix},
    reached::Reached,
    totals::Totals,
};

/// The nodes' `max_election_timeout`.
pub(crate) const ELECTION_TIMEOUT: u64 = 300 * MS;

/// The result of a part of a run. A failed check ends the run.
pub(crate) type Step<T = ()> = Result<T, Failure>;
pub(crate) type Response = Result<Bytes, Refused>;

/// A message from a node to its local clients.
pub(crate) enum Reply {
    /// The replica has responded to a request.
    Response(Token, Response),
    /// The state machine has applied a request's entry, which has this index.
    Applied(Token, Index, Response),
    /// A read may be served at this index.
    ReadReady(Token, Index),
    /// The process has ended, so its pending requests get no response.
    Exited,
}

/// A reply that the clients have yet to receive.
pub(crate) struct PendingReply {
    /// The number of the node that sent the reply.
    pub(crate) node: usize,
    /// The message.
    pub(crate) reply: Reply,
}

pub(crate) struct Context<'w> {
    pub(crate) plan: &'w SimPlan,
    pub(crate) workload: &'w dyn AnyWorkload,
    pub(crate) queue: Queue,
    pub(crate) network: Network<'w>,
    pub(crate) random: Streams,
    pub(crate) checkers: Checkers,
    pub(crate) reference: Reference,
    pub(crate) reached: Reached,
    pub(crate) coverage: Totals,
    pub(crate) hash: hash::Running,
    /// The replies that the clients have yet to receive.
    pub(crate) replies: VecDeque<PendingReply>,
    pub(crate) activity: Activity,
    /// Whether any state machine has set its timer so far.
    pub(crate) has_timers: bool,
    tracer: Option<Tracer<'w>>,
    is_fault_phase: bool,
}

/// Totals over all nodes, for the liveness checks.
#[derive(Clone, Copy, Default)]
pub(crate) struct Activity {
    pub(crate) messages: u64,
    pub(crate) wakeups: u64,
    /// How often a node has found that it must replace its former identity.
    pub(crate) identities_lost: u64,
}

impl<'w> Context<'w> {
    pub(crate) fn new(
        plan: &'w SimPlan,
        workload: &'w dyn AnyWorkload,
        tracer: Option<Tracer<'w>>,
    ) -> Self {
        let mut checkers = Checkers::new(plan.node_count());
        checkers.environments.are_expected = plan.has(Feature::Environment);
        checkers.secrets.precede_commands = plan.knobs.noop;
        Self {
            plan,
            workload,
            queue: Queue::new(plan.node_count()),
            network: Network::new(plan),
            random: Streams::new(plan.seed),
            checkers,
            reference: Reference::default(),
            reached: Reached::default(),
            coverage: Totals::default(),
            hash: hash::Running::default(),
            replies: VecDeque::new(),
            activity: Activity::default(),
            has_timers: false,
            tracer,
            is_fault_phase: true,
        }
    }

    /// The simulated time, in nanoseconds.
    pub(crate) const fn now(&self) -> u64 {
        self.queue.now()
    }

    /// A seed that depends on the time, and advances no random stream.
    pub(crate) const fn seed(&self, salt: u64) -> u64 {
        mix(self.plan.seed ^ self.now() ^ salt)
    }

    pub(crate) const fn is_fault_phase(&self) -> bool {
        self.is_fault_phase
    }

    /// Whether a driver now delays the inputs that its replica does not await.
    pub(crate) fn delays_inputs(&self) -> bool {
        self.is_fault_phase && self.plan.has(Feature::DelayedInputs)
    }

    pub(crate) fn end_fault_phase(&mut self) {
        self.is_fault_phase = false;
        self.network.end_faults();
        self.trace(0, || "fault phase ends".to_owned());
    }

    pub(crate) fn trace(&mut self, node: usize, text: impl FnOnce() -> String) {
        if let Some(tracer) = &mut self.tracer {
            tracer(&format!("{:>12.3} ms  n{node}  {}", millis(self.queue.now()), text()));
        }
    }

    /// Turns an error into a failure of the named checker.
    pub(crate) fn check<T>(&self, checker: &str, result: Result<T, impl ToString>) -> Step<T> {
        self.checkers.named(checker, result.map_err(|error| error.to_string()))
    }

    /// Fails the named checker unless the condition holds.
    pub(crate) fn require(
        &self,
        checker: &str,
        holds: bool,
        text: impl FnOnce() -> String,
    ) -> Step {
        self.checkers.named(checker, must(holds, text))
    }

    /// Compares a snapshot with the reference state machine. See [`Reference::state_at`].
    pub(crate) fn compare_with_reference(
        &mut self,
        at: Position,
        state: &[u8],
        may_replay: bool,
    ) -> Step {
        let expected = self.reference.state_at(at.index, may_replay, self.workload);
        let Some(expected) = self.check("state_machine", expected)? else { return Ok(()) };
        self.checkers.strict("backups", backups::matches_reference(at, state, &expected))
    }
}
