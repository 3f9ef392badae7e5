//! The state machines of the server: the key-value store with its two engines, and the etcd store.

use std::{path::Path, time::Duration};

use skiff::{Builder, Node};
use skiff_kv::Kv;
use skiff_redb::RedbKv;

use crate::{machine::database_file, platform};

/// etcd's default, which its clients' own timeouts assume.
const ETCD_REQUEST_TIMEOUT: Duration = Duration::from_secs(7);
/// Only peers and operators use `--listen`, so most open files are left for the etcd port.
const ETCD_PEER_CONNECTIONS_MAX: usize = 256;
/// Clients may take three quarters of the connections, so this leaves eight for members.
const ETCD_PEER_CONNECTIONS_MIN: usize = 32;

pub(crate) fn memory() -> Builder<Kv> {
    Node::builder().state_machine(Kv::new()).answer_queries()
}

pub(crate) fn etcd(store: skiff_etcd::Store) -> Builder<skiff_etcd::Store> {
    let builder = Node::builder().state_machine(store);
    builder
        // The node is not isolated, so a slow command would otherwise delay its heartbeats.
        .offload_encoded(skiff_etcd::Store::is_slow_encoded)
        .max_command_bytes(skiff_etcd::Config::MAX_COMMAND_BYTES)
        // An etcd client may send a write to any member.
        .forward_commands(true)
        .max_connections(etcd_peer_connections())
        .command_timeout(ETCD_REQUEST_TIMEOUT)
}

/// A connection takes up to three sockets, so this gives `--listen` a quarter of the open files.
fn etcd_peer_connections() -> usize {
    let files = platform::open_files().and_then(|(_, limit)| usize::try_from(limit).ok());
    let files = files.unwrap_or(usize::MAX);
    (files / 12).clamp(ETCD_PEER_CONNECTIONS_MIN, ETCD_PEER_CONNECTIONS_MAX)
}

/// A builder for a node with a database in `dir` and a cache of `cache` bytes.
pub(crate) fn redb(dir: &Path, cache: usize) -> Builder<RedbKv> {
    let file = database_file(dir);
    Node::builder()
        .state_machine_with(move || RedbKv::open_with_cache(file, cache))
        .answer_queries()
}
