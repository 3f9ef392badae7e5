//! The faults and operator actions that a plan can contain.

use serde::{Deserialize, Serialize};

/// The node that a fault targets.
#[doc(alias = "target")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Who {
    /// The node with this number.
    Node(usize),
    /// The leader with the highest term when the fault begins, or node 0 if there is none.
    Leader,
    /// A node other than that leader, selected by its offset from the leader.
    Follower(usize),
}

/// A basic fault or operator action. Times are in nanoseconds. [`Action`](super::Action) has the
/// others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fault {
    /// The node crashes and restarts later.
    Crash {
        /// The target node.
        who: Who,
        /// If `true`, the power fails, and each unsynced operation is lost, torn or kept. If
        /// `false`, only the process is killed.
        power: bool,
        /// The downtime.
        down: u64,
    },
    /// The node loses power at a chosen point in its work.
    CrashAt {
        /// The target node.
        who: Who,
        /// The crash point.
        point: Point,
        /// How many times the node passes that point before it crashes.
        after: u32,
        /// The downtime.
        down: u64,
    },
    /// The node is suspended, and its inputs queue up.
    Pause {
        /// The target node.
        who: Who,
        /// The duration.
        nanos: u64,
    },
    /// The node's clock jumps forward, as after a system suspend.
    #[doc(alias = "clock jump")]
    Leap {
        /// The target node.
        who: Who,
        /// The size of the jump.
        nanos: u64,
    },
    /// The network is partitioned.
    #[doc(alias = "partition")]
    Cut {
        /// The shape of the partition.
        cut: Cut,
        /// If `true`, the affected connections are reset. If `false`, messages are silently
        /// dropped.
        reset: bool,
        /// The duration.
        nanos: u64,
    },
    /// Messages from one node to another are held back and delivered later.
    Clog {
        /// The sender.
        from: usize,
        /// The receiver.
        to: usize,
        /// The duration.
        nanos: u64,
    },
    /// A node's outgoing messages are lost, and its incoming messages are delayed and then
    /// delivered together. A deposed leader thus receives stale acknowledgements.
    LateAnswers {
        /// The target node.
        who: Who,
        /// The delay of incoming messages. Outgoing messages are lost for three times as long.
        nanos: u64,
    },
    /// One node's disk is slow.
    SlowDisk {
        /// The target node.
        who: Who,
        /// The delay added to each operation.
        each: u64,
        /// The duration.
        nanos: u64,
    },
    /// Every disk is slow at once.
    SlowDisks {
        /// The delay added to each operation.
        each: u64,
        /// The duration.
        nanos: u64,
    },
    /// A member is removed. If it knows of its removal after `stays`, it loses power, restarts as a
    /// new node and asks to be admitted.
    Remove {
        /// The node that receives the request.
        asked: Who,
        /// The member to remove.
        who: Who,
        /// How long that member keeps running after the request.
        stays: u64,
    },
    /// A node is added by its address. This promotes a learner, or admits a new node that
    /// [waits for an invitation](super::Knobs::invited).
    Invite {
        /// The node that receives the request.
        asked: Who,
        /// The node to add.
        who: Who,
        /// `true` adds a voter, `false` a learner.
        voter: bool,
    },
    /// A member is replaced by another node, given by its address. The replaced member later
    /// rejoins as a new node, as after [`Remove`](Self::Remove).
    Replace {
        /// The node that receives the request.
        asked: Who,
        /// The member to replace.
        who: Who,
        /// The replacement. The request is rejected if this node is already a member.
        by: Who,
        /// How long the replaced member keeps running after the request.
        stays: u64,
    },
    /// A member loses power and restarts at a different address.
    Move {
        /// The target node.
        who: Who,
        /// The downtime.
        down: u64,
    },
    /// A state machine applies a command incorrectly, which shows only in its digest. The node must
    /// detect the divergence and stop, and then rejoin with the correct state.
    #[doc(alias = "divergence")]
    Slip {
        /// The target node.
        who: Who,
    },
    /// The disk has no free space.
    FullDisk {
        /// The target node.
        who: Who,
        /// The duration.
        nanos: u64,
    },
    /// A sync fails, and the data that it covered is lost.
    FailSync {
        /// The target node.
        who: Who,
        /// Which of the upcoming syncs fails.
        nth: u64,
    },
    /// A write fails partway through.
    FailWrite {
        /// The target node.
        who: Who,
        /// Which of the upcoming writes fails.
        nth: u64,
    },
    /// The next disk reads fail.
    FailReads {
        /// The target node.
        who: Who,
        /// The number of reads that fail.
        count: u64,
    },
    /// Synced data is corrupted, usually while the node is down. The node restarts later.
    #[doc(alias = "corruption")]
    Damage {
        /// The target node.
        who: Who,
        /// The kind of corruption.
        damage: Damage,
        /// The seed of the details: the location, whether the node keeps running, and whether a
        /// wiped node is bootstrapped by mistake.
        place: u64,
        /// The downtime.
        down: u64,
    },
    /// An operator requests a leadership transfer.
    Transfer {
        /// The node that receives the request.
        ask: Who,
        /// The transfer target.
        to: Successor,
    },
    /// An operator requests a snapshot of a node's applied state.
    Snapshot {
        /// The node that receives the request.
        who: Who,
    },
    /// A client requests a read with a given consistency level.
    Read {
        /// The node that receives the request.
        who: Who,
        /// The consistency level.
        how: Reading,
    },
    /// An operator downloads a backup from a node in chunks.
    BackUp {
        /// The node that receives the request.
        who: Who,
        /// The chunk size, in bytes.
        #[doc(alias = "chunk")]
        piece: u32,
    },
    /// The node shuts down gracefully, as for an upgrade, and restarts later.
    #[doc(alias = "shutdown")]
    Leave {
        /// The target node.
        who: Who,
        /// The downtime.
        down: u64,
    },
    /// The disk misbehaves without reporting an error.
    Lie {
        /// The target node.
        who: Who,
        /// The kind of misbehaviour.
        lie: Lie,
        /// Selects the location among all candidates.
        place: u64,
    },
}

/// The target of a leadership transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Successor {
    /// The voter that the leader chooses.
    Anybody,
    /// This node, regardless of its state.
    Node(Who),
    /// A name that no node has.
    Nobody,
}

/// The consistency level of a read.
#[doc(alias = "consistency")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reading {
    /// Sees every entry that was committed when the read was requested.
    Linearizable,
    /// Sees the node's local state, which may be stale.
    Local,
    /// Linearizable by lease, without a quorum round. A node without
    /// [leases](super::Feature::Leases) must reject it.
    Lease,
    /// At most this many milliseconds stale.
    BoundedStale(u64),
}

/// A point in a node's work at which it can crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Point {
    /// A write was issued, and none of it has reached the disk.
    BeforeWrite,
    /// This many operations of an unfinished write have reached the disk.
    InWrite(u64),
    /// A write is durable, but its completion has not been reported to the node.
    AfterWrite,
    /// The node has sent a message.
    AfterSend,
    /// The replica has emitted a job of any kind.
    AfterJob,
    /// This many operations of the next recovery have reached the disk.
    InRecovery(u64),
}

/// The shape of a network partition.
#[doc(alias = "partition")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cut {
    /// Separates one node from all others.
    Isolate(Who),
    /// Blocks a node's outgoing messages.
    Outbound(Who),
    /// Blocks a node's incoming messages.
    Inbound(Who),
    /// Separates the nodes in this bit mask from the rest.
    Split(u64),
    /// Like [`Split`](Self::Split), but one node reaches both sides.
    Bridge {
        /// The node that reaches both sides.
        node: usize,
        /// The bit mask of one side.
        sides: u64,
    },
    /// Each node reaches only its two neighbours.
    Ring,
    /// Blocks one direction between two nodes.
    Way {
        /// The sender.
        from: usize,
        /// The receiver.
        to: usize,
    },
    /// Blocks both directions between two nodes.
    Pair {
        /// The first node.
        one: usize,
        /// The second node.
        other: usize,
    },
}

/// A kind of corruption of synced data.
#[doc(alias = "corruption")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Damage {
    /// One bit is flipped.
    FlipBit,
    /// A sector reads as zeros.
    ZeroSector,
    /// A file is deleted.
    LoseFile,
    /// The data directory reverts to an earlier state.
    RollBack,
    /// The data directory is emptied.
    Wipe,
}

impl Damage {
    /// Returns `true` if this corrupts bytes within a file, which can happen while the file is in
    /// use.
    pub(crate) const fn is_of_bytes(self) -> bool {
        matches!(self, Self::FlipBit | Self::ZeroSector)
    }
}

/// Disk misbehaviour that a running node cannot detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lie {
    /// This many upcoming syncs succeed without doing anything.
    Syncs(u64),
    /// The nth upcoming write goes to the wrong location.
    #[doc(alias = "misdirected write")]
    Astray(u64),
    /// The node is killed and restarts after this many nanoseconds. From then on, reads of one file
    /// return its earlier content.
    Stale(u64),
}
