//! The actions of a plan. A new fault is a variant here.

use serde::{Deserialize, Serialize};

use super::faults::{Fault, Who};

/// A fault or an operator's request. Times are in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub enum Action {
    /// One of the basic faults and requests.
    Fault(Fault),
    /// A state machine completes no job for a while.
    StallMachine {
        /// The target node; `None` for all nodes.
        target: Option<Who>,
        /// The duration.
        nanos: u64,
    },
    /// A feed's consumer changes its hold.
    HoldFeed {
        /// The node that receives the request.
        receiver: Who,
        /// The consumer's number.
        consumer: u8,
        /// How many applied entries the consumer still needs; `None` releases the hold.
        lag: Option<u64>,
    },
    /// A process is killed, and its durable state machine loses all data. Its log stays intact.
    LoseMachine {
        /// The target node.
        target: Who,
        /// The time until the restart.
        down: u64,
    },
    /// A voter is demoted to a learner.
    Demote {
        /// The node that receives the request.
        receiver: Who,
        /// The member to demote.
        target: Who,
    },
    /// A running node's driver restricts its replica for a while.
    Restrict {
        /// The target node.
        target: Who,
        /// The restriction.
        restriction: Restriction,
        /// The duration. The restriction also ends with the process, or with the fault phase.
        nanos: u64,
    },
    /// A host asks a node to [trim its log](skiff_replica::Notice::TrimLog).
    TrimLog {
        /// The target node.
        target: Who,
    },
}

/// A state that a driver reports to its replica with a [notice](skiff_replica::Notice).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Restriction {
    /// The store's files are reported as deleted, although they are intact.
    FilesDetached,
    /// The state machine has used up its quota. This needs [`Accounting`](super::Feature::Accounting).
    QuotaReached,
    /// The node's queues are limited to this many bytes. One notice sets the limit of all queues, so
    /// each has the plan's [`uncommitted_bytes`](super::Knobs::uncommitted_bytes) afterwards.
    MemoryLimit(usize),
    /// A leader task prevents the group's sleep.
    KeptAwake,
    /// A measurement of the free space is in flight. It finds exactly as much space as the log
    /// writes meanwhile, so the disk is full when the result arrives.
    SlowMeasurement,
    /// The host has many other groups, which may drain its reserve.
    CrowdedHost,
    /// A leader task is finishing its job, so the node must not give up its leadership. The plan
    /// must have no fault that forces a transfer, and no request that spends half its timeout.
    FinishingTask,
    /// The state machine requires a login, which the transport cannot check.
    LoginRequired,
}

impl Action {
    /// Whether the action may change the membership, which the liveness check must then follow.
    pub(crate) const fn changes_membership(&self) -> bool {
        use Fault::{Invite, Move, Remove, Replace, Slip};
        let Self::Fault(fault) = self else { return matches!(self, Self::Demote { .. }) };
        matches!(fault, Remove { .. } | Invite { .. } | Replace { .. } | Move { .. } | Slip { .. })
    }
}

impl From<Fault> for Action {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}
