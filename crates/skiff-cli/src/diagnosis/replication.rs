//! Members that have diverged, are stuck, or lag behind the leader.
//!
//! Divergence is read from the members' last comparison. The doctor starts none.

use indicatif::HumanBytes;
use skiff::{NodeStanding, Role, Status, internal::Problem};

use super::{
    Finding,
    cluster::{Cluster, Member, election_timeout_ms},
    finding::is_explained,
    remedy::{Command, Setting},
    table::{
        MEMBER_LAGGING, MEMBER_WAITING, ONE_WAY_PARTITION, PARTITION, REPLICA_DIVERGED,
        STATE_MACHINE_STUCK, STATUS,
    },
};
use crate::output::text::HumanDuration;

/// A member lags once it lacks an entry of this age, in election timeouts and at least.
const LAG_TIMEOUTS: u64 = 10;
const LAG_MIN_MS: u64 = 3_000;
/// The limit if the leader does not know the age, because the entry predates its start.
const LAG_ENTRIES: u64 = 1_000;

pub(super) fn diverged(cluster: &Cluster<'_>, findings: &mut Vec<Finding>) {
    let comparisons = || cluster.statuses().filter_map(|status| status.divergence.as_ref());
    let decided = || comparisons().filter(|found| !found.equal.is_empty());
    for member in &cluster.members {
        let name = member.name;
        let found = decided().find(|found| found.different.contains(name));
        if found.is_none()
            && member.status.is_none_or(|status| status.standing() != NodeStanding::Diverged)
        {
            continue;
        }
        let problem = match found.cloned() {
            Some(mut found) => {
                found.different.retain(|other| other == name);
                found.to_string()
            }
            None => format!("the state of `{name}` has diverged from the majority"),
        };
        let program = cluster.survey.program_of(&[name]);
        let rejoin = program.setting(Setting::Rejoin);
        let advice = format!(
            "If `{name}` still runs, and a restart with the right program does not help, remove it \
             from the cluster. Then start it with its usual options and {rejoin}, which \
             quarantines its data and fetches the state from the others"
        );
        let step = cluster.survey.step_for(program, advice, Command::Serve("--rejoin"));
        findings.push(Finding::critical(&REPLICA_DIVERGED, problem, step).on(name));
    }
    if let Some(found) = comparisons().find(|_| decided().next().is_none()) {
        findings.push(Finding::critical(
            &REPLICA_DIVERGED,
            found.to_string(),
            cluster.survey.step(
                "No majority agrees, so stop writing now. Back up each member, and restore the \
                 cluster from the file with the correct state",
                Command::OtherNodes("skiff backup FILE --local --nodes ADDRESS"),
            ),
        ));
    }
}

pub(super) fn progress(cluster: &Cluster<'_>, findings: &mut Vec<Finding>) {
    let is_partitioned =
        findings.iter().any(|finding| finding.is_any(&[PARTITION, ONE_WAY_PARTITION]));
    let has_absent = cluster.members.iter().any(|member| !member.is_running);
    for member in cluster.members.iter().filter(|member| member.is_running) {
        let mut finding = member.status.and_then(|status| stuck(cluster, status));
        if finding.is_none() && !is_explained(findings, member.name) {
            // A leader waits for absent voters before it promotes a learner.
            let status =
                member.status.filter(|status| !(has_absent && status.role() == Role::Leader));
            finding = status.and_then(|status| waiting(cluster, status));
            if finding.is_none() && !is_partitioned {
                finding = lagging(cluster, member);
            }
        }
        findings.extend(finding.map(|finding| finding.on(member.name)));
    }
}

fn stuck(cluster: &Cluster<'_>, status: &Status) -> Option<Finding> {
    let ms = cluster.survey.problems(status).into_iter().find_map(|problem| match problem {
        Problem::MachineStuck { ms, .. } => Some(ms),
        _ => None,
    })?;
    let name = &status.id;
    let time = HumanDuration(ms);
    let problem = format!(
        "the state machine of `{name}` has made no progress for {time}: it has applied {} of {} \
         committed entries",
        status.applied, status.committed
    );
    let step = cluster.survey.step("To follow the applied index", STATUS);
    let finding = Finding::warning(&STATE_MACHINE_STUCK, problem, step);
    Some(finding.critical_if(cluster.leads(name)))
}

fn waiting(cluster: &Cluster<'_>, status: &Status) -> Option<Finding> {
    let reasons =
        cluster.survey.problems(status).into_iter().find_map(|problem| match problem {
            Problem::Waiting { reasons } => Some(reasons.join("; ")),
            _ => None,
        })?;
    let problem = format!("`{}` is waiting: {reasons}", status.id);
    let advice = format!(
        "To replace it, start an empty node with {} and run",
        cluster.survey.no_bootstrap()
    );
    let step = cluster.survey.step(advice, &cluster.replace_command(&status.id));
    Some(Finding::warning(&MEMBER_WAITING, problem, step))
}

fn lagging(cluster: &Cluster<'_>, member: &Member<'_>) -> Option<Finding> {
    let leader = cluster.survey.leader()?;
    let peer = member.seen_by(leader).filter(|peer| peer.connected)?;
    let (matched, entries) = peer.matched.zip(peer.trails_by).filter(|(_, lag)| *lag > 0)?;
    let lacks = leader.committed.saturating_sub(member.status.map_or(matched, |own| own.durable));
    // A new leader does not know yet what its followers have, and counts their lag from zero.
    let is_unmatched = matched == 0 && peer.transfer.is_none();
    let is_behind = lacks > 0 && !(is_unmatched && lacks <= LAG_ENTRIES);
    let limit = election_timeout_ms(cluster.survey).saturating_mul(LAG_TIMEOUTS).max(LAG_MIN_MS);
    let is_late = match peer.trails_by_ms {
        Some(ms) => ms > limit,
        None => entries > LAG_ENTRIES || peer.transfer.is_some(),
    };
    // The leader's own verdict does not cover learners.
    let is_lagging = peer.lagging || (is_behind && is_late);
    if !is_lagging || cluster.survey.catching_up.contains(member.name) {
        return None;
    }
    let noun = if entries == 1 { "entry" } else { "entries" };
    let mut problem = format!("`{}` is {entries} {noun} behind the leader", member.name);
    if let Some(ms) = peer.trails_by_ms {
        problem += &format!(", the oldest from {} ago", HumanDuration(ms));
    }
    if let Some(transfer) = peer.transfer {
        let kept = HumanBytes(transfer.kept);
        let size = HumanBytes(transfer.size);
        problem += &format!(", and has received {kept} of a snapshot of {size}");
    }
    let rate = cluster.survey.program_of(&[&leader.id]).setting(Setting::SnapshotRate);
    let advice = format!(
        "If the member receives heartbeats but no entries, large packets may be dropped. If it \
         receives a snapshot, check the leader's {rate}. To replace the member, start an empty \
         node with {} and run",
        cluster.survey.no_bootstrap()
    );
    let step = cluster.survey.step(advice, &cluster.replace_command(member.name));
    Some(Finding::warning(&MEMBER_LAGGING, problem, step))
}
