//! Computes the membership that results from a change (dissertation chapter 4).
//!
//! Every change of voters uses joint consensus. A new voter starts as a learner. Its pending
//! promotion is stored in the membership, so any later leader can complete it.

use alloc::collections::BTreeSet;

use crate::{
    error::Reject,
    membership::{Membership, Node},
    types::NodeId,
};

/// A membership change, for [`Input::ChangeMembership`](crate::Input::ChangeMembership). A change
/// that is already in effect succeeds once a quorum has confirmed the leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Change {
    /// Adds a non-voting member, or cancels the pending promotion of an existing learner.
    AddLearner {
        /// The node.
        id: NodeId,
        /// Its name and address.
        node: Node,
    },
    /// Adds a learner and promotes it once it has caught up and both it and all current voters are
    /// responding.
    AddVoter {
        /// The node.
        id: NodeId,
        /// Its name and address.
        node: Node,
    },
    /// Removes a member.
    Remove {
        /// The member.
        id: NodeId,
    },
    /// Turns a voter into a learner, or cancels a learner's pending promotion. A leader that is
    /// demoted transfers leadership once the change is committed.
    Demote {
        /// The member.
        id: NodeId,
    },
    /// Adds a learner that replaces a member in one step, once it has caught up and a quorum of the
    /// new voters is responding. A learner that was to replace the same voter is removed.
    Replace {
        /// The member to remove.
        old: NodeId,
        /// The node to add.
        id: NodeId,
        /// Its name and address.
        node: Node,
    },
    /// Updates a member's address or version. Quorums are unaffected.
    #[doc(alias = "update")]
    Renew {
        /// The member.
        id: NodeId,
        /// Its new details.
        node: Node,
    },
    /// Raises the cluster's feature level. This cannot be undone.
    Raise {
        /// The level.
        level: u32,
    },
}

impl Change {
    /// Returns the first membership of this change. `members` must not be joint.
    pub(crate) fn begin(&self, members: &Membership) -> Result<Membership, Reject> {
        match self {
            Self::AddLearner { id, .. } if members.voters.contains(id) => {
                Err(Reject::AlreadyVoter { node: *id })
            }
            Self::AddVoter { id, .. } if members.voters.contains(id) => Ok(members.clone()),
            Self::AddLearner { id, node } => {
                let mut next = members.with_learner(*id, node, &[])?;
                next.wishes.remove(id);
                Ok(next)
            }
            Self::AddVoter { id, node } => {
                let mut next = members.with_learner(*id, node, &[])?;
                next.wishes.entry(*id).or_insert(None);
                Ok(next)
            }
            Self::Remove { id } => members.without(*id),
            Self::Demote { id } => members.demote(*id),
            Self::Replace { old, id, node } => replace(members, *old, *id, node),
            Self::Renew { id, node } => {
                require_level(members.level, *id, node)?;
                let mut next = members.clone();
                *next.nodes.get_mut(id).ok_or(Reject::UnknownNode { node: *id })? = node.clone();
                Ok(next)
            }
            Self::Raise { level } => {
                members.nodes.iter().try_for_each(|(id, node)| require_level(*level, *id, node))?;
                Ok(Membership { level: members.level.max(*level), ..members.clone() })
            }
        }
    }

    pub(crate) const fn added_node(&self) -> Option<NodeId> {
        match self {
            Self::AddLearner { id, .. } | Self::AddVoter { id, .. } | Self::Replace { id, .. } => {
                Some(*id)
            }
            Self::Remove { .. } | Self::Demote { .. } | Self::Renew { .. } | Self::Raise { .. } => {
                None
            }
        }
    }

    /// Whether `members` already reflects this change.
    pub(crate) fn is_done(&self, members: &Membership) -> bool {
        !members.is_joint()
            && match self {
                Self::AddLearner { id, .. } => members.contains(*id),
                Self::AddVoter { id, .. } => members.voters.contains(id),
                Self::Remove { id } => !members.contains(*id),
                Self::Demote { id } => members.learners.contains(id),
                Self::Replace { old, id, .. } => {
                    let came = members.contains(*id) && !members.wishes.contains_key(id);
                    came && (old == id || !members.contains(*old))
                }
                Self::Renew { id, node } => members.nodes.get(id) == Some(node),
                Self::Raise { level } => members.level >= *level,
            }
    }

    /// Returns a rejection if a later change has removed the node that this one concerns.
    pub(crate) fn superseded(&self, members: &Membership) -> Option<Reject> {
        let (Self::AddLearner { id, .. }
        | Self::AddVoter { id, .. }
        | Self::Replace { id, .. }
        | Self::Renew { id, .. }) = self
        else {
            return None;
        };
        (!members.contains(*id)).then_some(Reject::UnknownNode { node: *id })
    }
}

/// Rejects a node that could not read the entries allowed at `level`.
fn require_level(level: u32, id: NodeId, node: &Node) -> Result<(), Reject> {
    if node.feature_level() >= level { Ok(()) } else { Err(Reject::TooOld { node: id }) }
}

fn replace(
    members: &Membership,
    old: NodeId,
    id: NodeId,
    node: &Node,
) -> Result<Membership, Reject> {
    if old == id || !members.contains(old) {
        // A retry of a partly or fully completed replacement succeeds if the new node is a member.
        let known = members.contains(id);
        return if known { Ok(members.clone()) } else { Err(Reject::UnknownNode { node: old }) };
    }
    if members.voters.contains(&id) {
        return Err(Reject::AlreadyVoter { node: id });
    }
    if members.voters.contains(&old) {
        // A voter has one successor: this request supersedes any that is still pending.
        let mut next = members.clone();
        let pending = members.wishes.iter().filter(|(one, of)| **one != id && **of == Some(old));
        pending.for_each(|(superseded, _)| next.forget(*superseded));
        let mut next = next.with_learner(id, node, &[old])?;
        next.wishes.insert(id, Some(old));
        return Ok(next);
    }
    // The new node inherits the old learner's pending promotion, including the voter to replace.
    let promotion = members.wishes.get(&old).copied();
    let leaves = [old, promotion.flatten().unwrap_or(old)];
    let mut next = members.with_learner(id, node, &leaves)?;
    next.forget(old);
    next.wishes.extend(promotion.map(|replaces| (id, replaces)));
    Ok(next)
}

impl Membership {
    /// Adds a learner, if absent. It may reuse the name or address of a member in `leaves`.
    fn with_learner(&self, id: NodeId, node: &Node, leaves: &[NodeId]) -> Result<Self, Reject> {
        require_level(self.level, id, node)?;
        let mut others =
            self.nodes.iter().filter(|(other, _)| **other != id && !leaves.contains(other));
        for (other, Node { name, address, .. }) in &mut others {
            if !name.is_empty() && *name == node.name {
                return Err(Reject::NameTaken { by: *other });
            }
            if !address.is_empty() && *address == node.address {
                return Err(Reject::AddressTaken { by: *other });
            }
        }
        let mut next = self.clone();
        if next.learners.insert(id) {
            next.nodes.insert(id, node.clone());
        }
        Ok(next)
    }

    /// Removes a learner directly, or a voter through a joint membership.
    fn without(&self, id: NodeId) -> Result<Self, Reject> {
        if !self.voters.contains(&id) {
            let mut next = self.clone();
            next.forget(id);
            return Ok(next);
        }
        let mut voters = self.voters.clone();
        voters.remove(&id);
        if voters.is_empty() {
            return Err(Reject::LastVoter { node: id });
        }
        let mut next = self.enter_joint(voters);
        next.forget_promotions(id);
        Ok(next)
    }

    /// Makes a member a learner. While the membership is joint, a demoted voter is both a learner
    /// and an outgoing voter.
    fn demote(&self, id: NodeId) -> Result<Self, Reject> {
        let mut pending = self.wishes.iter().filter_map(|(new, old)| Some([*new, (*old)?]));
        if !self.contains(id) {
            return Err(Reject::UnknownNode { node: id });
        } else if pending.any(|replacement| replacement.contains(&id)) {
            return Err(Reject::ChangeInProgress);
        }
        let mut next = if self.voters.contains(&id) { self.without(id)? } else { self.clone() };
        next.wishes.remove(&id);
        next.learners.insert(id);
        Ok(next)
    }

    fn forget(&mut self, id: NodeId) {
        self.learners.remove(&id);
        self.nodes.remove(&id);
        self.forget_promotions(id);
    }

    /// Cancels the promotion of `id`. Learners that were to replace `id` are simply promoted.
    fn forget_promotions(&mut self, id: NodeId) {
        self.wishes.remove(&id);
        let replacing = self.wishes.values_mut().filter(|replaces| **replaces == Some(id));
        replacing.for_each(|replaces| *replaces = None);
    }

    /// Returns C(old,new), with `voters` as the new set (dissertation 4.3).
    fn enter_joint(&self, voters: BTreeSet<NodeId>) -> Self {
        let mut next = Self { outgoing: self.voters.clone(), voters, ..self.clone() };
        next.learners.retain(|id| !next.voters.contains(id));
        next
    }

    /// Returns the joint membership that promotes `id` and removes the voter it replaces.
    pub(crate) fn promote(&self, id: NodeId) -> Self {
        let mut voters = self.voters.clone();
        voters.insert(id);
        let replaced = self.wishes.get(&id).copied().flatten();
        if let Some(old) = replaced {
            voters.remove(&old);
        }
        let mut next = self.enter_joint(voters);
        next.wishes.remove(&id);
        if let Some(old) = replaced {
            // A log from an older release may record other successors. They stay learners.
            next.wishes.retain(|_, replaces| *replaces != Some(old));
        }
        next
    }

    pub(crate) fn leave_joint(&self) -> Self {
        let mut next = Self { outgoing: BTreeSet::new(), ..self.clone() };
        next.nodes.retain(|id, _| next.voters.contains(id) || next.learners.contains(id));
        next
    }
}
