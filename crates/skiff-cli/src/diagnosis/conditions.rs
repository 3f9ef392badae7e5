//! The conditions that the nodes report themselves.
//!
//! A condition becomes a finding with the node's own remedy, unless a check describes the problem.
//! A check can relate the problem to the rest of the cluster. The table says which codes have one.

use std::collections::BTreeMap;

use skiff::{
    Condition, Impact, Status,
    internal::{
        Problem,
        catalog::{DATA_MISSING, DATA_UNSAVED, WRITES_REFUSED},
    },
};

use super::{
    Finding, Survey,
    table::{CONDITION, Kind, STATUS, Source},
};
use crate::output::text::names;

/// The conditions without a check of their own, each with the nodes that report it.
pub(crate) fn reported(survey: &Survey) -> Vec<(&Condition, Vec<&String>)> {
    let mut found = BTreeMap::<_, (_, Vec<_>)>::new();
    for status in survey.statuses() {
        let problems = survey.problems(status).into_iter();
        let derived: Vec<_> = problems.filter_map(Problem::condition).map(|it| it.code).collect();
        let is_data_missing = derived.iter().any(|code| code == DATA_MISSING.code);
        for one in &status.conditions {
            let is_checked = match Kind::of_condition(&one.code).map(|kind| kind.source) {
                Some(Source::Check) => derived.contains(&one.code),
                Some(Source::CheckWithClock) => true,
                Some(Source::Condition(_)) | None => false,
            };
            if is_checked {
                continue;
            }
            // The missing data is the cause. Its finding is as severe, and has the same command.
            if is_data_missing && one.code == DATA_UNSAVED.code {
                continue;
            }
            // A member's missing data explains why the leader refuses writes, too.
            if one.code == WRITES_REFUSED.code && survey.statuses().any(has_missing_data) {
                continue;
            }
            // The numbers of one replicated store differ only by the time of the measurement.
            let text = (!one.code.contains("quota-")).then_some(&one.problem);
            found.entry((&one.code, text)).or_insert((one, Vec::new())).1.push(&status.id);
        }
    }
    found.into_values().collect()
}

fn has_missing_data(status: &Status) -> bool {
    status.conditions.iter().any(|condition| condition.code == DATA_MISSING.code)
}

pub(super) fn check(survey: &Survey) -> Vec<Finding> {
    let finding = |(condition, nodes): (&Condition, Vec<&String>)| {
        let (kind, command) = match Kind::of_condition(&condition.code) {
            Some(kind @ Kind { source: Source::Condition(command), .. }) => (kind, *command),
            _ => (&CONDITION, STATUS),
        };
        let step = survey.step_for(survey.program_of(&nodes), "", command);
        let node = nodes.first().filter(|_| nodes.len() == 1).map(|name| (*name).clone());
        let problem = format!("{} (on {})", condition.problem, names(nodes));
        let finding = Finding::with_remedy(kind, problem, &condition.remedy, step);
        // A node with unsaved data refuses no request, but one crash could lose writes.
        let is_critical = condition.impact > Impact::Warning || kind.code == DATA_UNSAVED.code;
        Finding { node, ..finding.critical_if(is_critical) }
    };
    reported(survey).into_iter().map(finding).collect()
}
