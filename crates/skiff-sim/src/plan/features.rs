//! Optional protocol features.

use serde::{Deserialize, Serialize};

/// An optional protocol feature. Enable it in [`features`](super::SimPlan::features).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Feature {
    /// Every node tracks its staleness, as real nodes do.
    Staleness,
    /// Every node enables leases, with the tightest drift bound that the clocks allow. A
    /// [`Leap`](super::Fault::Leap) breaks that bound.
    Leases,
    /// Like `Leases`, but only on nodes drawn from the seed.
    SomeLeases,
    /// Each node draws its `min_election_timeout` from the seed.
    UnevenTimeouts,
    /// Each node draws its priority from the seed.
    Priorities,
    /// Every node takes snapshots on demand and streams a large initial state, if the state
    /// machines are [durable](super::Knobs::marks).
    SnapshotsOnDemand,
    /// Like `SnapshotsOnDemand`, but each start of a node draws the setting from the seed.
    SomeSnapshotsOnDemand,
    /// The group sleeps while it is idle, as on a host. Connections that are silent for 2 s close.
    Sleep,
    /// While faults last, every node is told at intervals that an entry is corrupt, or that its
    /// state machine's files are displaced. It must then save its state, although its data is intact.
    DataFaults,
    /// Leaders write their wall clock into the log, as for a state machine that
    /// [reads its environment](skiff_replica::StateMachine::READS_ENVIRONMENT).
    Environment,
    /// While faults last, nodes leave out every second checkpoint, as they do on a full disk for the
    /// sake of a held feed.
    PostponedCheckpoints,
    /// Every node has a quota, and its driver reports the size of the emitted items.
    Accounting,
    /// While faults last, the driver delays whatever the replica allows it to: the report of an
    /// applied batch, and the deadline of a node that only lacks a leader or only awaits waking.
    DelayedInputs,
    /// The nodes compare their [rejections](skiff_replica::StateMachine::IS_REJECTION), which must
    /// never differ.
    Rejections,
    /// Like `Rejections`, but a node takes part only from its first restart on, as after an upgrade.
    LateRejections,
    /// Each node has feature level 7 until its first restart, as in a rolling upgrade from 0.1.3.
    Upgrade,
}
