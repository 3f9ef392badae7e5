//! Payload encoding, shared by the disk and wire formats: a kind number and a body.
//!
//! A membership is three length-prefixed lists of IDs, one of nodes, and optional fields (number,
//! length, bytes). Unknown fields are ignored. Integers are little-endian. Every length is checked
//! against the remaining input before use.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};

use bytes::{Buf, BufMut, Bytes};
use thiserror::Error;

use crate::{
    entry::{Payload, Secret},
    membership::{Membership, Node},
    types::NodeId,
};

/// Kind numbers. They are part of the disk and wire formats and never reused.
const NOOP: u32 = 0;
const COMMAND: u32 = 1;
const MEMBERSHIP: u32 = 2;
const SESSION: u32 = 3;
const DIGEST: u32 = 4;
const SECRET: u32 = 5;

/// Membership field: pairs of learner ID and ID of the voter it replaces (zero for none).
const PROMOTIONS: u32 = 1;
/// Membership field: the feature level in use, then each member's level.
const LEVELS: u32 = 2;

/// A payload could not be decoded.
#[derive(Clone, Copy, PartialEq, Eq, Error)]
#[error("malformed {what}")]
pub struct Malformed {
    /// The part that is malformed.
    pub what: &'static str,
}

impl Payload {
    /// The kind number used on disk and on the wire.
    #[must_use]
    pub const fn kind(&self) -> u32 {
        match self {
            Self::Noop => NOOP,
            Self::Command(_) => COMMAND,
            Self::Membership(_) => MEMBERSHIP,
            Self::Session(_) => SESSION,
            Self::Digest => DIGEST,
            Self::Secret(_) => SECRET,
            Self::Unknown { kind, .. } => *kind,
        }
    }

    /// The encoded body. A command is not copied.
    #[must_use]
    pub fn body(&self) -> Bytes {
        match self {
            Self::Noop | Self::Digest => Bytes::new(),
            Self::Command(bytes) | Self::Session(bytes) | Self::Unknown { body: bytes, .. } => {
                bytes.clone()
            }
            Self::Membership(membership) => membership.encode().into(),
            Self::Secret(secret) => Bytes::copy_from_slice(&secret.0),
        }
    }

    /// Decodes a payload. An unknown kind is preserved as [`Payload::Unknown`].
    ///
    /// # Errors
    ///
    /// Fails if `body` is not valid for a known `kind`.
    pub fn from_parts(kind: u32, body: Bytes) -> Result<Self, Malformed> {
        match kind {
            NOOP if body.is_empty() => Ok(Self::Noop),
            DIGEST if body.is_empty() => Ok(Self::Digest),
            NOOP | DIGEST => Err(Malformed { what: "empty entry" }),
            COMMAND => Ok(Self::Command(body)),
            MEMBERSHIP => Ok(Self::Membership(Box::new(Membership::decode(&body)?))),
            SESSION => Ok(Self::Session(body)),
            SECRET => {
                let bytes = body[..].try_into().map_err(|_| Malformed { what: "secret entry" })?;
                Ok(Self::Secret(Secret(bytes)))
            }
            kind => Ok(Self::Unknown { kind, body }),
        }
    }
}

impl Membership {
    /// Encodes the membership.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.size() + 16);
        for set in [&self.voters, &self.outgoing, &self.learners] {
            put_length(&mut out, set.len());
            set.iter().for_each(|id| out.put_u128_le(id.0));
        }
        put_length(&mut out, self.nodes.len());
        for (id, node) in &self.nodes {
            out.put_u128_le(id.0);
            for text in [&node.name, &node.address] {
                put_length(&mut out, text.len());
                out.put_slice(text.as_bytes());
            }
        }
        // Each optional field has a number and a length, so that a decoder can skip one that it
        // does not know.
        if !self.wishes.is_empty() {
            out.put_u32_le(PROMOTIONS);
            put_length(&mut out, 4 + 32 * self.wishes.len());
            put_length(&mut out, self.wishes.len());
            for (id, replaces) in &self.wishes {
                out.put_u128_le(id.0);
                out.put_u128_le(replaces.unwrap_or_default().0);
            }
        }
        if self.level > 0 || self.nodes.values().any(|node| node.level > 0) {
            out.put_u32_le(LEVELS);
            put_length(&mut out, 8 + 20 * self.nodes.len());
            out.put_u32_le(self.level);
            put_length(&mut out, self.nodes.len());
            for (id, node) in &self.nodes {
                out.put_u128_le(id.0);
                out.put_u32_le(node.level);
            }
        }
        out
    }

    /// Decodes a membership from the whole of `from`.
    ///
    /// # Errors
    ///
    /// Fails if the input is not exactly one membership, or a member is missing from `nodes`.
    pub fn decode(mut from: &[u8]) -> Result<Self, Malformed> {
        const MALFORMED: Malformed = Malformed { what: "membership" };
        let voters = take_ids(&mut from).ok_or(MALFORMED)?;
        let outgoing = take_ids(&mut from).ok_or(MALFORMED)?;
        let learners = take_ids(&mut from).ok_or(MALFORMED)?;
        let mut membership = Self { voters, outgoing, learners, ..Self::default() };
        for _ in 0..take_length(&mut from, 24).ok_or(MALFORMED)? {
            let id = NodeId(from.try_get_u128_le().map_err(|_| MALFORMED)?);
            let name = take_text(&mut from).ok_or(MALFORMED)?;
            let address = take_text(&mut from).ok_or(MALFORMED)?;
            membership.nodes.insert(id, Node { name, address, level: 0 });
        }
        while !from.is_empty() {
            let number = from.try_get_u32_le().map_err(|_| MALFORMED)?;
            let field = take_bytes(&mut from).ok_or(MALFORMED)?;
            match number {
                PROMOTIONS => membership.wishes = take_promotions(field).ok_or(MALFORMED)?,
                LEVELS => membership.take_levels(field).ok_or(MALFORMED)?,
                _ => {}
            }
        }
        let named = membership.members().all(|id| membership.nodes.contains_key(&id));
        let learn = membership.wishes.keys().all(|id| membership.learners.contains(id));
        if named && learn { Ok(membership) } else { Err(MALFORMED) }
    }

    fn take_levels(&mut self, mut from: &[u8]) -> Option<()> {
        self.level = from.try_get_u32_le().ok()?;
        for _ in 0..take_length(&mut from, 20)? {
            let node = self.nodes.get_mut(&NodeId(from.try_get_u128_le().ok()?))?;
            node.level = from.try_get_u32_le().ok()?;
        }
        from.is_empty().then_some(())
    }
}

fn put_length(out: &mut Vec<u8>, length: usize) {
    // A membership is limited to the size of a command, far below 2^32 bytes.
    out.put_u32_le(u32::try_from(length).unwrap_or(u32::MAX));
}

/// Reads a count, and checks that the input can hold that many items of `each` bytes.
fn take_length(from: &mut &[u8], each: usize) -> Option<usize> {
    let length = usize::try_from(from.try_get_u32_le().ok()?).ok()?;
    (length.checked_mul(each)? <= from.len()).then_some(length)
}

fn take_ids(from: &mut &[u8]) -> Option<BTreeSet<NodeId>> {
    let length = take_length(from, 16)?;
    (0..length).map(|_| from.try_get_u128_le().ok().map(NodeId)).collect()
}

fn take_text(from: &mut &[u8]) -> Option<String> {
    core::str::from_utf8(take_bytes(from)?).ok().map(String::from)
}

fn take_bytes<'a>(from: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = take_length(from, 1)?;
    let (bytes, rest) = from.split_at_checked(length)?;
    *from = rest;
    Some(bytes)
}

fn take_promotions(mut from: &[u8]) -> Option<BTreeMap<NodeId, Option<NodeId>>> {
    let length = take_length(&mut from, 32)?;
    let mut wishes = BTreeMap::new();
    for _ in 0..length {
        let id = NodeId(from.try_get_u128_le().ok()?);
        let replaces = NodeId(from.try_get_u128_le().ok()?);
        wishes.insert(id, (replaces != NodeId::default()).then_some(replaces));
    }
    from.is_empty().then_some(wishes)
}

crate::debug_as_display!(Malformed);
