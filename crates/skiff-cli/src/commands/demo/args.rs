//! Options of `skiff demo`.

use std::{path::PathBuf, time::Duration};

use clap::Args;

use crate::parse;

#[derive(Args, Debug)]
#[command(after_help = "\
Runs three child processes with durable logs, and removes their data afterwards. Exit code 5 if an
acknowledged write is missing or the nodes diverge.

With --ui, the cluster runs until Ctrl-C, and a web page shows each failover. The load is then up to
100 writes per second, and the demo runs in bounded space.

Example:
  skiff demo
  skiff demo --ui
  skiff demo --commands 50000 --kill 10 --seed 7")]
pub(crate) struct Demo {
    /// Number of commands to write
    #[arg(long, default_value_t = 10_000, value_name = "COUNT")]
    pub(super) commands: u64,
    /// Number of times to kill the leader
    #[arg(long, default_value_t = 3, value_name = "COUNT")]
    pub(super) kill: u64,
    /// Seed for the kill points and the data. Default: random
    #[arg(long, value_name = "NUMBER")]
    pub(super) seed: Option<u64>,
    /// Number of concurrent writers
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=1024), value_name = "COUNT")]
    pub(super) clients: u16,
    /// Parent of the temporary data directory; must be on a disk
    #[arg(long, env = "SKIFF_DEMO_DIR", value_name = "DIR")]
    pub(super) dir: Option<PathBuf>,
    /// Keep the nodes' data and logs afterwards
    #[arg(long)]
    pub(super) keep: bool,
    /// Print the result as a JSON object, and progress to stderr
    #[arg(long)]
    pub(super) json: bool,
    /// Run under a light load until Ctrl-C, and serve a status page that shows the failovers
    #[arg(long, conflicts_with_all = ["commands", "kill", "seed", "clients", "json"])]
    pub(super) ui: bool,
    /// Loopback port of the status page. Default: any free port
    #[arg(long, requires = "ui", value_name = "PORT")]
    pub(super) port: Option<u16>,
    /// Time from a completed failover to the next kill. Default: 15s
    #[arg(long, requires = "ui", value_parser = parse::duration::parse, value_name = "DURATION")]
    pub(super) kill_after: Option<Duration>,
}
