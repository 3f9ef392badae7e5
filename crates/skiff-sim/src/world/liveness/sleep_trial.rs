//! An idle group must sleep without a message, wake without an election, and replace a crashed
//! leader without a client's request.
//!
//! The trial disturbs the group in stages. After each, it waits for a *rest*: a period in which all
//! healthy nodes sleep and no message is sent. It then checks the effect of the disturbance, and
//! causes the next.
//!
//! The group must also ignore a repeated `Sleep`, and the members must succeed a crashed leader in
//! order of priority. One scenario fills all disks: the group must sleep, and move its leadership
//! within 3 s once the followers have space.

use skiff_replica::{
    Input, Notice,
    core::{LogTime, Raft, Term},
    transport::Signal,
};

use super::conditions::Subject;
use crate::{
    checker::sleep::ReceivedSleep,
    plan::{Feature, MS, Request, SECOND},
    world::{
        cluster::Cluster,
        context::{ELECTION_TIMEOUT, Step},
        driver::Driver,
        node::Crash,
    },
};

/// The time for an election, for the members to catch up, and for a transfer that backs off.
pub(super) const TIMEOUT: u64 = 70 * SECOND;
/// A group must stay asleep and silent for this long. It exceeds every election timeout and lease.
const REST: u64 = SECOND;
const HEARTBEAT_INTERVAL: u64 = 50 * MS;
/// A leader stays awake for a timer that is at most this far away.
const NEAR_TIMER: u64 = 10 * ELECTION_TIMEOUT;
/// A timer that is this far away does not come near during the trial.
const DISTANT_TIMER: u64 = 1_000 * SECOND;
const DOWNTIME: u64 = 5 * SECOND;
/// If the reserve is larger, the trial begins with disks of this size, which count as full.
const SMALL_DISK: u64 = 1 << 29;

/// What last disturbed the group.
#[derive(Clone, Copy, Debug)]
enum Stage {
    Requests,
    DisksFilled,
    FollowersFreed,
    LeaderFreed,
    FollowerWoken {
        term: Term,
        pre_votes_lost: u64,
    },
    CommandSent {
        time: LogTime,
    },
    /// `outranked` is a follower that must let another campaign first.
    LeaderCrashed {
        leader: usize,
        outranked: Option<usize>,
    },
    LeaderRestarted,
}

pub(super) struct SleepTrial {
    stage: Stage,
    began_at: u64,
    rest: Rest,
}

/// The current period in which all healthy nodes sleep and no message is sent.
struct Rest {
    /// The simulated time at which the period began, in nanoseconds.
    since: u64,
    /// The number of messages that all nodes had sent by then; zero before the first step.
    messages: u64,
}

impl SleepTrial {
    pub(super) fn begin(subject: &Subject<'_, '_>) -> Option<Self> {
        let now = subject.now();
        let plan = subject.cluster.cx.plan;
        // Without a no-op, a new leader cannot commit its log.
        let is_fair = plan.knobs.noop
            && plan.knobs.pre_vote
            && subject.conditions.is_fault_free(&subject.cluster.cx)
            && !subject.cluster.has_churn();
        (plan.has(Feature::Sleep) && is_fair).then_some(Self {
            stage: Stage::Requests,
            began_at: now,
            rest: Rest { since: now, messages: 0 },
        })
    }

    /// Takes one step. Returns whether the trial has passed.
    pub(super) fn advance(&mut self, subject: &mut Subject<'_, '_>) -> Step<bool> {
        let now = subject.now();
        let cluster = &*subject.cluster;
        let stage = self.stage;
        let require =
            |holds, text| cluster.require("sleep", holds, || format!("after {stage:?}, {text}"));
        if let Stage::LeaderCrashed { leader, outranked } = stage {
            let delay =
                outranked.and_then(|it| cluster.cx.checkers.processes[it].sleep.failover_delay);
            require(
                delay.is_none_or(|it| it >= HEARTBEAT_INTERVAL),
                "a follower campaigns out of turn",
            )?;
            // The old leader restarts after `DOWNTIME`, which is thus the deadline of the election.
            require(!cluster.nodes[leader].is_running(), "no leader was elected")?;
            self.stage = cluster.leader().map_or(stage, |_| Stage::LeaderRestarted);
            return Ok(false);
        }
        let sleeps = |node: &usize| cluster.nodes[*node].replica().is_some_and(|it| it.is_asleep());
        let messages = cluster.cx.activity.messages;
        let is_outranked =
            cluster.leader().is_some_and(|it| subject.conditions.is_outranked(cluster, it));
        let is_full =
            |node: usize| cluster.nodes[node].replica().is_some_and(|it| it.status().disk_full);
        let awaits_disks = match stage {
            Stage::DisksFilled => !cluster.all().all(is_full),
            Stage::FollowersFreed => cluster.leader().is_some_and(is_full),
            Stage::LeaderFreed => cluster.all().any(is_full),
            _ => false,
        };
        require(!awaits_disks || now < self.began_at + 3 * SECOND, "the change has no effect")?;
        // The rest starts again after any activity, and while the group still has work to do.
        if is_outranked
            || awaits_disks
            || self.rest.messages != messages
            || !subject.conditions.healthy.iter().all(sleeps)
        {
            self.rest = Rest { since: now, messages };
        }
        let leader = common_leader(subject);
        // The entries for a timer that is not distant would interrupt the rests of the next stages.
        if leader.and_then(|it| time_left(cluster, it)).is_some_and(|left| left < DISTANT_TIMER) {
            check_awake_for_timer(cluster)?;
            return Ok(now >= self.began_at + REST / 4);
        }
        let leading = leader.and_then(|leader| Some((leader, cluster.raft(leader)?)));
        let Some((leader, raft)) = leading.filter(|_| now >= self.rest.since + REST) else {
            return require(
                now < self.began_at + TIMEOUT,
                "the group does not sleep under its preferred leader",
            )
            .map(|()| false);
        };
        let is_current = |node: &usize| cluster.nodes[*node].applied() == Some(raft.last().index);
        require(
            subject.conditions.healthy.iter().all(is_current),
            "a member sleeps while it lags",
        )?;
        let followers: Vec<_> = subject.conditions.successors(cluster, leader).collect();
        let term = raft.term();
        let time = raft.last_time();
        let pre_votes_lost = cluster.cx.reached.pre_votes_lost;
        // The group has rested. The next stage gets a full timeout and needs a rest of its own.
        self.began_at = now;
        self.rest.since = now;
        self.stage = match stage {
            Stage::Requests if cluster.cx.plan.knobs.reserve_bytes > Some(SMALL_DISK) => {
                cluster.nodes.iter().for_each(|it| it.disk.files().limit(Some(SMALL_DISK)));
                Stage::DisksFilled
            }
            Stage::DisksFilled => {
                let node = &cluster.nodes[leader];
                let latest = node.now(&cluster.cx).after(40 * ELECTION_TIMEOUT);
                let wakes =
                    node.replica().and_then(|it| it.deadline()).is_some_and(|at| at <= latest);
                require(wakes, "an unfit replica sleeps too long")?;
                followers.iter().for_each(|it| cluster.nodes[*it].disk.files().limit(None));
                Stage::FollowersFreed
            }
            Stage::FollowersFreed => {
                cluster.nodes.iter().for_each(|it| it.disk.files().limit(None));
                Stage::LeaderFreed
            }
            Stage::Requests | Stage::LeaderFreed => {
                wake(subject, *followers.first().unwrap_or(&leader))?;
                Stage::FollowerWoken { term, pre_votes_lost }
            }
            Stage::FollowerWoken { term: before, pre_votes_lost: lost } => {
                // A campaign would have raised the term, or have had its pre-vote rejected.
                require((before, lost) == (term, pre_votes_lost), "a node has campaigned")?;
                subject.send(leader, Request::Command, SECOND)?;
                Stage::CommandSent { time }
            }
            Stage::CommandSent { time: before } => {
                require(
                    time == before || time.0 > before.0 + REST,
                    "the log time stood still during sleep",
                )?;
                // The leader may crash only if its followers are a majority without it.
                if 2 * followers.len() <= raft.membership().voters.len() {
                    return Ok(true);
                }
                // A follower can defer only to a priority that it has received.
                let outranked = followers.iter().copied().find(|node| {
                    let checkers = &cluster.cx.checkers;
                    let own = cluster.nodes[*node].settings().priority;
                    let known = &checkers.processes[*node].sleep;
                    followers.iter().any(|it| known.priority_of(checkers.logs[*it].node) > own)
                });
                let (node, cx) = subject.cluster.node(leader);
                cx.checkers.processes.iter_mut().for_each(|it| it.sleep.failover_delay = None);
                node.crash(cx, Crash::PowerCut, DOWNTIME);
                Stage::LeaderCrashed { leader, outranked }
            }
            Stage::LeaderCrashed { .. } | Stage::LeaderRestarted => {
                subject.cluster.cx.coverage.sleep_trials += 1;
                return Ok(true);
            }
        };
        Ok(false)
    }
}

/// The log time from a node's last entry to its timer.
fn time_left(cluster: &Cluster<'_>, node: usize) -> Option<u64> {
    let due = cluster.nodes[node].timer()?;
    Some(due.0.saturating_sub(cluster.raft(node)?.last_time().0))
}

/// The leader must not sleep while its timer is near.
pub(super) fn check_awake_for_timer(cluster: &Cluster<'_>) -> Step {
    let Some(leader) = cluster.leader() else { return Ok(()) };
    let is_near = time_left(cluster, leader).is_some_and(|left| left <= NEAR_TIMER);
    let sleeps = cluster.nodes[leader].replica().is_some_and(|it| it.is_asleep());
    cluster.require("sleep", !(is_near && sleeps), || {
        "the leader sleeps although its timer is near".into()
    })
}

/// The leader, if every healthy node follows it.
pub(super) fn common_leader(
    Subject { cluster, conditions, .. }: &Subject<'_, '_>,
) -> Option<usize> {
    let followed = |node: &usize| cluster.raft(*node).and_then(Raft::leader);
    cluster
        .leader()
        .filter(|leader| conditions.healthy.iter().all(|it| followed(it) == followed(leader)))
}

/// Wakes a node for a reason that its leader does not see, and delivers its last `Sleep` again.
fn wake(Subject { cluster, clients, .. }: &mut Subject<'_, '_>, number: usize) -> Step {
    let (node, cx) = cluster.node(number);
    if let (now, Some(replica)) = (node.now(cx), node.replica_mut()) {
        // Changing the availability and changing it back wakes the replica, and leaves it fit.
        replica.notify(now, Notice::Available(false));
        replica.notify(now, Notice::Available(true));
    }
    let order = cx.checkers.processes[number].sleep.order.take();
    if let Some(ReceivedSleep { link, envelope }) = order {
        node.step(cx, Input::Signal { link, signal: Signal::Received(envelope) });
        let is_awake = node.replica().is_none_or(|it| !it.is_asleep());
        cluster.require("sleep", is_awake, || "a duplicated `Sleep` undoes a wake-up".into())?;
    }
    Driver::new(cluster, *clients, number).run_jobs()
}
