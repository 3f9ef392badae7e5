//! Starts, inspects and kills the processes of one cluster.

use std::{
    env,
    fs::{self, File},
    io,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    os::unix::fs::MetadataExt,
    path::PathBuf,
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures_util::future::try_join_all;
use tempfile::TempDir;

use super::{
    Client, Environment, System,
    client::State,
    cpu::{self, CpuTimes},
    delay::Proxy,
    etcd::{Etcd, TXN_PUTS},
};
use crate::{child::Process, wait};

/// etcd's default number of entries between snapshots.
const ETCD_SNAPSHOT_COUNT: u64 = 100_000;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Layout {
    pub(crate) nodes: usize,
    /// One way, between nodes only.
    pub(crate) delay: Duration,
    /// Whether etcd is tuned for restart time and memory instead of throughput.
    pub(crate) for_restart: bool,
}

struct Member {
    name: String,
    client: SocketAddr,
    /// The same as `client` with Skiff's own protocol.
    peer: SocketAddr,
    proxy: Option<Proxy>,
}

impl Member {
    fn advertised(&self) -> SocketAddr {
        self.proxy.as_ref().map_or(self.peer, Proxy::address)
    }
}

/// Dropping it kills the processes and then removes their data.
pub(crate) struct Cluster {
    processes: Vec<Process>,
    members: Vec<Member>,
    system: System,
    layout: Layout,
    program: PathBuf,
    /// Unique, which keeps out other nodes on this machine.
    name: String,
    dir: TempDir,
}

impl Cluster {
    pub(crate) fn create(
        environment: &Environment,
        system: System,
        layout: Layout,
    ) -> Result<Self> {
        let dir = tempfile::Builder::new().prefix("peers-").tempdir_in(&environment.data)?;
        let name = dir.path().file_name().unwrap_or_default().to_string_lossy().into_owned();
        let bind = || TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
        // Held until all ports are chosen, so that none is chosen twice.
        let mut reserved = Vec::new();
        let mut free_address = || {
            let listener = bind()?;
            let address = listener.local_addr()?;
            reserved.push(listener);
            io::Result::Ok(address)
        };
        let mut members = Vec::new();
        for number in 1..=layout.nodes {
            let client = free_address()?;
            let peer = if system == System::Skiff { client } else { free_address()? };
            let proxy =
                (!layout.delay.is_zero()).then(|| Proxy::start(bind()?, peer, layout.delay));
            members.push(Member {
                name: format!("n{number}"),
                client,
                peer,
                proxy: proxy.transpose()?,
            });
        }
        let program = match system {
            System::Skiff | System::SkiffEtcd | System::SkiffThreads => environment.skiff.clone(),
            System::SkiffBaseline => environment.baseline.clone().context("pass --baseline")?,
            System::Etcd => environment.etcd.clone(),
        };
        // An earlier cluster's dirty pages must not slow this one.
        rustix::fs::syncfs(File::open(dir.path())?)?;
        Ok(Self { processes: Vec::new(), members, system, layout, program, name, dir })
    }

    /// Starts all nodes, on their existing data if there is any.
    pub(crate) fn start(&mut self) -> Result<()> {
        for member in &self.members {
            let mut command = Command::new(&self.program);
            // Both servers read options from the environment.
            let is_option = |name: &str| name.starts_with("ETCD_") || name.starts_with("SKIFF_");
            for (name, _) in env::vars_os().filter(|(name, _)| is_option(&name.to_string_lossy())) {
                command.env_remove(name);
            }
            match self.system {
                System::Etcd => self.configure_etcd(member, &mut command),
                _ => self.configure_skiff(member, &mut command),
            }
            command.arg("--data-dir").arg(self.dir.path().join(&member.name));
            let log = File::create(self.log_path(member))?;
            let child = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn();
            let child =
                child.with_context(|| format!("cannot start {}", self.program.display()))?;
            self.processes.push(Process(child));
        }
        Ok(())
    }

    fn configure_skiff(&self, member: &Member, command: &mut Command) {
        let peers: Vec<_> = self.members.iter().map(|peer| peer.advertised().to_string()).collect();
        command.args(["serve", "--id", &member.name, "--cluster", &self.name]);
        command.args(["--listen", &member.peer.to_string(), "--peers", &peers.join(",")]);
        if self.system != System::Skiff {
            command.args(["--etcd", &member.client.to_string(), "--etcd-quota", "16GiB"]);
        }
        if self.layout.for_restart {
            // As for etcd, so that the election is a small part of a restart.
            command.args(["--max-election-timeout-ms", "300"]);
        }
        if self.system == System::SkiffThreads {
            command.args(["--etcd-threads", "4"]);
        }
        if member.proxy.is_some() {
            command.args(["--advertise", &member.advertised().to_string()]);
        }
    }

    fn configure_etcd(&self, member: &Member, command: &mut Command) {
        let url = |address| format!("http://{address}");
        let entry = |peer: &Member| format!("{}={}", peer.name, url(peer.advertised()));
        let peers: Vec<_> = self.members.iter().map(entry).collect();
        command
            .args(["--name", &member.name, "--initial-cluster-token", &self.name])
            .args(["--initial-cluster", &peers.join(",")])
            .args(["--listen-client-urls", &url(member.client)])
            .args(["--advertise-client-urls", &url(member.client)])
            .args(["--listen-peer-urls", &url(member.peer)])
            .args(["--initial-advertise-peer-urls", &url(member.advertised())])
            .args(["--log-level", "error", "--quota-backend-bytes", &(8_u64 << 30).to_string()]);
        if self.layout.for_restart {
            command.args(["--heartbeat-interval", "50", "--election-timeout", "300"]);
            // A transaction is one entry, so this snapshots as often as single puts would.
            command.args(["--snapshot-count", &(ETCD_SNAPSHOT_COUNT / TXN_PUTS).to_string()]);
        } else {
            command.env("GOGC", "400");
        }
    }

    /// Runs a command of `skiff` in the cluster's directory.
    pub(crate) async fn run(&self, line: &str) -> Result<()> {
        let mut command = Command::new(self.program.canonicalize()?);
        command.args(line.split(' ')).current_dir(&self.dir).env_clear();
        if line.contains("--nodes") || line.contains("--listen") {
            command.args(["--cluster", &self.name]);
        }
        let output = tokio::task::spawn_blocking(move || command.output()).await??;
        ensure!(output.status.success(), "`{line}`: {}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The address at which a node serves its clients.
    pub(crate) fn address(&self, node: usize) -> SocketAddr {
        self.members[node].client
    }

    pub(crate) fn peer(&self, node: usize) -> SocketAddr {
        self.members[node].peer
    }

    /// Kills all nodes with `SIGKILL`.
    pub(crate) fn kill(&mut self) {
        for process in &mut self.processes {
            let _already_exited = process.0.kill();
        }
        self.processes.clear();
    }

    pub(crate) const fn nodes(&self) -> usize {
        self.members.len()
    }

    /// A new connection to a node, which bypasses its proxy.
    pub(crate) fn client(&self, node: usize) -> Result<Client> {
        Client::new(self.system, &self.name, self.members[node].client)
    }

    /// A new gRPC connection to a node that serves the etcd API.
    pub(crate) fn etcd(&self, node: usize) -> Result<Etcd> {
        Etcd::new(self.members[node].client)
    }

    async fn on_each_node<T>(&self, call: impl AsyncFn(Client) -> Result<T>) -> Result<Vec<T>> {
        try_join_all((0..self.nodes()).map(async |node| call(self.client(node)?).await)).await
    }

    /// Waits until all nodes have applied the same entries. Returns the leader.
    pub(crate) async fn wait_until_caught_up(&self) -> Result<usize> {
        let caught_up = async || {
            let all = self.on_each_node(async |mut client| client.progress().await).await?;
            ensure!(all.iter().all(|node| node.applied == all[0].applied), "lagging: {all:?}");
            all.iter().position(|node| node.is_leader).context("no leader")
        };
        let leader = wait::until("all nodes to catch up", caught_up).await;
        leader.with_context(|| format!("the cluster is not ready{}", self.log_tails()))
    }

    pub(crate) async fn connect_to_leader(&self, connections: u64) -> Result<Vec<Client>> {
        let leader = self.wait_until_caught_up().await?;
        (0..connections).map(|_| self.client(leader)).collect()
    }

    /// Waits until all replicas report the same contents.
    pub(crate) async fn agreed_state(&self) -> Result<State> {
        self.wait_until_caught_up().await?;
        let agreed = async || {
            let all = self.on_each_node(async |mut client| client.state().await).await?;
            ensure!(all.iter().all(|state| *state == all[0]), "the replicas differ: {all:?}");
            Ok(all[0])
        };
        wait::until("the replicas to agree", agreed).await
    }

    /// Checks that every replica holds this value.
    pub(crate) async fn check_value(&self, key: &str, expected: &Bytes) -> Result<()> {
        let values =
            self.on_each_node(async |mut client| client.get_local(key.into()).await).await?;
        for (member, value) in self.members.iter().zip(values) {
            ensure!(
                value.as_ref() == Some(expected),
                "{} has a wrong value for {key}",
                member.name
            );
        }
        Ok(())
    }

    pub(crate) fn mean_resident_mib(&self) -> Result<f64> {
        let kib = self.sum_of("status", |status| field(status, "VmRSS:"))?;
        Ok(kib / 1024.0 / self.nodes() as f64)
    }

    /// The most that a node has had resident since its start.
    pub(crate) fn mean_peak_mib(&self) -> Result<f64> {
        let kib = self.sum_of("status", |status| field(status, "VmHWM:"))?;
        Ok(kib / 1024.0 / self.nodes() as f64)
    }

    /// The user and system time of all nodes so far.
    pub(crate) fn cpu_micros(&self) -> Result<f64> {
        self.sum_of("stat", cpu::micros)
    }

    pub(crate) fn cpu_times(&self, node: usize) -> Result<CpuTimes> {
        CpuTimes::read(self.processes[node].0.id(), self.cpu_micros()?)
    }

    /// Whether a node keeps a removed file open, as it does while it frees an old snapshot.
    pub(crate) fn holds_removed_file(&self, node: usize) -> Result<bool> {
        let descriptors = fs::read_dir(format!("/proc/{}/fd", self.processes[node].0.id()))?;
        let mut files = descriptors.filter_map(|entry| fs::metadata(entry.ok()?.path()).ok());
        Ok(files.any(|file| file.is_file() && file.nlink() == 0))
    }

    /// The bytes that a node has passed to `write` and `pwrite` so far. For Skiff without TLS, these
    /// are its files and 8 bytes per wake-up of a thread, because its sockets use `send`.
    ///
    /// `write_bytes` would count a whole large folio for each small write.
    pub(crate) fn mean_written_bytes(&self) -> Result<f64> {
        Ok(self.sum_of("io", |io| field(io, "wchar:"))? / self.nodes() as f64)
    }

    /// Adds up a number from each node's file in `/proc`.
    fn sum_of(&self, file: &str, parse: impl Fn(&str) -> Option<f64>) -> Result<f64> {
        let read = |process: &Process| {
            parse(&fs::read_to_string(format!("/proc/{}/{file}", process.0.id()))?)
                .context("a node has exited")
        };
        self.processes.iter().map(read).sum()
    }

    fn log_path(&self, member: &Member) -> PathBuf {
        self.path(&format!("{}.log", member.name))
    }

    /// The last line of each node's log, for error messages.
    pub(crate) fn log_tails(&self) -> String {
        let tail = |member: &Member| {
            let log = fs::read_to_string(self.log_path(member)).unwrap_or_default();
            format!("\n  {}: {}", member.name, log.lines().last().unwrap_or_default())
        };
        self.members.iter().map(tail).collect()
    }
}

/// The number after `name` in a file of `/proc`.
pub(crate) fn field(text: &str, name: &str) -> Option<f64> {
    text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}
