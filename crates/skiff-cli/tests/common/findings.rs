//! Runs `skiff doctor` until it reports what a test expects.

#![allow(dead_code, reason = "shared by several test binaries")]

use serde::Deserialize;

use crate::common::{TIMEOUT, Wait, output_text, skiff, such_that};

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Finding {
    pub(crate) code: String,
    pub(crate) severity: String,
    pub(crate) node: Option<String>,
    pub(crate) problem: String,
    pub(crate) remedy: String,
    pub(crate) command: String,
}

#[derive(Deserialize)]
struct Report {
    healthy: bool,
    findings: Vec<Finding>,
}

/// Runs the doctor once. Checks its exit code, and that the program knows each printed command.
pub(crate) fn run(flags: &[&str]) -> Vec<Finding> {
    let output = skiff(&[&["doctor", "--json"], flags].concat());
    let report: Report = serde_json::from_slice(&output.stdout).expect("a report");
    assert_eq!(report.healthy, report.findings.is_empty());
    assert_eq!(output.status.code(), Some(i32::from(!report.healthy)), "{}", output_text(&output));
    for words in report.findings.iter().filter_map(|one| one.command.strip_prefix("skiff ")) {
        let words =
            words.split(' ').map(|word| if word.contains("ADDRESS") { "a:1" } else { word });
        let help = skiff(&words.chain(["--help"]).collect::<Vec<_>>());
        assert!(help.status.success(), "{}", output_text(&help));
    }
    report.findings
}

#[track_caller]
pub(crate) fn until(flags: &[&str], is_expected: impl Fn(&[Finding]) -> bool) -> Vec<Finding> {
    let wait = Wait::within(2 * TIMEOUT).max_pause_ms(200);
    wait.eventually("the findings", || such_that(run(flags), |findings| is_expected(findings)))
}

/// Like [`until`], but ignores a slow or nearly full disk, which the test's host may really have.
#[track_caller]
pub(crate) fn induced(flags: &[&str], is_expected: impl Fn(&[Finding]) -> bool) -> Vec<Finding> {
    let keep = |findings: &[Finding]| -> Vec<Finding> {
        let is_induced = |one: &&Finding| !matches!(&*one.code, "disk-slow" | "disk-low");
        findings.iter().filter(is_induced).cloned().collect()
    };
    keep(&until(flags, |findings| is_expected(&keep(findings))))
}

/// Waits until there is one induced finding, which has this code.
#[track_caller]
pub(crate) fn only(flags: &[&str], code: &str) -> Finding {
    induced(flags, |findings| matches!(findings, [one] if one.code == code)).remove(0)
}

#[track_caller]
pub(crate) fn healthy(flags: &[&str]) {
    induced(flags, <[Finding]>::is_empty);
}
