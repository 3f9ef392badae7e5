//! How a driver and a replica exchange findings about corrupt data.
//! `snapshot/rescue.rs` explains what the replica does with them.

use skiff_core::{Index, Position};
use skiff_storage::SnapshotMeta;

/// A finding about the node's stored data. A driver may report the same one repeatedly.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DataFault {
    /// This log entry cannot be read, and neither may earlier ones.
    Log {
        /// The index of that entry.
        through: Index,
    },
    /// This snapshot is missing or corrupt.
    Snapshot {
        /// The last entry that the snapshot covers.
        position: Position,
        /// The store's error message.
        reason: String,
    },
    /// A restart would not find the files that the state machine has open.
    MachineDisplaced {
        /// The state machine's error message.
        reason: String,
    },
    /// The state machine's files are in place again.
    MachineInPlace,
}

/// What a restart would cost now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RescueStatus<'a> {
    /// The latest finding, until the state is saved. A restart may lose data meanwhile.
    pub unsaved: Option<&'a str>,
    /// Why a restart would have to rebuild the state machine's files.
    pub displaced: Option<&'a str>,
}

/// What a stopped member leaves to its driver, which checks the stored data for the last time.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FinalState {
    /// Describes a full snapshot of the state machine after its last job, if one can be taken.
    pub meta: Option<SnapshotMeta>,
    /// The newest stored snapshot.
    pub newest: Position,
    /// Whether that is a stub, so that the state machine's files are the only copy of the state.
    pub is_stub: bool,
    /// A finding that no snapshot has followed.
    pub unsaved: Option<String>,
    /// Whether the replica knew that the state machine's files were displaced.
    pub was_displaced: bool,
    /// The position to [record](skiff_storage::LogStore::set_stopped_at) after a graceful stop.
    pub stopped_at: Option<Position>,
}
