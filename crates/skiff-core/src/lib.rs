#![doc = include_str!("../README.md")]
//!
//! # Where to start
//!
//! A driver calls [`Raft::step`] with each [`Input`], and [`Raft::poll`] for each [`Output`].
//! [`Config::seed`] is the source of all randomness, and a [`Position`] identifies an entry.
#![warn(clippy::print_stdout)]
#![no_std]
#![allow(clippy::disallowed_macros, reason = "the dev profile enables this crate's assertions")]

extern crate alloc;

mod apply;
mod change;
mod codec;
mod config;
mod entry;
mod error;
mod inflights;
mod input;
mod lease;
mod loads;
mod local;
mod log;
mod log_size;
mod membership;
mod membership_history;
mod message;
mod outbox;
mod output;
mod persist;
mod progress;
pub mod quorum;
mod raft;
mod rng;
mod role;
mod round_trip;
mod run;
mod run_queue;
mod term_history;
mod transfer;
mod types;

pub use change::Change;
pub use codec::Malformed;
pub use config::{Config, Options, Recovered};
pub use entry::{Entry, Payload, Secret};
pub use error::{ConfigError, Fatal, LoadError, Reject, StartError, TransferFailure};
pub use input::{Fault, Input};
pub use lease::Lease;
pub use membership::{Membership, Node};
pub use message::{Append, AppendOutcome, AppendReply, Message};
pub use output::{Apply, Event, Output, StateName, Write};
pub use progress::{PeerState, PeerStatus};
pub use raft::{Raft, commit_status::CommitStatus, compaction::SnapshotPoint, status::Status};
pub use role::leader::unawaited::Unawaited;
pub use run::Run;
pub use run_queue::RunQueue;
pub use types::{
    HardState, Index, Instant, LoadId, LogTime, NodeId, Position, Round, Term, Token, WriteId,
};
