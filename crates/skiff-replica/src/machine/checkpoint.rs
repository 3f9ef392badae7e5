//! The metadata that a persistent state machine stores for Skiff.

use std::fmt;

use bytes::{Buf, BufMut, Bytes};
use skiff_core::{Index, Membership, NodeId, Position, Term};
use skiff_storage::InstanceId;

use super::Emitted;
use crate::types::Malformed;

/// Checkpoint metadata. A persistent state machine stores the latest one, [encoded](Self::encode),
/// in the same transaction as its data.
#[derive(Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Checkpoint {
    /// The cluster instance that owns the data.
    pub instance: InstanceId,
    /// The node that owns the data.
    pub node: NodeId,
    /// The last entry applied to the data.
    pub position: Position,
    /// The membership at that entry.
    pub membership: Membership,
    /// The [encoded](crate::Sessions::encode) client sessions at that entry; may be empty.
    pub sessions: Bytes,
    /// The [version](super::StateMachine::VERSION) of the state machine that wrote the data.
    pub version: u32,
}

/// Omits the sessions, which contain the cluster's secret.
impl fmt::Debug for Checkpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Checkpoint")
            .field("instance", &self.instance)
            .field("node", &self.node)
            .field("position", &self.position)
            .field("membership", &self.membership)
            .field("version", &self.version)
            .finish_non_exhaustive()
    }
}

impl Checkpoint {
    /// The version of the encoding.
    const FORMAT: u8 = 1;

    /// Creates a checkpoint with no sessions and version zero.
    #[must_use]
    pub fn new(
        instance: InstanceId,
        node: NodeId,
        position: Position,
        membership: Membership,
    ) -> Self {
        Self { instance, node, position, membership, ..Self::default() }
    }

    /// Sets the encoded sessions.
    #[must_use]
    pub fn with_sessions(self, sessions: Bytes) -> Self {
        Self { sessions, ..self }
    }

    /// Sets the state machine version.
    #[must_use]
    pub fn with_version(self, version: u32) -> Self {
        Self { version, ..self }
    }

    /// Encodes the checkpoint.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        out.put_u8(Self::FORMAT);
        out.put_u32_le(self.version);
        out.put_u128_le(self.instance.0);
        out.put_u128_le(self.node.0);
        out.put_u64_le(self.position.term.0);
        out.put_u64_le(self.position.index.0);
        let membership = self.membership.encode();
        out.put_u64_le(membership.len() as u64);
        out.put_slice(&membership);
        out.put_slice(&self.sessions);
        out.into()
    }

    /// Decodes a checkpoint.
    ///
    /// # Errors
    ///
    /// If the input is malformed or in a newer format.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut from = bytes;
        let short = |_| Malformed::new("the checkpoint mark is truncated");
        check_format("the checkpoint mark", from.try_get_u8().map_err(short)?, Self::FORMAT)?;
        let version = from.try_get_u32_le().map_err(short)?;
        let instance = InstanceId(from.try_get_u128_le().map_err(short)?);
        let node = NodeId(from.try_get_u128_le().map_err(short)?);
        let term = Term(from.try_get_u64_le().map_err(short)?);
        let index = Index(from.try_get_u64_le().map_err(short)?);
        let length = from.try_get_u64_le().map_err(short)?;
        let length = usize::try_from(length).unwrap_or(usize::MAX);
        let Some((membership, sessions)) = from.split_at_checked(length) else {
            return Err(Malformed::new("the checkpoint mark is truncated"));
        };
        let membership = Membership::decode(membership).map_err(Malformed::new)?;
        let position = Position { term, index };
        let sessions = Bytes::copy_from_slice(sessions);
        Ok(Self { instance, node, position, membership, sessions, version })
    }
}

/// The contents of a state machine when it was opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Opened {
    /// The initial state. An in-memory state machine always opens empty.
    #[default]
    Empty,
    /// Persisted data.
    At {
        /// The last checkpoint.
        mark: Box<Checkpoint>,
        /// The [record](super::Batch::stored) of each later batch, in order. None is reapplied.
        stored: Vec<Bytes>,
    },
}

/// The decoded form of [`Batch::stored`](super::Batch::stored).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stored {
    /// The version of the state machine that wrote it.
    pub(crate) version: u32,
    /// The last entry of the batch.
    pub(crate) last: Index,
    /// The responses to the batch's session commands.
    pub(crate) answers: Vec<(Index, Bytes)>,
    /// The items of its commands.
    pub(crate) emitted: Vec<(Index, Emitted)>,
    /// Its rejected commands; `None` if the node kept no record of rejections.
    pub(crate) rejected: Option<Vec<Index>>,
}

/// The name of a [`Stored`] in error messages.
const RECORD: &str = "the stored batch record";

impl Stored {
    const FORMAT: u8 = 1;
    /// Has the number of commands with items, and those items, before the responses.
    const FORMAT_WITH_ITEMS: u8 = 2;
    /// Has the number of rejected commands, their indexes, and then a record of another format.
    const FORMAT_WITH_REJECTIONS: u8 = 3;

    pub(crate) fn encode(&self) -> Bytes {
        let has_items = !self.emitted.is_empty();
        let mut out = Vec::new();
        if let Some(rejected) = &self.rejected {
            out.put_u8(Self::FORMAT_WITH_REJECTIONS);
            out.put_u64_le(rejected.len() as u64);
            for index in rejected {
                out.put_u64_le(index.0);
            }
        }
        out.put_u8(if has_items { Self::FORMAT_WITH_ITEMS } else { Self::FORMAT });
        out.put_u32_le(self.version);
        out.put_u64_le(self.last.0);
        if has_items {
            out.put_u64_le(self.emitted.len() as u64);
        }
        let emitted = self.emitted.iter().map(|(index, items)| (index, &items.0));
        for (index, bytes) in emitted.chain(self.answers.iter().map(|(at, answer)| (at, answer))) {
            out.put_u64_le(index.0);
            out.put_u64_le(bytes.len() as u64);
            out.put_slice(bytes);
        }
        out.into()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut from = bytes;
        let short = |_| Malformed::new(format!("{RECORD} is truncated"));
        let mut rejected = None;
        if let Some(rest) = from.strip_prefix(&[Self::FORMAT_WITH_REJECTIONS]) {
            from = rest;
            let count = from.try_get_u64_le().map_err(short)?;
            let indexes = (0..count).map(|_| from.try_get_u64_le().map(Index));
            rejected = Some(indexes.collect::<Result<_, _>>().map_err(short)?);
        }
        let format = from.try_get_u8().map_err(short)?;
        let has_items = format != Self::FORMAT;
        if has_items {
            check_format(RECORD, format, Self::FORMAT_WITH_ITEMS)?;
        }
        let version = from.try_get_u32_le().map_err(short)?;
        let last = Index(from.try_get_u64_le().map_err(short)?);
        let mut items_left = if has_items { from.try_get_u64_le().map_err(short)? } else { 0 };
        let mut answers = Vec::new();
        let mut emitted = Vec::new();
        while !from.is_empty() || items_left > 0 {
            let index = Index(from.try_get_u64_le().map_err(short)?);
            let length = from.try_get_u64_le().map_err(short)?;
            let length = usize::try_from(length).unwrap_or(usize::MAX);
            let Some((bytes, rest)) = from.split_at_checked(length) else {
                return Err(Malformed::new(format!("{RECORD} is truncated")));
            };
            let bytes = Bytes::copy_from_slice(bytes);
            if items_left > 0 {
                items_left -= 1;
                emitted.push((index, Emitted(bytes)));
            } else {
                answers.push((index, bytes));
            }
            from = rest;
        }
        Ok(Self { version, last, answers, emitted, rejected })
    }
}

impl Opened {
    /// Data that includes the entries up to `last`, without records of their results. A retry of a
    /// session's command after the checkpoint then finds no response. Internal; not a stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn without_records(mark: Checkpoint, last: Index) -> Self {
        let mut stored = Vec::new();
        if last > mark.position.index {
            stored.push(Stored { version: mark.version, last, ..Stored::default() }.encode());
        }
        Self::At { mark: Box::new(mark), stored }
    }

    /// The last index applied to the data, and the version of the state machine that last wrote it.
    pub(crate) fn last_applied(&self) -> Result<(Index, u32), Malformed> {
        let Self::At { mark, stored } = self else { return Ok((Index::ZERO, 0)) };
        let marked = (mark.position.index, mark.version);
        let Some(last) = stored.last() else { return Ok(marked) };
        let Stored { last, version, .. } = Stored::decode(last)?;
        Ok((last.max(marked.0), version.max(marked.1)))
    }
}

fn check_format(what: &str, found: u8, known: u8) -> Result<(), Malformed> {
    if found == known {
        return Ok(());
    }
    Err(Malformed::new(format!("{what} has format {found}, but this release supports {known}")))
}
