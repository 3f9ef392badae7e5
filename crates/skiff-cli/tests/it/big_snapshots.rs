//! A snapshot larger than the nodes' memory limit is sent to two followers at once. Each node is a
//! real process with a database, and none may hold the whole snapshot in memory.
//!
//! Memory use is the peak that the kernel reports (`VmHWM`). If the test may create control groups,
//! each process also runs in its own group, with a hard limit that includes its page cache.

mod cell;

use std::{
    process::Command,
    time::{Duration, Instant},
};

use cell::Cell;
use skiff::{Client, Consistency};
use skiff_kv::{Answer, Command as Change, Kv, Query};
use tokio::{runtime::Runtime, task::JoinSet};

use crate::common::{SKIFF, Server, Wait, free_address, path, print_line, such_that};

const VALUE: usize = 64 << 10;
/// The number of concurrent writes.
const AT_ONCE: usize = 16;
const MIB: u64 = 1 << 20;
/// The usual size of the executable's mapped pages. The actual size varies with the page cache.
const PROGRAM: u64 = 29 * MIB;

/// The size of the state, and the memory limit of each process.
struct Size {
    state: u64,
    limit: u64,
    /// Whether the limit also applies while the store is filled. The log caches recent entries in
    /// memory, up to a bound that is independent of the state's size.
    filled_within: bool,
    cache: &'static str,
    /// The timeout for events that must occur.
    timeout: Duration,
}

/// One node in its own control group.
struct Node {
    // Fields are dropped in this order: the control group can be removed only after its process
    // ends.
    server: Option<Server>,
    cell: Cell,
    name: String,
    address: String,
    options: Vec<String>,
}

impl Node {
    fn new(directory: &tempfile::TempDir, name: &str, size: &Size, more: &[&str]) -> Self {
        let address = free_address();
        let dir = directory.path().join(name);
        let own = ["--log", "info", "serve", "--listen", &address, "--id", name];
        // The log is compacted as soon as there is a snapshot, so a new node needs that snapshot.
        let log = ["--snapshot-after", "never", "--log-keep", "1,1KiB", "--data-dir", path(&dir)];
        let engine = ["--engine", "redb", "--engine-cache", size.cache];
        let timeouts = ["--max-election-timeout-ms", crate::common::SHORT_TIMEOUT_MS];
        let all = [&own[..], &log, &engine, &timeouts, more].concat();
        let options = all.into_iter().map(str::to_owned).collect();
        Self {
            server: None,
            cell: Cell::new(name, size.limit),
            name: name.to_owned(),
            address,
            options,
        }
    }

    fn start(&mut self) {
        self.start_as(self.cell.command(SKIFF));
    }

    /// Starts the node without a memory limit.
    fn start_free(&mut self) {
        self.start_as(Command::new(SKIFF));
    }

    fn start_as(&mut self, mut command: Command) {
        command.args(&self.options);
        self.server = Some(Server::spawn(command));
    }

    fn server(&mut self) -> &mut Server {
        self.server.as_mut().unwrap()
    }

    /// The peak memory use of the node's process, in bytes.
    fn peak(&self) -> u64 {
        let pid = self.server.as_ref().unwrap().pid();
        let status = std::fs::read_to_string(format!("/proc/{pid}/status"));
        let status = status.unwrap_or_else(|error| panic!("{} is gone: {error}", self.name));
        let bytes = |field: &str| {
            let line = status.lines().find_map(|line| line.strip_prefix(field)).unwrap();
            line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() << 10
        };
        bytes("VmHWM:") - bytes("RssFile:") + PROGRAM
    }
}

fn client(runtime: &Runtime, nodes: &[&Node], size: &Size) -> Client<Kv> {
    let _inside = runtime.enter();
    let addresses: Vec<String> = nodes.iter().map(|node| node.address.clone()).collect();
    Client::new("skiff", addresses).unwrap().with_timeout(size.timeout)
}

/// Incompressible bytes that differ for each key.
fn value(number: u64) -> Vec<u8> {
    let mut bytes = vec![0; VALUE];
    fastrand::Rng::with_seed(number).fill(&mut bytes);
    bytes
}

async fn fill(client: &Client<Kv>, bytes: u64) {
    let count = bytes / VALUE as u64;
    for first in (0..count).step_by(AT_ONCE) {
        let mut writes = JoinSet::new();
        for number in first..count.min(first + AT_ONCE as u64) {
            let put = Change::put(format!("key-{number:08}"), value(number));
            let client = client.clone();
            writes.spawn(async move { client.command(put).await });
        }
        writes.join_all().await.into_iter().for_each(|done| drop(done.unwrap()));
    }
}

fn transfer(size: &Size) {
    let runtime = Runtime::new().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let mut leader = Node::new(&directory, "n0", size, &["--bootstrap", "--admission", "open"]);
    if size.filled_within {
        leader.start()
    } else {
        leader.start_free()
    }
    leader.server().wait_for_line("leads");
    let asked = client(&runtime, &[&leader], size);
    let began = Instant::now();
    runtime.block_on(fill(&asked, size.state));
    let filled = began.elapsed();
    let taken = runtime.block_on(asked.snapshot(&leader.address)).unwrap();
    assert!(taken.size > size.state);
    let took = began.elapsed().saturating_sub(filled);
    // Until it is compacted, a new node could catch up from the log. The next write makes the
    // compaction durable.
    leader.server().wait_for_line("compacted the log");
    runtime.block_on(fill(&asked, VALUE as u64));
    if !size.filled_within {
        leader.server().kill();
        leader.start();
        leader.server().wait_for_line("leads");
    }

    let address = leader.address.clone();
    let more = ["--learner", "--peers", &address];
    let mut others = ["n1", "n2"].map(|name| Node::new(&directory, name, size, &more));
    let began = Instant::now();
    others.iter_mut().for_each(Node::start);
    for node in &others {
        Wait::within(size.timeout).eventually(&format!("a snapshot on {}", node.name), || {
            let applied = runtime.block_on(asked.status(&node.address)).map(|it| it.applied);
            let is_installed = applied.is_ok_and(|index| index >= taken.index.0);
            such_that(("peaks", leader.peak(), node.peak()), |_| is_installed)
        });
    }
    let sent = began.elapsed();
    // The transfers overlap: the second started before the first finished.
    leader.server().wait_for_line("sent a snapshot");
    let printed = leader.server().lines_so_far();
    let first = printed.iter().position(|line| line.contains("sent a snapshot")).unwrap();
    let begun = printed[..first].iter().filter(|line| line.contains("sending a snapshot"));
    assert_eq!(begun.count(), 2, "{printed:?}");

    let digest = |node: &Node| {
        let asked = asked.query_at(Some(&node.address), Consistency::Local, Query::Digest);
        runtime.block_on(asked).unwrap()
    };
    let whole = digest(&leader);
    let count = size.state / VALUE as u64;
    for node in &others {
        assert_eq!(digest(node), whole, "{}", node.name);
        let asked = asked.query_at(Some(&node.address), Consistency::Local, Query::Len);
        assert_eq!(runtime.block_on(asked).unwrap(), Answer::Len(count));
    }
    let nodes: Vec<&Node> = std::iter::once(&leader).chain(&others).collect();
    let peaks: Vec<u64> = nodes.iter().map(|node| node.peak() / MIB).collect();
    print_line(&format!(
        "{} MiB of state: filled in {:.0} s, snapshot of {} MiB taken in {:.1} s, two more nodes had it after {:.1} s; \
         memory at most {peaks:?} MiB, limit {} MiB{}",
        size.state / MIB,
        filled.as_secs_f64(),
        taken.size / MIB,
        took.as_secs_f64(),
        sent.as_secs_f64(),
        size.limit / MIB,
        if leader.cell.is_hard() { ", hard" } else { "" },
    ));
    assert!(peaks.iter().all(|peak| *peak < size.limit / MIB), "{peaks:?}");
}

#[test]
fn snapshot_larger_than_memory_is_sent_to_two_nodes_concurrently() {
    transfer(&Size {
        state: 96 * MIB,
        limit: 64 * MIB,
        filled_within: false,
        cache: "8MiB",
        timeout: Duration::from_secs(50),
    });
}

#[test]
#[ignore = "takes minutes and twenty gigabytes of disk; `just soak` runs it"]
fn snapshot_of_2_gib_is_sent_to_two_nodes_within_512_mib_of_memory() {
    transfer(&Size {
        state: 2048 * MIB,
        limit: 512 * MIB,
        filled_within: true,
        cache: "64MiB",
        timeout: Duration::from_secs(900),
    });
}
