//! Searches seeds or crash points until a checker detects a mutant.

use std::sync::{Mutex, PoisonError};

use serde::Serialize;
#[cfg(feature = "overlay")]
use skiff_replica::core::mutants::plant;

use super::table::{Ground, Mutant, Row};
use crate::{
    campaign::Campaign,
    crash_points::{self, log::scenarios},
    failure::Failure,
    parallel,
    plan::{SECOND, SimPlan},
    registers::Registers,
};

/// The scripts that drive the log alone.
const LOG_SCRIPTS: [&str; 2] = ["roll", "recycle"];

/// Settings for the search for a mutant.
#[doc(alias = "search")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hunt {
    /// The number of seeds after which the search gives up.
    pub seeds_max: u64,
    /// The number of threads. It does not affect the result.
    pub threads: usize,
}

/// The result of the search for one mutant.
#[doc(alias = "result")]
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Quarry {
    /// The mutant's name.
    pub name: &'static str,
    /// The number of seeds or power cuts tried.
    pub tried: u64,
    /// The detection, or `None` if the mutant survived.
    pub seen: Option<Seen>,
    /// Seeds that also fail without the mutant, and so prove nothing.
    pub sick: Vec<u64>,
}

/// Where and how a mutant was detected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Seen {
    /// The seed, if a random plan detected it.
    pub seed: Option<u64>,
    /// A description of the seed, scenario or crash point.
    pub place: String,
    /// The failure that a checker reported.
    pub failure: Failure,
}

/// A mutant is active in the whole process, so only one search runs at a time.
static SEARCH_LOCK: Mutex<()> = Mutex::new(());

/// Without the overlay a search would run correct code, and report every mutant as undetected.
#[cfg(not(feature = "overlay"))]
fn plant(mutant: Option<Mutant>) {
    assert!(
        mutant.is_none(),
        "this build contains no mutants; in a checkout of Skiff, run \
         `cargo run --release --features mutants -- sim --mutants`"
    );
}

/// Runs `work` with `mutant` active in the whole process. No other thread may plant a mutant
/// meanwhile.
///
/// # Panics
///
/// If this build does not contain the [overlay](crate::mutants).
pub fn planted<T>(mutant: Mutant, work: impl FnOnce() -> T) -> T {
    /// Deactivates the mutant on drop, even if `work` panics.
    struct Planted;
    impl Drop for Planted {
        fn drop(&mut self) {
            plant(None);
        }
    }
    plant(Some(mutant));
    let _planted = Planted;
    work()
}

impl Hunt {
    /// Generates the plan for `seed`.
    #[must_use]
    pub fn sim_plan(seed: u64) -> SimPlan {
        let mode = None;
        let nodes = None;
        let nanos = 10 * SECOND;
        Campaign { first: 0, count: None, mode, nodes, nanos, canary: false }.sim_plan(seed)
    }

    /// Searches for the mutant of `row`. `keep_going` is called after each seed and stops the
    /// search by returning `false`.
    ///
    /// # Panics
    ///
    /// If this build does not contain the [overlay](crate::mutants).
    pub fn run(&self, row: &Row, keep_going: impl Fn() -> bool + Sync) -> Quarry {
        let _guard = SEARCH_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
        // Fail without the overlay even if the search would try nothing.
        planted(row.mutant, || ());
        match row.ground {
            Ground::Clusters | Ground::Scenario(_) => self.in_clusters(row, &keep_going),
            Ground::Log => self.in_the_log(row, &keep_going),
            Ground::Script(script) => self.in_scripts(row, &[script], &keep_going),
        }
    }

    /// Runs seeds of random plans, or of the row's scenario, until one fails only with the mutant.
    fn in_clusters(&self, row: &Row, keep_going: &(impl Fn() -> bool + Sync)) -> Quarry {
        let mut result = Quarry { name: row.name, tried: 0, seen: None, sick: Vec::new() };
        let scenario = row.scenario();
        let plan = |seed| scenario.map_or_else(|| Self::sim_plan(seed), |it| it.sim_plan(seed));
        while result.tried < self.seeds_max {
            let seeds = (result.tried..self.seeds_max).take_while(|_| keep_going());
            let run = |seed| Some(seed).zip(plan(seed).run(&Registers).failure);
            let mut failures = Vec::new();
            let collect = |failure| {
                result.tried += 1;
                failures.extend(failure);
                failures.is_empty()
            };
            planted(row.mutant, || parallel::for_each(self.threads, seeds, run, collect));
            // Every lower seed was completed, so this does not depend on the threads.
            let Some((seed, failure)) = failures.into_iter().min_by_key(|it| it.0) else { break };
            result.tried = seed + 1;
            // The mutant is inactive again. A seed that still fails proves nothing about it.
            if plan(seed).run(&Registers).failure.is_none() {
                let (seed, place) = match scenario {
                    Some(scenario) => (None, format!("{}/{seed}", scenario.name())),
                    None => (Some(seed), format!("seed {seed}")),
                };
                result.seen = Some(Seen { seed, place, failure });
                break;
            }
            result.sick.push(seed);
        }
        result
    }

    /// Tries the log's short scenarios first, and then its crash points.
    fn in_the_log(&self, row: &Row, keep_going: &(impl Fn() -> bool + Sync)) -> Quarry {
        let mut result = Quarry { name: row.name, tried: 0, seen: None, sick: Vec::new() };
        for (name, scenario) in scenarios::SCENARIOS {
            result.tried += 1;
            if let Err(text) = planted(row.mutant, scenario) {
                let failure = Failure { judge: "log".to_owned(), text, at: 0 };
                result.seen = Some(Seen { seed: None, place: name.to_owned(), failure });
                return result;
            }
        }
        let tried = result.tried;
        let result = self.in_scripts(row, &LOG_SCRIPTS, keep_going);
        Quarry { tried: tried + result.tried, ..result }
    }

    fn in_scripts(
        &self,
        row: &Row,
        scripts: &[&str],
        keep_going: &(impl Fn() -> bool + Sync),
    ) -> Quarry {
        let mut result = Quarry { name: row.name, tried: 0, seen: None, sick: Vec::new() };
        for script in scripts {
            let search = || crash_points::run_until_failure(script, self.threads, keep_going);
            let Some(report) = planted(row.mutant, search) else { continue };
            result.tried += report.cases;
            if let Some(failed) = report.failures.into_iter().next() {
                let case = failed.case.map(|case| case.to_string());
                let place = case.unwrap_or_else(|| (*script).to_owned());
                result.seen = Some(Seen { seed: None, place, failure: failed.failure });
                break;
            }
        }
        result
    }
}
