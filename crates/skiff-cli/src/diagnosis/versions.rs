//! Members that run different versions.

use std::collections::BTreeMap;

use skiff::Status;

use super::{Finding, cluster::Cluster, remedy::Command};
use crate::output::text::names;

/// Ordered from old to new.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Version<'a> {
    numbers: Vec<u64>,
    feature_level: Option<u32>,
    machine: Option<u32>,
    text: &'a str,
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
    let remedy = format!(
        "finish the upgrade. One at a time, stop {} and start the new program with the usual \
         options",
        names(versions.values().flatten().copied())
    );
    let problem = format!("the members run different versions: {all}");
    Some(Finding::warning(
        "mixed-versions",
        problem,
        cluster.survey.remedy(remedy, Command::Serve("")),
    ))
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
