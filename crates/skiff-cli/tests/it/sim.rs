//! The output and exit codes of `skiff sim`.

use std::fs;

use serde_json::Value;
use tempfile::tempdir;

use crate::common::{path, skiff};

const CORPUS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../skiff-sim/corpus");
const PACKED_PLAN: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../compat/fixtures/4383d9b/plan.json");

/// Runs `skiff sim`, and returns its exit code, stdout and stderr.
fn sim(args: &[&str]) -> (Option<i32>, String, String) {
    let output = skiff(&[&["sim"], args].concat());
    let words = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code(), words(&output.stdout), words(&output.stderr))
}

/// The JSON object on the last line.
fn last(text: &str) -> Value {
    serde_json::from_str(text.lines().last().unwrap()).unwrap()
}

#[test]
fn simulation_campaign_ends_with_a_json_summary() {
    let (code, printed, _) = sim(&["--seeds", "6", "--span", "1s", "--json"]);
    assert_eq!(code, Some(0));
    let object = last(&printed);
    assert_eq!((object["seeds"].as_u64(), object["failures"].as_u64()), (Some(6), Some(0)));
    let count = |name: &str| object[name].as_u64().unwrap();
    assert_eq!(count("strict_seeds") + count("relaxed_seeds"), 6);
    for name in ["events", "events_per_second", "simulated_seconds"] {
        assert!(object[name].as_f64().unwrap() > 0.0, "{name}");
    }
    assert!(object["states_reached"]["leaders_elected"].as_u64().unwrap() > 0);
    let unreached = object["states_unreached"].as_array().unwrap();
    assert!(!unreached.is_empty(), "six seeds cannot reach the rare states");
    assert!(!unreached.contains(&"leaders elected".into()), "{unreached:?}");
}

#[test]
fn all_states_run_fails_if_a_state_is_never_reached() {
    let (code, _, beside) = sim(&["--seeds", "1", "--span", "1s", "--all-states"]);
    assert_eq!(code, Some(1), "{beside}");
    assert!(beside.contains("disks corrupted"), "{beside}");
}

#[test]
#[ignore = "long simulation: .ci/run runs it"]
fn simulation_failure_names_the_seed_checker_and_replay_command() {
    let canaries = ["--canary", "--seeds", "200", "--span", "1s"];
    let (code, _, beside) = sim(&canaries);
    assert_eq!(code, Some(0), "each was seen: {beside}");

    let dir = tempdir().unwrap();
    let plan = fs::read_dir(CORPUS).unwrap().next().unwrap().unwrap().path();
    let mut kept: Value = serde_json::from_str(&fs::read_to_string(plan).unwrap()).unwrap();
    kept["canary"] = Value::Bool(true);
    let file = dir.path().join("lies.json");
    fs::write(&file, kept.to_string()).unwrap();
    let (code, replayed, beside) = sim(&["--plan", path(&file), "--trace"]);
    assert_eq!(code, Some(5), "{beside}");
    assert!(beside.contains("lies failed: durable_before_told"), "{beside}");
    assert!(replayed.contains("starts as") && replayed.contains(" ms  n"), "a trace: {replayed}");
}

#[test]
fn zero_counts_and_unknown_crash_cases_are_usage_errors() {
    for args in [&["--seeds", "0"], &["--minutes", "0"], &["--nodes", "0"]] {
        let (code, _, beside) = sim(args);
        assert_eq!(code, Some(2), "{beside}");
        assert!(beside.contains(args[0]), "{beside}");
    }
    let (code, _, beside) = sim(&["--crash-points", "--case", "elsewhere"]);
    assert!(code == Some(2) && beside.contains("replicate"), "{beside}");
}

#[test]
fn a_part_runs_only_its_share() {
    let (code, printed, _) = sim(&["--explore", "--smoke", "--part", "7/7", "--json"]);
    assert_eq!((code, &last(&printed)["bounds"]), (Some(0), &Value::Array(Vec::new())));

    let (code, printed, _) = sim(&["--crash-points", "--part", "1/1000000", "--json"]);
    let object = last(&printed);
    let tried = object["scripts"].as_array().unwrap().iter().map(|script| script["tried"].as_u64());
    assert_eq!((code, tried.sum()), (Some(0), Some(1)));
}

#[test]
fn an_invalid_part_is_refused() {
    for part in ["0/3", "4/3", "1/0", "3", "1/2/3", "a/b", ""] {
        let (code, _, stderr) = sim(&["--explore", "--part", part]);
        assert!(code == Some(2) && stderr.contains("K from 1 to N"), "{part}: {stderr}");
    }
    let (code, _, stderr) = sim(&["--part", "1/2"]);
    assert!(code == Some(2) && stderr.contains("--explore"), "{stderr}");
}

#[test]
#[ignore = "long simulation: .ci/run runs it"]
fn crash_point_run_ends_with_a_json_summary() {
    let (code, printed, _) = sim(&["--crash-points", "--smoke", "--json"]);
    let object = last(&printed);
    assert_eq!((code, object["failures"].as_u64()), (Some(0), Some(0)));
    assert!(object["cases"].as_u64().unwrap() > 100);

    let (code, trace, _) = sim(&["--crash-points", "--case", "roll/n0/op5/d/0ms"]);
    assert!(code == Some(0) && trace.contains("the power fails"), "{trace}");
}

#[test]
fn saved_plans_replay_the_same_run_in_both_formats() {
    let dir = tempdir().unwrap();
    let input = dir.path().join("plan.json");
    let out = dir.path().join("out");
    let read = |file| serde_json::from_slice::<Value>(&fs::read(file).unwrap()).unwrap();
    let save = |plan: &Value| {
        fs::write(&input, plan.to_string()).unwrap();
        let (code, run, _) = sim(&["--plan", path(&input), "--save", path(&out)]);
        assert_eq!(code, Some(5));
        assert_eq!(sim(&["--plan", path(&out.join("plan.json"))]).1, run);
        read(out.join("plan.json"))
    };
    let mut old = read(PACKED_PLAN.into());
    old["canary"] = true.into();

    let mut new = save(&old);
    assert!(new["features"].as_array().unwrap().contains(&"Priorities".into()), "{new}");
    new["commit_interval"] = 7.into();
    assert_eq!(save(&new), new);

    for (object, field, value) in
        [("", "nodes", 0), ("", "nodes", 9), ("/knobs", "los", 1), ("/knobs", "disk_max", 0)]
    {
        let mut invalid = new.clone();
        invalid.pointer_mut(object).unwrap()[field] = value.into();
        fs::write(&input, invalid.to_string()).unwrap();
        let (code, _, error) = sim(&["--plan", path(&input)]);
        assert!(code == Some(2) && error.contains(field), "{error}");
    }
}
