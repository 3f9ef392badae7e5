//! Lets a member without space learn from its peers that the holds have moved.
//!
//! A quorum can go on without a member whose disk a hold has filled. That member cannot store the
//! entry that advances or releases the hold, so it would keep its log, and stay full, for ever.
//!
//! Each profile therefore reports the index up to which the sender's holds need no feed. The member
//! uses the index of a peer that is ahead of it, until it has caught up with that peer's holds.
//!
//! For example, a member is stuck at index 900 with a hold at 100. A peer has applied 2,000
//! entries, and its oldest hold is at 1,500. The member compacts its log as if its own hold were
//! there.

use skiff_core::Index;

use crate::{apply::Member, context::Context};

/// What the most advanced peer has reported about its holds.
#[derive(Debug, Default)]
pub(super) struct Release {
    /// The peer's applied index.
    at: Index,
    /// The peer had no hold before this index.
    index: Index,
}

impl Release {
    /// No hold needs the feed up to this index, wherever this member's own state has that hold.
    pub(super) const fn index(&self) -> Index {
        self.index
    }

    pub(super) fn update(&mut self, member: &Member, cx: &Context) {
        // The state machine reports new holds before their entries count as applied. A hold that
        // is newer than the peer's report may lie before its index.
        let known = member.submitted();
        if known > self.at {
            *self = Self::default();
        }
        if !cx.space().is_short() {
            return;
        }
        for peer in member.raft.membership().members() {
            let feed = cx.links().path(peer).and_then(|link| cx.links().profile(link).feed);
            // A peer of an earlier release reports zero, which must not replace another's report.
            if let Some(feed) = feed
                && feed.released > Index::ZERO
                && feed.complete_at > known.max(self.at)
            {
                *self = Self { at: feed.complete_at, index: feed.released };
            }
        }
    }
}
