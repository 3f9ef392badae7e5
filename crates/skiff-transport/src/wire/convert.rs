//! Conversions between the small types that all messages share and their protobuf forms.

use skiff_core::{NodeId, Position};

use super::generated as pb;

/// Field numbers of the body variants, as in the schema.
pub(super) mod body {
    pub(in crate::wire) const FIRST: u32 = 16;
    pub(in crate::wire) const HELLO: u32 = 16;
    pub(in crate::wire) const GENESIS: u32 = 17;
    pub(in crate::wire) const REQUEST: u32 = 18;
    pub(in crate::wire) const ANSWER: u32 = 19;
    pub(in crate::wire) const OFFER: u32 = 20;
    pub(in crate::wire) const FETCH: u32 = 21;
    pub(in crate::wire) const FETCHED: u32 = 22;
    pub(in crate::wire) const ADMISSION: u32 = 23;
    pub(in crate::wire) const NEWCOMER: u32 = 24;
    pub(in crate::wire) const NOT_YET: u32 = 25;
    pub(in crate::wire) const OLD_COPY: u32 = 26;
    pub(in crate::wire) const PROGRESS: u32 = 27;
    pub(in crate::wire) const PROFILE: u32 = 28;
    pub(in crate::wire) const CLOCK: u32 = 29;
    pub(in crate::wire) const PIECE: u32 = 30;
    pub(in crate::wire) const GOT: u32 = 31;
    pub(in crate::wire) const PRE_VOTE: u32 = 32;
    pub(in crate::wire) const PRE_VOTE_REPLY: u32 = 33;
    pub(in crate::wire) const VOTE: u32 = 34;
    pub(in crate::wire) const VOTE_REPLY: u32 = 35;
    pub(in crate::wire) const APPEND: u32 = 36;
    pub(in crate::wire) const APPEND_REPLY: u32 = 37;
    pub(in crate::wire) const TIMEOUT_NOW: u32 = 38;
    pub(in crate::wire) const READ_INDEX: u32 = 39;
    pub(in crate::wire) const READ_INDEX_REPLY: u32 = 40;
    pub(in crate::wire) const REMOVED: u32 = 41;
    pub(in crate::wire) const SLEEP: u32 = 64;
    pub(in crate::wire) const WAKE: u32 = 65;
    pub(in crate::wire) const CHANNEL: u32 = 66;
    pub(in crate::wire) const FEED_FETCH: u32 = 67;
    pub(in crate::wire) const FEED_CHUNK: u32 = 68;
    pub(in crate::wire) const RESULTS: u32 = 69;
}

pub(super) const fn id(id: u128) -> pb::Id {
    #[expect(clippy::cast_possible_truncation, reason = "the two halves of a number")]
    let (high, low) = ((id >> 64) as u64, id as u64);
    pb::Id { high, low }
}

pub(super) fn number(id: pb::Id) -> u128 {
    u128::from(id.high) << 64 | u128::from(id.low)
}

/// Converts a node ID to its protobuf form. Zero is omitted.
pub(super) fn node(node: NodeId) -> Option<pb::Id> {
    (node != NodeId::default()).then(|| id(node.0))
}

pub(super) fn node_id(id: Option<pb::Id>) -> NodeId {
    NodeId(id.map_or(0, number))
}

pub(super) const fn position(position: Position) -> pb::Position {
    pb::Position { term: position.term.0, index: position.index.0 }
}

pub(super) fn core_position(position: Option<pb::Position>) -> Position {
    let position = position.unwrap_or_default();
    Position::new(position.term, position.index)
}
