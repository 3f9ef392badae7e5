//! Decoding errors.

use thiserror::Error;

/// An error from decoding an [`Envelope`](crate::Envelope).
#[derive(Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum WireError {
    /// The input is invalid or truncated protobuf.
    #[error("invalid protobuf: {0}")]
    Protobuf(#[from] prost::DecodeError),
    /// The input violates a rule of the wire format.
    #[error("malformed {0}")]
    Malformed(&'static str),
    /// The message has a type that this version does not know. A newer version may have sent it.
    #[error("unknown {what} type {number}")]
    Unknown {
        /// The field whose value is unknown.
        what: &'static str,
        /// The unknown value.
        number: u32,
    },
    /// The message exceeds a limit.
    #[error("{what} exceeds the limit of {limit}")]
    TooLarge {
        /// The quantity that is limited.
        what: &'static str,
        /// The limit.
        limit: usize,
    },
}

impl WireError {
    /// Returns `true` for an unknown message type, which the receiver can drop without
    /// disconnecting.
    #[must_use]
    pub const fn is_unknown(&self) -> bool {
        matches!(self, Self::Unknown { .. })
    }
}

skiff_core::debug_as_display!(WireError);
