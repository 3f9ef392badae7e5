//! The conditions that the nodes report themselves.

use std::collections::BTreeMap;

use skiff::{Condition, Impact, Problem, UnreadyCause};

use super::{Finding, Survey, remedy::Command};
use crate::output::text::names;

/// The codes of the server's conditions, and their commands.
fn commands() -> [(&'static str, Command); 17] {
    use Command::{ServerOnly, WithoutGroup};
    [
        ("ca-revoked", "skiff cert show TLS_DIR".into()),
        ("data-unsaved", WithoutGroup("skiff backup FILE")),
        ("disk-hung", "dmesg --level=err,warn".into()),
        ("engine-files-displaced", "systemctl restart skiff".into()),
        ("etcd-alarm-corrupt", "etcdctl alarm disarm".into()),
        ("etcd-alarm-nospace", "etcdctl alarm disarm".into()),
        ("etcd-ca-expiring", "cp NEW_FILE TRUSTED_CA_FILE".into()),
        ("etcd-ca-revoked", "cp NEW_FILE TRUSTED_CA_FILE".into()),
        ("etcd-certificate-expired", "cp NEW_FILE CERT_FILE".into()),
        ("etcd-certificate-expiring", "cp NEW_FILE CERT_FILE".into()),
        ("etcd-peer-port-open", "skiff cert init --help".into()),
        ("etcd-quota-low", "etcdctl compact REVISION".into()),
        ("etcd-quota-reached", "etcdctl compact REVISION".into()),
        ("etcd-tls-reload-failed", ServerOnly("skiff serve --config FILE --check-config".into())),
        ("memory-low", "systemctl set-property skiff MemoryMax=SIZE".into()),
        ("quota-low", ServerOnly("skiff delete KEY".into())),
        ("quota-reached", ServerOnly("skiff delete KEY".into())),
    ]
}

/// Conditions that depend on the node's clock. The check of certificates uses this program's clock,
/// and so may derive other codes from the same status.
const EXPIRIES: [&str; 4] =
    ["ca-expired", "ca-expiring", "certificate-expired", "certificate-expiring"];

/// The conditions without a check of their own, each with the nodes that report it.
pub(crate) fn reported(survey: &Survey) -> Vec<(&Condition, Vec<&String>)> {
    let mut found = BTreeMap::<_, (_, Vec<_>)>::new();
    for status in survey.statuses() {
        let problems = survey.problems(status).into_iter().filter(has_own_check);
        let checked: Vec<_> = problems.filter_map(Problem::condition).map(|it| it.code).collect();
        let is_data_missing = checked.iter().any(|code| code == "data-missing");
        for one in &status.conditions {
            if checked.contains(&one.code) || EXPIRIES.contains(&one.code.as_str()) {
                continue;
            }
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
        let known = commands().into_iter().find(|(code, _)| *code == condition.code);
        let show_status = || format!("skiff status {}", survey.flags).into();
        let (code, command) = known.unwrap_or_else(|| ("condition", show_status()));
        let node = nodes.first().filter(|_| nodes.len() == 1).map(|name| (*name).clone());
        let problem = format!("{} (on {})", condition.problem, names(nodes));
        let finding = Finding::warning(code, problem, survey.remedy(&condition.remedy, command));
        // A node with unsaved data refuses no request, but one crash could lose writes.
        let is_critical = condition.impact > Impact::Warning || code == "data-unsaved";
        Finding { node, ..finding.critical_if(is_critical) }
    };
    reported(survey).into_iter().map(finding).collect()
}
