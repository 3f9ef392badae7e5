//! When a copy counts as complete, and when its chunks are removed.

use std::{collections::BTreeSet, iter};

use bytes::Bytes;
use skiff_core::{self as core, HardState, Membership, Position, Term};
use skiff_transport::{Body, Fitness, Profile};

use super::super::*;
use crate::{
    apply::MachineStart,
    testing::{connect, context, leader_with, sent},
    types::LinkId,
};

const PEER: NodeId = NodeId(2);
const BASE: Index = Index(10);
/// Far more request timeouts than a stall takes.
const MANY: usize = 20;

/// A leader whose log starts after `BASE`, with a connected learner that offers the whole feed.
struct Node {
    retention: Retention,
    member: Member,
    cx: Context,
    link: LinkId,
}

impl Node {
    /// The node has yet to list its chunks, and to apply its last entry.
    fn restarted(holds: &[u64]) -> Self {
        Self::restarted_with(holds, &[PEER])
    }

    fn restarted_with(holds: &[u64], learners: &[NodeId]) -> Self {
        let mut cx = context();
        cx.local.settings.feed_hold_bytes = 1000;
        let mut membership = Membership::of([NodeId(1)]);
        membership.learners.extend(learners);
        membership.wishes.insert(PEER, None);
        membership.level = FEED_HOLDS;
        let base = Position::new(1, BASE.0);
        let raft = leader_with(core::Recovered {
            hard_state: HardState { term: Term(1), vote: None },
            base,
            last: base,
            snapshot: base,
            applied: BASE,
            membership,
            ..Default::default()
        });
        let start = MachineStart { checkpoint: Index(0), stored: Index(0), time: None };
        let mut member = Member::new(raft, start, &cx.local);
        let mut retention = Retention::default();
        let instance = cx.local.instance();
        let hold = |index: &u64| FeedHold::new(index.to_string(), instance, Index(*index));
        retention.set_holds(holds.iter().map(hold).collect());
        retention.start(&mut member, &mut cx);
        assert!(matches!(retention.next_task(), Some(FeedTask::List { .. })));
        let link = connect(&mut cx, 2);
        let mut node = Self { retention, member, cx, link };
        node.set_peer_feed(FeedProfile {
            first: Index(1),
            complete_at: BASE.next(),
            released: Index::ZERO,
        });
        node
    }

    fn copying(holds: &[u64]) -> Self {
        let mut node = Self::restarted(holds);
        node.replay();
        node.finish(FeedResult::Listed(Some(Vec::new())));
        node
    }

    fn replay(&mut self) {
        self.member.entries_applied(BASE.next(), &mut self.cx.local);
        self.update();
    }

    fn set_peer_feed(&mut self, feed: FeedProfile) {
        let mut profile = Profile::default();
        profile.fitness = Fitness::Fit;
        profile.feed = Some(feed);
        self.cx.peers.set_profile(self.link, profile);
    }

    fn update(&mut self) {
        self.retention.update(&mut self.member, &mut self.cx);
    }

    fn finish(&mut self, result: FeedResult) {
        self.retention.task_done(result, &mut self.cx);
        self.update();
    }

    fn receive(&mut self, chunk: FeedChunk) {
        self.retention.chunk_received(PEER, chunk, &self.cx);
        self.update();
    }

    /// Lets a request time out.
    fn wait(&mut self, is_peer_heard: bool) {
        let timeout = 2 * self.cx.local.timeouts.repair_response;
        self.cx.local.now = self.cx.local.now.after(timeout);
        if is_peer_heard {
            self.cx.peers.skip(0, &self.cx.local);
        }
        self.update();
    }

    fn profile(&self) -> FeedProfile {
        self.retention.profile(Some(&self.member))
    }

    fn is_complete(&self) -> bool {
        self.profile().complete_at > Index::ZERO
    }

    fn ready_learners(&self) -> BTreeSet<NodeId> {
        promotion::ready_learners(self.retention.copy.is_listing(), &self.member.raft, &self.cx)
    }
}

const fn chunk(first: u64, last: u64, bytes: u64) -> CopiedChunk {
    CopiedChunk { first: Index(first), last: Index(last), log_bytes: bytes, disk_bytes: bytes }
}

#[test]
fn a_node_that_lists_its_chunks_neither_denies_a_copy_nor_promotes() {
    let mut node = Node::restarted(&[2]);
    node.replay();
    assert!(node.profile().first <= Index(3));
    assert!(node.ready_learners().is_empty());
    let fetch = FeedFetch { first: Index(3), last: BASE };
    node.retention.serve(PEER, fetch, &node.member, &mut node.cx);
    assert!(matches!(&sent(&mut node.cx)[..], [.., Body::FeedChunk(chunk)] if chunk.is_busy()));

    node.finish(FeedResult::Listed(Some(vec![chunk(3, 10, 1)])));
    assert_eq!(node.profile().first, Index(3));
    assert_eq!(node.ready_learners(), BTreeSet::from([PEER]));
}

#[test]
fn a_member_without_a_profile_may_have_a_copy() {
    let mut node = Node::copying(&[2]);
    node.cx.peers.set_profile(node.link, Profile::default());
    node.update();
    assert!(!node.is_complete());
    node.set_peer_feed(FeedProfile { first: BASE, complete_at: BASE, released: Index::ZERO });
    node.update();
    assert!(node.is_complete());
}

#[test]
fn a_member_that_was_starting_may_have_the_range_by_now() {
    let mut node = Node::copying(&[2]);
    node.set_peer_feed(NOT_STARTED);
    node.update();
    assert!(!node.is_complete());
    node.wait(true);
    assert!(node.is_complete(), "the member may never start");
}

#[test]
fn two_members_that_lack_a_range_do_not_wait_for_each_other() {
    let mut node = Node::copying(&[2]);
    node.set_peer_feed(FeedProfile {
        first: BASE,
        complete_at: Index::ZERO,
        released: Index::ZERO,
    });
    node.update();
    assert!(node.is_complete());
}

#[test]
fn an_early_refusal_is_soon_forgotten_and_a_later_one_is_not() {
    let mut node = Node::copying(&[2]);
    let asks_again_soon = |node: &mut Node| {
        node.receive(FeedChunk::refusal(Index(3)));
        assert!(node.is_complete());
        node.cx.local.now = node.cx.local.now.after(node.cx.local.timeouts.election);
        node.update();
        !node.is_complete()
    };
    assert!(asks_again_soon(&mut node));
    node.wait(true);
    assert!(!asks_again_soon(&mut node));
}

#[test]
fn refusals_that_alternate_between_two_holds_do_not_stay_early() {
    let mut node = Node::copying(&[2, 5]);
    let mut requests = 0;
    for _ in 0..MANY {
        for first in [Index(3), Index(6)] {
            requests += usize::from(!node.is_complete());
            node.receive(FeedChunk::refusal(first));
        }
        node.cx.local.now = node.cx.local.now.after(node.cx.local.timeouts.election);
        node.update();
    }
    assert!(requests < MANY, "{requests}");
}

#[test]
fn a_silent_source_of_one_hold_does_not_keep_another_hold_from_its_copy() {
    let mut node = Node::restarted_with(&[2, 5], &[PEER, NodeId(3)]);
    let link = connect(&mut node.cx, 3);
    let mut profile = Profile::default();
    profile.fitness = Fitness::Fit;
    profile.feed = Some(FeedProfile { first: Index(6), complete_at: BASE, released: Index::ZERO });
    node.cx.peers.set_profile(link, profile);
    node.replay();
    node.finish(FeedResult::Listed(Some(Vec::new())));
    node.wait(true);
    let mut requested = Vec::new();
    for body in sent(&mut node.cx) {
        if let Body::FeedFetch(range) = body {
            requested.push(range.first);
        }
    }
    assert_eq!(requested, [Index(3), Index(6)]);
}

#[test]
fn a_chunk_that_arrives_twice_makes_the_next_requests_wait_longer() {
    let mut node = Node::copying(&[2]);
    let is_repeated_after_one_timeout = |node: &mut Node| {
        sent(&mut node.cx);
        node.wait(true);
        sent(&mut node.cx).iter().any(|body| matches!(body, Body::FeedFetch(_)))
    };
    let first = FeedChunk { first: Index(3), last: Index(4), content: Bytes::from_static(b"x") };
    assert!(is_repeated_after_one_timeout(&mut node));
    node.receive(first.clone());
    node.receive(first);
    node.finish(FeedResult::Stored(Some(chunk(3, 4, 1))));
    assert!(!is_repeated_after_one_timeout(&mut node));
    assert!(is_repeated_after_one_timeout(&mut node));
}

#[test]
fn a_failed_listing_is_repeated() {
    let mut node = Node::restarted(&[2]);
    node.replay();
    node.finish(FeedResult::ListFailed);
    assert!(node.retention.next_task().is_none());
    node.wait(true);
    node.wait(true);
    assert!(!node.is_complete());
    assert!(matches!(node.retention.next_task(), Some(FeedTask::List { .. })));
}

#[test]
fn a_copy_does_not_stall_while_its_source_is_unreachable_or_busy() {
    let mut node = Node::copying(&[2]);
    for _ in 0..MANY {
        node.wait(false);
        assert!(!node.is_complete());
    }
    for _ in 0..MANY {
        node.receive(FeedChunk::busy());
        node.wait(true);
        assert!(!node.is_complete());
    }
}

#[test]
fn a_chunk_that_does_not_fit_is_not_written_and_causes_no_stall() {
    let mut node = Node::copying(&[2]);
    let room = DiskSpace { free: 2500, own: 2000, total: 4000, ..DiskSpace::default() };
    node.cx.log.space_measured(Some(room), 0, &mut node.cx.local);
    for _ in 0..MANY {
        node.receive(FeedChunk { first: Index(3), last: BASE, content: vec![0; 600].into() });
        assert!(node.retention.next_task().is_none());
        node.wait(true);
        assert!(!node.is_complete());
    }
}

#[test]
fn a_copy_stalls_although_its_range_alternates_and_resumes_with_a_chunk() {
    let mut node = Node::copying(&[2, 5]);
    let mut firsts = BTreeSet::new();
    for _ in 0..MANY {
        // The peer refuses the older hold, and never answers for the newer one.
        node.receive(FeedChunk::refusal(Index(3)));
        node.wait(true);
        for body in sent(&mut node.cx) {
            if let Body::FeedFetch(fetch) = body {
                firsts.insert(fetch.first.0);
            }
        }
    }
    assert_eq!(firsts, BTreeSet::from([3, 6]));
    assert!(node.is_complete());

    node.receive(FeedChunk::refusal(Index(3)));
    node.receive(FeedChunk { first: Index(6), last: Index(7), content: Bytes::new() });
    assert!(matches!(node.retention.next_task(), Some(FeedTask::Store { .. })));
    node.finish(FeedResult::Stored(Some(chunk(6, 7, 1))));
    assert!(!node.is_complete());
}

#[test]
fn only_a_copy_over_its_bound_is_removed_before_the_log_is_replayed() {
    for (bytes, is_removed) in [(999, false), (1000, true)] {
        for holds in [&[][..], &[2]] {
            let mut node = Node::restarted(holds);
            node.finish(FeedResult::Listed(Some(vec![chunk(3, 10, bytes)])));
            assert!(node.retention.awaits_holds);
            let mut tasks = iter::from_fn(|| node.retention.next_task());
            assert_eq!(tasks.any(|task| matches!(task, FeedTask::Remove { .. })), is_removed);
        }
    }
}
