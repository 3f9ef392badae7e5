//! A snapshot contains the membership in effect at its last entry, and a node that installs it
//! adopts that membership (dissertation 5.1). A learner is promoted only once caught up (4.2.1).
//!
//! A successful demotion leaves a learner, and a successful removal is committed.
//! `world::clients::changes` checks those two rules.

use std::collections::{BTreeMap, BTreeSet};

use skiff_replica::{
    Index,
    core::{Membership, NodeId},
};

use super::durable_log::DurableLog;
use crate::failure::{Verdict, must};

#[derive(Debug, Default)]
pub(crate) struct Members {
    /// The committed memberships, by entry index.
    agreed: BTreeMap<Index, Membership>,
}

impl Members {
    /// Records an applied membership entry.
    pub(crate) fn applied(&mut self, index: Index, members: &Membership) {
        self.agreed.entry(index).or_insert_with(|| members.clone());
    }

    /// The memberships that were in effect between these indexes.
    fn in_effect(&self, from: Index, to: Index) -> impl Iterator<Item = &Membership> {
        let first = self.agreed.range(..=from).next_back().map_or(from, |(index, _)| *index);
        self.agreed.range(first..=to).map(|(_, members)| members)
    }

    /// Checks that a membership in effect between these indexes lacks one of `ids`.
    pub(crate) fn removed(&self, ids: [NodeId; 2], from: Index, to: Index) -> Verdict {
        let is_removed = |members: &Membership| ids.iter().any(|id| !members.contains(*id));
        // The genesis membership is no entry, but its members are the voters of the first entry.
        let was_outside_genesis = self.agreed.first_key_value().is_none_or(|(index, first)| {
            *index > from && ids.iter().any(|id| !first.is_voter(*id))
        });
        must(was_outside_genesis || self.in_effect(from, to).any(is_removed), || {
            format!("{} was reported as removed, but is a member from {from} to {to}", ids[0])
        })
    }

    /// Checks that a membership in effect between these indexes has one of `ids` as a learner only.
    pub(crate) fn demoted(&self, ids: [NodeId; 2], from: Index, to: Index) -> Verdict {
        let is_demoted = |members: &Membership| {
            ids.iter().any(|id| members.learners.contains(id) && !members.is_voter(*id))
        };
        must(self.in_effect(from, to).any(is_demoted), || {
            format!("{} was reported as demoted, but is no learner from {from} to {to}", ids[0])
        })
    }

    /// Checks the membership of a snapshot that ends at `end`.
    pub(crate) fn snapshot(&self, end: Index, members: &Membership) -> Verdict {
        let Some((index, agreed)) = self.agreed.range(..=end).next_back() else { return Ok(()) };
        must(agreed == members, || {
            format!(
                "the snapshot at {end} has voters {:?}, but membership entry {index} has {:?}",
                members.voters, agreed.voters
            )
        })
    }
}

/// Checks a membership entry that a leader writes: no voter has two pending replacements, and each
/// new voter holds every entry that the leader had when it was elected.
pub(crate) fn promotes(logs: &[DurableLog], members: &Membership, elected: Index) -> Verdict {
    let replaced = || members.wishes.values().flatten();
    must(replaced().count() == replaced().collect::<BTreeSet<_>>().len(), || {
        format!("a voter has two pending replacements: {:?}", members.wishes)
    })?;
    // Voters change only by joint consensus, so no other entry can promote a node.
    if !members.is_joint() {
        return Ok(());
    }
    for id in members.voters.difference(&members.outgoing) {
        // A node that was wiped in the meantime has no log under this ID.
        let held = logs.iter().find(|log| log.node == *id).map(DurableLog::durable_index);
        must(held.is_none_or(|held| held >= elected), || {
            format!(
                "{id} was promoted with its log at {held:?}, but the leader's log ended at \
                 {elected} when it was elected"
            )
        })?;
    }
    Ok(())
}
