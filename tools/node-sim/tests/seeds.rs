//! Runs the program on a few seeds. The slice `node-sim` of CI runs more.

#![cfg(all(target_os = "linux", target_env = "gnu", target_pointer_width = "64"))]

use std::{fs, process::Command};

struct Finished {
    code: Option<i32>,
    output: String,
}

fn simulate(arguments: &[&str]) -> Finished {
    let program = Command::new(env!("CARGO_BIN_EXE_skiff-node-sim")).args(arguments).output();
    let program = program.expect("the program starts");
    let output = String::from_utf8_lossy(&[program.stdout, program.stderr].concat()).into_owned();
    Finished { code: program.status.code(), output }
}

#[test]
fn a_few_seeds_pass_and_repeat() {
    let Finished { code, output } = simulate(&["--seeds", "4", "--repeat-every", "2"]);
    assert_eq!(code, Some(0), "{output}");
    assert!(output.contains("4 seeds from 1, 0 failed, 2 run twice"), "{output}");
}

#[test]
#[ignore = "long form: .ci/run runs it"]
fn a_few_seeds_pass_and_repeat_long_form() {
    let Finished { code, output } = simulate(&["--seeds", "10", "--repeat-every", "2"]);
    assert_eq!(code, Some(0), "{output}");
    assert!(output.contains("10 seeds from 1, 0 failed, 5 run twice"), "{output}");
}

/// In this seed, a former leader is asked for its status just as it learns of its removal.
#[test]
fn a_removed_node_keeps_its_term() {
    let Finished { code, output } = simulate(&["--seed", "410606"]);
    assert_eq!(code, Some(0), "{output}");
}

/// Runs one seed, which must be that of a slow cluster with this topology.
fn check_slow_cluster(seed: &str, topology: &str) {
    let filters = ["--trial", "slow-cluster", "--topology", topology];
    let Finished { code, output } =
        simulate(&[&["--first", seed, "--seeds", "1"], &filters[..]].concat());
    assert_eq!(code, Some(0), "{output}");
}

/// The links have 5 Mbit/s, and the new member receives the log.
#[test]
fn slow_nodes_answer_in_time_and_send_each_entry_once() {
    check_slow_cluster("2303", "nodes");
}

/// There are three groups, one leader has a slow disk, and the new member receives a snapshot.
#[test]
fn slow_hosts_answer_in_time_and_send_each_entry_once() {
    check_slow_cluster("2543", "hosts");
}

/// A leader with a slow disk begins its transfer while a large command crosses a link of 5 Mbit/s.
#[test]
fn a_transfer_waits_for_a_large_command_on_a_slow_link() {
    check_slow_cluster("422463", "hosts");
}

/// The syncs of every host take between 0 and 500 ms.
#[test]
fn a_priority_does_not_move_the_leader_to_an_erratic_disk() {
    let plan = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/plans/erratic-disks.json");
    let Finished { code, output } = simulate(&["--plan", plan]);
    assert_eq!(code, Some(0), "{output}");
}

/// Slow disks keep the queue busy with small commands, whose rate says nothing about the links.
#[test]
fn a_large_command_in_a_slow_pipeline_causes_no_refusal() {
    let plan =
        concat!(env!("CARGO_MANIFEST_DIR"), "/tests/plans/large-command-in-a-slow-pipeline.json");
    let Finished { code, output } = simulate(&["--plan", plan]);
    assert_eq!(code, Some(0), "{output}");
}

#[test]
fn neither_a_trace_nor_a_saved_plan_changes_a_run() {
    let file = format!("{}/plan-{}.json", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    let plain = simulate(&["--seed", "1", "--save", &file]);
    let traced = simulate(&["--plan", &file, "--trace", "calls"]);
    assert!(plain.output.contains("passed"), "{}", plain.output);
    assert!(traced.output.contains("the ending begins") && traced.output.ends_with(&plain.output));

    let plan = fs::read_to_string(&file).unwrap();
    fs::write(&file, plan.replace("\"clients\": ", "\"clients\": 100")).unwrap();
    let invalid = simulate(&["--plan", &file]);
    fs::remove_file(&file).unwrap();
    assert_eq!(invalid.code, Some(2));
    assert!(invalid.output.contains("1 to 100 clients"), "{}", invalid.output);
}

#[test]
fn an_edited_plan_that_would_not_run_as_written_is_refused() {
    let file = format!("{}/edited-{}.json", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    let plan = include_str!("plans/hold-copied-in-part.json");
    for (original, edited, message) in [
        ("\"trial\": null", "\"trial\": \"HungDisk\"", "does not apply"),
        ("\"at_ms\":2031", "\"at_ms\":9000", "sort the steps"),
    ] {
        fs::write(&file, plan.replace(original, edited)).unwrap();
        let Finished { code, output } = simulate(&["--plan", &file]);
        assert!(code == Some(2) && output.contains(message), "{output}");
    }
    fs::remove_file(&file).unwrap();
}

#[test]
fn a_campaign_that_runs_no_seed_does_not_pass() {
    let Finished { code, output } = simulate(&["--topology", "hosts", "--engine", "etcd"]);
    assert_eq!(code, Some(2), "{output}");
    assert!(output.contains("no seed has run"), "{output}");
}

/// A compaction overtakes a new hold, and the only peer with its first entries then installs a
/// snapshot. The hold must not be acknowledged on the strength of those first entries.
#[test]
fn a_hold_whose_feed_is_copied_only_in_part_is_not_acknowledged() {
    let plan = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/plans/hold-copied-in-part.json");
    let Finished { code, output } = simulate(&["--plan", plan, "--trace"]);
    assert_eq!(code, Some(0), "{output}");
    let is_refusal = |line: &str| line.contains("the hold moves") && line.contains("Err(");
    assert!(output.lines().any(is_refusal), "the plan no longer reaches this case: {output}");
}

/// The power fails while a host deletes its diverged replica, after the journal has recorded the
/// deletion. The replica must be replaced all the same.
#[test]
fn a_diverged_replica_rejoins_after_a_power_cut_in_its_deletion() {
    let plan = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/plans/power-cut-in-a-deletion.json");
    let Finished { code, output } = simulate(&["--plan", plan, "--trace"]);
    assert_eq!(code, Some(0), "{output}");
    let of_host_a = output.lines().filter(|line| line.split_whitespace().nth(1) == Some("a"));
    let is_failure = |line: &str| line.contains("group 2 has failed");
    let remedy: Vec<_> = of_host_a.skip_while(|line| !is_failure(line)).skip(1).collect();
    let is_cut = remedy.iter().any(|line| line.contains("PowerCut in place of"));
    let has_returned = remedy.iter().any(|line| line.contains("the deletion of group 2"));
    // The replica fails again after the restart unless the journal had recorded its deletion.
    let has_survived = remedy.iter().any(|line| is_failure(line));
    let is_reached = is_cut && !has_returned && !has_survived;
    assert!(is_reached, "the plan no longer reaches this case: {output}");
}
