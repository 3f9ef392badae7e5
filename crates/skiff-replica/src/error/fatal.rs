//! Errors that prevent a replica from starting or force it to stop.

use skiff_core::{self as core, Index, Position};
use skiff_storage::{Hole, InstanceId};
use thiserror::Error;

use super::storage::NotMended;

/// Why a replica cannot start from its persistent state.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum StartError {
    /// The Raft core cannot start.
    #[error("{0}")]
    Core(#[from] core::StartError),
    /// A member has no snapshot, not even the cluster's initial one.
    #[error("the store of member `{name}` has no snapshot: its data was lost; put it back")]
    NoSnapshot {
        /// This node's name.
        name: String,
    },
    /// Entries are missing between the latest snapshot and the start of the log.
    #[error(
        "the log begins after {log}, but the newest snapshot is of {snapshot}: data was lost; put it back"
    )]
    Gap {
        /// The position after which the log starts.
        log: Position,
        /// The last entry that the snapshot covers.
        snapshot: Position,
    },
    /// Log entries are corrupt, and there is no other voter to repair them from.
    #[error(
        "entries {} to {} are lost: {} is damaged at byte {} ({}), and this node is the only voter of its cluster; put the file back from a copy, or, if others have joined since, start it with one of them as a peer; otherwise `skiff recover` keeps the entries before the corruption",
        hole.first, hole.last.index, hole.path.display(), hole.offset, hole.reason
    )]
    Lost {
        /// The gap in the log.
        hole: Hole,
    },
    /// A member's data is beyond repair, and it knows no peer to rejoin through.
    #[error(
        "{reason}. If other members have all that this node had, name them as its peers: it then sets what is here aside and begins anew. Otherwise `skiff recover` keeps the data that is still readable"
    )]
    Damaged {
        /// A description of the loss.
        reason: String,
    },
    /// The node was removed from its cluster.
    #[error(
        "`{name}` was removed from its cluster, and stays out of it; to belong to it again, start it with `--rejoin`, which sets its directory aside, and without bootstrap"
    )]
    Removed {
        /// This node's name.
        name: String,
    },
    /// The node's state machine diverged from a majority of the voters in an earlier run.
    #[doc(alias = "diverged")]
    #[error(
        "the state machine of `{name}` was found to hold something else than those of the others, and is not used any more; start the node with `--rejoin`, which sets its directory aside: it gets the state of the others and takes its own place"
    )]
    Differs {
        /// This node's name.
        name: String,
    },
    /// The state machine and the store belong to different instances of the cluster.
    #[error(
        "the state machine belongs to instance {machine} of the cluster, its store to {store}: use the machine and the directory that belong together"
    )]
    OtherInstance {
        /// The state machine's instance ID.
        machine: InstanceId,
        /// The store's instance ID.
        store: InstanceId,
    },
    /// The state machine's last checkpointed entry conflicts with the log.
    #[error(
        "the state machine has applied {machine}, but the log has {log} there: put back the log and the machine that belong together"
    )]
    OtherLog {
        /// The entry according to the state machine.
        machine: Position,
        /// The log's entry at that index.
        log: Position,
    },
    /// The state machine's checkpoint metadata cannot be decoded.
    #[error("what the state machine has kept of its place in the log cannot be read: {reason}")]
    Mark {
        /// The decoding error.
        reason: String,
    },
    /// The data was written by a newer version of the state machine.
    #[error(
        "the data of the state machine has version {data}, and the machine of this program knows up to {knows}: upgrade this node; its data is left as it is"
    )]
    NewerMachine {
        /// The version that wrote the data.
        data: u32,
        /// The version that is running.
        knows: u32,
    },
    /// The state machine has data, but the data directory is new.
    #[error(
        "the state machine holds data of instance {machine}, but the node's directory is new: use the directory that belongs to it, or adopt its state"
    )]
    NotEmpty {
        /// The state machine's instance ID.
        machine: InstanceId,
    },
    /// This release does not support the cluster's feature level.
    #[error(
        "its cluster uses feature level {needs}, and this version of skiff knows up to {knows}: upgrade this node"
    )]
    TooOld {
        /// The highest level that this node supports.
        knows: u32,
        /// The level in use.
        needs: u32,
    },
    /// The snapshot's format is incompatible with the state machine.
    #[error("the snapshot cannot be used: {reason}")]
    Format {
        /// The format found and the format supported.
        reason: String,
    },
}

/// A fatal error that stopped a replica.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ReplicaError {
    /// The Raft core cannot continue safely.
    #[error("{0}")]
    Core(core::Fatal),
    /// The replica cannot start.
    #[error("{0}")]
    Start(#[from] StartError),
    /// The store failed.
    #[error(
        "the store failed, nothing more can be made durable: {reason}; see to the disk, then start the node again"
    )]
    Store {
        /// The store's error message.
        reason: String,
        /// Whether the store found corrupt or missing data.
        damaged: bool,
    },
    /// Reading durable entries failed twice in a row.
    #[error(
        "entries from {from} on are durable and cannot be read back: see to the disk, then start the node again; if they are damaged, it gets them back from the other members"
    )]
    Unreadable {
        /// The first index requested.
        from: Index,
    },
    /// This node's data directory is stale: a member has seen a later state of it.
    #[doc(alias = "stale")]
    #[error(
        "this node's data is an old copy, as {peer} says: {reason}. Put back the newest copy, or start the node again: it then begins anew, once the others have agreed to do without what it had"
    )]
    OldCopy {
        /// The member that reported it.
        peer: String,
        /// The evidence.
        reason: String,
    },
    /// The state machine failed to apply an entry.
    #[error(
        "the state machine failed at index {index}: {reason}; fix the cause and restart the node to reapply the entry. If this entry stops every node, see `--skip` in `skiff recover --help`"
    )]
    Machine {
        /// The entry's index.
        index: Index,
        /// The state machine's error message.
        reason: String,
    },
    /// The state machine failed outside of applying an entry.
    #[error("the state machine cannot {action} its state: {reason}")]
    MachineState {
        /// `"give"` (snapshot), `"take"` (restore), `"keep"` (checkpoint) or `"read"`.
        action: &'static str,
        /// The state machine's error message.
        reason: String,
    },
    /// The state machine diverged from a majority of the voters.
    #[doc(alias = "diverged")]
    #[error(
        "the state machine holds something else after entry {index} than those of a majority of the voters; {}; whatever changed it is not in the log. Start the node with `--rejoin`, which sets its directory aside: it gets the state of the others and takes its own place",
        match agreed {
            Some(agreed) => format!("after entry {agreed} they still held the same"),
            None => "they were not compared before, since this node was started".to_owned(),
        }
    )]
    Differs {
        /// The last index at which the states matched, if they were compared since startup.
        agreed: Option<Index>,
        /// The index at which the states differ.
        index: Index,
    },
    /// This node bootstrapped a new cluster while its original cluster still exists.
    #[error(
        "node `{name}` bootstrapped instance {ours} of the cluster by itself, but {peer} of instance {theirs} already lists its name or address as a member. Keep this data directory: it holds the only copy of any writes that this node accepted. To return to instance {theirs}, start the node without bootstrap, on its original directory or on a new one"
    )]
    SecondInstance {
        /// This node's name.
        name: String,
        /// This node's instance.
        ours: InstanceId,
        /// The original cluster's instance.
        theirs: InstanceId,
        /// The member of the original cluster that was contacted.
        peer: String,
    },
}

impl From<NotMended> for ReplicaError {
    fn from(error: NotMended) -> Self {
        Self::Store { reason: error.reason, damaged: error.damaged }
    }
}
