//! Reads the logs of groups, concurrently with writes and relocations.
//!
//! The Raft groups of a host share one log, the *journal*, which consists of *records*. A record
//! with entries belongs to one group. The *table* in memory has each group's state and *extents*:
//! runs of entries of one term in one record. Entries whose record is corrupt form a *gap* in that
//! group's log.
//!
//! A reader looks an extent up in the table, unlocks the table, and then reads the disk. Meanwhile
//! the journal may reclaim space: it moves the extent and reuses its file. A failed read therefore
//! counts only if the table still has the extent at that place; otherwise the reader looks it up
//! again.

use std::sync::Mutex;

use skiff_core::{Entry, Index, Payload, Position};
use skiff_storage::{Gap, Recovered, StoreError};

use super::{
    extents::{Extent, Part},
    lock,
    record::Record,
    table::Table,
};
use crate::{
    disk::Disk,
    read::{read_buffer::OpenSegment, reader::Reader},
};

const LOST: &str = "the journal record with these entries is corrupt";

pub(super) struct Logs<D: Disk> {
    pub(super) table: Mutex<Table>,
    pub(super) journal: Reader<D>,
}

impl<D: Disk> Logs<D> {
    /// What a group needs to start: its term and vote, and its log's range, terms, memberships and
    /// gaps.
    pub(super) fn load(&self, group: u64) -> Result<Recovered, StoreError> {
        loop {
            if let Some(log) = self.try_load(group)? {
                return Ok(log);
            }
        }
    }

    /// One attempt of `load`. Returns `None` if an extent was moved, removed or found corrupt
    /// meanwhile. The next attempt then uses the updated table.
    fn try_load(&self, group: u64) -> Result<Option<Recovered>, StoreError> {
        let table = lock(&self.table);
        let state = table.state(group);
        // `chain` copies the extents that form the log, in index order, with a gap wherever entries
        // are missing. An unknown group has none, and so an empty log.
        let parts = table.groups.get(&group).map(|it| it.extents.chain(state.base, state.last));
        drop(table);
        let mut file = None;
        let mut log = Recovered::default();
        log.begin_after(state.base);
        for part in parts.into_iter().flatten() {
            let first = log.last.index.next();
            let extent = match part {
                Part::Extent(extent) => extent,
                // `Part::Gap` has no location, so the gap names the journal's directory.
                Part::Gap(last) => {
                    let path = self.journal.path();
                    log.open_hole(Gap { first, last, path, offset: 0, reason: LOST.to_owned() });
                    continue;
                }
            };
            // Only the memberships and the last entry's timestamp must come from the disk.
            if extent.has_membership || extent.last == state.last {
                let Some(entries) = self.read_extent(group, extent, &mut file)? else {
                    return Ok(None);
                };
                for entry in &entries {
                    log.append(entry);
                }
            } else {
                // The table has this extent's term and range. A placeholder for its first entry
                // records the term, and saves the read.
                let term = extent.last.term;
                log.append(&Entry {
                    term,
                    index: first,
                    time: log.last_time,
                    payload: Payload::Noop,
                });
                log.last = extent.last;
            }
        }
        // A repair can move the log's end to an entry of a later term without storing that term,
        // and a store must never return a term below that of its last entry.
        log.hard_state = crate::recovery::replay::raise_term(state.hard_state, &log);
        Ok(Some(log))
    }

    /// [`LogReader::read`](skiff_storage::LogReader::read) for one group.
    pub(super) fn read(
        &self,
        group: u64,
        from: Index,
        to: Index,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, StoreError> {
        let mut entries = Vec::<Entry>::new();
        let mut bytes = 0;
        let mut file = None;
        loop {
            let last = entries.last().map(Entry::position);
            let Some(extent) = self.next_extent(group, from, last)? else {
                // The caller gets the entries before a gap, and the error with its next read.
                if !entries.is_empty() {
                    return Ok(entries);
                }
                let path = self.journal.path();
                let reason = LOST.to_owned();
                return Err(StoreError::Corrupt { path, offset: 0, index: Some(from), reason });
            };
            for entry in self.read_extent(group, extent, &mut file)?.into_iter().flatten() {
                let is_last = entry.index.next() >= to;
                bytes += entry.size();
                if bytes <= bytes_max || entries.is_empty() {
                    entries.push(entry);
                }
                if bytes >= bytes_max || is_last {
                    return Ok(entries);
                }
            }
        }
    }

    /// The intact extent that continues a read from `from`, whose last entry so far is `last`.
    fn next_extent(
        &self,
        group: u64,
        from: Index,
        last: Option<Position>,
    ) -> Result<Option<Extent>, StoreError> {
        let table = lock(&self.table);
        table.state(group).span().check(from)?;
        let after = last.map_or_else(|| from.prev(), |last| last.index);
        let extent = table.groups.get(&group).and_then(|found| found.extents.after(after).next());
        // The log may have been truncated since the previous extent, so the term must match too.
        let follows =
            |extent: &Extent| extent.prev.index == after && last.is_none_or(|it| it == extent.prev);
        Ok(extent.filter(|extent| follows(extent) && !extent.is_corrupt))
    }

    /// Returns `None` if the extent has moved, or is corrupt and now marked as such.
    pub(super) fn read_extent(
        &self,
        group: u64,
        extent: Extent,
        file: &mut Option<OpenSegment<D::File>>,
    ) -> Result<Option<Vec<Entry>>, StoreError> {
        let mut read =
            || self.journal.read_payload(file, extent.at.place, extent.at.record, extent.at.length);
        // A transient bad read must not discard entries.
        let error = match read().or_else(|_| read()).map(Record::decode) {
            Ok(Some(Record::Group { mut entries, .. })) => {
                entries.retain(|it| extent.prev.index < it.index && it.index <= extent.last.index);
                return Ok(Some(entries));
            }
            Ok(_) => {
                self.journal.corrupt(extent.at.place, extent.at.record, "a record is malformed")
            }
            Err(error) => error,
        };
        if error.is_damage() {
            self.discard(group, extent, &error);
            return Ok(None);
        }
        if self.has_moved(group, extent) { Ok(None) } else { Err(error) }
    }

    fn has_moved(&self, group: u64, extent: Extent) -> bool {
        let table = lock(&self.table);
        let Some(found) = table.groups.get(&group) else { return true };
        found.extents.after(extent.prev.index).all(|now| now.at != extent.at)
    }

    /// Makes an extent's record a gap in the group's log, unless its entries have moved.
    pub(super) fn discard(&self, group: u64, extent: Extent, error: &StoreError) {
        let was_used = lock(&self.table).mark_corrupt(group, extent.at.record);
        if was_used {
            tracing::error!(
                group,
                %error,
                "log entries are corrupt. A running group saves its state in a snapshot: keep it \
                 running until its status shows no condition. A stopped group needs another \
                 replica to fetch them from"
            );
        }
    }
}
