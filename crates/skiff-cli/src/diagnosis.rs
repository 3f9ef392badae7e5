//! Derives findings from a survey. The checks run from causes to effects, and a check skips a
//! member whose trouble an earlier finding explains.
//!
//! A check states the problem with its values. The remedy comes from the problem's row in `table`,
//! and the check adds only a step for this cluster, with a command.

mod access;
mod availability;
mod certificates;
mod cluster;
mod conditions;
mod failed_replicas;
mod finding;
mod instances;
mod links;
mod readiness;
mod remedy;
mod replication;
mod storage;
mod survey;
mod table;
#[cfg(test)]
mod tests;
mod transfers;
mod versions;

pub(crate) use self::{
    access::unreachable_leader,
    cluster::{election_timeout_ms, is_in_contact},
    conditions::reported,
    failed_replicas::probe_failures,
    finding::{Finding, Severity},
    instances::is_foreign,
    readiness::probe_reads,
    survey::{DISCOVERY_TIMEOUT, Refusal, Survey, SurveyedNode, survey, survey_within},
    table::{ETCD_MOVE_WAITING, MEMORY_LOW},
    transfers::Transfers,
};
use self::{cluster::Cluster, table::Course};

/// A node that has run for less than this may not have all its connections yet.
const STARTUP_MS: u64 = 2_000;

/// The problems that the survey shows, root causes first. Empty if the cluster is healthy.
pub(crate) fn diagnose(survey: &Survey) -> Vec<Finding> {
    let mut findings = examine(survey, STARTUP_MS);
    if survey.has_peer_files {
        findings.iter_mut().for_each(certificates::advise_for_peer_files);
    }
    findings
}

/// Whether a survey that is taken shortly afterwards can be expected to give the same findings.
pub(crate) fn is_settled(survey: &Survey) -> bool {
    // A member that is cut off loses its leader well before its links count as silent.
    Cluster::new(survey).is_none_or(|cluster| cluster.agrees_on_leader())
        && examine(survey, 0).iter().all(|finding| finding.kind.course == Course::Lasting)
}

/// Whether the findings can still change through an election, or as a silent link times out.
pub(crate) fn depends_on_timeouts(survey: &Survey) -> bool {
    let findings = examine(survey, 0);
    let is_lost = findings.iter().any(|finding| finding.is(&table::QUORUM_LOST));
    let is_electing = Cluster::new(survey).is_some_and(|cluster| {
        !cluster.agrees_on_leader() || (cluster.leader().is_none() && !is_lost)
    });
    is_electing || findings.iter().any(|finding| finding.kind.course == Course::DependsOnTimeouts)
}

fn examine(survey: &Survey, startup_ms: u64) -> Vec<Finding> {
    let mut findings = certificates::validity(survey);
    findings.extend(failed_replicas::check(survey));
    if !findings.is_empty() && survey.statuses().next().is_none() {
        return findings;
    }
    if let Some(finding) = versions::old_cluster(survey) {
        return vec![finding];
    }
    let mut own = survey.clone();
    match access::no_response(survey).or_else(|| instances::check(survey)) {
        // With two instances that serve clients, no result can be attributed to the right one.
        Some(finding) if finding.severity == Severity::Critical => return vec![finding],
        Some(finding) => {
            own.nodes.retain(|node| {
                node.status.as_ref().is_none_or(|status| !is_foreign(survey, status))
            });
            findings.push(finding);
        }
        None => {}
    }
    let survey = &own;
    let Some(cluster) = Cluster::new(survey) else {
        let mut findings = conditions::check(survey);
        findings.retain(|finding| finding.code == ETCD_MOVE_WAITING.code);
        return if findings.is_empty() { availability::without_members(survey) } else { findings };
    };
    replication::diverged(&cluster, &mut findings);
    storage::check(&cluster, &mut findings);
    access::refusals(&cluster, &mut findings);
    versions::old_members(survey, &mut findings);
    availability::absent_members(&cluster, &mut findings);
    links::check(&cluster, startup_ms, &mut findings);
    access::unchecked(&cluster, &mut findings);
    replication::progress(&cluster, &mut findings);
    availability::consequences(&cluster, &mut findings);
    findings.extend(conditions::check(survey));
    readiness::check(&cluster, &mut findings);
    findings.extend(versions::check(&cluster));
    findings.extend(certificates::maintenance(survey));
    findings
}
