//! Released names and methods that have a successor. The rest of the crate does not use them.

/// The former name of [`CommitStatus`].
pub use crate::CommitStatus as Fate;
use crate::{CommitStatus, Position, Raft};

impl Raft {
    /// The former name of [`seed_rng`](Self::seed_rng).
    #[doc(hidden)]
    #[deprecated(since = "0.1.2", note = "use `seed_rng`")]
    pub const fn load_dice(&mut self, seed: u64) {
        self.seed_rng(seed);
    }

    /// The former name of [`commit_status`](Self::commit_status).
    #[must_use]
    #[deprecated(since = "0.1.2", note = "use `commit_status`")]
    pub fn fate(&self, position: Position) -> CommitStatus {
        self.commit_status(position)
    }
}
