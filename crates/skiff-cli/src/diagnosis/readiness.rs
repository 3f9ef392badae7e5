//! Members that run in a working cluster, but fail their readiness probe.
//!
//! A status cannot show that a member's reads time out, and the doctor does not know the address of
//! `/readyz`. So the doctor makes the probe's linearizable read itself, through each member.

use std::time::Duration;

use skiff::{Client, Consistency, NodeStanding, ReadError, Status};
use skiff_kv::{Kv, Query};
use tokio::task::JoinSet;

use super::{
    Finding, Severity, Survey,
    cluster::Cluster,
    finding::is_explained,
    table::{
        CERTIFICATE_EXPIRING, DISK_LOW, Kind, MEMBER_NOT_READY, ONE_WAY_PARTITION, PARTITION,
        STATUS, TLS_RELOAD_FAILED, TWO_INSTANCES,
    },
};

/// The limit of `/readyz` for its read.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// Findings that do not keep a member from reading.
const UNRELATED: &[Kind] = &[DISK_LOW, CERTIFICATE_EXPIRING, TLS_RELOAD_FAILED];

/// Fills in [`Survey::failed_reads`].
pub(crate) async fn probe_reads(client: &Client<Kv>, survey: &mut Survey) {
    let mut reads = JoinSet::new();
    for node in &survey.nodes {
        let Some(status) = node.status.as_ref().filter(|status| status.is_ready()) else {
            continue;
        };
        // A group has no probe of its own, and a read would wake it.
        if status.group.is_some() {
            continue;
        }
        let client = client.clone().with_timeout(READ_TIMEOUT);
        let address = node.address.clone();
        let id = status.node.clone();
        reads.spawn(async move {
            let read = client.query_at(Some(&address), Consistency::Linearizable, Query::Len).await;
            // Another state machine rejects the query, but only after the read has succeeded.
            matches!(
                read,
                Err(ReadError::Timeout
                    | ReadError::Unreachable { .. }
                    | ReadError::NotLeader { .. })
            )
            .then_some(id)
        });
    }
    survey.failed_reads = reads.join_all().await.into_iter().flatten().collect();
}

/// Reports each member that is not ready, unless an earlier finding gives the cause.
pub(super) fn check(cluster: &Cluster<'_>, findings: &mut Vec<Finding>) {
    let mut causes = findings.clone();
    causes.retain(|finding| !finding.is_any(UNRELATED));
    // These causes concern several members, and name none of them.
    let is_shared = |finding: &Finding| {
        finding.is_any(&[PARTITION, ONE_WAY_PARTITION, TWO_INSTANCES])
            || (finding.severity == Severity::Critical
                && finding.node.as_ref().is_none_or(|name| cluster.leads(name)))
    };
    if cluster.leader().is_none() || causes.iter().any(is_shared) {
        return;
    }
    for status in cluster.statuses().filter(|status| !is_explained(&causes, &status.id)) {
        // That is part of adding a member, and the doctor has a note for it.
        if cluster.survey.catching_up.contains(&status.id) {
            continue;
        }
        let Some(reason) = reason(cluster.survey, status) else { continue };
        let step = cluster.survey.step("To compare its indexes with the leader's", STATUS);
        let problem = format!("`{}` is not ready: {reason}", status.id);
        findings.push(Finding::warning(&MEMBER_NOT_READY, problem, step).on(&status.id));
    }
}

/// Why the member is not ready; `None` if it is.
fn reason(survey: &Survey, status: &Status) -> Option<String> {
    if let Some(reason) = &status.unready {
        return Some(reason.clone());
    }
    if status.standing() != NodeStanding::Member {
        return Some("it has not joined the cluster yet".to_owned());
    }
    if status.leader.is_none() {
        return Some("it knows no leader".to_owned());
    }
    if !survey.failed_reads.contains(&status.node) {
        return None;
    }
    let replay = if status.replaying { ", because it is replaying its log" } else { "" };
    Some(format!("it did not complete a linearizable read within {READ_TIMEOUT:?}{replay}"))
}
