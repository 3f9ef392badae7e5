//! The files in `deploy/` agree with the program. `.ci/deploy` runs their own checkers.

use std::{fs, path::Path, process::Command};

use serde_json::{Value, json};

use super::{Setup, assert_contains, succeeded};
use crate::{
    archive::BACKUP_METRIC,
    common::{Cluster, Server, eventually, free_address, output_text, path, such_that},
    node_metrics::INSTANCE_METRIC,
};

pub(super) fn read(file: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(file)).unwrap()
}

#[test]
fn every_metric_in_the_alert_rules_exists() {
    let rules = read("deploy/alerts.yml");
    let words = rules.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let names: Vec<&str> = words.filter(|word| word.starts_with("skiff_")).collect();
    assert!(names.len() > 15, "{names:?}");
    // The program adds these to the library's metrics. Their own tests read them from a node.
    let of_program = [BACKUP_METRIC, INSTANCE_METRIC];
    // Only hosts have these. The CI slice `health` raises their alerts.
    let of_host = ["skiff_host_groups", "skiff_host_groups_underreplicated"];
    for name in names {
        if of_program.contains(&name) || of_host.contains(&name) {
            continue;
        }
        let name = name.strip_suffix("_bucket").unwrap_or(name);
        assert!(skiff::METRICS.iter().any(|metric| metric.name == name), "{name}");
    }
}

#[test]
fn every_alert_has_a_test_and_a_runbook_entry() {
    let tests = read("deploy/alerts_test.yml");
    let guide = read("docs/diagnosis.md");
    for alert in read("deploy/alerts.yml").lines().filter_map(|line| line.split("alert: ").nth(1)) {
        assert!(tests.lines().any(|line| line.ends_with(alert)), "no test fires {alert}");
        assert!(guide.contains(&format!("`{alert}`")), "the runbook lacks {alert}");
    }
}

#[test]
fn the_unit_waits_for_the_nodes_notification() {
    let unit = read("deploy/skiff.service");
    assert_contains(&unit, &["\nType=notify\n", "\nTimeoutStartSec=", " AF_UNIX"]);
}

#[test]
fn the_example_configuration_is_valid_with_and_without_its_commented_keys() {
    assert_valid_example("deploy/skiff.toml");
}

#[test]
fn the_example_for_etcd_clients_is_valid_with_and_without_its_commented_keys() {
    assert_valid_example("deploy/etcd/skiff.toml");
}

fn assert_valid_example(file: &str) {
    let example = read(file);
    let enabled = example.lines().map(|line| match line.strip_prefix("# ") {
        Some(key) if key.contains(" = ") => key,
        _ => line,
    });
    for text in [enabled.collect::<Vec<_>>().join("\n"), example.clone()] {
        let setup = Setup::new(text);
        let tls = setup.create_certificates().join("a");
        let data = setup.dir.path().join("data");
        let output = setup.check(&[], &["--tls", path(&tls), "--data-dir", path(&data)]);
        assert_contains(&succeeded(&output), &["is valid; peer TLS on, mode require"]);
    }
}

#[test]
#[ignore = "needs promtool"]
fn the_dashboard_gives_no_age_to_a_missing_backup() {
    let dashboard: Value = serde_json::from_str(&read("deploy/dashboard.json")).unwrap();
    let mut panels = dashboard["panels"].as_array().unwrap().iter();
    let panel = panels.find(|panel| panel["title"] == "Age of the newest backup").unwrap();
    assert_eq!(
        panel["fieldConfig"]["defaults"]["mappings"][0]["options"]["-1"]["text"],
        "No backup"
    );
    let query = panel["targets"][0]["expr"].as_str().unwrap().replace("$job", "skiff");
    let shows = |time: &str, value: i32| json!({ "expr": query, "eval_time": time, "exp_samples": [{ "labels": "{}", "value": value }] });
    let test = json!({
        "interval": "1m",
        "input_series": [{ "series": format!("{BACKUP_METRIC}{{job=\"skiff\"}}"), "values": "0 0 100" }],
        "promql_expr_test": [shows("1m", -1), shows("2m", 20)],
    });
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("test.yml");
    fs::write(&file, json!({ "tests": [test] }).to_string()).unwrap();
    succeeded(&Command::new("promtool").args(["test", "rules", path(&file)]).output().unwrap());
}

#[test]
#[ignore = "needs prometheus and promtool"]
fn every_query_of_the_dashboard_returns_data() {
    let mut cluster = Cluster::bootstrapped();
    let targets = [(); 3].map(|()| free_address());
    let dir = tempfile::tempdir().unwrap();
    let web = free_address();
    for (node, target) in targets.iter().enumerate() {
        cluster.kill(node);
        cluster.start_with(node, &["--metrics", target, "--backup-dir", path(dir.path())]);
    }
    let job = json!({ "job_name": "skiff-orders", "scrape_interval": "1s", "static_configs": [{ "targets": targets }] });
    fs::write(dir.path().join("prometheus.yml"), json!({ "scrape_configs": [job] }).to_string())
        .unwrap();
    let mut prometheus = Command::new("prometheus");
    prometheus.current_dir(&dir).args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"]);
    prometheus.args(["--web.listen-address", &web]);
    let _prometheus = Server::spawn(prometheus);

    let dashboard: Value = serde_json::from_str(&read("deploy/dashboard.json")).unwrap();
    let panels = dashboard["panels"].as_array().unwrap();
    assert!(panels.len() > 10);
    for target in panels.iter().flat_map(|panel| panel["targets"].as_array().unwrap()) {
        let query = target["expr"].as_str().unwrap();
        let query = query.replace("$job", "skiff-orders").replace("$__rate_interval", "1m");
        eventually(&query, || {
            cluster.run(&["put", "k", "v"]);
            let mut promtool = Command::new("promtool");
            promtool.args(["query", "instant", &format!("http://{web}"), &query]);
            let result = output_text(&promtool.output().unwrap());
            such_that(result, |result| {
                result.lines().any(|row| row.contains("=>") && !row.contains("NaN"))
            })
        });
    }
}
