//! The suites, and what they share.

mod durable;
mod etcd_cpu;
mod front_end;
pub(crate) mod groups;
mod large_store;
mod large_values;
mod log;
mod memory;
mod restart;
pub(crate) mod scaling;

use std::thread;

use anyhow::{Context, Result};

use crate::{
    args::{Args, Suite},
    report::Report,
    servers::Environment,
};

const CALLERS: [u64; 4] = [1, 64, 256, 1024];
const ROUNDS: u32 = 3;

pub(crate) struct Plan<'a> {
    args: &'a Args,
    /// Present if a selected suite runs servers.
    environment: Option<Environment>,
}

impl<'a> Plan<'a> {
    /// Builds and fetches the servers first, so that nothing is compiled between measurements.
    pub(crate) fn new(args: &'a Args) -> Result<Self> {
        use Suite::{Groups, Hosts, LogAppend, LogReopen, LogWrites, Memory, Scaling};
        let in_process = |suite: &Suite| {
            matches!(suite, Groups | Hosts | Memory | Scaling | LogAppend | LogWrites | LogReopen)
        };
        let needs_servers = !args.suites().iter().all(in_process);
        Ok(Self { args, environment: needs_servers.then(|| Environment::new(args)).transpose()? })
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
        Ok(match suite {
            Suite::Memory => memory::run(self.args).await,
            Suite::Durable => durable::run(self.args, environment()?).await,
            Suite::Restart => restart::run(self.args, environment()?).await,
            Suite::Shapes => durable::run_shapes(self.args, environment()?).await,
            Suite::LargeValues => large_values::run(self.args, environment()?).await,
            Suite::EtcdApi => front_end::run(self.args, environment()?).await,
            Suite::EtcdCpu => etcd_cpu::run(self.args, environment()?).await,
            Suite::EtcdMemory => front_end::run_memory(self.args, environment()?).await,
            Suite::LargeStore => large_store::run(self.args, environment()?).await,
            Suite::LargeSnapshots => large_store::run_snapshots(self.args, environment()?).await,
            Suite::Groups => groups::run_rates(self.args).await?,
            Suite::Hosts => groups::run_operation(self.args).await?,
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
