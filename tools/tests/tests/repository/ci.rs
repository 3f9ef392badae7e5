//! The scheduling of `.ci/run`, with checks whose names say what they do.

use std::{fs, path::Path, process::Command};

use skiff_test_support::{finish, output_text};

const CHECKS: &str = r#"#!/bin/sh
case $1 in
    --list) printf '%s\n' $SLICES ;;
    --optimised) echo b ;;
    gate) exit "$GATE" ;;
    fail) exit 3 ;;
    hang) sleep 100 ;;
esac
"#;

/// Returns the exit code and the summary, without its durations. `variables` override the defaults.
fn run(args: &[&str], variables: &[(&str, &str)]) -> (i32, Vec<String>) {
    let root = tempfile::tempdir().unwrap();
    let ci = root.path().join(".ci");
    fs::create_dir(&ci).unwrap();
    fs::copy(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../.ci/run"), ci.join("run")).unwrap();
    // A child process writes the scripts: a concurrent fork could keep them open for writing.
    let setup = r#"printf %s "$CHECKS" >checks; echo 'echo $COMMIT' >git; chmod +x checks git
        PATH=$PWD:$PATH exec bash ./run "$@""#;
    let mut command = Command::new("sh");
    command.args(["-c", setup, "sh"]).args(args).current_dir(&ci);
    command.env_remove("SKIFF_CI_DEADLINE").env_remove("SKIFF_CI_SLICE_LIMIT");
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
    (output.status.code().unwrap(), rows.collect())
}

#[track_caller]
fn assert_run(args: &[&str], variables: &[(&str, &str)], code: i32, summary: &str) {
    let (found, rows) = run(args, variables);
    assert_eq!((found, &*rows.join(", ")), (code, summary));
}

#[test]
fn the_commit_selects_the_second_slice() {
    assert_run(&[], &[], 0, "gate passed, a passed, b passed, c passed");
    assert_run(&[], &[("COMMIT", "0000000bff")], 0, "gate passed, a passed, c passed, b passed");
}

#[test]
fn only_the_default_run_skips_slices_that_could_pass_the_deadline() {
    let short = [("SKIFF_CI_DEADLINE", "479")];
    assert_run(&[], &short, 0, "gate passed, a skipped, b skipped, c skipped");
    assert_run(&["--all"], &short, 0, "gate passed, a passed, b passed, c passed");
}

#[test]
fn a_slice_with_an_optimised_build_needs_twice_the_time_to_start() {
    let short = [("SKIFF_CI_DEADLINE", "959")];
    assert_run(&[], &short, 0, "gate passed, a passed, b skipped, c passed");
}

#[test]
fn a_failed_check_fails_the_run() {
    assert_run(&[], &[("GATE", "1")], 1, "gate FAILED");
    assert_run(&[], &[("SLICES", "fail a")], 1, "gate passed, fail FAILED, a passed");
    let hanging = [("SLICES", "hang"), ("SKIFF_CI_SLICE_LIMIT", "1")];
    assert_run(&["--slice", "hang"], &hanging, 1, "hang FAILED");
}

#[test]
fn options_select_the_checks() {
    assert_run(&["--gate"], &[], 0, "gate passed");
    assert_run(&["--slice", "c", "a"], &[], 0, "c passed, a passed");
    for args in [&["--slice", "a", "d"][..], &["--slice"], &["--gate", "--all"], &["gate"]] {
        assert_run(args, &[], 2, "");
    }
}
