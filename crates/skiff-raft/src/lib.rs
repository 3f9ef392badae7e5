#![doc = include_str!("../README.md")]
//!
//! # Guide by task
//!
//! ## Write a state machine
//!
//! Implement [`StateMachine`]. If its state implements serde's traits and `Clone`, snapshots need
//! no code. Implement [`Snapshots`] for a state machine that stores its own data. To let remote
//! clients read, implement [`Queries`], and call [`answer_queries`](Builder::answer_queries) after
//! [`state_machine`](Builder::state_machine).
//!
//! The crate `skiff-sqlite` is a complete state machine on SQLite. A type that wraps such an engine
//! uses [`forward!`]. `skiff_sim::Check` tests a state machine in simulated clusters, with one
//! line.
//!
//! ## Start a cluster
//!
//! A [`Builder`] starts a [`Node`]. A service takes its settings from the [environment](Builder::env),
//! and calls [`Node::run`], which ends on SIGTERM. Otherwise give each node an address with
//! [`listen`](Builder::listen), and a [`data_dir`](Builder::data_dir). The next step then depends on
//! the situation:
//!
//! - **A new cluster whose members are known.** Start every node with the same
//!   [`peers`](Builder::peers).
//! - **A new cluster that grows from one node.** Call [`init`](Builder::init) once, and then start
//!   the node.
//! - **A further node.** Start it with [`forbid_bootstrap`](Builder::forbid_bootstrap). Then pass
//!   its address to [`Node::add_voter`] on a member.
//! - **A restart.** Use the same options, and add [`forbid_bootstrap`](Builder::forbid_bootstrap),
//!   so that a node without its data creates no second cluster.
//!
//! [`bootstrap`](Builder::bootstrap) creates a cluster of one at any start that finds no data. It
//! suits tests. A deployment uses `init`, because a lost directory would otherwise become a second
//! cluster.
//!
//! After the start, wait for [`Node::replayed`], or let a probe call [`Node::readiness`].
//! To stop, call [`Node::stop`], which transfers leadership first. If a node stops by
//! itself, [`Node::stopped`] returns the cause.
//!
//! To run many clusters in one process, start a [`Host`]. [`Host::supervise`] starts its groups,
//! and restarts those that fail.
//!
//! ## Write
//!
//! Use [`Node::command`]. After an error, [`CommandError::outcome`] tells whether the command may
//! have taken effect. A follower refuses the command and names the leader, unless it
//! [forwards](Builder::forward_commands) commands. Each of the other calls adds one property:
//!
//! | Need | Call |
//! |---|---|
//! | Another timeout | [`Node::command_within`] |
//! | The command's index, to read the write on another node | [`Node::command_indexed`] |
//! | Many commands in flight, in order | [`Node::submit`] |
//! | Retries that execute the command only once, on any member | [`Node::command_once`] |
//! | The same for the retries of your own callers | [`Node::command_with_key`] |
//!
//! A program outside the cluster uses [`Client::command`]. For safe retries, it uses
//! [`Client::command_once`], or [`Client::exactly_once`] for many commands.
//!
//! ## Read
//!
//! [`Node::read`] runs a closure on the state, and [`Client::query`] sends a query. [`Consistency`]
//! chooses between a [linearizable](Consistency::Linearizable) read of the newest state and a
//! faster answer, such as a [lease read](Builder::lease_reads).
//!
//! ## Follow a node
//!
//! | To learn | Call |
//! |---|---|
//! | Each command, in order, also after a restart | [`Node::feed_from`] a saved [`Cursor`] |
//! | Each emitted item, to pass it to another system | [`Node::relay`] |
//! | That the state has changed | [`Node::changes`] |
//! | The role, the members and the problems | [`Node::status`] |
//! | The newest status after each change | [`Node::watch`] |
//! | Whether the node should receive traffic | [`Node::readiness`] |
//! | Elections, connections and snapshots, for a log | [`Node::events`] |
//!
//! [`Node::hold_feed`] keeps the log for a feed that will resume. Each subscription has a method
//! `next`, and `into_stream` turns it into a `Stream`.
//!
//! ## Act on the leader, or at a time
//!
//! [`Node::while_leader`] runs a task on the leader only. With [`Node::while_leader_graceful`], a
//! planned change of leader waits for the task's current job. [`StateMachine::timer`] applies a
//! command once it is due.
//!
//! ## Operate
//!
//! [`Node`] and [`Client`] have the same calls to change the membership:
//! [`add_voter`](Node::add_voter), [`add_learner`](Node::add_learner), [`promote`](Node::promote),
//! [`demote`](Node::demote), [`replace`](Node::replace) and [`remove`](Node::remove).
//! [`Node::backup`] writes a backup, which the module [`backup`] restores. [`recover`] saves a
//! cluster that has lost its majority.
//!
//! [`Node`] describes a node's threads and logs, and tests with a paused clock.
//!
//! ## Replace the storage or the network
//!
//! Implement the traits in [`storage`] or [`transport`], and run the conformance suite of that
//! module.
#![warn(clippy::print_stdout)]

mod applying_thread;
mod backoff;
pub mod backup;
pub mod client;
mod clock;
mod condition;
mod driver;
mod environment;
mod error;
mod feed;
#[cfg(doctest)]
mod guides;
mod host;
#[doc(hidden)]
pub mod internal;
mod interrupt;
mod into_command;
mod key;
mod node;
mod options;
mod placement;
mod problem;
mod random;
pub mod recover;
mod response;
mod session_pool;
mod signal;
mod space_wait;
mod startup;
mod status;
mod telemetry;
mod threads;
mod view_stream;

pub use bytes::Bytes;
pub use client::{Client, MoveError, MoveProgress};
pub use condition::{Condition, Impact};
pub use error::{HostError, NodeError, ReadinessError, StartError};
pub use feed::{Changes, Cursor, Feed, FeedError, FeedItem};
pub use host::{Host, HostBuilder, Supervisor};
pub use into_command::IntoCommand;
pub use node::{
    Builder, EndSignal, Events, Idle, IntoAddress, Leadership, Node, Session, Submitted, Watch,
};
pub use options::{IdGenerator, Options, OptionsError};
#[doc(hidden)]
pub use skiff_replica::DigestJob;
pub use skiff_replica::core::TransferFailure;
pub use skiff_replica::storage::OnLostData;
pub use skiff_replica::{
    Admission, At, Batch, ChangeError, ChangeRejection, Checkpoint, CommandError, CommitReader,
    CommitStatus, Comparison, ComparisonSubject, Consistency, DeferredAnswer, DeferredDigest,
    Emitted, Emitter, Encoded, EntryPosition, Event, FEATURE_LEVEL, Index, InstanceId, Leader,
    LogTime, MachineError, MachineErrorKind, Malformed, MemberChange, MigrationOutcome, NoSnapshot,
    Opened, Outcome, Queries, Raw, ReadError, Refusal, ReplicaError, SessionId, SnapshotError,
    SnapshotWriter, Snapshots, State, StateMachine, Stateless, TakenSnapshot, Term, TransferError,
    Waiting, forward,
};
pub use skiff_replica::{storage, transport};
pub use skiff_tcp as tcp;
#[cfg(feature = "tls")]
pub use skiff_tcp::tls::{self, Tls};
pub use skiff_tcp::{Address, AddressError};
pub use status::{
    FeedHoldStatus, GroupStatus, HostStatus, LogWrite, MemberRole, MemberStatus, NodeStanding,
    PeerStatus, Role, SnapshotTransfer, Status,
};
pub use telemetry::{METRICS, Metric, MetricKind};

/// Raft's data types, as they appear in the traits of [`storage`] and [`transport`].
pub mod core {
    pub use skiff_replica::core::{
        Append, AppendOutcome, AppendReply, Entry, HardState, Index, LogTime, Malformed,
        Membership, Message, Node, NodeId, Payload, Position, Round, Run, Secret, Term, Write,
        WriteId,
    };
}

/// The storage in a directory, which [`Builder::data_dir`] uses.
pub mod disk {
    pub use skiff_wal::DiskPersistence;

    /// The log that the groups of a [`Host`](crate::Host) share.
    pub mod journal {
        pub use skiff_wal::journal::{Inspection, StoredGroup};
    }
}

/// Compiles the programs in the top-level README.
#[cfg(doctest)]
#[doc = include_str!("../../../README.md")]
struct FrontPage;
