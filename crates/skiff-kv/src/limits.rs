//! How large keys and values may be.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The maximum key length in bytes.
pub const MAX_KEY_BYTES: usize = 1024;
/// The maximum value size in bytes.
pub const MAX_VALUE_BYTES: usize = 1 << 20;

/// The reason why a command was rejected as invalid. The command had no effect on any node.
#[derive(Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Refusal {
    /// The key is empty.
    #[error("the key is empty")]
    EmptyKey,
    /// The key is too long.
    #[error("the key has {bytes} bytes, at most {limit} are allowed")]
    KeyTooLong {
        /// The length of the key in bytes.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// The value is too large.
    #[error("the value has {bytes} bytes, at most {limit} are allowed")]
    ValueTooLarge {
        /// The size of the value in bytes.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
}

pub(crate) fn check_key(key: &str) -> Result<(), Refusal> {
    match key.len() {
        0 => Err(Refusal::EmptyKey),
        bytes if bytes > MAX_KEY_BYTES => Err(Refusal::KeyTooLong { bytes, limit: MAX_KEY_BYTES }),
        _ => Ok(()),
    }
}

pub(crate) fn check_value(value: &Bytes) -> Result<(), Refusal> {
    let bytes = value.len();
    if bytes > MAX_VALUE_BYTES {
        return Err(Refusal::ValueTooLarge { bytes, limit: MAX_VALUE_BYTES });
    }
    Ok(())
}

skiff::internal::debug_as_display!(Refusal);
