//! The state machines of the server: the key-value store with its two engines, and the etcd store.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use skiff::{Builder, Node, recover::RecoverError};
use skiff_kv::Kv;
use skiff_redb::RedbKv;

use crate::machine::newest_snapshot;

/// The database file. It is inside the data directory, so the two are quarantined together.
const FILE: &str = "machine-kv.redb";
/// etcd's default, which its clients' own timeouts assume.
const ETCD_REQUEST_TIMEOUT: Duration = Duration::from_secs(7);
/// Only peers and operators use `--listen`, so most open files are left for the etcd port.
const ETCD_PEER_CONNECTIONS: usize = 256;

/// The path of the database in the data directory `dir`.
pub(crate) fn file(dir: &Path) -> PathBuf {
    dir.join(FILE)
}

/// Opens the database of a stopped node, if no snapshot in `dir` has a copy of its data.
pub(crate) fn only_copy(dir: &Path) -> Result<Option<RedbKv>, RecoverError> {
    let is_needed = file(dir).exists() && newest_snapshot(dir).is_some_and(|meta| meta.is_stub());
    let opened = is_needed.then(|| RedbKv::open(file(dir))).transpose();
    opened.map_err(|error| RecoverError::UnusableMachine(error.reason))
}

pub(crate) fn memory() -> Builder<Kv> {
    Node::builder().state_machine(Kv::new()).answer_queries()
}

pub(crate) fn etcd() -> Builder<skiff_etcd::Store> {
    let builder = Node::builder().state_machine(skiff_etcd::Store::new());
    builder
        .offload(skiff_etcd::Store::is_slow)
        .forward_commands(true)
        .max_connections(ETCD_PEER_CONNECTIONS)
        .command_timeout(ETCD_REQUEST_TIMEOUT)
}

/// A builder for a node with a database in `dir` and a cache of `cache` bytes.
pub(crate) fn redb(dir: &Path, cache: usize) -> Builder<RedbKv> {
    let file = file(dir);
    Node::builder()
        .state_machine_with(move || RedbKv::open_with_cache(file, cache))
        .answer_queries()
}
