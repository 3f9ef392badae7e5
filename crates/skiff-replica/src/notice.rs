//! Facts and settings that a driver passes to a replica, apart from its inputs.

use bytes::Bytes;
use skiff_core::{Index, LogTime, Membership};
use skiff_storage::StoreReserve;

use crate::{
    data_fault::DataFault, machine::MachineResults, policy::MembersOnly, sessions::FeedHold,
    types::MachineError,
};
#[cfg(doc)]
use crate::{input::Input, settings::Settings};

/// A fact about the state machine, the application or the host, for
/// [`Replica::notify`](crate::Replica::notify).
///
/// Like an [`Input`], a notice is plain data, so an execution can be recorded and replayed. Unlike
/// one, it completes no job, and most notices change no more than a value.
///
/// A notice that carries a state or a setting stays in force until the next one of its kind. A driver
/// needs to send only the notices of the features that it offers.
#[derive(Clone, Debug, PartialEq)]
pub enum Notice {
    /// The state machine's [timer](crate::Applier::timer). Send it once the state machine is open,
    /// and whenever a batch or a restore changes the timer, before the result of that job.
    Timer(Result<Option<(LogTime, Bytes)>, MachineError>),
    /// The state machine's [feed holds](crate::Sessions::feed_holds), on the same occasions as the
    /// [timer](Self::Timer).
    FeedHolds(Vec<FeedHold>),
    /// The state machine's [quota usage](crate::Applier::quota_usage), in bytes. Send it before each
    /// [`Input::Applied`].
    QuotaUsage(u64),
    /// Whether the state machine [requires a login](crate::Applier::requires_login), on the same
    /// occasions as the [timer](Self::Timer).
    RequiresLogin(bool),

    /// Changes when the node serves only members.
    MembersOnly(MembersOnly),
    /// Changes the node's [priority](Settings::priority).
    Priority(u32),
    /// Changes whether the node is a [last resort](Settings::last_resort).
    LastResort(bool),
    /// Whether the application can serve. While it cannot, the node avoids leadership.
    Available(bool),
    /// The application failed at its work as the leader. The node withdraws its priority for 100
    /// times `max_election_timeout`, and longer after repeated failures.
    LeaderTaskFailed,
    /// Whether this node keeps its group [awake](Settings::sleep) while it leads. It takes effect with
    /// the next input.
    PreventSleep(bool),

    /// The store's files were deleted or replaced (`Some(reason)`), or are back. The node refuses
    /// writes meanwhile, and serves reads and backups from its state machine.
    Detached(Option<String>),
    /// Free space is being measured. Writes that complete from now until the next [`Input::Room`]
    /// are deducted from the result. A driver that measures at once may omit this notice.
    MeasuringSpace,
    /// Limits each of the node's queues, and its entry cache, to this many bytes.
    MemoryLimit(usize),
    /// The log's disk is short of space. The node compacts the entries that its last snapshot
    /// covers, and takes another snapshot as soon as the log exceeds the size of the last one.
    TrimLog,

    /// Whether the disk that this replica shares with others has stopped completing
    /// writes. While it has, the replica avoids leadership, even if it has no write of its own.
    DiskHung(bool),
    /// The wall clock at the time of the notice, in nanoseconds since the Unix epoch. Send
    /// it before the first input, and then at intervals.
    WallClock(u64),
    /// The size of the items that the entries up to `index` have emitted, since the last
    /// such notice.
    Emitted {
        /// The last entry that was applied.
        index: Index,
        /// The size of the items.
        bytes: u64,
    },
    /// Stored data is corrupt or displaced. If the finding is new, the replica saves its
    /// state in a full snapshot.
    DataFault(DataFault),
    /// The state of the store's own reserve. Send it with each measurement, and when a group
    /// wakes, because the other groups draw on the same reserve.
    StoreReserve(StoreReserve),
    /// While a leader task may be running, the nanoseconds for which a
    /// planned change of leader waits for the task to end.
    LeaderTasks(Option<u64>),
    /// The members of the cluster that this node was restored or recovered from. Send it
    /// once, at the start.
    FormerMembers(Box<Membership>),
    /// The state machine's results, on the same occasions as the timer, and after every
    /// restore.
    Results(Box<MachineResults>),
    /// The number of groups on the host, which share the time for digests.
    HostedGroups(u64),
}
