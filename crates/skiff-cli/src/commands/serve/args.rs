//! Options of `skiff serve`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use super::engine::Engine;
use crate::parse::size::{self, Amount};

#[derive(Args, Debug)]
pub(crate) struct Serve {
    /// Where to listen
    #[arg(long, default_value = "127.0.0.1:7001", value_name = "ADDRESS")]
    pub(crate) listen: String,

    /// Where others reach this node, if that is not where it listens: behind a proxy, say
    #[arg(long, conflicts_with = "dev", value_name = "ADDRESS")]
    pub(crate) advertise: Option<String>,

    /// Where to keep the data; made if it is not there
    #[arg(long, required_unless_present = "dev", conflicts_with = "dev", value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,

    /// All nodes of the cluster, separated by commas; the own address may be among them
    #[arg(long, value_delimiter = ',', conflicts_with = "dev", value_name = "ADDRESSES")]
    pub(crate) peers: Option<Vec<String>>,

    /// The node's name; one is made if it is left out, and kept with the data
    #[arg(long, value_name = "NAME")]
    pub(crate) id: Option<String>,

    /// The cluster's name
    #[arg(long, env = "SKIFF_CLUSTER", default_value = "skiff", value_name = "NAME")]
    pub(crate) cluster: String,

    /// Never create a cluster, alone or with the peers; with an empty directory, wait for the
    /// existing one. Recommended in service files
    #[arg(long, conflicts_with_all = ["bootstrap", "dev"])]
    pub(crate) no_bootstrap: bool,

    /// How new nodes join; give it to every member. Default: `invitation` for a cluster created by
    /// `skiff init`, otherwise `open`
    #[arg(long, value_enum, value_name = "POLICY")]
    pub(crate) admission: Option<Admission>,

    /// Create a cluster of this one node if the directory is empty. After a lost disk that makes a
    /// second cluster: prefer `skiff init`
    #[arg(long, conflicts_with_all = ["peers", "dev"])]
    pub(crate) bootstrap: bool,

    /// One node by itself that keeps everything in memory
    #[arg(long)]
    pub(crate) dev: bool,

    /// Belong to no cluster until `skiff member add` invites this node
    #[arg(long, conflicts_with_all = ["peers", "bootstrap", "dev"])]
    pub(crate) wait: bool,

    /// In a cluster that exists, only receive the log: be no voter, ever
    #[arg(long)]
    pub(crate) learner: bool,

    /// If this node was removed from its cluster, set its data aside and begin anew
    #[arg(long)]
    pub(crate) rejoin: bool,

    /// Allow listening where other machines can connect, without encryption or passwords
    #[arg(long)]
    pub(crate) insecure: bool,

    /// What to do if damage has taken entries from the log
    #[arg(long, value_enum, default_value_t = OnLostData::Mend, value_name = "WHAT")]
    pub(crate) on_lost_data: OnLostData,

    /// Where to show metrics for Prometheus at /metrics, and health at /livez and /readyz, over HTTP
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) metrics: Option<String>,

    /// After how much in the log to take a snapshot: a number of entries, a size of them, or both with a
    /// comma between, whichever comes first; `never` for only on request. The log grows until then
    #[arg(long, default_value = "1000000,64MiB", value_parser = size::parse_snapshot_after, value_name = "AMOUNT")]
    pub(crate) snapshot_after: Amount,

    /// How much of the log to keep behind a snapshot, so that nodes that are a little behind need none: at
    /// most so many entries, so large a part, or both
    #[arg(long, default_value = "100000,16MiB", value_parser = size::parse_amount, value_name = "AMOUNT")]
    pub(crate) log_keep: Amount,

    /// How much of a snapshot to send to one node in a second, as in 20MiB; as much as it takes if left out
    #[arg(long, value_parser = size::parse_rate, value_name = "SIZE")]
    pub(crate) snapshot_rate: Option<u64>,

    /// The most log to retain for a slow member, which then starts over with a newer snapshot.
    /// Default: 128MiB or twice the snapshot, whichever is more
    #[arg(long, value_parser = size::parse, value_name = "SIZE")]
    pub(crate) max_retained_log: Option<u64>,

    /// Memory for the unsent answers and waiting requests of all clients
    #[arg(long, default_value = "96MiB", value_parser = size::parse, value_name = "SIZE")]
    pub(crate) max_client_queue: u64,

    /// After how many entries all nodes compare what they hold; `never` for only by `skiff compare`. What the
    /// leader was given counts
    #[arg(long, default_value = "1048576", value_parser = size::parse_compare_after, value_name = "ENTRIES")]
    pub(crate) compare_after: Amount,

    /// What keeps the keys and their values
    #[arg(long, value_enum, default_value_t = Engine::Memory, value_name = "ENGINE")]
    pub(crate) engine: Engine,

    /// How much memory the engine on disk may use for its cache
    #[arg(long, default_value = "64MiB", value_parser = size::parse, value_name = "SIZE")]
    pub(crate) engine_cache: u64,

    /// After how much the engine on disk makes its data durable: a number of entries, a size of them, or
    /// both. As much is applied again after a crash
    #[arg(long, default_value = "65536,16MiB", value_parser = size::parse_amount, value_name = "AMOUNT")]
    pub(crate) checkpoint_after: Amount,

    /// It does so too when nothing has come for so long, in milliseconds
    #[arg(long, default_value_t = 1000, value_name = "MS")]
    pub(crate) checkpoint_idle_ms: u64,

    /// How often a leader gives a sign of life, in milliseconds
    #[arg(long, default_value_t = 50, value_name = "MS")]
    pub(crate) heartbeat_ms: u64,

    /// The shortest time without a leader after which a node campaigns, in milliseconds
    #[arg(long, default_value_t = 150, value_name = "MS")]
    pub(crate) min_election_timeout_ms: u64,

    /// The longest such time, in milliseconds
    #[arg(long, default_value_t = 300, value_name = "MS")]
    pub(crate) max_election_timeout_ms: u64,

    /// End when stdin ends: for a parent that must not leave its children behind
    #[arg(long, hide = true)]
    pub(crate) stop_with_stdin: bool,
}

/// What a node does when its log has lost entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum OnLostData {
    /// Abstain, and get them back from the other members
    Mend,
    /// End with exit code 5, and leave the data as it is; with an empty directory, do not replace
    /// the member of the same name
    Refuse,
}

impl From<OnLostData> for skiff::OnLostData {
    fn from(policy: OnLostData) -> Self {
        match policy {
            OnLostData::Mend => Self::Mend,
            OnLostData::Refuse => Self::Refuse,
        }
    }
}

/// How new nodes join.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Admission {
    /// Any node that names a member in --peers joins by itself
    Open,
    /// Only through `skiff member add` or `skiff member replace`
    Invitation,
}

impl From<Admission> for skiff::Admission {
    fn from(admission: Admission) -> Self {
        match admission {
            Admission::Open => Self::Open,
            Admission::Invitation => Self::Invitation,
        }
    }
}
