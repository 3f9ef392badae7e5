//! Members that run different versions.

use std::collections::BTreeMap;

use skiff::Status;

use super::{
    Finding, Refusal, Survey, SurveyedNode,
    cluster::Cluster,
    remedy::Command,
    table::{MIXED_VERSIONS, OLD_RELEASE},
};
use crate::output::text::names;

/// Ordered from old to new.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Version<'a> {
    numbers: Vec<u64>,
    feature_level: Option<u32>,
    machine: Option<u32>,
    text: &'a str,
}

/// The nodes whose release is too old for this program, and for the nodes of its release.
fn old_nodes(survey: &Survey) -> impl Iterator<Item = &SurveyedNode> {
    survey.nodes.iter().filter(|node| node.refusal == Some(Refusal::OldRelease))
}

/// The finding if there are old nodes and no other node leads. The old nodes may well have a
/// quorum, so nothing can be concluded from the others.
pub(super) fn old_cluster(survey: &Survey) -> Option<Finding> {
    let addresses: Vec<_> = old_nodes(survey).map(|node| node.address.as_str()).collect();
    if addresses.is_empty() || survey.leader().is_some() {
        return None;
    }
    let problem = format!(
        "this program cannot check the cluster, because a release before 0.1.3 runs at {}. Nodes \
         of this release cannot work with that release either",
        addresses.join(", ")
    );
    let advice = "Go through 0.1.3, one node at a time, or stop all nodes and start them with this \
                  release. To see whether the old nodes serve, use their own program";
    let command = Command::SameNodes("OLD_SKIFF status");
    Some(Finding::critical(&OLD_RELEASE, problem, survey.step(advice, command)))
}

/// The old members of a cluster that a newer node leads.
pub(super) fn old_members(survey: &Survey, findings: &mut Vec<Finding>) {
    for node in old_nodes(survey) {
        let name = node.name.as_ref().unwrap_or(&node.address);
        let problem =
            format!("`{name}` runs a release before 0.1.3, which this release cannot work with");
        let advice = format!(
            "Restart only `{name}`, with the leader's version of the program and the usual options"
        );
        let step = survey.step(advice, Command::Serve(""));
        findings.push(Finding::warning(&OLD_RELEASE, problem, step).on(name));
    }
}

pub(super) fn check(cluster: &Cluster<'_>) -> Option<Finding> {
    let mut versions = BTreeMap::<_, Vec<_>>::new();
    // A node that is still joining does not list itself, and so shows no state machine version.
    let lists_itself = |status: &&Status| status.members.iter().any(|it| it.node == status.node);
    for status in cluster.statuses().filter(lists_itself) {
        versions.entry(Version::of(status)).or_default().push(&status.id);
    }
    if versions.len() < 2 {
        return None;
    }
    let all = versions.iter().map(|(version, nodes)| {
        format!("{} on {}", version.describe(), names(nodes.iter().copied()))
    });
    let all = all.collect::<Vec<_>>().join("; ");
    versions.pop_last();
    let older: Vec<_> = versions.into_values().flatten().collect();
    let program = cluster.survey.program_of(&older);
    let advice = format!(
        "One at a time, stop {} and start the new program with the usual options",
        names(older)
    );
    let step = cluster.survey.step_for(program, advice, Command::Serve(""));
    let problem = format!("the members run different versions: {all}");
    Some(Finding::warning(&MIXED_VERSIONS, problem, step))
}

impl<'a> Version<'a> {
    fn of(status: &'a Status) -> Self {
        let text = status.version.as_deref().unwrap_or_default();
        let numbers = text.split(['.', '-', '+']).map_while(|n| n.parse().ok());
        let own = status.members.iter().find(|member| member.node == status.node);
        Self {
            numbers: numbers.collect(),
            feature_level: status.feature_level,
            machine: own.map(|member| member.machine_version),
            text,
        }
    }

    fn describe(&self) -> String {
        let text = self.text;
        let level = self.feature_level.unwrap_or(0);
        let machine = self.machine.unwrap_or(0);
        format!("{text} (feature level {level}, state machine {machine})")
    }
}
