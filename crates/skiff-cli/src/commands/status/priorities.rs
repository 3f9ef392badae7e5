//! Leader priorities, and their effect on the current leader.

use std::cmp::Reverse;

use skiff::Status;

use crate::diagnosis::Survey;

/// The responding voter with the highest priority, if that is above the priority of `leader`.
pub(crate) fn preferred_over<'a>(survey: &'a Survey, leader: &Status) -> Option<&'a Status> {
    let voters = survey.statuses().filter(|status| status.voter && !status.last_resort);
    let preferred = voters.filter(|status| status.instance == leader.instance);
    let preferred = preferred.filter(|status| status.priority > leader.priority);
    // Between voters with equal logs, the leader breaks a tie by the node ID too.
    preferred.max_by_key(|status| (status.priority, &status.node))
}

/// Lists the priorities, highest first, unless all have the default.
pub(super) fn remark(survey: &Survey) -> Option<String> {
    survey.statuses().find(|status| status.priority > 0 || status.last_resort)?;
    let mut statuses: Vec<&Status> = survey.statuses().collect();
    statuses.sort_by_key(|status| (status.last_resort, Reverse(status.priority), &status.id));
    let describe = |Status { id, priority, voter, last_resort, .. }: &Status| {
        let priority = if *last_resort { "last resort".to_owned() } else { priority.to_string() };
        format!("`{id}` {priority}{}", if *voter { "" } else { " (not a voter)" })
    };
    let all: Vec<String> = statuses.into_iter().map(describe).collect();
    Some(format!("leader priorities: {}", all.join(", ")))
}
