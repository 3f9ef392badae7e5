//! Lets a busy group omit the periodic hellos and profiles that would tell its members nothing.
//!
//! # The problem
//!
//! Each replica repeats its hello and profile on every connection once per hello interval. For
//! three replicas that is 24 messages, which is as many as six commands need.
//!
//! # The design
//!
//! Repetitions report changes, prompt the retries of a node that is joining or recovering, and show
//! that the sender is alive. So a replica omits them only if all of this holds:
//!
//! - It has sent them twice since anything but its log position changed.
//! - It commits entries and keeps up with the leader, and no member has reported a lag.
//! - The receiver is a member, both are fit to lead, and no learner awaits its promotion.
//!
//! The transport detects failures instead, as it does during sleep.
//!
//! Peers recognise a stale data directory by the log position in earlier hellos, so a replica still
//! sends an occasional one. A member that lags needs recent positions most: it could otherwise elect
//! a peer that has lost the entries which this member lacks too.
//!
//! # An example
//!
//! Entries no longer reach the follower `b`. Its commit index stands still, so `b` resumes its
//! hellos. These show the lag to `a` and `c`, which resume theirs until `b` has caught up.

use skiff_core::{Index, Instant, Raft};
use skiff_transport::{Fitness, Hello, Profile};

use super::links::Links;
use crate::{local::Local, types::LinkId};

/// An unchanged hello is sent again after this many hello intervals: 30 s on a host.
const REFRESH_INTERVALS: u64 = 15;
/// A change is sent in this many intervals, because a connection with a full queue drops messages.
const SENDS_MIN: u32 = 2;

/// A replica's hello and profile at the end of a hello interval.
#[derive(Debug)]
pub(crate) struct Announcement {
    /// Neither has a log position.
    hello: Hello,
    profile: Profile,
    /// The replica's durable commit index.
    committed: Index,
    leader_commit: Index,
    /// The leader's commit index one interval earlier. A member that has not reached it lags.
    due: Index,
    /// In how many intervals all members were sent this content, and when that last happened.
    sends: u32,
    sent_at: Instant,
}

impl Announcement {
    pub(crate) fn new(
        hello: Hello,
        mut profile: Profile,
        leader_commit: Index,
        now: Instant,
    ) -> Self {
        let committed = hello.committed;
        let hello = Hello { durable: Index::ZERO, committed: Index::ZERO, ..hello };
        if let Some(feed) = &mut profile.feed {
            // Zero means that the copy is incomplete. Any other value is the applied index.
            feed.complete_at = feed.complete_at.min(Index(1));
            // Only a member that lags needs this index.
            feed.released = Index::ZERO;
        }
        Self { hello, profile, committed, leader_commit, due: Index::ZERO, sends: 1, sent_at: now }
    }

    /// Continues the history of the previous interval's announcement. Returns whether this one is
    /// redundant; otherwise it counts as sent.
    pub(crate) fn follow(&mut self, previous: &Self, local: &Local) -> bool {
        self.due = previous.leader_commit;
        let is_unchanged = self.hello == previous.hello && self.profile == previous.profile;
        let keeps_up = self.committed > previous.committed && self.committed >= self.due;
        if !is_unchanged || !keeps_up || self.profile.fitness != Fitness::Fit {
            return false;
        }
        self.sends = SENDS_MIN.min(previous.sends + 1);
        let refresh = local.timeouts.election.saturating_mul(REFRESH_INTERVALS);
        let is_recent = local.now.since(previous.sent_at) < refresh;
        let is_redundant = previous.sends >= SENDS_MIN && is_recent;
        if is_redundant {
            self.sent_at = previous.sent_at;
        }
        is_redundant
    }

    /// Has the next announcements sent even if they are unchanged.
    pub(super) const fn repeat(&mut self) {
        self.sends = 0;
    }

    pub(super) fn member_reported(&mut self, hello: &Hello) {
        if hello.committed < self.due {
            self.repeat();
        }
    }
}

/// Whether the silence on `link` may only mean that its peer omits redundant announcements.
pub(super) fn explains_silence(link: LinkId, raft: &Raft, links: &Links, local: &Local) -> bool {
    // The peer's timer may be late.
    let longest = local.timeouts.election.saturating_mul(REFRESH_INTERVALS + 1);
    raft.leader().is_some()
        && needs_no_repetition(link, raft, links)
        && links.get(link).is_some_and(|link| local.now.since(link.hello_at) <= longest)
}

/// Whether the peer on `link` can do without a redundant announcement.
pub(crate) fn needs_no_repetition(link: LinkId, raft: &Raft, links: &Links) -> bool {
    let Some(peer) = links.peer(link) else { return false };
    let members = raft.membership();
    // A peer sends its profile only after it has accepted this node's hello, so the fitness also
    // proves that the handshake is complete.
    links.profile(link).fitness == Fitness::Fit
        && peer.is_member()
        && !peer.hello.leaving
        && members.contains(peer.node)
        && members.wishes.is_empty()
}

#[cfg(test)]
mod tests {
    use skiff_transport::{Digest, FeedProfile};

    use super::*;
    use crate::testing::context;

    type Change = fn(&mut Hello, &mut Profile);

    fn announcement(index: u64, change: Change, now: Instant) -> Announcement {
        let index = Index(index);
        let mut hello = Hello { durable: index, committed: index, ..Hello::default() };
        let mut profile = Profile::default();
        profile.fitness = Fitness::Fit;
        profile.feed = Some(FeedProfile { first: Index(2), complete_at: index, released: index });
        change(&mut hello, &mut profile);
        Announcement::new(hello, profile, index, now)
    }

    #[test]
    fn only_an_advancing_log_position_is_no_news() {
        let local = context().local;
        let first = announcement(3, |_, _| {}, local.now);
        let mut previous = announcement(5, |_, _| {}, local.now);
        assert!(!previous.follow(&first, &local), "the first may have been dropped");
        assert!(announcement(9, |_, _| {}, local.now).follow(&previous, &local));
        let changes: [Change; 6] = [
            |hello, _| hello.committed = Index(5),
            |hello, _| hello.full = true,
            |hello, _| hello.digest = Some(Digest::default()),
            |_, profile| profile.priority = 1,
            |_, profile| profile.feed.as_mut().unwrap().first = Index(3),
            |_, profile| profile.feed.as_mut().unwrap().complete_at = Index::ZERO,
        ];
        for change in changes {
            let mut changed = announcement(9, change, local.now);
            assert!(!changed.follow(&previous, &local), "{changed:?}");
        }
        previous.leader_commit = Index(10);
        assert!(!announcement(9, |_, _| {}, local.now).follow(&previous, &local), "it lags");
    }
}
