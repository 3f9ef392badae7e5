//! A leader replaces a voter only with a learner that has applied what was committed when the
//! replacement began.
//!
//! Learners that do not report their applied index, as those of old releases, are exempt.

use std::collections::{BTreeMap, BTreeSet};

use skiff_replica::{
    Index, Term,
    core::{NodeId, Raft},
    transport::{Body, Envelope},
};

use crate::failure::{Verdict, must};

#[derive(Debug, Default)]
pub(crate) struct Replacements {
    /// The highest index that each node has applied in any of its lives.
    applied: BTreeMap<NodeId, Index>,
    /// The nodes whose profile has had an applied index.
    reporting: BTreeSet<NodeId>,
    /// The pending replacements of each leader, when it was last observed.
    pending: BTreeMap<NodeId, Pending>,
}

#[derive(Debug)]
struct Pending {
    term: Term,
    /// The index that each learner must apply.
    required: BTreeMap<NodeId, Index>,
}

impl Replacements {
    pub(crate) fn sends(&mut self, envelope: &Envelope) {
        if matches!(&envelope.body, Body::Profile(profile) if profile.feed.is_some()) {
            self.reporting.insert(envelope.from);
        }
    }

    pub(crate) fn applied(&mut self, node: NodeId, index: Index) {
        let highest = self.applied.entry(node).or_default();
        *highest = index.max(*highest);
    }

    /// Checks the promotions that a leader has appended since it was last observed.
    pub(crate) fn observe(&mut self, raft: &Raft) -> Verdict {
        let before = self.pending.remove(&raft.id()).filter(|it| it.term == raft.term());
        if !raft.is_leader() {
            return Ok(());
        }
        let members = raft.membership();
        let mut required = before.map(|it| it.required).unwrap_or_default();
        for (learner, index) in &required {
            let applied = self.applied.get(learner).copied().unwrap_or_default();
            let is_checked = members.voters.contains(learner) && self.reporting.contains(learner);
            must(!is_checked || applied >= *index, || {
                format!("{learner} replaces a voter, but has applied only {applied} of {index}")
            })?;
        }
        let (index, committed) = raft.committed_membership();
        required.retain(|learner, _| matches!(members.wishes.get(learner), Some(Some(_))));
        for (learner, replaces) in &members.wishes {
            if replaces.is_some() && committed.contains(*learner) {
                required.entry(*learner).or_insert(*index);
            }
        }
        if !required.is_empty() {
            self.pending.insert(raft.id(), Pending { term: raft.term(), required });
        }
        Ok(())
    }
}
