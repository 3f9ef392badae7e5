//! One node of the virtual cluster: its core, disk and state machine.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use skiff_core::{
    Config, Entry, Event, Fatal, Index, LoadId, NodeId, Payload, Position, Raft, Reject, Token,
    Write,
};

use super::store::Store;

/// An entry range that the core asked for.
#[derive(Clone, Copy, Debug)]
pub struct Wanted {
    pub load: LoadId,
    pub from: Index,
    pub to: Index,
    pub bytes_max: usize,
}

/// One node: its core, its durable state, its pending write and its applied entries.
#[derive(Debug, Default)]
pub struct Member {
    pub config: Option<Config>,
    pub raft: Option<Raft>,
    pub store: Store,
    /// Whether writes wait for [`Cluster::persist`](super::Cluster::persist).
    pub slow_disk: bool,
    pub pending: Option<Write>,
    /// Whether batches wait for [`Cluster::finish_apply`](super::Cluster::finish_apply).
    pub slow_machine: bool,
    /// The last index of each batch that the state machine has not finished.
    pub applying: VecDeque<Index>,
    /// Whether loads wait in `wanted` for the test to answer them.
    pub slow_loads: bool,
    pub wanted: VecDeque<Wanted>,
    /// Whether the state machine's data survives a crash.
    pub durable_machine: bool,
    pub applied: Vec<Entry>,
    pub answered: BTreeMap<Token, Result<Index, Reject>>,
    pub reads: BTreeMap<Token, Index>,
    /// The admin requests that the node has completed.
    pub done: BTreeSet<Token>,
    pub events: Vec<Event>,
    pub stopped: Option<Fatal>,
    /// Whether a snapshot restore waits for the test to finish it.
    pub slow_restores: bool,
    pub restoring: VecDeque<Position>,
}

impl Member {
    pub fn new(config: Config) -> Self {
        Self { config: Some(config), ..Self::default() }
    }

    pub fn config(&self) -> &Config {
        self.config.as_ref().unwrap()
    }

    pub fn id(&self) -> NodeId {
        self.config().id
    }

    /// Returns the state machine's applied index at a restart.
    pub fn recovered_applied(&self) -> Index {
        let kept = self.store.snapshot.as_ref().map_or(self.store.base, |(at, ..)| *at).index;
        self.applied.last().map_or(kept, |entry| entry.index.max(kept))
    }

    /// Restores the state machine from a snapshot.
    pub fn restore(&mut self, position: Position) {
        let (at, _, applied) = self.store.snapshot.clone().expect("there is a snapshot");
        assert_eq!(at, position, "the newest snapshot is the one to restore");
        self.applied = applied;
    }

    /// The commands applied, in order.
    pub fn commands(&self) -> Vec<bytes::Bytes> {
        let command = |entry: &Entry| match &entry.payload {
            Payload::Command(bytes) => Some(bytes.clone()),
            _ => None,
        };
        self.applied.iter().filter_map(command).collect()
    }
}
