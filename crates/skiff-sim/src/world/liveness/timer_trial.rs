//! A timer is set, the cluster is idle, and then all nodes restart, so that only the log knows the
//! time. The timer must fire on time. Once the cluster has recovered, a distant timer is tried.
//!
//! The timer may be late by at most `LOSS_MAX`, plus the time without a leader.

use skiff_replica::{LogTime, core::Raft};

use super::{
    conditions::{PROBE_INTERVAL, Subject},
    distant_timer_trial::DistantTimerTrial,
    sleep_trial::check_awake_for_timer,
};
use crate::{
    plan::{ClientCall, CommandKind, MS, Request, SECOND},
    world::{
        clients::State,
        cluster::Cluster,
        context::{ELECTION_TIMEOUT, Step},
        node::Crash,
        trace::millis,
    },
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
const ELECTION_MAX: u64 = 20 * ELECTION_TIMEOUT;

#[derive(Clone, Copy)]
pub(super) enum TimerTrial {
    Pending,
    /// The command that sets the timer is in flight, as the attempt with this number.
    Setting(usize),
    Idle {
        timer: Timer,
        restart_at: u64,
    },
    Restarted {
        timer: Timer,
        leaderless: u64,
    },
    Fired,
    Distant(DistantTimerTrial),
    Done,
}

#[derive(Clone, Copy)]
pub(super) struct Timer {
    due: LogTime,
    /// When the slowest clock reaches the timer's time.
    due_at: u64,
}

impl TimerTrial {
    pub(super) const fn is_running(&self) -> bool {
        !matches!(self, Self::Pending | Self::Fired | Self::Done)
    }

    /// Starts the trial once, if the plan has timers and no permanent fault. The first call after
    /// the timer has fired starts the distant timer trial.
    pub(super) fn begin(&mut self, subject: &mut Subject<'_, '_>, leader: usize) -> Step {
        let cx = &subject.cluster.cx;
        // Without a no-op, a new leader applies nothing until a client sends a command.
        let is_fair = subject.conditions.is_fault_free(cx) && cx.plan.knobs.noop;
        let sets_timer = |call: &ClientCall| matches!(call.kind, CommandKind::Timer { .. });
        if matches!(self, Self::Pending) && is_fair && cx.plan.calls.iter().any(sets_timer) {
            let mut call = ClientCall::new(cx.now(), cx.seed(0) >> 40, Request::Command, SECOND);
            call.kind = CommandKind::Timer { delay: DELAY, times: 1 };
            let attempt = subject.clients.call(subject.cluster, leader, call, None)?;
            *self = attempt.map_or(Self::Pending, Self::Setting);
        } else if let Self::Fired = self {
            *self = DistantTimerTrial::begin(subject, leader)?.map_or(Self::Done, Self::Distant);
        }
        Ok(())
    }

    pub(super) fn advance(&mut self, subject: &mut Subject<'_, '_>) -> Step {
        let Subject { cluster, clients, conditions } = subject;
        check_awake_for_timer(cluster)?;
        *self = match *self {
            Self::Setting(attempt) if clients.attempt(attempt).state != State::Waiting => {
                let leader = clients.attempt(attempt).node;
                Self::idle(subject, leader)?
            }
            Self::Idle { timer, restart_at } if cluster.cx.now() >= restart_at => {
                for node in &conditions.healthy {
                    cluster.nodes[*node].crash(&mut cluster.cx, Crash::PowerCut, 10 * MS);
                }
                Self::Restarted { timer, leaderless: 0 }
            }
            Self::Restarted { timer, leaderless } => Self::await_timer(cluster, timer, leaderless)?,
            Self::Distant(trial) => trial.advance(subject)?.map_or(Self::Done, Self::Distant),
            unchanged => unchanged,
        };
        Ok(())
    }

    /// Begins the idle period, or ends the trial if the leader does not have the expected timer.
    fn idle(subject: &mut Subject<'_, '_>, leader: usize) -> Step<Self> {
        let now = subject.now();
        let Subject { cluster, clients, conditions } = subject;
        let time = cluster.raft(leader).map(Raft::last_time).unwrap_or_default();
        let due = cluster.nodes[leader].timer().unwrap_or_default();
        let remaining = due.0.saturating_sub(time.0);
        // Another workload's command may set any timer, or none.
        if !(DELAY - SLACK..=2 * DELAY).contains(&remaining) {
            return Ok(Self::Done);
        }
        // These nodes restore the timer from a snapshot, and the others from the log.
        for node in &conditions.healthy {
            if cluster.cx.random.client.bool() {
                clients.snapshot(cluster, *node)?;
            }
        }
        let due_at = now + remaining * 1_000_000 / cluster.cx.plan.clock_rates().0;
        Ok(Self::Idle { timer: Timer { due, due_at }, restart_at: now + IDLE })
    }

    /// Waits until a leader that has applied its log no longer has the timer, which has then fired.
    /// The log time stops without a leader, so the time `leaderless` extends the deadline.
    fn await_timer(cluster: &mut Cluster<'_>, timer: Timer, mut leaderless: u64) -> Step<Self> {
        let is_ready = |node: &usize| cluster.raft(*node).is_some_and(Raft::is_caught_up_leader);
        match cluster.leader().filter(is_ready) {
            Some(leader) if cluster.nodes[leader].timer() != Some(timer.due) => {
                cluster.cx.coverage.timer_trials += 1;
                return Ok(Self::Fired);
            }
            Some(_) => {}
            None => leaderless += PROBE_INTERVAL,
        }
        let late = cluster.cx.now().saturating_sub(timer.due_at);
        cluster.require(
            "timers",
            late <= LOSS_MAX + leaderless.min(ELECTION_MAX) + SLACK,
            || {
                let gap = millis(leaderless);
                let late = millis(late);
                format!(
                    "after a full restart and {gap} ms without a leader, a timer is {late} ms late"
                )
            },
        )?;
        Ok(Self::Restarted { timer, leaderless })
    }
}
