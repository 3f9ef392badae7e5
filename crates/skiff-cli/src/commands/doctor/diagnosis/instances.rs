//! Detects two instances of the cluster.

use std::collections::BTreeMap;

use crate::commands::doctor::{Finding, Survey};

pub(super) fn check(survey: &Survey) -> Option<Finding> {
    let mut instances = BTreeMap::<&str, Vec<&str>>::new();
    for node in &survey.nodes {
        let instance = node.status.as_ref().and_then(|status| status.instance.as_deref());
        // A node that lost its identity reports instance zero.
        if let Some(instance) = instance.filter(|id| id.contains(|c| c != '0')) {
            instances.entry(instance).or_default().push(&node.address);
        }
    }
    let evidence = if instances.len() > 1 {
        let all = instances.iter().map(|(id, at)| format!("instance {id:.8} at {}", at.join(", ")));
        all.collect::<Vec<_>>().join("; ")
    } else {
        survey.statuses().find_map(|status| {
            Some(format!("`{}` reports: {}", status.id, status.conflicts.first()?))
        })?
    };
    Some(Finding::critical(
        "two-instances",
        format!("two instances of the cluster are running, with separate data ({evidence})"),
        "stop the nodes of the wrong instance and keep their data directories, which may hold the \
         only copy of some writes. Start each on a new directory with --wait, then run",
        format!("skiff member replace NAME NEW_ADDRESS {}", survey.flags),
    ))
}
