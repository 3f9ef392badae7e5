//! Leadership is transferred to a named node, which then shuts down gracefully. Both must complete
//! promptly, without harming any request.

use skiff_replica::{CommandError, Outcome};

use super::conditions::Subject;
use crate::{
    plan::{MS, Request, SECOND, Successor, Who},
    world::{
        clients::State,
        context::{ELECTION_TIMEOUT, Step},
    },
};

/// Timeout of a transfer: an election timeout, plus time to observe the result.
const TIMEOUT: u64 = ELECTION_TIMEOUT + 100 * MS;
/// The node returns for the next trial, after this one has seen it stopped.
const DOWNTIME: u64 = 50 * MS;

pub(super) struct TransferTrial {
    successor: usize,
    /// The transfer request, and then the command that precedes the shutdown request.
    attempt: usize,
    is_shutting_down: bool,
    /// The successor's starts. A restart that was scheduled earlier may cut its downtime short.
    starts: u64,
}

impl TransferTrial {
    pub(super) fn begin(
        subject: &mut Subject<'_, '_>,
        leader: usize,
        successor: usize,
    ) -> Step<Option<Self>> {
        let to = Successor::Node(Who::Node(successor));
        let attempt = subject.clients.transfer(subject.cluster, leader, to)?;
        let starts = subject.cluster.nodes[successor].history().starts;
        Ok(attempt.map(|attempt| Self { successor, attempt, is_shutting_down: false, starts }))
    }

    /// Waits for the transfer, and then for the successor's shutdown. Returns whether the trial has
    /// passed.
    pub(super) fn advance(&mut self, subject: &mut Subject<'_, '_>) -> Step<bool> {
        let cluster = &*subject.cluster;
        let attempt = subject.clients.attempt(self.attempt);
        let node = self.successor;
        let waited = subject.now() - attempt.invoked;
        let require = |holds, text: &str| {
            cluster.require("liveness", holds, || format!("without any fault, n{node} {text}"))
        };
        if !self.is_shutting_down {
            if attempt.state == State::Waiting && waited <= TIMEOUT {
                return Ok(false);
            }
            let is_done = attempt.state == State::Succeeded && cluster.leader() == Some(node);
            require(is_done, "did not complete a leadership transfer")?;
        } else if cluster.nodes[node].is_running()
            && cluster.nodes[node].history().starts == self.starts
        {
            return require(waited <= 2 * TIMEOUT, "did not shut down in time").map(|()| false);
        } else {
            require(cluster.leader().is_some(), "shut down without leaving a leader")?;
            let is_known = match attempt.state.clone() {
                State::Refused(it) => CommandError::from(it).outcome() == Outcome::NotApplied,
                state => state == State::Succeeded,
            };
            require(is_known, "shut down and left a command with an unknown outcome")?;
        }
        // The shutdown is fair only if the remaining healthy nodes can elect a leader.
        let keeps_majority = 2 * (subject.conditions.healthy.len() - 1) > cluster.nodes.len();
        subject.cluster.cx.reached.handed_over_in_calm += 1;
        if self.is_shutting_down || !keeps_majority {
            return Ok(true);
        }
        // This command is in flight when the shutdown begins, and must get a definite outcome.
        self.attempt = subject.send(node, Request::Command, SECOND)?.expect("a leader is running");
        self.is_shutting_down = true;
        subject.clients.shut_down(subject.cluster, node, DOWNTIME).map(|()| false)
    }
}
