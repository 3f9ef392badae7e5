//! Tracks and validates reads of uncached entries from the log store. An error or a short result is
//! never interpreted as the end of the log.

use alloc::{collections::BTreeMap, vec::Vec};

use crate::{
    entry::Entry,
    error::LoadError,
    log::Log,
    output::Output,
    types::{Index, LoadId, NodeId, Term},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Purpose {
    Apply,
    /// The follower that needs the entries, and the leader's term.
    Replicate(NodeId, Term),
}

#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct Load {
    purpose: Purpose,
    from: Index,
    to: Index,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Loads {
    last_id: LoadId,
    pub(crate) in_flight: BTreeMap<LoadId, Load>,
}

impl Loads {
    /// Requests the entries in `from..to`, unless a load with the same purpose is in flight.
    pub(crate) fn begin(
        &mut self,
        purpose: Purpose,
        from: Index,
        to: Index,
        bytes_max: usize,
    ) -> Option<Output> {
        if self.in_flight.values().any(|load| load.purpose == purpose) {
            return None;
        }
        self.last_id = self.last_id.next();
        self.in_flight.insert(self.last_id, Load { purpose, from, to });
        Some(Output::Load { load: self.last_id, from, to, bytes_max })
    }

    /// Completes a load. Returns its purpose, its first index and the validated result.
    pub(crate) fn end(
        &mut self,
        load: LoadId,
        result: Result<Vec<Entry>, LoadError>,
        log: &Log,
    ) -> Option<(Purpose, Index, Result<Vec<Entry>, LoadError>)> {
        let Load { purpose, from, to } = self.in_flight.remove(&load)?;
        let result = result.and_then(|mut entries| {
            // Entries beyond the requested range may be uncommitted.
            entries.retain(|entry| entry.index < to);
            if fits(&entries, from, log) { Ok(entries) } else { Err(LoadError::Failed) }
        });
        Some((purpose, from, result))
    }
}

/// Whether `entries` is a non-empty, contiguous part of the current log that starts at `from`.
fn fits(entries: &[Entry], from: Index, log: &Log) -> bool {
    let in_order = (from.0..).zip(entries).all(|(index, entry)| {
        entry.index == Index(index) && log.term_at(entry.index) == Some(entry.term)
    });
    in_order && !entries.is_empty()
}
