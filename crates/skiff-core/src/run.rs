//! Runs: consecutive entries that the log, its store and the state machine share.

use alloc::{sync::Arc, vec::Vec};
use core::{
    fmt,
    ops::{Deref, Range},
};

use crate::entry::{Entry, Payload};

/// An immutable, reference-counted slice of entries. Cloning it copies no entry.
#[derive(Clone, Default)]
pub struct Run {
    entries: Option<Arc<Vec<Entry>>>,
    range: Range<usize>,
    size: usize,
    is_uniform: bool,
}

impl From<Vec<Entry>> for Run {
    fn from(entries: Vec<Entry>) -> Self {
        let Some(first) = entries.first() else { return Self::default() };
        let term = first.term;
        let mut size = entries.len() * Entry::OVERHEAD;
        let mut index = first.index.0;
        let mut is_uniform = index.checked_add(entries.len() as u64).is_some();
        for entry in &entries {
            match &entry.payload {
                Payload::Command(bytes) | Payload::Session(bytes)
                    if entry.index.0 == index && entry.term == term =>
                {
                    size += bytes.len();
                }
                other => (size, is_uniform) = (size + other.size(), false),
            }
            index = index.wrapping_add(1);
        }
        Self { range: 0..entries.len(), entries: Some(Arc::new(entries)), size, is_uniform }
    }
}

impl Run {
    /// The sum of the entries' [sizes](Entry::size).
    #[must_use]
    pub const fn size(&self) -> usize {
        self.size
    }

    /// Whether the run is known to hold only commands and session entries, of one term and with
    /// consecutive indexes. A check of its first entry then holds for all.
    #[must_use]
    pub const fn is_uniform(&self) -> bool {
        self.is_uniform
    }

    /// The entries at these offsets. They keep the whole run in memory. Internal; not a stable API.
    #[doc(hidden)]
    #[inline]
    #[must_use]
    pub fn slice(&self, range: Range<usize>) -> Self {
        let size = self.size_of(range.clone());
        let start = self.range.start;
        Self { range: start + range.start..start + range.end, size, ..self.clone() }
    }

    #[inline]
    pub(crate) fn size_of(&self, range: Range<usize>) -> usize {
        if range.len() == self.range.len() {
            self.size
        } else {
            self[range].iter().map(Entry::size).sum()
        }
    }
}

impl Deref for Run {
    type Target = [Entry];

    #[inline]
    fn deref(&self) -> &[Entry] {
        self.entries.as_ref().map_or(&[], |entries| &entries[self.range.clone()])
    }
}

impl FromIterator<Entry> for Run {
    fn from_iter<I: IntoIterator<Item = Entry>>(entries: I) -> Self {
        Vec::from_iter(entries).into()
    }
}

impl fmt::Debug for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}
