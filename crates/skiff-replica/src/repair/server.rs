//! Serves entries to a member whose log is corrupt.
//!
//! A node with gaps of its own serves what it has. It is enough that the entries were read at one
//! moment and end with the requested one: by log matching (dissertation 3.5), those before it are
//! then correct.

use std::collections::BTreeMap;

use skiff_core::{Entry, Index, LoadError, LoadId, Position, Raft, Term};
use skiff_storage::Recovered;
use skiff_transport::{Body, Fetch, Fetched, Found};

use crate::{context::Context, job::Job, types::LinkId};

/// This bit tells the server's reads from the core's.
const REPAIR_READ: u64 = 1 << 63;
/// The most reads in flight. A peer that gets no answer asks again.
const READS_MAX: usize = 4;
/// The most entries in one answer.
const ENTRIES_MAX: u64 = 4096;

/// The log that entries are served from.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Source<'a> {
    Core(&'a Raft),
    /// This node's log is itself under repair.
    Corrupt(&'a Recovered),
}

#[derive(Debug, Default)]
pub(crate) struct RepairServer {
    reads: BTreeMap<u64, Read>,
    last_id: u64,
}

#[derive(Clone, Copy, Debug)]
struct Read {
    link: LinkId,
    fetch: Fetch,
    /// The first and last entry to send. `from` moves up if they do not fit into one answer.
    from: Index,
    to: Index,
    /// The entry is a committed one that conflicts with the request.
    is_conflict: bool,
}

impl RepairServer {
    pub(crate) const fn owns(load: LoadId) -> bool {
        load.0 & REPAIR_READ != 0
    }

    /// Handles a request. Returns whether the entries are compacted, so the peer needs a snapshot.
    pub(crate) fn fetch(
        &mut self,
        link: LinkId,
        fetch: Fetch,
        log: Source<'_>,
        cx: &mut Context,
    ) -> bool {
        let found = log.find(fetch);
        match found {
            Ok((from, is_conflict)) => {
                let to = if is_conflict { from } else { fetch.last.index };
                // The peer can verify only entries that end at the position it named, so a long
                // range loses its start.
                let from = from.max(Index(to.0.saturating_sub(ENTRIES_MAX - 1))).min(to);
                self.read(Read { link, fetch, from, to, is_conflict }, cx);
            }
            Err(found) => refuse(link, fetch, found, cx),
        }
        found == Err(Found::Compacted)
    }

    fn read(&mut self, read: Read, cx: &mut Context) {
        if self.reads.len() < READS_MAX {
            self.last_id += 1;
            let load = LoadId(self.last_id | REPAIR_READ);
            let bytes_max = cx.local.settings.core.append_bytes;
            self.reads.insert(load.0, read);
            cx.local.push(Job::Load { load, from: read.from, to: read.to.next(), bytes_max });
        }
    }

    /// Handles the result of a read. Returns the entry that has proved unreadable, if any.
    pub(crate) fn loaded(
        &mut self,
        load: LoadId,
        result: Result<Vec<Entry>, LoadError>,
        log: Option<Source<'_>>,
        cx: &mut Context,
    ) -> Option<Index> {
        let read = self.reads.remove(&load.0)?;
        let Read { link, fetch, from, to, .. } = read;
        let has_failed = result == Err(LoadError::Failed);
        if has_failed && from < to {
            // The later entries may be intact, so half of the range is tried.
            self.read(Read { from: Index(to.0 - (to.0 - from.0) / 2), ..read }, cx);
            return None;
        }
        let is_unreadable = cx.log.is_unreadable(from, has_failed);
        match result {
            Ok(entries) => self.answer(read, entries, log, cx),
            Err(LoadError::Compacted) => refuse(link, fetch, Found::Compacted, cx),
            Err(LoadError::Truncated) => refuse(link, fetch, Found::Differs, cx),
            Err(LoadError::Failed) => refuse(link, fetch, Found::Damaged, cx),
        }
        is_unreadable.then_some(from)
    }

    /// Sends the entries that were read, or reads again if they stop short of the range's end. The
    /// log may have changed during the read, so they are checked against it first.
    fn answer(
        &mut self,
        read: Read,
        entries: Vec<Entry>,
        log: Option<Source<'_>>,
        cx: &mut Context,
    ) {
        let last = entries.last().map(Entry::position).unwrap_or_default();
        if last.index < read.to {
            // The range was too large. Try as many entries from its end as did fit.
            let from = Index((read.to.0 + 1).saturating_sub(entries.len() as u64));
            return self.read(Read { from: from.max(last.index.next()), ..read }, cx);
        }
        // If the log still has the last entry that was read, it also has those before it.
        let log = log.filter(|log| log.term_at(last.index) == Some(last.term));
        let index = read.from.prev();
        // Ordinary entries must end at the requested position, and a conflicting entry must differ
        // from it.
        let is_expected = (last == read.fetch.last) != read.is_conflict;
        let Some(term) = log.filter(|_| is_expected).and_then(|log| log.term_at(index)) else {
            return refuse(read.link, read.fetch, Found::Differs, cx);
        };
        let found = if read.is_conflict { Found::Committed } else { Found::Entries };
        let fetched = Fetched { id: read.fetch.id, found, prev: Position { term, index }, entries };
        cx.send(read.link, Body::Fetched(Box::new(fetched)));
    }
}

impl Source<'_> {
    fn term_at(self, index: Index) -> Option<Term> {
        match self {
            Self::Core(raft) => raft.term_at(index),
            Self::Corrupt(log) => log.term_at(index),
        }
    }

    /// The first entry to send, and whether it is a committed one that conflicts with the request.
    ///
    /// The error is the answer for a peer that gets no entries.
    fn find(self, fetch: Fetch) -> Result<(Index, bool), Found> {
        let index = fetch.last.index;
        let term = Some(fetch.last.term);
        match self {
            Self::Core(raft) if index <= raft.base().index => Err(Found::Compacted),
            Self::Core(raft) if index <= raft.durable() && raft.term_at(index) == term => {
                Ok((fetch.from.max(raft.base().index.next()), false))
            }
            Self::Core(raft) => {
                // Terms only grow along a log: no entry of an earlier term follows a committed one.
                let decided = raft.committed().min(raft.durable()).min(index);
                match decided == index || raft.term_at(decided) > term {
                    true if decided > raft.base().index => Ok((decided, true)),
                    // That entry is compacted, but the snapshot proves the same.
                    true => Err(Found::Compacted),
                    false => Err(Found::Differs),
                }
            }
            Self::Corrupt(log) if index <= log.base.index => Err(Found::Compacted),
            Self::Corrupt(log) => match log.holes.iter().rfind(|gap| gap.first <= index) {
                Some(gap) if index <= gap.last.index => Err(Found::Damaged),
                _ if log.term_at(index) != term => Err(Found::Differs),
                // The lost entries may have replaced those before the gap.
                gap => {
                    Ok((fetch.from.max(gap.map_or(log.base, |gap| gap.last).index.next()), false))
                }
            },
        }
    }
}

fn refuse(link: LinkId, Fetch { id, .. }: Fetch, found: Found, cx: &mut Context) {
    cx.send(link, Body::Fetched(Box::new(Fetched { id, found, ..Fetched::default() })));
}
