//! Delays the promotion of a learner until it has copied the held feed. A replacement removes the
//! old member with the promotion, and that member may have the last copy.

use std::collections::BTreeSet;

use skiff_core::{Index, NodeId, Raft};

use crate::context::Context;

/// Tells the core which learners it may promote. Every role does, since any voter may lead next.
pub(super) fn restrict(has_holds: bool, is_listing: bool, raft: &mut Raft, cx: &Context) {
    let ready = has_holds.then(|| ready_learners(is_listing, raft, cx));
    raft.restrict_promotions(ready);
}

/// There are none while this node `is_listing` its chunks, because it may have the only copy.
pub(super) fn ready_learners(is_listing: bool, raft: &Raft, cx: &Context) -> BTreeSet<NodeId> {
    let mut ready = BTreeSet::new();
    let (index, members) = raft.committed_membership();
    for learner in members.wishes.keys() {
        if !is_listing && has_copied(*learner, *index, cx) {
            ready.insert(*learner);
        }
    }
    ready
}

/// Whether the learner has applied the holds up to `index`, and copied all that it can of them.
fn has_copied(learner: NodeId, index: Index, cx: &Context) -> bool {
    let Some(link) = cx.links().path(learner) else { return false };
    cx.links().profile(link).feed.is_some_and(|feed| feed.complete_at >= index)
}

#[cfg(test)]
mod tests {
    use skiff_transport::{FeedProfile, Profile};

    use super::*;
    use crate::testing::{connect, context};

    #[test]
    fn a_learner_waits_for_its_copy() {
        let mut cx = context();
        let link = connect(&mut cx, 2);
        assert!(!has_copied(NodeId(2), Index(9), &cx), "its profile has not arrived");
        for (complete_at, expected) in [(8, false), (9, true)] {
            let mut profile = Profile::default();
            profile.feed = Some(FeedProfile {
                first: Index(2),
                complete_at: Index(complete_at),
                released: Index::ZERO,
            });
            cx.peers.set_profile(link, profile);
            assert_eq!(has_copied(NodeId(2), Index(9), &cx), expected);
        }
    }
}
