//! `skiff demo`, `skiff bench` and the help.

use crate::common::{output_text, skiff};

#[test]
fn demo_loses_no_write() {
    let output = skiff(&["demo", "--commands", "300", "--kill", "1", "--seed", "7"]);
    let text = output_text(&output);
    assert!(output.status.success() && text.contains("lost 0"), "{text}");
    assert!(text.contains("killed leader"), "{text}");
    for caveat in ["unoptimised", "cargo run --release -p skiff-cli -- bench --durable"] {
        assert_eq!(text.contains(caveat), !skiff_console::IS_OPTIMISED, "{text}");
    }
}

#[test]
fn demo_prints_one_json_object() {
    let output = skiff(&["demo", "--commands", "200", "--kill", "1", "--seed", "7", "--json"]);
    assert!(output.status.success(), "{}", output_text(&output));
    let result: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(result["acknowledged"], 200);
    assert_eq!(result["seed"], 7);
    assert_eq!(result["lost"], 0);
    assert_eq!(result["nodes_agree"], true);
    assert_eq!(result["failovers_ms"].as_array().unwrap().len(), 1);
}

#[test]
fn demo_with_too_few_commands_is_a_usage_error() {
    let output = skiff(&["demo", "--commands", "10", "--kill", "3"]);
    assert_eq!(output.status.code(), Some(2), "{}", output_text(&output));
    assert!(output_text(&output).contains("--commands 32"), "{}", output_text(&output));
}

#[test]
fn benchmark_prints_one_json_object_per_line() {
    prints_one_object_a_line(&["--memory", "--clients", "1,8"]);
    prints_one_object_a_line(&["--reads", "--clients", "1,8"]);
    // This mode measures both with and without a snapshot.
    prints_one_object_a_line(&["--snapshot", "4MiB", "--clients", "8"]);
}

fn prints_one_object_a_line(mode: &[&str]) {
    let output = skiff(&[&["bench", "--seconds", "200ms", "--json"], mode].concat());
    assert!(output.status.success(), "{}", output_text(&output));
    let text = String::from_utf8(output.stdout).unwrap();
    let lines: Vec<serde_json::Value> =
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(lines.len(), 2);
    for line in lines {
        let mut keys: Vec<&str> = line.as_object().unwrap().keys().map(String::as_str).collect();
        keys.sort_unstable();
        let wanted = [
            "clients",
            "floor_us",
            "mode",
            "nodes",
            "ops_per_second",
            "p50_us",
            "p999_us",
            "p99_us",
            "ratio_to_floor",
            "switches_per_command",
        ];
        assert_eq!(keys, wanted);
        assert!(line["ops_per_second"].as_f64().unwrap() > 0.0);
    }
}

#[test]
fn the_read_benchmark_compares_each_consistency_with_a_local_read() {
    let output = skiff(&["bench", "--consistency", "--seconds", "200ms", "--json"]);
    assert!(output.status.success(), "{}", output_text(&output));
    let lines = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
    let lines: Vec<serde_json::Value> = lines.map(Result::unwrap).collect();
    let levels: Vec<_> = lines.iter().map(|line| &line["consistency"]).collect();
    assert_eq!(levels, ["local", "lease", "bounded-stale", "linearizable"]);
    for line in &lines {
        let [cost, local, ratio] =
            [&line["ns_per_read"], &lines[0]["ns_per_read"], &line["ratio_to_local"]]
                .map(|number| number.as_f64().unwrap());
        assert!((cost / local / ratio - 1.0).abs() < 0.1, "{lines:?}");
    }
}

#[test]
fn help_of_every_command_has_an_example() {
    let commands = [
        "serve",
        "put",
        "get",
        "delete",
        "list",
        "status",
        "demo",
        "bench",
        "log",
        "log dump",
        "log verify",
        "log repair-plan",
        "transfer",
        "outcome",
        "member list",
        "member add",
        "member promote",
        "member demote",
        "member remove",
        "member replace",
        "sim",
    ];
    for command in commands {
        let words: Vec<&str> = command.split(' ').chain(["--help"]).collect();
        let output = skiff(&words);
        let text = output_text(&output);
        assert!(output.status.success(), "{text}");
        assert!(text.contains("Example") && text.contains(&format!("skiff {command}")), "{text}");
    }
}
