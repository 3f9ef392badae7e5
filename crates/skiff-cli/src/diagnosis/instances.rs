//! Detects two instances of the cluster.
//!
//! If the given nodes are all ready and belong to one instance, the finding is only a warning.
//! Otherwise the doctor runs no other check.

use skiff::{MemberStatus, Status};

use super::{
    Finding, Survey,
    remedy::{Command, Step},
    table::{SUPERSEDED, TWO_INSTANCES},
};
use crate::connect::instances;

pub(super) fn check(survey: &Survey) -> Option<Finding> {
    let statuses = survey.nodes.iter().filter_map(|one| Some((&one.address, one.status.as_ref()?)));
    let instances = instances(statuses);
    let evidence = if instances.len() > 1 {
        instances.join("; ")
    } else {
        survey.statuses().find_map(|status| {
            Some(format!("`{}` reports: {}", status.id, status.conflicts.first()?))
        })?
    };
    if let Some(status) = survey.statuses().find(|status| status.superseded_by.is_some()) {
        let name = &status.id;
        let problem =
            format!("`{name}` is superseded by a recovered or restored instance ({evidence})");
        let advice = "To move the old instance's nodes, start them on new directories, and add \
                      them to the new instance. To save the writes that only an old directory has";
        let command = Command::WithoutGroup("skiff backup FILE --data-dir DATA_DIR");
        let step = retire_instance(survey, advice, command);
        return Some(Finding::critical(&SUPERSEDED, problem, step));
    }
    // Other nodes at members' addresses do not affect a cluster that serves by itself.
    let mut given = survey.given.iter().filter_map(|node| node.status.as_ref());
    if given.all(|status| status.is_ready() && !is_foreign(survey, status)) {
        let problem = format!(
            "the cluster serves, but a node of another instance has, or recently had, the name or \
             address of a member ({evidence})"
        );
        let advice = format!(
            "If the member is gone for good, start an empty node with {} and run",
            survey.no_bootstrap()
        );
        let step = survey.step(advice, Command::SameNodes("skiff member replace NAME NEW_ADDRESS"));
        let finding = Finding::warning(&TWO_INSTANCES, problem, step);
        let is_taken = |member: &&MemberStatus| {
            let mut there = survey.nodes.iter().filter(|node| node.address == member.address);
            there.any(|node| node.status.as_ref().is_some_and(|one| is_foreign(survey, one)))
        };
        let own = survey.statuses().filter(|status| !is_foreign(survey, status));
        let node =
            own.flat_map(|status| &status.members).find(is_taken).map(|one| one.name.clone());
        return Some(Finding { node, ..finding });
    }
    // A node that was restored or recovered lists no member that could be replaced.
    let is_each_alone = survey.statuses().all(|status| status.members.len() <= 1);
    let command = if is_each_alone {
        "skiff member add ADDRESS"
    } else {
        "skiff member replace NAME NEW_ADDRESS"
    };
    let problem =
        format!("two instances of the cluster are running, with separate data ({evidence})");
    let advice = format!(
        "Start each of those nodes on a new directory with {}, then run",
        survey.no_bootstrap()
    );
    let step = retire_instance(survey, &advice, Command::SameNodes(command));
    Some(Finding::critical(&TWO_INSTANCES, problem, step))
}

/// The step that ends the wrong instance. `advice` and `command` are for standalone nodes, which
/// get new directories. A group shares its host's directory, and is deleted from it instead.
fn retire_instance(survey: &Survey, advice: &str, command: Command<'_>) -> Step {
    if survey.group.is_none() {
        return survey.step(advice, command);
    }
    let advice = format!(
        "On each host of the wrong instance, save the group with `Inspection::extract`. Then \
         `force_delete` it, start it with {}, and run",
        survey.no_bootstrap()
    );
    survey.step(advice, Command::SameNodes("skiff member add ADDRESS"))
}

/// Whether a node belongs to another instance than the first given node that responded.
pub(crate) fn is_foreign(survey: &Survey, status: &Status) -> bool {
    let own = survey.given.iter().find_map(|node| node.status.as_ref()?.instance.as_ref());
    status.instance.as_ref().is_some_and(|instance| Some(instance) != own)
}
