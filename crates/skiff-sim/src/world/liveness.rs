//! After the fault phase, a healthy majority must recover, stay stable, and pass the trials.
//!
//! A cluster that does nothing violates no safety property, and no progress can be required while
//! faults last. The simulator therefore ends the faults, except for at most one permanent fault,
//! and then sets deadlines. Each `Event::Probe` takes one step through these stages:
//!
//! 1. `progress`: the healthy nodes elect a leader, serve requests and apply the whole log. The
//!    timer trials run here, and progress is required again after each.
//! 2. `stability`: that leader stays, and serves every request.
//! 3. The sleep, stall, transfer and succession trials, in this order.
//!
//! A *trial* causes one disturbance in an otherwise healthy cluster, so it can require an exact
//! reaction within a short time. It runs only if it is *fair*: the plan's settings and the
//! remaining faults allow a correct cluster to pass it.
//!
//! For example, if the leader's disk hangs permanently, that leader must step down, and another
//! must be elected and stay. No trial follows, because a fault remains.

mod conditions;
mod distant_timer_trial;
mod progress;
mod sleep_trial;
mod stability;
mod stall_trial;
mod succession_trial;
mod timer_trial;
mod transfer_trial;

use skiff_replica::core::Raft;

pub(crate) use self::progress::REPLACE_TIMEOUT;
use self::{
    conditions::{Conditions, PROBE_INTERVAL, Subject},
    progress::Progress,
    sleep_trial::{SleepTrial, common_leader},
    stability::{Stability, Status},
    stall_trial::StallTrial,
    succession_trial::SuccessionTrial,
    timer_trial::TimerTrial,
    transfer_trial::TransferTrial,
};
use super::{
    clients::Clients,
    cluster::Cluster,
    context::{Context, Step},
    queue::Event,
};
use crate::{
    checker::{commit_delay::CommitDelay, snapshots::is_same_content},
    plan::{Action, Feature, PermanentFault},
    random::pick,
};

pub(crate) struct Liveness {
    conditions: Conditions,
    stages: Stages,
    /// The lost identities that the deadline already allows for.
    identities_lost: u64,
}

/// The stages of the check, in their order. Each of the last five exists once it has begun.
struct Stages {
    /// Until then, a group that may sleep must find a leader without requests.
    unaided_until: Option<u64>,
    progress: Progress,
    timer_trial: TimerTrial,
    stability: Option<Stability>,
    sleep_trial: Option<SleepTrial>,
    stall_trial: Option<StallTrial>,
    transfer_trial: Option<TransferTrial>,
    succession_trial: Option<SuccessionTrial>,
}

impl Liveness {
    /// Ends the fault phase.
    pub(crate) fn begin(cluster: &mut Cluster<'_>, clients: &mut Clients) -> Step<Self> {
        let conditions = Conditions::establish(cluster, clients)?;
        let progress = Progress::new(cluster, &conditions);
        let timer_trial = TimerTrial::Pending;
        let stability = None;
        let stall_trial = None;
        let transfer_trial = None;
        // A sleeping group wakes for a request, so the probes would hide a group that sleeps
        // without a leader. Where it is fair, the group must first elect one unaided.
        let keeps_members =
            |it: &Action| matches!(it, Action::Demote { .. }) || !it.changes_membership();
        let is_unaided = cluster.cx.plan.has(Feature::Sleep)
            && conditions.is_fault_free(&cluster.cx)
            && !cluster.has_wiped_member()
            && cluster.cx.plan.actions.iter().all(|(_, it)| keeps_members(it));
        let stages = Stages {
            unaided_until: is_unaided.then(|| cluster.cx.now() + sleep_trial::TIMEOUT),
            sleep_trial: None,
            progress,
            timer_trial,
            stability,
            stall_trial,
            transfer_trial,
            succession_trial: None,
        };
        cluster.cx.queue.after(PROBE_INTERVAL, 0, Event::Probe);
        Ok(Self { conditions, stages, identities_lost: cluster.cx.activity.identities_lost })
    }

    /// Gives a node that has just lost its identity the time to replace its former membership.
    pub(crate) fn allow_for_rejoins(&mut self, cx: &mut Context<'_>) {
        if self.identities_lost < cx.activity.identities_lost {
            self.identities_lost = cx.activity.identities_lost;
            self.stages.restart(cx, REPLACE_TIMEOUT);
        }
    }

    /// Takes the next step. Returns whether the run is over.
    pub(crate) fn probe(&mut self, cluster: &mut Cluster<'_>, clients: &mut Clients) -> Step<bool> {
        let Self { conditions, stages, .. } = self;
        let delay = if let Some(survivors) = conditions.survivors(cluster) {
            // Progress that other nodes have made proves nothing about the new set.
            if survivors != conditions.healthy {
                conditions.healthy = survivors;
                stages.restart(&mut cluster.cx, 0);
            }
            let delay = stages.advance(&mut Subject { cluster, clients, conditions })?;
            cluster.cx.reached.healed += u64::from(delay.is_none());
            delay
        } else {
            // Without an intact majority no progress can be required, so only safety is checked.
            let is_hopeless = stages.progress.is_hopeless(cluster.cx.now());
            cluster.cx.reached.unrecoverable += u64::from(is_hopeless);
            (!is_hopeless).then_some(PROBE_INTERVAL)
        };
        let Some(delay) = delay else { return Ok(true) };
        cluster.cx.queue.after(delay, 0, Event::Probe);
        Ok(false)
    }

    /// The healthy nodes, if the cluster has recovered.
    pub(crate) fn recovered_nodes(&self) -> Option<&[usize]> {
        self.stages.stability.is_some().then_some(self.conditions.healthy.as_slice())
    }

    /// Runs the final checks on the nodes if the cluster has recovered.
    pub(crate) fn finish(&self, cluster: &Cluster<'_>, clients: &Clients) -> Step {
        if let Some(healthy) = self.recovered_nodes() {
            check_equal_states(cluster, healthy)?;
            for node in healthy.iter().map(|node| &cluster.nodes[*node]) {
                let Some((raft, applied)) = node.raft().zip(node.applied()) else { continue };
                let checkers = &cluster.cx.checkers;
                checkers.strict("holds", checkers.holds.settled(raft, applied))?;
            }
            for node in healthy {
                let Some(raft) = cluster.raft(*node) else { continue };
                let checkers = &cluster.cx.checkers;
                let verdict = checkers.processes[*node].rescue.settled(raft, cluster.cx.now());
                checkers.strict("rescue", verdict)?;
            }
            clients.check_changes(&cluster.cx)?;
        }
        Ok(())
    }
}

impl Stages {
    /// Returns to the first stage, with its timeout extended by `extension`.
    fn restart(&mut self, cx: &mut Context<'_>, extension: u64) {
        self.progress.restart(cx.now() + extension);
        self.stability = None;
        self.stall_trial = None;
        cx.checkers.commit_delay = None;
    }

    /// Advances the current stage. Returns the time until the next step, or `None` once all stages
    /// have passed.
    fn advance(&mut self, subject: &mut Subject<'_, '_>) -> Step<Option<u64>> {
        if let Some(until) = self.unaided_until {
            let Subject { cluster, .. } = &*subject;
            cluster.require("sleep", subject.now() < until, || {
                "without requests, the nodes find no common leader".into()
            })?;
            self.unaided_until.take_if(|_| common_leader(subject).is_some());
            // This wait must not use up the timeout of the next stage.
            self.progress.restart(subject.now());
            return Ok(Some(PROBE_INTERVAL));
        }
        if let Some(trial) = &mut self.sleep_trial {
            let (true, Some(leader)) = (trial.advance(subject)?, subject.cluster.leader()) else {
                return Ok(Some(PROBE_INTERVAL));
            };
            self.sleep_trial = None;
            return self.begin_next_trial(subject, leader);
        }
        if let Some(trial) = &mut self.succession_trial {
            return Ok((!trial.advance(subject)?).then_some(PROBE_INTERVAL));
        }
        // Earlier stages keep their state, so the current stage is the last one that exists.
        match (&mut self.stability, &mut self.stall_trial, &mut self.transfer_trial) {
            (None, ..) => self.recover(subject)?,
            (Some(stability), None, None) => match stability.check(subject)? {
                Status::Running => {}
                Status::Outranked => self.restart(&mut subject.cluster.cx, 0),
                Status::Passed { leader } => {
                    self.sleep_trial = SleepTrial::begin(subject);
                    if self.sleep_trial.is_none() {
                        return self.begin_next_trial(subject, leader);
                    }
                    subject.cluster.cx.checkers.commit_delay = None;
                }
            },
            (_, Some(trial), None) => {
                return match (trial.advance(subject)?, subject.cluster.leader()) {
                    (None, Some(leader)) => self.begin_next_trial(subject, leader),
                    (delay, _) => Ok(delay),
                };
            }
            (.., Some(trial)) => {
                if trial.advance(subject)? {
                    // The last trial may leave no running node for the final checks.
                    check_equal_states(subject.cluster, &subject.conditions.healthy)?;
                    self.succession_trial = SuccessionTrial::begin(subject);
                    return Ok(self.succession_trial.as_ref().map(|_| PROBE_INTERVAL));
                }
            }
        }
        Ok(Some(PROBE_INTERVAL))
    }

    /// Waits for progress and runs the timer trials. Then begins the period of stability.
    fn recover(&mut self, subject: &mut Subject<'_, '_>) -> Step {
        if self.timer_trial.is_running() {
            self.timer_trial.advance(subject)?;
            if !self.timer_trial.is_running() {
                // The trial may have crashed nodes, so the cluster gets a new timeout to recover.
                self.restart(&mut subject.cluster.cx, 0);
            }
            return Ok(());
        }
        let Some(leader) = self.progress.check(subject)? else { return Ok(()) };
        self.timer_trial.begin(subject, leader)?;
        if self.timer_trial.is_running() {
            return Ok(());
        }
        let Subject { cluster, conditions, .. } = subject;
        let is_placed = !conditions.is_outranked(cluster, leader);
        let cx = &mut cluster.cx;
        cx.coverage.leaders_placed += u64::from(is_placed && cx.plan.has(Feature::Priorities));
        // The isolated node returns once the others have a leader.
        if let PermanentFault::Away(_) = conditions.fault {
            cx.network.end_partition(None);
        }
        if cx.plan.commit_interval > 0 && conditions.is_fault_free(cx) {
            cx.checkers.commit_delay = Some(CommitDelay::default());
        }
        self.stability = Some(Stability::new(cluster, leader));
        Ok(())
    }

    /// Begins the stall trial if it is still due, and otherwise the transfer trial. Returns the
    /// time until the next step, or `None` if the run allows no such trial.
    fn begin_next_trial(
        &mut self,
        subject: &mut Subject<'_, '_>,
        leader: usize,
    ) -> Step<Option<u64>> {
        let Subject { cluster, conditions, .. } = subject;
        let successors: Vec<_> = conditions.successors(cluster, leader).collect();
        let is_fair = conditions.is_fault_free(&cluster.cx) && !cluster.is_crash_point_run();
        if successors.is_empty() || !is_fair {
            return Ok(None);
        }
        // A transfer waits until the whole log is committed. Without a no-op, a new leader cannot
        // commit its predecessor's last entries before the next command.
        let awaits_command =
            |raft: &Raft| raft.committed() < raft.last().index && raft.last().term < raft.term();
        if !cluster.cx.plan.knobs.noop && cluster.raft(leader).is_some_and(awaits_command) {
            return Ok(None);
        }
        if cluster.cx.plan.stall_timeout.is_some() && self.stall_trial.is_none() {
            self.stall_trial = Some(StallTrial::new(cluster, leader));
            cluster.cx.checkers.commit_delay = None;
            return Ok(Some(stall_trial::SETTLE));
        }
        let successor = pick(&mut cluster.cx.random.client, &successors);
        self.transfer_trial = TransferTrial::begin(subject, leader, successor)?;
        Ok(Some(PROBE_INTERVAL))
    }
}

/// The nodes that have applied the most entries must have the same state and sessions.
fn check_equal_states(Cluster { cx, nodes, .. }: &Cluster<'_>, healthy: &[usize]) -> Step {
    let highest = healthy.iter().filter_map(|node| nodes[*node].applied()).max();
    let mut first = None;
    for node in healthy.iter().filter(|node| nodes[**node].applied() == highest) {
        let Some(applier) = nodes[*node].machine().map(|it| it.applier()) else { continue };
        let state = cx.check("equal_states", applier.capture())?;
        let state = [&applier.sessions().head()[..], &state].concat();
        let (other, expected) = first.get_or_insert_with(|| (node, state.clone()));
        cx.require("equal_states", is_same_content(expected, &state), || {
            format!("the states of n{other} and n{node} differ after the same entries")
        })?;
    }
    Ok(())
}
