//! A cluster of three child processes, for the demo and the benchmarks.
//!
//! The demo must kill a leader the way a crash does, and the benchmarks must include real sockets
//! and syncs. So each node is a `skiff serve` process of the running executable, with its own data
//! directory and output file.
//!
//! No node may outlive this process. Dropping the cluster kills the nodes. If this process is
//! itself killed, the pipe to each node's stdin closes, and `--stop-with-stdin` stops the node.
//!
//! The nodes need each other's addresses before they start, so the ports are chosen in advance, and
//! another process can take one meanwhile. The node then exits with `Exit::Listen`. At the first
//! start, the whole cluster tries again with other ports. After a kill, the node retries its own
//! port, which its peers know.
//!
//! For example, a failover is `leader`, `kill`, `leader` again, `restart`, and then `wait_for`
//! until the restarted node has caught up.

mod child;

use std::{
    fs,
    net::TcpListener,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::Context;
use skiff::{Client, Role, Status, Tls};
use skiff_kv::Kv;
use tempfile::TempDir;
use tokio::time::Instant;

use self::child::Child;
use crate::{
    error::{Exit, Failure},
    filesystem, output,
};

pub(crate) const NODES: usize = 3;
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How many sets of ports to try.
const START_ATTEMPTS: usize = 5;
/// The bytes at each end of a node's output that [`LocalCluster::trim_output`] keeps.
const OUTPUT_KEPT: usize = 32 << 10;

/// Three nodes in a temporary directory. Dropping it kills them and removes the directory.
pub(crate) struct LocalCluster {
    // Field order is drop order: the processes must stop before their data is removed.
    nodes: Vec<Child>,
    /// The address of each node's metrics listener, if they have one.
    metrics: Vec<String>,
    client: Client<Kv>,
    dir: TempDir,
    file_system: String,
}

/// A metrics listener on each node, or TLS between the nodes and for the client.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Extra {
    Nothing,
    Metrics,
    Tls,
}

impl LocalCluster {
    /// Starts the nodes and waits until they have formed a cluster.
    pub(crate) async fn start(
        dir: Option<&Path>,
        keep: bool,
        arguments: &[&str],
        extra: Extra,
    ) -> Result<Self, Failure> {
        for _ in 1..START_ATTEMPTS {
            match Self::start_once(dir, keep, arguments, extra).await {
                // Another process took a port after it was found free.
                Err(failure) if failure.exit == Exit::Listen => {}
                result => return result,
            }
        }
        Self::start_once(dir, keep, arguments, extra).await
    }

    async fn start_once(
        dir: Option<&Path>,
        keep: bool,
        arguments: &[&str],
        extra: Extra,
    ) -> Result<Self, Failure> {
        let (dir, file_system) = filesystem::durable_dir(dir)?;
        let mut dir = crate::platform::private_directory("skiff-")
            .tempdir_in(&dir)
            .with_context(|| format!("cannot create a temporary directory in {}", dir.display()))?;
        dir.disable_cleanup(keep);
        let mut addresses =
            free_addresses(if extra == Extra::Metrics { 2 * NODES } else { NODES })?;
        let metrics = addresses.split_off(NODES);
        // A unique cluster name keeps out other nodes on this machine.
        let unique = dir.path().file_name().unwrap_or_default().to_string_lossy();
        let cluster = format!("{unique}-{}", fastrand::u32(..1_000_000));
        let certs = (extra == Extra::Tls).then(|| create_certificates(dir.path(), &cluster));
        let certs = certs.transpose()?;
        let mut nodes = Vec::new();
        for (index, address) in addresses.iter().enumerate() {
            let name = format!("n{}", index + 1);
            let peers = addresses.join(",");
            let mut node_args = vec!["--cluster", &cluster, "--peers", &peers];
            node_args.extend(arguments);
            node_args.extend(metrics.get(index).into_iter().flat_map(|at| ["--metrics", at]));
            let tls = certs.as_ref().map(|certs| certs.join(&name).display().to_string());
            node_args.extend(tls.iter().flat_map(|dir| ["--tls", dir]));
            nodes.push(Child::start(&name, address, dir.path(), &node_args)?);
        }
        let client = match certs.map(|certs| Tls::from_dir(certs.join("admin"))) {
            Some(tls) => Client::with_tls(tls.map_err(Failure::failed)?, addresses),
            None => Client::new(&*cluster, addresses),
        };
        let client = client.map_err(Failure::start)?;
        let mut started = Self { nodes, metrics, client, dir, file_system };
        for index in 0..NODES {
            started.wait_for(index, Status::is_ready).await?;
        }
        Ok(started)
    }

    /// A client for all nodes. Its clones share one connection per node.
    pub(crate) const fn client(&self) -> &Client<Kv> {
        &self.client
    }

    pub(crate) const fn file_system(&self) -> &str {
        self.file_system.as_str()
    }

    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn name(&self, index: usize) -> &str {
        &self.nodes[index].name
    }

    pub(crate) fn address(&self, index: usize) -> &str {
        &self.nodes[index].address
    }

    /// The address of each node's metrics listener; empty if they have none.
    pub(crate) fn metrics_addresses(&self) -> &[String] {
        &self.metrics
    }

    /// The IDs of the running processes.
    pub(crate) fn pids(&self) -> Vec<u32> {
        self.nodes.iter().filter_map(Child::pid).collect()
    }

    /// Kills a node's process without a graceful shutdown.
    pub(crate) fn kill(&mut self, index: usize) -> Result<(), Failure> {
        self.nodes[index].kill()
    }

    /// Restarts a killed node on its existing data.
    pub(crate) fn restart(&mut self, index: usize) -> Result<(), Failure> {
        self.nodes[index].restart()
    }

    /// Waits until a node's status satisfies `condition`.
    pub(crate) async fn wait_for(
        &mut self,
        index: usize,
        mut condition: impl FnMut(&Status) -> bool,
    ) -> Result<Status, Failure> {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        // Short requests let the loop notice soon that the process has exited.
        let client = self.client.clone().with_timeout(Duration::from_millis(500));
        loop {
            let answer = client.status(&self.nodes[index].address).await;
            if let Ok(status) = &answer
                && condition(status)
            {
                return Ok(status.clone());
            }
            self.nodes[index].check_running(deadline)?;
            if Instant::now() >= deadline {
                let node = &self.nodes[index];
                return Err(Failure::failed(format!(
                    "timed out waiting for {} after {WAIT_TIMEOUT:?}; last status: {answer:?}\n{}",
                    node.name,
                    node.log_tail()
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until a running node is leader. Returns the one with the highest term.
    pub(crate) async fn leader(&mut self) -> Result<(usize, Status), Failure> {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let client = self.client.clone().with_timeout(Duration::from_millis(200));
        loop {
            let mut leaders = Vec::new();
            for index in (0..NODES).filter(|index| self.nodes[*index].pid().is_some()) {
                if let Ok(status) = client.status(&self.nodes[index].address).await
                    && status.role() == Role::Leader
                {
                    leaders.push((index, status));
                }
            }
            // A deposed leader reports itself as leader until it learns of the newer term.
            if let Some(newest) = leaders.into_iter().max_by_key(|(_, status)| status.term) {
                return Ok(newest);
            }
            if Instant::now() >= deadline {
                return Err(Failure::failed(format!("no leader after {WAIT_TIMEOUT:?}")));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Prints the directory if it will be kept.
    pub(crate) fn print_location(&self, keep: bool) {
        if keep {
            output::note(format_args!("data and logs are kept in {}", self.dir().display()));
        }
    }

    /// Cuts the middle out of each node's output file once it is long.
    pub(crate) fn trim_output(&self) -> Result<(), Failure> {
        for node in &self.nodes {
            if let Some(trimmed) = without_middle(&fs::read(&node.log)?) {
                fs::write(&node.log, trimmed)?;
            }
        }
        Ok(())
    }
}

/// The whole lines at both ends of a long text; `None` for a short one.
fn without_middle(text: &[u8]) -> Option<Vec<u8>> {
    if text.len() <= 4 * OUTPUT_KEPT {
        return None;
    }
    let head = &text[..OUTPUT_KEPT];
    let tail = &text[text.len() - OUTPUT_KEPT..];
    let end = head.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
    let start = tail.iter().position(|byte| *byte == b'\n').map_or(tail.len(), |at| at + 1);
    Some([&head[..end], b"[older lines removed]\n", &tail[start..]].concat())
}

/// Runs `skiff cert init`, and returns the directory that it fills.
fn create_certificates(dir: &Path, cluster: &str) -> Result<PathBuf, Failure> {
    let certs = dir.join("certs");
    let mut init = Command::new(std::env::current_exe()?);
    init.args(["cert", "init", "--nodes", "n1,n2,n3", "--cluster", cluster]).arg(&certs);
    match init.output()? {
        output if output.status.success() => Ok(certs),
        output => Err(Failure::failed(String::from_utf8_lossy(&output.stderr))),
    }
}

/// Loopback addresses that are currently unused.
fn free_addresses(count: usize) -> Result<Vec<String>, Failure> {
    // Hold all listeners at once, or the system could return the same port twice.
    let listeners: Vec<TcpListener> =
        (0..count).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<_, _>>()?;
    let addresses = listeners.iter().map(|one| one.local_addr().map(|address| address.to_string()));
    Ok(addresses.collect::<Result<_, _>>()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_output_keeps_whole_lines_at_both_ends() {
        let text: String = (0..50_000).map(|number| format!("line {number} é\n")).collect();
        let trimmed = String::from_utf8(without_middle(text.as_bytes()).unwrap()).unwrap();
        assert!(trimmed.starts_with("line 0 é\n") && trimmed.ends_with("line 49999 é\n"));
        assert!(trimmed.contains("é\n[older lines removed]\nline "));
        assert_eq!(without_middle(trimmed.as_bytes()), None);
    }
}
