//! The settings that each node draws for the features of a plan.

use skiff_replica::storage::Successor;

use super::{Feature, MS, SimPlan};
use crate::random::{pick, stream};

const MILLION: u64 = 1_000_000;
/// No run writes this much, so only a restriction makes a node reach its quota.
const QUOTA_BYTES: u64 = 1 << 40;

/// The settings that differ between nodes. They are the same in each of a node's runs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeSettings {
    pub(crate) lease_drift_ppm: Option<u32>,
    pub(crate) priority: u32,
    pub(crate) quota_bytes: Option<u64>,
    /// The instance that has superseded the node's. Only a trial sets it.
    pub(crate) successor: Option<Successor>,
    /// `None` for the default.
    pub(crate) min_election_timeout: Option<u64>,
}

impl SimPlan {
    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    /// Draws a node's settings. All values are drawn whether or not their features are enabled, so
    /// that disabling one feature changes no other.
    pub(crate) fn node_settings(&self, node: usize) -> NodeSettings {
        let random = &mut stream(self.seed, 100 + node as u64);
        let is_chosen = random.bool();
        let priority = random.u32(0..4);
        let timeout = pick(random, &[100 * MS, 150 * MS, 220 * MS]);
        let has_leases = self.has(Feature::Leases) || is_chosen && self.has(Feature::SomeLeases);
        NodeSettings {
            lease_drift_ppm: has_leases.then(|| self.drift_bound(node)),
            priority: if self.has(Feature::Priorities) { priority } else { 0 },
            quota_bytes: self.has(Feature::Accounting).then_some(QUOTA_BYTES),
            successor: None,
            min_election_timeout: self.has(Feature::UnevenTimeouts).then_some(timeout),
        }
    }

    /// The rates of the slowest and the fastest clock, in millionths of real time.
    pub(crate) fn clock_rates(&self) -> (u64, u64) {
        let rates = || (0..self.nodes).map(|node| self.clock_rate(node));
        (rates().min().unwrap_or(MILLION), rates().max().unwrap_or(MILLION))
    }

    fn clock_rate(&self, node: usize) -> u64 {
        let drift = self.knobs.clocks.get(node).map_or(0, |clock| clock.drift);
        MILLION.saturating_add_signed(drift).max(1)
    }

    /// How much faster than this node's clock the fastest one runs, in parts per million.
    fn drift_bound(&self, node: usize) -> u32 {
        let ratio = self.clock_rates().1.saturating_mul(MILLION).div_ceil(self.clock_rate(node));
        u32::try_from(ratio - MILLION).unwrap_or(u32::MAX)
    }
}
