//! A reference state machine that applies every entry applied on any node, once and in order. Each
//! snapshot and backup must match its state at the same index.

use std::collections::BTreeMap;

use bytes::Bytes;
use skiff_replica::{
    Apply, Checkpoint, Index, InstanceId, Position, Term,
    core::{Entry, Membership, NodeId},
};

use crate::erased::{AnyApplier, AnyWorkload};

/// The position of a cluster's first entry.
pub(super) const GENESIS: Position = Position { term: Term(1), index: Index(1) };

#[derive(Default)]
pub(crate) struct Reference {
    /// Everything that was applied anywhere after the genesis, in order.
    entries: Vec<Entry>,
    instance: InstanceId,
    /// The feature level in each instance's genesis, which decides whether rejections are recorded.
    initial_levels: BTreeMap<InstanceId, u32>,
    /// The state machine, advanced on demand.
    applier: Option<Box<dyn AnyApplier>>,
}

impl Reference {
    fn last(&self) -> Index {
        Index(GENESIS.index.0 + self.entries.len() as u64)
    }

    /// The entry that was applied at `index`.
    pub(crate) fn entry(&self, index: Index) -> Option<&Entry> {
        self.entries.get(usize::try_from(index.0.checked_sub(GENESIS.index.next().0)?).ok()?)
    }

    /// Records the membership of a state that a node stores, if that state is a genesis.
    pub(crate) fn record_genesis(
        &mut self,
        instance: InstanceId,
        at: Position,
        members: &Membership,
    ) {
        if at == GENESIS {
            self.initial_levels.insert(instance, members.level);
        }
    }

    /// The feature level in the genesis of the recorded entries.
    pub(crate) fn initial_level(&self) -> u32 {
        self.initial_levels.get(&self.instance).copied().unwrap_or(0)
    }

    /// Records entries that a node has applied.
    pub(crate) fn record(&mut self, instance: InstanceId, entries: &[Entry]) {
        self.instance = instance;
        for entry in entries {
            if entry.index == self.last().next() {
                self.entries.push(entry.clone());
            }
        }
    }

    /// The state after `index`, if it was applied. An earlier state is replayed only if `may_replay` is
    /// set.
    pub(crate) fn state_at(
        &mut self,
        index: Index,
        may_replay: bool,
        workload: &dyn AnyWorkload,
    ) -> Result<Option<Bytes>, String> {
        let applied = self.applier.as_ref().map_or(Index::ZERO, |applier| applier.applied());
        if index > self.last() || index <= GENESIS.index || (index < applied && !may_replay) {
            return Ok(None);
        }
        let level = self.initial_level();
        // A state machine cannot go backwards, so an earlier state is replayed from the genesis.
        let mut applier = match self.applier.take().filter(|_| applied <= index) {
            Some(applier) => applier,
            None => begin(workload, self.instance, level)?,
        };
        let offset =
            |index: Index| usize::try_from(index.0 - GENESIS.index.0).unwrap_or(usize::MAX);
        let new = &self.entries[offset(applier.applied())..offset(index)];
        let all = Apply { entries: new.to_vec(), tokens: Vec::new() };
        applier.apply(&all, &mut Vec::new()).map_err(|error| error.to_string())?;
        applier.take_answers();
        let mut state = Vec::new();
        let view = applier.view(index).map_err(|error| error.to_string())?;
        view(&mut state).map_err(|error| error.to_string())?;
        self.applier = Some(applier);
        Ok(Some(state.into()))
    }
}

/// Creates a state machine in its initial state, after the genesis entry.
fn begin(
    workload: &dyn AnyWorkload,
    instance: InstanceId,
    level: u32,
) -> Result<Box<dyn AnyApplier>, String> {
    let text = |error: skiff_replica::MachineError| error.to_string();
    let mut applier = workload.open(None).map_err(text)?;
    let first = applier.capture().map_err(text)?;
    let members = Membership { level, ..Membership::default() };
    let checkpoint = Checkpoint::new(instance, NodeId::default(), GENESIS, members);
    applier.restore(&first, checkpoint).map_err(text)?;
    Ok(applier)
}
