//! The files in `deploy/` agree with the program. `.ci/deploy` runs their own checkers.

use std::{fs, path::Path};

use super::{Setup, assert_contains, succeeded};
use crate::common::path;

fn read(file: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(file)).unwrap()
}

#[test]
fn every_metric_in_the_alert_rules_exists() {
    let rules = read("deploy/alerts.yml");
    let words = rules.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let names: Vec<&str> = words.filter(|word| word.starts_with("skiff_")).collect();
    assert!(names.len() > 15, "{names:?}");
    for name in names {
        let name = name.strip_suffix("_bucket").unwrap_or(name);
        assert!(skiff::METRICS.iter().any(|metric| metric.name == name), "{name}");
    }
}

#[test]
fn every_alert_has_a_test_and_a_runbook_entry() {
    let (tests, guide) = (read("deploy/alerts_test.yml"), read("docs/deployment.md"));
    for alert in read("deploy/alerts.yml").lines().filter_map(|line| line.split("alert: ").nth(1)) {
        assert!(tests.lines().any(|line| line.ends_with(alert)), "no test fires {alert}");
        assert!(guide.contains(&format!("`{alert}`")), "the runbook lacks {alert}");
    }
}

#[test]
fn the_example_configuration_is_valid_with_and_without_its_commented_keys() {
    let example = read("deploy/skiff.toml");
    let enabled = example.lines().map(|line| match line.strip_prefix("# ") {
        Some(key) if key.contains(" = ") => key,
        _ => line,
    });
    for text in [enabled.collect::<Vec<_>>().join("\n"), example.clone()] {
        let setup = Setup::new(text);
        let (tls, data) = (setup.create_certificates().join("a"), setup.dir.path().join("data"));
        let output = setup.check(&[], &["--tls", path(&tls), "--data-dir", path(&data)]);
        assert_contains(&succeeded(&output), &["is valid; TLS on, mode require"]);
    }
}
