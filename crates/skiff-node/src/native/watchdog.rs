//! Reports a node as unavailable while its event loop is blocked, while a leader task is stuck,
//! or while the program asks for it.

use std::{future::pending, time::Duration};

use skiff::{Node, Role, internal::catalog};
use tokio::time::{Interval, MissedTickBehavior, interval};

use super::{job::Job, link::Link, machine::Machine, profile::Profile};

const PROBES_PER_TIMEOUT: u32 = 10;
const PERIOD_MIN: Duration = Duration::from_millis(5);
const PERIOD_MAX: Duration = Duration::from_millis(250);
/// A follower reports this many times sooner than a leader, because that costs no election.
const FOLLOWER_FACTOR: u32 = 5;

pub(crate) struct Watchdog<P: Profile> {
    node: Node<Machine<P>>,
    /// `None` if `stall_timeout` is off.
    probes: Option<Probes>,
    /// Counted in probes, so that a pause of the whole process is not taken for a blocked loop.
    blocked_for: Duration,
    is_blocked: bool,
    is_withdrawn: bool,
    /// Whether an aborted run of a leader task has not settled in time.
    is_task_stuck: bool,
}

/// The schedule on which the event loop is probed.
struct Probes {
    /// Ticks when a probe is due.
    ticks: Interval,
    /// The node's `stall_timeout`: how long a leader's event loop may be blocked.
    timeout: Duration,
}

impl<P: Profile> Watchdog<P> {
    pub(crate) fn new(node: Node<Machine<P>>) -> Self {
        let probes = node.options().stall_timeout.map(|timeout| {
            let mut ticks = interval((timeout / PROBES_PER_TIMEOUT).clamp(PERIOD_MIN, PERIOD_MAX));
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            Probes { ticks, timeout }
        });
        Self {
            node,
            probes,
            blocked_for: Duration::ZERO,
            is_blocked: false,
            is_withdrawn: false,
            is_task_stuck: false,
        }
    }

    pub(crate) fn set_available(&mut self, is_available: bool) {
        self.is_withdrawn = !is_available;
        self.report();
    }

    pub(crate) fn set_task_stuck(&mut self, is_stuck: bool) {
        self.is_task_stuck = is_stuck;
        let mut conditions = Vec::new();
        if is_stuck {
            let problem = "a whileLeader run has not settled within options.stallTimeout after its \
                           signal aborted, so the task cannot run again on this node";
            let detail =
                "Pass the signal to everything that the task awaits, or raise stallTimeout";
            conditions.push(catalog::LEADER_TASK_STUCK.condition_with(problem, detail));
        }
        self.node.report("whileLeader", conditions);
        self.report();
    }

    /// Waits until the next probe is due, and makes it. Cancel safe.
    pub(crate) async fn probe(&mut self, link: &Link) {
        let Some(Probes { ticks, timeout }) = &mut self.probes else { return pending().await };
        ticks.tick().await;
        let has_turned = link.probe();
        self.blocked_for =
            if has_turned { Duration::ZERO } else { self.blocked_for + ticks.period() };
        let leads = self.node.role() == Role::Leader;
        let limit = if leads { *timeout } else { *timeout / FOLLOWER_FACTOR };
        let is_blocked = !has_turned && (self.is_blocked || self.blocked_for >= limit);
        if is_blocked == self.is_blocked {
            return;
        }
        self.is_blocked = is_blocked;
        self.report();
        if is_blocked && leads {
            let message = "the leader's event loop was blocked for options.stallTimeout, so any \
                           healthy voter takes over: move long synchronous work to a worker";
            link.put(Job::Warn { code: "ESTALLED", message: message.to_owned() });
        }
    }

    fn report(&self) {
        self.node.set_available(!self.is_blocked && !self.is_withdrawn && !self.is_task_stuck);
    }
}
