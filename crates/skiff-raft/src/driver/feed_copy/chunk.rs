//! A copied range of the feed, and its encodings for the wire and the disk.

use std::collections::VecDeque;

use bytes::{Buf, BufMut, Bytes};
use skiff_replica::{
    CopiedChunk, Emitted, Index, InstanceId, LogTime, Position, Term, core::Entry,
    transport::FeedChunk,
};

const FORMAT: u8 = 1;
/// The index, the term, the time and the two lengths of a command.
const RECORD_BYTES: usize = 40;

/// The commands that the entries `first..=last` executed, in order.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Chunk {
    pub(crate) first: Index,
    pub(crate) last: Index,
    pub(crate) commands: VecDeque<CopiedCommand>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct CopiedCommand {
    pub(crate) position: Position,
    pub(crate) time: LogTime,
    pub(crate) command: Bytes,
    pub(crate) emitted: Emitted,
}

impl Chunk {
    pub(super) const fn starting_at(first: Index) -> Self {
        Self { first, last: first.prev(), commands: VecDeque::new() }
    }

    pub(super) fn summary(&self) -> CopiedChunk {
        let mut summary =
            CopiedChunk { first: self.first, last: self.last, log_bytes: 0, disk_bytes: 0 };
        for copied in &self.commands {
            summary.log_bytes += (copied.command.len() + Entry::OVERHEAD) as u64;
            summary.disk_bytes += copied.size() as u64;
        }
        summary
    }

    pub(super) fn to_message(&self) -> FeedChunk {
        let mut content = Vec::new();
        self.put_commands(&mut content);
        FeedChunk { first: self.first, last: self.last, content: content.into() }
    }

    /// `None` if the content is truncated, or its commands are out of order or out of range.
    pub(super) fn from_message(FeedChunk { first, last, mut content }: FeedChunk) -> Option<Self> {
        let mut commands = VecDeque::new();
        let mut previous = first.prev();
        while !content.is_empty() {
            let copied = CopiedCommand::take(&mut content)?;
            if copied.position.index <= previous {
                return None;
            }
            previous = copied.position.index;
            commands.push_back(copied);
        }
        (first <= last && previous <= last).then_some(Self { first, last, commands })
    }

    pub(super) fn to_frame(&self, instance: InstanceId) -> Vec<u8> {
        let mut out = vec![FORMAT];
        out.put_u128_le(instance.0);
        out.put_u64_le(self.first.0);
        out.put_u64_le(self.last.0);
        self.put_commands(&mut out);
        out
    }

    pub(super) fn from_frame(mut frame: Bytes, instance: InstanceId) -> Option<Self> {
        if frame.try_get_u8().ok()? != FORMAT || frame.try_get_u128_le().ok()? != instance.0 {
            return None;
        }
        let first = Index(frame.try_get_u64_le().ok()?);
        let last = Index(frame.try_get_u64_le().ok()?);
        Self::from_message(FeedChunk { first, last, content: frame })
    }

    fn put_commands(&self, out: &mut Vec<u8>) {
        for CopiedCommand { position, time, command, emitted } in &self.commands {
            out.put_u64_le(position.index.0);
            out.put_u64_le(position.term.0);
            out.put_u64_le(time.0);
            for bytes in [command, &emitted.0] {
                out.put_u64_le(bytes.len() as u64);
                out.put_slice(bytes);
            }
        }
    }
}

impl CopiedCommand {
    /// Its encoded size.
    pub(super) fn size(&self) -> usize {
        RECORD_BYTES + self.command.len() + self.emitted.0.len()
    }

    fn take(from: &mut Bytes) -> Option<Self> {
        let index = Index(from.try_get_u64_le().ok()?);
        let term = Term(from.try_get_u64_le().ok()?);
        let time = LogTime(from.try_get_u64_le().ok()?);
        let command = take_bytes(from)?;
        let emitted = Emitted(take_bytes(from)?);
        Some(Self { position: Position { term, index }, time, command, emitted })
    }
}

fn take_bytes(from: &mut Bytes) -> Option<Bytes> {
    let length = usize::try_from(from.try_get_u64_le().ok()?).ok()?;
    (length <= from.len()).then(|| from.split_to(length))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chunk(indexes: &[u64]) -> Chunk {
        let copied = |index: &u64| CopiedCommand {
            position: Position::new(2, *index),
            time: LogTime(3),
            command: "c".into(),
            emitted: Emitted("it".into()),
        };
        Chunk { first: Index(5), last: Index(9), commands: indexes.iter().map(copied).collect() }
    }

    #[test]
    fn a_frame_has_its_documented_format() {
        let numbers = [7, 0, 5, 9, 6, 2, 3, 1].map(u64::to_le_bytes).concat();
        let expected = [&[1][..], &numbers, b"c", &2_u64.to_le_bytes(), b"it"].concat();
        assert_eq!(chunk(&[6]).to_frame(InstanceId(7)), expected);
        assert_eq!(Chunk::from_frame(expected.clone().into(), InstanceId(7)), Some(chunk(&[6])));
        assert_eq!(Chunk::from_frame(expected.into(), InstanceId(8)), None);
    }

    #[test]
    fn a_truncated_or_disordered_chunk_is_rejected() {
        let whole = chunk(&[6]).to_message();
        for length in 1..whole.content.len() {
            let content = whole.content.slice(..length);
            assert_eq!(Chunk::from_message(FeedChunk { content, ..whole }), None);
        }
        for indexes in [[4, 6], [6, 6], [7, 6], [6, 10]] {
            assert_eq!(Chunk::from_message(chunk(&indexes).to_message()), None);
        }
    }
}
