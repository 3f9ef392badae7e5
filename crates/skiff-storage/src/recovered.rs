//! What a log store found when it was opened.

use std::{fmt, path::PathBuf};

use skiff_core::{Entry, HardState, Index, LogTime, Membership, Payload, Position, Term};

use crate::error::StoreError;

/// A summary of the log as found when the store was opened. Entries are read on demand.
///
/// A provider can build it by replaying its writes in order with
/// [`begin_after`](Self::begin_after), [`truncate_from`](Self::truncate_from) and
/// [`append`](Self::append).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// Term and vote.
    pub hard_state: HardState,
    /// The log begins after this position.
    pub base: Position,
    /// The position of the last entry; `base` if the log is empty.
    pub last: Position,
    /// The first index and the term of each run of entries after `base`, in ascending order.
    pub terms: Vec<(Index, Term)>,
    /// The membership entries after `base`, ascending.
    /// The node needs the newest membership before it reads any entry.
    pub memberships: Vec<(Index, Membership)>,
    /// The time of the last entry; zero if the log is empty.
    pub last_time: LogTime,
    /// The gaps where durable entries were lost to corruption, in ascending order. While there is a
    /// gap, the node must not vote, campaign or acknowledge entries.
    #[doc(alias = "gaps")]
    pub holes: Vec<Gap>,
    /// Warnings for the operator, one sentence each, for example about a torn write.
    #[doc(alias = "warnings")]
    pub remarks: Vec<Remark>,
}

/// A warning from opening a store. It is displayed as one sentence.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Remark {
    /// Synced data is corrupt, and valid data follows it. If entries were lost, a [`Gap`] has the
    /// same location and reason.
    Corruption {
        /// The corrupt file.
        path: PathBuf,
        /// The byte offset of the corruption.
        offset: u64,
        /// A description of the corruption.
        reason: String,
    },
    /// The record of where the log ends is missing or corrupt, so a lost tail would go unnoticed.
    UnverifiedEnd(String),
    /// The last write was recognisable but incomplete, and was dropped.
    TornWrite(String),
    /// Any other warning.
    Other(String),
}

impl fmt::Display for Remark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Corruption { path, offset, reason } => {
                write!(f, "{} is corrupt at byte {offset}: {reason}", path.display())
            }
            Self::UnverifiedEnd(text) | Self::TornWrite(text) | Self::Other(text) => {
                f.write_str(text)
            }
        }
    }
}

/// A gap in the log: a range of entries lost to corruption. By the Log Matching Property
/// (dissertation 3.5), any log that contains the position `last` has the same entries up to it.
///
/// Entries before a gap are valid only if they match too, because a lost write may have replaced
/// them.
#[doc(alias = "gap")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The index of the first missing entry.
    pub first: Index,
    /// The position of the last missing entry.
    pub last: Position,
    /// The corrupt file.
    pub path: PathBuf,
    /// The byte offset of the corruption.
    pub offset: u64,
    /// A description of the corruption, with the evidence that the data had been synced.
    pub reason: String,
}

impl Gap {
    /// Converts the gap to [`StoreError::Corrupt`], for callers that do not repair it.
    #[must_use]
    pub fn to_error(&self) -> StoreError {
        StoreError::Corrupt {
            path: self.path.clone(),
            offset: self.offset,
            index: Some(self.first),
            reason: self.reason.clone(),
        }
    }
}

impl Recovered {
    /// Discards all entries. The log then begins after `base`.
    pub fn begin_after(&mut self, base: Position) {
        self.base = base;
        self.last = base;
        self.terms.clear();
        self.memberships.clear();
        self.holes.clear();
        self.last_time = LogTime::ZERO;
    }

    /// Discards the entries and gaps up to `base`, which a snapshot covers. If the log conflicts
    /// with `base`, a write lost in a [gap](crate::Gap) replaced those entries, so the entries
    /// up to that gap are discarded too.
    pub fn compact_to(&mut self, base: Position) {
        if base.index >= self.last.index {
            return self.begin_after(base);
        }
        let index = base.index;
        // `base` is committed, so a log that contradicts it is out of date there. Either the log
        // has another term at that index, or the next gap ends in an earlier term, which cannot
        // follow `base`.
        let next = self.holes.iter().find(|hole| hole.last.index > index);
        let is_replaced = self.term_at(index).is_some_and(|term| term != base.term)
            || next.is_some_and(|hole| hole.last.term < base.term);
        self.holes.retain(|hole| hole.last.index > index && hole.last.term >= base.term);
        for hole in &mut self.holes {
            hole.first = hole.first.max(index.next());
        }
        // No remaining position is known to follow `base`.
        if is_replaced && self.holes.is_empty() {
            return self.begin_after(base);
        }
        // The entries before the first remaining gap may be out of date too, so that gap grows back
        // to `base`.
        if let Some(hole) = self.holes.first_mut().filter(|_| is_replaced) {
            hole.first = index.next();
            let last = hole.last.index;
            self.terms.retain(|(first, _)| *first >= last);
            self.memberships.retain(|(at, _)| *at > last);
        }
        let after = self.terms.partition_point(|(first, _)| *first <= index);
        // The last run that is removed may continue after `base`. It is put back with a new first
        // index, unless another run or a gap begins there.
        let cut = self.terms.drain(..after).next_back();
        let is_known = self.terms.first().is_some_and(|(first, _)| *first == index.next());
        let in_hole = self.holes.first().is_some_and(|hole| hole.first == index.next());
        if let Some((_, term)) = cut.filter(|_| !is_known && !in_hole) {
            self.terms.insert(0, (index.next(), term));
        }
        self.memberships.retain(|(at, _)| *at > index);
        self.base = base;
    }

    /// Returns the term at `index`, which may be the index of `base`. Returns `None` outside the
    /// log and inside a gap, except at the gap's last index.
    #[must_use]
    pub fn term_at(&self, index: Index) -> Option<Term> {
        if index == self.base.index {
            return Some(self.base.term);
        }
        let is_lost = |hole: &Gap| hole.first <= index && index < hole.last.index;
        if index < self.base.index || index > self.last.index || self.holes.iter().any(is_lost) {
            return None;
        }
        let after = self.terms.partition_point(|(first, _)| *first <= index);
        after.checked_sub(1).and_then(|at| self.terms.get(at)).map(|(_, term)| *term)
    }

    /// Truncates the log at `hole.first` and appends the gap. The log then ends at `hole.last`.
    pub fn open_hole(&mut self, mut hole: Gap) {
        self.truncate_from(hole.first);
        // The truncation may have discarded an earlier gap, whose range this one must then include.
        hole.first = hole.first.min(self.last.index.next());
        self.terms.push((hole.last.index, hole.last.term));
        self.last = hole.last;
        self.holes.push(hole);
    }

    /// Discards the entries from `from` on, and every gap that reaches that index. If entries
    /// remain, [`last_time`](Self::last_time) is stale: set it when the replay is complete.
    pub fn truncate_from(&mut self, from: Index) {
        if from > self.last.index {
            return;
        }
        // A gap can be repaired only from its last position. If the truncation removes that
        // position, the rest of the gap is discarded too.
        let mut from = from;
        while let Some(hole) = self.holes.pop_if(|hole| from <= hole.last.index) {
            from = from.min(hole.first);
        }
        self.terms.retain(|(first, _)| *first < from);
        self.memberships.retain(|(index, _)| *index < from);
        match self.terms.last() {
            Some(&(_, term)) => self.last = Position { term, index: from.prev() },
            None => self.begin_after(self.base),
        }
    }

    /// Records the next entry of the log.
    pub fn append(&mut self, entry: &Entry) {
        if self.terms.last().is_none_or(|(_, term)| *term != entry.term) {
            self.terms.push((entry.index, entry.term));
        }
        if let Payload::Membership(membership) = &entry.payload {
            self.memberships.push((entry.index, Membership::clone(membership)));
        }
        self.last = entry.position();
        self.last_time = entry.time;
    }
}
