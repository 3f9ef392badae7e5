//! Failed and partial writes.

use std::{fs, process::Command, sync::Arc};

use rustix::process::{Pid, Resource, Rlimit, prlimit};
use skiff::Outcome;

use crate::{
    common::{output_text, path, skiff},
    history::History,
    load::Load,
    nodes::Nodes,
    requirements::can_trace,
    traced::{Trace, real},
};

/// Kills a single node after a write, and restarts it with the fault `change` injected into the
/// system calls on its log.
fn changed(history: &History, change: &str) -> (Nodes, Trace) {
    let mut nodes = Nodes::bootstrapped(1);
    nodes.put(history, "before").unwrap();
    nodes.kill(0);
    let log = [real(&nodes.segment(0))];
    let trace = Trace::start(&mut nodes, 0, &log, &[change]);
    (nodes, trace)
}

#[test]
fn failed_write_stops_the_node_and_acknowledged_writes_survive() {
    if !can_trace() {
        return;
    }
    for at in [3, 8] {
        let history = History::new();
        let (mut nodes, trace) = changed(&history, &format!("pwrite64:error=EIO:when={at}"));
        let pid = nodes.server(0).pid();
        nodes.put_until_the_end(0, &history, "key");
        let server = nodes.server(0);
        server.wait_for_line("cannot write");
        server.wait_for_line("log-00000000000000000001: Input/output error");
        assert_eq!(server.ended().code(), Some(1));
        assert!(history.now().unknown() > 0, "{:?}", history.now());
        let (_before, _write, after) = trace.around_the_change(pid);
        assert!(after.is_empty(), "nothing must be tried after a failed write: {after:?}");
        nodes.start(0);
        nodes.check(&history);
    }
}

#[test]
fn write_is_not_acknowledged_on_enospc_and_the_node_resumes() {
    if !can_trace() {
        return;
    }
    let history = History::new();
    // The third write fails, and so do the next two attempts.
    let (mut nodes, _trace) = changed(&history, "pwrite64:error=ENOSPC:when=3..5");
    nodes.leader();
    // A sole voter acknowledges only after a retry succeeds, so the check after the kill finds the
    // key.
    if let Err(refused) = nodes.put(&history, "refused") {
        assert_eq!(refused.outcome(), Outcome::Unknown, "{refused}");
    }
    let dir = path(&nodes.dir(0)).to_owned();
    let server = nodes.server(0);
    server.wait_for_line(&format!(
        "no space left for the log in {dir}; free some disk space, and the node resumes"
    ));
    server.wait_for_line("the log has free space again");
    for number in 0..5 {
        nodes.put(&history, &format!("after-{number}")).unwrap();
    }
    nodes.check(&history);
    nodes.kill(0);
    nodes.start(0);
    nodes.check(&history);
}

/// The fault hits the writes that fill a new segment with zeros. `strace` skips the whole write,
/// but unwritten bytes also read as zeros, so the result equals that of a real short write.
#[test]
fn the_rest_of_a_short_write_is_written() {
    if !can_trace() {
        return;
    }
    // `at` selects one of the segment's 64 chunks. The writer thread makes fewer calls than `at`,
    // so the fault does not affect that thread.
    for (at, written) in [(20, 1), (40, 4096), (64, 262_143)] {
        let history = History::new();
        let mut nodes = Nodes::new(1);
        // The segment does not exist yet, so `real` needs the directory to resolve its path.
        fs::create_dir(nodes.dir(0)).unwrap();
        let log = [real(&nodes.segment(0))];
        let change = format!("pwrite64:retval={written}:when={at}");
        let trace = Trace::start(&mut nodes, 0, &log, &[&change]);
        let pid = nodes.server(0).pid();
        nodes.leader();
        (0..5).for_each(|number| nodes.put(&history, &format!("key-{number}")).unwrap());
        nodes.kill(0);
        let (_before, short, after) = trace.around_the_change(pid);
        let (offset, length) = short.place();
        let rest = &after[0];
        assert_eq!(
            (rest.name.as_str(), rest.place()),
            ("pwrite64", (offset + written, length - written))
        );
        nodes.start(0);
        nodes.check(&history);
        nodes.kill(0);
        let verified = skiff(&["log", "verify", path(&nodes.dir(0))]);
        assert!(verified.status.success(), "{}", output_text(&verified));
    }
}

/// Returns a single node for which the kernel reported the first 100 bytes of a batch as written
/// without writing them, and the offset of that batch.
fn lied_to(history: &History) -> (Nodes, u64) {
    let (mut nodes, trace) = changed(history, "pwrite64:retval=100:when=4");
    let pid = nodes.server(0).pid();
    nodes.leader();
    (0..5).for_each(|number| nodes.put(history, &format!("key-{number}")).unwrap());
    nodes.kill(0);
    let (_before, lost, _after) = trace.around_the_change(pid);
    (nodes, lost.place().0)
}

/// A node cannot detect a falsely reported write until later.
#[test]
fn silently_lost_write_is_detected_at_the_next_start() {
    if !can_trace() {
        return;
    }
    let (mut nodes, at) = lied_to(&History::new());
    nodes.start(0);
    let server = nodes.server(0);
    server.wait_for_line(&format!("log-00000000000000000001 is corrupt at byte {at}"));
    assert!(!server.ended().success());
}

#[test]
fn node_with_a_corrupt_log_exits_with_the_corruption_code() {
    if !can_trace() {
        return;
    }
    let (mut nodes, _at) = lied_to(&History::new());
    nodes.start(0);
    assert_eq!(nodes.server(0).ended().code(), Some(5));
}

#[test]
fn silently_lost_write_is_repaired_from_other_members() {
    if !can_trace() {
        return;
    }
    let history = Arc::new(History::new());
    let mut nodes = Nodes::bootstrapped(3);
    let load = Load::start(&nodes, &history, "key", 2);
    for node in 0..3 {
        nodes.kill(node);
        let log = [real(&nodes.segment(node))];
        let trace = Trace::start(&mut nodes, node, &log, &["pwrite64:retval=100:when=4"]);
        let pid = nodes.server(node).pid();
        nodes.check(&history);
        history.wait_for_more(50);
        nodes.kill(node);
        trace.around_the_change(pid);
        nodes.start(node);
        nodes.server(node).wait_for_line("repaired the log");
        nodes.check(&history);
    }
    load.stop(&nodes);
    nodes.check_that_all_agree(&history);
}

/// A file size limit truncates a write at any chosen byte, and fails the rest of the write.
#[test]
fn partial_write_stops_the_node_and_is_never_applied() {
    for chunk in [1, 160, 511, 512, 2900] {
        let history = History::of_values(3000);
        let mut nodes = Nodes::new(1);
        // Unless it ignores `SIGXFSZ`, a process that exceeds the limit is killed.
        let mut shell = Command::new("sh");
        shell.args(["-c", r#"trap "" XFSZ; exec "$@""#, "sh"]).args(nodes.program(0));
        nodes.start_as(0, shell);
        nodes.leader();
        (0..3).for_each(|number| nodes.put(&history, &format!("key-{number}")).unwrap());
        let end = nodes.end_of_log(0);
        let pid = Pid::from_raw(i32::try_from(nodes.server(0).pid()).unwrap());
        let limit = Rlimit { current: Some(end + chunk), maximum: None };
        prlimit(pid, Resource::Fsize, limit).unwrap();
        let error = nodes.put(&history, "cut-off").unwrap_err();
        assert_eq!(error.outcome(), Outcome::Unknown, "{error}");
        let server = nodes.server(0);
        server.wait_for_line("log-00000000000000000001: File too large");
        assert_eq!(server.ended().code(), Some(1));
        let log = fs::read(nodes.segment(0)).unwrap();
        let at = usize::try_from(end).unwrap();
        let length = usize::try_from(chunk).unwrap();
        assert_eq!(log[at..].iter().rposition(|byte| *byte != 0).map(|at| at < length), Some(true));

        nodes.start(0);
        nodes.leader();
        nodes.put(&history, "after").unwrap();
        nodes.check(&history);
        nodes.kill(0);
        let verified = skiff(&["log", "verify", path(&nodes.dir(0))]);
        assert!(verified.status.success(), "{}", output_text(&verified));
    }
}
