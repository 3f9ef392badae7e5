//! Permanent faults, which persist after all other faults have ended.

use fastrand::Rng;
use serde::{Deserialize, Serialize};

use super::{MS, Who};

/// A fault that persists after the fault phase. The cluster must still elect a leader and keep it.
/// Each variant exercises a liveness rule that a fault-free period would not.
#[doc(alias = "permanent fault")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ailment {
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

impl Ailment {
    /// None in three of eight cases; slow disks in two, as they come in three kinds.
    pub(super) fn sample(random: &mut Rng, nodes: usize) -> Self {
        let who = match random.bool() {
            true => Who::Leader,
            false => Who::Node(random.usize(0..nodes)),
        };
        match random.u32(0..8) {
            0 => Self::Deaf(who),
            1 => Self::Away(who),
            2 => Self::Stuck(who),
            3 | 4 => Self::SlowDisks([60, 200, 400][random.usize(0..3)] * MS),
            _ => Self::None,
        }
    }
}
