//! A group's replicas that have failed on their hosts. Only the host can give the cause, because a
//! failed replica answers no request.

use tokio::task::JoinSet;

use super::{Finding, Survey, survey::FailedReplica, table::REPLICA_FAILED};
use crate::{connect::Nodes, error::Failure};

/// Asks the surveyed hosts for the failures of the group that `nodes` selects, if it selects one.
pub(crate) async fn probe_failures(nodes: &mut Nodes, survey: &mut Survey) -> Result<(), Failure> {
    // The requests go to the hosts themselves, so their client must have no group.
    let Some(group) = nodes.group.take() else { return Ok(()) };
    let hosts = nodes.client();
    nodes.group = Some(group);
    let hosts = hosts?;
    let mut requests = JoinSet::new();
    // An address that has not responded would only cost another timeout.
    let responding = survey.nodes.iter().filter(|it| it.status.is_some() || it.refusal.is_some());
    for node in responding {
        let hosts = hosts.clone();
        let address = node.address.clone();
        requests.spawn(async move {
            let status = hosts.host_status(&address).await.ok()?;
            let replica = status.groups.into_iter().find(|replica| replica.group == group)?;
            Some(FailedReplica { host: status.id, error: replica.last_error? })
        });
    }
    let mut failed: Vec<_> = requests.join_all().await.into_iter().flatten().collect();
    failed.sort_by(|one, other| one.host.cmp(&other.host));
    failed.dedup_by(|one, other| one.host == other.host);
    survey.failed_replicas = failed;
    Ok(())
}

pub(super) fn check(survey: &Survey) -> Vec<Finding> {
    let finding = |replica: &FailedReplica| {
        let command = format!("skiff hosts --nodes ADDRESSES{}", survey.access_flags);
        let step = survey.step("To follow the restarts", &command);
        let finding = Finding::warning(&REPLICA_FAILED, replica.to_string(), step);
        let finding = finding.on(&replica.host);
        finding.critical_if(survey.leader().is_none())
    };
    survey.failed_replicas.iter().map(finding).collect()
}
