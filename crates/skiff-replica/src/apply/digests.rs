//! Records each member's digests, and decides whether this node has diverged.
//!
//! A node decides only about itself, from the digests of a majority of the voters at the digest's
//! entry. All nodes use the same voters, so at most one value can have a majority. Without a
//! majority, the node notes the peers from which it differs, because one of them may be the leader.

use std::collections::{BTreeMap, VecDeque};

use skiff_core::{Index, Instant, Membership, NodeId, Position};

use super::tally::{Tally, Verdict};
use crate::{comparison::Comparison, machine::StateDigest};

/// The number of recent digests kept per node, for a node that applies them late.
const KEPT: usize = 8;

#[derive(Debug, Default)]
pub(super) struct Digests {
    /// The interval since the last digest entry has passed.
    pub(super) is_due: bool,
    /// A digest entry that this node has appended but not yet submitted.
    pub(super) appended: Option<Position>,
    /// The last digest entry that this node has appended on request.
    pub(super) requested: Index,
    /// The state machine provides no digest, which only a call can show.
    pub(super) is_unsupported: bool,
    /// Why the last digest could not be computed.
    pub(super) failure: Option<String>,
    /// The peers from which this node differs while no majority agrees, with the index.
    pub(super) disputes: BTreeMap<NodeId, Index>,
    /// The index of the last requested comparison that found all members equal.
    pub(super) confirmed: Index,
    /// This node's digests, by ascending index.
    own: VecDeque<Own>,
    /// The other nodes' digests, newest last.
    received: BTreeMap<NodeId, VecDeque<Received>>,
    /// This node's newest agreement with a majority.
    agreed: Option<Agreement>,
}

/// This node's digest at one entry.
#[derive(Debug)]
struct Own {
    index: Index,
    /// The membership at that entry.
    members: Membership,
    /// `None` while it is computed.
    value: Option<StateDigest>,
    /// When the comparison began, or the first of consecutive ones that were undecided.
    since: Instant,
    /// Whether members differ here, and no majority agrees.
    is_undecided: bool,
    /// The divergence that was last reported.
    reported: Option<Box<Comparison>>,
}

/// Another node's digest.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Received {
    /// That node's state machine version.
    pub(super) version: u32,
    pub(super) index: Index,
    pub(super) digest: StateDigest,
}

/// An entry at which this node had the same digest as a majority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Agreement {
    /// The entry's index.
    pub(super) index: Index,
    /// When the agreement was found.
    pub(super) found_at: Instant,
}

impl Digests {
    /// The state machine computes its digest at `index`. Forgets the digests of former members.
    pub(super) fn begin(&mut self, index: Index, members: Membership, now: Instant) {
        self.received.retain(|node, _| members.contains(*node));
        // Without a majority no node stops, so each comparison finds the same divergence. That must
        // neither postpone its report nor repeat it.
        let undecided = self.own.back().filter(|previous| previous.is_undecided);
        let since = undecided.map_or(now, |previous| previous.since);
        let reported = undecided.and_then(|previous| previous.reported.clone());
        self.own.push_back(Own {
            index,
            members,
            value: None,
            since,
            is_undecided: false,
            reported,
        });
        if self.own.len() > KEPT {
            self.own.pop_front();
        }
    }

    /// `value` is `None` if the digest could not be computed.
    pub(super) fn finish(&mut self, index: Index, value: Option<StateDigest>) {
        let Some(at) = self.own.iter().position(|own| own.index == index) else { return };
        match (value, self.own.get_mut(at)) {
            (Some(value), Some(own)) => own.value = Some(value),
            _ => drop(self.own.remove(at)),
        }
    }

    /// The state was replaced by a snapshot, so its earlier digests no longer describe it.
    pub(super) fn forget_own(&mut self) {
        self.own.clear();
        self.disputes.clear();
    }

    /// Records another node's digest. Returns whether it is new.
    pub(super) fn receive(&mut self, node: NodeId, newest: Received) -> bool {
        let received = self.received.entry(node).or_default();
        if received.back() == Some(&newest) {
            return false;
        }
        received.retain(|earlier| earlier.index != newest.index);
        received.push_back(newest);
        if received.len() > KEPT {
            received.pop_front();
        }
        true
    }

    /// Whether any peer has sent a digest for which `is_wanted` accepts the index.
    pub(super) fn has_received(&self, is_wanted: impl Fn(Index) -> bool) -> bool {
        self.received.values().flatten().any(|one| is_wanted(one.index))
    }

    pub(super) fn newest(&self) -> Option<(Index, &StateDigest)> {
        self.own.iter().rev().find_map(|own| Some((own.index, own.value.as_ref()?)))
    }

    pub(super) const fn agreed(&self) -> Option<Agreement> {
        self.agreed
    }

    /// Returns the index at which this node has diverged, if it has. Only the newest decidable
    /// digest counts: a state that agrees now is correct, whatever it was before.
    pub(super) fn check(&mut self, me: Me, now: Instant) -> Option<Index> {
        self.disputes = self.find_disputes(me);
        let decided = |own: &Own| match self.verdict(own, me) {
            Verdict::Undecided => None,
            verdict => Some((own.index, verdict)),
        };
        let (index, verdict) = self.own.iter().rev().find_map(decided)?;
        if self.has_agreed_at(index) {
            return None;
        }
        if verdict == Verdict::Diverged {
            return Some(index);
        }
        self.agreed = Some(Agreement { index, found_at: now });
        None
    }

    /// An agreement is final. Peers that replay the entry with a faulty program, one after the
    /// other, must not outvote the last correct member.
    fn has_agreed_at(&self, index: Index) -> bool {
        self.agreed.is_some_and(|known| known.index >= index)
    }

    /// Visits the entries in order, so that the newest one with both digests decides for a peer.
    fn find_disputes(&self, me: Me) -> BTreeMap<NodeId, Index> {
        let mut disputes = BTreeMap::new();
        for own in self.own.iter().filter(|own| !self.has_agreed_at(own.index)) {
            let tally = self.tally(own, me);
            let Some(ours) = tally.hash_of(me.node) else { continue };
            if tally.verdict(ours) == Verdict::Agrees {
                disputes.clear();
                continue;
            }
            for peer in own.members.nodes.keys() {
                match tally.hash_of(*peer) {
                    Some(theirs) if theirs == ours => drop(disputes.remove(peer)),
                    Some(_) => drop(disputes.insert(*peer, own.index)),
                    None => {}
                }
            }
        }
        disputes
    }

    fn verdict(&self, own: &Own, me: Me) -> Verdict {
        let Some(ours) = &own.value else { return Verdict::Undecided };
        self.tally(own, me).verdict(ours.common_hash(&self.comparable(own, me)))
    }

    /// Counts the members' digests at this entry, by the parts that all of those digests have.
    fn tally<'o>(&self, own: &'o Own, me: Me) -> Tally<'o> {
        let digests = self.comparable(own, me);
        Tally::new(&own.members, |id| Some(self.digest_of(own, me, id)?.common_hash(&digests)))
    }

    fn comparable<'a>(&'a self, own: &'a Own, me: Me) -> Vec<&'a StateDigest> {
        let members = own.members.nodes.keys().filter_map(|id| self.digest_of(own, me, *id));
        // A leader that has removed itself is no member.
        members.chain(&own.value).collect()
    }

    /// A node's digest at this entry, if it is comparable with this node's. Another state machine
    /// version may hash the same state differently, so its digests are ignored.
    fn digest_of<'a>(&'a self, own: &'a Own, me: Me, id: NodeId) -> Option<&'a StateDigest> {
        let ours = own.value.as_ref()?;
        if id == me.node {
            return Some(ours);
        }
        let mut all = self.received.get(&id)?.iter();
        let same = all.find(|one| one.version == me.version && one.index == own.index)?;
        Some(&same.digest).filter(|theirs| theirs.is_comparable(ours))
    }

    /// The comparison at this entry, and the members without a digest. `None` if this node has no
    /// digest there.
    pub(super) fn compare(&self, index: Index, me: Me) -> Option<(Comparison, Vec<NodeId>)> {
        let own = self.own.iter().find(|own| own.index == index && own.value.is_some())?;
        Some(self.comparison(own, me))
    }

    /// Sorts the members by their digest at `own`'s entry: equal to a majority, different, or
    /// silent. Also returns the IDs of the silent members.
    fn comparison(&self, own: &Own, me: Me) -> (Comparison, Vec<NodeId>) {
        let tally = self.tally(own, me);
        let mut all = tally.comparison(own.index);
        if tally.is_split() {
            let mut earlier = self.own.iter().rev().filter(|it| it.index < own.index);
            let agreed = earlier.find(|it| self.tally(it, me).shows_agreement_before(&tally));
            all.agreed = agreed.map(|it| it.index.0);
        }
        (all, tally.silent())
    }

    /// Returns a comparison with more diverged members than were reported before. Without a
    /// majority it first waits for `delay`, since further digests may be in flight.
    pub(super) fn report(&mut self, me: Me, now: Instant, delay: u64) -> Option<Comparison> {
        let newest = self.own.iter().rposition(|own| own.value.is_some())?;
        let own = self.own.get(newest)?;
        if self.has_agreed_at(own.index) && self.verdict(own, me) == Verdict::Diverged {
            return None;
        }
        let (found, _) = self.comparison(own, me);
        let own = self.own.get_mut(newest)?;
        let is_one_of_many = found.different.len() == 1 && found.equal.is_empty();
        let waits = found.equal.is_empty() && now < own.since.after(delay);
        own.is_undecided = found.equal.is_empty() && !found.different.is_empty();
        let is_new = !found.different.is_empty() && found.adds_to(own.reported.as_deref());
        if is_one_of_many || waits || !is_new {
            return None;
        }
        own.reported = Some(Box::new(found.clone()));
        Some(found)
    }
}

/// This node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Me {
    pub(super) node: NodeId,
    /// Its state machine version.
    pub(super) version: u32,
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: Me = Me { node: NodeId(1), version: 0 };
    const NOW: Instant = Instant(0);

    /// Node 1 of these voters, whose machine had `value` after entry 10.
    fn of(voters: &[u128], value: u64) -> Digests {
        let mut digests = Digests::default();
        let mut members = Membership::of(voters.iter().map(|id| NodeId(*id)));
        members.nodes.iter_mut().for_each(|(id, node)| node.name = id.to_string());
        digests.begin(Index(10), members, NOW);
        digests.finish(Index(10), Some(StateDigest::own(value)));
        digests
    }

    fn hear(digests: &mut Digests, node: u128, index: u64, value: u64) {
        let digest = StateDigest::own(value);
        digests.receive(NodeId(node), Received { version: 0, index: Index(index), digest });
    }

    #[test]
    fn node_is_diverged_only_if_a_majority_has_another_digest() {
        let mut digests = of(&[1, 2, 3], 7);
        hear(&mut digests, 2, 10, 8);
        assert_eq!(digests.check(ME, NOW), None, "one against one");
        hear(&mut digests, 3, 10, 8);
        assert_eq!(digests.check(ME, NOW), Some(Index(10)));
        hear(&mut digests, 3, 10, 7);
        assert_eq!(digests.check(ME, NOW), None, "the newest word of each counts");
        assert_eq!(digests.agreed(), Some(Agreement { index: Index(10), found_at: NOW }));
        hear(&mut digests, 3, 10, 8);
        assert_eq!(
            (digests.check(ME, NOW), digests.report(ME, NOW, 0)),
            (None, None),
            "it is final"
        );
    }

    #[test]
    fn a_dispute_lasts_until_the_peer_or_a_majority_agrees() {
        let members = Membership::of([1, 2, 3, 4, 5].map(NodeId));
        let mut digests = Digests::default();
        let mut disputes_after = |index: u64, peers: &[(u128, u64)]| {
            digests.begin(Index(index), members.clone(), NOW);
            digests.finish(Index(index), Some(StateDigest::own(7)));
            for (node, value) in peers {
                hear(&mut digests, *node, index, *value);
            }
            assert_eq!(digests.check(ME, NOW), None);
            digests.disputes.iter().map(|(node, at)| (node.0, at.0)).collect::<Vec<_>>()
        };
        assert_eq!(disputes_after(10, &[(2, 8), (3, 9), (4, 7)]), [(2, 10), (3, 10)]);
        assert_eq!(disputes_after(11, &[]), [(2, 10), (3, 10)]);
        assert_eq!(disputes_after(12, &[(2, 7)]), [(3, 10)]);
        assert_eq!(disputes_after(13, &[(2, 7), (3, 9), (4, 7)]), []);
    }

    #[test]
    fn peers_with_conflicting_digests_form_no_majority() {
        let mut digests = of(&[1, 2, 3, 4, 5], 7);
        for (node, value) in [(2, 8), (3, 8), (4, 9), (5, 9)] {
            hear(&mut digests, node, 10, value);
        }
        assert_eq!(digests.check(ME, NOW), None);
        let (found, silent) = digests.compare(Index(10), ME).expect("it was looked at");
        assert_eq!((found.equal.len(), found.different.len(), silent.len()), (0, 5, 0));
    }

    #[test]
    fn digests_of_non_voters_and_other_versions_are_ignored() {
        let mut digests = of(&[1, 2, 3], 7);
        for node in 4..9 {
            hear(&mut digests, node, 10, 8);
        }
        for node in [2, 3] {
            let digest = StateDigest::own(8);
            digests.receive(NodeId(node), Received { version: 1, index: Index(10), digest });
        }
        assert_eq!(digests.check(ME, NOW), None);
        assert_eq!(digests.compare(Index(10), ME).expect("it was looked at").1.len(), 2);
    }

    #[test]
    fn lagging_node_is_checked_against_recent_peer_digests() {
        let mut digests = Digests::default();
        for index in 1..=20 {
            hear(&mut digests, 2, index, 8);
            hear(&mut digests, 3, index, 8);
        }
        digests.begin(Index(12), Membership::of([1, 2, 3].map(NodeId)), NOW);
        digests.finish(Index(12), Some(StateDigest::own(7)));
        assert_eq!(digests.check(ME, NOW), None, "that is too long ago");
        digests.begin(Index(13), Membership::of([1, 2, 3].map(NodeId)), NOW);
        assert_eq!(digests.check(ME, NOW), None, "it is being worked out");
        digests.finish(Index(13), Some(StateDigest::own(7)));
        assert_eq!(digests.check(ME, NOW), Some(Index(13)));
        digests.forget_own();
        assert_eq!(digests.check(ME, NOW), None, "the machine was given another state");
    }

    #[test]
    fn matching_digest_supersedes_an_earlier_mismatch() {
        let mut digests = of(&[1, 2, 3], 7);
        digests.begin(Index(11), Membership::of([1, 2, 3].map(NodeId)), NOW);
        digests.finish(Index(11), Some(StateDigest::own(5)));
        for node in [2, 3] {
            hear(&mut digests, node, 10, 8);
            hear(&mut digests, node, 11, 5);
        }
        assert_eq!(digests.check(ME, NOW), None);
        assert_eq!(digests.agreed(), Some(Agreement { index: Index(11), found_at: NOW }));
    }

    #[test]
    fn further_digests_neither_postpone_nor_repeat_a_report_without_a_majority() {
        let mut digests = Digests::default();
        let members = of(&[1, 2], 7).own.remove(0).expect("it has a digest").members;
        let mut reports = Vec::new();
        for round in 0..20 {
            digests.begin(Index(round), members.clone(), Instant(round));
            digests.finish(Index(round), Some(StateDigest::own(7)));
            hear(&mut digests, 2, round, 8);
            reports.extend(digests.report(ME, Instant(round), 5).map(|found| found.index));
        }
        assert_eq!(reports, [Index(5)]);
    }

    #[test]
    fn divergence_is_reported_once_and_delayed_without_a_majority() {
        let mut digests = of(&[1, 2, 3], 7);
        assert_eq!(digests.report(ME, NOW, 5), None);
        hear(&mut digests, 2, 10, 8);
        assert_eq!(digests.report(ME, NOW, 5), None, "the third may be about to decide it");
        let found = digests.report(ME, Instant(5), 5).expect("it has not");
        assert_eq!(
            (found.different.join(" "), found.silent.join(" ")),
            ("n1 n2".into(), "n3".into())
        );
        assert_eq!(digests.report(ME, Instant(6), 5), None);
        let mut digests = of(&[1, 2, 3], 7);
        hear(&mut digests, 2, 10, 8);
        hear(&mut digests, 3, 10, 7);
        let found = digests.report(ME, NOW, 5).expect("a majority is sure");
        assert_eq!(
            (found.equal.join(" "), found.different.join(" ")),
            ("n1 n3".into(), "n2".into())
        );
        assert_eq!(digests.report(ME, NOW, 5), None);
    }
}
