//! A node never compacts its log past a feed hold that it has applied, even before a restart.

use std::collections::BTreeMap;

use skiff_replica::{
    HoldChange, Index,
    core::{NodeId, Raft},
};

use crate::failure::{Verdict, must};

#[derive(Debug, Default)]
pub(crate) struct Holds {
    holds: BTreeMap<String, Index>,
    /// The lowest hold after each entry that changes one.
    lowest: BTreeMap<Index, Index>,
    /// The highest index that each node has applied and still has, and its log's base.
    nodes: BTreeMap<NodeId, (Index, Index)>,
    /// The applied index of each node that has crashed since it was last observed.
    crashed: BTreeMap<NodeId, Index>,
}

/// The lowest hold if there is none.
const NONE: Index = Index(u64::MAX);

impl Holds {
    pub(crate) fn applied(&mut self, index: Index, change: &HoldChange) {
        if self.lowest.contains_key(&index) {
            return;
        }
        let before = self.holds.remove(change.name()).unwrap_or_default();
        if let HoldChange::Hold(hold) = change {
            self.holds.insert(hold.name.clone(), hold.index.max(before));
        }
        self.lowest.insert(index, self.holds.values().min().copied().unwrap_or(NONE));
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

    /// Checks a node after an event. `is_exempt` if its disk may be full or may have lost entries.
    pub(crate) fn observe(&mut self, raft: &Raft, applied: Index, is_exempt: bool) -> Verdict {
        let before_crash = self.crashed.remove(&raft.id()).unwrap_or_default();
        if self.lowest.is_empty() {
            return Ok(());
        }
        let base = raft.base().index;
        let node = self.nodes.entry(raft.id()).or_insert((applied, base));
        let (from, base_before) = (node.0.min(raft.last().index), node.1);
        *node = (from.max(applied), base);
        // An installed snapshot replaces the log.
        if base <= base_before || base > from || is_exempt {
            return Ok(());
        }
        // The compaction may have happened at any point of the event.
        let first = self.lowest.range(..=from).next_back().map_or(NONE, |(_, hold)| *hold);
        let hold = self
            .lowest
            .range(from..=node.0.max(before_crash))
            .fold(first, |most, (_, hold)| most.max(*hold));
        must(base <= hold, || format!("the log was compacted to {base}, past a hold at {hold}"))
    }
}
