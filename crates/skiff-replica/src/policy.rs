//! Rules that protect a cluster from operator mistakes and resource exhaustion.

use bytes::Bytes;
use skiff_storage::Successor;

use crate::{
    machine::{Encoded, StateMachine},
    types::catch,
};

/// How a node with an empty data directory becomes a member of an existing cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Admission {
    /// Any node that names a member as its peer joins by itself.
    #[default]
    Open,
    /// A node joins only when a membership change names its address. A current member that
    /// rejoins because its data is corrupt needs no invitation.
    Invitation,
}

impl Admission {
    /// `open` or `invitation`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Invitation => "invitation",
        }
    }
}

/// Complements [`Settings`](crate::Settings); see
/// [`Replica::with_policy`](crate::Replica::with_policy).
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Policy {
    /// Overrides the admission policy that the cluster was created with.
    pub admission: Option<Admission>,
    /// The node never creates a cluster, alone or with its peers.
    pub forbid_bootstrap: bool,
    /// An empty node does not ask to replace the member that has its name or address.
    pub forbid_replacement: bool,
    /// The most log, in bytes, retained for a slow member. `None`: 128 MiB or twice the newest
    /// snapshot, whichever is more.
    pub retained_log_bytes: Option<u64>,
    /// The most log, in bytes, retained for [feed holds](crate::Notice::FeedHolds).
    pub feed_hold_bytes: u64,
    /// The driver runs the `FeedTask`s, which copy a held feed between members. Internal.
    #[doc(hidden)]
    pub copy_held_feed: bool,
    /// The driver can serve a backup without a snapshot file; see
    /// [`Task::is_stream`](crate::Task::is_stream).
    pub stream_backups: bool,
    /// The node compacts its log after storing a [stub](skiff_storage::SnapshotMeta::is_stub), and
    /// stores a full snapshot only while one is needed. The state machine must be durable, and the
    /// driver must take its views with [`Applier::view_for`](crate::Applier::view_for).
    pub snapshots_on_demand: bool,
    /// An initial state above [`genesis_bytes`](crate::Settings::genesis_bytes) is stored by a
    /// [`Job::TakeSnapshot`](crate::Job::TakeSnapshot), so the driver may truncate a capture beyond
    /// that size. That job also replaces an initial snapshot that was deleted or is corrupt. The
    /// driver must take its views with [`Applier::view_for`](crate::Applier::view_for).
    pub stream_genesis: bool,
    /// The driver guarantees that the commands of local calls decode, so the replica checks only
    /// those that arrive over a connection.
    pub local_commands_checked: bool,
    /// Nanoseconds without progress after which the state machine is
    /// [stalled](crate::Event::MachineStalled). `None`: never.
    pub stall_timeout: Option<u64>,
    /// See [`Raft::set_commit_interval`](skiff_core::Raft::set_commit_interval).
    pub commit_interval: u64,
    /// Enables leases; see [`Raft::enable_leases`](skiff_core::Raft::enable_leases).
    pub lease_drift_ppm: Option<u32>,
    /// A leader transfers leadership to a fit voter whose priority is higher than its own.
    pub priority: u32,
    /// The node is the last choice as a successor, and transfers leadership as soon as it can.
    pub last_resort: bool,
    /// The node confirms once per `max_election_timeout` that its state is current, so that
    /// bounded-staleness reads work for a while without a quorum. A priority implies it.
    pub track_staleness: bool,
    /// As the leader, the node refuses commands that do not [free space](StateMachine::frees_space)
    /// while its [usage](crate::Notice::QuotaUsage) plus unapplied entries reach this size.
    pub quota_bytes: Option<u64>,
    /// The store's [successor](skiff_storage::LogStore::successor). Unless it is overridden, the
    /// node starts as [superseded](crate::Event::Superseded).
    pub successor: Option<Successor>,
    /// An idle group stops its timers, and a busy one omits the messages that its entries make
    /// redundant. All members must set this, and the transport must report a silent connection as
    /// down. It turns `track_staleness` off, whose reads would be work.
    pub sleep: bool,
    /// The group's number on its host. It has no effect on the protocol.
    pub group: Option<u64>,
    /// The bits of a state machine version that are flags, which a higher version does not imply.
    /// A command waits until every member has the flags of its required version. Internal.
    #[doc(hidden)]
    pub version_flags: u32,
    /// See [`StateMachine::READS_ENVIRONMENT`]. Internal.
    #[doc(hidden)]
    pub writes_environment: bool,
    /// Whether the state machine has [`StateMachine::IS_REJECTION`]. Internal.
    #[doc(hidden)]
    pub compares_rejections: bool,
    /// The node stops if its [rejections](StateMachine::IS_REJECTION) differ from a majority's.
    pub stop_on_divergence: bool,
    /// The nanoseconds for which new nodes must agree before they create a cluster, and after which a
    /// member without a leader first campaigns, if that is less than the election timeout. Internal.
    #[doc(hidden)]
    pub startup_delay: Option<u64>,
    /// A hash of the state machine's initial state, if that was imported. The node then creates a
    /// cluster only with peers that have the same hash. Internal.
    #[doc(hidden)]
    pub imported_state: Option<std::num::NonZeroU64>,
    classify: Option<fn(&Bytes) -> CommandClass>,
    is_extended: Option<fn(&Bytes) -> bool>,
}

/// The state machine's description of a command.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CommandClass {
    pub(crate) required_version: u32,
    pub(crate) frees_space: bool,
}

impl Policy {
    /// The defaults for state machine `M`.
    #[must_use]
    pub fn new<M: StateMachine>() -> Self {
        Self {
            writes_environment: M::READS_ENVIRONMENT,
            compares_rejections: M::IS_REJECTION.is_some(),
            classify: Some(classify::<M>),
            is_extended: Some(M::Command::is_extended),
            ..Self::default()
        }
    }

    pub(crate) const fn tracks_staleness(&self) -> bool {
        (self.track_staleness || self.priority > 0) && !self.sleep
    }

    /// Whether the command has an encoding that feature level 2 cannot decode.
    pub(crate) fn is_extended(&self, command: &Bytes) -> bool {
        self.is_extended.is_some_and(|is_extended| is_extended(command))
    }

    /// Decodes the command, so callers avoid it on the common path.
    pub(crate) fn classify(&self, command: &Bytes) -> CommandClass {
        self.classify.map(|classify| classify(command)).unwrap_or_default()
    }
}

fn classify<M: StateMachine>(bytes: &Bytes) -> CommandClass {
    let class = catch(|| {
        let command = M::Command::decode(bytes)?;
        let required_version = M::required_version(&command);
        Ok(CommandClass { required_version, frees_space: M::frees_space(&command) })
    });
    class.unwrap_or(CommandClass { required_version: M::VERSION, frees_space: false })
}
