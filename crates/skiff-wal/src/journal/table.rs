//! The durable state of all groups. Writing and replaying build it by the same rules.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use skiff_core::{Index, Payload};
use skiff_storage::Standing;

use super::{
    extents::{Extent, Extents, Location},
    record::{Phase, Record, State},
};

#[derive(Debug, Default)]
pub(super) struct Group {
    pub(super) state: State,
    pub(super) extents: Extents,
    /// The record that the state is taken from.
    record: Index,
}

/// A segment that holds records.
#[derive(Clone, Copy, Debug)]
pub(super) struct Segment {
    pub(super) number: u64,
    /// The journal index of its last record.
    pub(super) last: Index,
}

#[derive(Debug, Default)]
pub(super) struct Table {
    pub(super) groups: BTreeMap<u64, Group>,
    /// The groups in the order of their last change, so that a summary need not visit all.
    by_record: BTreeSet<Changed>,
    /// Oldest first.
    pub(super) segments: VecDeque<Segment>,
    /// The size of the records with entries that a log still has.
    pub(super) live_bytes: u64,
    /// The groups that may have corrupt extents. The others need not be searched.
    corrupt: BTreeSet<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Changed {
    record: Index,
    group: u64,
}

impl Table {
    /// A group's state, which is a tombstone if the group is unknown.
    pub(super) fn state(&self, group: u64) -> State {
        self.groups.get(&group).map_or_else(|| State::tombstone(group), |found| found.state)
    }

    /// The states that are taken from the records in `from..to`.
    pub(super) fn states(&self, from: Index, to: Index) -> impl Iterator<Item = State> {
        let range = Changed { record: from, group: 0 }..Changed { record: to, group: 0 };
        self.by_record.range(range).map(|changed| self.state(changed.group))
    }

    /// Applies a record, except for the states in a summary.
    pub(super) fn apply(&mut self, record: &Record, at: Location) {
        match self.segments.back_mut() {
            Some(segment) if segment.number == at.place.segment => segment.last = at.record,
            _ => self.segments.push_back(Segment { number: at.place.segment, last: at.record }),
        }
        let &Record::Group { state, mut prev, ref entries, is_copy } = record else { return };
        self.update(state, at.record, |extents| {
            // A write replaces the rest of the log.
            if !is_copy {
                extents.remove(prev.index, Index(u64::MAX));
            }
            for entries in entries.chunk_by(|one, next| one.term == next.term) {
                let last = entries[entries.len() - 1].position();
                let has_membership =
                    entries.iter().any(|it| matches!(it.payload, Payload::Membership(_)));
                extents.insert(Extent { prev, last, at, has_membership, is_corrupt: false });
                prev = last;
            }
        });
    }

    /// Replaces a group's state by the one in `record`.
    pub(super) fn set(&mut self, state: State, record: Index) {
        self.update(state, record, |_| {});
    }

    fn update(&mut self, state: State, record: Index, change: impl FnOnce(&mut Extents)) {
        let group = self.groups.entry(state.group).or_default();
        self.live_bytes -= group.extents.bytes();
        // The record that deleted or reset the previous replica may be lost, so the ID decides.
        if group.state.node != state.node {
            group.extents = Extents::default();
        }
        change(&mut group.extents);
        // The state also reflects the compactions and truncations of lost records.
        group.extents.remove(Index::ZERO, state.base.index);
        group.extents.remove(state.last.index, Index(u64::MAX));
        self.live_bytes += group.extents.bytes();
        self.by_record.remove(&Changed { record: group.record, group: state.group });
        self.by_record.insert(Changed { record, group: state.group });
        group.state = state;
        group.record = record;
    }

    /// Marks a group's entries in this record as corrupt. Returns whether the group still needs any.
    pub(super) fn mark_corrupt(&mut self, group: u64, record: Index) -> bool {
        let is_used = self.groups.get_mut(&group).is_some_and(|it| it.extents.mark_corrupt(record));
        if is_used {
            self.corrupt.insert(group);
        }
        is_used
    }

    /// The last entry of a group's log that is known to be corrupt.
    pub(super) fn corrupt_through(&self, group: u64) -> Option<Index> {
        self.corrupt.get(&group)?;
        self.groups.get(&group)?.extents.corrupt_through()
    }

    /// The groups with corrupt entries, and once more each group that has got rid of them.
    pub(super) fn take_corrupt(&mut self) -> BTreeSet<u64> {
        let groups = self.corrupt.clone();
        for group in &groups {
            if self.corrupt_through(*group).is_none() {
                self.corrupt.remove(group);
            }
        }
        groups
    }

    /// Marks the groups as lost whose state is from before `record`.
    pub(super) fn lose_before(&mut self, record: Index) {
        // A deleted group may have been created again, so its tombstone no longer counts.
        self.forget_deleted(record);
        for group in self.groups.values_mut() {
            if group.record < record {
                group.state.standing = Standing::Lost;
            }
        }
    }

    /// Drops the tombstones from before `record`.
    pub(super) fn forget_deleted(&mut self, record: Index) {
        self.groups.retain(|number, group| {
            let is_obsolete = group.state.phase == Phase::Deleted && group.record < record;
            if is_obsolete {
                self.by_record.remove(&Changed { record: group.record, group: *number });
            }
            !is_obsolete
        });
    }
}
