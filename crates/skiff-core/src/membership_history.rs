//! Which membership is in force where in the log. A node uses the newest in its log, committed or
//! not (dissertation 4.1); cutting the log brings back the one before.

use alloc::{sync::Arc, vec::Vec};

use crate::{
    membership::Membership,
    types::{Index, NodeId},
};

#[derive(Clone, Debug)]
pub(crate) struct MembershipHistory {
    /// The one in force where the log begins.
    base: (Index, Arc<Membership>),
    /// Those in the log, ascending.
    pub(crate) later: Vec<(Index, Arc<Membership>)>,
}

impl MembershipHistory {
    pub(crate) fn new(
        base: Index,
        membership: Membership,
        later: Vec<(Index, Membership)>,
    ) -> Self {
        let later = later.into_iter().map(|(index, one)| (index, Arc::new(one))).collect();
        Self { base: (base, Arc::new(membership)), later }
    }

    /// The newest, in force now, and where it stands.
    pub(crate) fn latest(&self) -> &(Index, Arc<Membership>) {
        self.later.last().unwrap_or(&self.base)
    }

    /// The one in force at `index`, which is not before the log begins, and where it stands.
    pub(crate) fn at(&self, index: Index) -> &(Index, Arc<Membership>) {
        self.later.iter().rev().find(|(at, _)| *at <= index).unwrap_or(&self.base)
    }

    /// The one in force at `index`, and all after it.
    pub(crate) fn from(&self, index: Index) -> impl Iterator<Item = &Membership> {
        let later = self.later.iter().filter(move |(at, _)| *at > index);
        [self.at(index)].into_iter().chain(later).map(|(_, one)| &**one)
    }

    /// Whether `node` was a member and is none any more.
    pub(crate) fn was_removed(&self, node: NodeId) -> bool {
        !self.latest().1.contains(node) && self.ever_contained(node)
    }

    /// Whether it is news that members without `node` are committed as of `index`, where everything up to
    /// `committed` is known to be. It may know of its removal, but not that it was agreed on. Or it was a member at that
    /// place as far as it knows: then what its log holds there, and behind it, was never agreed on, and says nothing.
    pub(crate) fn confirms_removal(&self, index: Index, node: NodeId, committed: Index) -> bool {
        let is_out = !self.from(index).any(|membership| membership.contains(node));
        is_out || (index > committed && self.at(index).1.contains(node))
    }

    /// Whether `node` has ever been a member here.
    pub(crate) fn ever_contained(&self, node: NodeId) -> bool {
        self.from(Index::ZERO).any(|membership| membership.contains(node))
    }

    /// A membership entry was appended.
    pub(crate) fn append(&mut self, index: Index, membership: Membership) {
        self.later.push((index, Arc::new(membership)));
    }

    /// The log was cut from `from` on.
    pub(crate) fn truncate(&mut self, from: Index) {
        self.later.retain(|(index, _)| *index < from);
    }

    /// The log was compacted: it begins after `index`.
    pub(crate) fn compact(&mut self, index: Index) {
        while self.later.first().is_some_and(|(at, _)| *at <= index) {
            self.base = self.later.remove(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::NodeId;

    fn of(ids: &[u128]) -> Membership {
        Membership::of(ids.iter().map(|id| NodeId(*id)))
    }

    #[test]
    fn what_was_never_agreed_on_does_not_outweigh_a_removal() {
        let mut history = MembershipHistory::new(Index(10), of(&[1, 2, 3]), Vec::new());
        let confirms = |history: &MembershipHistory, index, committed| {
            history.confirms_removal(Index(index), NodeId(3), Index(committed))
        };
        assert!(confirms(&history, 12, 11));
        // As a leader of an earlier term it had begun another change.
        history.append(Index(15), of(&[1, 3]));
        assert!(confirms(&history, 12, 11), "something else stands at 12 here");
        assert!(!confirms(&history, 12, 12), "and it is what was committed");
        assert!(confirms(&history, 16, 11));
        // It was admitted after others had been removed.
        let mut history = MembershipHistory::new(Index(10), of(&[1, 2, 4]), Vec::new());
        history.append(Index(12), of(&[1, 2]));
        history.append(Index(15), of(&[1, 2, 3]));
        assert!(!confirms(&history, 12, 10), "this is known, and what came of it");
        // Whoever begins with a snapshot says where that ends, not where the membership stands.
        assert!(!confirms(&history, 13, 10), "nor is it between the two");
        assert!(confirms(&history, 15, 10), "another change was agreed on in the place of its own");
        // It knows of its removal, and a change that it saw after that was perhaps never agreed on.
        let mut history = MembershipHistory::new(Index(10), of(&[1, 2, 3]), Vec::new());
        history.append(Index(12), of(&[1, 2]));
        history.append(Index(15), of(&[1, 2, 4]));
        assert!(confirms(&history, 12, 10), "it is out by whatever stands here");
    }

    #[test]
    fn config_rollback_exact() {
        // An aborted change must bring back its very predecessor, also when that one stands where
        // the log begins.
        let mut history = MembershipHistory::new(Index(10), of(&[1]), Vec::new());
        history.append(Index(12), of(&[1, 2]));
        history.append(Index(14), of(&[1, 2, 3]));
        assert_eq!(*history.latest().1, of(&[1, 2, 3]));
        history.truncate(Index(13));
        assert_eq!(*history.latest().1, of(&[1, 2]));
        assert_eq!(history.latest().0, Index(12));
        history.truncate(Index(11));
        assert_eq!(*history.latest().1, of(&[1]));
        assert_eq!(history.latest().0, Index(10));
    }
}
