//! Options of `skiff bench`.

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use clap::{ArgGroup, Args};

use crate::parse::{duration, size};

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("mode").required(true).multiple(true).args(["memory", "durable", "tls", "reads", "consistency", "snapshot"]))]
pub(crate) struct Bench {
    /// Measure writes to three in-memory nodes in this process
    #[arg(long)]
    pub(crate) memory: bool,
    /// Measure writes to three processes with durable logs, over loopback
    #[arg(long)]
    pub(crate) durable: bool,
    /// Compare durable writes with and without TLS, in seven interleaved rounds
    #[arg(long)]
    pub(crate) tls: bool,
    /// Measure linearizable reads through the followers of three durable nodes
    #[arg(long)]
    pub(crate) reads: bool,
    /// Compare local, lease, bounded-stale and linearizable reads, one at a time, on the leader of
    /// three TCP nodes in this process
    #[arg(long)]
    pub(crate) consistency: bool,
    /// Measure writes with and without a concurrent snapshot transfer of this size, as in 1GiB
    #[arg(long, value_parser = size::parse, value_name = "SIZE")]
    pub(crate) snapshot: Option<u64>,
    /// Comma-separated numbers of concurrent clients; each is measured separately
    #[arg(long, value_delimiter = ',', default_value = "1,64,256,1024", value_parser = clap::value_parser!(u32).range(1..=65_536), value_name = "COUNTS")]
    pub(crate) clients: Vec<u32>,
    /// Duration of each measurement; a warm-up of one fifth of it comes first
    #[arg(long, default_value = "5s", value_parser = duration::parse, value_name = "DURATION")]
    pub(crate) seconds: Duration,
    /// Threads for the clients and, with --memory, the nodes. Default: one shared thread
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=256), value_name = "COUNT")]
    pub(crate) workers: Option<u16>,
    /// Directory for the data; must be on a disk
    #[arg(long, env = "SKIFF_DEMO_DIR", value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
    /// Print one JSON object per line
    #[arg(long)]
    pub(crate) json: bool,
    /// Run one process of the latency floor, with these followers
    #[arg(long, hide = true, num_args = 0.., requires = "dir", value_name = "ADDRESS")]
    pub(crate) skeleton: Option<Vec<SocketAddr>>,
}
