//! The memory limit that `docs/deployment.md` gives for a quota, enforced by control groups.

use std::{fs, path::PathBuf, process::Command as Process};

use skiff::{Client, CommandError};
use skiff_kv::{Command, Kv};
use tokio::task::JoinSet;

use crate::common::{Cluster, SKIFF, TIMEOUT, eventually, print_line, skip};

const MIB: u64 = 1 << 20;
const QUOTA: u64 = 192 * MIB;
const LIMIT: u64 = 2 * QUOTA + 384 * MIB;

/// A control group below that of the test, without swap.
struct Group(PathBuf);

impl Group {
    fn new(name: usize) -> Option<Self> {
        let own = fs::read_to_string("/proc/self/cgroup").ok()?;
        let find = |prefix| own.lines().find_map(|line| Some(line.split_once(prefix)?.1));
        let (parent, limit, swap) = match find(":memory:") {
            Some(path) => (format!("memory{path}"), "memory.limit_in_bytes", "memory.swappiness"),
            // In version 2, a group with processes cannot have children with limits.
            None => (format!("{}/..", find("0::")?), "memory.max", "memory.swap.max"),
        };
        let dir = format!("/sys/fs/cgroup/{parent}/skiff-test-{}-{name}", std::process::id());
        let group = fs::create_dir(&dir).ok().map(|()| Self(dir.into()))?;
        let _no_swap_accounting = fs::write(group.0.join(swap), "0");
        fs::write(group.0.join(limit), LIMIT.to_string()).ok().map(|()| group)
    }

    fn start(&self, cluster: &mut Cluster, node: usize) {
        let mut shell = Process::new("sh");
        shell.args(["-c", r#"echo $$ >"$0/cgroup.procs" && exec "$@""#]).arg(&self.0).arg(SKIFF);
        let options =
            ["--quota", &format!("{QUOTA}B"), "--log-keep", "1", "--peers", &cluster.nodes()];
        let timeouts = ["--min-election-timeout-ms", "2000", "--max-election-timeout-ms", "4000"];
        shell.args(cluster.serve_args(node, &[&options[..], &timeouts].concat()));
        cluster.start_as(node, shell);
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        let _in_use = fs::remove_dir(&self.0);
    }
}

/// Puts values from 32 clients at once. Returns the number that the quota refused.
async fn put_all(client: &Client<Kv>, keys: std::ops::Range<u64>) -> usize {
    let mut writers = JoinSet::new();
    for first in keys.clone().take(32) {
        let client = client.clone();
        let end = keys.end;
        writers.spawn(async move {
            let mut refused = 0;
            for key in (first..end).step_by(32) {
                match client.command(Command::put(key.to_string(), vec![7; 1_000_000])).await {
                    Err(CommandError::Full { .. }) => refused += 1,
                    result => drop(result.unwrap()),
                }
            }
            refused
        });
    }
    writers.join_all().await.into_iter().sum()
}

#[test]
#[ignore = "soak"]
fn a_full_store_installs_a_snapshot_within_the_documented_limit() {
    let Some(groups) = (0..3).map(Group::new).collect::<Option<Vec<_>>>() else {
        return skip("creating a memory control group needs root");
    };
    let mut cluster = Cluster::new();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    (0..3).for_each(|node| groups[node].start(&mut cluster, node));
    let client = runtime.block_on(async { Client::<Kv>::new("skiff", &cluster.addresses) });
    let client = client.unwrap().with_timeout(TIMEOUT);
    let put = |keys| runtime.block_on(put_all(&client, keys));
    let status = |address: &str| runtime.block_on(client.status(address));
    assert_eq!(put(0..160), 0);
    assert!(put(160..600) > 390, "the quota let too much in");
    for key in 195..600 {
        runtime.block_on(client.command(Command::delete(key.to_string()))).unwrap();
    }

    let follows = |node: &usize| status(cluster.address(*node)).unwrap().state != "leader";
    let follower = (0..3).find(follows).unwrap();
    cluster.ok(&["snapshot", "take"]);
    cluster.kill(follower);
    (0..60).for_each(|key| assert_eq!(put(key..key + 1), 0));
    for node in cluster.running() {
        Cluster::ok_at(cluster.address(node), &["snapshot", "take"]);
    }
    groups[follower].start(&mut cluster, follower);
    cluster.server(follower).wait_for_line("follows");
    // The leader replaces its data while it sends the snapshot and takes new ones.
    (0..195).for_each(|key| assert_eq!(put(key..key + 1), 0));
    eventually("equal states", || cluster.run(&["compare"]).status.success());
    assert!(status(cluster.address(follower)).unwrap().first > 200, "it got no snapshot");

    for node in 0..3 {
        cluster.server(node).assert_runs();
        let file = fs::read_to_string(format!("/proc/{}/status", cluster.server(node).pid()));
        let peak = file.unwrap().lines().find(|line| line.starts_with("VmHWM")).map(String::from);
        print_line(&format!("n{node} of at most {} kB: {}", LIMIT / 1024, peak.unwrap()));
    }
}
