//! The suites, and what they share.

mod durable;
mod etcd_cpu;
mod front_end;
mod groups;
mod large_store;
mod large_values;
mod log;
mod memory;
mod memory_reuse;
mod restart;
pub(crate) mod scaling;
pub(crate) mod workloads;

use std::{path::PathBuf, thread};

use anyhow::{Context, Result};

use crate::{
    args::{Args, Suite},
    report::Report,
    servers::{Environment, host_program},
};

const CALLERS: [u64; 4] = [1, 64, 256, 1024];
const ROUNDS: u32 = 3;

pub(crate) struct Plan<'a> {
    args: &'a Args,
    /// Present if a selected suite runs servers.
    environment: Option<Environment>,
    /// The `group-host` program, if a selected suite runs hosts.
    host: Option<PathBuf>,
}

impl<'a> Plan<'a> {
    /// Builds and fetches the servers first, so that nothing is compiled between measurements.
    pub(crate) fn new(args: &'a Args) -> Result<Self> {
        use Suite::{
            GroupMessages, GroupTimers, Groups, Hosts, LogAppend, LogReopen, LogWrites, Memory,
            Scaling,
        };
        let mut needs_host = false;
        let mut needs_servers = false;
        for suite in args.suites() {
            match suite {
                Memory | Scaling | LogAppend | LogWrites | LogReopen => {}
                Groups | GroupMessages | GroupTimers | Hosts => needs_host = true,
                _ => needs_servers = true,
            }
        }
        let environment = needs_servers.then(|| Environment::new(args)).transpose()?;
        let host = needs_host.then(|| host_program(args)).transpose()?;
        Ok(Self { args, environment, host })
    }

    pub(crate) fn describe(&self) -> Result<String> {
        let libraries = ["openraft", "raft", "raft-engine", "redb", "fjall"];
        let mut versions = libraries.into_iter().map(locked_version).collect::<Result<Vec<_>>>()?;
        if let Some(environment) = &self.environment {
            versions.extend(environment.versions()?);
        }
        let (cpus, versions) = (thread::available_parallelism()?, versions.join("; "));
        Ok(format!("{cpus} CPUs; {versions}. Figures are medians [min-max]."))
    }

    pub(crate) async fn run(&self, suite: Suite) -> Result<Report> {
        let environment = || self.environment.as_ref().context("the servers were not prepared");
        let host = || self.host.as_ref().context("the host program was not prepared");
        Ok(match suite {
            Suite::Memory => memory::run(self.args).await,
            Suite::Durable => durable::run(self.args, environment()?).await,
            Suite::Restart => restart::run(self.args, environment()?).await,
            Suite::Shapes => durable::run_shapes(self.args, environment()?).await,
            Suite::LargeValues => large_values::run(self.args, environment()?).await,
            Suite::EtcdApi => front_end::run(self.args, environment()?).await,
            Suite::EtcdCpu => etcd_cpu::run(self.args, environment()?).await,
            Suite::EtcdMemory => front_end::run_memory(self.args, environment()?).await,
            Suite::Workloads => workloads::run(self.args, environment()?).await?,
            Suite::MemoryReuse => memory_reuse::run(self.args, environment()?).await,
            Suite::LargeStore => large_store::run(self.args, environment()?).await,
            Suite::LargeSnapshots => large_store::run_snapshots(self.args, environment()?).await,
            Suite::Groups => groups::busy::run_rates(self.args, host()?).await?,
            Suite::GroupMessages => groups::busy::run_messages(self.args, host()?).await,
            Suite::GroupTimers => groups::operation::run_timers(self.args, host()?).await,
            Suite::Hosts => groups::operation::run(self.args, host()?).await?,
            Suite::LogAppend => log::run_append(self.args).await?,
            Suite::LogWrites => log::run_writes(self.args).await?,
            Suite::LogReopen => log::run_reopen(self.args).await?,
            Suite::Scaling => scaling::run(self.args).await?,
        })
    }
}

fn locked_version(name: &str) -> Result<String> {
    let prefix = format!("name = \"{name}\"\nversion = \"");
    let rest = include_str!("../Cargo.lock").split_once(&prefix).map(|(_, rest)| rest);
    let version = rest.and_then(|rest| rest.split('"').next());
    Ok(format!("{name} {}", version.with_context(|| format!("{name} is not in Cargo.lock"))?))
}

/// Rotates the contestants, so that a different one runs first in each round.
fn rotated<T>(contestants: impl Into<Vec<T>>, round: usize) -> Vec<T> {
    let mut contestants = contestants.into();
    let shift = round % contestants.len().max(1);
    contestants.rotate_left(shift);
    contestants
}
