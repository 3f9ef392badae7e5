//! Searches seeds or crash points until a checker detects a mutant.

use std::{
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
};

use serde::Serialize;
#[cfg(feature = "overlay")]
use skiff_replica::core::mutants::plant;

use super::table::{Ground, Mutant, Row};
use crate::{
    campaign::Campaign,
    crash_points::{self, log::scenarios},
    failure::Failure,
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
        let (mode, nodes) = (None, None);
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
            Ground::Clusters => self.in_clusters(row, &keep_going),
            Ground::Script(_) if row.scenario().is_some() => self.in_clusters(row, &keep_going),
            Ground::Log => self.in_the_log(row, &keep_going),
            Ground::Script(script) => self.in_scripts(row, &[script], &keep_going),
        }
    }

    fn in_clusters(&self, row: &Row, keep_going: &(impl Fn() -> bool + Sync)) -> Quarry {
        let mut result = Quarry { name: row.name, tried: 0, seen: None, sick: Vec::new() };
        let scenario = row.scenario();
        let plan = |seed| scenario.map_or_else(|| Self::sim_plan(seed), |it| it.sim_plan(seed));
        while result.tried < self.seeds_max {
            let first = result.tried;
            let search = || self.first_failing(first, &plan, keep_going);
            let (seed, failure) = match planted(row.mutant, search) {
                Ok(found) => found,
                Err(tried) => {
                    result.tried = tried;
                    break;
                }
            };
            result.tried = seed + 1;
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

    /// Returns the lowest failing seed from `first` on, or the number of seeds tried if none fails.
    fn first_failing(
        &self,
        first: u64,
        plan: &(impl Fn(u64) -> SimPlan + Sync),
        keep_going: &(impl Fn() -> bool + Sync),
    ) -> Result<(u64, Failure), u64> {
        let next = AtomicU64::new(first);
        let stop = AtomicBool::new(false);
        let found: Mutex<Option<(u64, Failure)>> = Mutex::new(None);
        let work = || {
            while !stop.load(Ordering::Relaxed) && keep_going() {
                let seed = next.fetch_add(1, Ordering::Relaxed);
                if seed >= self.seeds_max {
                    return;
                }
                let Some(failure) = plan(seed).run(&Registers).failure else { continue };
                stop.store(true, Ordering::Relaxed);
                let mut found = found.lock().unwrap_or_else(PoisonError::into_inner);
                // Threads finish their current seed before stopping, so the lowest failure wins.
                if found.as_ref().is_none_or(|(other, _)| seed < *other) {
                    *found = Some((seed, failure));
                }
            }
        };
        thread::scope(|scope| {
            for _ in 0..self.threads.max(1) {
                scope.spawn(work);
            }
        });
        let tried = next.into_inner().min(self.seeds_max);
        found.into_inner().unwrap_or_else(PoisonError::into_inner).ok_or(tried)
    }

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
