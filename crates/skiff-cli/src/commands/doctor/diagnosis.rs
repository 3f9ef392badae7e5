//! Derives findings from a survey.

use super::{Finding, Severity, Survey};

/// The problems that the survey shows, root causes first. Empty if the cluster is healthy.
pub(crate) fn diagnose(survey: &Survey) -> Vec<Finding> {
    let finding = Finding {
        code: "no-leader",
        severity: Severity::Critical,
        node: None,
        problem: "no node knows a leader".to_owned(),
        remedy: "check the state of the members".to_owned(),
        command: format!("skiff status {}", survey.flags),
    };
    survey.statuses().all(|status| status.leader.is_none()).then_some(finding).into_iter().collect()
}
