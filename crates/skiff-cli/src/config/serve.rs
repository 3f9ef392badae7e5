//! Options of `skiff serve`.
//!
//! `-h` must fit on two screens. It shows the first paragraph of each comment, on one line with the
//! default, and omits the options that have `hide_short_help`. `--help` shows everything.

use std::path::PathBuf;

use clap::{Args, ValueEnum, ValueHint};
use skiff::{Address, AddressError};

use super::{etcd::EtcdArgs, timeouts};
use crate::{
    logging::Format,
    parse::{
        duration, fraction,
        size::{self, Amount},
    },
    peer_files::{PeerFileArgs, PeerRuleArgs, SECURITY},
};

// The headings of the help, which lists them in the order of their first options.
const NODE: &str = "Node";
const CLUSTER: &str = "Creating or joining a cluster";
const FAULTS: &str = "Faults";
pub(crate) const MONITORING: &str = "Monitoring";
const SNAPSHOTS: &str = "Snapshots and compaction";
const STORAGE: &str = "Storage and memory";
const LEADERSHIP: &str = "Elections and leadership";

#[derive(Args, Debug)]
#[command(after_help = "\
Example, a single durable node:
  skiff init --data-dir n1
  skiff serve --data-dir n1

This summary omits rarely used flags. `skiff serve --help` lists every flag with its details and its
environment variable, and has more examples.")]
#[command(after_long_help = "\
A flag overrides its environment variable, which overrides the file. The file's keys are the flags
without the leading dashes, as in `data-dir = \"n1\"`. SIGHUP reloads the log level, the TLS files,
`priority` and `last-resort`.

Example, three nodes on one machine, each in its own terminal:
  skiff serve --data-dir n1 --listen 127.0.0.1:7001 --peers 127.0.0.1:7002,127.0.0.1:7003
  skiff serve --data-dir n2 --listen 127.0.0.1:7002 --peers 127.0.0.1:7001,127.0.0.1:7003
  skiff serve --data-dir n3 --listen 127.0.0.1:7003 --peers 127.0.0.1:7001,127.0.0.1:7002

A single durable node:
  skiff init --data-dir n1
  skiff serve --data-dir n1

The same, for data that does not fit in memory:
  skiff serve --data-dir n1 --engine redb

A single in-memory node, for development:
  skiff serve --dev

The same, for etcd's clients:
  skiff serve --dev --etcd 127.0.0.1:2379

A node with a configuration file:
  skiff serve --config skiff.toml --check-config
  skiff serve --config skiff.toml")]
pub(crate) struct Serve {
    /// TOML file with options
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Check the options and exit.
    ///
    /// Also checks the TLS files and the flags that non-loopback addresses need. Prints each value
    /// with its source, as TOML or as JSON log lines, including the names that come from the
    /// certificate or the data directory. Fails with the exit code that a start would have, also if
    /// the directory belongs to another node, cluster or store.
    ///
    /// The check binds no port and does not lock the data, so it can run beside the node. It cannot
    /// tell whether a port is free, or whether the data is intact.
    #[arg(long)]
    pub(crate) check_config: bool,
    /// Address to listen on.
    ///
    /// A wildcard host such as 0.0.0.0 needs --advertise. An address outside loopback needs --tls,
    /// --peer-cert-file or --insecure.
    ///
    /// The wildcard 0.0.0.0 accepts only IPv4. The wildcard `[::]` accepts IPv6 and IPv4, on every
    /// platform and regardless of net.ipv6.bindv6only. It becomes 0.0.0.0 on a host whose kernel
    /// has no IPv6.
    #[arg(long, default_value = "127.0.0.1:7001", value_parser = Address::listen, value_name = "ADDRESS")]
    #[arg(help_heading = NODE)]
    pub(crate) listen: Address,
    /// Address at which peers reach this node.
    ///
    /// Needed if that address differs from --listen, as behind a proxy or in a container. A
    /// wildcard host and port 0 are refused.
    #[arg(long, conflicts_with = "dev", value_name = "ADDRESS")]
    #[arg(help_heading = NODE)]
    pub(crate) advertise: Option<Address>,
    /// Data directory; created if it does not exist.
    ///
    /// Each node needs its own directory, on a local disk.
    #[arg(long, required_unless_present = "dev", conflicts_with = "dev", value_name = "DIR", value_hint = ValueHint::DirPath)]
    #[arg(help_heading = NODE, value_parser = crate::etcd_layout::data_dir_parser())]
    pub(crate) data_dir: Option<PathBuf>,
    /// Comma-separated addresses of all nodes in the cluster.
    ///
    /// The list may include this node's address. Whitespace also separates addresses. A repeated
    /// address and port 0 are errors.
    #[arg(long, value_delimiter = ',', conflicts_with = "dev", value_parser = parse_peers, value_name = "ADDRESSES")]
    #[arg(help_heading = CLUSTER)]
    peers: Option<Vec<Peers>>,
    /// Enable mutual TLS with this node's directory from `skiff cert`.
    ///
    /// The directory holds ca.crt, tls.crt and tls.key. An --id or --cluster that differs from the
    /// certificate's is an error. So is --insecure, unless the directory's `mode` file allows
    /// plaintext.
    ///
    /// The startup line ends with `peer TLS off`, or with `peer TLS on` and the mode.
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    #[arg(help_heading = SECURITY)]
    pub(crate) tls: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) peer_files: PeerFileArgs,
    #[command(flatten)]
    pub(crate) peer_rules: PeerRuleArgs,
    /// Node name, stored with the data.
    ///
    /// Name nodes after their hosts, because the status and the logs show the names. A node with a
    /// duplicate name is rejected. Default: the certificate's, otherwise generated.
    #[arg(long, value_name = "NAME", help_heading = NODE)]
    pub(crate) id: Option<String>,
    /// Cluster name.
    ///
    /// Nodes of another cluster are rejected. With --tls, the default is the certificate's.
    #[arg(long, default_value = "skiff", value_name = "NAME")]
    #[arg(help_heading = CLUSTER)]
    pub(crate) cluster: String,
    /// Never create a cluster; recommended in service files.
    ///
    /// The node creates no cluster, alone or with the peers. With an empty directory, it waits for
    /// the existing cluster, or for `skiff member add`.
    #[arg(long, conflicts_with_all = ["bootstrap", "dev"])]
    #[arg(help_heading = CLUSTER)]
    pub(crate) no_bootstrap: bool,
    /// How new nodes join: `listed`, `open` or `invitation`.
    ///
    /// Set it on every member. Default: `invitation` for a cluster created by `skiff init`,
    /// otherwise `listed`.
    ///
    /// With `open`, an empty node replaces the member of its name at any address. If a member can
    /// dial the node, the addresses in its --peers may be outdated.
    #[arg(long, value_enum, value_name = "POLICY", help_heading = CLUSTER)]
    pub(crate) admission: Option<Admission>,
    /// Create a single-node cluster in an empty directory; prefer `skiff init`.
    ///
    /// After the loss of a disk, this flag creates a second cluster. It has no effect on a
    /// directory that holds data, or if --peers lists other nodes.
    #[arg(long, conflicts_with = "dev", help_heading = CLUSTER)]
    pub(crate) bootstrap: bool,
    /// Run a single in-memory node, for development
    #[arg(long, help_heading = NODE)]
    pub(crate) dev: bool,
    /// Join as a learner, which replicates the log but does not vote.
    ///
    /// A node that is already a member keeps its role; see `skiff member demote`.
    #[arg(long, help_heading = CLUSTER)]
    pub(crate) learner: bool,
    /// If this node was removed or has diverged, rejoin as a new node
    ///
    /// Its data is quarantined, not deleted.
    ///
    /// A node that was down during its removal also rejoins, if it learns of the removal within ten
    /// seconds of its start, and before it has found a leader.
    #[arg(long, help_heading = CLUSTER)]
    pub(crate) rejoin: bool,
    /// Allow listening on non-loopback addresses, without encryption or authentication
    #[arg(long, help_heading = SECURITY)]
    pub(crate) insecure: bool,
    /// `repair` lost log entries, or `refuse` to start
    #[arg(long, value_enum, default_value_t = OnLostData::Repair, value_name = "WHAT")]
    #[arg(help_heading = FAULTS)]
    pub(crate) on_lost_data: OnLostData,
    /// Address of the HTTP server for the status page, metrics and probes.
    ///
    /// It serves Prometheus /metrics and the /livez and /readyz probes. Separate several addresses
    /// with commas.
    #[arg(long, value_delimiter = ',', value_parser = Address::listen, value_name = "ADDRESS")]
    #[arg(help_heading = MONITORING)]
    pub(crate) metrics: Vec<Address>,
    /// Allow --metrics on a non-loopback address.
    ///
    /// That server uses plain HTTP without authentication, even with --tls. --insecure implies this
    /// flag.
    #[arg(long, help_heading = MONITORING)]
    metrics_insecure: bool,
    /// Report the date of the newest backup in this directory as a metric.
    ///
    /// Give the directory of `skiff backup --keep`. The metric is the time of this instance's
    /// newest backup, or 0 if there is none.
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    #[arg(help_heading = MONITORING)]
    pub(crate) backup_dir: Option<PathBuf>,
    /// Format of the log and status lines, such as `json`.
    ///
    /// Timestamps are in UTC and RFC 3339 format. The text formats escape control characters.
    /// `plain` suits scripts, and journald, which adds its own timestamps. With `json`, the error
    /// that ends the program is JSON too, unless it is an error in the flags.
    #[arg(long, value_enum, ignore_case = true, default_value_t = Format::Auto, value_name = "FORMAT")]
    #[arg(help_heading = MONITORING)]
    pub(crate) log_format: Format,
    /// Take a snapshot after this much log.
    ///
    /// Give an entry count, a size, or both separated by a comma (whichever comes first). With
    /// `never`, the log grows until a snapshot is requested.
    ///
    /// A snapshot costs a write of the whole state. Less frequent snapshots cost less, but leave
    /// more log to replay at startup. The size is raised to that of the last snapshot, so that a
    /// large state is not rewritten for a few changes. Large entries, which are quick to replay,
    /// may accumulate up to 256MiB. Many small writes, which each take a page of 4KiB, cause an
    /// earlier snapshot.
    #[arg(long, default_value = "1000000,64MiB", value_parser = size::parse_snapshot_after, value_name = "AMOUNT")]
    #[arg(help_heading = SNAPSHOTS)]
    pub(crate) snapshot_after: Amount,
    /// Maximum log to keep after compaction.
    ///
    /// With this log, slightly lagging followers need no snapshot. Give an entry count, a size, or
    /// both.
    ///
    /// Keep more log than the cluster writes while a node restarts. A feed hold keeps log beyond
    /// this limit.
    #[arg(long, default_value = "100000,16MiB", value_parser = size::parse_amount, value_name = "AMOUNT")]
    #[arg(help_heading = SNAPSHOTS)]
    pub(crate) log_keep: Amount,
    /// Limit on snapshot bytes sent per second to each node, as in 20MiB.
    ///
    /// The limit also applies to each backup, and is at least 64KiB. Set it if snapshots share a
    /// slow link with replication. Default: unlimited.
    #[arg(long, value_parser = size::parse_rate, value_name = "SIZE")]
    #[arg(help_heading = SNAPSHOTS)]
    pub(crate) snapshot_rate: Option<u64>,
    /// Maximum log to retain for a slow member.
    ///
    /// Beyond it, the member starts over with a newer snapshot, and the sender logs a warning. If
    /// that repeats, raise this limit or --snapshot-rate. The limit never exceeds half of the disk
    /// space available to the log. Default: 128MiB or twice the snapshot size, whichever is larger.
    #[arg(long, value_parser = size::parse, value_name = "SIZE")]
    #[arg(help_heading = SNAPSHOTS, hide_short_help = true)]
    pub(crate) max_retained_log: Option<u64>,
    /// Refuse writes once the in-memory key-value store has this size.
    ///
    /// The size counts keys and values, plus 160 bytes per key, and the writes that are not applied
    /// yet. Deletes still succeed. The leader's quota applies, so give all nodes the same value.
    /// Default: no quota.
    #[arg(long, value_parser = size::parse, value_name = "SIZE")]
    #[arg(help_heading = STORAGE)]
    pub(crate) quota: Option<u64>,
    /// Memory limit for the queued requests and unsent responses of all clients
    #[arg(long, default_value = "96MiB", value_parser = size::parse, value_name = "SIZE")]
    #[arg(help_heading = STORAGE, hide_short_help = true)]
    pub(crate) max_client_queue: u64,
    /// Most entries between comparisons of all nodes' state.
    ///
    /// The nodes also compare about 5 s after a write, a restart or a snapshot's installation, as
    /// far as 1% of a core allows. With `never` on any node, they compare only on `skiff compare`.
    /// Otherwise the leader's setting applies.
    #[arg(long, default_value = "1048576", value_parser = size::parse_compare_after, value_name = "ENTRIES")]
    #[arg(help_heading = FAULTS, hide_short_help = true)]
    pub(crate) compare_after: Amount,
    /// Storage engine: `memory`, or `redb` on disk.
    ///
    /// `redb` keeps the data in machine-kv.redb in the data directory, so the data may exceed
    /// memory, but each write costs more. At startup it verifies the whole file, and rejects a file
    /// from another directory.
    ///
    /// The engines can share a cluster, snapshots and backups. A node that is restarted with the
    /// other engine continues from its newest snapshot.
    #[arg(long, value_enum, default_value_t = Engine::Memory, value_name = "ENGINE")]
    #[arg(help_heading = STORAGE)]
    pub(crate) engine: Engine,
    /// Cache size of the on-disk engine
    #[arg(long, default_value = "64MiB", value_parser = size::parse, value_name = "SIZE")]
    #[arg(help_heading = STORAGE)]
    pub(crate) engine_cache: u64,
    /// With the on-disk engine, keep no second copy of the data.
    ///
    /// The node stores a full snapshot only while a member or a backup needs one.
    #[arg(long, help_heading = STORAGE)]
    pub(crate) snapshots_on_demand: bool,
    /// Checkpoint the on-disk engine after this much log.
    ///
    /// Give an entry count, a size, or both. Up to this much is reapplied after a crash. Frequent
    /// checkpoints cost syncs; infrequent ones make the node retain more log and reserve more disk
    /// space.
    #[arg(long, default_value = "65536,16MiB", value_parser = size::parse_amount, value_name = "AMOUNT")]
    #[arg(help_heading = STORAGE, hide_short_help = true)]
    pub(crate) checkpoint_after: Amount,
    /// Also checkpoint after this many milliseconds without a write
    #[arg(long, default_value_t = 1000, value_parser = parse_millis, value_name = "MS")]
    #[arg(help_heading = STORAGE, hide_short_help = true)]
    pub(crate) checkpoint_idle_ms: u64,
    /// Milliseconds between the leader's heartbeats.
    ///
    /// The interval must be below the minimum election timeout. If it is not set, it is at most a
    /// third of that timeout, so that a leader survives a lost packet.
    #[arg(long, default_value_t = timeouts::HEARTBEAT_MS, value_parser = parse_millis, value_name = "MS")]
    #[arg(help_heading = LEADERSHIP)]
    pub(crate) heartbeat_ms: u64,
    /// Minimum election timeout, in milliseconds.
    ///
    /// If it is not set, it follows a longer heartbeat interval or a shorter maximum. For example,
    /// `--max-election-timeout-ms 300` alone gives timeouts of 50, 150 and 300 ms. --check-config
    /// prints the values that apply.
    #[arg(long, default_value_t = timeouts::MIN_ELECTION_MS, value_parser = parse_millis, value_name = "MS")]
    #[arg(help_heading = LEADERSHIP)]
    pub(crate) min_election_timeout_ms: u64,
    /// Maximum election timeout, in milliseconds.
    ///
    /// If it is not set, it is twice the minimum, and at least 300.
    #[arg(long, default_value_t = timeouts::MAX_ELECTION_MS, value_parser = parse_millis, value_name = "MS")]
    #[arg(help_heading = LEADERSHIP)]
    pub(crate) max_election_timeout_ms: u64,
    /// Transfer leadership if the storage engine stalls for this many milliseconds.
    ///
    /// The engine is stalled if it makes no progress while another voter's does. 0 disables the
    /// transfer.
    #[arg(long, default_value_t = 5000, value_parser = parse_millis, value_name = "MS")]
    #[arg(help_heading = LEADERSHIP, hide_short_help = true)]
    pub(crate) stall_timeout_ms: u64,
    /// Priority as a leader; the highest is preferred.
    ///
    /// Leadership moves to the healthy, up-to-date voter with the highest priority.
    #[arg(long, default_value_t = 0, allow_negative_numbers = true, value_name = "NUMBER")]
    #[arg(help_heading = LEADERSHIP)]
    pub(crate) priority: u32,
    /// Lead only while no other voter can.
    ///
    /// This suits a tie-breaker at a distant site.
    #[arg(long, help_heading = LEADERSHIP)]
    pub(crate) last_resort: bool,
    /// Enable lease reads, with this bound on clock drift.
    ///
    /// Give the most that one node's clock runs faster than another's, as in 0.1 or 10%. Set it on
    /// every node. Failover after a crash becomes slower.
    ///
    /// A lease lasts the minimum election timeout divided by one plus the drift: 909 ms with the
    /// default timeout and 10%.
    #[arg(long, value_parser = fraction, allow_negative_numbers = true, value_name = "DRIFT")]
    #[arg(help_heading = LEADERSHIP)]
    pub(crate) lease_reads: Option<f64>,
    /// Fire no timer while this node leads.
    ///
    /// Use it to recover from a timer that stops every node. etcd leases then do not expire while
    /// the store is idle.
    #[arg(long, help_heading = FAULTS, hide_short_help = true)]
    pub(crate) no_timers: bool,
    /// Stop when stdin closes, so that the node does not outlive its parent process
    #[arg(long, hide = true)]
    pub(crate) stop_with_stdin: bool,
    /// Exit with 0 once this node is removed, as etcd does
    #[arg(long, hide = true)]
    pub(crate) stop_when_removed: bool,
    #[command(flatten)]
    pub(crate) etcd: EtcdArgs,
}

impl Serve {
    /// The addresses in `--peers`. Repetitions are kept for the library to reject, because one may
    /// be a typo for a missing node.
    pub(crate) fn peers(&self) -> Option<Vec<&Address>> {
        Some(self.peers.as_ref()?.iter().flat_map(|peers| &peers.0).collect())
    }

    /// Whether the HTTP server may listen on a non-loopback address.
    pub(crate) const fn allows_public_metrics(&self) -> bool {
        self.metrics_insecure || self.insecure
    }
}

/// The addresses between two commas of `--peers`.
#[derive(Clone, Debug)]
struct Peers(Vec<Address>);

fn parse_peers(text: &str) -> Result<Peers, AddressError> {
    let lists: Result<Vec<_>, _> = text.split_whitespace().map(Address::list).collect();
    Ok(Peers(lists?.concat()))
}

/// Parses a number of milliseconds, or a duration with a unit.
fn parse_millis(text: &str) -> Result<u64, String> {
    // `duration::parse` would read `1.5` as seconds, so require a unit. A duration below one
    // millisecond would become 0, which can mean "disabled".
    let with_unit = || {
        let duration =
            duration::parse(text).ok().filter(|_| text.ends_with(char::is_alphabetic))?;
        u64::try_from(duration.as_millis()).ok().filter(|millis| *millis > 0)
    };
    text.parse().ok().or_else(with_unit).ok_or_else(|| {
        format!(
            "`{}` is neither a whole number of milliseconds nor a duration such as 500ms or 2s",
            text.escape_debug()
        )
    })
}

/// What a node does when its log has lost entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum OnLostData {
    /// Fetch the entries from other members, and do not vote until the log is repaired
    Repair,
    /// Exit with code 5 and leave the data unchanged; with an empty directory, do not replace the
    /// member of the same name
    Refuse,
}

impl From<OnLostData> for skiff::OnLostData {
    fn from(policy: OnLostData) -> Self {
        match policy {
            OnLostData::Repair => Self::Mend,
            OnLostData::Refuse => Self::Refuse,
        }
    }
}

/// How new nodes join.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Admission {
    /// A node joins by itself if a member's --peers names it, or if it replaces the member at its
    /// address
    Listed,
    /// Any node that names a member in --peers joins by itself, even by mistake
    Open,
    /// Only through `skiff member add` or `skiff member replace`
    Invitation,
}

impl From<Admission> for skiff::Admission {
    fn from(admission: Admission) -> Self {
        match admission {
            Admission::Listed => Self::Listed,
            Admission::Open => Self::Open,
            Admission::Invitation => Self::Invitation,
        }
    }
}

/// The engines are interchangeable: commands, responses, digests and snapshots are identical.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Engine {
    /// In memory; a restart loads the newest snapshot and replays the log after it
    Memory,
    /// In a database in the data directory; a restart replays only the log since the last
    /// checkpoint
    Redb,
}
