//! Advisory locks of open files: `flock`, and the byte ranges of `fcntl`.

use std::ops::Range;

use crate::types::OpenId;

#[derive(Clone, Debug)]
pub(crate) struct Lock {
    pub(crate) owner: OpenId,
    /// `None` for `flock`, whose locks do not conflict with those of ranges.
    pub(crate) range: Option<Range<u64>>,
    pub(crate) is_exclusive: bool,
}

impl Lock {
    fn overlaps(&self, other: &Self) -> bool {
        match (&self.range, &other.range) {
            (Some(own), Some(other)) => own.start < other.end && other.start < own.end,
            (own, other) => own == other,
        }
    }
}

/// The locks on one file.
#[derive(Debug, Default)]
pub(crate) struct Locks(Vec<Lock>);

impl Locks {
    pub(crate) fn conflicts_with(&self, wanted: &Lock) -> bool {
        self.0.iter().any(|held| {
            let excludes = held.is_exclusive || wanted.is_exclusive;
            held.owner != wanted.owner && excludes && held.overlaps(wanted)
        })
    }

    pub(crate) fn insert(&mut self, lock: Lock) {
        self.0.push(lock);
    }

    /// Releases the owner's locks that overlap this one. A range is released whole.
    pub(crate) fn release(&mut self, lock: &Lock) {
        self.0.retain(|held| held.owner != lock.owner || !held.overlaps(lock));
    }

    pub(crate) fn release_all(&mut self, owner: OpenId) {
        self.0.retain(|held| held.owner != owner);
    }
}
