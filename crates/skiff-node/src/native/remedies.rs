//! Describes the library's errors with remedies for JavaScript. The library's own messages name
//! command-line flags and Rust methods. An error without such a remedy keeps its message.

use skiff::{
    NodeError, OptionsError, ReplicaError, StartError,
    internal::ReplicaStartError,
    storage::{LockHolder, StoreError},
    tls::TlsError,
    transport::{ConnectionError, TransportError},
};
use tokio::net::lookup_host;

/// The options that decide whether a node may listen on an address.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Exposure {
    /// Whether `tls` or `insecure` is set.
    pub(crate) may_be_public: bool,
    /// Whether `advertise` is set.
    pub(crate) is_advertised: bool,
}

pub(crate) fn options(error: &OptionsError, is_insecure: bool) -> String {
    match error {
        OptionsError::TimeoutRange { .. } => {
            format!(
                "{error}: raise options.maxElectionTimeout, or lower options.minElectionTimeout"
            )
        }
        OptionsError::HeartbeatTooSlow { .. } => {
            format!("{error}: raise options.minElectionTimeout, or lower options.heartbeatInterval")
        }
        OptionsError::CommandTooLarge { wanted, limit } => format!(
            "options.maxCommandBytes ({wanted}) exceeds the transport's limit: set it to at most \
             {limit}"
        ),
        OptionsError::ListenWithoutStorage => {
            "options.dataDir is not set, so this node would lose its acknowledged commands at a \
             restart: set dataDir, or inMemory: true if the data is disposable"
                .to_owned()
        }
        OptionsError::Both("in_memory", "data_dir") => {
            "options.inMemory and options.dataDir cannot both be set: remove inMemory to keep the \
             data"
                .to_owned()
        }
        OptionsError::Both("bootstrap", "forbid_bootstrap") => {
            "options.bootstrap and options.forbidBootstrap cannot both be set: remove bootstrap \
             once the cluster exists"
                .to_owned()
        }
        // `lib/tls.js` has ruled out the other mismatches: of the role, the name and the cluster.
        OptionsError::Tls(TlsError::Mismatch { .. }) if is_insecure => {
            "options.insecure is set although options.tls requires TLS: remove insecure".to_owned()
        }
        _ => error.to_string(),
    }
}

pub(crate) async fn start(error: &StartError, exposure: Exposure) -> String {
    match error {
        StartError::Store(error) => store(error),
        StartError::Replica(error) => replica_start(error),
        StartError::Transport(TransportError::Listen { address, .. }) => {
            match refused_address(address, exposure).await {
                Some(reason) => format!("cannot listen on {address}: {reason}"),
                None => error.to_string(),
            }
        }
        _ => error.to_string(),
    }
}

pub(crate) fn stop(error: &NodeError) -> String {
    match error {
        NodeError::Fatal(ReplicaError::Start(error)) => replica_start(error),
        NodeError::Fatal(ReplicaError::Machine { index, reason, .. }) => format!(
            "the state machine failed at index {index}: {reason}; fix the cause and restart the \
             node to reapply the entry. If a newer version of the program wrote it, start that \
             version. If this entry stops every node, drop it with \
             Node.recover(dataDir, {{ skip: [{index}] }})"
        ),
        _ => error.to_string(),
    }
}

pub(crate) fn store(error: &StoreError) -> String {
    match error {
        StoreError::Locked { path, holder: LockHolder::ThisProcess } => format!(
            "{} is in use by another node of this process: await node.stop() on that node first, \
             for example before a hot reload, or give each node its own dataDir",
            path.display()
        ),
        _ => error.to_string(),
    }
}

/// Why a client cannot reach a node.
pub(crate) fn connection(error: &ConnectionError, has_tls: bool) -> String {
    let ConnectionError { address, reason, .. } = error;
    if error.tls && !has_tls {
        return format!("{address}: the node requires TLS; give the client the option tls");
    }
    format!("{address}: {reason}")
}

fn replica_start(error: &ReplicaStartError) -> String {
    match error {
        ReplicaStartError::Lost { hole, .. } => format!(
            "entries {} to {} are lost: {} is corrupt at byte {} ({}), and this node is the only \
             voter; restore the file from a copy, or, if other members have joined since, list one \
             of them in options.peers; otherwise Node.recover(dataDir) keeps the entries before \
             the corruption",
            hole.first,
            hole.last.index,
            hole.path.display(),
            hole.offset,
            hole.reason
        ),
        ReplicaStartError::Damaged { reason, .. } => format!(
            "{reason}. If other members have all of this node's data, list them in options.peers: \
             the node then quarantines its files and rejoins as a new node. Otherwise \
             Node.recover(dataDir) keeps the data that is still readable"
        ),
        _ => error.to_string(),
    }
}

/// Why the options forbid a listen address, if they do. The transport reports its cause only as
/// text, so this repeats its two checks, in the same order.
async fn refused_address(address: &str, exposure: Exposure) -> Option<&'static str> {
    for resolved in lookup_host(address).await.ok()? {
        if !resolved.ip().is_loopback() && !exposure.may_be_public {
            return Some(
                "the address is not a loopback address, and connections are neither encrypted nor \
                 authenticated; set the option tls, listen on 127.0.0.1, or accept the risk with \
                 insecure: true",
            );
        }
        if resolved.ip().is_unspecified() && !exposure.is_advertised {
            return Some(
                "peers cannot connect to a wildcard address; listen on a specific address, or set \
                 the option advertise to the address at which they reach this node",
            );
        }
    }
    None
}
