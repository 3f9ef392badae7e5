//! Finds the changes to a range of keys without reading the rest of the history.
//!
//! A quiet watch resumes from its last event, which may be far back. If every watch read the history
//! from there, a restart would cost the number of watches times the number of changes.
//!
//! The history is therefore divided into *blocks* of consecutive changes. The first watch to reach a
//! complete block sorts its changes by key, and every watch then finds its own with a binary search.
//! Blocks have several sizes. A watch uses the largest block in which it has few changes, and reads
//! the history directly where it has many.
//!
//! For example, a watch with one event in 98,304 changes searches three large blocks, and examines
//! about 50 changes. The sorted offsets take two bytes per change and size, and only for the blocks
//! that a watch has needed. They are never stored, and a write does not touch them.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{Arc, Mutex},
};

use crate::{
    key_range::KeyRange,
    lock,
    store::{Change, History},
};

/// The number of changes in the smallest blocks.
const SMALLEST: u64 = 128;
/// The sizes of the blocks. Each is a multiple of the next, and its offsets fit into a `u16`.
const SIZES: [u64; 3] = [32_768, 2048, SMALLEST];
/// With more changes in its range, a watch uses smaller blocks. It may stop after any event, and
/// would otherwise sort the same long list of positions again at each step.
const MATCHES_MAX: usize = 64;
/// A block is used if at least this fraction of it is to be read. A watch that follows new writes
/// must not sort a large block for the sake of its last few changes.
const USEFUL_FRACTION: u64 = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Block {
    /// The position of the first change, which is a multiple of `size`.
    start: u64,
    size: u64,
}

/// For each block, the offsets of its changes in the order of their keys. A position always names
/// the same change, so all views of one history share the blocks.
#[derive(Debug, Default)]
pub(super) struct Blocks(Mutex<BTreeMap<Block, Arc<[u16]>>>);

/// Visits the changes to a range of keys, in the order of the history.
pub(super) struct Search<'a> {
    blocks: &'a Blocks,
    history: &'a History,
    range: KeyRange<'a>,
    /// The positions that are not planned yet.
    unplanned: Range<u64>,
    /// The next positions to visit, if they are read directly.
    direct: Range<u64>,
    /// The next positions to visit, if they were found in a block. The first to visit is the last.
    found: Vec<u64>,
    /// The number of changes that have been examined.
    pub(super) examined: u64,
}

/// The result of one bounded step of a search.
pub(super) struct Visit<'a> {
    /// The search has visited all changes to its range before this position.
    pub(super) position: u64,
    /// The change at that position, if the search has found it to be in the range.
    pub(super) change: Option<&'a Change>,
}

impl Blocks {
    /// Searches `positions`, which must be in the history.
    pub(super) fn search<'a>(
        &'a self,
        history: &'a History,
        range: KeyRange<'a>,
        positions: Range<u64>,
    ) -> Search<'a> {
        Search {
            blocks: self,
            history,
            range,
            unplanned: positions,
            direct: 0..0,
            found: Vec::new(),
            examined: 0,
        }
    }

    /// Drops the blocks that start before `first`, the history's oldest position.
    pub(super) fn release(&self, first: u64) {
        let blocks = &mut *lock(&self.0);
        *blocks = blocks.split_off(&Block { start: first, size: 0 });
    }
}

impl<'a> Iterator for Search<'a> {
    type Item = Visit<'a>;

    fn next(&mut self) -> Option<Visit<'a>> {
        let start = self.unplanned.start;
        if self.direct.is_empty() && self.found.is_empty() && !self.unplanned.is_empty() {
            self.plan();
            if self.direct.is_empty() && self.found.is_empty() {
                // The caller may stop here, in a long history without any change to the range.
                return Some(Visit { position: start, change: None });
            }
        }
        let position = self.direct.next().or_else(|| self.found.pop())?;
        self.examined += 1;
        let change = self.history.get(position).filter(|one| self.range.contains(one.key()));
        Some(Visit { position, change })
    }
}

impl<'a> Search<'a> {
    /// The changes to the range, with their positions.
    pub(super) fn changes(self) -> impl Iterator<Item = (u64, &'a Change)> {
        self.filter_map(|visit| Some((visit.position, visit.change?)))
    }

    /// Moves the positions up to the end of one block from `unplanned` to `found` or `direct`.
    fn plan(&mut self) {
        let Range { start, end } = self.unplanned;
        let nearest = start..end.min((start + 1).next_multiple_of(SMALLEST));
        let is_short = end - start < SMALLEST / USEFUL_FRACTION;
        // A watch that receives most changes would gain nothing from sorting them.
        let is_direct = is_short || (self.is_in_range(start) && self.is_in_range(nearest.end - 1));
        if !is_direct {
            for size in SIZES {
                let block = Block { start: start - start % size, size };
                let part = start..end.min(block.start + size);
                if part.end - part.start >= size / USEFUL_FRACTION
                    && let Some(positions) = self.matches(block)
                {
                    self.found = positions;
                    self.found.retain(|position| part.contains(position));
                    self.found.sort_unstable_by(|a, b| b.cmp(a));
                    self.unplanned.start = part.end;
                    return;
                }
            }
        }
        self.unplanned.start = nearest.end;
        self.direct = nearest;
    }

    /// The positions of a block's changes to the range. `None` if they are too many, or if the
    /// history lacks a part of the block.
    fn matches(&mut self, block: Block) -> Option<Vec<u64>> {
        if block.start < self.history.first() || block.start + block.size > self.history.end() {
            return None;
        }
        let offsets = self.sorted(block);
        let position = |offset: &u16| block.start + u64::from(*offset);
        let lowest = Some(self.range.key);
        let first = offsets.partition_point(|offset| self.key(position(offset)) < lowest);
        let from_first = &offsets[first..];
        if from_first.get(MATCHES_MAX).is_some_and(|offset| self.is_in_range(position(offset))) {
            return None;
        }
        Some(from_first.iter().map(position).take_while(|at| self.is_in_range(*at)).collect())
    }

    /// The offsets of a complete block in the order of their keys.
    fn sorted(&mut self, block: Block) -> Arc<[u16]> {
        if let Some(offsets) = lock(&self.blocks.0).get(&block) {
            return Arc::clone(offsets);
        }
        // The lock is free meanwhile. Two threads may sort the same block, but neither waits.
        let changes = self.history.between(block.start..block.start + block.size);
        let mut keys: Vec<(&[u8], u16)> = changes.map(Change::key).zip(0..).collect();
        keys.sort_unstable();
        self.examined += block.size;
        let offsets = keys.into_iter().map(|(_, offset)| offset).collect();
        Arc::clone(lock(&self.blocks.0).entry(block).or_insert(offsets))
    }

    fn is_in_range(&mut self, position: u64) -> bool {
        self.key(position).is_some_and(|key| self.range.contains(key))
    }

    fn key(&mut self, position: u64) -> Option<&'a [u8]> {
        self.examined += 1;
        self.history.get(position).map(Change::key)
    }
}
