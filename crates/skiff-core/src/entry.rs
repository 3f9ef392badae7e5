//! Log entries.

use alloc::boxed::Box;
use core::fmt;

use bytes::Bytes;

use crate::{
    membership::Membership,
    types::{Index, LogTime, Position, Term},
};

/// One entry of the replicated log.
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct Entry {
    /// The term of the leader that created the entry.
    pub term: Term,
    /// The entry's index in the log.
    pub index: Index,
    /// The log time at which the entry was created.
    pub time: LogTime,
    /// The entry's content.
    pub payload: Payload,
}

/// The content of an entry.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Payload {
    /// The first entry of a leader's term. Committing it establishes the commit index (6.4).
    Noop,
    /// A command for the state machine, opaque here.
    Command(Bytes),
    /// A new membership, effective as soon as it is appended (dissertation 4.1).
    Membership(Box<Membership>),
    /// A client session operation (dissertation 6.3), opaque here.
    Session(Bytes),
    /// Asks all members to compare digests of their state machines at this index.
    Digest,
    /// A no-op that carries its leader's [secret](crate::Raft::set_secret).
    Secret(Secret),
    /// An entry of a kind unknown to this version. It is stored and replicated unchanged. The node
    /// stops before applying it, because skipping it would make replicas diverge.
    Unknown {
        /// The kind number.
        kind: u32,
        /// The encoded body.
        body: Bytes,
    },
}

/// Random bytes that only the members may know. `Debug` does not show them.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Secret(pub [u8; 16]);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Secret").finish_non_exhaustive()
    }
}

impl Clone for Entry {
    // Each command is cloned for the disk, every follower and the state machine. The derived
    // method is too large to be inlined into those loops.
    #[inline(always)]
    fn clone(&self) -> Self {
        match &self.payload {
            Payload::Command(bytes) => Self { payload: Payload::Command(bytes.clone()), ..*self },
            other => Self { payload: other.clone(), ..*self },
        }
    }
}

impl Entry {
    /// Bytes counted for each entry in addition to its payload.
    pub const OVERHEAD: usize = 32;

    /// Index and term of this entry.
    #[must_use]
    pub const fn position(&self) -> Position {
        Position { term: self.term, index: self.index }
    }

    /// Approximate size in memory, on disk and on the wire. All byte limits use this measure.
    #[inline]
    #[must_use]
    pub fn size(&self) -> usize {
        Self::OVERHEAD + self.payload.size()
    }
}

impl Payload {
    /// Approximate size in bytes.
    #[inline]
    #[must_use]
    pub fn size(&self) -> usize {
        match self {
            Self::Noop | Self::Digest => 0,
            Self::Command(bytes) | Self::Session(bytes) | Self::Unknown { body: bytes, .. } => {
                bytes.len()
            }
            Self::Membership(membership) => membership.size(),
            Self::Secret(secret) => secret.0.len(),
        }
    }
}
