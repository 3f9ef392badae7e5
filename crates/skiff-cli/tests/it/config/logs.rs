//! Log levels and formats.

use serde_json::Value;

use super::{Setup, assert_contains, assert_refused, succeeded};
use crate::common::{Server, command, finish, free_address, output_text};

/// A node that logs one warning at its start, about a misspelt variable.
fn check_with_level(level: &str) -> std::process::Output {
    Setup::new("dev = true").check(&[("SKIFF_LOG", level), ("SKIFF_PEER", "a:1")], &[])
}

fn starts_with_timestamp(line: &str) -> bool {
    humantime::parse_rfc3339(line.split(' ').next().unwrap()).is_ok()
}

#[test]
fn no_spelling_of_a_level_turns_warnings_off() {
    for level in ["", "warning", "WARN", "Info", "skiff_tcp=debug"] {
        assert_contains(&succeeded(&check_with_level(level)), &["WARN"]);
    }
    assert!(!succeeded(&check_with_level("error")).contains("WARN"));
    assert_refused(&check_with_level("verbose"), &["SKIFF_LOG", "`verbose`"]);
    let mut client = command(&["completions", "bash"]);
    client.env("SKIFF_LOG", "verbose");
    assert_refused(&finish(client), &["invalid log level `verbose`"]);
}

#[test]
fn status_lines_in_a_pipe_have_timestamps_only_on_request() {
    let mut plain = Server::start(&["--dev", "--listen", &free_address(), "--log", "info"]);
    let mut text = Server::start(&["--dev", "--listen", &free_address(), "--log-format", "text"]);
    assert!(plain.wait_for_line("leads in term").starts_with("leads in term"));
    assert!(starts_with_timestamp(&plain.wait_for_line("state=leader")));
    text.wait_for_line("leads in term");
    assert!(text.lines_so_far().iter().all(|line| starts_with_timestamp(line)));
}

#[test]
fn every_line_is_json_on_request() {
    let setup = Setup::new("dev = true\nid = 'a\"b'\nlog = 'debug'\nlog-format = 'json'");
    let flags = ["--listen", &free_address(), "--metrics", &free_address()];
    let mut server = Server::spawn(setup.serve(&[], &flags));
    let parse = |line: &str| serde_json::from_str::<Value>(line).expect(line);
    let event = parse(&server.wait_for_line("\"state\":\"leader\""));
    assert_eq!((&event["node"]["name"], &event["node"]["term"]), (&"a\"b".into(), &2.into()));
    assert_eq!(parse(&server.wait_for_line("leads in term"))["message"], "leads in term 2");
    server.wait_for_line("the status page is at");
    let port_in_use = finish(setup.serve(&[], &flags));
    let broken = Setup::new("log_format = 'json'\nunknown = 1").check(&[], &[]);
    server.kill();
    let errors = [output_text(&port_in_use), output_text(&broken)];
    assert!(errors.iter().all(|text| text.contains("\"level\":\"ERROR\"")), "{errors:?}");
    for line in server.output().iter().map(String::as_str).chain(errors.concat().lines()) {
        let record = parse(line);
        assert!(starts_with_timestamp(record["timestamp"].as_str().unwrap()), "{line}");
        assert!(["level", "target", "message"].iter().all(|key| record[key].is_string()), "{line}");
    }
}

#[cfg(unix)]
#[test]
fn control_characters_cannot_forge_a_line() {
    let setup = Setup::new("bootstrap = true");
    let dir = setup.dir.path().join("a\nstopped\x1b[2J");
    let mut command = setup.serve(&[], &["--listen", &free_address()]);
    command.arg("--data-dir").arg(dir);
    assert_contains(
        &Server::spawn(command).wait_for_line("listens on"),
        &["a\\nstopped\\u{1b}[2J"],
    );
}

#[test]
fn a_new_name_with_a_control_character_is_refused() {
    let setup = Setup::new("data-dir = 'data'\nbootstrap = true");
    for variable in ["SKIFF_ID", "SKIFF_CLUSTER"] {
        let output = finish(setup.serve(&[(variable, "a\r")], &["--listen", &free_address()]));
        assert_refused(&output, &["a\\r"]);
        assert!(!setup.dir.path().join("data").exists());
        assert_refused(&setup.check(&[(variable, "a\nb")], &[]), &["control character", variable]);
    }
}
