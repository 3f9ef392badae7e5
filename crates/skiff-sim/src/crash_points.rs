//! Exhaustive crash testing: cuts the power at every point of short scripted runs.
//!
//! A script is a fixed scenario, such as bootstrapping a cluster, electing a leader or writing to a
//! log alone. [`CrashPoints::run`] first runs each script without a power cut and counts every
//! node's replica jobs and disk operations. It then repeats the run with a power cut at each of
//! these points, once for each choice of which unsynced operations survive. The node restarts and
//! the run continues under all checkers: no durable data may be lost, a second recovery must give
//! the same result, and the cluster must make progress.

mod case;
mod cluster;
pub(crate) mod log;
mod members;
mod outcome;
mod report;
mod script;
mod settings;
mod snapshots;
mod trial;
mod workers;

pub use self::{
    case::{Case, UnknownCase},
    report::{FailedCase, Progress, ScriptReport},
    settings::CrashPoints,
};
use self::{script::Script, workers::Workers};
pub use crate::power_cut::{Choice, PowerCut, Spot};
use crate::{failure::Failure, part::Part};

impl CrashPoints {
    /// Tries every case.
    pub const FULL: Self = Self { every: 1, choices_max: usize::MAX, downs_max: usize::MAX };
    /// Tries a few cases of each script.
    pub const SMOKE: Self = Self { every: 16, choices_max: 5, downs_max: 1 };

    /// Runs a share of the crash points of all scripts on `threads` threads. Each script has a
    /// report, which does not depend on the number of threads.
    ///
    /// `keep_going` receives the progress and stops the run by returning `false`.
    pub fn run(
        &self,
        part: Part,
        threads: usize,
        keep_going: impl Fn(&Progress) -> bool + Sync,
    ) -> Vec<ScriptReport> {
        Workers::new(self, &Script::all(), part).run(threads, &keep_going)
    }

    /// Like [`run`](Self::run), for one script. Returns `None` if no script has this name.
    pub fn run_one(
        &self,
        script: &str,
        threads: usize,
        keep_going: impl Fn(&Progress) -> bool + Sync,
    ) -> Option<ScriptReport> {
        Workers::new(self, &[Script::named(script)?], Part::WHOLE).run(threads, &keep_going).pop()
    }
}

/// Tries every case of one script, up to the first crash point that fails.
#[cfg(feature = "mutants")]
pub(crate) fn run_until_failure(
    script: &str,
    threads: usize,
    keep_going: &(impl Fn() -> bool + Sync),
) -> Option<ScriptReport> {
    let scripts = [Script::named(script)?];
    Workers::new(&CrashPoints::FULL, &scripts, Part::WHOLE)
        .run_until_failure(threads, keep_going)
        .pop()
}

/// The names of the scripts.
#[must_use]
pub const fn scripts() -> &'static [&'static str] {
    Script::NAMES
}

/// Reruns one case, passes each trace line to `trace`, and returns the failure, if any.
///
/// # Errors
///
/// Returns [`UnknownCase`] if the script does not exist.
pub fn replay(case: &Case, trace: &mut dyn FnMut(&str)) -> Result<Option<Failure>, UnknownCase> {
    let script = Script::named(&case.script).ok_or_else(|| UnknownCase(case.to_string()))?;
    Ok(script.run(Some(&case.cut), Some(trace)).failure)
}
