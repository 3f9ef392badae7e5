//! The final fault-free test: transfer leadership to a named node, then shut that node down
//! gracefully. Both must complete promptly, without harming any request.

use super::{Step, World, clients::Progress, healing::TIMEOUT, queue::Event};
use crate::{
    failure::Failure,
    plan::{Ailment, ClientCall, MS, Mode, SECOND, Successor, Who},
};

/// Timeout of each stage: an election timeout, plus time to observe the result.
const PATIENCE: u64 = TIMEOUT + 100 * MS;

/// The stage of the test.
#[derive(Clone, Copy, Debug)]
pub(super) enum Handing {
    /// The leader was asked to transfer leadership to `to`.
    Asked { attempt: usize, to: usize },
    /// The leader received a command and then a shutdown request.
    Leaves { node: usize, attempt: usize, since: u64 },
}

impl World<'_, '_> {
    /// Starts the test once the cluster has been stable for long enough.
    pub(super) fn begin_transfer_trial(&mut self, leader: usize) -> Step {
        let others = self.healing.left.iter().copied().filter(|node| *node != leader);
        let others: Vec<usize> = others.filter(|node| self.is_voter_at(leader, *node)).collect();
        let is_fair = self.healing.ailment == Ailment::None && self.plan.mode == Mode::Crash;
        if others.is_empty() || !is_fair || self.watch.is_some() {
            return self.finish_healed();
        }
        if self.begin_stall_trial(leader) {
            return Ok(());
        }
        let to = others[self.random.client.usize(0..others.len())];
        let successor = Successor::Node(Who::Node(to));
        let attempt = self.request_transfer(leader, successor)?;
        self.healing.handing = attempt.map(|attempt| Handing::Asked { attempt, to });
        self.schedule_probe();
        Ok(())
    }

    /// Whether `node` is a voter in the leader's membership.
    pub(super) fn is_voter_at(&self, leader: usize, node: usize) -> bool {
        let process = self.nodes[leader].process.as_ref();
        let raft = process.and_then(|process| process.replica.raft());
        let id = self.judges.ledgers[node].node;
        raft.is_some_and(|raft| raft.membership().voters.contains(&id))
    }

    fn schedule_probe(&mut self) {
        self.queue.push(self.now + super::healing::EVERY, 0, 0, Event::Probe);
    }

    fn finish_healed(&mut self) -> Step {
        self.reached.healed += 1;
        self.finished = true;
        Ok(())
    }

    /// Checks the progress of the current stage.
    pub(super) fn continue_transfer_trial(&mut self, handing: Handing) -> Step {
        match handing {
            Handing::Asked { attempt, to } => self.check_transfer_done(attempt, to),
            Handing::Leaves { node, attempt, since } => self.is_gone(node, attempt, since),
        }
    }

    fn check_transfer_done(&mut self, attempt: usize, to: usize) -> Step {
        let asked = &self.attempts[attempt];
        if asked.state == Progress::Waiting && self.now <= asked.invoked + PATIENCE {
            self.schedule_probe();
            return Ok(());
        }
        if asked.state != Progress::Answered || self.leader() != Some(to) {
            return Err(self
                .transfer_failure(&format!("the leadership transfer to n{to} did not complete")));
        }
        self.reached.handed_over_in_calm += 1;
        // A majority must remain after the shutdown.
        if 2 * (self.healing.left.len() - 1) <= self.nodes.len() {
            return self.finish_healed();
        }
        let seed = crate::random::mix(self.plan.seed ^ self.now);
        let call = ClientCall::new(self.now, seed, crate::plan::Request::Command, SECOND);
        let asked = self.ask(to, call, None, 0)?;
        self.request_shutdown(to, u64::MAX)?;
        let leaves = |attempt| Handing::Leaves { node: to, attempt, since: self.now };
        self.healing.handing = asked.map(leaves);
        self.schedule_probe();
        Ok(())
    }

    fn is_gone(&mut self, node: usize, attempt: usize, since: u64) -> Step {
        if self.nodes[node].process.is_some() {
            if self.now > since + 2 * PATIENCE {
                return Err(self.transfer_failure(&format!("n{node} did not shut down in time")));
            }
            self.schedule_probe();
            return Ok(());
        }
        if self.leader().is_none() {
            return Err(
                self.transfer_failure(&format!("n{node} shut down without leaving a leader"))
            );
        }
        // The command may be rejected, but only as not applied.
        let asked = &self.attempts[attempt];
        let is_known = asked.state == Progress::Answered || !asked.is_unknown;
        if !is_known {
            return Err(
                self.transfer_failure("the shutdown left a command with an unknown outcome")
            );
        }
        self.reached.handed_over_in_calm += 1;
        self.finish_healed()
    }

    fn transfer_failure(&self, what: &str) -> Failure {
        self.failure("liveness", format!("without any fault, {what}: {}", self.describe()))
    }
}
