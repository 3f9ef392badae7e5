//! `put`, `get`, `delete`, `list` and `status` against a running node.

use std::{
    io::Write,
    process::{Command, Output, Stdio},
};

use crate::common::{SKIFF, Server, free_address, output_text, skiff};

/// A single in-memory node.
struct Node {
    address: String,
    _server: Server,
}

impl Node {
    fn start() -> Self {
        let address = free_address();
        let mut server = Server::start(&["--dev", "--listen", &address]);
        server.wait_for_line("leads in term");
        Self { address, _server: server }
    }

    fn run(&self, args: &[&str]) -> Output {
        skiff(&[args, &["--nodes", &self.address]].concat())
    }

    /// Runs a command that must succeed, and returns its stdout.
    fn print(&self, args: &[&str]) -> String {
        let output = self.run(args);
        assert!(output.status.success(), "{args:?}: {}", output_text(&output));
        String::from_utf8(output.stdout).unwrap()
    }
}

#[test]
fn key_commands_print_previous_values_as_text_and_json() {
    let node = Node::start();
    assert_eq!(node.print(&["put", "a", "1"]), "");
    assert_eq!(node.print(&["put", "a", "2"]), "replaced 1\n");
    assert_eq!(node.print(&["put", "a", "3", "--json"]), "{\"key\":\"a\",\"previous\":\"2\"}\n");
    assert_eq!(node.print(&["get", "a"]), "3\n");
    assert_eq!(node.print(&["get", "a", "--local"]), "3\n");
    assert_eq!(node.print(&["get", "a", "--json"]), "{\"key\":\"a\",\"value\":\"3\"}\n");
    assert_eq!(node.print(&["delete", "a"]), "deleted 3\n");
    for gone in [&["get", "a"][..], &["delete", "a"]] {
        let output = node.run(gone);
        assert_eq!(output.status.code(), Some(3), "{}", output_text(&output));
        assert!(output_text(&output).contains("key `a` not found"), "{}", output_text(&output));
    }
}

#[test]
fn list_is_sorted_and_respects_the_limit() {
    let node = Node::start();
    for key in ["b/2", "a/1", "b/1", "b/3"] {
        node.print(&["put", key, "v"]);
    }
    assert_eq!(node.print(&["list"]), "a/1\tv\nb/1\tv\nb/2\tv\nb/3\tv\n");
    assert_eq!(node.print(&["list", "--prefix", "b/", "--limit", "2"]), "b/1\tv\nb/2\tv\n");
    assert_eq!(
        node.print(&["list", "--prefix", "a", "--json", "--local"]),
        "{\"key\":\"a/1\",\"value\":\"v\"}\n"
    );
    assert_eq!(node.print(&["list", "--prefix", "x"]), "");
}

#[test]
fn value_from_stdin_round_trips() {
    let node = Node::start();
    let value = [0xff, 0, b'\n', 7];
    let put = ["put", "bytes", "-", "--nodes", &node.address];
    let mut put = Command::new(SKIFF).args(put).stdin(Stdio::piped()).spawn().unwrap();
    put.stdin.take().unwrap().write_all(&value).unwrap();
    assert!(put.wait().unwrap().success());
    let got = node.run(&["get", "bytes"]).stdout;
    assert_eq!(got, [&value[..], b"\n"].concat());
    let json = node.print(&["get", "bytes", "--json"]);
    assert_eq!(json, "{\"key\":\"bytes\",\"value_hex\":\"ff000a07\"}\n");
}

#[test]
fn invalid_key_or_timeout_is_a_usage_error() {
    let node = Node::start();
    for key in ["", &"k".repeat(2_000)] {
        let output = node.run(&["put", key, "v"]);
        assert_eq!(output.status.code(), Some(2), "{}", output_text(&output));
        assert!(output_text(&output).contains("the key"), "{}", output_text(&output));
    }
    let output = skiff(&["get", "k", "--nodes", "127.0.0.1:1", "--timeout", "soon"]);
    assert_eq!(output.status.code(), Some(2), "{}", output_text(&output));
    assert!(output_text(&output).contains("500ms"), "{}", output_text(&output));
}

#[test]
fn cluster_name_mismatch_reports_both_names_and_the_node_keeps_serving() {
    let node = Node::start();
    for command in [&["put", "k", "v"][..], &["get", "k"], &["get", "k", "--local"], &["status"]] {
        let output = node.run(&[command, &["--cluster", "else"]].concat());
        assert_eq!(output.status.code(), Some(1), "{}", output_text(&output));
        let names = "belongs to cluster `skiff`, this client to `else`";
        assert!(output_text(&output).contains(names), "{}", output_text(&output));
    }
    node.print(&["put", "k", "v"]);
}

#[test]
fn invalid_node_address_is_rejected_immediately() {
    for command in [&["put", "k", "v"][..], &["get", "k"], &["status"]] {
        let output = skiff(&[command, &["--nodes", "nowhere", "--timeout", "1m"]].concat());
        assert_eq!(output.status.code(), Some(2), "{}", output_text(&output));
        assert!(
            output_text(&output).contains("invalid address `nowhere`"),
            "{}",
            output_text(&output)
        );
    }
}

#[test]
fn a_timeout_names_the_connection_error() {
    let silent = free_address();
    for command in [&["put", "k", "v"][..], &["get", "k"], &["status"]] {
        let output = skiff(&[command, &["--nodes", &silent, "--timeout", "1s"]].concat());
        assert!(
            output_text(&output).contains(&format!("cannot connect to {silent}: ")),
            "{}",
            output_text(&output)
        );
    }
}

#[test]
fn status_shows_the_leader_and_unresponsive_nodes() {
    let node = Node::start();
    let silent = free_address();
    let nodes = format!("{},{silent}", node.address);
    let output = skiff(&["status", "--nodes", &nodes, "--timeout", "1s"]);
    let text = output_text(&output);
    assert!(output.status.success(), "{text}");
    let row = |address: &str| text.lines().find(|line| line.contains(address)).unwrap().to_owned();
    assert!(row(&node.address).contains("leader"), "{text}");
    assert!(row(&silent).contains("no response"), "{text}");
    assert!(text.contains("tolerates 0 more failures"), "{text}");
    let none = skiff(&["status", "--nodes", &silent, "--timeout", "300ms"]);
    assert_eq!(none.status.code(), Some(1), "{}", output_text(&none));
}

#[test]
fn status_shows_the_feature_level_in_use() {
    let node = Node::start();
    node.print(&["put", "a", "1"]);
    let text = node.print(&["status"]);
    assert!(text.contains("feature level in use: 8;"), "{text}");

    let reply: serde_json::Value =
        serde_json::from_str(&node.print(&["status", "--json"])).unwrap();
    assert_eq!(reply["status"]["feature_level_in_use"], 8);
    assert_eq!(reply["status"]["feature_level"], skiff::FEATURE_LEVEL);
}

/// Otherwise a script that checks the exit code would take output truncated by a full disk as
/// complete.
#[cfg(target_os = "linux")]
#[test]
fn a_result_that_cannot_be_written_is_a_failure() {
    let node = Node::start();
    node.print(&["put", "a", "1"]);
    let get = |to| {
        let args = ["get", "a", "--nodes", &node.address];
        Command::new(SKIFF).args(args).stdout(to).stderr(Stdio::piped()).output().unwrap()
    };
    let full = get(Stdio::from(std::fs::File::options().write(true).open("/dev/full").unwrap()));
    assert_eq!(full.status.code(), Some(1));
    assert!(output_text(&full).contains("cannot write to stdout: "), "{}", output_text(&full));
    assert!(get(Stdio::null()).status.success());
}
