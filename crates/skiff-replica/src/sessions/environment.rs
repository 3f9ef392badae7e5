//! The entry that gives state machines facts from outside the log, so that all of them learn those
//! facts at the same index.

use bytes::{Buf, BufMut, Bytes};

/// The tag continues those of [`SessionEntry`](super::SessionEntry) and of the feed holds.
const TAG: u8 = 7;
/// The tag of the *second form*, which has the same fields.
const SECOND_TAG: u8 = 8;

/// The payload of a `session` entry for a state machine that
/// [reads its environment](crate::StateMachine::READS_ENVIRONMENT).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Environment {
    /// The leader's wall clock at the entry's log time, in nanoseconds since the Unix epoch.
    pub unix_time: u64,
    /// The state machine version that every member has reached.
    pub machine_version: u32,
}

impl Environment {
    /// The size of the encoded payload.
    pub(crate) const BYTES: usize = 1 + size_of::<u64>() + size_of::<u32>();

    /// Encodes the payload.
    #[must_use]
    pub fn encode(self) -> Bytes {
        self.encode_with(TAG)
    }

    /// Encodes the second form, which also states that the cluster has reached feature level 7. An
    /// engine starts to apply the rules of that level at the first such entry.
    #[must_use]
    pub fn encode_second_form(self) -> Bytes {
        self.encode_with(SECOND_TAG)
    }

    /// Whether an encoded environment has the second form.
    pub(crate) fn is_second_form(bytes: &[u8]) -> bool {
        bytes.starts_with(&[SECOND_TAG])
    }

    fn encode_with(self, tag: u8) -> Bytes {
        let mut out = Vec::new();
        out.put_u8(tag);
        out.put_u64_le(self.unix_time);
        out.put_u32_le(self.machine_version);
        out.into()
    }

    /// `None` for any other bytes, such as a [`SessionEntry`](super::SessionEntry).
    #[must_use]
    #[inline]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (&(TAG | SECOND_TAG), mut from) = bytes.split_first()? else { return None };
        let unix_time = from.try_get_u64_le().ok()?;
        let machine_version = from.try_get_u32_le().ok()?;
        from.is_empty().then_some(Self { unix_time, machine_version })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_is_stable_and_exact() {
        let environment = Environment { unix_time: 0x0102, machine_version: 3 };
        let bytes: [u8; Environment::BYTES] = [7, 2, 1, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0];
        assert_eq!(environment.encode(), bytes[..]);
        assert_eq!(Environment::decode(&bytes), Some(environment));
        assert_eq!(Environment::decode(&bytes[..12]), None);
        assert_eq!(Environment::decode(&[&bytes[..], &[0]].concat()), None);

        let second = environment.encode_second_form();
        assert_eq!(second, [&[8], &bytes[1..]].concat());
        assert_eq!(Environment::decode(&second), Some(environment));
        assert!(Environment::is_second_form(&second) && !Environment::is_second_form(&bytes));
    }
}
