//! A node never compacts its log past a feed hold that it has applied, even before a restart, unless
//! it has saved those entries as chunks. While there is a hold, a leader promotes no learner that has
//! not reported a complete copy.
//!
//! A *feed hold* is a replicated request by a consumer of the change feed to keep the entries after
//! an index. A learner that starts from a snapshot lacks those entries, and copies them from a
//! peer.
//!
//! The checker sees a node only between events, and one event can both change the holds and compact
//! or promote. It therefore accepts an action that was allowed at any point of the event.
//!
//! The first rule assumes a sound disk. Once the faults have ended, every node must have a complete
//! copy of the held feed.

use std::collections::{BTreeMap, BTreeSet};

use skiff_replica::{
    HoldChange, Index, Term,
    core::{NodeId, Raft},
    transport::{Body, Envelope},
};

use crate::failure::{Verdict, must};

#[derive(Debug, Default)]
pub(crate) struct Holds {
    /// The index of each current hold, by name.
    holds: BTreeMap<String, Index>,
    /// The lowest hold after each entry that changes one.
    lowest: BTreeMap<Index, Index>,
    /// Each node's log when it was last observed.
    nodes: BTreeMap<NodeId, ObservedLog>,
    /// The applied index of each node that has crashed since it was last observed.
    crashed: BTreeMap<NodeId, Index>,
    /// The nodes that have reported a complete copy of the held feed.
    complete: BTreeSet<NodeId>,
    /// The leaders that had a pending promotion when they were last observed.
    promoting: BTreeMap<NodeId, Promoting>,
}

/// What may have happened to a node's disk, which decides the holds that bind the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiskHistory {
    Sound,
    /// The node also follows the holds of entries that only its peers have.
    MayHaveBeenFull,
    /// The log may have lost a hold's entry.
    MayBeCorrupt,
}

/// A node's log after an event.
#[derive(Debug)]
struct ObservedLog {
    /// The highest index that the node has applied and still has.
    applied: Index,
    /// The index before the log's first entry.
    base: Index,
}

/// A leader's term, applied index and learners with a pending promotion.
#[derive(Debug)]
struct Promoting {
    term: Term,
    applied: Index,
    learners: Vec<NodeId>,
}

/// The lowest hold if there is none.
const NONE: Index = Index(u64::MAX);

impl Holds {
    /// A node has applied a change of a hold. Only the first node to do so updates the model.
    pub(crate) fn applied(&mut self, index: Index, change: &HoldChange) {
        if self.lowest.contains_key(&index) {
            return;
        }
        let before = self.holds.remove(change.name()).unwrap_or_default();
        // A hold never moves backwards.
        if let HoldChange::Hold(hold) = change {
            self.holds.insert(hold.name.clone(), hold.index.max(before));
        }
        self.lowest.insert(index, self.holds.values().min().copied().unwrap_or(NONE));
    }

    /// The indexes of the current holds.
    pub(crate) fn current(&self) -> impl Iterator<Item = Index> {
        self.holds.values().copied()
    }

    /// Records a node whose `Profile` reports a complete copy.
    pub(crate) fn sends(&mut self, envelope: &Envelope) {
        if let Body::Profile(profile) = &envelope.body
            && profile.feed.is_some_and(|feed| feed.complete_at > Index::ZERO)
        {
            self.complete.insert(envelope.from);
        }
    }

    /// Checks the promotions that a leader has appended since it was last observed.
    pub(crate) fn promotes(&mut self, raft: &Raft, applied: Index) -> Verdict {
        let before = self.promoting.remove(&raft.id());
        let members = raft.membership();
        if !raft.is_leader() || self.lowest.is_empty() {
            return Ok(());
        }
        if !members.wishes.is_empty() {
            let learners = members.wishes.keys().copied().collect();
            self.promoting.insert(raft.id(), Promoting { term: raft.term(), applied, learners });
        }
        let Some(before) = before.filter(|before| before.term == raft.term()) else {
            return Ok(());
        };
        // The promotion may have happened at any point of the event.
        let first = self.lowest.range(..=before.applied).next_back().map_or(NONE, |(_, it)| *it);
        let mut later = self.lowest.range(before.applied..=applied.max(before.applied));
        if first == NONE || later.any(|(_, hold)| *hold == NONE) {
            return Ok(());
        }
        let is_early = |id: &&NodeId| members.voters.contains(id) && !self.complete.contains(id);
        let early = before.learners.iter().find(is_early);
        must(early.is_none(), || format!("{early:?} was promoted before it copied the held feed"))
    }

    /// Checks that a settled node keeps no log for a hold that has advanced or was released.
    pub(crate) fn settled(&self, raft: &Raft, applied: Index) -> Verdict {
        let hold = self.lowest.range(..=applied).next_back().map_or(NONE, |(_, hold)| *hold);
        let held = raft.blocking_hold().unwrap_or(NONE);
        must(hold <= held, || format!("the log is held after {held}, but no hold needs it"))
    }

    /// An event that ends in a crash is observed only after the restart.
    pub(crate) fn crashed(&mut self, node: NodeId, applied: Index) {
        let highest = self.crashed.entry(node).or_default();
        *highest = applied.max(*highest);
    }

    /// Checks a node's compaction after an event. `has_feed_after` tells whether the node's chunks and
    /// log together have every entry after an index.
    pub(crate) fn observe(
        &mut self,
        raft: &Raft,
        applied: Index,
        disk: DiskHistory,
        has_feed_after: impl Fn(Index) -> bool,
    ) -> Verdict {
        let before_crash = self.crashed.remove(&raft.id()).unwrap_or_default();
        if self.lowest.is_empty() {
            return Ok(());
        }
        let base = raft.base().index;
        let node = self.nodes.entry(raft.id()).or_insert(ObservedLog { applied, base });
        // The applied index falls at a restart, but the node remains bound by the holds that it
        // applied before, as far as its log still has them.
        let from = node.applied.min(raft.last().index);
        let base_before = node.base;
        *node = ObservedLog { applied: from.max(applied), base };
        // An installed snapshot replaces the log.
        if base <= base_before || base > from || disk == DiskHistory::MayBeCorrupt {
            return Ok(());
        }
        // The compaction may have happened at any point of the event.
        let first = self.lowest.range(..=from).next_back().map_or(NONE, |(_, hold)| *hold);
        let may_be_full = disk == DiskHistory::MayHaveBeenFull;
        let last = if may_be_full { NONE } else { node.applied.max(before_crash) };
        let hold = self.lowest.range(from..=last).fold(first, |most, (_, hold)| most.max(*hold));
        let is_kept = base <= hold || has_feed_after(hold.max(base_before));
        must(is_kept, || format!("the log was compacted to {base}, past a hold at {hold}"))
    }
}
