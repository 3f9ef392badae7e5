//! Shares a congested socket among the channels of a host's groups.
//!
//! # The problem
//!
//! Each group limits its own bytes in flight, but a hundred busy groups together can queue seconds of
//! data. In one first-in, first-out queue, every small write of a quiet group would wait for all of it.
//!
//! # The design
//!
//! The outbox gives the socket only a small batch at a time. All further frames wait here, in one queue
//! for each channel. A batch has two parts. The first goes to the channels with the shortest queues, as
//! `fq_codel` prefers sparse flows, so a quiet group waits for about one batch. The second goes to all
//! channels in turn, so that many quiet groups cannot starve a busy one.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::Bound::{Excluded, Unbounded},
};

use bytes::BytesMut;

/// Each part of a batch ends with the frame that reaches this size.
const PART_BYTES: usize = 64 << 10;
/// A channel is quiet while it has at most this much queued.
pub(super) const QUIET_BYTES: usize = 16 << 10;

#[derive(Debug, Default)]
pub(super) struct FairQueue {
    /// The channels that have frames, by their numbers.
    channels: BTreeMap<u64, ChannelQueue>,
    /// The queued bytes and the number of each of those channels.
    by_bytes: BTreeSet<(usize, u64)>,
    /// The channel that had the last turn.
    turn: u64,
    bytes: usize,
}

#[derive(Debug, Default)]
struct ChannelQueue {
    frames: VecDeque<BytesMut>,
    bytes: usize,
}

impl FairQueue {
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn bytes_of(&self, channel: u64) -> usize {
        self.channels.get(&channel).map_or(0, |queue| queue.bytes)
    }

    pub(super) fn push(&mut self, channel: u64, frame: BytesMut) {
        let queue = self.channels.entry(channel).or_default();
        self.by_bytes.remove(&(queue.bytes, channel));
        self.bytes += frame.len();
        queue.bytes += frame.len();
        queue.frames.push_back(frame);
        self.by_bytes.insert((queue.bytes, channel));
    }

    /// Appends the next frames to `batch`.
    pub(super) fn fill(&mut self, batch: &mut BytesMut) {
        let end = batch.len() + PART_BYTES;
        while batch.len() < end
            && let Some(&(..=QUIET_BYTES, channel)) = self.by_bytes.first()
        {
            self.move_frame(channel, batch);
        }
        let end = batch.len() + PART_BYTES;
        while batch.len() < end
            && let Some(channel) = self.next_turn()
        {
            self.turn = channel;
            self.move_frame(channel, batch);
        }
    }

    fn next_turn(&self) -> Option<u64> {
        let mut later = self.channels.range((Excluded(self.turn), Unbounded));
        later.next().or_else(|| self.channels.first_key_value()).map(|(channel, _)| *channel)
    }

    fn move_frame(&mut self, channel: u64, batch: &mut BytesMut) {
        let Some(queue) = self.channels.get_mut(&channel) else { return };
        let Some(frame) = queue.frames.pop_front() else { return };
        self.by_bytes.remove(&(queue.bytes, channel));
        self.bytes -= frame.len();
        queue.bytes -= frame.len();
        if queue.frames.is_empty() {
            self.channels.remove(&channel);
        } else {
            self.by_bytes.insert((queue.bytes, channel));
        }
        batch.extend_from_slice(&frame);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(label: u8, length: usize) -> BytesMut {
        BytesMut::from(&vec![label; length][..])
    }

    /// The labels of the next batch's frames.
    fn next_batch(queue: &mut FairQueue) -> Vec<u8> {
        let mut batch = BytesMut::new();
        queue.fill(&mut batch);
        let mut labels = batch.to_vec();
        labels.dedup();
        labels
    }

    #[test]
    fn a_quiet_channel_goes_first_and_busy_ones_take_turns_in_their_own_order() {
        let mut queue = FairQueue::default();
        for (channel, label) in [(1, 10), (1, 11), (2, 20), (2, 21)] {
            queue.push(channel, frame(label, PART_BYTES));
        }
        // This frame is small, but must not overtake those of its own channel.
        queue.push(1, frame(12, 1));
        queue.push(3, frame(30, 1));
        queue.push(3, frame(31, 1));
        let batches = [(); 5].map(|()| next_batch(&mut queue));
        assert_eq!(batches, [&[30, 31, 10][..], &[20], &[11], &[12, 21], &[]]);
        assert_eq!(queue.bytes(), 0);
    }

    #[test]
    fn quiet_channels_do_not_starve_a_busy_one() {
        let mut queue = FairQueue::default();
        queue.push(1, frame(1, PART_BYTES));
        for channel in 2..200 {
            queue.push(channel, frame(2, QUIET_BYTES));
        }
        assert_eq!(next_batch(&mut queue), [2, 1]);
    }
}
