//! Three host processes of Skiff or ra.

use std::{
    env, fs,
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;
use tokio::{task::spawn_blocking, time::timeout};

use super::NAMES;
use crate::child::{Job, Process};

const LIMIT: Duration = Duration::from_secs(300);

pub(super) struct Hosts {
    pub(super) running: Vec<Process>,
    commands: Vec<Command>,
    _dir: TempDir,
}

impl Hosts {
    pub(super) async fn skiff(dir: &Path) -> Result<Self> {
        let listeners = NAMES.map(|_| TcpListener::bind("127.0.0.1:0"));
        let peers = listeners
            .into_iter()
            .map(|it| Ok(it?.local_addr()?.to_string()))
            .collect::<Result<Vec<_>>>()?;
        Self::start(dir, |at, dir| {
            let mut command = Command::new(env::current_exe()?);
            command.arg("--child").arg(serde_json::to_string(&Job::Host(
                at,
                peers.clone(),
                dir.into(),
            ))?);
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
        hosts.ask("settle").await?;
        Ok(hosts)
    }

    /// Starts the hosts that were removed from the end of `running`.
    pub(super) fn respawn(&mut self) -> Result<()> {
        for command in &mut self.commands[self.running.len()..] {
            self.running
                .push(Process(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?));
        }
        Ok(())
    }

    pub(super) async fn ask(&mut self, line: &str) -> Result<Vec<Vec<f64>>> {
        self.ask_from(0, line).await
    }

    /// Runs a command on the hosts from `first` on, and returns the figures of each.
    pub(super) async fn ask_from(&mut self, first: usize, line: &str) -> Result<Vec<Vec<f64>>> {
        for Process(host) in &self.running[first..] {
            writeln!(host.stdin.as_ref().context("no stdin")?, "{line}")?;
        }
        let mut figures = Vec::new();
        for Process(host) in &mut self.running[first..] {
            let mut stdout = host.stdout.take().context("an earlier command timed out")?;
            let read = spawn_blocking(move || (BufReader::new(&mut stdout).lines().next(), stdout));
            let (reply, stdout) = timeout(LIMIT, read).await.with_context(|| line.to_owned())??;
            host.stdout = Some(stdout);
            let reply = reply.context("a host has exited")??;
            figures.push(serde_json::from_str(&reply).context(reply)?);
        }
        Ok(figures)
    }

    /// For each host: CPU seconds, bytes written, threads, resident KiB and open files.
    pub(super) fn usage(&self) -> Result<Vec<Vec<f64>>> {
        let usage = |Process(host): &Process| {
            let read = |file| fs::read_to_string(format!("/proc/{}/{file}", host.id()));
            let text = [read("status")?, read("io")?].concat();
            let field =
                |name| text.split_whitespace().skip_while(|it| *it != name).nth(1)?.parse().ok();
            let ticks: f64 =
                read("stat")?.split(' ').skip(13).take(2).flat_map(str::parse::<f64>).sum();
            let mut usage = vec![ticks / rustix::param::clock_ticks_per_second() as f64];
            for name in ["write_bytes:", "Threads:", "VmRSS:"] {
                usage.push(field(name).context(name)?);
            }
            usage.push(fs::read_dir(format!("/proc/{}/fd", host.id()))?.count() as f64);
            Ok(usage)
        };
        self.running.iter().map(usage).collect()
    }
}
