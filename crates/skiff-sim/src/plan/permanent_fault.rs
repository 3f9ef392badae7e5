//! Permanent faults, which persist after all other faults have ended.

use serde::{Deserialize, Serialize};

use super::faults::Who;

/// A fault that persists after the fault phase. The cluster must still elect a leader and keep it.
/// Each variant exercises a liveness rule that a fault-free period would not.
#[doc(alias = "permanent fault")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PermanentFault {
    /// No fault persists.
    #[default]
    None,
    /// A node can send but not receive. Such a leader must step down, and such a candidate must not
    /// disrupt the others.
    Deaf(Who),
    /// A node is partitioned and returns once the others have a leader. The term may grow by at
    /// most one.
    Away(Who),
    /// A node's disk hangs without an error. Such a leader must step down.
    Stuck(Who),
    /// Every operation on every disk takes this many nanoseconds longer.
    SlowDisks(u64),
}
