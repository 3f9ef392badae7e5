#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout)]

mod applying_thread;
pub mod backup;
pub mod client;
mod clock;
mod compat;
mod condition;
mod driver;
mod error;
mod feed;
mod host;
mod interrupt;
mod node;
mod options;
mod placement;
mod problem;
mod random;
pub mod recover;
mod response;
mod space_wait;
mod startup;
mod status;
mod telemetry;
mod threads;
mod view_stream;

#[doc(hidden)]
pub use applying_thread::on_applying_thread;
pub use bytes::Bytes;
#[doc(hidden)]
pub use client::DrainedTargets;
pub use client::{Client, MoveError, MoveProgress};
pub use condition::{Condition, Impact};
pub use error::{HostError, NodeError, ReadinessError, StartError};
pub use feed::{Changes, Cursor, Feed, FeedError, FeedItem};
pub use host::{Host, HostBuilder, Supervisor};
#[doc(hidden)]
pub use interrupt::Interrupt;
pub use node::{
    Builder, EndSignal, Events, Idle, IntoAddress, Leadership, Node, Session, Submitted, Watch,
};
pub use options::{IdGenerator, Options, OptionsError};
#[doc(hidden)]
pub use problem::{CertificateRole, Problem, UnreadyCause};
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
#[doc(hidden)]
pub use skiff_replica::{
    Environment, Lineage, RESTART_REJECTIONS, StartError as ReplicaStartError, Step, check_machine,
};
// The compiler ignores `deprecated` on a re-export, so the former names are only left out of the
// documentation. The glossary gives their successors.
#[doc(hidden)]
pub use skiff_replica::{Fate, KeepsNothing, Mark, Taken, Why};
// These are parts of the log's and the store's formats, which `skiff-replica` documents.
#[doc(hidden)]
pub use skiff_replica::{HoldChange, SessionAsk, SessionEntry, Sessions, Standing};
pub use skiff_replica::{core, storage, transport};
pub use skiff_tcp as tcp;
#[cfg(feature = "tls")]
pub use skiff_tcp::tls::{self, Tls};
pub use skiff_tcp::{Address, AddressError};
pub use skiff_wal as disk;
#[doc(hidden)]
pub use space_wait::SpaceWait;
pub use status::{
    FeedHoldStatus, GroupStatus, HostStatus, LogWrite, MemberRole, MemberStatus, NodeStanding,
    PeerStatus, Role, SnapshotTransfer, Status,
};
#[doc(hidden)]
pub use telemetry::DURATION_BUCKETS;
pub use telemetry::{METRICS, Metric, MetricKind};

/// Compiles the programs in the top-level README.
#[cfg(doctest)]
#[doc = include_str!("../../../README.md")]
struct FrontPage;

/// Runs the programs in the guides as tests.
#[cfg(doctest)]
mod guides {
    macro_rules! guides {
        ($($name:ident: $page:literal,)*) => {
            $(#[doc = include_str!(concat!("../../../docs/", $page))] struct $name;)*
        };
    }

    guides! {
        Feed: "feed.md",
        Groups: "groups.md",
        Guarantees: "guarantees.md",
        Hosts: "hosts.md",
        LargeState: "large-state.md",
        Leadership: "leadership.md",
        Monitoring: "monitoring.md",
        NewVersions: "new-versions.md",
        Options: "options.md",
        Providers: "providers.md",
        Reads: "reads.md",
        Replacing: "replacing.md",
        Restore: "restore.md",
        Runtime: "runtime.md",
        Skiff2014: "skiff-2014.md",
        StateMachines: "state-machines.md",
        Timers: "timers.md",
        Tls: "tls.md",
        Tutorial: "tutorial-library.md",
    }
}
