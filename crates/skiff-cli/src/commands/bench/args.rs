//! Options of `skiff bench`.

use std::{path::PathBuf, time::Duration};

use clap::{ArgGroup, Args};

use crate::parse::{duration, size};

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("mode").required(true).multiple(true).args(["memory", "durable", "reads", "snapshot"]))]
pub(crate) struct Bench {
    /// Three nodes in this process, nothing on disk
    #[arg(long)]
    pub(crate) memory: bool,
    /// Three processes with a durable log each, over loopback
    #[arg(long)]
    pub(crate) durable: bool,
    /// Three such processes, and linearizable reads through those that do not lead
    #[arg(long)]
    pub(crate) reads: bool,
    /// Three such processes with a state of this size, as in 1GiB: commands while a snapshot of it is taken and
    /// sent, and without
    #[arg(long, value_parser = size::parse, value_name = "SIZE")]
    pub(crate) snapshot: Option<u64>,
    /// How many callers at a time, separated by commas: each is measured
    #[arg(long, value_delimiter = ',', default_value = "1,64,256,1024", value_parser = clap::value_parser!(u32).range(1..=65_536), value_name = "COUNTS")]
    pub(crate) clients: Vec<u32>,
    /// How long to measure each, after a fifth of it to warm up
    #[arg(long, default_value = "5s", value_parser = duration::parse, value_name = "SPAN")]
    pub(crate) seconds: Duration,
    /// On how many threads callers run, and the nodes too with --memory, instead of on one that they share
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=256), value_name = "COUNT")]
    pub(crate) workers: Option<u16>,
    /// In which folder to put the data: on a disk
    #[arg(long, env = "SKIFF_DEMO_DIR", value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
    /// Print a JSON object a line
    #[arg(long)]
    pub(crate) json: bool,
}
