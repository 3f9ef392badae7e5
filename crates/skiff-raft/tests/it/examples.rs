//! Runs the examples, and checks that the front page and the guides show their code.

use std::{fs, path::Path, process::Command};

const EXAMPLE: &str = include_str!("../../examples/three_nodes.rs");
const README: &str = include_str!("../../../../README.md");

#[test]
fn the_readme_shows_the_example() {
    let block = README.split("```rust,no_run\n").nth(1).unwrap().split("```").next().unwrap();
    assert_eq!(block, EXAMPLE);
    assert!(EXAMPLE.contains(".data_dir(") && EXAMPLE.contains(".listen("));
}

/// The program has fixed addresses, so it runs in a network namespace. The process namespace ends
/// the nodes with the script.
#[test]
#[cfg(target_os = "linux")]
fn the_program_in_the_readme_counts_on_three_nodes() {
    const ISOLATE: [&str; 5] = ["--map-root-user", "--net", "--pid", "--fork", "--kill-child"];
    const SCRIPT: &str = r#"
        ip link set lo up
        touch agreed
        for port in 7001 7002 7003; do "$0" 127.0.0.1:$port >>agreed & done
        until (($(wc -l <agreed) == 3 || SECONDS > 60)); do sleep 0.1; done
        sort agreed"#;

    let probe =
        Command::new("unshare").args(ISOLATE).args(["ip", "link", "set", "lo", "up"]).output();
    if !probe.is_ok_and(|output| output.status.success()) {
        return skiff_test_support::skip("cannot create a network namespace with `unshare`");
    }
    let directory = tempfile::tempdir().unwrap();
    let mut shell = Command::new("unshare");
    shell.args(ISOLATE).args(["bash", "-ec", SCRIPT]);
    shell.arg(skiff_test_support::example("three_nodes"));
    let output = shell.current_dir(&directory).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    let printed = String::from_utf8_lossy(&output.stdout);
    assert_eq!(printed, "agreed: 1\nagreed: 2\nagreed: 3\n", "{errors}");
}

#[test]
fn the_readme_names_its_two_commands() {
    assert!(README.contains("\ncargo run -- demo\ncargo test --workspace\n"));
}

/// Runs an example to completion, and returns its stdout.
fn run(name: &str) -> String {
    let program = skiff_test_support::example(name);
    let output = Command::new(program).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
    text
}

#[test]
fn the_counter_counts() {
    let text = run("counter");
    assert!(text.contains("ann added one: 1") && text.contains("cleo added one: 3"), "{text}");
    assert_eq!(text.matches("holds 3").count(), 3, "{text}");
}

#[test]
fn custom_providers_example_reaches_agreement() {
    let text = run("custom_providers");
    assert!(text.contains("the cluster agreed"), "{text}");
    assert!(text.contains("a keeps term") && text.contains("b keeps term"), "{text}");
}

#[test]
fn a_timer_expires_an_offer() {
    let text = run("expiry");
    assert!(text.ends_with("open offers: 0\n"), "{text}");
}

#[test]
fn an_interval_timer_refills_the_bucket() {
    let text = run("interval_timer");
    assert!(text.ends_with(" tokens\n"), "{text}");
}

#[test]
fn a_scheduled_job_outlasts_a_failover_and_a_restart() {
    let text = run("scheduled_job");
    assert!(text.ends_with("the restarted cluster sent a report\n"), "{text}");
}

#[test]
fn missed_periods_are_billed() {
    let text = run("billing");
    assert!(text.contains("billed periods: [0, 1, 2, 3, 4, 5, 6, 7]"), "{text}");
}

#[test]
fn a_relay_ships_each_order_once() {
    let text = run("outbox");
    assert!(text.contains("shipped order 4: sugar"), "{text}");
}

#[test]
fn a_leader_reads_under_its_lease() {
    let text = run("lease_reads");
    assert!(text.contains("its lease had"), "{text}");
}

#[test]
fn a_lost_member_is_replaced() {
    let text = run("replace_member");
    assert!(text.contains("d counts 5"), "{text}");
}

#[test]
fn a_restored_cluster_has_the_state_of_its_backup() {
    let text = run("restore_backup");
    assert!(text.contains("c counts 5"), "{text}");
}

/// The example asserts each step itself.
#[test]
fn a_rolling_upgrade_enables_the_new_command() {
    run("rolling_upgrade");
}

#[test]
fn the_guide_to_timers_shows_excerpts_of_its_examples() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let page = fs::read_to_string(root.join("../../docs/timers.md")).unwrap();
    let excerpts: Vec<&str> = page.split("```rust,ignore\n").skip(1).collect();
    let examples = ["expiry.rs", "scheduled_job.rs"];
    assert_eq!(excerpts.len(), examples.len());
    for (rest, name) in excerpts.into_iter().zip(examples) {
        let (excerpt, _) = rest.split_once("```").unwrap();
        let example = fs::read_to_string(root.join("examples").join(name)).unwrap();
        assert!(example.contains(excerpt), "{name} lacks:\n{excerpt}");
    }
}
