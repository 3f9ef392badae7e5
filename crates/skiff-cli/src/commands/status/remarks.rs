//! The lines below the table.

use skiff::{Status, internal::Problem};

use super::priorities;
use crate::{
    connect::connection_error,
    diagnosis::{Refusal, Survey, SurveyedNode, is_foreign, is_in_contact, reported},
    output::text::{HumanDuration, count, names},
};

pub(super) fn remarks(survey: &Survey) -> Vec<String> {
    let mut remarks = Vec::from_iter(leadership(survey));
    remarks.extend(survey.leader().and_then(|leader| {
        let left = HumanDuration(leader.lease_ms?);
        Some(format!("`{}` holds a read lease for another {left}", leader.id))
    }));
    remarks.extend(priorities::remark(survey));
    remarks.extend(feature_level(survey));
    let equal = survey.statuses().find_map(|status| Some((status.equal?, status.equal_ms?)));
    if let Some((index, ms)) = equal {
        let ago = HumanDuration(ms);
        remarks.push(format!("a majority had equal state at index {index}, checked {ago} ago"));
    }
    if let Some(found) = survey.statuses().find_map(|status| status.divergence.as_ref()) {
        remarks.push(found.to_string());
    }
    for (condition, nodes) in reported(survey) {
        remarks.push(format!("{condition} (on {})", names(nodes)));
    }
    remarks.extend(survey.failed_replicas.iter().map(ToString::to_string));
    for node in &survey.nodes {
        let Some(status) = &node.status else {
            remarks.push(no_status(survey, node));
            continue;
        };
        problems(survey, status, &mut remarks);
        if node.discovered && is_foreign(survey, status) {
            remarks.push(format!("{} belongs to another instance of the cluster", node.address));
        }
    }
    remarks
}

fn leadership(survey: &Survey) -> Option<String> {
    if let Some(leader) = survey.leader() {
        let voters = count(leader.voters, "voter");
        let failures = count(leader.tolerates.unwrap_or(0), "more failure");
        return Some(format!("`{}` leads {voters}; the cluster tolerates {failures}", leader.id));
    }
    let newest = survey.statuses().max_by_key(|status| (status.term, status.leader.is_some()))?;
    Some(match &newest.leader {
        Some(leader) => {
            format!("`{leader}` leads according to `{}`, but did not respond itself", newest.id)
        }
        None if survey.nodes.iter().any(|node| node.refusal == Some(Refusal::OldRelease)) => {
            "no leader among the nodes that responded, but an old node may lead".to_owned()
        }
        None => "no leader among these nodes: writes are unavailable".to_owned(),
    })
}

/// The level in use decides to which releases the cluster can roll back.
fn feature_level(survey: &Survey) -> Option<String> {
    let members = survey.statuses().filter(|status| !is_foreign(survey, status));
    // The level only rises, so a lower one comes from a member that lags.
    let level = members.filter_map(|status| status.feature_level_in_use).max()?;
    Some(format!("feature level in use: {level}; a rollback needs a version that supports it"))
}

fn no_status(survey: &Survey, node: &SurveyedNode) -> String {
    let address = &node.address;
    let error = node.error.as_deref().unwrap_or("no response");
    if node.refusal == Some(Refusal::OldRelease) {
        return error.to_owned();
    }
    // These errors name the address already.
    let line = if matches!(node.refusal, Some(Refusal::Tls | Refusal::Group)) {
        error.to_owned()
    } else {
        format!("{address}: {error}")
    };
    if let (Some(name), Some(id)) = (&node.name, &node.node)
        && let Some(new) = survey.namesake(name, id)
    {
        let at = &new.address;
        return format!(
            "{line}; the member `{name}` is gone, and a new node with its name runs at {at}"
        );
    }
    match node.name.as_ref().filter(|name| is_in_contact(survey, name)) {
        Some(name) => format!("{line}, but `{name}` is connected to the cluster"),
        None => line,
    }
}

fn problems(survey: &Survey, status: &Status, remarks: &mut Vec<String>) {
    let id = &status.id;
    for problem in survey.problems(status) {
        match problem {
            Problem::Waiting { reasons } => {
                remarks.extend(reasons.iter().map(|reason| format!("`{id}` is waiting: {reason}")));
            }
            Problem::Unready { reason, .. } => {
                remarks.push(format!("`{id}` is not ready: {reason}"))
            }
            Problem::WritesRefused { reason, .. } => {
                remarks.push(format!("`{id}` refuses writes: {reason}"));
            }
            Problem::MachineStuck { ms, .. } => {
                let time = HumanDuration(ms);
                remarks
                    .push(format!("the state machine of `{id}` has made no progress for {time}"));
            }
            Problem::VoterLagging { name } => {
                remarks.push(format!("`{name}` lags, and does not count as fault tolerance"));
            }
            Problem::Replaying => {
                let progress =
                    status.replay_end.map(|end| format!(" (at index {} of {end})", status.applied));
                let progress = progress.unwrap_or_default();
                remarks.push(format!("`{id}` has not replayed its log since it started{progress}"));
            }
            // The table, the conditions and the remarks on TLS show the others, or the doctor does.
            _ => {}
        }
    }
    remarks.extend(status.connection_errors.iter().map(|error| connection_error(id, error)));
    for peer in &status.peers {
        let address = &peer.address;
        remarks.extend(peer.rejection.iter().map(|why| format!("`{id}` rejects {address}: {why}")));
    }
}
