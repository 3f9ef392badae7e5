//! Connects the runs of leader tasks, on the application's runtime, with the replica.
//!
//! A run of a *graceful* task needs a *permit*, which the replica withdraws before a planned change
//! of leader. The replica then waits for the notice that no such run is left. The permit and the
//! runs share one lock, so no run can start after that notice.
//!
//! A run of any task is dropped when its term ends, but only if its future is polled. A run that
//! blocks its thread is *stuck*: the next run cannot start, so the node should not lead.
//!
//! The leader checks once per heartbeat interval whether it has waited too long for a graceful run.
//! A removal or demotion that cannot begin yet, for example because too few voters respond, neither
//! withdraws the permit nor waits for a run.

use std::{collections::BTreeMap, time::Duration};

use skiff_replica::{Input, Instant, Notice, Replica, Term};
use tokio::sync::watch;

use super::mailbox::Mailbox;
use crate::{Condition, clock::nanos, condition::catalog};

/// The longest wait for a run if the stall timeout is off.
const DEFAULT_GRACE: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Registry {
    /// The term in which graceful tasks may run.
    pub(crate) permit: Option<Term>,
    runs: BTreeMap<u64, Run>,
    next_id: u64,
}

struct Run {
    term: Term,
    is_graceful: bool,
    /// From when the run counts as stuck. It is set once the leadership of `term` has ended.
    stuck_at: Option<Instant>,
    is_stuck: bool,
}

/// The handles' access to the registry. Each graceful task has one subscription.
#[derive(Clone)]
pub(crate) struct Runs {
    registry: watch::Sender<Registry>,
    stall_timeout: Option<Duration>,
    mailbox: Mailbox,
}

impl Runs {
    pub(crate) fn new(stall_timeout: Option<Duration>, mailbox: Mailbox) -> Self {
        Self { registry: watch::Sender::new(Registry::default()), stall_timeout, mailbox }
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Registry> {
        self.registry.subscribe()
    }

    /// The longest wait for the graceful tasks, if there are any.
    pub(crate) fn grace(&self) -> Option<Duration> {
        (self.registry.receiver_count() > 0).then(|| self.stall_timeout.unwrap_or(DEFAULT_GRACE))
    }

    /// Registers a run, unless it is graceful and has no permit.
    pub(crate) fn begin(&self, term: Term, is_graceful: bool) -> Option<RunGuard<'_>> {
        let mut guard = None;
        self.registry.send_if_modified(|registry| {
            if !is_graceful || registry.permit == Some(term) {
                let id = registry.next_id;
                registry.next_id += 1;
                registry
                    .runs
                    .insert(id, Run { term, is_graceful, stuck_at: None, is_stuck: false });
                guard = Some(RunGuard { runs: self, id });
            }
            // Subscribers wait only for the permit.
            false
        });
        guard
    }
}

/// Keeps a run registered.
pub(crate) struct RunGuard<'a> {
    runs: &'a Runs,
    id: u64,
}

impl Drop for RunGuard<'_> {
    fn drop(&mut self) {
        let mut run = None;
        self.runs.registry.send_if_modified(|registry| {
            run = registry.runs.remove(&self.id);
            false
        });
        // The driver must wake up, to continue a change of leader or to clear the condition.
        if run.is_some_and(|run| run.is_graceful || run.is_stuck) {
            self.runs.mailbox.input(Input::Timeout);
        }
    }
}

/// What the replica and the status must know about the runs.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Summary {
    /// Whether a graceful run of the current term exists, or may start at any time.
    may_run: bool,
    is_stuck: bool,
    /// When the next run becomes stuck.
    check_at: Option<Instant>,
}

/// The driver's side of the registry.
pub(crate) struct LeaderTasks {
    runs: Runs,
    reported: Summary,
    /// The application's own report, which a stuck run overrides.
    is_available: bool,
}

impl LeaderTasks {
    pub(crate) fn new(runs: Runs) -> Self {
        Self { runs, reported: Summary::default(), is_available: true }
    }

    /// Whether the last update found nothing that a later one must undo.
    pub(super) fn is_idle(&self) -> bool {
        self.reported == Summary::default()
    }

    pub(super) const fn is_stuck(&self) -> bool {
        self.reported.is_stuck
    }

    pub(super) const fn deadline(&self) -> Option<Instant> {
        self.reported.check_at
    }

    pub(super) fn set_available(
        &mut self,
        is_available: bool,
        replica: &mut Replica,
        now: Instant,
    ) {
        self.is_available = is_available;
        replica.notify(now, Notice::Available(is_available && !self.is_stuck()));
    }

    /// Publishes the permit, and reports the runs to the replica. Returns whether anything has
    /// changed, in which case the replica may have new jobs.
    pub(super) fn update(&mut self, replica: &mut Replica, now: Instant) -> bool {
        let mut grace = None;
        let leads = replica.raft().filter(|raft| raft.is_leader()).map(|raft| raft.term());
        let mut summary = Summary::default();
        self.runs.registry.send_if_modified(|registry| {
            // The tasks are counted under the lock. Otherwise a new one could start a run on the
            // old permit, only to have that permit withdrawn and its result discarded.
            grace = self.runs.grace();
            let permit = replica.leader_task_term().filter(|_| grace.is_some());
            summary.may_run = permit.is_some();
            for run in registry.runs.values_mut() {
                if leads == Some(run.term) {
                    summary.may_run |= run.is_graceful;
                } else if let Some(timeout) = self.runs.stall_timeout {
                    let at = *run.stuck_at.get_or_insert_with(|| now.after(nanos(timeout)));
                    if at <= now {
                        run.is_stuck = true;
                        summary.is_stuck = true;
                    } else {
                        summary.check_at = Some(summary.check_at.unwrap_or(at).min(at));
                    }
                }
            }
            std::mem::replace(&mut registry.permit, permit) != permit
        });
        let before = std::mem::replace(&mut self.reported, summary);
        if summary.may_run != before.may_run {
            replica.notify(now, Notice::LeaderTasks(grace.filter(|_| summary.may_run).map(nanos)));
        }
        if summary.is_stuck != before.is_stuck {
            self.set_available(self.is_available, replica, now);
        }
        summary != before
    }

    pub(super) fn conditions(&self) -> Vec<Condition> {
        if !self.is_stuck() {
            return Vec::new();
        }
        let problem = "a run of a leader task has outlasted its leadership by the stall timeout, so \
                       the task cannot run again on this node";
        let detail =
            "Move blocking work out of the task, and keep polling the future of `while_leader`";
        vec![catalog::LEADER_TASK_STUCK.condition_with(problem, detail)]
    }
}
