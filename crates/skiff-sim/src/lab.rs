//! Checks of Skiff that need an exact situation, and therefore run on replicas of their own.
//!
//! # The problem
//!
//! A run's faults are random and all end together. It therefore seldom or never has a situation
//! such as a link that stays slow, a second cluster at a member's address, or three idle hours. Nor
//! can a run require exact counts of messages or elections, because any fault may explain another
//! one.
//!
//! # The design
//!
//! The lab is a second, much smaller simulator. `network` connects real replicas, and lets time
//! pass only on request. `links` gives its connections a distance and a rate, and `cluster`
//! bootstraps a cluster with a client in it. Each other module is a check: a script that sets up
//! its situation step by step, and then requires an exact result.
//!
//! The checks follow a run whose cluster has recovered, so campaigns, shrinking and the search for
//! mutants all include them. [`TABLE`] says which seeds run which check. A check only reads the
//! run, so it changes neither the run's events nor its hash. A user's [`Check`](crate::Check) skips
//! the lab, which tests Skiff and not the state machine.
//!
//! # An example
//!
//! Seed 71 leaves the remainder 7 when it is divided by 32 or by 64. After its run,
//! `sleeping_timer` therefore lets a group sleep for three hours, and `slow_leader` slows down a
//! leader's disk. If that leader stays, the seed fails as `slow_cluster`.

mod busy_group;
mod cluster;
mod forwarding;
mod health;
mod links;
mod lost_entries;
mod network;
mod one_cluster;
mod operators;
mod overload;
mod paused_node;
mod removed_leader;
mod sleeping_timer;
mod slow_cluster;
mod slow_leader;
mod successors;

use self::Script::{Members, Seed, Settings};
use crate::{
    plan::SimPlan,
    world::{cluster::Cluster, context::Step, node::Fallible},
};

/// The checks, in the order in which they run. Each row has an interval, a remainder, the name of
/// its failures and its script. A seed runs the rows whose remainder it leaves.
///
/// The mutants' searches and the saved plans rely on these numbers.
const TABLE: [Row; 15] = [
    Row::new(8, 0, "claims", Members(successors::check_recovered)),
    Row::new(8, 4, "claims", Members(successors::check_restored)),
    Row::new(4, 1, "one_cluster", Members(one_cluster::check)),
    Row::new(16, 6, "operators", Seed(operators::check)),
    Row::new(16, 10, "forwarding", Settings(forwarding::check)),
    Row::new(16, 14, "health", Settings(health::check)),
    Row::new(32, 5, "busy_group", Seed(busy_group::check)),
    Row::new(32, 7, "sleep", Seed(sleeping_timer::check)),
    Row::new(32, 9, "notices", Seed(removed_leader::check_leader_task)),
    Row::new(32, 9, "busy_group", Seed(removed_leader::check_last_answer)),
    Row::new(16, 3, "slow_cluster", Seed(slow_cluster::check)),
    Row::new(64, 7, "slow_cluster", Seed(slow_leader::check)),
    Row::new(64, 11, "slow_cluster", Seed(paused_node::check)),
    Row::new(64, 9, "overload", Seed(overload::check)),
    Row::new(32, 11, "lost_entries", Seed(lost_entries::check)),
];

struct Row {
    interval: u64,
    remainder: u64,
    checker: &'static str,
    script: Script,
}

impl Row {
    const fn new(interval: u64, remainder: u64, checker: &'static str, script: Script) -> Self {
        Self { interval, remainder, checker, script }
    }
}

/// A check, by what it takes from the run.
#[derive(Clone, Copy)]
enum Script {
    /// Only the seed. The nodes have the baseline settings.
    Seed(fn(u64) -> Fallible),
    /// The settings of the run's plan.
    Settings(fn(&SimPlan) -> Fallible),
    /// The settings or the directory of one of the healthy nodes, whose numbers it is given.
    Members(fn(&Cluster<'_>, &[usize]) -> Fallible),
}

/// Runs the checks that the run's seed selects. The `healthy` nodes have recovered from the faults.
pub(crate) fn check(run: &Cluster<'_>, healthy: &[usize]) -> Step {
    let cx = &run.cx;
    if !cx.workload.runs_lab() {
        return Ok(());
    }
    for row in TABLE.iter().filter(|row| cx.plan.seed % row.interval == row.remainder) {
        let verdict = match row.script {
            Members(script) => script(run, healthy),
            // The runs of a crash-point script share their plan, and would all repeat one check.
            _ if run.is_crash_point_run() => continue,
            Settings(script) => script(cx.plan),
            Seed(script) => script(cx.plan.seed),
        };
        cx.check(row.checker, verdict)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use bytes::Bytes;
    use skiff_replica::Raw;

    use crate::{Cells, Check, SimPlan, Workload, plan::SECOND};

    /// The same workload, but with the lab.
    struct WithLab<'w, W>(&'w W);

    impl<W: Workload> Workload for WithLab<'_, W> {
        type Machine = W::Machine;

        fn machine(&self) -> W::Machine {
            self.0.machine()
        }

        fn command(&self, seed: u64) -> Bytes {
            self.0.command(seed)
        }

        fn read(&self, seed: u64, machine: &W::Machine) -> Bytes {
            self.0.read(seed, machine)
        }

        fn runs_lab(&self) -> bool {
            true
        }
    }

    #[test]
    fn a_users_check_skips_the_lab() {
        let created = AtomicUsize::new(0);
        let machine = || {
            created.fetch_add(1, Ordering::Relaxed);
            Cells::default()
        };
        let check = Check::new(machine, |rng| Raw(rng.below(100).to_le_bytes().to_vec().into()));
        // This seed selects `one_cluster`, which starts two nodes with the run's state machine.
        let plan = SimPlan::new(1, 3, SECOND);

        let report = plan.run(&check);
        let in_the_run = created.swap(0, Ordering::Relaxed);
        let report_with_lab = plan.run(&WithLab(&check));

        assert_eq!(report.failure, None);
        assert_eq!(report_with_lab.failure, None);
        assert_eq!(report.hash, report_with_lab.hash);
        assert_eq!(created.load(Ordering::Relaxed), in_the_run + 2);
    }
}
