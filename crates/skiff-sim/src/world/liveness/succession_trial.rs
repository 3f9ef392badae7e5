//! The leader gets a cause to transfer leadership, and one voter, the decoy, gets a handicap. Another
//! voter must lead the very next term. The seed selects both, and the trial ends the run.
//!
//! The decoy gets a higher priority than the other followers, so a leader that ignores the handicap
//! chooses it. If the handicap is a low priority, the other followers get the higher one instead.
//!
//! The trial needs three or more voters, all healthy. If all state machines are slow, leadership
//! must stay unless one gets ahead. If all nodes shut down, the leader must not wait.

use std::collections::VecDeque;

use skiff_replica::{Index, LocalRequest, MemberChange, Notice, Term, core::Raft};

use super::conditions::Subject;
use crate::{
    plan::{MS, Request, SECOND, Successor},
    random::{pick, stream},
    world::{
        cluster::Cluster,
        context::{ELECTION_TIMEOUT, Step},
        driver::Driver,
        node::{Crash, FOREVER},
    },
};

/// The time for a stopped node to return, and for new priorities to spread.
const SETTLE: u64 = 3 * ELECTION_TIMEOUT;
/// The time between the handicap and the cause. It allows for two slow writes.
const LEAD_TIME: u64 = ELECTION_TIMEOUT;
/// Slow enough to impair a node, but not to fail its election.
const SLOW_WRITE: u64 = 120 * MS;
const COMMAND_INTERVAL: u64 = 30 * MS;
const HANG: u64 = 3_600 * SECOND;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    Request,
    Shutdown,
    Demotion,
    Unavailable,
    LastResort,
    HungDisk,
    /// The host reports the hung disk, so the leader must not wait for a write of its own to time out.
    ReportedHungDisk,
    /// The leader's state machine makes progress, but too slowly.
    Backlog,
    /// All state machines do. Only a node that gets ahead may take over.
    BacklogOfAll,
    /// The leader shuts down, and its first choice crashes during the transfer.
    LostSuccessor,
    /// All nodes shut down, so the leader must not wait for a successor.
    ShutdownOfAll,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Handicap {
    None,
    LowPriority,
    SlowMachine,
    SlowDisk,
    ReportedHungDisk,
    Unavailable,
    LastResort,
    FailedTask,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Settling,
    Handicapped,
    Transferring,
}

/// An observation of the leader's commit index.
struct ObservedCommit {
    /// The commit index.
    index: Index,
    /// The simulated time of the observation, in nanoseconds.
    at: u64,
}

pub(super) struct SuccessionTrial {
    cause: Cause,
    handicap: Handicap,
    leader: usize,
    decoy: usize,
    term: Term,
    stage: Stage,
    since: u64,
    command_at: u64,
    /// The observed commit indexes that the leader has not applied, oldest first.
    backlog: VecDeque<ObservedCommit>,
    /// Since when that backlog has been longer than the stall timeout.
    overdue_since: Option<u64>,
    /// Whether any node has applied more than the leader.
    was_overtaken: bool,
    /// The run's unknown outcomes before the leader's disk was made to hang.
    unknown_before_hang: Option<u64>,
}

impl SuccessionTrial {
    /// Returns `None` unless all voters are healthy and the leader has a choice.
    pub(super) fn begin(subject: &mut Subject<'_, '_>) -> Option<Self> {
        let since = subject.now();
        let Subject { cluster, conditions, .. } = subject;
        let leader = cluster.leader()?;
        let raft = cluster.raft(leader)?;
        let others = Vec::from_iter(conditions.successors(cluster, leader));
        if others.len() < 2 || others.len() + 1 < raft.membership().voters.len() {
            return None;
        }
        let term = raft.term();
        let random = &mut stream(cluster.cx.plan.seed, 60);
        let cause = Cause::sample(random, cluster.cx.plan.stall_timeout.is_some());
        let handicap = Handicap::sample(random, cause);
        let decoy = pick(random, &others);
        cluster.cx.checkers.commit_delay = None;
        cluster.cx.trace(leader, || format!("succession trial: {cause:?}, n{decoy}: {handicap:?}"));
        Some(Self {
            cause,
            handicap,
            leader,
            decoy,
            term,
            stage: Stage::Settling,
            since,
            command_at: 0,
            backlog: VecDeque::new(),
            overdue_since: None,
            was_overtaken: false,
            unknown_before_hang: None,
        })
    }

    /// Takes one step: sets the priorities, then injects the handicap, then the cause, and then
    /// waits for the successor. Returns whether the trial is over.
    pub(super) fn advance(&mut self, subject: &mut Subject<'_, '_>) -> Step<bool> {
        let now = subject.now();
        let waited = subject.now() - self.since;
        let stage = self.stage;
        match stage {
            Stage::Settling if waited < SETTLE => self.set_priorities(subject)?,
            // After an unplanned election the trial would prove nothing, so it is skipped.
            Stage::Settling if !self.is_settled(subject) => return Ok(true),
            Stage::Settling => {
                self.inject_handicap(subject)?;
                self.stage = Stage::Handicapped;
                self.since = now;
            }
            Stage::Handicapped if waited < LEAD_TIME => self.send_command(subject)?,
            // The decoy catches up, so that only its latency counts against it.
            Stage::Handicapped if self.handicap == Handicap::SlowDisk && waited < 2 * LEAD_TIME => {
            }
            Stage::Handicapped => {
                if matches!(self.cause, Cause::HungDisk | Cause::ReportedHungDisk) {
                    self.unknown_before_hang = Some(subject.cluster.cx.reached.unknown);
                }
                self.inject_cause(subject)?;
                self.stage = Stage::Transferring;
                self.since = now;
            }
            Stage::Transferring if self.check(subject.cluster, waited)? => {
                let has_successor =
                    subject.cluster.leader().is_some_and(|next| next != self.leader);
                subject.cluster.cx.reached.handed_over_in_calm += u64::from(has_successor);
                // A hung leader must release its commands with unknown outcomes. The statistics
                // describe the plan's faults, and that disk is not one of them.
                if let Some(unknown) = self.unknown_before_hang {
                    subject.cluster.cx.reached.unknown = unknown;
                }
                subject.cluster.cx.coverage.succession_trials += 1;
                return Ok(true);
            }
            Stage::Transferring if self.cause == Cause::LostSuccessor => {
                let (decoy, cx) = subject.cluster.node(self.decoy);
                decoy.crash(cx, Crash::Kill, FOREVER);
            }
            Stage::Transferring => self.send_command(subject)?,
        }
        Ok(false)
    }

    /// Only the handicap counts against the decoy. The leader stays until it has a cause.
    fn set_priorities(&self, subject: &mut Subject<'_, '_>) -> Step {
        let is_low = self.handicap == Handicap::LowPriority;
        subject.cluster.all().try_for_each(|node| {
            let priority = u32::from(node == self.leader || (node == self.decoy) != is_low);
            configure(subject, node, Notice::Priority(priority))
        })
    }

    /// The transfer trial stopped a node, whose return can cause an election without pre-votes.
    fn is_settled(&self, Subject { cluster, conditions, .. }: &Subject<'_, '_>) -> bool {
        let follows = |raft: &Raft| raft.term() == self.term && raft.leader().is_some();
        conditions.healthy.iter().all(|node| cluster.raft(*node).is_some_and(follows))
    }

    fn inject_handicap(&self, subject: &mut Subject<'_, '_>) -> Step {
        let decoy = self.decoy;
        match self.handicap {
            Handicap::None | Handicap::LowPriority => {}
            Handicap::SlowMachine => subject.cluster.nodes[decoy].slow_machine(HANG),
            Handicap::SlowDisk => subject.cluster.nodes[decoy].disk.slow_down(SLOW_WRITE, u64::MAX),
            Handicap::ReportedHungDisk => configure(subject, decoy, Notice::DiskHung(true))?,
            Handicap::Unavailable => configure(subject, decoy, Notice::Available(false))?,
            Handicap::LastResort => configure(subject, decoy, Notice::LastResort(true))?,
            Handicap::FailedTask => configure(subject, decoy, Notice::LeaderTaskFailed)?,
        }
        Ok(())
    }

    /// Gives the leader its cause to transfer leadership.
    fn inject_cause(&self, subject: &mut Subject<'_, '_>) -> Step {
        let leader = self.leader;
        let Subject { cluster, clients, .. } = &mut *subject;
        let period = cluster.cx.plan.stall_timeout.unwrap_or_default() * 3 / 4;
        match self.cause {
            Cause::Request => drop(clients.transfer(cluster, leader, Successor::Anybody)?),
            Cause::Shutdown => clients.shut_down(cluster, leader, FOREVER)?,
            Cause::Demotion => {
                let change = MemberChange::Demote { name: format!("n{leader}") };
                clients.change(cluster, leader, LocalRequest::Change(change))?
            }
            Cause::Unavailable => configure(subject, leader, Notice::Available(false))?,
            Cause::LastResort => configure(subject, leader, Notice::LastResort(true))?,
            Cause::HungDisk => cluster.nodes[leader].disk.slow_down(HANG, u64::MAX),
            Cause::ReportedHungDisk => {
                cluster.nodes[leader].disk.slow_down(HANG, u64::MAX);
                configure(subject, leader, Notice::DiskHung(true))?
            }
            Cause::Backlog => cluster.nodes[leader].slow_machine(period),
            Cause::BacklogOfAll => {
                cluster.nodes.iter_mut().for_each(|node| node.slow_machine(period))
            }
            Cause::LostSuccessor => {
                // The hung disk keeps the decoy from winning its election before `advance` kills
                // it.
                cluster.nodes[self.decoy].disk.slow_down(HANG, u64::MAX);
                clients.shut_down(cluster, leader, FOREVER)?;
            }
            Cause::ShutdownOfAll => {
                cluster.all().try_for_each(|node| clients.shut_down(cluster, node, FOREVER))?
            }
        }
        Ok(())
    }

    fn send_command(&mut self, subject: &mut Subject<'_, '_>) -> Step {
        let is_idle = matches!(self.cause, Cause::LostSuccessor | Cause::ShutdownOfAll);
        if !is_idle && subject.now() >= self.command_at {
            self.command_at = subject.now() + COMMAND_INTERVAL;
            subject.send(self.leader, Request::Command, 10 * SECOND)?;
        }
        Ok(())
    }

    /// Checks the leader's reaction, `waited` after the cause. Returns whether the trial has
    /// passed.
    fn check(&mut self, cluster: &Cluster<'_>, waited: u64) -> Step<bool> {
        let Self { cause, handicap, leader, decoy, .. } = *self;
        let require = |holds, text: &str| {
            cluster.require("succession", holds, || {
                format!("n{leader} {text} (cause: {cause:?}, handicap of n{decoy}: {handicap:?})")
            })
        };
        let stall_timeout = cluster.cx.plan.stall_timeout.unwrap_or_default();
        let overdue = self.observe_backlog(cluster, stall_timeout);
        let has_run_out = waited > 3 * stall_timeout + SECOND;
        match (cause, cluster.leader().filter(|next| *next != leader)) {
            (Cause::ShutdownOfAll, _) => {
                require(waited <= ELECTION_TIMEOUT / 2, "waits although all nodes shut down")?;
                Ok(!cluster.nodes[leader].is_running())
            }
            (Cause::BacklogOfAll, None) => Ok(has_run_out),
            (Cause::BacklogOfAll, Some(_)) => {
                require(self.was_overtaken, "chose a voter that is just as slow").map(|()| true)
            }
            (_, Some(next)) => {
                // A later term would mean that an election has failed first.
                let is_direct = cluster.raft(next).map(Raft::term) == Some(self.term.next());
                require(next != decoy && is_direct, "did not choose the best voter").map(|()| true)
            }
            // Backpressure can keep the backlog short.
            (Cause::Backlog, None) => {
                require(overdue <= ELECTION_TIMEOUT, "leads despite its backlog")
                    .map(|()| has_run_out)
            }
            (_, None) => {
                let detection = if cause == Cause::HungDisk { 3 * ELECTION_TIMEOUT } else { 0 };
                require(waited <= detection + ELECTION_TIMEOUT * 3 / 4, "has no successor")
                    .map(|()| false)
            }
        }
    }

    /// Returns how long the leader has had a backlog that it must notice.
    fn observe_backlog(&mut self, cluster: &Cluster<'_>, timeout: u64) -> u64 {
        let now = cluster.cx.now();
        let applied = cluster.nodes[self.leader].applied();
        self.was_overtaken |= cluster.nodes.iter().any(|node| node.applied() > applied);
        if let Some(raft) = cluster.raft(self.leader) {
            self.backlog.push_back(ObservedCommit { index: raft.committed(), at: now });
        }
        self.backlog.retain(|it| Some(it.index) > applied);
        // Clocks drift, and the leader samples its backlog with each heartbeat.
        let limit = timeout + timeout / 10 + ELECTION_TIMEOUT / 3;
        let is_overdue = self.backlog.front().is_some_and(|it| now - it.at > limit);
        self.overdue_since = is_overdue.then(|| self.overdue_since.unwrap_or(now));
        self.overdue_since.map_or(0, |since| now - since)
    }
}

impl Cause {
    fn sample(random: &mut fastrand::Rng, has_stall_timeout: bool) -> Self {
        if has_stall_timeout && random.bool() {
            return pick(random, &[Self::Backlog, Self::BacklogOfAll]);
        }
        pick(
            random,
            &[
                Self::Request,
                Self::Shutdown,
                Self::Demotion,
                Self::Unavailable,
                Self::LastResort,
                Self::HungDisk,
                Self::ReportedHungDisk,
                Self::LostSuccessor,
                Self::ShutdownOfAll,
            ],
        )
    }
}

impl Handicap {
    fn sample(random: &mut fastrand::Rng, cause: Cause) -> Self {
        let all = [
            Self::SlowDisk,
            Self::LowPriority,
            Self::SlowMachine,
            Self::Unavailable,
            Self::LastResort,
            Self::FailedTask,
            Self::ReportedHungDisk,
        ];
        match cause {
            Cause::BacklogOfAll | Cause::LostSuccessor | Cause::ShutdownOfAll => Self::None,
            // Without the leader's disk or vote, the quorum may need the decoy's disk.
            Cause::Demotion | Cause::HungDisk | Cause::ReportedHungDisk => pick(random, &all[1..]),
            _ => pick(random, &all),
        }
    }
}

/// Changes a setting of a running replica, and runs the resulting jobs.
fn configure(subject: &mut Subject<'_, '_>, node: usize, notice: Notice) -> Step {
    let now = subject.cluster.nodes[node].now(&subject.cluster.cx);
    let Some(replica) = subject.cluster.nodes[node].replica_mut() else { return Ok(()) };
    replica.notify(now, notice);
    Driver::new(subject.cluster, subject.clients, node).run_jobs()
}
