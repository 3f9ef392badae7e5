//! The scheduling and the records of `.ci/run`, with checks whose names say what they do, and the
//! tables of the real `.ci/checks`.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use skiff_test_support::{finish, output_text};
use tempfile::TempDir;

/// A slice is `NAME` or `NAME:SET`. Its group is `build-` and the first letter of its name.
const CHECKS: &str = r#"#!/bin/sh
case $1 in
    --list)
        for slice in $SLICES; do
            case $slice in *:*) ;; *) slice=$slice:rotation ;; esac
            printf '%s build-%.1s 1 %s\n' "${slice%:*}" "$slice" "${slice#*:}"
        done
        ;;
    --inputs) case $2 in gate | guide) echo manual ;; install) echo commit ;; *) echo code ;; esac ;;
    gate) exit "$GATE" ;;
    fail | "$FAILS") exit 3 ;;
    hang | "$HANGS") sleep 100 ;;
    edit) printf %s "$EDIT" >>code.rs ;;
    # The parent is `timeout`, whose parent is the run.
    "$INTERRUPTS") kill "$(cut -d ' ' -f 4 "/proc/$PPID/stat")" && sleep 100 ;;
esac
"#;

/// Git, but with `$COMMIT` as the hash of `HEAD`.
const GIT: &str = r#"#!/bin/sh
[ "$*" != 'rev-parse HEAD' ] || exec echo "$COMMIT"
PATH=${PATH#*:} exec git "$@"
"#;

fn real_script(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../.ci").join(name)
}

/// A command in `root`, without the settings of the Git or the CI run that has started this test.
fn command(root: &Path, script: &str, args: &[&str]) -> Command {
    let mut command = Command::new("sh");
    command.args(["-ec", script, "sh"]).args(args).current_dir(root);
    for (name, _) in std::env::vars_os() {
        if ["GIT_", "SKIFF_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            command.env_remove(name);
        }
    }
    command.env_remove("CARGO_TARGET_DIR");
    command.envs([("GIT_CONFIG_GLOBAL", "/dev/null"), ("GIT_CONFIG_NOSYSTEM", "1")]);
    // Without this, `.ci/checks` needs `HOME`, which the slice `newcomer` does not set.
    command.env("SKIFF_TOOLS", root.join("target/tools"));
    command.envs([("CHECKS", CHECKS), ("GIT", GIT)]);
    command
}

/// Runs a script that must succeed, and returns its output.
#[track_caller]
fn shell(root: &Path, script: &str, args: &[&str]) -> String {
    let output = finish(command(root, script, args));
    assert!(output.status.success(), "{script}: {}", output_text(&output));
    String::from_utf8(output.stdout).unwrap()
}

/// A repository with the real scheduler, the fake checks, a source file and a page.
fn repository() -> TempDir {
    // A child process writes the scripts: a concurrent fork could keep them open for writing.
    const SETUP: &str = r#"
        mkdir .ci docs
        cp "$1" .ci/run
        printf %s "$CHECKS" >.ci/checks
        printf %s "$GIT" >.ci/git
        chmod +x .ci/*
        echo /target >.gitignore
        echo code >code.rs
        echo page >docs/page.md
        git init --quiet
        git config user.name test
        git config user.email test@example.com
        git add .
        git commit --quiet --message first"#;
    let root = tempfile::tempdir().unwrap();
    shell(root.path(), SETUP, &[real_script("run").to_str().unwrap()]);
    root
}

/// Returns the exit code, or -1 after a signal, and the summary without its durations. `variables`
/// override the defaults.
fn run(root: &Path, args: &[&str], variables: &[(&str, &str)]) -> (i32, String) {
    let mut command = command(root, r#"PATH=$PWD/.ci:$PATH exec bash .ci/run "$@""#, args);
    command.envs([("SLICES", "a b c"), ("GATE", "0"), ("COMMIT", "00000000")]);
    command.envs(variables.iter().copied());
    let output = finish(command);
    let text = output_text(&output);
    let rows = text.lines().skip_while(|line| *line != "##### summary").skip(1);
    let rows = rows.take_while(|line| !line.starts_with("total")).map(|line| {
        let name = line.split(' ').next().unwrap();
        let result = line.rsplit("  ").next().unwrap();
        format!("{name} {}", result.split([' ', ':', ',']).next().unwrap())
    });
    (output.status.code().unwrap_or(-1), rows.collect::<Vec<_>>().join(", "))
}

#[track_caller]
fn assert_run(args: &[&str], variables: &[(&str, &str)], code: i32, summary: &str) {
    let root = repository();
    assert_eq!(run(root.path(), args, variables), (code, summary.to_owned()));
}

/// Asserts that `--release` succeeds with this summary.
#[track_caller]
fn assert_release(root: &Path, variables: &[(&str, &str)], summary: &str) {
    assert_eq!(run(root, &["--release"], variables), (0, summary.to_owned()));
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
    let root = repository();
    let durations = root.path().join("target/ci-durations");
    fs::create_dir_all(&durations).unwrap();
    for name in ["a", "b", "c"] {
        fs::write(durations.join(name), "500\n").unwrap();
    }
    let summary = |args| run(root.path(), args, &[("SKIFF_CI_DEADLINE", "400")]).1;
    // The first and the selected slice start in any case.
    assert_eq!(summary(&[]), "gate passed, a passed, b passed, c skipped");
    assert_eq!(summary(&["--release"]), "gate recorded, a recorded, b recorded, c passed");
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
    assert_run(&["--release"], &[("GATE", "1")], 1, "gate FAILED");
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
    for args in [&["--slice", "a", "d"][..], &["--slice"], &["--gate", "--release"], &["gate"]] {
        assert_run(args, &[], 2, "");
    }
}

#[test]
fn a_plain_run_chooses_only_from_the_rotation() {
    let slices = ("SLICES", "x:release a b1:mutants b2 c y:release");
    assert_run(&[], &[slices], 0, "gate passed, a passed, b2 passed, c passed");
    let summary = "gate passed, a passed, c passed, b2 passed";
    assert_run(&[], &[slices, ("COMMIT", "00000003")], 0, summary);
}

#[test]
fn a_set_is_selected_by_its_name_and_a_release_needs_all_sets() {
    let slices = [("SLICES", "a b:release c:mutants d:release")];
    assert_run(&["--slice", "release"], &slices, 0, "b passed, d passed");
    assert_run(&["--release"], &slices, 0, "gate passed, a passed, b passed, c passed, d passed");
}

#[test]
fn an_interrupted_release_check_resumes() {
    let root = repository();
    assert_ne!(run(root.path(), &["--release"], &[("INTERRUPTS", "b")]).0, 0);
    assert_release(root.path(), &[], "gate recorded, a recorded, b passed, c passed");
}

#[test]
fn every_run_records_its_passes_but_only_the_release_check_skips_them() {
    let root = repository();
    for _ in 0..2 {
        assert_eq!(run(root.path(), &["--gate"], &[]).1, "gate passed");
        assert_eq!(run(root.path(), &["--slice", "b"], &[]).1, "b passed");
    }
    assert_release(root.path(), &[], "gate recorded, a passed, b recorded, c passed");
    assert_eq!(run(root.path(), &[], &[]).1, "gate passed, a passed, b passed, c passed");
    let passes = fs::read_to_string(root.path().join("target/ci-passes")).unwrap();
    assert_eq!(passes.lines().count(), 4, "{passes}");
}

#[test]
fn a_failure_removes_the_record_of_an_earlier_pass() {
    let root = repository();
    assert_release(root.path(), &[], "gate passed, a passed, b passed, c passed");
    let variables = [("FAILS", "a"), ("HANGS", "c"), ("SKIFF_CI_SLICE_LIMIT", "1")];
    assert_eq!(run(root.path(), &["--slice", "a", "c"], &variables).1, "a FAILED, c FAILED");
    assert_release(root.path(), &[], "gate recorded, a passed, b recorded, c passed");
}

#[test]
fn any_uncommitted_change_of_the_code_repeats_every_check() {
    let root = repository();
    let slices = [("SLICES", "a")];
    for change in [":", "echo >>code.rs", "chmod +x code.rs", "mv code.rs new.rs", "rm new.rs"] {
        shell(root.path(), change, &[]);
        assert_release(root.path(), &slices, "gate passed, a passed");
    }
    shell(root.path(), "git commit --quiet --all --message second; touch target/ignored", &[]);
    assert_release(root.path(), &slices, "gate recorded, a recorded");
}

#[test]
fn a_change_of_the_manual_repeats_only_the_checks_that_read_it() {
    let root = repository();
    let slices = [("SLICES", "a guide")];
    assert_release(root.path(), &slices, "gate passed, a passed, guide passed");
    for change in ["echo >>docs/page.md", "echo >README.md"] {
        shell(root.path(), change, &[]);
        assert_release(root.path(), &slices, "gate passed, a recorded, guide passed");
    }
}

#[test]
fn a_check_of_the_committed_tree_is_repeated_once_the_changes_are_committed() {
    let root = repository();
    let slices = [("SLICES", "a install")];
    shell(root.path(), "echo >>code.rs", &[]);
    assert_release(root.path(), &slices, "gate passed, a passed, install passed");
    shell(root.path(), "git commit --quiet --all --message second", &[]);
    assert_release(root.path(), &slices, "gate recorded, a recorded, install passed");
}

#[test]
fn a_pass_does_not_cover_a_change_during_its_check() {
    let root = repository();
    let slices = ("SLICES", "edit a");
    let summary = "gate passed, edit passed, a passed, gate OUTDATED, edit OUTDATED";
    let result = run(root.path(), &["--release"], &[slices, ("EDIT", "more")]);
    assert_eq!(result, (1, summary.to_owned()));
    assert_release(root.path(), &[slices], "gate passed, edit passed, a recorded");
}

#[test]
fn the_records_can_be_carried_to_another_clone() {
    let elsewhere = tempfile::tempdir().unwrap();
    let passes = elsewhere.path().join("records/passes");
    let variables = [("SLICES", "a install"), ("SKIFF_CI_PASSES", passes.to_str().unwrap())];
    let root = repository();
    assert_release(root.path(), &variables, "gate passed, a passed, install passed");

    let clone = r#"umask 077; git clone --quiet "$1" clone; touch -d yesterday clone/code.rs"#;
    shell(elsewhere.path(), clone, &[root.path().to_str().unwrap()]);
    let summary = "gate recorded, a recorded, install recorded";
    assert_release(&elsewhere.path().join("clone"), &variables, summary);
}

/// The rows of the real `.ci/checks --list`.
fn real_slices() -> Vec<Vec<String>> {
    let table = shell(&real_script(""), "./checks --list", &[]);
    table.lines().map(|line| line.split(' ').map(str::to_owned).collect()).collect()
}

/// `--slice` takes all three kinds of name, so no name may have two meanings.
#[test]
fn real_slices_groups_and_sets_have_distinct_names() {
    let rows = real_slices();
    let column = |index: usize| rows.iter().map(|row| &*row[index]).collect::<BTreeSet<_>>();
    assert_eq!(rows[0][0], "lints");
    assert_eq!(column(3), BTreeSet::from(["mutants", "release", "rotation"]));
    let names: BTreeSet<_> = [0, 1, 3].into_iter().flat_map(column).collect();
    assert_eq!(names.len(), rows.len() + column(1).len() + column(3).len());
}

/// A renamed slice would silently keep its record after a change to its guide.
#[test]
fn the_real_inputs_name_only_existing_checks() {
    let script = fs::read_to_string(real_script("checks")).unwrap();
    let (_, body) = script.split_once("\ninputs() {").unwrap();
    let (body, _) = body.split_once("*) echo code").unwrap();
    let arms = body.lines().filter_map(|line| line.trim().split_once(") echo "));
    let patterns: Vec<_> = arms.flat_map(|(patterns, _)| patterns.split(" | ")).collect();
    assert!(patterns.contains(&"gate"), "{patterns:?}");

    let rows = real_slices();
    for pattern in patterns.into_iter().filter(|pattern| *pattern != "gate") {
        let matches = |name: &str| match pattern.strip_suffix('*') {
            Some(prefix) => name.starts_with(prefix),
            None => name == pattern,
        };
        assert!(rows.iter().any(|row| matches(&row[0])), "no slice matches `{pattern}`");
    }
}

/// The seeds that the real slices `KIND-N` give to a Cargo that only prints its arguments.
fn campaign_seeds(kind: &str, number: &str) -> Vec<u64> {
    const SCRIPT: &str = r#"
        printf '#!/bin/sh\necho "cargo has $*"\n' >cargo
        chmod +x cargo
        PATH=$PWD:$PATH SKIFF_CAMPAIGN=$3 "$1" "$2""#;
    let directory = tempfile::tempdir().unwrap();
    let checks = real_script("checks");
    let mut seeds = Vec::new();
    for row in real_slices().iter().filter(|row| row[0].starts_with(kind)) {
        let text = shell(directory.path(), SCRIPT, &[checks.to_str().unwrap(), &row[0], number]);
        assert!(text.contains(&format!("SKIFF_CAMPAIGN={number} .ci/run --slice {}", row[0])));
        let line = text.lines().find(|line| line.starts_with("cargo has")).unwrap();
        let (_, range) = line.split_once(" --first ").unwrap();
        let (first, count) = range.split_once(" --seeds ").unwrap();
        let first: u64 = first.parse().unwrap();
        seeds.extend(first..first + count.parse::<u64>().unwrap());
    }
    seeds
}

#[test]
fn each_campaign_number_has_its_own_seeds_above_all_fixed_ones() {
    for (kind, count) in [("campaign-", 30_000), ("node-campaign-", 10_000)] {
        let seeds = ["0", "1", "20260131"].map(|number| campaign_seeds(kind, number)).concat();
        assert_eq!(seeds.len(), 3 * count);
        assert_eq!(seeds[0], 10_000_000_000);
        assert!(seeds.is_sorted_by(|earlier, later| earlier < later), "{kind} repeats a seed");
    }
}
