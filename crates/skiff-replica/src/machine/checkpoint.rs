//! Skiff's own state beside the machine's.

use bytes::{Buf, BufMut, Bytes};
use skiff_core::{Index, Membership, NodeId, Position, Term};
use skiff_storage::InstanceId;

use crate::types::Malformed;

/// What Skiff itself must know again about a machine's data. A machine that is durable by itself
/// keeps the newest one with its data, in the same transaction, as [bytes](Self::encode).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Mark {
    /// The instance of the cluster the data belongs to.
    pub instance: InstanceId,
    /// The node whose data it is.
    pub node: NodeId,
    /// The last entry that is in the data.
    pub position: Position,
    /// The members at that entry.
    pub membership: Membership,
    /// The sessions of clients at that entry, as [bytes](crate::Sessions::encode); none if empty.
    pub sessions: Bytes,
    /// The [version](super::StateMachine::VERSION) of the machine that wrote the data.
    pub version: u32,
}

impl Mark {
    /// The format of its bytes.
    const FORMAT: u8 = 1;

    /// A mark of these parts.
    #[must_use]
    pub fn new(
        instance: InstanceId,
        node: NodeId,
        position: Position,
        membership: Membership,
    ) -> Self {
        Self { instance, node, position, membership, ..Self::default() }
    }

    /// The same with these sessions.
    #[must_use]
    pub fn with_sessions(self, sessions: Bytes) -> Self {
        Self { sessions, ..self }
    }

    /// The same for data that a machine of this version wrote.
    #[must_use]
    pub fn with_version(self, version: u32) -> Self {
        Self { version, ..self }
    }

    /// Its bytes.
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

    /// The mark that these bytes are.
    ///
    /// # Errors
    ///
    /// If they are none, or one of a newer version.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut from = bytes;
        let short = |_| Malformed::new("the mark is too short");
        check_format("the mark", from.try_get_u8().map_err(short)?, Self::FORMAT)?;
        let version = from.try_get_u32_le().map_err(short)?;
        let instance = InstanceId(from.try_get_u128_le().map_err(short)?);
        let node = NodeId(from.try_get_u128_le().map_err(short)?);
        let term = Term(from.try_get_u64_le().map_err(short)?);
        let index = Index(from.try_get_u64_le().map_err(short)?);
        let length = from.try_get_u64_le().map_err(short)?;
        let length = usize::try_from(length).unwrap_or(usize::MAX);
        let Some((membership, sessions)) = from.split_at_checked(length) else {
            return Err(Malformed::new("the mark is too short"));
        };
        let membership = Membership::decode(membership).map_err(Malformed::new)?;
        let position = Position { term, index };
        let sessions = Bytes::copy_from_slice(sessions);
        Ok(Self { instance, node, position, membership, sessions, version })
    }
}

/// What a machine held when it was opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Opened {
    /// Nothing: it is in its first state, and must be brought up to date. A machine that lives in
    /// memory is always so.
    #[default]
    Empty,
    /// Data.
    At {
        /// The mark that was kept with it.
        mark: Box<Mark>,
        /// What was kept of each batch since the mark ([`Batch::stored`](super::Batch::stored)), in
        /// their order. None of these is applied again.
        stored: Vec<Bytes>,
    },
}

/// What an engine that commits by itself keeps of a batch, as bytes, besides the batch's own effects:
/// where it ends, and what commands of sessions answered in it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stored {
    /// The version of the machine that wrote it.
    pub(crate) version: u32,
    /// The last entry of the batch.
    pub(crate) last: Index,
    /// By entry.
    pub(crate) answers: Vec<(Index, Bytes)>,
}

/// What is found wrong says of what.
const KEPT: &str = "what was kept of a batch";

impl Stored {
    const FORMAT: u8 = 1;

    pub(crate) fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        out.put_u8(Self::FORMAT);
        out.put_u32_le(self.version);
        out.put_u64_le(self.last.0);
        for (index, answer) in &self.answers {
            out.put_u64_le(index.0);
            out.put_u64_le(answer.len() as u64);
            out.put_slice(answer);
        }
        out.into()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut from = bytes;
        let short = |_| Malformed::new(format!("{KEPT} is too short"));
        check_format(KEPT, from.try_get_u8().map_err(short)?, Self::FORMAT)?;
        let version = from.try_get_u32_le().map_err(short)?;
        let last = Index(from.try_get_u64_le().map_err(short)?);
        let mut answers = Vec::new();
        while !from.is_empty() {
            let index = Index(from.try_get_u64_le().map_err(short)?);
            let length = from.try_get_u64_le().map_err(short)?;
            let length = usize::try_from(length).unwrap_or(usize::MAX);
            let Some((answer, rest)) = from.split_at_checked(length) else {
                return Err(Malformed::new(format!("{KEPT} is too short")));
            };
            answers.push((index, Bytes::copy_from_slice(answer)));
            from = rest;
        }
        Ok(Self { version, last, answers })
    }
}

impl Opened {
    /// The last entry that is in the data, and the version of the machine that wrote last.
    ///
    /// # Errors
    ///
    /// If what was kept since the mark cannot be read.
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
    Err(Malformed::new(format!("{what} has format {found}, this version of skiff knows {known}")))
}
