//! A snapshot holds the members in force at its last entry, and whoever installs it follows just these
//! (dissertation 5.1); and a learner becomes a voter only when it has caught up with its leader (4.2.1).

use std::collections::{BTreeMap, BTreeSet};

use skiff_replica::{
    Index,
    core::{Membership, NodeId},
};

use super::ledger::Ledger;
use crate::failure::{Verdict, must};

#[derive(Debug, Default)]
pub(crate) struct Members {
    /// Those that were agreed on, by the index of their entry.
    agreed: BTreeMap<Index, Membership>,
}

impl Members {
    /// An entry was applied that holds these.
    pub(crate) fn applied(&mut self, index: Index, members: &Membership) {
        self.agreed.entry(index).or_insert_with(|| members.clone());
    }

    /// A membership that was in force between these indexes has one of `ids` as a learner only.
    pub(crate) fn demoted(&self, ids: [NodeId; 2], (from, to): (Index, Index)) -> Verdict {
        let first = self.agreed.range(..=from).next_back().map_or(from, |(index, _)| *index);
        let is_demoted = |members: &Membership| {
            ids.iter().any(|id| members.learners.contains(id) && !members.is_voter(*id))
        };
        must(self.agreed.range(first..=to).any(|(_, members)| is_demoted(members)), || {
            format!("{} was reported as demoted, but is no learner from {from} to {to}", ids[0])
        })
    }

    /// A snapshot that ends here holds these.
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

/// A leader puts out an entry with these members: who is to vote from now on holds everything that the leader
/// had when it was elected.
pub(crate) fn promotes(ledgers: &[Ledger], members: &Membership, elected: Index) -> Verdict {
    let replaced = || members.wishes.values().flatten();
    must(replaced().count() == replaced().collect::<BTreeSet<_>>().len(), || {
        format!("a voter has two pending replacements: {:?}", members.wishes)
    })?;
    if !members.is_joint() {
        return Ok(());
    }
    for id in members.voters.difference(&members.outgoing) {
        let held = ledgers.iter().find(|ledger| ledger.node == *id).map(Ledger::reach);
        must(held.is_none_or(|held| held >= elected), || {
            format!(
                "{id} was promoted with its log at {held:?}, but the leader's log ended at \
                 {elected} when it was elected"
            )
        })?;
    }
    Ok(())
}
