//! Moves one group's replica from the source to a target.

use std::{collections::BTreeMap, time::Duration};

use skiff_replica::{ChangeError, ChangeRejection, Outcome, transport::Ask};
use tokio::time::{Instant, sleep};

use super::{
    DRAINED,
    survey::{Survey, View},
    target::{self, Fault, Target},
};
use crate::{
    client::link::refusal,
    status::{MemberRole, MemberStatus, NodeStanding},
};

/// The pause before a group is examined again.
pub(super) const PAUSE: Duration = Duration::from_millis(100);
const NO_LEADER: ChangeError = ChangeError::NotLeader { leader: None };
/// The error of a move that the leader may still complete.
const UNFINISHED: ChangeError = ChangeError::Timeout { begun: true };

pub(super) struct Mover<'a> {
    survey: &'a Survey,
    source: &'a str,
    targets: &'a [Target<'a>],
    /// The time that each group may take.
    timeout: Duration,
    began: Instant,
}

/// One group's choice of a target.
#[derive(Default)]
struct Choice<'a> {
    /// Kept between attempts, because another choice would leave an empty replica behind.
    target: Option<&'a Target<'a>>,
    /// The node ID that a leader has last reported as the source's successor.
    successor: Option<String>,
    /// The targets that cannot take this group, by name, each with the reason.
    rejected: BTreeMap<&'a str, String>,
    /// The error of the last target that was given up for a refusal or for its silence.
    last_refusal: Option<ChangeError>,
    /// Whether a leader may have started the replacement, which any later leader can complete.
    may_have_begun: bool,
}

/// Why a group has not moved.
pub(super) struct Failure {
    pub(super) error: ChangeError,
    /// The target, and what the leader is waiting for.
    pub(super) wait: Option<String>,
}

impl From<ChangeError> for Failure {
    fn from(error: ChangeError) -> Self {
        Self { error, wait: None }
    }
}

/// Why an attempt has not moved the group.
enum Setback {
    Transient(ChangeError),
    /// The chosen target does not respond.
    TargetDown(ChangeError),
    Final(ChangeError),
}

impl<'a> Mover<'a> {
    pub(super) fn new(
        survey: &'a Survey,
        source: &'a str,
        targets: &'a [Target<'a>],
        timeout: Duration,
    ) -> Self {
        Self { survey, source, targets, timeout, began: Instant::now() }
    }

    /// The groups that may have to move. Those without a leader come last, so that they have time
    /// for an election, and delay no other group.
    pub(super) fn remaining_groups(&self) -> Vec<u64> {
        let remaining = self.survey.groups.iter().filter(|(group, view)| {
            !self.is_done(view) || self.survey.has_stray_replica(**group, self.source)
        });
        let mut groups: Vec<_> = remaining.map(|(group, _)| *group).collect();
        groups.sort_by_key(|group| !self.survey.had_leader(*group));
        groups
    }

    /// Returns whether the source had a replica to move. A group that was changing its leader during
    /// the survey may turn out to have none.
    pub(super) async fn move_group(&self, group: u64) -> Result<bool, Failure> {
        let mut had_replica =
            self.survey.groups.get(&group).is_some_and(|it| it.lists(self.source));
        let mut deadline = Instant::now() + self.timeout;
        let mut choice = Choice::default();
        let mut had_leader = self.survey.had_leader(group);
        loop {
            let view = self.survey.view(group, choice.target.map(|it| it.host)).await;
            if self.is_done(&view) {
                if self.survey.has_stray_replica(group, self.source) {
                    return Err(stray_replica(self.source).into());
                }
                return Ok(had_replica);
            }
            had_replica |= view.lists(self.source);
            // The groups without a quorum share one timeout, since there may be thousands.
            had_leader |= view.leader.is_some();
            if !had_leader && self.began.elapsed() >= self.timeout {
                return Err(NO_LEADER.into());
            }
            let result = self.attempt(group, &view, &mut choice).await;
            // A target that stays silent has the whole timeout to return.
            if let (Err(Setback::TargetDown(error)), Some(target)) = (&result, choice.target)
                && Instant::now() >= deadline
            {
                target.exclude("has stopped responding".to_owned());
                choice.last_refusal = Some(error.clone());
            }
            // Finding a fault can take the whole timeout, so the next target gets its own.
            if choice.target.is_some_and(|target| choice.obstacle(target).is_some()) {
                choice.target = None;
                deadline = Instant::now() + self.timeout;
            }
            match result {
                Err(Setback::Final(error)) => return Err(error.into()),
                _ if Instant::now() < deadline => sleep(PAUSE).await,
                Ok(()) => return Ok(true),
                Err(Setback::Transient(error) | Setback::TargetDown(error)) => {
                    return Err(Failure { error, wait: self.describe_wait(group, &choice).await });
                }
            }
        }
    }

    async fn describe_wait(&self, group: u64, choice: &Choice<'_>) -> Option<String> {
        let target = choice.target?;
        let mut parts =
            vec![format!("the target is `{}` at {}", target.name(), target.host.address)];
        if let Some(leader) = self.survey.view(group, Some(target.host)).await.leader {
            parts.extend(leader.waits);
        }
        Some(parts.join("; "))
    }

    /// Whether the group no longer depends on the source's old replica.
    fn is_done(&self, view: &View) -> bool {
        let Some(leader) = &view.leader else { return false };
        let named: Vec<_> = view.members.iter().filter(|it| it.name == self.source).collect();
        match named[..] {
            // A removed leader has yet to transfer its leadership.
            [] => leader.name != self.source,
            // Under the same name and address, only the node ID distinguishes the new replica.
            [member] => {
                self.targets.iter().any(|target| target.runs(member))
                    && leader.reaches.contains(&member.address)
            }
            _ => false,
        }
    }

    /// Starts the replica on a target, and requests the replacement. Both steps are idempotent.
    async fn attempt<'s>(
        &'s self,
        group: u64,
        view: &View,
        choice: &mut Choice<'s>,
    ) -> Result<(), Setback> {
        let leader =
            view.leader.as_ref().ok_or_else(|| Setback::Transient(choice.without_leader()))?;
        let is_joint = view.members.iter().any(|it| it.role() == MemberRole::Leaving);
        if is_joint || view.members.iter().all(|it| it.name != self.source) {
            return Err(Setback::Transient(UNFINISHED));
        }
        // The target's supervisor would give the group its own type of state machine.
        if let Some(host) = self.survey.host_outside_supervisor(group) {
            return Err(Setback::Final(unsupervised(&host.status.id)));
        }
        let client = self.survey.client.group(group);
        client.cluster.prefer(leader.address.clone());
        // A voter's next successor supersedes the previous one, but a learner's does not.
        if let Some(abandoned) = self.abandoned_learner(view, choice) {
            client.remove(&abandoned.name).await.map_err(Setback::Transient)?;
            return Err(Setback::Transient(UNFINISHED));
        }
        let target = self.choose(group, view, choice)?;
        self.start_replica(group, target, choice).await?;
        let Err(error) = client.replace(self.source, &target.host.status.address).await else {
            choice.may_have_begun = true;
            return Ok(());
        };
        choice.may_have_begun |= error.outcome() != Outcome::NotApplied;
        match error {
            ChangeError::NotLeader { .. } => {
                return Err(Setback::Transient(choice.without_leader()));
            }
            ChangeError::Other(_) => return Err(Setback::Final(error)),
            ChangeError::Refused { why: ChangeRejection::TooOld, .. } => {
                choice.reject(target, format!("cannot join group {group}: {error}"));
                choice.last_refusal = Some(error.clone());
            }
            // The target may have a stale replica from an earlier stay, which now learns of its
            // removal. The next attempt starts an empty one.
            ChangeError::Refused { why: ChangeRejection::NotFresh, .. } => {}
            _ => match target.fault(&self.survey.client, group).await {
                Some(Fault::OfHost(reason)) => target.exclude(reason),
                Some(Fault::OfReplica(reason)) => choice.reject(target, reason),
                None => {}
            },
        }
        Err(Setback::Transient(error))
    }

    async fn start_replica<'s>(
        &'s self,
        group: u64,
        target: &'s Target<'s>,
        choice: &mut Choice<'s>,
    ) -> Result<(), Setback> {
        let address = &target.host.address;
        let Err(error) = self.survey.client.ask_host(address, &Ask::StartReplica { group }).await
        else {
            return Ok(());
        };
        match &error {
            ChangeError::Disconnected => {
                let message =
                    format!("no response from {address}: start that host, or use another");
                let why = ChangeRejection::NobodyThere;
                return Err(Setback::TargetDown(ChangeError::Refused { why, message }));
            }
            // A drain of that host has begun since the survey.
            _ if error.code() == DRAINED => target.exclude(target::DRAINED.to_owned()),
            ChangeError::Other(_) => {
                choice.reject(target, format!("has refused group {group}: {error}"));
                choice.last_refusal = Some(error.clone());
            }
            // A start can also wait for space.
            _ => {
                if let Some(Fault::OfHost(reason)) = target.fault(&self.survey.client, group).await
                {
                    target.exclude(reason);
                }
            }
        }
        Err(Setback::Transient(error))
    }

    fn is_successor(&self, member: &MemberStatus) -> bool {
        member.replaces.as_deref() == Some(self.source)
    }

    /// The successor of a learner, if its host has turned out to be unable to take the replica.
    fn abandoned_learner<'v>(
        &self,
        view: &'v View,
        choice: &Choice<'_>,
    ) -> Option<&'v MemberStatus> {
        view.members.iter().find(|member| {
            member.role() == MemberRole::Learner
                && self.is_successor(member)
                && self.targets.iter().any(|it| it.runs(member) && choice.obstacle(it).is_some())
        })
    }

    /// Chooses the target, and prefers one at which an earlier attempt or another call has begun.
    fn choose<'s>(
        &'s self,
        group: u64,
        view: &View,
        choice: &mut Choice<'s>,
    ) -> Result<&'s Target<'s>, Setback> {
        if let Some(successor) = view.members.iter().find(|it| self.is_successor(it)) {
            choice.successor = Some(successor.node.clone());
        }
        let is_chosen =
            |target: &Target<'_>| choice.target.is_some_and(|it| std::ptr::eq(it, target));
        let is_eligible = |target: &&Target<'_>| {
            // Using another member as the replacement would leave the group a replica short.
            let is_other_member = |it: &MemberStatus| {
                // A later leader does not report every successor as such.
                let may_succeed = it.replaces.is_none()
                    && match it.role() {
                        MemberRole::Joining => is_chosen(target),
                        MemberRole::Learner => choice.successor.as_ref() == Some(&it.node),
                        _ => false,
                    };
                it.name == target.name() && !self.is_successor(it) && !may_succeed
            };
            (target.name() == self.source || !view.members.iter().any(is_other_member))
                && choice.obstacle(target).is_none()
        };
        let best = self.targets.iter().filter(is_eligible).min_by_key(|target| {
            // Two calls that each kept their own choice would supersede each other for ever.
            let is_joining = view.members.iter().any(|it| self.is_successor(it) && target.runs(it));
            let replica = target.host.replica(group);
            let has_failed = replica.is_some_and(|it| it.last_error.is_some());
            let is_waiting = replica.is_some_and(|it| it.standing == NodeStanding::Fresh.as_str());
            (!is_joining, !is_chosen(target), has_failed, !is_waiting, target.replicas())
        });
        let Some(target) = best else {
            let is_source = |it: &&MemberStatus| it.name == self.source;
            let source = view.members.iter().find(is_source);
            let moves_learner = source.is_some_and(|it| it.role() == MemberRole::Learner);
            let refusal = choice.last_refusal.take();
            let error = refusal.unwrap_or_else(|| no_target(self.targets, choice, moves_learner));
            return Err(Setback::Final(error));
        };
        if !is_chosen(target) {
            target.assign();
        }
        choice.target = Some(target);
        Ok(target)
    }
}

impl<'a> Choice<'a> {
    /// `ENOTLEADER` promises that nothing has changed, so it must not hide an earlier attempt.
    const fn without_leader(&self) -> ChangeError {
        if self.may_have_begun { UNFINISHED } else { NO_LEADER }
    }

    fn reject(&mut self, target: &Target<'a>, reason: String) {
        target.reject(reason.clone());
        self.rejected.insert(target.name(), reason);
    }

    /// Why a target cannot take this group, whatever the group's members.
    fn obstacle(&self, target: &Target<'_>) -> Option<String> {
        target.exclusion().or_else(|| self.rejected.get(target.name()).cloned())
    }
}

fn stray_replica(source: &str) -> ChangeError {
    let message = format!(
        "the group's leader does not list `{source}`, whose replica does not respond and may have \
         other data; start that replica, or delete it if it is obsolete"
    );
    refusal("EGROUP", message).into()
}

fn unsupervised(host: &str) -> ChangeError {
    let message = format!(
        "the host `{host}` runs this group outside its supervisor, so it may have another type of \
         state machine; start the new replica in your program, and call `replace`"
    );
    refusal("EUNSUPERVISED", message).into()
}

/// Names each target, because a new host may have been given a member's name by mistake.
fn no_target(targets: &[Target<'_>], choice: &Choice<'_>, moves_learner: bool) -> ChangeError {
    let mut reasons = Vec::new();
    for target in targets {
        let reason =
            choice.obstacle(target).unwrap_or_else(|| "is in the group, by its name".to_owned());
        reasons.push(format!("`{}` at {} {reason}", target.name(), target.host.address));
    }
    let mut remedy = "use a working host whose name is not in the group".to_owned();
    if moves_learner {
        remedy += ", or complete an interrupted move with `skiff member replace`";
    }
    let message = format!("no host can take the replica ({}); {remedy}", reasons.join("; "));
    refusal("ENOTARGET", message).into()
}
