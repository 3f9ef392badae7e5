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
    let help = said(&skiff(&[words, &["-h"]].concat()));
    for (name, _) in items(&help, "Commands:").iter().filter(|(name, _)| name != "help") {
        describe_command(&[words, &[name]].concat(), facts);
    }
    for (place, (name, _)) in items(&help, "Arguments:").iter().enumerate() {
        facts.insert(format!("{command} argument {place}"));
        if name.starts_with('[') {
            facts.insert(format!("{command} argument {place} optional"));
        }
    }
    // Flags are listed under several headings.
    let headings = help.lines().zip(help.lines().skip(1)).filter(|(line, next)| {
        line.ends_with(':') && !line.starts_with(' ') && next.trim_start().starts_with('-')
    });
    for (head, text) in headings.flat_map(|(heading, _)| items(&help, heading)) {
        let note = |label| Some(text.split_once(label)?.1.split_once(']')?.0);
        for flag in head.split([' ', ',', '[']).filter(|word| word.starts_with('-')) {
            let mut add = |fact: &str| facts.insert(format!("{command} {flag} {fact}"));
            add(if head.contains('<') { "takes a value" } else { "switch" });
            if let Some(default) = note("[default: ") {
                add(&format!("default {default}"));
            }
            if let Some((variable, _)) = note("[env: ").and_then(|env| env.split_once('=')) {
                add(&format!("env {variable}"));
            }
            for value in note("[possible values: ").into_iter().flat_map(|all| all.split(", ")) {
                add(&format!("value {value}"));
            }
        }
    }
    facts.insert(command);
}

/// The items of a help section: each one's name, and its description on one line.
fn items(help: &str, section: &str) -> Vec<(String, String)> {
    let lines = help.lines().skip_while(|line| *line != section).skip(1);
    let mut items: Vec<(String, String)> = Vec::new();
    for line in lines.take_while(|line| line.starts_with(' ')) {
        let is_continued = line.starts_with("       ");
        let line = line.trim();
        if is_continued {
            items.last_mut().unwrap().1.extend([" ", line]);
        } else {
            let (head, text) = line.split_once("  ").unwrap_or((line, ""));
            items.push((head.to_owned(), text.to_owned()));
        }
    }
    items
}
