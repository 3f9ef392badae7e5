//! Decides, from the members' hashes at one index, which members have diverged.
//!
//! A hash is taken as correct only if a majority of the voters has it, so at most one can be.

use std::collections::BTreeMap;

use skiff_core::{Index, Membership, NodeId};

use crate::{comparison::Comparison, view::member_named};

/// The hashes that are known for one index.
#[derive(Debug)]
pub(super) struct Tally<'m> {
    members: &'m Membership,
    hashes: BTreeMap<NodeId, u64>,
}

/// Of several verdicts on one node, the greatest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    /// No value is known to have a majority.
    Undecided,
    /// The node agrees with a majority.
    Agrees,
    /// A majority agrees on another value.
    Diverged,
}

/// Two states began to differ after the entry `agreed`, if one is known, and by the entry `index`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Difference {
    pub(crate) agreed: Option<Index>,
    pub(crate) index: Index,
}

impl<'m> Tally<'m> {
    pub(super) fn new(members: &'m Membership, hash_of: impl Fn(NodeId) -> Option<u64>) -> Self {
        let hashes = members.nodes.keys().filter_map(|id| Some((*id, hash_of(*id)?))).collect();
        Self { members, hashes }
    }

    pub(super) fn retain(&mut self, counts: impl Fn(NodeId) -> bool) {
        self.hashes.retain(|id, _| counts(*id));
    }

    pub(super) fn hash_of(&self, id: NodeId) -> Option<u64> {
        self.hashes.get(&id).copied()
    }

    /// The number of hashes.
    pub(super) fn known(&self) -> usize {
        self.hashes.len()
    }

    /// The verdict on a node with this hash.
    pub(super) fn verdict(&self, hash: u64) -> Verdict {
        if self.has_majority(hash) {
            return Verdict::Agrees;
        }
        let mut others = self.hashes.values().copied().filter(|other| *other != hash);
        let has_majority = |other| self.has_majority(other);
        if others.any(has_majority) { Verdict::Diverged } else { Verdict::Undecided }
    }

    fn has_majority(&self, hash: u64) -> bool {
        self.members.has_quorum(|id| self.hashes.get(&id) == Some(&hash))
    }

    pub(super) fn is_split(&self) -> bool {
        self.hashes.values().min() != self.hashes.values().max()
    }

    /// Whether all members that take part in the `later` tally were equal in this one.
    pub(super) fn shows_agreement_before(&self, later: &Self) -> bool {
        !self.is_split() && later.hashes.keys().all(|id| self.hashes.contains_key(id))
    }

    /// The members without a hash.
    pub(super) fn silent(&self) -> Vec<NodeId> {
        let ids = self.named_members().map(|(id, _)| id);
        ids.filter(|id| !self.hashes.contains_key(id)).collect()
    }

    /// Sorts the members by their hash: equal to a majority, different, or silent.
    pub(super) fn comparison(&self, index: Index) -> Comparison {
        let mut all = Comparison::new(index);
        let is_split = self.is_split();
        for (id, name) in self.named_members() {
            let names = match self.hashes.get(&id) {
                Some(hash) if self.has_majority(*hash) => &mut all.equal,
                Some(_) if is_split => &mut all.different,
                // The hashes agree, but are too few for a majority.
                Some(_) => continue,
                None => &mut all.silent,
            };
            names.push(name.clone());
        }
        for names in [&mut all.equal, &mut all.different, &mut all.silent] {
            names.sort();
        }
        all
    }

    /// During a replacement two members share a name. Only the new one sends hashes.
    fn named_members(&self) -> impl Iterator<Item = (NodeId, &String)> {
        let all = self.members.nodes.iter().map(|(id, node)| (*id, &node.name));
        all.filter(|(id, name)| member_named(self.members, name) == Some(*id))
    }
}
