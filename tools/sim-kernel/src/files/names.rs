//! The entries of all directories on one machine, and those that a power cut would keep.
//!
//! A creation, removal or rename is one atomic *change*. It is durable once one of its directories
//! is synced. After a power cut, each other change is kept or dropped at random, unless it depends
//! on a dropped one. That is all that POSIX promises; ext4 keeps more.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;

use crate::types::InodeId;

/// A name in a directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Entry {
    pub(crate) directory: InodeId,
    pub(crate) name: String,
}

#[derive(Debug)]
struct Edit {
    entry: Entry,
    before: Option<InodeId>,
    after: Option<InodeId>,
}

#[derive(Debug)]
struct Change {
    number: u64,
    edits: Vec<Edit>,
}

type Entries = BTreeMap<Entry, InodeId>;

#[derive(Debug, Default)]
pub(crate) struct Names {
    current: Entries,
    durable: Entries,
    unsynced: Vec<Change>,
    /// The number of the latest change.
    changes: u64,
}

impl Change {
    fn apply(&self, entries: &mut Entries) {
        for edit in &self.edits {
            match edit.after {
                Some(inode) => entries.insert(edit.entry.clone(), inode),
                None => entries.remove(&edit.entry),
            };
        }
    }
}

impl Names {
    pub(crate) const fn changes(&self) -> u64 {
        self.changes
    }

    pub(crate) fn get(&self, entry: &Entry) -> Option<InodeId> {
        self.current.get(entry).copied()
    }

    pub(crate) fn list(&self, directory: InodeId) -> impl Iterator<Item = (&str, InodeId)> {
        let first = Entry { directory, name: String::new() };
        let entries = self.current.range(first..);
        let entries = entries.take_while(move |(entry, _)| entry.directory == directory);
        entries.map(|(entry, inode)| (entry.name.as_str(), *inode))
    }

    /// Sets or removes some entries atomically.
    pub(crate) fn change<const N: usize>(&mut self, edits: [(Entry, Option<InodeId>); N]) {
        let edits = edits.map(|(entry, after)| Edit { before: self.get(&entry), entry, after });
        self.changes += 1;
        let change = Change { number: self.changes, edits: edits.into() };
        change.apply(&mut self.current);
        self.unsynced.push(change);
    }

    /// Makes a directory's changes up to the given one durable, with those that they depend on.
    pub(crate) fn sync(&mut self, directory: InodeId, through: u64) {
        let mut needed = BTreeSet::new();
        let mut synced = Vec::new();
        for index in (0..self.unsynced.len()).rev() {
            let change = &self.unsynced[index];
            let is_covered =
                |edit: &Edit| edit.entry.directory == directory || needed.contains(&edit.entry);
            if change.number <= through && change.edits.iter().any(is_covered) {
                needed.extend(change.edits.iter().map(|edit| edit.entry.clone()));
                synced.push(self.unsynced.remove(index));
            }
        }
        for change in synced.iter().rev() {
            change.apply(&mut self.durable);
        }
    }

    pub(crate) fn lose_unsynced(&mut self, rng: &mut Rng) {
        let kept_percent = [0, 50, 90, 100][rng.usize(..4)];
        for change in self.unsynced.drain(..) {
            let is_possible = |edit: &Edit| self.durable.get(&edit.entry).copied() == edit.before;
            if rng.u8(..100) < kept_percent && change.edits.iter().all(is_possible) {
                change.apply(&mut self.durable);
            }
        }
        self.current = self.durable.clone();
    }
}
