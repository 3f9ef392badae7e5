//! The changes to the keys, in order.
//!
//! A *position* is a number of changes since the store was created. It is finer than a revision, so
//! it can also name the state between two operations of a transaction.

use std::ops::Range;

use imbl::Vector;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::Record;
use crate::proto::{Event, KeyValue, event::EventType};

#[cfg(test)]
thread_local! {
    /// The number of changes that this thread has read.
    static READS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// A put or a delete of one key.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    pub(crate) revision: i64,
    /// The record that a put wrote, or that a delete removed.
    record: Record,
    kind: Kind,
    /// The totals up to and including this change.
    totals: Totals,
}

#[derive(Clone, Debug)]
enum Kind {
    Put { replaced: Option<Record> },
    Delete,
}

/// Running totals over all changes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Totals {
    /// A hash chain over the changes, by which two histories can be compared.
    pub(super) hash: u64,
    /// The cost of replaced and deleted records. Only differences are meaningful.
    pub(super) superseded_bytes: u64,
}

impl Change {
    pub(crate) fn key(&self) -> &[u8] {
        self.record.key()
    }

    pub(crate) const fn is_delete(&self) -> bool {
        matches!(self.kind, Kind::Delete)
    }

    /// An upper bound on the size of the change's event, without `prev_kv`.
    pub(crate) fn cost(&self) -> u64 {
        if self.is_delete() { Record::cost_of(self.key().len()) } else { self.record.cost() }
    }

    /// The key's record before the change.
    pub(crate) const fn previous(&self) -> Option<&Record> {
        match &self.kind {
            Kind::Put { replaced } => replaced.as_ref(),
            Kind::Delete => Some(&self.record),
        }
    }

    /// The change as a watch event, without `prev_kv`.
    pub(crate) fn to_event(&self) -> Event {
        let kv = self.record.to_message();
        let (kind, kv) = match self.kind {
            Kind::Put { .. } => (EventType::Put, kv),
            Kind::Delete => (
                EventType::Delete,
                KeyValue { key: kv.key, mod_revision: self.revision, ..KeyValue::default() },
            ),
        };
        Event { r#type: kind.into(), kv: Some(kv), prev_kv: None }
    }
}

/// The changes that have not been released. Clones share their memory.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    /// The number of released changes, which is the position before the first of `changes`.
    first: u64,
    /// The totals of the released changes.
    base: Totals,
    changes: Vector<Change>,
}

impl History {
    /// An empty history that follows `first` changes with this hash.
    pub(super) fn after(first: u64, hash: u64) -> Self {
        Self { first, base: Totals { hash, superseded_bytes: 0 }, changes: Vector::new() }
    }

    /// The number of changes that `work` reads from any history.
    #[cfg(test)]
    pub(crate) fn count_reads(work: impl FnOnce()) -> u64 {
        let before = READS.get();
        work();
        READS.get() - before
    }

    /// The oldest position that can be read.
    pub(crate) const fn first(&self) -> u64 {
        self.first
    }

    /// The position of the current state.
    pub(crate) fn end(&self) -> u64 {
        self.first + self.changes.len() as u64
    }

    /// The change that follows `position`.
    pub(crate) fn get(&self, position: u64) -> Option<&Change> {
        #[cfg(test)]
        READS.set(READS.get() + 1);
        self.changes.get(usize::try_from(position.checked_sub(self.first)?).ok()?)
    }

    /// The changes between two positions; none if the first is released.
    pub(crate) fn between(&self, positions: Range<u64>) -> impl Iterator<Item = &Change> {
        positions.map_while(|position| self.get(position))
    }

    /// The position of the state at `revision`, or the oldest position if that is later.
    pub(crate) fn position_at(&self, revision: i64) -> u64 {
        // The comparison is never `Equal`, so the search ends after the revision's last change.
        let search = self.changes.binary_search_by(|change| match change.revision <= revision {
            true => std::cmp::Ordering::Less,
            false => std::cmp::Ordering::Greater,
        });
        self.first + search.unwrap_or_else(|index| index) as u64
    }

    /// The totals of all changes before `position`, which must be between `first` and `end`.
    pub(super) fn totals_at(&self, position: u64) -> Totals {
        let last = position.checked_sub(1).and_then(|before| self.get(before));
        last.map_or(self.base, |change| change.totals)
    }

    pub(super) fn push_put(&mut self, record: Record, replaced: Option<Record>) {
        self.push(record.mod_revision(), record, Kind::Put { replaced });
    }

    pub(super) fn push_delete(&mut self, revision: i64, record: Record) {
        self.push(revision, record, Kind::Delete);
    }

    fn push(&mut self, revision: i64, record: Record, kind: Kind) {
        let totals = self.changes.back().map_or(self.base, |last| last.totals);
        // A deleted record may be replaced by a stub, so only its key counts.
        let checksum =
            if matches!(kind, Kind::Delete) { xxh3_64(record.key()) } else { record.checksum() };
        let content = [checksum.to_le_bytes(), revision.to_le_bytes()];
        let mut change = Change { revision, record, kind, totals };
        change.totals.hash = xxh3_64_with_seed(content.as_flattened(), totals.hash);
        change.totals.superseded_bytes += change.previous().map_or(0, Record::cost);
        self.changes.push_back(change);
    }

    /// Replaces the record that a change superseded by a stub, and returns that.
    pub(super) fn stub_previous(&mut self, position: u64) -> Option<Record> {
        let change =
            self.changes.get_mut(usize::try_from(position.checked_sub(self.first)?).ok()?)?;
        let previous = match &mut change.kind {
            Kind::Put { replaced } => replaced.as_mut()?,
            Kind::Delete => &mut change.record,
        };
        *previous = previous.to_stub();
        Some(previous.clone())
    }

    pub(super) fn pop_first(&mut self) -> Option<Change> {
        let change = self.changes.pop_front()?;
        self.first += 1;
        self.base = change.totals;
        Some(change)
    }
}
