//! Moves one group's replica from the source to a target.

use std::{
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use skiff_replica::{ChangeError, ChangeRejection};
use tokio::time::{Instant, sleep};

use super::survey::{Host, Survey, View};
use crate::{
    client::link::refusal,
    status::{MemberRole, MemberStatus, NodeStanding},
};

/// The pause before a group is examined again.
const PAUSE: Duration = Duration::from_millis(100);
const NO_LEADER: ChangeError = ChangeError::NotLeader { leader: None };
/// The error of a move that the leader may still complete.
const UNFINISHED: ChangeError = ChangeError::Timeout { begun: true };

pub(super) struct Mover<'a> {
    survey: &'a Survey,
    source: &'a str,
    targets: Vec<Target<'a>>,
    /// The time that each group may take.
    timeout: Duration,
    began: Instant,
}

struct Target<'a> {
    host: &'a Host,
    /// Its replicas, including those that this call has assigned to it.
    replicas: AtomicUsize,
    /// Whether a group has waited in vain for this host. The remaining groups then avoid it, instead
    /// of using up a timeout each.
    is_down: AtomicBool,
}

/// One group's choice of a target.
#[derive(Default)]
struct Choice<'a> {
    /// Kept between attempts, because another choice would leave an empty replica behind.
    target: Option<&'a Target<'a>>,
    /// The names of the hosts that have refused to start the replica.
    refused_by: Vec<&'a str>,
    last_refusal: Option<ChangeError>,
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
        targets: Vec<&'a Host>,
        timeout: Duration,
    ) -> Self {
        let target = |host: &'a Host| Target {
            host,
            replicas: host.status.groups.len().into(),
            is_down: false.into(),
        };
        let targets = targets.into_iter().map(target).collect();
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
    pub(super) async fn move_group(&self, group: u64) -> Result<bool, ChangeError> {
        let lists_source = |view: &View| {
            view.leader.is_some() && view.members.iter().any(|it| it.name == self.source)
        };
        let mut had_replica = self.survey.groups.get(&group).is_some_and(lists_source);
        let deadline = Instant::now() + self.timeout;
        let mut choice = Choice::default();
        let mut had_leader = self.survey.had_leader(group);
        loop {
            let view = self.survey.view(group, choice.target.map(|it| it.host)).await;
            if self.is_done(&view) {
                if self.survey.has_stray_replica(group, self.source) {
                    return Err(stray_replica(self.source));
                }
                return Ok(had_replica);
            }
            had_replica |= lists_source(&view);
            // The groups without a quorum share one timeout, since there may be thousands.
            had_leader |= view.leader.is_some();
            if !had_leader && self.began.elapsed() >= self.timeout {
                return Err(NO_LEADER);
            }
            let result = self.attempt(group, &view, &mut choice).await;
            match result {
                Err(Setback::Final(error)) => return Err(error),
                _ if Instant::now() < deadline => sleep(PAUSE).await,
                Ok(()) => return Ok(true),
                Err(Setback::Transient(error)) => return Err(error),
                Err(Setback::TargetDown(error)) => {
                    if let Some(target) = choice.target {
                        target.is_down.store(true, Relaxed);
                    }
                    return Err(error);
                }
            }
        }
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
        let leader = view.leader.as_ref().ok_or(Setback::Transient(NO_LEADER))?;
        let is_joint = view.members.iter().any(|it| it.role() == MemberRole::Leaving);
        if is_joint || view.members.iter().all(|it| it.name != self.source) {
            return Err(Setback::Transient(UNFINISHED));
        }
        // The target's supervisor would give the group its own type of state machine.
        if let Some(host) = self.survey.host_outside_supervisor(group) {
            return Err(Setback::Final(unsupervised(&host.status.id)));
        }
        let host = self.choose(group, view, choice)?.host;
        match self.survey.client.start_replica(group, &host.address).await {
            Ok(()) => {}
            Err(ChangeError::Disconnected) => {
                let message =
                    format!("no response from {}: start that host, or use another", host.address);
                let why = ChangeRejection::NobodyThere;
                return Err(Setback::TargetDown(ChangeError::Refused { why, message }));
            }
            Err(error @ ChangeError::Other(_)) => {
                choice.target = None;
                choice.refused_by.push(&host.status.id);
                choice.last_refusal = Some(error.clone());
                return Err(Setback::Transient(error));
            }
            Err(error) => return Err(Setback::Transient(error)),
        }
        let client = self.survey.client.group(group);
        client.cluster.prefer(leader.address.clone());
        client.replace(self.source, &host.status.address).await.map_err(|error| match error {
            ChangeError::Other(_) | ChangeError::Refused { why: ChangeRejection::TooOld, .. } => {
                Setback::Final(error)
            }
            // This includes `NotFresh`. The target may have a stale replica from an earlier stay,
            // which now learns of its removal. The next attempt starts an empty one.
            _ => Setback::Transient(error),
        })
    }

    /// Chooses the target, and prefers one at which an earlier attempt or call has begun.
    fn choose<'s>(
        &'s self,
        group: u64,
        view: &View,
        choice: &mut Choice<'s>,
    ) -> Result<&'s Target<'s>, Setback> {
        let is_successor = |it: &MemberStatus| it.replaces.as_deref() == Some(self.source);
        let is_eligible = |target: &&Target<'_>| {
            let name = target.host.status.id.as_str();
            // Using another member as the replacement would leave the group a replica short.
            let is_member = view.members.iter().any(|it| it.name == name && !is_successor(it));
            (!is_member || name == self.source)
                && !target.is_down.load(Relaxed)
                && !choice.refused_by.contains(&name)
        };
        if let Some(target) = choice.target.filter(is_eligible) {
            return Ok(target);
        }
        let best = self.targets.iter().filter(is_eligible).min_by_key(|target| {
            let is_joining = view.members.iter().any(|it| is_successor(it) && target.runs(it));
            let replica = target.host.replica(group);
            let is_waiting = replica.is_some_and(|it| it.standing == NodeStanding::Fresh.as_str());
            (!is_joining, !is_waiting, target.replicas.load(Relaxed))
        });
        // A leader of an earlier release does not report which member a joining one replaces. That
        // leader may be moving this very replica, which a second target would undo.
        let is_unclear = |it: &MemberStatus| {
            it.role() == MemberRole::Joining
                && it.replaces.is_none()
                && self.targets.iter().any(|target| target.runs(it))
        };
        if view.members.iter().any(is_unclear) {
            return Err(Setback::Transient(UNFINISHED));
        }
        let Some(target) = best else {
            let error = choice.last_refusal.take().unwrap_or_else(|| no_target(&self.targets));
            return Err(Setback::Final(error));
        };
        target.replicas.fetch_add(1, Relaxed);
        choice.target = Some(target);
        Ok(target)
    }
}

impl Target<'_> {
    fn runs(&self, member: &MemberStatus) -> bool {
        member.name == self.host.status.id && member.address == self.host.status.address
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
fn no_target(targets: &[Target<'_>]) -> ChangeError {
    let mut reasons = Vec::new();
    for Target { host, is_down, .. } in targets {
        let reason =
            if is_down.load(Relaxed) { "has stopped responding" } else { "has a member's name" };
        reasons.push(format!("`{}` at {} {reason}", host.status.id, host.address));
    }
    let message = format!(
        "no host can take the replica ({}); use a running host whose name is not in the group",
        reasons.join(", ")
    );
    refusal("ENOTARGET", message).into()
}
