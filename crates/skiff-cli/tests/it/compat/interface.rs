//! Lists the names that scripts and dashboards depend on, one fact per line.

use std::{
    collections::BTreeSet,
    io, thread,
    time::{Duration, Instant},
};

use super::scenario::http;
use crate::common::{PATIENCE, Server, free_address, said, skiff};

pub(super) fn describe() -> BTreeSet<String> {
    let mut facts = BTreeSet::new();
    describe_command(&[], &mut facts);
    // Hidden from the help.
    if skiff(&["serve", "--stop-with-stdin", "--help"]).status.success() {
        facts.insert("skiff serve --stop-with-stdin switch".to_owned());
    }
    for metric in skiff::METRICS {
        facts.insert(format!("metric {} {:?} {:?}", metric.name, metric.kind, metric.labels));
    }
    if facts.contains("skiff serve --etcd takes a value") {
        describe_etcd_metrics(&mut facts);
    }
    let status = serde_json::to_value(skiff::Status::default()).unwrap();
    facts.extend(status.as_object().unwrap().keys().map(|field| format!("status field {field}")));
    facts
}

/// The etcd server exports no list of its metrics, so they are read from a running node.
fn describe_etcd_metrics(facts: &mut BTreeSet<String>) {
    let address = free_address();
    let end = Instant::now() + PATIENCE;
    let listeners = ["--listen", "127.0.0.1:0", "--etcd", "127.0.0.1:0", "--metrics", &address];
    let _server = Server::start(&[&["--dev"], &listeners[..]].concat());
    let text = loop {
        let text = http(&address, "GET /metrics", "").and_then(io::read_to_string);
        // The node registers its gauges first, and sets the revision last.
        let is_set = |line: &str| line.starts_with("skiff_etcd_revision") && line.ends_with(" 1");
        match text {
            Ok(text) if text.lines().any(is_set) => break text,
            text => assert!(Instant::now() < end, "skiff_etcd_revision is missing: {text:?}"),
        }
        thread::park_timeout(Duration::from_millis(50));
    };
    for line in text.lines().filter_map(|line| line.strip_prefix("# TYPE skiff_etcd_")) {
        let (name, kind) = line.split_once(' ').unwrap();
        let start = format!("skiff_etcd_{name}{{");
        let sample = text.lines().find_map(|line| line.strip_prefix(&start)).unwrap_or_default();
        let labels = sample.split(',').filter_map(|label| Some(label.split_once('=')?.0));
        facts.insert(format!("metric skiff_etcd_{name} {kind} {:?}", labels.collect::<Vec<_>>()));
    }
}

fn describe_command(words: &[&str], facts: &mut BTreeSet<String>) {
    let command = [&["skiff"], words].concat().join(" ");
    // `-h` may omit flags and their variables.
    let help = said(&skiff(&[words, &["--help"]].concat()));
    for Section { heading, items } in sections(&help) {
        // Flags are listed under several headings, and so are the program's own commands.
        let has_flags = items.first().is_some_and(|item| item.head.starts_with('-'));
        let is_group = words.is_empty() && heading != "Exit codes:";
        if has_flags {
            for item in &items {
                describe_flag(&command, item, facts);
            }
        } else if heading == "Arguments:" {
            for (place, item) in items.iter().enumerate() {
                facts.insert(format!("{command} argument {place}"));
                if item.head.starts_with('[') {
                    facts.insert(format!("{command} argument {place} optional"));
                }
            }
        } else if heading == "Commands:" || is_group {
            for item in items.iter().filter(|item| item.head != "help") {
                describe_command(&[words, &[item.head]].concat(), facts);
            }
        }
    }
    facts.insert(command);
}

fn describe_flag(command: &str, item: &Item<'_>, facts: &mut BTreeSet<String>) {
    let text = item.lines.join(" ");
    let note = |label| Some(text.split_once(label)?.1.split_once(']')?.0);
    // Values that have descriptions are listed as `- name: description`, and others in a note.
    let list = item.lines.iter().skip_while(|line| **line != "Possible values:");
    let mut values: Vec<&str> =
        list.filter_map(|line| line.strip_prefix("- ")?.split(':').next()).collect();
    if let Some(all) = note("[possible values: ") {
        values.extend(all.split(", "));
    }
    for flag in item.head.split([' ', ',', '[']).filter(|word| word.starts_with('-')) {
        let mut add = |fact: &str| facts.insert(format!("{command} {flag} {fact}"));
        add(if item.head.contains('<') { "takes a value" } else { "switch" });
        if let Some(default) = note("[default: ") {
            add(&format!("default {default}"));
        }
        if let Some((variable, _)) = note("[env: ").and_then(|env| env.split_once('=')) {
            add(&format!("env {variable}"));
        }
        for value in &values {
            add(&format!("value {value}"));
        }
    }
}

/// An unindented line of the help, and the indented items below it.
struct Section<'a> {
    heading: &'a str,
    items: Vec<Item<'a>>,
}

/// A command, argument or flag.
struct Item<'a> {
    /// The name, with a flag's value.
    head: &'a str,
    /// The description, which starts beside the name or below it.
    lines: Vec<&'a str>,
}

fn sections(help: &str) -> Vec<Section<'_>> {
    let mut sections: Vec<Section<'_>> = Vec::new();
    for line in help.lines().filter(|line| !line.trim().is_empty()) {
        if !line.starts_with(' ') {
            sections.push(Section { heading: line, items: Vec::new() });
            continue;
        }
        let items = &mut sections.last_mut().unwrap().items;
        let is_continued = line.starts_with("       ");
        let line = line.trim();
        if is_continued && let Some(item) = items.last_mut() {
            item.lines.push(line);
        } else {
            let (head, text) = line.split_once("  ").unwrap_or((line, ""));
            items.push(Item { head, lines: vec![text] });
        }
    }
    sections
}
