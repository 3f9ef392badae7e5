//! openraft's types and settings, for the memory suite and for the hosts of groups.

use std::fmt;

use bytes::Bytes;
use openraft::{
    Config, EmptyNode, OptionalSend, RaftTypeConfig, SnapshotPolicy, impls, vote::RaftLeaderId,
};
use serde::{Deserialize, Serialize};

use super::machine::Machine;
use crate::payload;

/// Entries between snapshots, and entries kept after one.
const LOG_ENTRIES: u64 = 20_000;

/// Differs from `declare_raft_types!` in its lighter responder, node and leader ID.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Types;

impl RaftTypeConfig for Types {
    type D = Command;
    type R = u64;
    type NodeId = u64;
    type Node = EmptyNode;
    type Term = u64;
    type LeaderId = impls::leader_id_std::LeaderId<u64, u64>;
    type Vote = impls::Vote<Self::LeaderId>;
    type Payload = impls::EntryPayload<Command, u64, EmptyNode>;
    type Entry = impls::Entry<<Self::LeaderId as RaftLeaderId>::Committed, Self::Payload>;
    type Responder<T: OptionalSend + 'static> = impls::OneshotResponder<Self, T>;
    type Batch<T: OptionalSend + 'static> = impls::InlineBatch<T>;
    type AsyncRuntime = impls::TokioRuntime;
    type ErrorSource = impls::BoxedErrorSource;
}

pub(super) type Raft = openraft::Raft<Types, Machine>;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Command(pub(super) Bytes);

impl Command {
    pub(super) fn checksum(&self) -> u64 {
        payload::checksum(&self.0)
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The default settings, except for the length of the log.
pub(super) fn base_config() -> Config {
    Config {
        snapshot_policy: SnapshotPolicy::LogsSinceLast(LOG_ENTRIES),
        max_in_snapshot_log_to_keep: LOG_ENTRIES,
        replication_lag_threshold: 4 * LOG_ENTRIES,
        ..Config::default()
    }
}
