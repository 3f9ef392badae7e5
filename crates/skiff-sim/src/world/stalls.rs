//! Stuck state machines: the fault, the reports of it, and what a leader must do about it.

use skiff_replica::{
    Event as Told, Input, Job, Term,
    core::{NodeId, Raft},
};

use super::{
    Step, World,
    healing::{EVERY, TIMEOUT},
    queue::Event,
};
use crate::{
    checker::transfers::SLACK,
    failure::must,
    plan::{ClientCall, SECOND},
    random::mix,
};

/// A test in the fault-free period. First all state machines stall, and the leader must stay. Then
/// only the leader's stalls, and another node must take over.
#[derive(Clone, Copy, Debug)]
pub(super) struct Trial {
    stage: Stage,
    /// The end of the stage.
    until: u64,
    leader: usize,
    term: Term,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Earlier commands finish, so that no follower is ahead of the leader.
    Draining,
    AllStuck,
    LeaderStuck,
    Resuming,
}

impl World<'_, '_> {
    /// A node's state machine finishes no job until then, or until the fault phase ends.
    pub(super) fn stall_state_machine(&mut self, node: usize, until: u64) {
        self.trace(node, |_| "state machine is stuck".to_owned());
        self.nodes[node].stuck_until = if self.calm { until } else { until.min(self.plan.nanos) };
    }

    /// Records the progress of a state machine, if `input` reports any.
    pub(super) fn note_progress(&mut self, node: usize, input: &Input) {
        let state = &mut self.nodes[node];
        if let Input::Applied { .. } | Input::Restored { result: Ok(()) } = input
            && let Some(process) = &mut state.process
        {
            let has_entries = process.machine_jobs.iter().any(|job| matches!(job, Job::Apply(_)));
            process.stalls.progressed(state.clock.shows(self.now), has_entries);
        }
    }

    /// A node emits `MachineStalled` or `MachineResumed`.
    pub(super) fn stall_reported(&mut self, node: usize, event: &Told) -> Step {
        let now = self.nodes[node].clock.shows(self.now);
        let Some(process) = &mut self.nodes[node].process else { return Ok(()) };
        let found = if let Told::MachineStalled { .. } = event {
            self.coverage.machines_stalled += 1;
            process.stalls.stalled(now, self.policy.stall_timeout)
        } else {
            process.stalls.resumed()
        };
        self.judges.named("stalls", found)?;
        let is_shown = process.replica.health().stalled.is_some();
        let agrees = is_shown == process.stalls.is_reported || process.replica.raft().is_none();
        self.judges.named("stalls", must(agrees, || format!("the health contradicts {event:?}")))
    }

    /// Call it only once all of the node's jobs have run, because its events are among them.
    pub(super) fn check_stall(&self, node: usize) -> Step {
        let state = &self.nodes[node];
        let member = state.process.as_ref().filter(|process| process.replica.raft().is_some());
        match (member, self.policy.stall_timeout) {
            (Some(process), Some(timeout)) if self.now > state.resumed + SLACK => {
                let found = process.stalls.look(state.clock.shows(self.now), timeout);
                self.judges.named("stalls", found)
            }
            _ => Ok(()),
        }
    }

    pub(super) fn transfer_target(&self, node: usize) -> Option<NodeId> {
        Some(self.raft_of(node)?.transferring()?.0)
    }

    /// Starts the trial, if the nodes have a stall timeout. Returns whether it did.
    pub(super) fn begin_stall_trial(&mut self, leader: usize) -> bool {
        if self.policy.stall_timeout.is_none() || self.healing.trial.is_some() {
            return false;
        }
        let term = self.raft_of(leader).map(Raft::term).unwrap_or_default();
        let until = self.now + TIMEOUT / 3;
        self.healing.trial = Some(Trial { stage: Stage::Draining, until, leader, term });
        self.queue.push(until, 0, 0, Event::Probe);
        true
    }

    /// Checks the stage that has ended, and starts the next.
    pub(super) fn continue_stall_trial(&mut self, mut trial: Trial) -> Step {
        let Trial { leader, term, .. } = trial;
        let timeout = self.policy.stall_timeout.unwrap_or_default();
        // Clocks drift, and a transfer may take an election timeout.
        let stuck_until = self.now + timeout + timeout / 10 + TIMEOUT + TIMEOUT / 3;
        let leads = self.raft_of(leader).is_some_and(|it| it.is_leader() && it.term() == term);
        (trial.stage, trial.until) = match trial.stage {
            Stage::Draining => {
                (0..self.nodes.len()).for_each(|node| self.stall_state_machine(node, stuck_until));
                self.send_command(leader)?;
                (Stage::AllStuck, stuck_until + TIMEOUT / 3)
            }
            Stage::AllStuck => {
                self.require(leads, "leadership moved although all state machines were stuck")?;
                self.coverage.stalls_of_all += 1;
                self.stall_state_machine(leader, stuck_until + EVERY);
                self.send_command(leader)?;
                (Stage::LeaderStuck, stuck_until)
            }
            Stage::LeaderStuck => {
                let has_moved = self.leader().is_some_and(|next| next != leader);
                self.require(has_moved, "a stalled leader did not transfer leadership")?;
                (Stage::Resuming, self.now + TIMEOUT / 3)
            }
            Stage::Resuming => {
                self.require(self.leader().is_some(), "there is no leader after a stall")?;
                return self.begin_transfer_trial(self.leader().unwrap_or(leader));
            }
        };
        self.healing.trial = Some(trial);
        self.queue.push(trial.until, 0, 0, Event::Probe);
        Ok(())
    }

    fn send_command(&mut self, node: usize) -> Step {
        let seed = mix(self.plan.seed ^ self.now);
        let call = ClientCall::new(self.now, seed, crate::plan::Request::Command, 4 * SECOND);
        self.ask(node, call, None, 0).map(drop)
    }

    fn require(&self, holds: bool, what: &str) -> Step {
        self.judges.named("stalls", must(holds, || format!("{what}: {}", self.describe())))
    }
}
