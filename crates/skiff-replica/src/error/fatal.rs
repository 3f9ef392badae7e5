//! Why a replica does not start, and why it stops although nobody asked it to.

use skiff_core::{self as core, Index, Position};
use skiff_storage::{Hole, InstanceId};
use thiserror::Error;

use super::storage::NotMended;

/// Why a replica cannot start from what it found.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum StartError {
    /// The core cannot start.
    #[error("{0}")]
    Core(#[from] core::StartError),
    /// A member without the state its cluster began with, or a later one.
    #[error("the store of member `{name}` has no snapshot: its data was lost; put it back")]
    NoSnapshot {
        /// The member.
        name: String,
    },
    /// The snapshot and the log do not fit together.
    #[error(
        "the log begins after {log}, but the newest snapshot is of {snapshot}: data was lost; put it back"
    )]
    Gap {
        /// Where the log begins.
        log: Position,
        /// What the snapshot covers.
        snapshot: Position,
    },
    /// Damage has taken entries from the log, and there is no other voter who could have them.
    #[error(
        "entries {} to {} are lost: {} is damaged at byte {} ({}), and this node is the only voter of its cluster; put the file back from a copy, or, if others have joined since, start it with one of them as a peer; otherwise `skiff recover` keeps the entries before the corruption",
        hole.first, hole.last.index, hole.path.display(), hole.offset, hole.reason
    )]
    Lost {
        /// What is lost.
        hole: Hole,
    },
    /// More of a member's data is lost than can be mended, and nobody is known who could do without it.
    #[error(
        "{reason}. If other members have all that this node had, name them as its peers: it then sets what is here aside and begins anew. Otherwise `skiff recover` keeps the data that is still readable"
    )]
    Damaged {
        /// What is lost, in words.
        reason: String,
    },
    /// A node that was removed from its cluster stays out.
    #[error(
        "`{name}` was removed from its cluster, and stays out of it; to belong to it again, start it with `--rejoin`, which sets its directory aside, and without bootstrap"
    )]
    Removed {
        /// The node.
        name: String,
    },
    /// What a node's machine held was found to differ from what a majority held.
    #[error(
        "the state machine of `{name}` was found to hold something else than those of the others, and is not used any more; start the node with `--rejoin`, which sets its directory aside: it gets the state of the others and takes its own place"
    )]
    Differs {
        /// The node.
        name: String,
    },
    /// The machine belongs to another instance of the cluster than the store.
    #[error(
        "the state machine belongs to instance {machine} of the cluster, its store to {store}: use the machine and the directory that belong together"
    )]
    OtherInstance {
        /// The machine's.
        machine: InstanceId,
        /// The store's.
        store: InstanceId,
    },
    /// What the machine has applied last is something else in the log.
    #[error(
        "the state machine has applied {machine}, but the log has {log} there: put back the log and the machine that belong together"
    )]
    OtherLog {
        /// What the machine has applied.
        machine: Position,
        /// What the log holds.
        log: Position,
    },
    /// What the machine has kept for Skiff cannot be read.
    #[error("what the state machine has kept of its place in the log cannot be read: {reason}")]
    Mark {
        /// Why.
        reason: String,
    },
    /// The machine's data was written by a newer version of it.
    #[error(
        "the data of the state machine has version {data}, and the machine of this program knows up to {knows}: upgrade this node; its data is left as it is"
    )]
    NewerMachine {
        /// The version of the machine that wrote it.
        data: u32,
        /// The version of the machine that was opened.
        knows: u32,
    },
    /// The machine holds data, the directory is new.
    #[error(
        "the state machine holds data of instance {machine}, but the node's directory is new: use the directory that belongs to it, or adopt its state"
    )]
    NotEmpty {
        /// The machine's.
        machine: InstanceId,
    },
    /// The cluster uses what this version does not know.
    #[error(
        "its cluster uses feature level {needs}, and this version of skiff knows up to {knows}: upgrade this node"
    )]
    TooOld {
        /// The highest level that this node knows.
        knows: u32,
        /// The level that is in use.
        needs: u32,
    },
    /// The snapshot cannot be read by this machine.
    #[error("the snapshot cannot be used: {reason}")]
    Format {
        /// Why, with what was found and what is known.
        reason: String,
    },
}

/// Why a replica stops although nobody asked it to.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ReplicaError {
    /// The core must not go on.
    #[error("{0}")]
    Core(core::Fatal),
    /// The core cannot start.
    #[error("{0}")]
    Start(#[from] StartError),
    /// The store failed.
    #[error(
        "the store failed, nothing more can be made durable: {reason}; see to the disk, then start the node again"
    )]
    Store {
        /// What it said.
        reason: String,
        /// Whether it found that data is damaged or lost.
        damaged: bool,
    },
    /// Entries that were durable could not be read back, twice in succession.
    #[error(
        "entries from {from} on are durable and cannot be read back: see to the disk, then start the node again; if they are damaged, it gets them back from the other members"
    )]
    Unreadable {
        /// The first entry that was wanted.
        from: Index,
    },
    /// Another member has seen more of this node's data than there is now.
    #[error(
        "this node's data is an old copy, as {peer} says: {reason}. Put back the newest copy, or start the node again: it then begins anew, once the others have agreed to do without what it had"
    )]
    OldCopy {
        /// Who says so.
        peer: String,
        /// How that is known.
        reason: String,
    },
    /// The machine failed.
    #[error(
        "the state machine failed at index {index}: {reason}; fix the cause and restart the node to reapply the entry. If this entry stops every node, see `--skip` in `skiff recover --help`"
    )]
    Machine {
        /// The entry.
        index: Index,
        /// What it said.
        reason: String,
    },
    /// The machine could not give or take its state.
    #[error("the state machine cannot {action} its state: {reason}")]
    MachineState {
        /// "give", "take", "keep" or "read".
        action: &'static str,
        /// What it said.
        reason: String,
    },
    /// The machine holds something else than those of a majority of the voters.
    #[error(
        "the state machine holds something else after entry {index} than those of a majority of the voters; {}; whatever changed it is not in the log. Start the node with `--rejoin`, which sets its directory aside: it gets the state of the others and takes its own place",
        match agreed {
            Some(agreed) => format!("after entry {agreed} they still held the same"),
            None => "they were not compared before, since this node was started".to_owned(),
        }
    )]
    Differs {
        /// The last entry after which they held the same, if they were compared since the start.
        agreed: Option<Index>,
        /// The entry after which they do not.
        index: Index,
    },
    /// This node founded a cluster of its own while the one it belongs to still exists.
    #[error(
        "node `{name}` bootstrapped instance {ours} of the cluster by itself, but {peer} of instance {theirs} already lists its name or address as a member. Keep this data directory: it holds the only copy of any writes that this node accepted. To return to instance {theirs}, start the node without bootstrap, on its original directory or on a new one"
    )]
    SecondInstance {
        /// This node's name.
        name: String,
        /// This node's instance.
        ours: InstanceId,
        /// The other.
        theirs: InstanceId,
        /// Who showed it.
        peer: String,
    },
}

impl From<NotMended> for ReplicaError {
    fn from(error: NotMended) -> Self {
        Self::Store { reason: error.reason, damaged: error.damaged }
    }
}
