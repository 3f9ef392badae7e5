//! Decides which stored data must decode without dropping a field that has a value.
//!
//! A dropped field is a mistake only if the writer had the reader's `VERSION`. Between versions, a
//! program removes fields on purpose, and declares new ones with `required_version`. A snapshot
//! records its writer's version. A command does not, so the membership at its entry stands in: the
//! command is *strict* if every member is recorded with the reader's version. The leader
//! [keeps](crate::apply::fields) that record true for the commands that it appends.
//!
//! Such a command is also strict for an older reader, which was rolled back or added later. The
//! command may have required the newer version, and only its fields can show that to the reader.
//!
//! Below feature level 8, nothing is strict, so the data of earlier releases keeps its meaning.

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use skiff_core::{Entry, Membership, Node, Payload};

use super::{
    Encoded, StateMachine,
    codec::{self, Decoded},
};
use crate::types::Malformed;

/// From this feature level in use on, stored data with a field that the program would drop is refused.
const STRICT_FIELDS: u32 = 8;

/// The state machine version for which the commands under this membership are strict, if any.
pub(crate) fn strict_version(members: &Membership) -> Option<u32> {
    if members.level < STRICT_FIELDS {
        return None;
    }
    let version = members.nodes.values().next()?.machine_version();
    // The record of a restored node may be empty at first.
    let has_version =
        |node: &Node| node.feature_level() >= STRICT_FIELDS && node.machine_version() == version;
    // All versions from the highest on have the same record.
    let highest = Node { level: u32::MAX, ..Node::default() }.machine_version();
    (version < highest && members.nodes.values().all(has_version)).then_some(version)
}

/// Follows the memberships in the log.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Strictness {
    /// That of the outermost state machine, which the membership records.
    version: u32,
    pub(super) is_strict: bool,
}

impl Strictness {
    pub(super) const fn lenient(version: u32) -> Self {
        Self { version, is_strict: false }
    }

    pub(super) fn adopt(&mut self, members: &Membership) {
        self.is_strict = strict_version(members).is_some_and(|all| all >= self.version);
    }

    pub(super) fn pass(&mut self, entry: &Entry) {
        if let Payload::Membership(members) = &entry.payload {
            self.adopt(members);
        }
    }

    #[inline]
    pub(super) fn decode<C: Encoded>(self, bytes: &Bytes) -> Result<C, Malformed> {
        if C::SKIPS_FIELDS && self.is_strict { C::decode_strict(bytes) } else { C::decode(bytes) }
    }
}

/// Decodes a snapshot that `version` of the state machine wrote under this membership.
pub(super) fn decode_state<M: StateMachine + Serialize + DeserializeOwned>(
    bytes: &[u8],
    version: u32,
    members: &Membership,
) -> Result<M, Malformed> {
    if members.level < STRICT_FIELDS || version != M::VERSION {
        return codec::decode_state(bytes).map_err(Malformed::new);
    }
    let Decoded { value, dropped } = codec::decode_state_fields(bytes).map_err(Malformed::new)?;
    match dropped {
        Some(name) => Err(dropped_field("snapshot", &name)),
        None => Ok(value),
    }
}

/// The error for a stored command or snapshot with a field that this program would drop.
pub(super) fn dropped_field(data: &str, name: &str) -> Malformed {
    Malformed::new(format!(
        "the {data} has a value in the field `{name}`, which this program would drop: run a \
         program that has the field; if it was renamed, add `#[serde(alias = \"{name}\")]`; if it \
         was removed on purpose, raise `VERSION`"
    ))
}
