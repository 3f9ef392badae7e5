//! The random number generator for generating commands.

/// A seeded random number generator: the same seed yields the same values.
#[derive(Clone, Debug)]
pub struct Rng(pub(super) fastrand::Rng);

impl Rng {
    /// Returns a number in `0..end`, or zero if `end` is zero.
    pub fn below(&mut self, end: u64) -> u64 {
        if end == 0 { 0 } else { self.0.u64(0..end) }
    }

    /// Returns a random `bool`.
    pub fn flip(&mut self) -> bool {
        self.0.bool()
    }

    /// Returns a random element of `from`.
    ///
    /// # Panics
    ///
    /// Panics if `from` is empty.
    pub fn pick<'a, T>(&mut self, from: &'a [T]) -> &'a T {
        assert!(!from.is_empty(), "cannot pick from an empty slice");
        &from[self.0.usize(0..from.len())]
    }
}
