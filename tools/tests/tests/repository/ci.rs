//! The scheduling of `.ci/run`, with checks whose names say what they do.

use std::{fs, path::Path, process::Command};

use skiff_test_support::{finish, output_text};

/// A slice's group is `build-` and the first letter of its name.
const CHECKS: &str = r#"#!/bin/sh
case $1 in
    --list) for name in $SLICES; do printf '%s build-%.1s 1\n' "$name" "$name"; done ;;
    gate) exit "$GATE" ;;
    fail) exit 3 ;;
    hang) sleep 100 ;;
esac
"#;

/// Returns the exit code and the summary, without its durations. `variables` override the defaults.
fn run(root: &Path, args: &[&str], variables: &[(&str, &str)]) -> (i32, String) {
    let ci = root.join(".ci");
    fs::create_dir_all(&ci).unwrap();
    fs::copy(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../.ci/run"), ci.join("run")).unwrap();
    // A child process writes the scripts: a concurrent fork could keep them open for writing.
    let setup = r#"printf %s "$CHECKS" >checks; echo 'echo $COMMIT' >git; chmod +x checks git
        PATH=$PWD:$PATH exec bash ./run "$@""#;
    let mut command = Command::new("sh");
    command.args(["-c", setup, "sh"]).args(args).current_dir(&ci);
    command.env_remove("SKIFF_CI_DEADLINE").env_remove("SKIFF_CI_SLICE_LIMIT");
    command.env_remove("CARGO_TARGET_DIR");
    command.envs([("CHECKS", CHECKS), ("SLICES", "a b c"), ("GATE", "0"), ("COMMIT", "00000000")]);
    command.envs(variables.iter().copied());
    let output = finish(command);
    let text = output_text(&output);
    let rows = text.lines().skip_while(|line| *line != "##### summary").skip(1);
    let rows = rows.take_while(|line| !line.starts_with("total")).map(|line| {
        let name = line.split(' ').next().unwrap();
        let result = line.rsplit("  ").next().unwrap();
        format!("{name} {}", result.split([' ', ':', ',']).next().unwrap())
    });
    (output.status.code().unwrap(), rows.collect::<Vec<_>>().join(", "))
}

#[track_caller]
fn assert_run(args: &[&str], variables: &[(&str, &str)], code: i32, summary: &str) {
    let root = tempfile::tempdir().unwrap();
    assert_eq!(run(root.path(), args, variables), (code, summary.to_owned()));
}

#[test]
fn the_commit_selects_the_second_slice() {
    assert_run(&[], &[], 0, "gate passed, a passed, b passed, c passed");
    assert_run(&[], &[("COMMIT", "0000000bff")], 0, "gate passed, a passed, c passed, b passed");
}

#[test]
fn the_group_of_the_selected_slice_runs_before_the_other_groups() {
    let variables = [("SLICES", "a b c1 c2 d"), ("COMMIT", "00000002")];
    let summary = "gate passed, a passed, c2 passed, c1 passed, d passed, b passed";
    assert_run(&[], &variables, 0, summary);
}

#[test]
fn a_slice_starts_although_its_limit_exceeds_the_time_left() {
    let short = [("SKIFF_CI_DEADLINE", "400")];
    assert_run(&[], &short, 0, "gate passed, a passed, b passed, c passed");
}

#[test]
fn only_the_default_run_skips_slices_whose_last_duration_would_pass_the_deadline() {
    let root = tempfile::tempdir().unwrap();
    let durations = root.path().join("target/ci-durations");
    fs::create_dir_all(&durations).unwrap();
    for name in ["a", "b", "c"] {
        fs::write(durations.join(name), "500\n").unwrap();
    }
    let summary = |args| run(root.path(), args, &[("SKIFF_CI_DEADLINE", "400")]).1;
    // The first and the selected slice start in any case.
    assert_eq!(summary(&[]), "gate passed, a passed, b passed, c skipped");
    assert_eq!(summary(&["--all"]), "gate passed, a passed, b passed, c passed");
    // That run has recorded a shorter duration.
    assert_eq!(summary(&[]), "gate passed, a passed, b passed, c passed");
}

#[test]
fn a_slice_that_the_deadline_cuts_off_is_unfinished() {
    let variables = [("SLICES", "hang a"), ("SKIFF_CI_DEADLINE", "5")];
    assert_run(&[], &variables, 0, "gate passed, hang unfinished, a skipped");
}

#[test]
fn a_failed_check_fails_the_run() {
    assert_run(&[], &[("GATE", "1")], 1, "gate FAILED");
    assert_run(&[], &[("SLICES", "fail a")], 1, "gate passed, fail FAILED, a passed");
    let hanging = [("SLICES", "hang"), ("SKIFF_CI_SLICE_LIMIT", "1")];
    assert_run(&["--slice", "hang"], &hanging, 1, "hang FAILED");
    let hanging = [("SLICES", "hang fail"), ("SKIFF_CI_SLICE_LIMIT", "1")];
    assert_run(&[], &hanging, 1, "gate passed, hang FAILED, fail FAILED");
}

#[test]
fn options_select_the_checks() {
    assert_run(&["--gate"], &[], 0, "gate passed");
    assert_run(&["--slice", "c", "a"], &[], 0, "c passed, a passed");
    assert_run(&["--slice", "build-b"], &[("SLICES", "a b1 b2 c")], 0, "b1 passed, b2 passed");
    for args in [&["--slice", "a", "d"][..], &["--slice"], &["--gate", "--all"], &["gate"]] {
        assert_run(args, &[], 2, "");
    }
}
