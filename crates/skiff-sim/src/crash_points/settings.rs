//! The settings of crash testing.

/// Selects how many crash points and outcomes to try.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CrashPoints {
    /// Tries one crash point in this many.
    pub every: usize,
    /// The maximum number of [`Choice`](super::Choice)s per crash point.
    pub choices_max: usize,
    /// How many of the two downtimes, short and long, to try.
    pub downs_max: usize,
}
