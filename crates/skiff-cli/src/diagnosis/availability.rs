//! Members that are down, and what that means for the quorum.

use skiff::{MemberRole, NodeStanding, Status};

use super::{
    Finding, Refusal, Severity, Survey,
    cluster::{Cluster, Member},
    finding::is_explained,
    remedy::Command,
    table::{
        Kind, MEMBER_DOWN, NO_FAULT_TOLERANCE, NO_LEADER, NO_MEMBER, NOT_FORMED, QUORUM_LOST,
        REPLICA_MISSING,
    },
};
use crate::output::{
    quoted,
    text::{HumanDuration, count, names},
};

/// The findings if no node that responded is a working member.
pub(super) fn without_members(survey: &Survey) -> Vec<Finding> {
    let describe = |status: &Status| format!("`{}`: {}", status.id, condition(status));
    let conditions = survey.statuses().map(describe).collect::<Vec<_>>().join("; ");
    let finding = if survey.statuses().all(|status| status.standing() == NodeStanding::Fresh) {
        let problem = format!("no node that responded is a member of a cluster ({conditions})");
        let command = Command::OtherNodes("skiff member add NEW_ADDRESS --nodes MEMBER_ADDRESS");
        let step = survey.step("To add a node to that member's cluster", command);
        Finding::critical(&NOT_FORMED, problem, step)
    } else {
        let problem = format!("no node that responded is a working member ({conditions})");
        let command = format!("skiff doctor {} --nodes MEMBER_ADDRESS", survey.flags);
        Finding::critical(&NO_MEMBER, problem, survey.step("To query another member", &command))
    };
    vec![finding]
}

pub(super) fn absent_members(cluster: &Cluster<'_>, findings: &mut Vec<Finding>) {
    let voters = cluster.voters().count();
    let running = cluster.voters().filter(|voter| voter.is_running).count();
    let majority = voters / 2 + 1;
    // During a membership change there are two majorities, and the roles do not tell them apart.
    let is_changing =
        cluster.members.iter().any(|member| member.entry.role() == MemberRole::Leaving);
    let is_lost = running < majority && !(is_changing && cluster.leader().is_some());
    if is_lost {
        let absent = cluster.voters().filter(|voter| !voter.is_running);
        let absent: Vec<_> = absent.map(|voter| describe(cluster, voter)).collect();
        findings.push(Finding::critical(
            &QUORUM_LOST,
            format!(
                "the quorum is lost, so reads and writes fail: {running} of {voters} voters can \
                 be reached, and {majority} are needed. {}",
                absent.join(". ")
            ),
            cluster.survey.step(
                "If their data is gone for good, stop the survivors and see what a recovery would \
                 keep",
                Command::WithoutGroup("skiff recover DATA_DIR --dry-run"),
            ),
        ));
    }
    for member in cluster.members.iter().filter(|member| !member.is_running) {
        if is_explained(findings, member.name) || (is_lost && member.is_voter()) {
            continue;
        }
        let mut problem = describe(cluster, member);
        let kind = if member.is_voter() && running == majority {
            problem += "; the cluster tolerates no further failure";
            &NO_FAULT_TOLERANCE
        } else {
            &MEMBER_DOWN
        };
        findings.push(absence(cluster, member, kind, problem).on(member.name));
    }
}

/// What a running host has in place of a member's replica.
enum MissingReplica {
    /// The group does not run there. The host may still store it.
    NotStarted,
    /// A new replica waits for an invitation.
    Empty,
}

/// Returns `None` unless the member belongs to a group, and its host runs without its replica.
fn missing_replica(cluster: &Cluster<'_>, member: &Member<'_>) -> Option<MissingReplica> {
    if cluster.survey.group.is_none() || member.status.is_some() {
        return None;
    }
    let address = &member.entry.address;
    if let Some(other) = at_address(cluster, member) {
        return (other.standing() == NodeStanding::Fresh).then_some(MissingReplica::Empty);
    }
    let refusal = cluster.failed_query(member).and_then(|node| node.refusal);
    // The other members may reach a host that this program cannot.
    let mut errors = cluster.statuses().flat_map(|status| &status.connection_errors);
    let is_reported = errors.any(|error| error.no_group && error.address == *address);
    (refusal == Some(Refusal::Group) || is_reported).then_some(MissingReplica::NotStarted)
}

/// The node that advertises the member's address.
fn at_address<'a>(cluster: &'a Cluster<'_>, member: &Member<'_>) -> Option<&'a Status> {
    cluster.survey.statuses().find(|status| status.address == member.entry.address)
}

fn absence(
    cluster: &Cluster<'_>,
    member: &Member<'_>,
    kind: &'static Kind,
    problem: String,
) -> Finding {
    let name = member.name;
    let no_bootstrap = cluster.survey.no_bootstrap();
    let in_place = cluster.member_command("replace", name, &quoted(&member.entry.address));
    let Some(missing) = missing_replica(cluster, member) else {
        let is_empty = |status: &Status| status.standing() == NodeStanding::Fresh;
        let step = if at_address(cluster, member).is_some_and(is_empty) {
            let advice = format!(
                "The node at that address has no data. If the volume of `{name}` is not mounted, \
                 mount it and restart the node. If its data is gone, run"
            );
            cluster.survey.step(advice, &in_place)
        } else {
            let advice = format!(
                "If `{name}` is gone for good, start an empty node with {no_bootstrap} and run"
            );
            cluster.survey.step(advice, &cluster.replace_command(name))
        };
        return Finding::warning(kind, problem, step);
    };
    let advice = match missing {
        MissingReplica::NotStarted => format!(
            "Start the replica on `{name}` with {no_bootstrap}. If its data is gone, then also run"
        ),
        MissingReplica::Empty => format!("The empty replica on `{name}` has started, so run"),
    };
    let step = cluster.survey.step(advice, &in_place);
    Finding::with_remedy(kind, problem, REPLICA_MISSING.entry.remedy, step)
}

/// Reports a missing leader or fault tolerance as part of its cause, or else by itself.
pub(super) fn consequences(cluster: &Cluster<'_>, findings: &mut Vec<Finding>) {
    let has = |kind: &Kind| findings.iter().any(|finding| finding.is(kind));
    if has(&QUORUM_LOST) {
        return;
    }
    let is_intolerant = !has(&NO_FAULT_TOLERANCE)
        && cluster.survey.leader().is_some_and(|leader| leader.tolerates == Some(0));
    let voters = cluster.voters().count();
    match (cluster.leader(), findings.first_mut()) {
        (None, Some(cause)) => {
            cause.severity = Severity::Critical;
            cause.problem += "; the cluster has no leader, so reads and writes fail";
        }
        (None, None) => findings.push(Finding::critical(
            &NO_LEADER,
            "a majority of the voters runs, but has elected no leader, so reads and writes fail",
            cluster.survey.step(
                "For that, restart each node with its usual options and longer timeouts",
                Command::Serve("--min-election-timeout-ms 3000 --max-election-timeout-ms 6000"),
            ),
        )),
        (Some(_), Some(cause)) if is_intolerant && voters > 2 => {
            cause.problem += "; the cluster tolerates no further failure";
        }
        // One voter is a deliberate choice. Two are less available than one.
        (Some(_), None) if voters == 2 => findings.push(Finding::warning(
            &NO_FAULT_TOLERANCE,
            format!(
                "the cluster has two voters ({}), and stops if either fails",
                names(cluster.voters().map(|voter| voter.name))
            ),
            cluster.survey.step(
                format!(
                    "Both voters run, so start a third node with {}, and add it",
                    cluster.survey.no_bootstrap()
                ),
                &cluster.command("member add NEW_ADDRESS"),
            ),
        )),
        (Some(_), _) => {}
    }
}

fn describe(cluster: &Cluster<'_>, member: &Member<'_>) -> String {
    let name = member.name;
    let address = &member.entry.address;
    if let Some(missing) = missing_replica(cluster, member) {
        let state = match missing {
            MissingReplica::NotStarted => "does not run the group",
            MissingReplica::Empty => "has only an empty replica, which has not joined the group",
        };
        return format!(
            "the replica on `{name}` is missing: the host at {address} is up, but {state}"
        );
    }
    let queried = cluster.survey.nodes.iter().find(|node| node.address == *address);
    match member.status.or_else(|| queried?.status.as_ref()) {
        Some(status) if status.node == member.entry.node => {
            format!("`{name}` at {address} does not take part ({})", condition(status))
        }
        Some(status) => format!(
            "`{name}` is down, and a different node named `{}` runs at {address} ({})",
            status.id,
            condition(status)
        ),
        None => {
            let contacts =
                cluster.statuses().filter_map(|one| member.seen_by(one)?.last_contact_ms);
            let contact = contacts.min().map(|ms| format!("last heard {} ago", HumanDuration(ms)));
            let error = cluster.statuses().find_map(|status| member.dial_error(status)).cloned();
            let details: Vec<_> = contact.into_iter().chain(error).collect();
            let details = match details.is_empty() {
                true => String::new(),
                false => format!(" ({})", details.join("; ")),
            };
            format!("`{name}` at {address} is down or unreachable{details}")
        }
    }
}

/// Why a node is not a working member.
fn condition(status: &Status) -> String {
    match status.standing() {
        _ if !status.waiting_for.is_empty() => status.waiting_for.join("; "),
        NodeStanding::Diverged => "its state has diverged".to_owned(),
        NodeStanding::Member => format!("it knows {}", count(status.members.len(), "member")),
        _ => format!("it is {}", status.standing),
    }
}
