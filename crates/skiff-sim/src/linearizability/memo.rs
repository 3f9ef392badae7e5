//! The set of pairs that the search has already examined.

use std::{
    collections::BTreeMap,
    hash::{Hash, Hasher},
};

use super::bits::Bits;
use crate::{hash::Running, random::mix};

/// Pairs of placed operations and state. The set is only queried, never iterated.
#[derive(Debug)]
pub(super) struct Memo<S> {
    /// For each hash, the most recently added pair.
    last: BTreeMap<u64, usize>,
    /// For each pair, the previous pair with the same hash.
    before: Vec<Option<usize>>,
    states: Vec<S>,
    /// The placed operations of each pair, as a fixed number of words per pair.
    placed: Vec<u64>,
    /// The completed operations.
    completed: Bits,
}

/// A hasher for states.
#[derive(Default)]
struct StateHasher(Running);

impl Hasher for StateHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0.bytes(bytes);
    }

    fn write_u8(&mut self, number: u8) {
        self.0.number(u64::from(number));
    }

    fn write_u32(&mut self, number: u32) {
        self.0.number(u64::from(number));
    }

    fn write_u64(&mut self, number: u64) {
        self.0.number(number);
    }

    fn write_usize(&mut self, number: usize) {
        self.0.number(number as u64);
    }

    fn finish(&self) -> u64 {
        self.0.value()
    }
}

/// Hashes `state` together with `other`.
pub(super) fn hash_of<S: Hash>(other: u64, state: &S) -> u64 {
    let mut hasher = StateHasher(Running::default());
    hasher.write_u64(other);
    state.hash(&mut hasher);
    hasher.finish()
}

/// Returns a completed operation's contribution to the hash of the placed set. Contributions are
/// combined with XOR, so placing and backtracking update the hash incrementally.
pub(super) const fn op_hash(op: usize) -> u64 {
    mix(op as u64)
}

impl<S: Clone + Eq + Hash> Memo<S> {
    pub(super) const fn new(completed: Bits) -> Self {
        Self {
            last: BTreeMap::new(),
            before: Vec::new(),
            states: Vec::new(),
            placed: Vec::new(),
            completed,
        }
    }

    /// Adds the pair and returns `true`, unless an earlier pair has the same state, the same
    /// completed operations placed, and a subset of these unknown operations placed. `hash` is the
    /// hash of the placed completed operations.
    pub(super) fn is_new(&mut self, placed: &Bits, hash: u64, state: &S) -> bool {
        let hash = hash_of(hash, state);
        let newest = self.last.get(&hash).copied();
        let mut known = newest;
        while let Some(pair) = known {
            if self.states[pair] == *state && self.dominates(pair, placed) {
                return false;
            }
            known = self.before[pair];
        }
        self.last.insert(hash, self.before.len());
        self.before.push(newest);
        self.states.push(state.clone());
        self.placed.extend_from_slice(placed.words());
        true
    }

    /// Rule 6: returns `true` if `pair` has placed the same completed operations as `placed`, and
    /// no unknown operation that `placed` lacks.
    fn dominates(&self, pair: usize, placed: &Bits) -> bool {
        let width = placed.words().len();
        let old = &self.placed[pair * width..][..width];
        let words = old.iter().zip(placed.words()).zip(self.completed.words());
        words.into_iter().all(|((old, new), completed)| {
            (old ^ new) & completed == 0 && old & !new & !completed == 0
        })
    }
}
