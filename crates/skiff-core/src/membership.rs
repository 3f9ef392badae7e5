//! Cluster membership and its quorums (dissertation chapter 4).

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
};

use crate::{quorum, types::NodeId};

/// The members of a cluster at one log index. The dissertation calls this a configuration.
///
/// While `outgoing` is not empty the membership is *joint* (dissertation 4.3): elections and
/// commits need a majority of `voters` and a majority of `outgoing`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Membership {
    /// The voting members; the new set while joint.
    pub voters: BTreeSet<NodeId>,
    /// The old voters while joint; otherwise empty.
    pub outgoing: BTreeSet<NodeId>,
    /// Members that receive the log but do not count towards a quorum. A voter whose demotion is in
    /// progress is also in `outgoing`, and counts there.
    pub learners: BTreeSet<NodeId>,
    /// The details of every member.
    pub nodes: BTreeMap<NodeId, Node>,
    /// Pending promotions: learners that become voters once ready, each with the voter it replaces,
    /// if any. They are stored in the log so that any leader can complete them.
    #[doc(alias = "pending promotions")]
    pub wishes: BTreeMap<NodeId, Option<NodeId>>,
    /// The feature level in use. Every member must support it.
    pub level: u32,
}

/// A member's details.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Node {
    /// The name chosen by the user.
    pub name: String,
    /// The listen address in the transport's notation; empty if the node does not listen.
    pub address: String,
    /// The last reported feature level; zero if unknown. The upper bits hold the [state machine
    /// version](Self::machine_version).
    pub level: u32,
}

impl Node {
    const LEVEL_BITS: u32 = 6;
    /// Older releases compare all bits of `level` with a level below this one. For a node at this
    /// level or above, the upper bits cannot change the result.
    const VERSIONED_FROM: u32 = 3;

    /// The feature level that the member last reported; zero if unknown.
    #[must_use]
    pub const fn feature_level(&self) -> u32 {
        self.level % (1 << Self::LEVEL_BITS)
    }

    /// A lower bound of the state machine version that the member last reported.
    #[must_use]
    pub const fn machine_version(&self) -> u32 {
        self.level >> Self::LEVEL_BITS
    }

    /// Records the member's state machine version, if its feature level allows that.
    #[must_use]
    pub fn with_machine_version(mut self, version: u32) -> Self {
        if self.feature_level() >= Self::VERSIONED_FROM {
            let version = version.min(u32::MAX >> Self::LEVEL_BITS);
            self.level = self.feature_level() | version << Self::LEVEL_BITS;
        }
        self
    }
}

impl Membership {
    /// A membership of unnamed voters, for tests and for peers known only by ID.
    #[must_use]
    pub fn of(voters: impl IntoIterator<Item = NodeId>) -> Self {
        let voters: BTreeSet<NodeId> = voters.into_iter().collect();
        let nodes = voters.iter().map(|id| (*id, Node::default())).collect();
        Self { voters, nodes, ..Self::default() }
    }

    /// Whether this is a joint membership.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Whether `id` is a voter in either the old or the new set.
    #[must_use]
    pub fn is_voter(&self, id: NodeId) -> bool {
        self.voters.contains(&id) || self.outgoing.contains(&id)
    }

    /// Whether `id` is a voter or a learner.
    #[must_use]
    pub fn contains(&self, id: NodeId) -> bool {
        self.is_voter(id) || self.learners.contains(&id)
    }

    /// All members in ascending order, without duplicates.
    pub fn members(&self) -> impl Iterator<Item = NodeId> {
        let mut all: BTreeSet<NodeId> = self.voters.clone();
        all.extend(&self.outgoing);
        all.extend(&self.learners);
        all.into_iter()
    }

    /// Whether the voters for which `agrees` holds form a quorum. False if there are no voters.
    ///
    /// Joint consensus (dissertation 4.3) requires separate majorities of the old and new voters. A
    /// joint quorum overlaps every quorum of either set, so the two never decide independently.
    #[must_use]
    pub fn has_quorum(&self, agrees: impl Fn(NodeId) -> bool) -> bool {
        quorum::is_majority(&self.voters, &agrees)
            && (self.outgoing.is_empty() || quorum::is_majority(&self.outgoing, &agrees))
    }

    /// The largest `value` that a quorum has reached; `None` if there are no voters.
    #[must_use]
    pub fn reached<T: Ord + Copy>(&self, value: impl Fn(NodeId) -> T) -> Option<T> {
        // Joint consensus needs both majorities, so neither set of voters decides alone (4.3).
        let incoming = quorum::reached(&self.voters, &value)?;
        match quorum::reached(&self.outgoing, &value) {
            Some(outgoing) => Some(incoming.min(outgoing)),
            None => Some(incoming),
        }
    }

    /// Approximate size in bytes.
    #[cold]
    #[must_use]
    pub fn size(&self) -> usize {
        let ids = self.voters.len() + self.outgoing.len() + self.learners.len();
        let nodes: usize = self.nodes.values().map(|n| 48 + n.name.len() + n.address.len()).sum();
        let wishes = if self.wishes.is_empty() { 0 } else { 16 + 32 * self.wishes.len() };
        16 * ids + nodes + wishes
    }
}
