//! Serves the feed to members that copy it.

use std::{
    collections::{BTreeSet, VecDeque},
    ops::RangeInclusive,
};

use skiff_core::{Index, NodeId};
use skiff_transport::{Body, FeedChunk, FeedFetch};

use super::FeedTask;
use crate::context::Context;

/// The most reads in flight, which bounds their memory. A peer that gets no answer asks again.
const READS_MAX: usize = 4;

#[derive(Debug, Default)]
pub(super) struct FeedServer {
    /// The peers with a read in flight.
    reading: BTreeSet<NodeId>,
    tasks: VecDeque<FeedTask>,
}

impl FeedServer {
    /// Handles a request, given the range that this node's feed can deliver.
    pub(super) fn requested(
        &mut self,
        peer: NodeId,
        FeedFetch { first, last }: FeedFetch,
        available: &RangeInclusive<Index>,
        cx: &mut Context,
    ) {
        if first < *available.start() || last < first {
            return answer(peer, FeedChunk::refusal(first), cx);
        }
        // A node that lags does not refuse, because it will have the entries.
        let is_applied = first <= *available.end();
        if is_applied && self.reading.len() < READS_MAX && self.reading.insert(peer) {
            let fetch = FeedFetch { first, last: last.min(*available.end()) };
            self.tasks.push_back(FeedTask::Read { peer, fetch });
        }
    }

    pub(super) fn read(&mut self, peer: NodeId, chunk: Option<FeedChunk>, cx: &mut Context) {
        self.reading.remove(&peer);
        if let Some(chunk) = chunk {
            answer(peer, chunk, cx);
        }
    }

    pub(super) fn next_task(&mut self) -> Option<FeedTask> {
        self.tasks.pop_front()
    }
}

pub(super) fn answer(peer: NodeId, chunk: FeedChunk, cx: &mut Context) {
    cx.peers.send_to(peer, Body::FeedChunk(Box::new(chunk)), &mut cx.local);
}
