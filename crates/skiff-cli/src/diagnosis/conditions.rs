//! The conditions that the nodes report themselves.
//!
//! A condition is omitted if this program derives the same code from the node's status, because
//! another check then describes the problem. Those checks also work for releases without
//! conditions, and choose their remedies by the rest of the cluster. Any other condition becomes a
//! finding with the code `condition`. [`rules`] lists the exceptions.

use std::collections::BTreeMap;

use skiff::{Condition, Impact, Status, internal::Problem};

use super::{Finding, Survey, remedy::Command};
use crate::output::text::names;

const SET_TIMEOUTS: &str =
    "--heartbeat-ms MS --min-election-timeout-ms MS --max-election-timeout-ms MS";

/// What becomes of a condition, whether or not this program derives it too.
enum Rule {
    /// A finding with the condition's code and this command.
    Specific(Command),
    /// A finding with the code `condition`, although the problem can be derived: no other check
    /// describes it.
    Generic,
    /// No finding.
    Omit,
}

/// The rule for each code that needs one.
fn rules() -> Vec<(&'static str, Rule)> {
    use Command::{KeyValue, SameNodes, Serve, ServerOnly};
    use Rule::{Generic, Omit, Specific};
    vec![
        ("ca-revoked", Specific("skiff cert show TLS_DIR".into())),
        ("cannot-commit", Specific(SameNodes("skiff status"))),
        ("data-unsaved", Specific(SameNodes("skiff backup FILE"))),
        ("descriptors-exhausted", Specific("prlimit --pid PID --nofile=LIMIT".into())),
        ("disk-hung", Specific("dmesg --level=err,warn".into())),
        ("engine-files-displaced", Specific("systemctl restart skiff".into())),
        ("etcd-alarm-corrupt", Specific("etcdctl alarm disarm".into())),
        ("etcd-alarm-nospace", Specific("etcdctl alarm disarm".into())),
        ("etcd-ca-expiring", Specific("cp NEW_FILE TRUSTED_CA_FILE".into())),
        ("etcd-ca-revoked", Specific("cp NEW_FILE TRUSTED_CA_FILE".into())),
        ("etcd-certificate-expired", Specific("cp NEW_FILE CERT_FILE".into())),
        ("etcd-certificate-expiring", Specific("cp NEW_FILE CERT_FILE".into())),
        ("etcd-move-waiting", Specific(SameNodes("skiff status"))),
        ("etcd-peer-port-open", Specific(SameNodes("skiff status"))),
        ("etcd-quota-low", Specific("etcdctl compact REVISION".into())),
        ("etcd-quota-reached", Specific("etcdctl compact REVISION".into())),
        (
            "etcd-tls-reload-failed",
            Specific(ServerOnly("skiff serve --config FILE --check-config".into())),
        ),
        ("feed-hold-copying", Generic),
        ("feed-hold-lagging", Generic),
        ("feed-hold-lost", Generic),
        ("leader-task-stuck", Specific(SameNodes("skiff status"))),
        ("memory-low", Specific("systemctl set-property skiff MemoryMax=SIZE".into())),
        ("migration-failed", Specific(SameNodes("skiff status"))),
        ("quota-low", Specific(KeyValue("skiff delete KEY"))),
        ("quota-reached", Specific(KeyValue("skiff delete KEY"))),
        ("relay-stuck", Specific(SameNodes("skiff hold move NAME INDEX"))),
        ("timeouts-too-short", Specific(Serve(SET_TIMEOUTS))),
        ("writes-refused", Specific(SameNodes("skiff status"))),
        // These depend on the node's clock. The check of certificates uses this program's clock,
        // and so may derive other codes from the same status.
        ("ca-expired", Omit),
        ("ca-expiring", Omit),
        ("certificate-expired", Omit),
        ("certificate-expiring", Omit),
    ]
}

/// The rule for a code, with the code as the `'static` string that a finding needs.
fn rule(code: &str) -> Option<(&'static str, Rule)> {
    rules().into_iter().find(|(known, _)| *known == code)
}

/// The conditions without a check of their own, each with the nodes that report it.
pub(crate) fn reported(survey: &Survey) -> Vec<(&Condition, Vec<&String>)> {
    let mut found = BTreeMap::<_, (_, Vec<_>)>::new();
    for status in survey.statuses() {
        let problems = survey.problems(status).into_iter();
        let derived: Vec<_> = problems.filter_map(Problem::condition).map(|it| it.code).collect();
        let is_data_missing = derived.iter().any(|code| code == "data-missing");
        for one in &status.conditions {
            let is_omitted = match rule(&one.code) {
                Some((_, Rule::Specific(_) | Rule::Generic)) => false,
                Some((_, Rule::Omit)) => true,
                None => derived.contains(&one.code),
            };
            if is_omitted {
                continue;
            }
            // The missing data is the cause. Its finding is as severe, and has the same command.
            if is_data_missing && one.code == "data-unsaved" {
                continue;
            }
            // A member's missing data explains why the leader refuses writes, too.
            if one.code == "writes-refused" && survey.statuses().any(has_missing_data) {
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
    status.conditions.iter().any(|condition| condition.code == "data-missing")
}

pub(super) fn check(survey: &Survey) -> Vec<Finding> {
    let finding = |(condition, nodes): (&Condition, Vec<&String>)| {
        let (code, command) = match rule(&condition.code) {
            Some((code, Rule::Specific(command))) => (code, command),
            _ => ("condition", format!("skiff status {}", survey.flags).into()),
        };
        let node = nodes.first().filter(|_| nodes.len() == 1).map(|name| (*name).clone());
        let problem = format!("{} (on {})", condition.problem, names(nodes));
        let finding = Finding::warning(code, problem, survey.remedy(&condition.remedy, command));
        // A node with unsaved data refuses no request, but one crash could lose writes.
        let is_critical = condition.impact > Impact::Warning || code == "data-unsaved";
        Finding { node, ..finding.critical_if(is_critical) }
    };
    reported(survey).into_iter().map(finding).collect()
}
