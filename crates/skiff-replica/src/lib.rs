#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout)]
#![allow(clippy::disallowed_macros, reason = "the dev profile enables this crate's assertions")]

mod apply;
mod bootstrap;
mod commit_status;
mod comparison;
mod context;
mod data_fault;
mod error;
mod event;
mod feed_task;
pub mod fencing;
mod input;
mod job;
mod level;
mod lineage;
mod local;
mod log_io;
mod machine;
mod membership;
mod notice;
mod overload;
mod pause;
mod peers;
mod policy;
mod repair;
mod replica;
mod requests;
mod sessions;
mod settings;
mod sleep;
mod snapshot;
mod status;
mod stored;
mod taken_snapshot;
#[cfg(test)]
mod testing;
mod types;
mod view;

pub use bootstrap::restart::check_machine;
pub use commit_status::{CommitStatus, UnknownFate};
pub use comparison::{Comparison, ComparisonSubject};
pub use data_fault::{DataFault, FinalState, RescueStatus};
pub use error::{
    ChangeError, ChangeRejection, CommandError, EntryPosition, Leader, NoSnapshot, NotKept,
    NotMended, Outcome, ReadError, Refused, ReplicaError, SnapshotError, StartError, TransferError,
    USUAL_CAUSES,
};
pub use event::{Event, Refusal};
pub use feed_task::{CopiedChunk, FeedResult, FeedTask};
pub use input::{CommandMode, Input, LocalCommand, LocalRequest};
pub use job::Job;
pub use level::{FEATURE_LEVEL, MIN_PEER_LEVEL};
pub use lineage::{Lineage, heir_of, inherit};
pub use local::LEAVING_TIMEOUTS;
pub use log_io::space_policy::{
    free_outside_log, is_below_snapshot_floor, min_free_after_snapshot,
};
pub use machine::{
    Answer, Applier, ApplyError, At, Batch, Checkpoint, CommitReader, DeferredAnswer,
    DeferredDigest, Emitted, Emitter, Encoded, ErasedApplier, Incoming, MachineResults,
    MigrationOutcome, Opened, Queries, Raw, ResultsKey, SnapshotWriter, Snapshots, StartedQuery,
    StateMachine, Stateless, Step, encode_command, read_piece, restore_snapshot, write_snapshot,
};
pub use machine::{
    Collection, DigestBuilder, DigestJob, DigestSource, FieldPath, StartedDigest, StateDigest,
    ValueHash,
};
pub use notice::Notice;
pub use policy::Admission;
#[doc(hidden)]
pub use policy::MembersOnly;
pub use replica::Replica;
pub use sessions::{
    ClusterSecret, Environment, FeedHold, HoldChange, ItemBoundary, KeyUse, Limits,
    RESTART_REJECTIONS, SessionEntry, SessionId, Sessions,
};
pub use settings::{
    CommandCheck, CommandClass, MachineFormat, MarkSettings, Settings, SnapshotSettings,
};
pub use skiff_core as core;
pub use skiff_core::{Apply, Index, Instant, LogTime, Position, Term, Token};
pub use skiff_storage as storage;
pub use skiff_storage::{InstanceId, Standing};
pub use skiff_transport as transport;
pub use skiff_transport::{Consistency, MemberChange, SessionAsk};
pub use status::{
    Conflict, HeldLog, PeerProgress, PeerStatus, RefusalCause, ShortTimeouts, State, Status,
    TimeoutEvidence, TrailsBy, TransferStatus, Waiting,
};
pub use stored::Start;
pub use taken_snapshot::TakenSnapshot;
pub use types::{Chunk, LinkId, MachineError, MachineErrorKind, Malformed, is_remote};
