//! Connection options and status queries shared by the client commands.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use clap::{ArgMatches, Args, Command, FromArgMatches, error::ErrorKind, parser::ValueSource};
use skiff::{Address, Client, ReadError, Status, Tls, transport::ConnectionError};
use skiff_kv::Kv;
use tokio::task::JoinSet;

use crate::{
    error::Failure,
    output::{self, escaped, quoted},
    parse::duration,
    peer_files::PeerFileArgs,
};

const DEFAULT_CLUSTER: &str = "skiff";

#[derive(Args)]
struct NodesArgs {
    /// Comma-separated node addresses.
    ///
    /// A subset of the cluster, or a TCP load balancer, is enough. For groups, list the hosts
    /// themselves.
    #[arg(long, env = "SKIFF_NODES", default_value = "127.0.0.1:7001", value_name = "ADDRESSES")]
    nodes: Vec<String>,
    /// Cluster name; with --tls, the certificate's [default: skiff]
    #[arg(long, env = "SKIFF_CLUSTER", value_name = "NAME")]
    cluster: Option<String>,
    /// Directory with the client's ca.crt, tls.crt and tls.key, such as certs/admin
    #[arg(long, env = "SKIFF_TLS", value_name = "DIR")]
    tls: Option<std::ffi::OsString>,
    /// The file of `skiff serve` on this host, which supplies the node's address, cluster and
    /// certificate.
    ///
    /// The file replaces the environment, and flags override the file. The address is the file's
    /// `listen`, in which a wildcard host becomes loopback.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The Raft group, if the nodes are hosts of groups
    #[arg(long, value_parser = crate::parse::group, value_name = "NUMBER")]
    group: Option<u64>,
    /// Request timeout, as in 500ms, 3s or 1m30s
    #[arg(long, default_value = "3s", value_parser = duration::parse, value_name = "DURATION")]
    timeout: Duration,
    #[command(flatten)]
    peer_files: PeerFileArgs,
}

/// The cluster to contact, and the request timeout.
#[derive(Clone, Debug)]
pub(crate) struct Nodes {
    /// At least one valid address.
    pub(crate) nodes: Vec<String>,
    /// The cluster's name, if one was given.
    cluster: Option<String>,
    pub(crate) tls: Option<PathBuf>,
    /// Never set together with `tls`.
    pub(crate) peer_files: PeerFileArgs,
    pub(crate) group: Option<u64>,
    pub(crate) timeout: Duration,
    /// Whether `timeout` is the user's, and not the default.
    pub(crate) has_timeout: bool,
    /// The file that supplied the defaults, if a printed command can read it again.
    config: Option<ConfigOption>,
}

#[derive(Clone, Debug)]
struct ConfigOption {
    path: PathBuf,
    /// Whether a flag overrides the file's cluster or certificate.
    is_overridden: bool,
}

impl Args for Nodes {
    fn augment_args(command: Command) -> Command {
        PeerFileArgs::with_variables(NodesArgs::augment_args(command))
    }

    fn augment_args_for_update(command: Command) -> Command {
        PeerFileArgs::with_variables(NodesArgs::augment_args_for_update(command))
    }
}

impl FromArgMatches for Nodes {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let NodesArgs { nodes, cluster, mut tls, config, group, timeout, mut peer_files } =
            NodesArgs::from_arg_matches(matches)?;
        let invalid = |reason: String| clap::Error::raw(ErrorKind::ValueValidation, reason + "\n");
        let nodes = Address::list(&nodes.join(","))
            .map_err(|error| invalid(format!("--nodes (or SKIFF_NODES): {error}")))?;
        if nodes.is_empty() {
            return Err(invalid(
                "--nodes (or SKIFF_NODES) is empty; expected HOST:PORT".to_owned(),
            ));
        }
        let is_flag = |id| matches.value_source(id) == Some(ValueSource::CommandLine);
        let has_peer_flag = PeerFileArgs::KEYS.into_iter().any(is_flag);
        let is_overridden = is_flag("cluster") || is_flag("tls") || has_peer_flag;
        peer_files.resolve(&mut tls, matches)?;
        // A pipe, or a name for an open descriptor, is of no use to another command.
        let config = config.filter(|path| path.is_file() && !path.starts_with("/dev"));
        Ok(Self {
            config: config.map(|path| ConfigOption { path, is_overridden }),
            nodes: nodes.into_iter().map(Into::into).collect(),
            // An empty variable, as a template leaves it, counts as unset.
            cluster: cluster.filter(|name| !name.is_empty()),
            tls: tls.map(Into::into),
            peer_files,
            group,
            timeout,
            has_timeout: is_flag("timeout"),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|new| *self = new)
    }
}

impl Nodes {
    pub(crate) fn client(&self) -> Result<Client<Kv>, Failure> {
        let addresses = self.nodes.iter().cloned();
        let cluster = self.cluster.as_deref().unwrap_or(DEFAULT_CLUSTER);
        let client = match &self.tls {
            Some(dir) => Client::with_tls(self.credentials(dir)?, addresses),
            None if self.peer_files.is_set() => {
                Client::with_tls(self.peer_files.client_tls(cluster)?, addresses)
            }
            None => Client::new(cluster, addresses),
        };
        let client = client.map_err(Failure::start)?.with_timeout(self.timeout);
        Ok(self.group.map(|group| client.group(group)).unwrap_or(client))
    }

    /// Loads the client's certificate, and refuses one that contradicts `--cluster`.
    fn credentials(&self, dir: &std::path::Path) -> Result<Tls, Failure> {
        let tls = Tls::from_dir(dir).map_err(Failure::usage)?;
        match self.cluster.as_ref().filter(|name| **name != tls.identity().cluster) {
            None => Ok(tls),
            Some(name) => Err(Failure::usage(format!(
                "the certificate {} is not for cluster {name:?}; omit --cluster and SKIFF_CLUSTER, \
                 or use a certificate of that cluster",
                tls.identity()
            ))),
        }
    }

    /// The error message for when no node responds within the timeout.
    pub(crate) fn unreachable_message(&self, client: &Client<Kv>) -> String {
        let cluster = match (&self.tls, &self.cluster) {
            (Some(_), _) => "the certificate's cluster".to_owned(),
            (None, name) => format!("cluster `{}`", name.as_deref().unwrap_or(DEFAULT_CLUSTER)),
        };
        let addresses = self.addresses();
        let timeout = self.timeout;
        let group = self.group.map(|group| format!(" of group {group}")).unwrap_or_default();
        format!(
            "no response from {addresses} within {timeout:?}; are the nodes{group} running, and \
             in {cluster}? Use their peer ports, not their etcd or metrics ports"
        ) + &causes(client)
    }

    /// The addresses in the form that `--nodes` accepts.
    pub(crate) fn addresses(&self) -> String {
        self.nodes.join(",")
    }

    /// The path that `--config` named, quoted for a shell.
    pub(crate) fn config_file(&self) -> Option<String> {
        self.config.as_ref().map(|config| quoted(&config.path))
    }

    /// The options that make a printed command reach the same cluster, quoted for a shell.
    pub(crate) fn flags(&self) -> String {
        let group = self.group.map(|group| format!(" --group {group}")).unwrap_or_default();
        format!("--nodes {}{}{group}", quoted(self.addresses()), self.access_flags())
    }

    /// The part of [`flags`](Self::flags) that selects the cluster and the certificate. Each flag
    /// has a space before it.
    pub(crate) fn access_flags(&self) -> String {
        let cluster = self.cluster.as_ref().map(|name| format!(" --cluster {}", quoted(name)));
        let tls = self.tls.as_ref().map(|dir| format!(" --tls {}", quoted(dir)));
        let Some(ConfigOption { path, is_overridden }) = &self.config else {
            // The certificate of `--tls` already names its cluster.
            return tls.or(cluster).unwrap_or_default() + &self.peer_files.flags();
        };
        // Without the file, the shell's `SKIFF_TLS` and `SKIFF_CLUSTER` would apply again.
        let mut flags = format!(" --config {}", quoted(path));
        if *is_overridden {
            flags += &cluster.unwrap_or_default();
            flags += &tls.unwrap_or_default();
            flags += &self.peer_files.flags();
        }
        flags
    }
}

/// One line for each node that the client could not connect to, to follow a timeout's message.
pub(crate) fn causes(client: &Client<Kv>) -> String {
    let errors = client.connection_errors().into_iter();
    let lines =
        errors.map(|error| format!("cannot connect to {}: {}", error.address, error.reason));
    lines.flat_map(|line| ["\n  ".to_owned(), escaped(&line)]).collect()
}

/// Describes a failed connection of the node or host `id`.
pub(crate) fn connection_error(id: &str, error: &ConnectionError) -> String {
    let action = if error.incoming { "refused a connection from" } else { "cannot connect to" };
    format!("`{id}` {action} {}: {}", error.address, error.reason)
}

/// A node's address and the result of asking for its status.
pub(crate) type StatusReply = (String, Result<Status, ReadError>);

/// Fails if the responding members belong to different instances, or if `is_fatal` holds for one
/// that has met another instance. Otherwise warns of such contacts.
pub(crate) fn check_instances(
    replies: &[StatusReply],
    is_fatal: impl Fn(&Status) -> bool,
) -> Result<(), Failure> {
    let statuses = replies.iter().filter_map(|(at, reply)| Some((at, reply.as_ref().ok()?)));
    let mut conflicts = Vec::new();
    let mut fails = false;
    for (address, status) in statuses.clone() {
        fails |= is_fatal(status);
        conflicts.extend(status.conflicts.iter().map(|one| format!("{address}: {}", escaped(one))));
    }
    let instances = instances(statuses);
    if instances.len() > 1 {
        conflicts.splice(..0, instances);
    } else if !fails {
        conflicts.iter().for_each(|conflict| output::note(format_args!("warning: {conflict}")));
        return Ok(());
    }
    Err(Failure::failed(format!(
        "two instances of the cluster are running, with separate data:\n  \
         {}\nStop the nodes of the wrong one and keep their data directories, which may hold the \
         only copy of some writes",
        conflicts.join("\n  ")
    )))
}

/// Describes each instance among these statuses, with the addresses of its nodes.
pub(crate) fn instances<'a>(nodes: impl Iterator<Item = (&'a String, &'a Status)>) -> Vec<String> {
    let mut instances = BTreeMap::<&str, Vec<&str>>::new();
    for (address, status) in nodes {
        // A node that lost its identity reports instance zero.
        if let Some(instance) = status.instance.as_deref().filter(|id| id.contains(|c| c != '0')) {
            instances.entry(instance).or_default().push(address);
        }
    }
    instances.iter().map(|(id, at)| format!("instance {id:.8} at {}", at.join(", "))).collect()
}

/// Whether the node has met another instance, and has no leader or may be in the wrong one.
pub(crate) fn is_contested(status: &Status) -> bool {
    !status.conflicts.is_empty() && !status.is_ready()
}

/// Queries all nodes concurrently, so that unreachable nodes cost one timeout in total.
pub(crate) async fn query_statuses(client: &Client<Kv>, nodes: &[String]) -> Vec<StatusReply> {
    let mut requests = JoinSet::new();
    for (position, address) in nodes.iter().cloned().enumerate() {
        let client = client.clone();
        requests.spawn(async move {
            let reply = client.status(&address).await;
            (position, (address, reply))
        });
    }
    let mut replies = requests.join_all().await;
    // The tasks finish in any order, but callers rely on the order of `nodes`.
    replies.sort_by_key(|(position, _)| *position);
    replies.into_iter().map(|(_, reply)| reply).collect()
}
