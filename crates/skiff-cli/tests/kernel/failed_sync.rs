//! Failed syncs. After a failed sync, the contents of the disk are unknown, and a retried sync
//! would wrongly report success.

use std::sync::Arc;

use skiff::Outcome;

use crate::{
    history::History,
    load::Load,
    nodes::Nodes,
    requirements::can_trace,
    traced::{Call, Trace, real},
};

/// Returns a single node that was killed after a write.
fn killed_after_a_write(history: &History) -> Nodes {
    let mut nodes = Nodes::bootstrapped(1);
    nodes.put(history, "before").unwrap();
    nodes.kill(0);
    nodes
}

/// Asserts that the node prints each text in `expected` and exits with code 1.
fn stops_with(nodes: &mut Nodes, expected: &[&str]) {
    let server = nodes.server(0);
    let status = server.ended();
    expected.iter().for_each(|text| drop(server.wait_for_line(text)));
    assert_eq!(status.code(), Some(1));
}

#[test]
fn failed_sync_stops_the_node_and_restart_rewrites_the_last_write() {
    if !can_trace() {
        return;
    }
    // The writer thread syncs a vote and the leader's first entry before any command.
    for at in [3, 4, 9] {
        let history = History::new();
        let mut nodes = killed_after_a_write(&history);
        let log = [real(&nodes.segment(0))];
        // The failure is delayed, so that a response that does not wait for the sync arrives first.
        let change = format!("fdatasync:error=EIO:delay_enter=100000:when={at}");
        let trace = Trace::start(&mut nodes, 0, &log, &[&change]);
        let pid = nodes.server(0).pid();
        nodes.leader();
        let failed = (3..).find_map(|number| {
            assert!(number <= at, "the sync of write {number} must have failed");
            let error = nodes.put(&history, &format!("key-{number}")).err()?;
            Some((number, error))
        });
        let (number, error) = failed.unwrap();
        assert_eq!(number, at, "{error}");
        assert_eq!(error.outcome(), Outcome::Unknown, "{error}");
        stops_with(&mut nodes, &["cannot sync", "log-00000000000000000001: Input/output error"]);
        let (before, _sync, after) = trace.around_the_change(pid);
        assert!(after.is_empty(), "nothing must be tried after a failed sync: {after:?}");
        let unsure = before.last().unwrap();

        // The page cache still has all written data, whether or not the data reached the disk.
        let trace = Trace::start(&mut nodes, 0, &log, &[]);
        nodes.check(&history);
        let pid = nodes.server(0).pid();
        nodes.kill(0);
        let threads = trace.threads(pid);
        let writes_again = |calls: &&Vec<Call>| {
            calls.first().is_some_and(|call| call.arguments == unsure.arguments)
        };
        let opening = threads.iter().find(writes_again);
        let opening = opening.unwrap_or_else(|| panic!("{unsure:?} is not first in {threads:?}"));
        let names: Vec<&str> = opening.iter().map(|call| &*call.name).collect();
        assert_eq!(names, ["pwrite64", "fdatasync", "pwrite64", "fdatasync"], "{opening:?}");
        nodes.start(0);
        nodes.check(&history);
    }
}

/// In a used directory, the failing syncs are those of the rewritten log tail and its directory
/// entry, `IDENTITY` and its directory entry, and the marker that opening the log writes. In a new
/// directory, they are those of `IDENTITY`, the new segment, and both directory entries.
#[test]
fn a_sync_that_fails_while_a_node_starts_refuses_the_start_and_loses_nothing() {
    if !can_trace() {
        return;
    }
    let history = History::new();
    let mut used = killed_after_a_write(&history);
    for change in ["fdatasync:1", "fsync:1", "fdatasync:2", "fsync:2", "fdatasync:3"] {
        refuses_to_start(&mut used, change);
    }
    used.start(0);
    used.check(&history);

    let history = History::new();
    let mut new = Nodes::new(1);
    for change in ["fdatasync:1", "fsync:2", "fdatasync:2", "fdatasync:3", "fsync:3"] {
        refuses_to_start(&mut new, change);
    }
    new.start(0);
    new.leader();
    new.put(&history, "after").unwrap();
    new.check(&history);
}

fn refuses_to_start(nodes: &mut Nodes, change: &str) {
    let (call, at) = change.split_once(':').unwrap();
    let change = format!("{call}:error=EIO:when={at}");
    let trace = Trace::start(nodes, 0, &[], &[&change]);
    let pid = nodes.server(0).pid();
    stops_with(nodes, &["Input/output error"]);
    trace.around_the_change(pid);
}

#[test]
fn cluster_keeps_serving_without_the_node_whose_sync_failed() {
    if !can_trace() {
        return;
    }
    let history = Arc::new(History::new());
    let mut nodes = Nodes::bootstrapped(3);
    for node in 0..3 {
        nodes.kill(node);
        let log = [real(&nodes.segment(node))];
        let _trace = Trace::start(&mut nodes, node, &log, &["fdatasync:error=EIO:when=12"]);
        let load = Load::start(&nodes, &history, &format!("sync-{node}"), 2);
        let status = nodes.server(node).ended();
        nodes.server(node).wait_for_line("cannot sync");
        assert_eq!(status.code(), Some(1));
        history.wait_for_more(20);
        nodes.start(node);
        nodes.check(&history);
        load.stop(&nodes);
    }
    nodes.check_that_all_agree(&history);
}
