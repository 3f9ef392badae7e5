//! A contiguous part of the log in memory, stored as runs.

use alloc::{collections::VecDeque, vec::Vec};
use core::{mem, ops::Range};

use crate::{entry::Entry, run::Run, types::Index};

/// Single entries are collected into runs of at most this many.
const TAIL_MAX: usize = 1024;
/// The most bytes of discarded entries that the rest of their run keeps in memory.
const PINNED_MAX: usize = 1 << 20;
/// Each run has an overhead. Beyond this many, [`MERGED`] runs that are shorter than that become one.
const UNMERGED_MAX: usize = 4096;
const MERGED: usize = 16;

/// Entries with consecutive indexes.
#[derive(Clone, Debug, Default)]
pub struct RunQueue {
    /// None of these is empty.
    runs: VecDeque<Run>,
    /// The entries after `runs`. They become a run when one of them is needed.
    tail: Vec<Entry>,
    size: usize,
}

impl RunQueue {
    pub(crate) fn push(&mut self, entry: Entry) {
        self.size += entry.size();
        self.tail.push(entry);
        if self.tail.len() == TAIL_MAX {
            self.seal_before(Index(u64::MAX));
        }
    }

    /// Appends entries that continue the queue.
    pub fn push_run(&mut self, run: Run) {
        if !run.is_empty() {
            self.seal_before(Index(u64::MAX));
            self.size += run.size();
            self.add(run);
        }
    }

    /// The entries from `from` on.
    pub fn iter_from(&self, from: Index) -> impl Iterator<Item = &Entry> {
        let runs = self.runs.range(self.run_at(from)..).map(|run| &run[..]);
        runs.chain([&self.tail[..]]).flat_map(move |entries| &entries[offset(entries, from)..])
    }

    /// Removes the entries from `from` on, and returns their size.
    pub fn truncate(&mut self, from: Index) -> usize {
        let removed = self.size_of(from..Index(u64::MAX));
        let at = self.run_at(from);
        if let Some(run) = self.runs.drain(at..).next() {
            self.tail = run[..offset(&run, from)].to_vec();
        }
        self.size -= removed;
        removed
    }

    /// Removes the oldest entries until at most `size` bytes remain, but none after `last`.
    pub fn discard(&mut self, last: Index, size: usize) {
        if self.size <= size {
            return;
        }
        self.seal_before(last.next());
        while let Some(run) = self.runs.front_mut().filter(|_| self.size > size) {
            let allowed = offset(run, last.next());
            if allowed == run.len() && self.size - run.size() >= size {
                self.size -= run.size();
                self.runs.pop_front();
                continue;
            }
            let mut count = 0;
            for entry in &run[..allowed] {
                if self.size <= size {
                    break;
                }
                self.size -= entry.size();
                count += 1;
            }
            if count == run.len() {
                self.runs.pop_front();
            } else if count > 0 && run.size() > PINNED_MAX {
                *run = run[count..].to_vec().into();
            } else if count > 0 {
                *run = run.slice(count..run.len());
            }
            return;
        }
    }

    pub(crate) fn first(&self) -> Option<&Entry> {
        self.runs.front().map_or(&self.tail[..], |run| run).first()
    }

    /// The size of the entries in `range`.
    pub(crate) fn size_of(&mut self, range: Range<Index>) -> usize {
        self.seal_before(range.end);
        self.parts(range).map(|(run, part)| run.size_of(part)).sum()
    }

    /// The entries in `range`, up to `bytes_max` bytes or one larger entry. They are copied only if
    /// they belong to several runs, or to a very large one.
    pub(crate) fn get(&mut self, range: Range<Index>, bytes_max: usize) -> Run {
        self.seal_before(range.end);
        let mut parts = self.parts(range.clone());
        let Some((run, first)) = parts.next() else { return Run::default() };
        if run.size() <= bytes_max && parts.next().is_none() {
            return run.slice(first);
        }
        let mut bytes = 0_usize;
        let fits = |entry: &&Entry| {
            let is_first = bytes == 0;
            bytes += entry.size();
            entry.index < range.end && (is_first || bytes <= bytes_max)
        };
        let count = self.iter_from(range.start).take_while(fits).count();
        if count <= first.len() && run.size() <= PINNED_MAX {
            return run.slice(first.start..first.start + count);
        }
        let mut copy = Vec::with_capacity(count);
        copy.extend(self.iter_from(range.start).take(count).cloned());
        copy.into()
    }

    /// Each run that overlaps `range`, with the offsets of the overlap.
    fn parts(&self, range: Range<Index>) -> impl Iterator<Item = (&Run, Range<usize>)> {
        self.runs
            .range(self.run_at(range.start)..)
            .map(move |run| (run, offset(run, range.start)..offset(run, range.end)))
            .take_while(|(_, part)| !part.is_empty())
    }

    /// The position of the last run that starts at or before `index`, or else of the first run.
    fn run_at(&self, index: Index) -> usize {
        let has_started = |run: &Run| run[0].index <= index;
        // Only a lagging follower or state machine needs more than the newest runs.
        match self.runs.iter().rev().take(4).position(has_started) {
            Some(newer) => self.runs.len() - 1 - newer,
            None => self.runs.partition_point(has_started).saturating_sub(1),
        }
    }

    fn add(&mut self, run: Run) {
        let at = self.runs.len().saturating_sub(MERGED);
        if at >= UNMERGED_MAX && self.runs.range(at..).all(|run| run.len() < MERGED) {
            let mut merged = Vec::with_capacity(self.runs.range(at..).map(|run| run.len()).sum());
            self.runs.drain(at..).for_each(|run| merged.extend_from_slice(&run));
            self.runs.push_back(merged.into());
        }
        self.runs.push_back(run);
    }

    /// Turns the tail into a run, if it starts before `end`.
    fn seal_before(&mut self, end: Index) {
        if self.tail.first().is_some_and(|first| first.index < end) {
            self.tail.shrink_to_fit();
            let run = mem::take(&mut self.tail).into();
            self.add(run);
        }
    }
}

/// How many of these consecutive entries precede `index`.
fn offset(entries: &[Entry], index: Index) -> usize {
    let ahead = entries.first().map_or(0, |first| index.0.saturating_sub(first.index.0));
    usize::try_from(ahead).map_or(entries.len(), |ahead| ahead.min(entries.len()))
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use bytes::Bytes;

    use super::*;
    use crate::{LogTime, Payload, Term, rng::Rng};

    fn entry(index: u64, command: Bytes) -> Entry {
        let payload = Payload::Command(command);
        Entry { term: Term(1), index: Index(index), time: LogTime::ZERO, payload }
    }

    fn size(entries: &[Entry]) -> usize {
        entries.iter().map(Entry::size).sum()
    }

    #[test]
    fn queue_behaves_like_one_vector() {
        let mut rng = Rng::new(1);
        let mut queue = RunQueue::default();
        let mut model = Vec::new();
        let mut next = 1;
        for _ in 0..20_000 {
            let first = next - model.len() as u64;
            let [from, to] = [(); 2].map(|()| Index(rng.between(first - 1, next + 1)));
            let bytes = usize::try_from(rng.between(0, 800)).unwrap();
            let count = if rng.between(0, 200) == 0 { TAIL_MAX as u64 } else { rng.between(0, 9) };
            let new = (next..next + count).map(|index| entry(index, vec![0; bytes % 50].into()));
            match rng.between(0, 6) {
                0 | 1 => {
                    queue.push_run(new.clone().collect());
                    model.extend(new);
                }
                2 | 3 => {
                    new.clone().for_each(|entry| queue.push(entry));
                    model.extend(new);
                }
                4 => assert_eq!(queue.truncate(from), size(&model.split_off(offset(&model, from)))),
                _ => {
                    queue.discard(to, bytes);
                    while size(&model) > bytes && model[0].index <= to {
                        model.remove(0);
                    }
                }
            }
            next = model.last().map_or(next, |last| last.index.0 + 1);
            assert_eq!((queue.first(), queue.size), (model.first(), size(&model)));
            assert!(queue.iter_from(from).eq(model.iter().filter(|entry| entry.index >= from)));

            let mut wanted = model.clone();
            wanted.retain(|entry| (from..to).contains(&entry.index));
            assert_eq!(queue.size_of(from..to), size(&wanted));
            let too_many = (2..=wanted.len()).find(|count| size(&wanted[..*count]) > bytes);
            wanted.truncate(too_many.map_or(usize::MAX, |count| count - 1));
            let run = queue.get(from..to, bytes);
            assert_eq!((&run[..], run.size()), (&wanted[..], size(&wanted)));
        }
    }

    #[test]
    fn entries_of_one_run_are_shared_and_large_discarded_ones_are_freed() {
        let mut queue = RunQueue::default();
        let large = Bytes::from(vec![0; PINNED_MAX]);
        queue.push_run(vec![entry(1, large.clone()), entry(2, Bytes::new())].into());
        let mut address = || queue.get(Index(1)..Index(3), usize::MAX);
        assert_eq!(address().as_ptr(), address().as_ptr());
        let _kept_by_a_store = queue.get(Index(2)..Index(3), 0);
        queue.discard(Index(1), 0);
        assert!(large.is_unique());
    }

    #[test]
    fn a_long_queue_merges_short_runs() {
        let mut queue = RunQueue::default();
        let entries = (1..=50_000).map(|index| entry(index, Bytes::new()));
        entries.clone().for_each(|entry| queue.push_run(vec![entry].into()));
        assert!(queue.runs.len() < UNMERGED_MAX + 50_000 / MERGED);
        assert!(queue.iter_from(Index(1)).cloned().eq(entries));
    }
}
