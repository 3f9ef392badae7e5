//! The ranges of the feed that a node has copied and stored.

use std::collections::BTreeMap;

use skiff_core::Index;

use super::CopiedChunk;

/// Chunks by their last index. They never overlap.
#[derive(Debug, Default)]
pub(super) struct Chunks(BTreeMap<Index, CopiedChunk>);

/// The sums of the sizes in [`CopiedChunk`].
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Size {
    pub(super) log_bytes: u64,
    pub(super) disk_bytes: u64,
}

impl Chunks {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn insert(&mut self, chunk: CopiedChunk) {
        self.0.insert(chunk.last, chunk);
    }

    /// Forgets the chunks that end at or before `index`, and returns their first indexes.
    pub(super) fn remove_through(&mut self, index: Index) -> Vec<Index> {
        let mut firsts = Vec::new();
        while let Some(oldest) = self.0.first_entry().filter(|oldest| *oldest.key() <= index) {
            firsts.push(oldest.remove().first);
        }
        firsts
    }

    /// The lowest index from `from` on that no chunk has.
    pub(super) fn first_missing(&self, from: Index) -> Index {
        let mut missing = from;
        for chunk in self.ending_from(from) {
            if chunk.first > missing {
                break;
            }
            missing = chunk.last.next();
        }
        missing
    }

    /// The start of the first chunk after an index that is missing.
    pub(super) fn next_start(&self, missing: Index) -> Option<Index> {
        self.ending_from(missing).next().map(|chunk| chunk.first)
    }

    /// The lowest index from which the chunks have everything before `end`.
    pub(super) fn start_of_run_before(&self, end: Index) -> Index {
        let mut start = end;
        while let Some(chunk) = self.ending_from(start.prev()).next()
            && chunk.first < start
        {
            start = chunk.first;
        }
        start
    }

    /// The size of the chunks that a hold at `index` keeps.
    pub(super) fn size_after(&self, index: Index) -> Size {
        let mut size = Size::default();
        for chunk in self.ending_from(index.next()) {
            size.log_bytes += chunk.log_bytes;
            size.disk_bytes += chunk.disk_bytes;
        }
        size
    }

    fn ending_from(&self, index: Index) -> impl Iterator<Item = &CopiedChunk> {
        self.0.range(index..).map(|(_, chunk)| chunk)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_between_chunks_ends_a_run_in_both_directions() {
        let mut chunks = Chunks::default();
        for (first, last) in [(2, 4), (5, 6), (9, 9), (10, 12)] {
            let first = Index(first);
            let last = Index(last);
            chunks.insert(CopiedChunk { first, last, log_bytes: 1, disk_bytes: 2 });
        }
        let missing = [1, 3, 7, 9].map(|from| chunks.first_missing(Index(from)).0);
        assert_eq!(missing, [1, 7, 7, 13]);
        assert_eq!(chunks.next_start(Index(7)), Some(Index(9)));
        assert_eq!([13, 14].map(|end| chunks.start_of_run_before(Index(end)).0), [9, 14]);
        assert_eq!(chunks.size_after(Index(5)).disk_bytes, 6);
        assert_eq!(chunks.remove_through(Index(5)), [Index(2)]);
    }
}
