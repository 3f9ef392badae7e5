//! Shutdown on a signal, which must leave nothing behind.

use std::{
    fs,
    io::{BufRead, BufReader},
    path::Path,
    process::{Child, Command, Stdio},
};

use rustix::process::{Pid, Signal, kill_process};

use crate::common::{
    SKIFF, Server, end_of, eventually, free_address, output_text, path, skiff, such_that,
};

/// The capacity of a pipe.
const PIPE: u64 = 64 << 10;

fn send(pid: u32, signal: Signal) {
    let pid = Pid::from_raw(i32::try_from(pid).unwrap()).unwrap();
    kill_process(pid, signal).unwrap();
}

/// The `serve` processes that have this directory in their arguments.
fn processes_of(directory: &Path) -> Vec<String> {
    let all = fs::read_dir("/proc").unwrap().flatten();
    let lines = all.filter_map(|entry| fs::read(entry.path().join("cmdline")).ok());
    let lines = lines.map(|line| String::from_utf8_lossy(&line).replace('\0', " "));
    lines.filter(|line| line.contains(" serve ") && line.contains(path(directory))).collect()
}

/// Starts `skiff demo`, and returns once it has a leader and is writing.
fn demonstration(directory: &Path) -> Child {
    let args = ["demo", "--commands", "100000000", "--kill", "0", "--dir", path(directory)];
    let mut demo = Command::new(SKIFF)
        .args(args)
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let lines = BufReader::new(demo.stdout.take().unwrap()).lines();
    let reported = lines.map_while(Result::ok).find(|line| line.contains("leads in term"));
    assert!(reported.is_some(), "it ended before there was a leader");
    assert_eq!(processes_of(directory).len(), 3);
    demo
}

#[test]
fn node_shuts_down_gracefully_on_sigterm_and_sigint() {
    for signal in [Signal::TERM, Signal::INT] {
        let mut server = Server::start(&["--dev", "--listen", &free_address()]);
        server.wait_for_line("leads in term");
        send(server.pid(), signal);
        server.wait_for_line("stopped");
        assert!(server.ended().success());
    }
}

#[test]
fn interrupted_demo_cleans_up() {
    let directory = tempfile::tempdir().unwrap();
    let mut demo = demonstration(directory.path());
    send(demo.id(), Signal::INT);
    assert_eq!(end_of(&mut demo).unwrap().code(), Some(130));
    assert_eq!(processes_of(directory.path()), Vec::<String>::new());
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
}

#[test]
fn demo_nodes_exit_when_the_demo_is_killed() {
    let directory = tempfile::tempdir().unwrap();
    let mut demo = demonstration(directory.path());
    demo.kill().unwrap();
    demo.wait().unwrap();
    eventually("the nodes to exit", || such_that(processes_of(directory.path()), Vec::is_empty));
}

/// The reader of the node's log output may stop, as with a full pipe or a stalled terminal. That
/// must not block the node.
#[test]
fn node_does_not_block_on_a_full_stderr_pipe() {
    let address = free_address();
    let mut node = Command::new(SKIFF)
        .args(["serve", "--dev", "--listen", &address, "--log", "trace"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(node.stdout.take().unwrap()).lines();
    assert!(lines.map_while(Result::ok).any(|line| line.contains("leads in term")));
    let unread = node.stderr.take().unwrap();
    let mut put = 0;
    // Writes until the pipe has at most a page free.
    while rustix::io::ioctl_fionread(&unread).unwrap() + 4096 < PIPE {
        put += 1;
        let done = skiff(&["put", "key", "value", "--nodes", &address]);
        assert!(done.status.success(), "{}", output_text(&done));
    }
    assert!(put > 0, "it was full before anything was asked");
    for _ in 0..20 {
        let done = skiff(&["put", "key", "value", "--nodes", &address]);
        assert!(done.status.success(), "{}", output_text(&done));
    }
    send(node.id(), Signal::TERM);
    assert!(end_of(&mut node).unwrap().success());
}
