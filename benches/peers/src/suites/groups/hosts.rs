//! Three host processes of Skiff, openraft, raft-rs or ra.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use serde::de::{DeserializeOwned, IgnoredAny};
use tempfile::TempDir;
use tokio::{
    task::spawn_blocking,
    time::{sleep, timeout},
};

use super::{
    counter::Counter,
    protocol::{NAMES, Placement, Reply},
};
use crate::{
    args::Args,
    child::Process,
    report::SKIFF,
    servers::{cpu, field},
};

pub(super) const BASELINE: &str = "Baseline";
/// Waits until all groups sleep.
pub(super) const SETTLE: &str = "settle 0";
/// Waits until all groups have slept for longer than a leader waits before a transfer by priority.
pub(super) const BALANCE: &str = "settle 7";
const LIMIT: Duration = Duration::from_secs(300);

/// The name and host program of each version of Skiff to measure.
pub(super) fn versions<'a>(args: &'a Args, program: &'a Path) -> Vec<(&'static str, &'a Path)> {
    let mut versions = vec![(SKIFF, program)];
    if let Some(baseline) = &args.baseline_host {
        versions.push((BASELINE, baseline));
    }
    versions
}

/// The highest figure of any host.
pub(super) fn worst<T>(hosts: &[T], figure: impl Fn(&T) -> f64) -> f64 {
    hosts.iter().map(figure).fold(0.0, f64::max)
}

/// The resources of one process.
pub(super) struct Usage {
    pub(super) cpu_micros: f64,
    /// Shows whether files were written, but overstates how much: the kernel counts whole folios.
    /// `wchar` cannot show that nothing was written, because it includes the wake-ups of threads.
    pub(super) dirtied_bytes: f64,
    pub(super) threads: f64,
    pub(super) resident_kib: f64,
    pub(super) open_files: f64,
}

pub(super) struct Hosts {
    pub(super) running: Vec<Process>,
    commands: Vec<Command>,
    _dir: TempDir,
}

impl Hosts {
    pub(super) async fn skiff(dir: &Path, program: &Path) -> Result<Self> {
        Self::of_library(dir, program, "skiff", None).await
    }

    /// Skiff hosts that reach each other through the proxies of `counter`.
    pub(super) async fn counted(dir: &Path, program: &Path, counter: &mut Counter) -> Result<Self> {
        Self::of_library(dir, program, "skiff", Some(counter)).await
    }

    pub(super) async fn openraft(dir: &Path, program: &Path) -> Result<Self> {
        Self::of_library(dir, program, "openraft", None).await
    }

    pub(super) async fn floor(dir: &Path, program: &Path) -> Result<Self> {
        Self::of_library(dir, program, "raft-rs", None).await
    }

    async fn of_library(
        dir: &Path,
        program: &Path,
        library: &str,
        counter: Option<&mut Counter>,
    ) -> Result<Self> {
        // Held until all ports are chosen, so that none is chosen twice.
        let mut reserved = Vec::new();
        let mut addresses = Vec::new();
        for _ in NAMES {
            let listener = TcpListener::bind("127.0.0.1:0")?;
            addresses.push(listener.local_addr()?.to_string());
            reserved.push(listener);
        }
        let mut peers = addresses.clone();
        if let Some(counter) = counter {
            for peer in &mut peers {
                *peer = counter.proxy(peer.clone()).await?;
            }
        }
        drop(reserved);
        Self::start(dir, |position, dir| {
            let listen = addresses[position].clone();
            let placement = Placement { position, listen, peers: peers.clone(), dir: dir.into() };
            let mut command = Command::new(program);
            command.arg(library).arg(serde_json::to_string(&placement)?);
            Ok(command)
        })
        .await
    }

    /// Each node has its own loopback address and the same port, so no `epmd` is needed.
    pub(super) async fn ra(dir: &Path, prefix: &Path) -> Result<Self> {
        let (port, cookie) =
            (TcpListener::bind("127.0.0.1:0")?.local_addr()?.port(), fastrand::u128(..));
        let prefix = prefix.canonicalize().context("--ra")?;
        Self::start(dir, |at, dir| {
            fs::write(dir.join("ra_host.erl"), include_str!("ra_host.erl"))?;
            let compiled = Command::new(prefix.join("bin/erlc")).arg("ra_host.erl").current_dir(dir).status()?;
            ensure!(compiled.success(), "erlc failed");
            let (mut command, host) = (Command::new(prefix.join("bin/erl")), at + 2);
            // Busy waiting would take the cores from the other two nodes.
            let arguments = format!(
                "-noshell +sbwt none +sbwtdcpu none +sbwtdio none +zdbbl 128000 -name ra@127.0.0.{host} \
                 -setcookie {cookie} -start_epmd false -erl_epmd_port {port} \
                 -kernel inet_dist_use_interface {{127,0,0,{host}}} -s ra_host main \
                 -extra ra@127.0.0.2 ra@127.0.0.3 ra@127.0.0.4"
            );
            command.args(arguments.split(' ')).env("ERL_LIBS", prefix.join("lib/rabbitmq/plugins")).current_dir(dir);
            Ok(command)
        }).await
    }

    async fn start(dir: &Path, command: impl Fn(usize, &Path) -> Result<Command>) -> Result<Self> {
        let (dir, mut commands) = (TempDir::new_in(dir)?, Vec::new());
        for (at, own) in NAMES.map(|name| dir.path().join(name)).iter().enumerate() {
            fs::create_dir(own)?;
            commands.push(command(at, own)?);
        }
        let mut hosts = Self { running: Vec::new(), commands, _dir: dir };
        hosts.respawn()?;
        // A host replies only once it listens.
        hosts.run(SETTLE).await?;
        Ok(hosts)
    }

    /// Starts the hosts that were removed from the end of `running`.
    pub(super) fn respawn(&mut self) -> Result<()> {
        for command in &mut self.commands[self.running.len()..] {
            let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
            let child =
                child.with_context(|| format!("cannot start {:?}", command.get_program()))?;
            self.running.push(Process(child));
        }
        Ok(())
    }

    pub(super) async fn run(&mut self, line: &str) -> Result<()> {
        self.ask::<IgnoredAny>(line).await.map(drop)
    }

    pub(super) async fn ask<T: DeserializeOwned>(&mut self, line: &str) -> Result<Vec<T>> {
        self.ask_from(0, line).await
    }

    /// Runs a command on the hosts from `first` on, and returns the reply of each.
    pub(super) async fn ask_from<T: DeserializeOwned>(
        &mut self,
        first: usize,
        line: &str,
    ) -> Result<Vec<T>> {
        let parse = |reply: String| match serde_json::from_str(&reply).context(reply)? {
            Reply::Done(value) => Ok(value),
            Reply::Failed { error } => bail!("`{line}` failed: {error}"),
        };
        // All replies are read first. After a failure, the next command would otherwise get one.
        self.exchange(first, line).await?.into_iter().map(parse).collect()
    }

    async fn exchange(&mut self, first: usize, line: &str) -> Result<Vec<String>> {
        for Process(host) in &self.running[first..] {
            writeln!(host.stdin.as_ref().context("no stdin")?, "{line}")?;
        }
        let mut replies = Vec::new();
        for Process(host) in &mut self.running[first..] {
            let mut stdout = host.stdout.take().context("an earlier command timed out")?;
            let read = spawn_blocking(move || (BufReader::new(&mut stdout).lines().next(), stdout));
            let (reply, stdout) = timeout(LIMIT, read).await.with_context(|| line.to_owned())??;
            host.stdout = Some(stdout);
            replies.push(reply.context("a host has exited")??);
        }
        Ok(replies)
    }

    /// The sum of the terms of the first groups, which grows with each election.
    pub(super) async fn terms(&mut self, groups: u32) -> Result<u64> {
        let sums: Vec<u64> = self.ask(&format!("terms {groups}")).await?;
        sums.into_iter().max().context("no host runs")
    }

    pub(super) fn usage(&self) -> Result<Vec<Usage>> {
        let usage = |Process(host): &Process| {
            let dir = Path::new("/proc").join(host.id().to_string());
            let read = |file| fs::read_to_string(dir.join(file));
            let number = |file, name| field(&read(file)?, name).context("a host has exited");
            Ok(Usage {
                cpu_micros: cpu::micros(&read("stat")?).context("a host has exited")?,
                dirtied_bytes: number("io", "write_bytes:")?,
                threads: number("status", "Threads:")?,
                resident_kib: number("status", "VmRSS:")?,
                open_files: fs::read_dir(dir.join("fd"))?.count() as f64,
            })
        };
        self.running.iter().map(usage).collect()
    }

    /// Waits, and returns the usage with only the CPU time and the writes of that period.
    pub(super) async fn usage_during(&self, duration: Duration) -> Result<Vec<Usage>> {
        let before = self.usage()?;
        sleep(duration).await;
        let mut usage = self.usage()?;
        for (now, before) in usage.iter_mut().zip(before) {
            now.cpu_micros -= before.cpu_micros;
            now.dirtied_bytes -= before.dirtied_bytes;
        }
        Ok(usage)
    }
}
