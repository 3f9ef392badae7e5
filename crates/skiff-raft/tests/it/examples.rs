//! The program on the front page is the same as the example that runs.

use std::process::Command;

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
