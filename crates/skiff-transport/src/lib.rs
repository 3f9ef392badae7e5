#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout)]

mod adapter;
mod call;
mod cause;
pub mod conformance;
mod envelope;
mod memory;
mod pending;
mod status;
mod transport;
pub mod wire;

pub use adapter::{CallAdapter, CallTransport};
pub use call::{Call, CallConnection, CallReply, Calls, Reply};
#[doc(hidden)]
pub use cause::Cause;
pub use envelope::{
    Admission, Answer, Ask, Body, Channel, Consistency, Digest, DigestParts, Envelope, Fetch,
    Fetched, Fitness, Found, Genesis, Got, Hello, Joins, Listed, MemberChange, Moved, Newcomer,
    Offer, Outcome, Profile, Progress, Refusal, Request, SessionAsk, SnapshotPiece, Standing,
};
#[doc(hidden)]
pub use envelope::{FeedChunk, FeedFetch, FeedProfile, HashRange, HostInfo, Results};
pub use memory::{MemoryNetwork, MemoryTransport};
#[doc(hidden)]
pub use skiff_core::debug_as_display;
pub use status::{CertificateStatus, ConnectionError, LinkStatus, TlsStatus};
pub use transport::{
    Accepted, Connection, Inbox, Local, NotSent, Signal, Transport, TransportError,
};
