//! The plain and the extended forms of an encoded value.
//!
//! The plain form is one MessagePack value. An extended form has a header before that value:
//!
//! | bytes | content |
//! |---|---|
//! | 1 | `0xc1`, which MessagePack reserves, so a reader of the plain form fails |
//! | 1 | flags |
//! | 8 | with `SOME_COUNTS`: the number of nils in the value, little-endian |
//! | 1 per nil | with `SOME_COUNTS`: the number of `Some`s directly around that nil |
//!
//! All extended forms write a unit struct as nil, and a 128-bit integer that fits into 64 bits as
//! an integer.
//!
//! A response that needs an extended form is the plain form, the extended form and a final `0xc1`.
//! Callers of feature level 2 read the first and ignore the rest. Sessions store responses, so the
//! bytes cannot depend on the caller.

use super::{Result, other, parts::skip_value};

const EXTENDED: u8 = 0xc1;

/// `is_human_readable` is true. Serde buffers tagged, untagged and flattened types and always reads
/// the buffer in that mode, so addresses, UUIDs and the like must be written in it.
const READABLE: u8 = 1;
/// The header distinguishes `None`, `Some(None)` and `Some(())`, which are all nil.
const SOME_COUNTS: u8 = 2;
/// Byte strings are arrays, as in JSON, so that an untagged enum does not take them for text.
const BYTE_ARRAYS: u8 = 4;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Form(u8);

/// Whether the bytes begin with the header of an extended form.
pub(crate) fn is_extended(bytes: &[u8]) -> bool {
    bytes.first() == Some(&EXTENDED)
}

/// Combines both forms of a response.
pub(super) fn with_fallback(plain: &[u8], extended: &[u8]) -> Vec<u8> {
    [plain, extended, &[EXTENDED]].concat()
}

/// The extended form in the result of [`with_fallback`]. Other bytes are returned unchanged.
pub(super) fn without_fallback(bytes: &[u8]) -> &[u8] {
    let rest = bytes.strip_suffix(&[EXTENDED]).and_then(skip_value);
    rest.filter(|rest| is_extended(rest)).unwrap_or(bytes)
}

impl Form {
    pub(super) const PLAIN: Self = Self(0);
    pub(super) const READABLE: Self = Self(READABLE);
    /// In order of preference.
    pub(super) const ALL: [Self; 6] = [
        Self::PLAIN,
        Self(SOME_COUNTS),
        Self::READABLE,
        Self(READABLE | SOME_COUNTS),
        Self(READABLE | BYTE_ARRAYS),
        Self(READABLE | BYTE_ARRAYS | SOME_COUNTS),
    ];

    pub(super) const fn is_readable(self) -> bool {
        self.0 & READABLE != 0
    }

    pub(super) const fn has_some_counts(self) -> bool {
        self.0 & SOME_COUNTS != 0
    }

    pub(super) const fn has_byte_arrays(self) -> bool {
        self.0 & BYTE_ARRAYS != 0
    }

    /// Prepends the header of an extended form.
    pub(super) fn prepend_header(self, some_counts: &[u8], body: &mut Vec<u8>) {
        let mut header = vec![EXTENDED, self.0];
        if self.has_some_counts() {
            header.extend((some_counts.len() as u64).to_le_bytes());
            header.extend(some_counts);
        }
        body.splice(..0, header);
    }

    /// Splits encoded bytes into their form, the `Some` counts and the MessagePack value.
    #[inline]
    pub(super) fn split(bytes: &[u8]) -> Result<(Self, &[u8], &[u8])> {
        match bytes {
            [EXTENDED, flags, rest @ ..] => Self::split_extended(*flags, rest),
            _ => Ok((Self::PLAIN, &[], bytes)),
        }
    }

    fn split_extended(flags: u8, rest: &[u8]) -> Result<(Self, &[u8], &[u8])> {
        let form = Self(flags);
        if form == Self::PLAIN || !Self::ALL.contains(&form) {
            return Err(other(format_args!(
                "unknown encoding flags {flags:#04x}; if a newer release wrote them, upgrade this node"
            )));
        }
        if !form.has_some_counts() {
            return Ok((form, &[], rest));
        }
        let parts = rest.split_first_chunk().and_then(|(count, rest)| {
            rest.split_at_checked(usize::try_from(u64::from_le_bytes(*count)).ok()?)
        });
        let (counts, body) = parts.ok_or_else(|| other("the encoding header is truncated"))?;
        Ok((form, counts, body))
    }
}
