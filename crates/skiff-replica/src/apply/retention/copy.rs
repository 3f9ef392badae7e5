//! Copies the held part of the feed that precedes the node's log.
//!
//! Each member's profile tells from which index on it can deliver its feed. The node asks such a
//! peer for the first range that a hold needs and that it lacks, stores the answer, and repeats.
//! The feed is committed and equal on all members, so any answer for that range is right, however
//! late it is and whichever peer sent it. The stored chunks are the only durable state.
//!
//! While a copy is *expected*, feeds wait for it, the node is not promoted, and its group stays
//! awake. That ends when no peer has the range, or when peers that are up leave its requests
//! unanswered. The node then keeps trying, but nothing waits for it. Time alone never ends it: a
//! node that is cut off, or whose disk is low, says nothing about the copies of its peers.

use std::collections::{BTreeMap, BTreeSet};

use skiff_core::{Index, Instant, NodeId};
use skiff_transport::{Body, FeedChunk, FeedFetch, Fitness};

use super::{CopiedChunk, FeedTask, NOT_STARTED, chunks::Chunks};
use crate::{apply::Member, context::Context, log_io::space_policy::free_outside_log};

/// The copy has stalled after this many requests without an answer.
const UNANSWERED_MAX: u32 = 5;
/// On a slow link, the timeout of a request doubles at most this often.
const DOUBLINGS_MAX: u32 = 4;

#[derive(Debug, Default)]
pub(super) struct FeedCopy {
    chunks: Chunks,
    store: Store,
    task: Option<FeedTask>,
    request: Option<Request>,
    /// The requests that a reachable peer has left unanswered since the last stored chunk.
    unanswered: u32,
    /// Counts the timeouts, so that the next request goes to another peer.
    timeouts: usize,
    /// How often the timeout of a request is doubled, because the link is slow.
    doublings: u32,
    refusals: Vec<Refusal>,
    /// When the node first tried to copy the ranges that start at these indexes.
    needed_since: BTreeMap<Index, Instant>,
    /// The store is not used before this time, because it has failed or lacks space.
    retry_at: Instant,
    /// The bytes stored since free space was last measured.
    unmeasured: u64,
    expected_from: Option<Index>,
}

/// The state of the driver's store of chunks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Store {
    #[default]
    Unlisted,
    Listing,
    /// It is listed again at `retry_at`.
    ListFailed,
    Idle,
    Writing,
    /// It cannot keep chunks.
    Unusable,
}

/// The request in flight, which times out at `until`.
#[derive(Clone, Copy, Debug)]
struct Request {
    peer: NodeId,
    range: FeedFetch,
    sent_at: Instant,
    until: Instant,
}

/// A missing range that a peer claims to have.
#[derive(Clone, Copy, Debug)]
struct Offer {
    peer: NodeId,
    range: FeedFetch,
}

/// A peer could not deliver the entry at `index`, for example because its history is lost.
#[derive(Clone, Copy, Debug)]
struct Refusal {
    peer: NodeId,
    index: Index,
    until: Instant,
}

impl FeedCopy {
    pub(super) const fn chunks(&self) -> &Chunks {
        &self.chunks
    }

    /// Whether the store may have chunks that are not known yet.
    pub(super) const fn is_listing(&self) -> bool {
        matches!(self.store, Store::Listing | Store::ListFailed)
    }

    pub(super) const fn is_writing(&self) -> bool {
        matches!(self.store, Store::Writing)
    }

    /// Whether the store can never keep a chunk.
    pub(super) const fn is_unusable(&self) -> bool {
        matches!(self.store, Store::Unusable)
    }

    pub(super) const fn expected_from(&self) -> Option<Index> {
        self.expected_from
    }

    pub(super) const fn next_task(&mut self) -> Option<FeedTask> {
        self.task.take()
    }

    pub(super) const fn space_measured(&mut self) {
        self.unmeasured = 0;
    }

    /// Neither copies nor removes anything, because the holds or the chunks are not known yet.
    pub(super) fn wait(&mut self, expected_from: Option<Index>, cx: &Context) {
        let is_retry_due = self.store == Store::ListFailed && self.retry_at <= cx.local.now;
        if self.store == Store::Unlisted || is_retry_due {
            self.store = Store::Listing;
            self.task = Some(FeedTask::List { instance: cx.local.instance() });
        }
        self.expected_from = expected_from.filter(|_| self.store != Store::Unusable);
    }

    /// Takes the next step. `held` has the holds before the log's base, in ascending order.
    pub(super) fn update(&mut self, held: &[Index], member: &Member, cx: &mut Context) {
        if !matches!(self.store, Store::Idle | Store::Writing) {
            return self.wait(held.first().map(|index| index.next()), cx);
        }
        let now = cx.local.now;
        self.remove_unheld(held);
        self.refusals.retain(|refusal| now < refusal.until);
        if let Some(request) = self.request.take_if(|request| request.until <= now) {
            self.timeouts += 1;
            // Without a leader, a restarted peer cannot apply the entries that it has.
            if is_reachable(request.peer, cx) && member.raft.leader().is_some() {
                self.unanswered = self.unanswered.saturating_add(1);
            }
        }

        let ranges = self.missing_ranges(held, member);
        let offers = self.offers(&ranges, member, cx);
        let offered = offers.first().map(|offer| offer.range);
        let Some(range) = offered.or_else(|| ranges.first().copied()) else {
            self.unanswered = 0;
            self.doublings = 0;
            self.needed_since.clear();
            self.expected_from = None;
            return;
        };
        self.note_need(range.first, held, now);
        // The next profile of such a member may offer the range. The wait for it is limited, since
        // a full disk can delay a start for ever.
        let awaits_profile =
            self.is_recent_need(range.first, cx) && has_starting_member(member, cx);
        // Either condition ends the wait for the copy, but not the attempts to make it.
        let is_stalled = self.unanswered >= UNANSWERED_MAX;
        let is_lost = offers.is_empty() && knows_sources(member, cx) && !awaits_profile;
        self.expected_from = (!is_stalled && !is_lost).then_some(range.first);

        if !offers.is_empty() && self.request.is_none() && self.may_store(cx) {
            let Offer { peer, range } = offers[self.timeouts % offers.len()];
            let until = now.after(request_timeout(self.doublings, cx));
            self.request = Some(Request { peer, range, sent_at: now, until });
            cx.peers.send_to(peer, Body::FeedFetch(range), &mut cx.local);
        }
    }

    /// Handles a peer's answer: has a chunk stored, or notes that the peer is busy or lacks the
    /// range.
    pub(super) fn received(&mut self, peer: NodeId, chunk: FeedChunk, cx: &Context) {
        if chunk.is_busy() {
            // The request is repeated when it times out. No chunk is in flight, however slow the link.
            if let Some(request) = &mut self.request {
                request.until = request.until.min(cx.local.now.after(request_timeout(0, cx)));
            }
            self.unanswered = 0;
            return;
        }
        // The sender is not compared, since a late answer from an earlier peer is just as valid.
        let is_answer = |request: &mut Request| {
            chunk.first == request.range.first && chunk.last <= request.range.last
        };
        let Some(request) = self.request.take_if(is_answer) else {
            // A repeated request was answered twice, so the first answer was only slow. Further
            // copies would delay each later chunk more.
            self.doublings = DOUBLINGS_MAX.min(self.doublings + 1);
            return;
        };
        // A long timeout also delays the detection of a lost request.
        if cx.local.now.since(request.sent_at) < request_timeout(self.doublings, cx) / 4 {
            self.doublings = self.doublings.saturating_sub(1);
        }
        if chunk.is_refusal() {
            // Right after a hold is created, the peer may be about to copy the range itself.
            let is_early = self.is_recent_need(chunk.first, cx);
            let timeouts = &cx.local.timeouts;
            let delay = if is_early { timeouts.election } else { timeouts.snapshot_retry };
            let until = cx.local.now.after(delay);
            self.refusals.push(Refusal { peer, index: chunk.first, until });
        } else {
            self.store(chunk, cx);
        }
    }

    /// Has a chunk stored, if that is possible now.
    pub(super) fn store(&mut self, chunk: FeedChunk, cx: &Context) {
        if !self.has_space(chunk.content.len(), cx) {
            // The attempt to write it would fill the disk.
            self.retry_at = cx.local.now.after(cx.local.timeouts.snapshot_retry);
        } else if self.store == Store::Idle {
            self.store = Store::Writing;
            self.task = Some(FeedTask::Store { instance: cx.local.instance(), chunk });
        }
    }

    pub(super) fn listed(&mut self, chunks: Option<Vec<CopiedChunk>>) {
        self.store = if chunks.is_some() { Store::Idle } else { Store::Unusable };
        for chunk in chunks.into_iter().flatten() {
            self.chunks.insert(chunk);
        }
    }

    pub(super) fn list_failed(&mut self, cx: &Context) {
        self.store = Store::ListFailed;
        self.retry_at = cx.local.now.after(cx.local.timeouts.snapshot_retry);
    }

    pub(super) fn stored(&mut self, chunk: Option<CopiedChunk>, cx: &Context) {
        self.store = Store::Idle;
        if let Some(chunk) = chunk {
            self.chunks.insert(chunk);
            self.unmeasured += chunk.disk_bytes;
            self.unanswered = 0;
        } else {
            self.retry_at = cx.local.now.after(cx.local.timeouts.snapshot_retry);
            // The peer may have sent a malformed chunk.
            self.timeouts += 1;
        }
    }

    pub(super) const fn removed(&mut self) {
        self.store = Store::Idle;
    }

    /// Removes the chunks that none of these holds, in ascending order, needs.
    pub(super) fn remove_unheld(&mut self, held: &[Index]) {
        if self.store != Store::Idle {
            return;
        }
        let oldest = held.first().copied().unwrap_or(Index(u64::MAX));
        let firsts = self.chunks.remove_through(oldest);
        if !firsts.is_empty() {
            self.store = Store::Writing;
            self.task = Some(FeedTask::Remove { firsts });
        }
    }

    /// Records when a range is first needed, and forgets the ranges that no hold needs any more.
    fn note_need(&mut self, first: Index, held: &[Index], now: Instant) {
        let first_missing = |hold: &Index| self.chunks.first_missing(hold.next());
        let needed: BTreeSet<Index> = held.iter().map(first_missing).collect();
        self.needed_since.retain(|index, _| needed.contains(index));
        self.needed_since.entry(first).or_insert(now);
    }

    /// Whether the profiles of the peers may still be older than the need for a range.
    fn is_recent_need(&self, first: Index, cx: &Context) -> bool {
        let since = self.needed_since.get(&first);
        since.is_some_and(|since| cx.local.now.since(*since) < cx.local.timeouts.peer_silence)
    }

    /// The first missing range of each hold, from the oldest hold on.
    fn missing_ranges(&self, held: &[Index], member: &Member) -> Vec<FeedFetch> {
        let base = member.raft.base().index;
        let mut ranges = Vec::new();
        for hold in held {
            let first = self.chunks.first_missing(hold.next());
            if first > base {
                break;
            }
            let last = self.chunks.next_start(first).map_or(base, |start| start.prev().min(base));
            ranges.push(FeedFetch { first, last });
        }
        ranges
    }

    /// The oldest of `ranges` that each peer can supply, in the order of those ranges. A peer that
    /// has only a later range counts too, because the sources of an older one may never answer.
    fn offers(&self, ranges: &[FeedFetch], member: &Member, cx: &Context) -> Vec<Offer> {
        let mut offers: Vec<Offer> = Vec::new();
        for range in ranges {
            for peer in self.sources(range.first, member, cx) {
                if offers.iter().all(|offer| offer.peer != peer) {
                    offers.push(Offer { peer, range: *range });
                }
            }
        }
        offers
    }

    /// The connected members that claim to have the entry at `index`, and have not refused it.
    fn sources(&self, index: Index, member: &Member, cx: &Context) -> Vec<NodeId> {
        let mut sources = Vec::new();
        for peer in member.raft.membership().members() {
            let feed = cx.links().path(peer).and_then(|link| cx.links().profile(link).feed);
            let has_refused = self.refusals.iter().any(|it| it.peer == peer && it.index == index);
            if feed.is_some_and(|feed| feed.first <= index) && !has_refused {
                sources.push(peer);
            }
        }
        sources
    }

    /// The copy never takes the free space that the log needs, and cannot use the log's files.
    fn has_space(&self, chunk_bytes: usize, cx: &Context) -> bool {
        let bytes = self.unmeasured + chunk_bytes as u64;
        let fits = cx.space().room().is_none_or(|room| free_outside_log(room) >= bytes);
        fits && cx.space().fits_run(usize::try_from(bytes).unwrap_or(usize::MAX))
    }

    /// Whether a further chunk could be stored now.
    pub(super) fn may_store(&self, cx: &Context) -> bool {
        self.has_space(0, cx) && self.store == Store::Idle && self.retry_at <= cx.local.now
    }
}

/// Eight election timeouts, doubled this often.
fn request_timeout(doublings: u32, cx: &Context) -> u64 {
    cx.local.timeouts.repair_response.saturating_mul(2 << doublings)
}

/// A connection can stay open for a while after the network has failed.
fn is_reachable(peer: NodeId, cx: &Context) -> bool {
    let silence = cx.local.timeouts.peer_silence;
    cx.links().of_node(peer).any(|(_, link)| cx.local.now.since(link.heard_at) < silence)
}

/// Whether a connected member had not started when it sent its last profile.
fn has_starting_member(member: &Member, cx: &Context) -> bool {
    let was_starting = |peer| {
        let feed = cx.links().path(peer).and_then(|link| cx.links().profile(link).feed);
        feed == Some(NOT_STARTED)
    };
    member.raft.membership().members().any(was_starting)
}

/// Whether the lack of a source is final. It is not while a connected member's profile is missing,
/// or while this node lags: the hold may have advanced since, to an index that the leader has.
fn knows_sources(member: &Member, cx: &Context) -> bool {
    for peer in member.raft.membership().members() {
        let link = cx.links().path(peer);
        if link.is_some_and(|link| cx.links().profile(link).fitness == Fitness::Unknown) {
            return false;
        }
    }
    if member.raft.is_leader() {
        return true;
    }
    let Some(link) = member.raft.leader().and_then(|leader| cx.links().path(leader)) else {
        return false;
    };
    cx.links().peer(link).is_some_and(|leader| leader.hello.committed <= member.applied())
}
