//! The storage engines of the key-value store.

use std::path::{Path, PathBuf};

use clap::ValueEnum;
use skiff::{Builder, Node, Queries, Snapshots};
use skiff_kv::{Answer, Command, Kv, Query, Response};
use skiff_redb::RedbKv;

/// The database file. It is inside the data directory, so the two are quarantined together.
const FILE: &str = "machine-kv.redb";

/// The engines are interchangeable: commands, responses, digests and snapshots are identical.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Engine {
    /// In memory; a restart loads the newest snapshot and replays the log after it
    Memory,
    /// In a database in the data directory; a restart replays only the log since the last
    /// checkpoint
    Redb,
}

/// A key-value state machine, with either engine.
pub(crate) trait Store:
    Snapshots<Command = Command, Response = Response> + Queries<Query = Query, Answer = Answer>
{
}

impl<M> Store for M where
    M: Snapshots<Command = Command, Response = Response> + Queries<Query = Query, Answer = Answer>
{
}

/// The path of the database in the data directory `dir`.
pub(crate) fn file(dir: &Path) -> PathBuf {
    dir.join(FILE)
}

pub(crate) fn memory() -> Builder<Kv> {
    Node::builder().state_machine(Kv::new())
}

/// A builder for a node with a database in `dir` and a cache of `cache` bytes.
pub(crate) fn redb(dir: &Path, cache: usize) -> Builder<RedbKv> {
    let file = file(dir);
    Node::builder().state_machine_with(move || RedbKv::open_with_cache(file, cache))
}
