//! A model of each node's durable state, maintained outside the node from the writes that it issued
//! and synced.
//!
//! A crash may interrupt a write, so recovery has several correct results. The model therefore
//! keeps the durable state apart from the one write in flight. Recovery must find all of the
//! former, and may find any prefix of the latter. The model then continues from that result.
//!
//! For example, entries up to 5 are durable, and the power fails during a write of entries 6 to 8.
//! A recovered log may end at 5, 6, 7 or 8. A log that ends at 4 has lost data that the node may
//! have acknowledged.

use skiff_replica::{
    Index, Position, Term,
    core::{Entry, HardState, NodeId, Write},
    storage::Recovered,
};

use crate::{
    failure::{Verdict, must},
    hash,
};

/// The durable log of one data directory.
#[derive(Clone, Debug, Default)]
pub(crate) struct DurableLog {
    pub(crate) node: NodeId,
    pub(crate) hard: HardState,
    /// The position before the first entry.
    base: Position,
    /// The position of the newest durable snapshot.
    snapshot: Position,
    /// The entries after `base`.
    entries: Vec<DurableEntry>,
    /// The write that was issued and is not yet known to be durable.
    pub(crate) in_flight: Option<Write>,
    /// The entry, committed by other nodes, that is being written as the end of a corrupt log.
    superseded: Option<Entry>,
}

/// What the model keeps of an entry.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DurableEntry {
    /// The term in which the entry was created.
    pub(crate) term: Term,
    /// The entry's `entry_hash`, or `UNKNOWN`.
    hash: u64,
}

/// How much of an in-flight write survived the exit of its process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Survival {
    /// No write was in flight.
    NoWrite,
    Lost,
    Part,
    Whole,
}

/// The placeholder hash for an entry whose write was not observed.
const UNKNOWN: u64 = 0;

/// Hashes an entry's content and position.
pub(crate) fn entry_hash(entry: &Entry) -> u64 {
    let mut hash = hash::Running::default();
    hash.number(entry.term.0);
    hash.number(entry.index.0);
    hash.number(entry.time.0);
    hash.number(u64::from(entry.payload.kind()));
    hash.bytes(&entry.payload.body());
    hash.value()
}

impl DurableEntry {
    fn of(entry: &Entry) -> Self {
        Self { term: entry.term, hash: entry_hash(entry) }
    }
}

impl DurableLog {
    pub(crate) fn last(&self) -> Index {
        Index(self.base.index.0 + self.entries.len() as u64)
    }

    /// The highest index that is durable, in the log or in a snapshot.
    pub(crate) fn durable_index(&self) -> Index {
        self.last().max(self.snapshot.index)
    }

    /// A snapshot has become durable.
    pub(crate) fn snapshot_saved(&mut self, snapshot: Position) {
        if snapshot.index > self.snapshot.index {
            self.snapshot = snapshot;
        }
    }

    /// The last index of the newest durable snapshot.
    pub(crate) const fn snapshot_index(&self) -> Index {
        self.snapshot.index
    }

    /// The term that survives any crash, taken from the hard state or the snapshot.
    pub(crate) fn term(&self) -> Term {
        self.hard.term.max(self.snapshot.term)
    }

    pub(crate) fn at(&self, index: Index) -> Option<DurableEntry> {
        let offset = index.0.checked_sub(self.base.index.0 + 1)?;
        self.entries.get(usize::try_from(offset).ok()?).copied()
    }

    /// The term of the entry at `index`, which may be the log's base.
    pub(crate) fn term_at(&self, index: Index) -> Option<Term> {
        if index == self.base.index && index > Index::ZERO {
            return Some(self.base.term);
        }
        self.at(index).map(|entry| entry.term)
    }

    /// Whether the entry at `position` is durable.
    pub(crate) fn holds(&self, position: Position) -> bool {
        // Entries up to the base are covered by a snapshot.
        self.base == position
            || position.index <= self.snapshot.index.max(self.base.index.prev())
            || self.at(position.index).is_some_and(|entry| entry.term == position.term)
    }

    /// A write has become durable.
    pub(crate) fn written(&mut self, write: &Write) {
        self.in_flight = None;
        self.superseded = None;
        self.apply(write, write.entries.len());
        self.hard = write.hard_state;
    }

    /// Applies `write` to the model, with only its first `entries` entries.
    fn apply(&mut self, write: &Write, entries: usize) {
        if let Some(base) = write.begin_after {
            self.base = base;
            self.entries.clear();
        }
        if let Some(base) = write.compact_to {
            self.compact(base);
        }
        if let Some(from) = write.truncate_from {
            self.truncate(from.prev());
        }
        self.entries.extend(write.entries[..entries].iter().map(DurableEntry::of));
    }

    fn compact(&mut self, base: Position) {
        let removed = base.index.0.saturating_sub(self.base.index.0);
        let removed = usize::try_from(removed).unwrap_or(usize::MAX).min(self.entries.len());
        self.entries.drain(..removed);
        self.base = base;
    }

    fn truncate(&mut self, last: Index) {
        let keep = last.0.saturating_sub(self.base.index.0);
        self.entries.truncate(usize::try_from(keep).unwrap_or(usize::MAX));
    }

    /// Records that a corrupt log is about to end with an entry that other nodes have committed.
    pub(crate) fn ends_with(&mut self, entry: &Entry) {
        self.superseded = Some(entry.clone());
    }

    /// Checks that recovery found all durable data, plus none, part or all of the in-flight write.
    /// Entries in and before gaps are checked once the gaps are repaired.
    pub(crate) fn recovered(
        &mut self,
        recovered: &Recovered,
        is_committed: impl Fn(Position) -> bool,
    ) -> Result<Survival, String> {
        // The crash may have interrupted a repair that replaces the end of the log. If the old log
        // does not match, the repaired one must.
        if let Some(entry) = &self.superseded
            && self.equals(recovered).is_err()
        {
            self.supersede(&entry.clone(), recovered, is_committed);
        }
        let Some(write) = self.in_flight.take() else {
            self.equals(recovered)?;
            must(recovered.hard_state == self.hard, || {
                format!(
                    "{:?} was durable, but recovery found {:?}",
                    self.hard, recovered.hard_state
                )
            })?;
            return Ok(Survival::NoWrite);
        };
        // A split write may have persisted entries of a later term, but not yet its vote.
        let raised = HardState { term: recovered.last.term, vote: None };
        let is_partial = recovered.last.term > self.hard.term && recovered.hard_state == raised;
        let either = recovered.hard_state == self.hard || recovered.hard_state == write.hard_state;
        must(either || is_partial, || {
            let old = self.hard;
            let new = write.hard_state;
            let recovered = recovered.hard_state;
            format!(
                "{old:?} was durable and {new:?} was being written, but recovery found {recovered:?}"
            )
        })?;
        // The write is lost if nothing has changed. Otherwise a prefix of it must explain the log.
        let untouched = self.clone().equals(recovered);
        let survival = if untouched.is_ok() && recovered.hard_state == self.hard {
            Survival::Lost
        } else {
            self.match_prefix(&write, recovered).ok_or_else(|| match untouched {
                Err(text) => text,
                Ok(()) => "recovery found a vote without the entries of the same write".to_owned(),
            })?
        };
        self.hard = recovered.hard_state;
        Ok(survival)
    }

    /// Ends the log with `entry`. Earlier entries that recovery found replaced by committed ones
    /// are updated: the old entries were never committed.
    fn supersede(
        &mut self,
        entry: &Entry,
        recovered: &Recovered,
        is_committed: impl Fn(Position) -> bool,
    ) {
        if entry.term > self.hard.term {
            self.hard = HardState { term: entry.term, vote: None };
        }
        self.truncate(entry.index.prev());
        self.entries.push(DurableEntry::of(entry));
        let base = self.base.index.0;
        for (index, ours) in (base + 1..).zip(&mut self.entries) {
            let index = Index(index);
            match recovered.term_at(index) {
                Some(term) if term != ours.term && is_committed(Position { term, index }) => {
                    *ours = DurableEntry { term, hash: UNKNOWN };
                }
                _ => {}
            }
        }
    }

    /// Accepts the recovered state as durable, because the disk may have lied or been rolled back.
    pub(crate) fn adopt(&mut self, recovered: &Recovered) {
        *self = Self {
            node: self.node,
            hard: recovered.hard_state,
            base: recovered.base,
            ..Self::default()
        };
        let mut runs = recovered.terms.iter().peekable();
        let mut term = recovered.base.term;
        for index in recovered.base.index.0 + 1..=recovered.last.index.0 {
            if let Some((_, next)) = runs.next_if(|(first, _)| first.0 == index) {
                term = *next;
            }
            self.entries.push(DurableEntry { term, hash: UNKNOWN });
        }
    }

    /// Applies the prefix of `write` that matches the recovered log. Returns `None` if none does.
    fn match_prefix(&mut self, write: &Write, recovered: &Recovered) -> Option<Survival> {
        let whole = write.entries.len();
        for entries in (0..=whole).rev() {
            let mut with = self.clone();
            with.apply(write, entries);
            if with.equals(recovered).is_ok() {
                *self = with;
                let is_whole = entries == whole && recovered.hard_state == write.hard_state;
                return Some(if is_whole { Survival::Whole } else { Survival::Part });
            }
        }
        None
    }

    /// Checks that the recovered log has the model's base, last index and terms. Recovery returns
    /// no payloads, so `check_read` compares those.
    fn equals(&self, recovered: &Recovered) -> Verdict {
        must(recovered.base == self.base, || {
            format!("the log base was {} before recovery and {} after", self.base, recovered.base)
        })?;
        must(recovered.last.index == self.last(), || {
            format!(
                "the log ended at {} before recovery and at {} after",
                self.last(),
                recovered.last
            )
        })?;
        // Entries before a gap may have been overwritten by records within the gap.
        let known_from = recovered.holes.last().map_or(Index::ZERO, |gap| gap.last.index);
        let mut runs = recovered.terms.iter().peekable();
        let mut term = self.base.term;
        for (offset, DurableEntry { term: ours, .. }) in self.entries.iter().enumerate() {
            let index = Index(self.base.index.0 + 1 + offset as u64);
            if let Some((_, next)) = runs.next_if(|(first, _)| *first == index) {
                term = *next;
            }
            let is_right = *ours == term || index < known_from;
            must(is_right, || {
                format!("entry {index} had term {ours} before recovery and {term} after")
            })?;
        }
        Ok(())
    }

    /// Checks that an entry that was read back is the one that was written.
    pub(crate) fn check_read(&self, entry: &Entry) -> Verdict {
        match self.at(entry.index).map(|it| it.hash) {
            Some(UNKNOWN) | None => Ok(()),
            Some(written) => must(written == entry_hash(entry), || {
                format!("entry {} differs from the entry that was written", entry.position())
            }),
        }
    }
}
