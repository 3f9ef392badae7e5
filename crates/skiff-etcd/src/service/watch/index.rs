//! Finds the watched ranges that contain a key.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use crate::key_range::KeyRange;

/// A call of `Index::find` gives up after about this many lookups and comparisons, which take some
/// milliseconds.
const WORK_MAX: usize = 131_072;

/// Identifies a watch among those of all subscriptions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WatchId {
    /// The ID of the subscription.
    pub(super) subscription: usize,
    /// The ID of the watch within its subscription.
    pub(super) id: i64,
}

/// An owned copy of a [`KeyRange`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Bounds {
    /// The first key in the range.
    pub(super) key: Box<[u8]>,
    /// The end of the range, with the same meaning as in a `KeyRange`.
    pub(super) end: Box<[u8]>,
}

#[derive(Debug, Default)]
struct Group {
    /// Ordered, so that the hub visits its subscribers as they lie in memory.
    watches: BTreeSet<WatchId>,
    /// The last round in which a key matched.
    round: u64,
}

/// Groups watches by range, and ranges by the prefix that their keys share. A key is then compared
/// only with the ranges under its own prefixes.
#[derive(Debug, Default)]
pub(super) struct Index {
    by_prefix: HashMap<Box<[u8]>, HashMap<Bounds, Group>>,
    /// The number of watches for each length of prefix.
    lengths: BTreeMap<usize, usize>,
    /// Counts the calls of `find`, so that each call reports a group only once.
    round: u64,
}

fn prefix(Bounds { key, end }: &Bounds) -> &[u8] {
    KeyRange::new(key, end).common_prefix()
}

impl Index {
    pub(super) fn is_empty(&self) -> bool {
        self.lengths.is_empty()
    }

    pub(super) fn insert(&mut self, bounds: &Bounds, watch: WatchId) {
        let groups = self.by_prefix.entry(prefix(bounds).into()).or_default();
        groups.entry(bounds.clone()).or_default().watches.insert(watch);
        *self.lengths.entry(prefix(bounds).len()).or_default() += 1;
    }

    pub(super) fn remove(&mut self, bounds: &Bounds, watch: WatchId) -> Option<()> {
        let prefix = prefix(bounds);
        let groups = self.by_prefix.get_mut(prefix)?;
        let watches = &mut groups.get_mut(bounds)?.watches;
        watches.take(&watch)?;
        if watches.is_empty() {
            groups.remove(bounds);
        }
        if groups.is_empty() {
            self.by_prefix.remove(prefix);
        }
        match self.lengths.get_mut(&prefix.len())? {
            1 => drop(self.lengths.remove(&prefix.len())),
            count => *count -= 1,
        }
        Some(())
    }

    /// Calls `found` once for each watch whose range contains one of the keys, with the tag of the
    /// first such key. Returns `false` if it gave up before the last key.
    pub(super) fn find<'a>(
        &mut self,
        keys: impl Iterator<Item = (u64, &'a [u8])>,
        mut found: impl FnMut(WatchId, u64),
    ) -> bool {
        self.round += 1;
        let mut work = 0;
        for (tag, key) in keys {
            if work > WORK_MAX {
                return false;
            }
            work += 1;
            for (length, _) in self.lengths.range(..=key.len()) {
                work += 1;
                for (Bounds { key: start, end }, group) in
                    self.by_prefix.get_mut(&key[..*length]).into_iter().flatten()
                {
                    work += 1;
                    if group.round != self.round && KeyRange::new(start, end).contains(key) {
                        group.round = self.round;
                        group.watches.iter().for_each(|watch| found(*watch, tag));
                    }
                }
            }
        }
        true
    }
}
