//! Passes state machine timers to the replicas, and checks that they fire once faults have ended.

use skiff_replica::{LogTime, core::Raft};

use super::{Step, World, clients::Progress, healing::TIMEOUT, millis};
use crate::{
    failure::{Failure, must},
    plan::{Ailment, ClientCall, CommandKind, MS, Mode, SECOND},
    random::mix,
    registers::command_seed,
};

/// The delay of the trial's timer.
const DELAY: u64 = 2_200 * MS;
/// The cluster is idle for this long before it restarts. It exceeds [`LOSS_MAX`].
const IDLE: u64 = 1_800 * MS;
/// The log time that a change of leader may lose, besides the time without a leader.
const LOSS_MAX: u64 = SECOND;
/// The time to commit and apply a command, and to notice it.
const SLACK: u64 = 100 * MS;
/// The time that a restarted cluster has to elect a leader.
const ELECTION_MAX: u64 = 20 * TIMEOUT;

/// A test in the fault-free period: a timer is set, the cluster is idle, and then all nodes
/// restart, so that only the log knows the time. The timer must fire on time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum TimerTrial {
    #[default]
    Pending,
    /// The command that sets the timer is in flight.
    Setting {
        attempt: usize,
    },
    Idle {
        restart_at: u64,
        goal: Goal,
    },
    Restarted {
        probed_at: u64,
        leaderless: u64,
        goal: Goal,
    },
    Done,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Goal {
    due: LogTime,
    /// When the slowest clock reaches the timer's time.
    due_at: u64,
}

impl World<'_, '_> {
    /// Gives the replica its state machine's timer, as the real driver does after the state machine
    /// was opened, applied a batch or was restored. `is_valid` is `false` after a failed restore.
    pub(super) fn report_timer(&mut self, node: usize, is_valid: bool) -> Step {
        let Some(process) = &mut self.nodes[node].process else { return Ok(()) };
        let (index, timer) = (process.applier.applied(), process.applier.timer());
        let timer = self.judges.named("timers", timer.map_err(|error| error.to_string()))?;
        if is_valid {
            let found = self.judges.timers.reported(index, &timer);
            self.judges.if_disks_reliable("timers", found)?;
        }
        if timer != process.timer {
            process.timer.clone_from(&timer);
            process.replica.set_timer(Ok(timer));
        }
        Ok(())
    }

    /// A replica reports that a timer cannot fire. Only a full disk excuses that.
    pub(super) fn timer_failed(&self, node: usize, reason: &str) -> Step {
        let is_excused = self.nodes.iter().any(|node| node.may_stop);
        let found = must(is_excused, || format!("the timer of n{node} failed: {reason}"));
        self.judges.if_disks_reliable("timers", found)
    }

    /// When the timer of a node's state machine is due, if it is set.
    pub(super) fn timer_of(&self, node: usize) -> Option<LogTime> {
        Some(self.nodes[node].process.as_ref()?.timer.as_ref()?.0)
    }

    /// Under a steady leader, a timer that is due must fire within a second.
    pub(super) fn check_overdue_timer(&mut self, leader: usize) -> Step {
        let (fired, time) = (self.judges.timers.fired, self.raft_of(leader).map(Raft::last_time));
        let is_due = self.timer_of(leader).is_some_and(|due| Some(due) <= time);
        let earlier = self.healing.overdue.filter(|(_, count)| *count == fired);
        self.healing.overdue = is_due.then_some(earlier.unwrap_or((self.now, fired)));
        let Some((since, _)) = self.healing.overdue else { return Ok(()) };
        let found = must(self.now - since <= self.probe_timeout(), || {
            format!("a timer is {} ms overdue: {}", millis(self.now - since), self.describe())
        });
        self.judges.if_disks_reliable("timers", found)
    }

    /// Starts the trial if the plan has timers and no permanent fault. Returns whether it did.
    pub(super) fn begin_timer_trial(&mut self, leader: usize) -> Result<bool, Failure> {
        // Without a no-op, a new leader applies nothing until a client sends a command.
        let is_fair = self.healing.ailment == Ailment::None
            && self.plan.mode == Mode::Crash
            && self.plan.knobs.noop;
        if !matches!(self.healing.timer_trial, TimerTrial::Pending)
            || !is_fair
            || !self.plan.calls.iter().any(|call| matches!(call.kind, CommandKind::Timer { .. }))
        {
            return Ok(false);
        }
        let seed = command_seed(
            mix(self.plan.seed ^ self.now) >> 40,
            CommandKind::Timer { delay: DELAY, times: 1 },
        );
        let call = ClientCall::new(self.now, seed, crate::plan::Request::Command, SECOND);
        let Some(attempt) = self.ask(leader, call, None, 0)? else { return Ok(false) };
        self.healing.timer_trial = TimerTrial::Setting { attempt };
        Ok(true)
    }

    /// Advances the trial. Returns whether it was running.
    pub(super) fn continue_timer_trial(&mut self) -> Result<bool, Failure> {
        self.healing.timer_trial = match self.healing.timer_trial {
            TimerTrial::Pending | TimerTrial::Done => return Ok(false),
            TimerTrial::Setting { attempt } => match self.attempts[attempt].state {
                Progress::Waiting => return Ok(true),
                _ => self.begin_idling(self.attempts[attempt].node)?,
            },
            TimerTrial::Idle { restart_at, .. } if self.now < restart_at => return Ok(true),
            TimerTrial::Idle { goal, .. } => {
                for node in self.healing.left.clone() {
                    self.end_process(node, true, 10 * MS);
                }
                TimerTrial::Restarted { probed_at: self.now, leaderless: 0, goal }
            }
            TimerTrial::Restarted { probed_at, leaderless, goal } => {
                self.await_timer(self.now - probed_at, leaderless, goal)?
            }
        };
        if let TimerTrial::Done = self.healing.timer_trial {
            self.healing.restart_check(self.now);
        }
        Ok(true)
    }

    fn begin_idling(&mut self, leader: usize) -> Result<TimerTrial, Failure> {
        let time = self.raft_of(leader).map(Raft::last_time).unwrap_or_default();
        let left = |due: LogTime| due.0.saturating_sub(time.0);
        // Another workload's command may set any timer, or none.
        let is_suitable = |due: &LogTime| (DELAY - SLACK..=2 * DELAY).contains(&left(*due));
        let Some(due) = self.timer_of(leader).filter(is_suitable) else {
            return Ok(TimerTrial::Done);
        };
        // These nodes restore the timer from a snapshot, and the others from the log.
        for node in self.healing.left.clone() {
            if self.random.client.bool() {
                self.request_snapshot(node)?;
            }
        }
        let due_at = self.now + left(due) * 1_000_000 / self.clock_rates.0;
        Ok(TimerTrial::Idle { restart_at: self.now + IDLE, goal: Goal { due, due_at } })
    }

    fn await_timer(
        &mut self,
        elapsed: u64,
        mut leaderless: u64,
        goal: Goal,
    ) -> Result<TimerTrial, Failure> {
        let is_ready = |node: &usize| self.raft_of(*node).is_some_and(Raft::is_caught_up_leader);
        match self.leader().filter(is_ready) {
            Some(leader) if self.timer_of(leader) != Some(goal.due) => {
                self.coverage.timer_trials += 1;
                return Ok(TimerTrial::Done);
            }
            Some(_) => {}
            None => leaderless += elapsed,
        }
        let late = self.now.saturating_sub(goal.due_at);
        let found = must(late <= LOSS_MAX + leaderless.min(ELECTION_MAX) + SLACK, || {
            format!(
                "after a restart of all nodes and {} ms without a leader, a timer is {} ms late: {}",
                millis(leaderless),
                millis(late),
                self.describe()
            )
        });
        self.judges.named("timers", found)?;
        Ok(TimerTrial::Restarted { probed_at: self.now, leaderless, goal })
    }
}
