//! Real processes of the program, on free loopback ports, with their data in temporary folders.

#![allow(dead_code, unreachable_pub, clippy::unwrap_used, reason = "shared by several tests")]

#[path = "../../../skiff/tests/common/address.rs"]
mod address;
pub mod dice;

use std::{
    fs,
    io::{self, BufRead, BufReader, Read, Write as _},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Output, Stdio},
    sync::mpsc::{Receiver, channel},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

pub(crate) use self::address::free_address;

pub const SKIFF: &str = env!("CARGO_BIN_EXE_skiff");
pub const PATIENCE: Duration = Duration::from_secs(30);
/// A program that has much to do ends within this, on a slow machine too.
const TO_THE_END: Duration = Duration::from_secs(150);

/// How long a child is left alone between two looks at whether it has ended.
const GLANCE: Duration = Duration::from_millis(5);

/// Reports that a test cannot run on this machine. In CI that is a failure.
pub fn skip(reason: &str) {
    let is_ci = std::env::var_os("CI").is_some_and(|value| !value.is_empty());
    assert!(!is_ci, "tests may not be skipped when CI is set: {reason}");
    say(&format!("skipped: {}: {reason}", thread::current().name().unwrap_or_default()));
}

/// Says something past the capture of what passing tests print.
pub fn say(line: &str) {
    io::stderr().write_all(format!("{line}\n").as_bytes()).unwrap();
}

/// Runs the program to its end, which must come within [`TO_THE_END`].
pub fn skiff(args: &[&str]) -> Output {
    finish(command(args))
}

/// The program with these arguments, and without the user's `SKIFF_*` variables.
pub fn command(args: &[&str]) -> Command {
    let mut command = Command::new(SKIFF);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("SKIFF_") {
            command.env_remove(name);
        }
    }
    command.args(args);
    command
}

/// Runs `command` to its end, which must come within [`TO_THE_END`].
pub fn finish(mut command: Command) -> Output {
    let mut child =
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let stdout = collect(child.stdout.take().unwrap());
    let stderr = collect(child.stderr.take().unwrap());
    let status = end_of(&mut child);
    if status.is_none() {
        child.kill().unwrap();
        child.wait().unwrap();
    }
    let (stdout, stderr) = (stdout.join().unwrap(), stderr.join().unwrap());
    let texts = (String::from_utf8_lossy(&stdout), String::from_utf8_lossy(&stderr));
    let Some(status) = status else { panic!("{command:?} did not end, but said: {texts:?}") };
    Output { status, stdout, stderr }
}

/// Reads all there will be, on a thread of its own so that no pipe fills up.
fn collect(mut pipe: impl Read + Send + 'static) -> JoinHandle<Vec<u8>> {
    thread::spawn(move || {
        let mut bytes = Vec::new();
        pipe.read_to_end(&mut bytes).unwrap();
        bytes
    })
}

/// How a process ended; `None` if it still runs when patience is at its end.
pub fn end_of(child: &mut Child) -> Option<ExitStatus> {
    let end = Instant::now() + TO_THE_END;
    loop {
        match child.try_wait().unwrap() {
            None if Instant::now() < end => thread::park_timeout(GLANCE),
            status => return status,
        }
    }
}

/// All that a program said.
pub fn said(output: &Output) -> String {
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    text(&output.stdout) + &text(&output.stderr)
}

/// A `skiff serve`, killed when it goes out of scope.
pub struct Server {
    child: Child,
    lines: Receiver<String>,
    heard: Vec<String>,
}

impl Server {
    pub fn start(args: &[&str]) -> Self {
        Self::spawn(command(&[&["serve"], args].concat()))
    }

    /// Starts a command that becomes a `skiff serve`.
    pub fn spawn(mut command: Command) -> Self {
        let mut child = command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let (tell, lines) = channel();
        let err = tell.clone();
        let (out, errors) = (child.stdout.take().unwrap(), child.stderr.take().unwrap());
        thread::spawn(move || {
            BufReader::new(out).lines().map_while(Result::ok).for_each(|l| drop(tell.send(l)));
        });
        thread::spawn(move || {
            BufReader::new(errors).lines().map_while(Result::ok).for_each(|l| drop(err.send(l)));
        });
        Self { child, lines, heard: Vec::new() }
    }

    /// Waits until the program has said a line with this in it.
    pub fn hear(&mut self, wanted: &str) -> String {
        let end = Instant::now() + PATIENCE;
        loop {
            let found = self.heard.iter().find(|line| line.contains(wanted));
            if let Some(line) = found {
                return line.clone();
            }
            match self.lines.recv_timeout(end.saturating_duration_since(Instant::now())) {
                Ok(line) => self.heard.push(line),
                Err(_) => panic!("`{wanted}` was not said, but:\n{}", self.heard.join("\n")),
            }
        }
    }

    /// All that the program has said so far.
    pub fn all_said(&mut self) -> Vec<String> {
        self.heard.extend(self.lines.try_iter());
        self.heard.clone()
    }

    /// Everything that the program printed. Call it after the program has ended.
    pub fn output(&mut self) -> Vec<String> {
        self.heard.extend(self.lines.iter());
        self.heard.clone()
    }

    #[cfg(unix)]
    pub fn signal(&self, signal: rustix::process::Signal) {
        let pid = rustix::process::Pid::from_child(&self.child);
        rustix::process::kill_process(pid, signal).unwrap();
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Waits until the program ends by itself.
    pub fn ended(&mut self) -> ExitStatus {
        end_of(&mut self.child).expect("it must end by itself")
    }

    /// Whether it still runs.
    pub fn runs(&mut self) -> bool {
        self.child.try_wait().unwrap().is_none()
    }

    /// `kill -9`.
    pub fn kill(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _gone = self.child.kill();
        let _gone = self.child.wait();
    }
}

/// Three servers that form a cluster.
pub struct Cluster {
    pub folder: tempfile::TempDir,
    pub addresses: Vec<String>,
    pub servers: Vec<Option<Server>>,
}

impl Cluster {
    pub fn new() -> Self {
        let addresses: Vec<String> = (0..3).map(|_| free_address()).collect();
        let folder = tempfile::tempdir().unwrap();
        Self { folder, addresses, servers: vec![None, None, None] }
    }

    pub fn formed() -> Self {
        let mut cluster = Self::new();
        (0..3).for_each(|node| cluster.start(node));
        for server in cluster.servers.iter_mut().flatten() {
            server.hear("member of a cluster of 3");
        }
        cluster
    }

    pub fn dir(&self, node: usize) -> PathBuf {
        self.folder.path().join(format!("n{node}"))
    }

    pub fn start(&mut self, node: usize) {
        self.start_with(node, &[]);
    }

    pub fn start_with(&mut self, node: usize, options: &[&str]) {
        let (dir, id, nodes) = (self.dir(node), format!("n{node}"), self.nodes());
        let args = ["--listen", &self.addresses[node], "--data-dir", path(&dir), "--peers", &nodes];
        self.servers[node] = Some(Server::start(&[&args[..], &["--id", &id], options].concat()));
    }

    /// Repeats a client command until its output contains `wanted`, and returns that output.
    pub fn run_until(&self, args: &[&str], wanted: &str) -> String {
        let end = Instant::now() + PATIENCE;
        loop {
            let text = said(&self.run(args));
            if text.contains(wanted) {
                return text;
            }
            assert!(Instant::now() < end, "`{wanted}` is missing in: {text}");
            thread::park_timeout(Duration::from_millis(50));
        }
    }

    pub fn kill(&mut self, node: usize) {
        self.servers[node].take().unwrap().kill();
    }

    pub fn nodes(&self) -> String {
        self.addresses.join(",")
    }

    /// Runs a client command against all nodes.
    pub fn run(&self, args: &[&str]) -> Output {
        skiff(&[args, &["--nodes", &self.nodes(), "--timeout", "15s"]].concat())
    }
}

pub fn path(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// The segments of a log, oldest first.
pub fn segments(dir: &Path) -> Vec<PathBuf> {
    let mut found: Vec<PathBuf> = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.file_name().unwrap().to_str().unwrap().starts_with("log-"))
        .collect();
    found.sort();
    found
}

/// Waits until a removal is durable. A node reports it earlier, so a kill could undo it.
pub fn wait_until_removed(dir: &Path) {
    let end = Instant::now() + PATIENCE;
    while !said(&skiff(&["log", "dump", path(dir)])).contains("removed") {
        assert!(Instant::now() < end, "{} was not marked as removed", dir.display());
        thread::park_timeout(Duration::from_millis(50));
    }
}
