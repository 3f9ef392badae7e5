//! The response to a snapshot request.

use bytes::{Buf, BufMut, Bytes};
use skiff_core::{Index, Position, Term};

use crate::types::Malformed;

/// A snapshot that is durable on the node that handled the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TakenSnapshot {
    /// The last entry that the snapshot covers.
    pub index: Index,
    /// That entry's term.
    pub term: Term,
    /// The size of its content in bytes, including client sessions.
    pub size: u64,
    /// Whether an existing snapshot was returned because no entry was applied since.
    pub was_there: bool,
}

impl TakenSnapshot {
    pub(crate) const fn new(position: Position, size: u64, was_there: bool) -> Self {
        Self { index: position.index, term: position.term, size, was_there }
    }

    /// Encodes index, term and size as little-endian `u64`s, then `was_there` as one byte.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(25);
        out.put_u64_le(self.index.0);
        out.put_u64_le(self.term.0);
        out.put_u64_le(self.size);
        out.put_u8(u8::from(self.was_there));
        out.into()
    }

    /// Decodes a response, ignoring any trailing bytes that a later release may add.
    ///
    /// # Errors
    ///
    /// If the input is truncated.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut from = bytes;
        let short = |_| Malformed::new("the snapshot response is truncated");
        Ok(Self {
            index: Index(from.try_get_u64_le().map_err(short)?),
            term: Term(from.try_get_u64_le().map_err(short)?),
            size: from.try_get_u64_le().map_err(short)?,
            was_there: from.try_get_u8().map_err(short)? != 0,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn taken_snapshot_round_trips_and_rejects_truncated_bytes() {
        let taken = TakenSnapshot::new(Position::new(3, 290), 1 << 40, true);
        let bytes = taken.encode();
        assert_eq!(TakenSnapshot::decode(&bytes), Ok(taken));
        for length in 0..bytes.len() {
            assert!(TakenSnapshot::decode(&bytes[..length]).is_err(), "{length}");
        }
    }
}
