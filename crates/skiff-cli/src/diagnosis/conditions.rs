//! The conditions that the nodes report themselves.

use std::collections::BTreeMap;

use skiff::{Condition, Impact, Problem, UnreadyCause};

use super::{Finding, Survey};
use crate::output::text::names;

/// The codes of the server's conditions, and their commands.
const COMMANDS: &[(&str, &str)] = &[
    ("ca-revoked", "skiff cert show TLS_DIR"),
    ("data-unsaved", "skiff backup FILE"),
    ("disk-hung", "dmesg --level=err,warn"),
    ("engine-files-displaced", "systemctl restart skiff"),
    ("etcd-alarm-corrupt", "etcdctl alarm disarm"),
    ("etcd-alarm-nospace", "etcdctl alarm disarm"),
    ("etcd-ca-expiring", "cp NEW_FILE TRUSTED_CA_FILE"),
    ("etcd-ca-revoked", "cp NEW_FILE TRUSTED_CA_FILE"),
    ("etcd-certificate-expired", "cp NEW_FILE CERT_FILE"),
    ("etcd-certificate-expiring", "cp NEW_FILE CERT_FILE"),
    ("etcd-peer-port-open", "skiff cert init --help"),
    ("etcd-quota-low", "etcdctl compact REVISION"),
    ("etcd-quota-reached", "etcdctl compact REVISION"),
    ("etcd-tls-reload-failed", "skiff serve --config FILE --check-config"),
    ("memory-low", "systemctl set-property skiff MemoryMax=SIZE"),
    ("quota-low", "skiff delete KEY"),
    ("quota-reached", "skiff delete KEY"),
];

/// The conditions without a check of their own, each with the nodes that report it.
pub(crate) fn reported(survey: &Survey) -> Vec<(&Condition, Vec<&String>)> {
    let mut found = BTreeMap::<_, (_, Vec<_>)>::new();
    for status in survey.statuses() {
        let problems = survey.problems(status).into_iter().filter(has_own_check);
        let checked: Vec<_> = problems.filter_map(Problem::condition).map(|it| it.code).collect();
        let is_data_missing = checked.iter().any(|code| code == "data-missing");
        for one in status.conditions.iter().filter(|one| !checked.contains(&one.code)) {
            // The missing data is the cause. Its finding is as severe, and has the same command.
            if is_data_missing && one.code == "data-unsaved" {
                continue;
            }
            // The numbers of one replicated store differ only by the time of the measurement.
            let text = (!one.code.contains("quota-")).then_some(&one.problem);
            found.entry((&one.code, text)).or_insert((one, Vec::new())).1.push(&status.id);
        }
    }
    found.into_values().collect()
}

/// Whether another check describes this problem. Those also work for releases without conditions,
/// and choose their remedies by the rest of the cluster.
const fn has_own_check(problem: &Problem<'_>) -> bool {
    !matches!(
        problem,
        Problem::Unready { cause: UnreadyCause::DiskHung, .. }
            | Problem::QuotaLow { .. }
            | Problem::QuotaReached { .. }
            | Problem::HoldCopying(_)
            | Problem::HoldLost(_)
            | Problem::HoldLagging(_)
            | Problem::CaRevoked(_)
    )
}

pub(super) fn check(survey: &Survey) -> Vec<Finding> {
    let finding = |(condition, nodes): (&Condition, Vec<&String>)| {
        let (code, command) = match COMMANDS.iter().find(|(code, _)| *code == condition.code) {
            Some((code, command)) => (*code, (*command).to_owned()),
            None => ("condition", format!("skiff status {}", survey.flags)),
        };
        let node = nodes.first().filter(|_| nodes.len() == 1).map(|name| (*name).clone());
        let problem = format!("{} (on {})", condition.problem, names(nodes));
        let finding = Finding::warning(code, problem, &condition.remedy, command);
        // A node with unsaved data refuses no request, but one crash could lose writes.
        let is_critical = condition.impact > Impact::Warning || code == "data-unsaved";
        Finding { node, ..finding.critical_if(is_critical) }
    };
    reported(survey).into_iter().map(finding).collect()
}
