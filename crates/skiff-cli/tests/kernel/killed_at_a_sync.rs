//! `kill -9` at the system call that would make data durable.

use std::{os::unix::process::ExitStatusExt as _, sync::Arc};

use rustix::process::Signal;

use crate::{
    history::History,
    load::Load,
    nodes::Nodes,
    requirements::can_trace,
    traced::{Trace, real},
};

fn must_have_been_killed(nodes: &mut Nodes, node: usize) {
    let status = nodes.server(node).ended();
    assert_eq!(status.signal(), Some(Signal::KILL.as_raw()), "node {node} ended so: {status}");
}

/// Kills a single node at its `at`th `call`, which may occur while it opens or writes the log.
fn kill_at(nodes: &mut Nodes, history: &History, call: &str, at: u32) {
    let _trace = Trace::start(nodes, 0, &[], &[&format!("{call}:signal=SIGKILL:when={at}")]);
    nodes.put_until_the_end(0, history, &format!("{call}-{at}-{}", history.now().acknowledged()));
    must_have_been_killed(nodes, 0);
}

#[test]
fn single_node_killed_at_a_sync_keeps_acknowledged_writes() {
    if !can_trace() {
        return;
    }
    let history = History::new();
    let mut nodes = Nodes::bootstrapped(1);
    nodes.put(&history, "before").unwrap();
    nodes.kill(0);
    // Opening the log makes the first three `fdatasync` calls and both directory syncs.
    for at in 1..=8 {
        kill_at(&mut nodes, &history, "fdatasync", at);
    }
    (1..=2).for_each(|at| kill_at(&mut nodes, &history, "fsync", at));
    nodes.start(0);
    nodes.check(&history);
    assert!(history.now().acknowledged() > 10, "{:?}", history.now());
}

#[test]
fn node_killed_at_a_sync_of_its_first_start_bootstraps_on_restart() {
    if !can_trace() {
        return;
    }
    let history = History::new();
    let mut nodes = Nodes::new(1);
    // The syncs are those of `IDENTITY`, the segment's chunks, the marker that opening the log
    // writes, `IDENTITY` again, and the genesis entry.
    for at in [1, 2, 30, 65, 66, 67, 68] {
        kill_at(&mut nodes, &history, "fdatasync", at);
    }
    nodes.start(0);
    nodes.leader();
    nodes.put(&history, "after").unwrap();
    nodes.check(&history);
}

#[test]
fn cluster_keeps_acknowledged_writes_when_a_node_is_killed_at_a_sync() {
    if !can_trace() {
        return;
    }
    let history = Arc::new(History::new());
    let mut nodes = Nodes::bootstrapped(3);
    for (round, at) in [4, 7, 12, 25].into_iter().enumerate() {
        let node = round % 3;
        nodes.kill(node);
        let log = [real(&nodes.segment(node))];
        let change = format!("fdatasync:signal=SIGKILL:when={at}");
        let _trace = Trace::start(&mut nodes, node, &log, &[&change]);
        let load = Load::start(&nodes, &history, &format!("one-{at}"), 4);
        must_have_been_killed(&mut nodes, node);
        history.wait_for_more(20);
        nodes.start(node);
        nodes.check(&history);
        load.stop(&nodes);
    }
    nodes.check_that_all_agree(&history);
}

#[test]
fn cluster_keeps_acknowledged_writes_when_a_majority_is_killed_at_a_sync() {
    if !can_trace() {
        return;
    }
    let history = Arc::new(History::new());
    let mut nodes = Nodes::bootstrapped(3);
    for at in [5, 9, 20] {
        (0..3).for_each(|node| nodes.kill(node));
        let change = format!("fdatasync:signal=SIGKILL:when={at}");
        let start = |node| {
            let log = [real(&nodes.segment(node))];
            Trace::start(&mut nodes, node, &log, &[&change])
        };
        let _traces: Vec<Trace> = (0..3).map(start).collect();
        let load = Load::start(&nodes, &history, &format!("all-{at}"), 4);
        // Once two nodes are dead, the third makes no more syncs at which it could be killed.
        let killed = nodes.wait_until_ended(2);
        killed.into_iter().for_each(|node| must_have_been_killed(&mut nodes, node));
        for node in 0..3 {
            nodes.kill(node);
            nodes.start(node);
        }
        nodes.check(&history);
        history.wait_for_more(20);
        load.stop(&nodes);
    }
    nodes.check_that_all_agree(&history);
}
