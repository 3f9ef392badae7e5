//! Runs nodes under `strace`, which records their system calls and injects faults.

use std::{
    ffi::OsStr,
    fs,
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Child, ChildStderr, Command, Stdio},
};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;

use crate::{
    common::{eventually, path, skip},
    nodes::Nodes,
};

/// The `strace` output of one node. The files are deleted when this is dropped.
#[must_use]
pub(crate) struct Trace {
    directory: tempfile::TempDir,
}

/// A system call as `strace` reported it.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(crate) name: String,
    /// The arguments after the file descriptor.
    pub(crate) arguments: String,
    /// The return value, followed by `(INJECTED)` if a fault was injected.
    pub(crate) result: String,
}

impl Call {
    pub(crate) fn is_changed(&self) -> bool {
        self.result.contains("(INJECTED)")
    }

    /// The offset and length of a `pwrite64`.
    pub(crate) fn place(&self) -> (u64, u64) {
        let mut words = self.arguments.rsplit(", ").map(|word| word.parse().unwrap());
        (words.next().unwrap(), words.next().unwrap())
    }

    fn parse(line: &str) -> Option<Self> {
        let (name, rest) = line.split_once('(')?;
        let (arguments, result) = rest.rsplit_once(" = ")?;
        let arguments = arguments.trim_end().strip_suffix(')')?;
        let arguments = arguments.split_once(", ").map_or("", |(_file, arguments)| arguments);
        let own = str::to_owned;
        Some(Self { name: own(name), arguments: own(arguments), result: own(result) })
    }
}

impl Trace {
    /// Starts a node, and traces its writes and syncs to the files in `only`, or to all files if
    /// `only` is empty. `change` lists the faults in the `inject` syntax of `strace`. Calls are
    /// counted per thread, so the threads that open and write the log have separate counts.
    pub(crate) fn start(nodes: &mut Nodes, node: usize, only: &[PathBuf], change: &[&str]) -> Self {
        let trace = Self { directory: tempfile::tempdir().unwrap() };
        let mut strace = Command::new("strace");
        // `-D` runs `strace` as a grandchild, so that the child process is the node itself.
        strace.args(["-D", "-ff", "-q", "-s", "100000", "-o"]);
        strace.arg(trace.directory.path().join("thread"));
        // `--seccomp-bpf` avoids stopping at untraced calls, but prevents signal injection.
        if !change.iter().any(|change| change.contains(":signal=")) {
            strace.arg("--seccomp-bpf");
        }
        strace.args(["-e", "trace=pwrite64,fdatasync,fsync"]);
        strace.args(only.iter().flat_map(|file| [OsStr::new("-P"), file.as_os_str()]));
        strace.args(change.iter().flat_map(|change| ["-e".to_owned(), format!("inject={change}")]));
        strace.args(nodes.program(node));
        nodes.start_as(node, strace);
        trace
    }

    /// The calls of each thread, once the process `pid` has ended.
    pub(crate) fn threads(&self, pid: u32) -> Vec<Vec<Call>> {
        let main = self.directory.path().join(format!("thread.{pid}"));
        // `strace` reports the exit of the main thread last.
        eventually(&format!("strace to report the exit of process {pid}"), || {
            fs::read_to_string(&main).is_ok_and(|text| text.contains("+++ "))
        });
        let threads = fs::read_dir(self.directory.path()).unwrap();
        let texts = threads.map(|file| fs::read(file.unwrap().path()).unwrap());
        let calls = |text: Vec<u8>| {
            String::from_utf8_lossy(&text).lines().filter_map(Call::parse).collect()
        };
        texts.map(calls).collect()
    }

    /// Splits the calls of the thread with an injected fault into the earlier calls, the faulty
    /// call and the later calls.
    pub(crate) fn around_the_change(&self, pid: u32) -> (Vec<Call>, Call, Vec<Call>) {
        let threads = self.threads(pid);
        let thread = threads.iter().find(|calls| calls.iter().any(Call::is_changed));
        let thread = thread.unwrap_or_else(|| panic!("no call was changed: {threads:?}"));
        let at = thread.iter().position(Call::is_changed).unwrap();
        (thread[..at].to_vec(), thread[at].clone(), thread[at + 1..].to_vec())
    }
}

/// An `strace` attached to a running process. It detaches when dropped, if it has not already.
pub(crate) struct Attached {
    strace: Child,
    trace_file: NamedTempFile,
    _stderr: BufReader<ChildStderr>,
}

impl Attached {
    /// Returns `None` if attaching is not permitted.
    pub(crate) fn to(pid: u32, change: &str) -> Option<Self> {
        let trace_file = NamedTempFile::new().unwrap();
        let mut strace = Command::new("strace")
            .args(["-f", "-o", path(trace_file.path()), "-e", "trace=fdatasync"])
            .args(["-e", &format!("inject={change}"), "-p", &pid.to_string()])
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut stderr = BufReader::new(strace.stderr.take().unwrap());
        let mut line = String::new();
        stderr.read_line(&mut line).unwrap();
        let attached = Self { strace, trace_file, _stderr: stderr };
        if line.contains("attached") {
            return Some(attached);
        }
        skip(&format!("strace cannot be put upon a process that runs: {}", line.trim()));
        None
    }

    /// Detaches from the process, and returns the trace.
    pub(crate) fn leave(mut self) -> String {
        self.end();
        fs::read_to_string(self.trace_file.path()).unwrap()
    }

    fn end(&mut self) {
        if !matches!(self.strace.try_wait(), Ok(None)) {
            return; // It has ended already.
        }
        // After `SIGKILL`, `strace` would not detach cleanly.
        let pid = i32::try_from(self.strace.id()).ok().and_then(Pid::from_raw);
        let _gone = pid.map(|pid| kill_process(pid, Signal::TERM));
        let _gone = self.strace.wait();
    }
}

impl Drop for Attached {
    fn drop(&mut self) {
        self.end();
    }
}

/// The canonical path, which `strace` compares with the paths of open files.
pub(crate) fn real(file: &Path) -> PathBuf {
    let directory = file.parent().unwrap().canonicalize().unwrap();
    directory.join(path(Path::new(file.file_name().unwrap())))
}

#[test]
fn system_calls_are_parsed_from_strace_output() {
    let line = r#"pwrite64(11, "SKIFFBAT\22L), 5, 6\"", 512, 4608) = 100 (INJECTED)"#;
    let call = Call::parse(line).unwrap();
    assert_eq!((call.name.as_str(), call.place()), ("pwrite64", (4608, 512)));
    assert!(call.is_changed() && call.result.starts_with("100 "));
    let call = Call::parse("fdatasync(11)                           = 0").unwrap();
    assert_eq!((call.name.as_str(), &*call.arguments, &*call.result), ("fdatasync", "", "0"));
    assert!(Call::parse("+++ exited with 1 +++").is_none());
}
