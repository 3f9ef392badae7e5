//! The durable state of all groups. Writing and replaying build it by the same rules.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use skiff_core::{Index, Payload};
use skiff_storage::Standing;

use super::{
    record::{Phase, Record, State},
    runs::{Location, Run, Runs},
};

#[derive(Debug, Default)]
pub(super) struct Group {
    pub(super) state: State,
    pub(super) runs: Runs,
    /// The record that the state is taken from.
    record: Index,
}

#[derive(Debug, Default)]
pub(super) struct Table {
    pub(super) groups: BTreeMap<u64, Group>,
    by_record: BTreeSet<(Index, u64)>,
    /// The number and the last record of each segment, oldest first.
    pub(super) segments: VecDeque<(u64, Index)>,
    /// The size of the records with entries that a log still has.
    pub(super) live_bytes: u64,
}

impl Table {
    /// A group's state, which is a tombstone if the group is unknown.
    pub(super) fn state(&self, group: u64) -> State {
        let absent = || State { group, phase: Phase::Deleted, ..State::default() };
        self.groups.get(&group).map_or_else(absent, |found| found.state)
    }

    /// The states that are taken from the records in `from..to`.
    pub(super) fn states(&self, from: Index, to: Index) -> impl Iterator<Item = State> {
        self.by_record.range((from, 0)..(to, 0)).map(|(_, group)| self.state(*group))
    }

    /// Applies a record, except for the states in a summary.
    pub(super) fn apply(&mut self, record: &Record, at: Location) {
        match self.segments.back_mut() {
            Some((segment, last)) if *segment == at.place.segment => *last = at.record,
            _ => self.segments.push_back((at.place.segment, at.record)),
        }
        let &Record::Group { state, mut prev, ref entries, is_copy } = record else { return };
        self.update(state, at.record, |runs| {
            if !is_copy {
                runs.remove(prev.index, Index(u64::MAX));
            }
            for entries in entries.chunk_by(|one, next| one.term == next.term) {
                let last = entries[entries.len() - 1].position();
                let has_membership =
                    entries.iter().any(|it| matches!(it.payload, Payload::Membership(_)));
                runs.insert(Run { prev, last, at, has_membership, is_corrupt: false });
                prev = last;
            }
        });
    }

    pub(super) fn set(&mut self, state: State, record: Index) {
        self.update(state, record, |_| {});
    }

    fn update(&mut self, state: State, record: Index, change: impl FnOnce(&mut Runs)) {
        let group = self.groups.entry(state.group).or_default();
        self.live_bytes -= group.runs.bytes();
        if group.state.node != state.node {
            group.runs = Runs::default();
        }
        change(&mut group.runs);
        group.runs.remove(Index::ZERO, state.base.index);
        group.runs.remove(state.last.index, Index(u64::MAX));
        self.live_bytes += group.runs.bytes();
        self.by_record.remove(&(group.record, state.group));
        self.by_record.insert((record, state.group));
        (group.state, group.record) = (state, record);
    }

    /// Marks the groups as lost whose state is from before `record`.
    pub(super) fn lose_before(&mut self, record: Index) {
        // A deleted group may have been created again, so its directory must not be removed.
        self.forget_deleted(record);
        let stale = self.groups.values_mut().filter(|group| group.record < record);
        stale.for_each(|group| group.state.standing = Standing::Lost);
    }

    /// Drops the tombstones from before `record`.
    pub(super) fn forget_deleted(&mut self, record: Index) {
        self.groups.retain(|id, group| {
            let is_obsolete = group.state.phase == Phase::Deleted && group.record < record;
            !(is_obsolete && self.by_record.remove(&(group.record, *id)))
        });
    }
}
