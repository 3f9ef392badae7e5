//! The plans of clusters that are slow but sound.
//!
//! Such a plan has no steps and no faults, and nearly all options have their defaults. It differs
//! from the others in its [`Slowness`], and [its trial](crate::trials::Trial::SlowCluster) makes
//! all calls.
//!
//! The cluster has three or five voters, standalone or on hosts. Its timeouts are those of
//! `skiff serve` or the library's defaults, and its pauses stay below the election timeout.

use std::time::Duration;

use fastrand::Rng;
use serde::{Deserialize, Serialize};

use super::{Ending, Engine, Hardware, Plan, Settings, Topology, settings::pick};
use crate::trials::Trial;

/// The searches for the mutants of other plans end below this seed, so none loses a seed it needs.
const FIRST_SEED: u64 = 2_000;
const SEED_INTERVAL: u64 = 20;

/// The speed of the network and the disks, from the start of a run to the end of its trial.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Slowness {
    /// Each server's distance from a common hub, where the clients are. A segment between two
    /// servers is delayed by the sum of their distances.
    pub(crate) distances_ms: Vec<u64>,
    /// The rate at which each server sends.
    pub(crate) megabits_per_second: u64,
    /// The longest sync of each disk.
    pub(crate) sync_ms: u64,
    /// Replaces `sync_ms` on the server that leads the first group when the requests begin.
    pub(crate) leader_sync_ms: Option<u64>,
    /// The length of each pause of a server. With a heartbeat interval, it is below the election
    /// timeout.
    pub(crate) pause_ms: u64,
    /// The members compact their logs before a new member joins.
    pub(crate) joins_by_snapshot: bool,
}

impl Slowness {
    pub(crate) const fn bytes_per_second(&self) -> u64 {
        self.megabits_per_second * 1_000_000 / 8
    }

    /// The time for which a server's link is busy with this many bytes.
    pub(crate) const fn time_to_send(&self, bytes: usize) -> Duration {
        Duration::from_micros(bytes as u64 * 8 / self.megabits_per_second)
    }

    pub(crate) fn round_trip_max(&self) -> Duration {
        Duration::from_millis(4 * self.distances_ms.iter().copied().max().unwrap_or(0))
    }

    pub(crate) fn sync_max(&self) -> Duration {
        Duration::from_millis(self.sync_ms.max(self.leader_sync_ms.unwrap_or(0)))
    }
}

/// Whether this seed expands into a slow cluster.
pub(super) const fn has_seed(seed: u64) -> bool {
    seed >= FIRST_SEED && seed % SEED_INTERVAL == 3
}

pub(super) fn generate(seed: u64) -> Plan {
    let rng = &mut Rng::with_seed(seed).fork();
    let topology = pick(rng, &[Topology::Nodes, Topology::Hosts]);
    let voters = pick(rng, &[3, 5]);
    let servers = voters + 1;
    let has_program_timeouts = rng.u32(..3) > 0;
    // A group on a host has long election timeouts by default.
    let has_short_timeouts = topology == Topology::Nodes && !has_program_timeouts;

    // A round trip has four distances.
    let longest = pick(rng, &[4, 30, 70, 150, 300, 400]) / 4;
    let shortest = pick(rng, &[0, longest]);
    let sync_ms = pick(rng, &[2, 10, 100, 500]);
    let has_slow_leader = sync_ms <= 10 && rng.bool();
    let slowness = Slowness {
        distances_ms: (0..servers).map(|_| rng.u64(shortest..=longest)).collect(),
        megabits_per_second: pick(rng, &[5, 5, 10, 100]),
        sync_ms,
        leader_sync_ms: has_slow_leader.then_some(500),
        pause_ms: if has_short_timeouts { 60 } else { 300 },
        joins_by_snapshot: rng.bool(),
    };
    Plan {
        seed,
        topology,
        engine: Engine::Memory,
        servers,
        voters,
        groups: if topology == Topology::Hosts { pick(rng, &[1, 3]) } else { 1 },
        clients: 1,
        victim: 0,
        hardware: Hardware::generate_steady(rng),
        settings: Settings::for_slow_cluster(has_program_timeouts, slowness.joins_by_snapshot),
        slowness: Some(slowness),
        etcd: crate::etcd::Options::default(),
        ending: Ending::PowerCut,
        trial: Some(Trial::SlowCluster),
        steps: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plans_are_valid_and_reach_the_documented_limits() {
        let plans: Vec<Plan> = (0..4_000).filter(|seed| has_seed(*seed)).map(generate).collect();
        for plan in &plans {
            plan.validate().unwrap();
        }
        let all = || plans.iter().filter_map(|plan| plan.slowness.as_ref());
        assert_eq!(all().map(Slowness::round_trip_max).max(), Some(Duration::from_millis(400)));
        assert_eq!(all().map(Slowness::sync_max).max(), Some(Duration::from_millis(500)));
        assert_eq!(all().map(|slowness| slowness.megabits_per_second).min(), Some(5));
    }
}
