//! Errors that prevent a replica from starting or force it to stop.

use skiff_core::{self as core, Index, Position};
use skiff_storage::{Gap, InstanceId};
use thiserror::Error;

use crate::types::{MachineError, MachineErrorKind};

use super::storage::NotMended;

/// A clause for the messages about divergence.
pub const USUAL_CAUSES: &str = "the usual causes are an `apply` that depends on the clock, the \
    time zone, random numbers or the order of a hash map; a program that was changed without a \
    higher version; and data of one node in the state, which needs a `digest` that omits it";

/// Why a replica cannot start from its persistent state.
#[derive(Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum StartError {
    /// The Raft core cannot start.
    #[error("{0}")]
    Core(#[from] core::StartError),
    /// A member has no snapshot, not even the cluster's initial one.
    #[error("member `{name}` has no snapshot: data was lost; restore the missing files")]
    NoSnapshot {
        /// This node's name.
        name: String,
    },
    /// Entries are missing between the latest snapshot and the start of the log.
    #[error(
        "the log starts after {log}, but the latest snapshot ends at {snapshot}: data was lost; restore the missing files"
    )]
    Gap {
        /// The position after which the log starts.
        log: Position,
        /// The last entry that the snapshot covers.
        snapshot: Position,
    },
    /// Log entries are corrupt, and there is no other voter to repair them from.
    #[error(
        "entries {} to {} are lost: {} is corrupt at byte {} ({}), and this node is the only voter; restore the file from a copy, or, if other members have joined since, start the node with one of them as a peer; otherwise `skiff recover` keeps the entries before the corruption",
        hole.first, hole.last.index, hole.path.display(), hole.offset, hole.reason
    )]
    Lost {
        /// The gap in the log.
        hole: Gap,
    },
    /// The state machine has lost its data, the store has only a stub in place of a snapshot, and
    /// the node has no other voter or may not repair itself.
    #[error(
        "the state machine's data is missing or older than entry {index}, or was found corrupt, and with snapshots on demand the data directory has no copy of it: put intact files of the state machine back, let the node repair itself from another member, or restore a backup{}",
        match cause {
            Some(cause) => format!(". The state machine reports: {cause}"),
            None => String::new(),
        }
    )]
    #[non_exhaustive]
    StateLost {
        /// The last entry that the stub covers.
        index: Index,
        /// The state machine's own reason and remedy, if it has found its data unusable.
        cause: Option<String>,
    },
    /// A member's data is beyond repair, and it knows no peer to rejoin through.
    #[error(
        "{reason}. If other members have all of this node's data, configure them as its peers: it then quarantines its files and rejoins as a new node. Otherwise `skiff recover` keeps the data that is still readable"
    )]
    Damaged {
        /// A description of the loss.
        reason: String,
    },
    /// The node was removed from its cluster.
    #[error(
        "`{name}` was removed from its cluster; to join again, start it with `--rejoin`, which quarantines its data directory, and without bootstrap"
    )]
    Removed {
        /// This node's name.
        name: String,
    },
    /// The node's state machine diverged from a majority of the voters before a restart.
    #[doc(alias = "diverged")]
    #[error(
        "the state machine of `{name}` diverged from the majority and is disabled; start the node with `--rejoin`, which quarantines its data directory and fetches the state from the other members"
    )]
    Differs {
        /// This node's name.
        name: String,
    },
    /// The state machine and the store belong to different instances of the cluster.
    #[error(
        "the state machine belongs to cluster instance {machine}, but the data directory to {store}: use a state machine and a data directory that belong together"
    )]
    OtherInstance {
        /// The state machine's instance ID.
        machine: InstanceId,
        /// The store's instance ID.
        store: InstanceId,
    },
    /// The state machine's last checkpointed entry conflicts with the log.
    #[error(
        "the state machine has applied entry {machine}, but the log has {log} at that index: restore a log and a state machine that belong together"
    )]
    OtherLog {
        /// The entry according to the state machine.
        machine: Position,
        /// The log's entry at that index.
        log: Position,
    },
    /// The state machine's checkpoint metadata cannot be decoded.
    #[error("cannot read the state machine's checkpoint: {reason}")]
    Mark {
        /// The decoding error.
        reason: String,
    },
    /// The data was written by a newer version of the state machine.
    #[error(
        "the state machine's data has version {data}, but this program supports up to {knows}: upgrade this node; the data is unchanged"
    )]
    NewerMachine {
        /// The version that wrote the data.
        data: u32,
        /// The version that is running.
        knows: u32,
    },
    /// The state machine has data, but the data directory is new.
    #[error(
        "the state machine has data from cluster instance {machine}, but the data directory is new: use the matching directory, or adopt the state into a new cluster"
    )]
    NotEmpty {
        /// The state machine's instance ID.
        machine: InstanceId,
    },
    /// This release does not support the cluster's feature level.
    #[error(
        "the cluster uses feature level {needs}, but this version of skiff supports up to {knows}: upgrade this node"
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
#[derive(Clone, PartialEq, Eq, Error)]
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
        "the store failed and accepts no more writes: {reason}; check the disk, then restart the node"
    )]
    Store {
        /// The store's error message.
        reason: String,
        /// Whether the store found corrupt or missing data.
        damaged: bool,
    },
    /// The node stopped with corrupt or displaced data, and could not store a snapshot of its state.
    #[error(
        "{fault}, and the state could not be saved before the stop ({reason}); keep the data directory as it is, and run `skiff log verify` on it to learn whether this node lacks acknowledged writes"
    )]
    #[non_exhaustive]
    Unsaved {
        /// What is corrupt or displaced.
        fault: String,
        /// Why the snapshot failed.
        reason: String,
    },
    /// Reading durable entries that are not applied yet failed twice in a row.
    #[error(
        "cannot read the log from index {from}, which is not applied yet: check the disk, then restart the node; it repairs corrupt entries from the other members, and refuses to start without any"
    )]
    Unreadable {
        /// The first index requested.
        from: Index,
    },
    /// This node's data directory is stale: a member has seen a later state of it.
    #[doc(alias = "stale")]
    #[error(
        "this node's data directory is stale, according to {peer}: {reason}. Restore the latest copy, or restart the node: it rejoins as a new node once the cluster has committed its replacement"
    )]
    OldCopy {
        /// The member that reported it.
        peer: String,
        /// The evidence.
        reason: String,
    },
    /// The state machine failed to apply an entry.
    #[error(
        "the state machine failed at index {index}: {reason}; fix the cause and restart the node to reapply the entry. If a newer version of the program wrote it, start that version. If this entry stops every node, see `--skip` in `skiff recover --help`"
    )]
    Machine {
        /// The entry's index.
        index: Index,
        /// The state machine's error message.
        reason: String,
        /// The class of that error.
        kind: MachineErrorKind,
    },
    /// The state machine failed outside of applying an entry.
    #[error("the state machine cannot {} its state: {reason}", operation(action))]
    MachineState {
        /// `"give"` (snapshot), `"take"` (restore), `"keep"` (checkpoint) or `"read"`.
        action: &'static str,
        /// The state machine's error message.
        reason: String,
        /// The class of that error.
        kind: MachineErrorKind,
    },
    /// The state machine diverged from a majority of the voters.
    #[doc(alias = "diverged")]
    #[error(
        "the state machine diverged from a majority of the voters at index {index}; {}. Its data is kept, and may have acknowledged writes that the others lack. Find the cause; {causes}. Then start the node with `--rejoin`, which quarantines its data directory and fetches the state from the other members",
        match agreed {
            Some(agreed) => format!("the states last matched at index {agreed}"),
            None => "no earlier match is known".to_owned(),
        },
        causes = USUAL_CAUSES
    )]
    Differs {
        /// The last index at which the states matched, if they were compared since startup.
        agreed: Option<Index>,
        /// The index at which the states differ.
        index: Index,
    },
    /// This node bootstrapped a new cluster while its original cluster still exists.
    #[error(
        "node `{name}` bootstrapped instance {ours} of the cluster by itself, but {peer} of instance {theirs} already lists its name or address as a member. Keep this data directory: it holds the only copy of any writes that this node accepted. To return to instance {theirs}, start the node without bootstrap and with the other members as its peers, on its original directory or on a new one"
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

impl ReplicaError {
    /// Creates a [`MachineState`](Self::MachineState). Internal.
    #[doc(hidden)]
    #[must_use]
    pub fn machine_state(action: &'static str, error: MachineError) -> Self {
        Self::MachineState { action, reason: error.reason, kind: error.kind }
    }

    /// Creates an [`Unsaved`](Self::Unsaved). Internal to Skiff; not a stable API.
    #[doc(hidden)]
    #[must_use]
    pub const fn unsaved(fault: String, reason: String) -> Self {
        Self::Unsaved { fault, reason }
    }
}

/// The standard term for the `action` of [`ReplicaError::MachineState`].
fn operation(action: &str) -> &str {
    match action {
        "give" => "snapshot",
        "take" => "restore",
        "keep" => "checkpoint",
        other => other,
    }
}

impl From<NotMended> for ReplicaError {
    fn from(error: NotMended) -> Self {
        Self::Store { reason: error.reason, damaged: error.damaged }
    }
}

skiff_core::debug_as_display!(StartError, ReplicaError);
