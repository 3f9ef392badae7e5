//! Entries with the same index and term are identical and have the same predecessor, on all nodes
//! at all times (dissertation 3.2). Log time never decreases, as state machines are guaranteed.

use skiff_replica::{
    Index, LogTime, Term,
    core::{Entry, Position},
};

use super::durable_log::entry_hash;
use crate::failure::{Verdict, must};

/// An observed entry.
#[derive(Clone, Copy, Debug)]
struct Observed {
    term: Term,
    hash: u64,
    /// The term of its predecessor.
    before: Term,
    time: LogTime,
}

#[derive(Debug, Default)]
pub(crate) struct LogMatching {
    /// For each index, the observed entry of each term.
    observed: Vec<Vec<Observed>>,
}

impl LogMatching {
    /// These entries follow `prev` in some log. Equal predecessors imply equal prefixes by
    /// induction, so no two logs need to be compared as a whole.
    pub(crate) fn observe(&mut self, prev: Position, entries: &[Entry]) -> Verdict {
        let mut before = prev.term;
        let mut latest =
            self.at(prev.index, prev.term).map_or(LogTime::ZERO, |observed| observed.time);
        for entry in entries {
            let at = entry.position();
            let hash = entry_hash(entry);
            let time = entry.time;
            must(time >= latest, || {
                format!("log time decreased from {latest:?} to {time:?} at entry {at}")
            })?;
            let offset = usize::try_from(entry.index.0).unwrap_or(usize::MAX);
            if self.observed.len() <= offset {
                self.observed.resize_with(offset + 1, Vec::new);
            }
            match self.at(entry.index, entry.term) {
                None => {
                    self.observed[offset].push(Observed { term: entry.term, hash, before, time })
                }
                Some(known) => {
                    must(known.hash == hash, || format!("two different entries exist at {at}"))?;
                    must(known.before == before, || {
                        let other = known.before;
                        format!(
                            "entry {at} follows term {other} in one log and term {before} in \
                             another"
                        )
                    })?;
                }
            }
            before = entry.term;
            latest = time;
        }
        Ok(())
    }

    /// Checks that a node whose log ends at `last` resumes from that entry's log time. Any other
    /// time would make sessions expire too early or too late.
    pub(crate) fn check_log_time(&self, last: Position, time: LogTime) -> Verdict {
        let known = self.at(last.index, last.term).map(|observed| observed.time);
        must(known.is_none_or(|known| known == time), || {
            format!("entry {last} has log time {known:?}, but {time:?} was reported")
        })
    }

    /// The entry with this index and term.
    fn at(&self, index: Index, term: Term) -> Option<Observed> {
        let here = self.observed.get(usize::try_from(index.0).ok()?)?;
        here.iter().find(|observed| observed.term == term).copied()
    }

    /// The hash of the entry with this index and term.
    pub(crate) fn hash_of(&self, index: Index, term: Term) -> Option<u64> {
        self.at(index, term).map(|observed| observed.hash)
    }
}
