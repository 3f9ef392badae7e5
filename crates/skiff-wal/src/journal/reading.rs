//! Reads the logs of groups, concurrently with writes and relocations.

use std::sync::Mutex;

use skiff_core::{Entry, Index, Payload};
use skiff_storage::{Hole, Recovered, StoreError};

use super::{
    lock,
    record::Record,
    runs::{Part, Run},
    table::Table,
};
use crate::{disk::Disk, reader::Reader};

/// The segment that was read last.
pub(super) type OpenSegment<D> = Option<(u64, <D as Disk>::File)>;

const LOST: &str = "the journal record with these entries is corrupt";

pub(super) struct Logs<D: Disk> {
    pub(super) table: Mutex<Table>,
    pub(super) journal: Reader<D>,
}

impl<D: Disk> Logs<D> {
    /// The summary of a group's log.
    pub(super) fn load(&self, group: u64) -> Result<Recovered, StoreError> {
        loop {
            if let Some(log) = self.try_load(group)? {
                return Ok(log);
            }
        }
    }

    /// `None` if a run has moved or proved corrupt meanwhile.
    fn try_load(&self, group: u64) -> Result<Option<Recovered>, StoreError> {
        let table = lock(&self.table);
        let state = table.state(group);
        let parts = table.groups.get(&group).map(|it| it.runs.chain(state.base, state.last));
        drop(table);
        let (mut log, mut file) = (Recovered::default(), None);
        log.begin_after(state.base);
        for part in parts.into_iter().flatten() {
            let first = log.last.index.next();
            let run = match part {
                Part::Run(run) => run,
                Part::Gap(last) => {
                    let (path, reason) = (self.journal.path(), LOST.to_owned());
                    log.open_hole(Hole { first, last, path, offset: 0, reason });
                    continue;
                }
            };
            if run.has_membership || run.last == state.last {
                let Some(entries) = self.read_run(group, run, &mut file)? else { return Ok(None) };
                entries.iter().for_each(|entry| log.append(entry));
            } else {
                let (term, time) = (run.last.term, log.last_time);
                log.append(&Entry { term, index: first, time, payload: Payload::Noop });
                log.last = run.last;
            }
        }
        log.hard_state = crate::replay::raise_term(state.hard_state, &log);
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
        let (mut entries, mut bytes, mut file) = (Vec::<Entry>::new(), 0, None);
        loop {
            let (table, last) = (lock(&self.table), entries.last().map(Entry::position));
            table.state(group).span().check(from)?;
            let after = last.map_or_else(|| from.prev(), |last| last.index);
            let run = table.groups.get(&group).and_then(|it| it.runs.after(after).next());
            drop(table);
            // The log may have been truncated since the previous run.
            let follows =
                |run: &Run| run.prev.index == after && last.is_none_or(|it| it == run.prev);
            let Some(run) = run.filter(|run| follows(run) && !run.is_corrupt) else {
                let (path, reason) = (self.journal.path(), LOST.to_owned());
                let error = StoreError::Corrupt { path, offset: 0, index: Some(from), reason };
                return last.map(|_| entries).ok_or(error);
            };
            for entry in self.read_run(group, run, &mut file)?.into_iter().flatten() {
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

    /// Returns `None` if the run has moved, or is corrupt and now marked as such.
    pub(super) fn read_run(
        &self,
        group: u64,
        run: Run,
        file: &mut OpenSegment<D>,
    ) -> Result<Option<Vec<Entry>>, StoreError> {
        let mut read =
            || self.journal.read_payload(file, run.at.place, run.at.record, run.at.length);
        // A transient bad read must not discard entries.
        let error = match read().or_else(|_| read()).map(Record::decode) {
            Ok(Some(Record::Group { mut entries, .. })) => {
                entries.retain(|it| run.prev.index < it.index && it.index <= run.last.index);
                return Ok(Some(entries));
            }
            Ok(_) => self.journal.corrupt(run.at.place, run.at.record, "a record is malformed"),
            Err(error) => error,
        };
        if error.is_damage() {
            self.discard(group, run, &error);
            return Ok(None);
        }
        let table = lock(&self.table);
        let mut runs =
            table.groups.get(&group).into_iter().flat_map(|it| it.runs.after(run.prev.index));
        if runs.any(|now| now.at == run.at) { Err(error) } else { Ok(None) }
    }

    /// Makes a run's record a gap in the group's log, unless its entries have moved.
    pub(super) fn discard(&self, group: u64, run: Run, error: &StoreError) {
        if lock(&self.table)
            .groups
            .get_mut(&group)
            .is_some_and(|it| it.runs.mark_corrupt(run.at.record))
        {
            tracing::error!(group, %error, "log entries are corrupt; restart the group to repair them");
        }
    }
}
