//! Settings, faults and requests that [`Plan`] has no field for.
//!
//! The plan's types are exhaustive, so they cannot grow. Each extension is instead selected by a
//! value of an existing field that has no other use. It can be saved, edited and shrunk like the
//! rest of the plan, and a plan without these values runs without the extensions.
//!
//! | value | meaning |
//! |---|---|
//! | an odd [`Knobs::machine_max`](super::Knobs) | a stall timeout and a commit interval |
//! | [`Fault::SlowDisk`] or [`Fault::SlowDisks`] with `each` zero | stuck state machines |
//! | an odd [`PlannedCall::patience`] | an ordered command |

use fastrand::Rng;
use skiff_replica::Policy;

use super::{
    Fault, MS, Plan, PlannedCall, SECOND, Who,
    make::{one_in, pick},
};
use crate::{random::stream, registers::bulk_seed};

impl PlannedCall {
    /// Whether the command goes through `Replica::submit`.
    pub(crate) const fn is_ordered(&self) -> bool {
        !self.read && self.patience % 2 == 1
    }
}

impl Plan {
    /// The policy of all nodes.
    pub(crate) fn policy(&self) -> Policy {
        let mut policy = Policy::default();
        if self.knobs.machine_max % 2 == 1 {
            let random = &mut stream(self.seed, 40);
            policy.stall_timeout = Some(pick(random, &[100 * MS, 400 * MS, SECOND]));
            policy.commit_interval = pick(random, &[MS, 5 * MS, 12 * MS]);
        }
        policy
    }

    /// Adds each extension to some of the seeds.
    pub(super) fn extend(mut self) -> Self {
        let random = &mut stream(self.seed, 41);
        let has_policy = random.bool();
        self.knobs.machine_max |= u64::from(has_policy);
        if one_in(random, if has_policy { 2 } else { 8 }) {
            self.add_stalls(&mut stream(self.seed, 42));
        }
        if one_in(random, 3) {
            self.add_pipelines(&mut stream(self.seed, 43));
        }
        self
    }

    fn add_stalls(&mut self, random: &mut Rng) {
        let gap = pick(random, &[SECOND, 3 * SECOND]);
        let mut at = random.u64(SECOND..3 * SECOND);
        while at < self.nanos {
            let most = pick(random, &[300 * MS, SECOND, 3 * SECOND]);
            let (each, nanos) = (0, random.u64(MS..most));
            let fault = match random.u32(0..4) {
                0 => Fault::SlowDisks { each, nanos },
                1 => Fault::SlowDisk { who: Who::Node(random.usize(0..self.nodes)), each, nanos },
                _ => Fault::SlowDisk { who: Who::Leader, each, nanos },
            };
            self.faults.push((at, fault));
            at += random.u64(gap / 4..=gap * 2);
        }
        self.faults.sort_by_key(|(at, _)| *at);
    }

    /// Bursts of ordered commands, at random times and around changes of leader.
    fn add_pipelines(&mut self, random: &mut Rng) {
        let mut starts: Vec<u64> =
            (0..self.nanos / (500 * MS)).map(|_| random.u64(0..self.nanos)).collect();
        for (at, fault) in &self.faults {
            if matches!(fault, Fault::Transfer { .. } | Fault::Leave { .. } | Fault::Crash { .. })
                && random.bool()
            {
                starts.push(at.saturating_sub(random.u64(0..3 * MS)));
            }
        }
        let has_bulk = one_in(random, 3);
        for mut at in starts {
            let gap = pick(random, &[0, MS, 5 * MS, 40 * MS]);
            let patience = pick(random, &[100 * MS, 500 * MS, 2 * SECOND]) + 1;
            for _ in 0..random.u32(2..10) {
                let seed = random.u64(..);
                let seed = if has_bulk && one_in(random, 10) { bulk_seed(seed) } else { seed };
                if at < self.nanos {
                    self.calls.push(PlannedCall { at, seed, read: false, patience });
                }
                at += random.u64(0..=gap);
            }
        }
        self.calls.sort_by_key(|call| call.at);
    }
}
