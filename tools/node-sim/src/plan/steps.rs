//! The calls, faults and procedures that a plan consists of.

use serde::{Deserialize, Serialize};

use super::GroupId;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Step {
    pub(crate) at_ms: u64,
    pub(crate) group: GroupId,
    pub(crate) action: Action,
    /// Drops the future of a call after this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cancel_after_us: Option<u64>,
    /// Decides the details, such as keys, sizes and which client calls.
    pub(crate) seed: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Action {
    Node(Who, NodeCall),
    Host(Who, HostCall),
    Client(ClientCall),
    Etcd(crate::etcd::Call),
    Fault(Who, Fault),
    Procedure(Procedure),
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Who {
    /// The latest leader of the step's group.
    Leader,
    /// The server with this index, modulo the number of servers.
    Server(usize),
    /// Every server at the same instant.
    All,
}

/// Declares an enum of calls, and the list of its variants with their relative frequencies.
macro_rules! weighted {
    ($(#[$meta:meta])* $name:ident { $($(#[$doc:meta])* $variant:ident: $weight:literal,)* }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub(crate) enum $name {
            $($(#[$doc])* $variant,)*
        }

        impl $name {
            pub(crate) const WEIGHTS: &[(Self, u32)] = &[$((Self::$variant, $weight),)*];
        }
    };
}

weighted! {
    /// A use of a `Node`, inside its server's process.
    NodeCall {
        Command: 30,
        /// Writes, and reads that write back on a server, by its index.
        ReadOwnWrite: 6,
        /// Submits a burst of commands, and drops some of their futures.
        Submit: 6,
        Session: 8,
        Read: 20,
        /// A command whose `apply` blocks.
        SlowCommand: 1,
        SetTimer: 3,
        /// Reads the feed from the stored cursor, and advances the hold, as an outbox does.
        Consume: 8,
        /// Opens a feed at an index or at the present cursor, or watches the changes.
        Follow: 3,
        ReleaseHold: 1,
        Backup: 2,
        Snapshot: 4,
        Compare: 2,
        Transfer: 3,
        /// Changes the priority, the availability or the last resort for a while.
        Prefer: 2,
        /// Calls the accessors, the probes and the watches.
        Inspect: 3,
        /// Runs a leader task that panics.
        PanickingTask: 1,
        /// Calls that must be refused.
        Mistake: 3,
    }
}

weighted! {
    /// A use of a `Host`, inside its server's process.
    HostCall {
        Inspect: 2,
        Mistake: 2,
        /// Creates a group of one replica, writes to it and deletes it.
        Scratch: 2,
    }
}

weighted! {
    /// A use of a `Client`, on a machine of its own.
    ClientCall {
        Command: 25,
        CommandOnce: 12,
        CommandInSession: 12,
        Query: 20,
        /// Writes through the group's oldest handle, which must keep to its instance.
        OldHandle: 4,
        /// Writes several MiB of large commands.
        Flood: 0,
        Backup: 2,
        /// Requests a status, a snapshot, a comparison or a transfer.
        Administer: 5,
        /// Replaces the client, or forgets the group.
        Reconnect: 2,
        Mistake: 2,
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum DiskOperation {
    Read,
    Write,
    Name,
    Sync,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Restart {
    /// Stops the group's node, and starts it again in the same process.
    StopNode,
    /// Drops all handles of the group's node instead.
    DropHandles,
    /// Stops all nodes and the host, and exits.
    StopProcess,
    /// Shuts the runtime down without stopping anything, and exits.
    EndRuntime,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Partition {
    /// The server reaches no other machine.
    Isolate,
    /// The server reaches only the clients.
    FromServers,
    /// The server's segments are held back, but it receives.
    Outgoing,
    Incoming,
    /// A random half of the server's links, in either direction.
    Random,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Fault {
    Kill {
        down_ms: u64,
    },
    PowerCut {
        down_ms: u64,
    },
    /// Crashes in place of a later disk operation, after `skipped` of the `counted` kind.
    CrashAtDisk {
        is_power_cut: bool,
        counted: Option<DiskOperation>,
        skipped: u32,
    },
    Restart(Restart),
    Pause {
        ms: u64,
    },
    Partition {
        shape: Partition,
        ms: u64,
    },
    ResetConnections,
    SlowDisk {
        sync_ms: u64,
        ms: u64,
    },
    HangDisk {
        ms: u64,
    },
    /// Another program takes the free space of the volume.
    FillDisk {
        left_kib: usize,
        ms: u64,
    },
    FailDisk(DiskOperation),
    ExhaustDescriptors {
        ms: u64,
    },
    /// Deletes the group's redb file, or moves a copy over it.
    DisplaceEngineFile {
        is_replaced: bool,
    },
    /// Deletes the group's snapshots.
    DeleteSnapshots,
}

/// The kind of file in which a byte changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Corrupted {
    Log,
    Snapshot,
    Engine,
    Any,
}

/// A task of an operator, who follows the manual and repeats each step until it succeeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Procedure {
    /// Moves a replica to a spare server.
    Move,
    /// Drains a supervised host that runs the group, which moves all its replicas.
    Drain,
    /// Adds a replica on a spare server, and removes another.
    AddAndRemove,
    DemoteAndPromote,
    /// Deletes the group everywhere, and creates it again under the same number.
    Recreate,
    /// Backs the group up, deletes it, and restores or imports the backup.
    Restore,
    /// Deletes all replicas but one, and recovers from that.
    Recover,
    /// Makes the victim's state machine report a wrong digest, until the group has noticed.
    Diverge,
    /// Empties the victim's directory, and replaces its replicas.
    Wipe,
    /// Changes a byte in a file of the victim, while it is stopped or while it runs.
    Corrupt {
        file: Corrupted,
        is_running: bool,
    },
}
