//! Runs the crash points on multiple threads.

use super::{
    report::{FailedCase, Progress, ScriptReport},
    script::Script,
    settings::CrashPoints,
    trial::Trial,
};
use crate::{
    parallel,
    part::Part,
    power_cut::{CrashRanges, Spot},
};

pub(super) struct Workers<'s> {
    settings: CrashPoints,
    scripts: &'s [Script],
    /// The crash points to try.
    points: Vec<ScriptPoint>,
    reports: Vec<ScriptReport>,
}

/// A crash point of one script.
#[derive(Clone, Copy)]
struct ScriptPoint {
    /// The index in `Workers::scripts`.
    script: usize,
    /// Where the power fails.
    spot: Spot,
}

/// A crash point that has been tried.
struct Tried {
    /// The index in `Workers::points`.
    point: usize,
    /// The results of the power cuts at that point.
    trial: Trial,
}

impl<'s> Workers<'s> {
    /// Runs each script without a power cut.
    pub(super) fn new(settings: &CrashPoints, scripts: &'s [Script], part: Part) -> Self {
        let mut points = Vec::new();
        let mut reports = Vec::new();
        for (number, script) in scripts.iter().enumerate() {
            let outcome = script.run(None, None);
            let crash_points = crash_points(&outcome.ranges);
            let mut report = ScriptReport::new(script.name);
            let is_after_job = |point: &&Spot| matches!(point, Spot::AfterJob { .. });
            report.positions = crash_points.iter().filter(is_after_job).count() as u64;
            report.operations = crash_points.len() as u64 - report.positions;
            match outcome.failure {
                // Power cuts reveal nothing in a script that already fails.
                Some(failure) => report.fail(FailedCase { case: None, failure }),
                None => {
                    let sample = crash_points.into_iter().step_by(settings.every.max(1));
                    points.extend(sample.map(|spot| ScriptPoint { script: number, spot }));
                }
            }
            reports.push(report);
        }
        Self { settings: *settings, scripts, points: part.select(points), reports }
    }

    pub(super) fn run(
        self,
        threads: usize,
        keep_going: &(impl Fn(&Progress) -> bool + Sync),
    ) -> Vec<ScriptReport> {
        let trials = self.trials(threads, keep_going);
        self.finish(trials)
    }

    /// Stops at the first crash point that fails. Later ones that other threads had already begun
    /// are not reported, so the result does not depend on timing.
    #[cfg(feature = "mutants")]
    pub(super) fn run_until_failure(
        self,
        threads: usize,
        keep_going: &(impl Fn() -> bool + Sync),
    ) -> Vec<ScriptReport> {
        let mut trials = self.trials(threads, &|progress| progress.failed == 0 && keep_going());
        if let Some(first) = trials.iter().position(|it| !it.trial.failed.is_empty()) {
            trials.truncate(first + 1);
        }
        self.finish(trials)
    }

    /// Tries crash points until `keep_going` returns `false`. Returns the trials in crash point
    /// order.
    fn trials(
        &self,
        threads: usize,
        keep_going: &(impl Fn(&Progress) -> bool + Sync),
    ) -> Vec<Tried> {
        let mut progress = Progress { places: self.points.len() as u64, ..Progress::default() };
        let mut trials = Vec::new();
        let script = |index: usize| &self.scripts[self.points[index].script];
        let run = |point: usize| {
            let trial = Trial::of(script(point), self.points[point].spot, &self.settings);
            Tried { point, trial }
        };
        parallel::for_each(threads, 0..self.points.len(), run, |tried: Tried| {
            progress.add(script(tried.point).name, &tried.trial);
            trials.push(tried);
            keep_going(&progress)
        });
        trials.sort_by_key(|it| it.point);
        trials
    }

    fn finish(mut self, trials: Vec<Tried>) -> Vec<ScriptReport> {
        for (number, report) in self.reports.iter_mut().enumerate() {
            let all = self.points.iter().filter(|it| it.script == number).count();
            let done = trials.iter().filter(|it| self.points[it.point].script == number).count();
            report.stopped = done < all;
        }
        for Tried { point, trial } in trials {
            self.reports[self.points[point].script].add(trial);
        }
        self.reports
    }
}

impl ScriptReport {
    fn add(&mut self, trial: Trial) {
        self.tried += 1;
        self.choices += trial.choices;
        self.cases += trial.cases;
        for failed in trial.failed {
            self.fail(failed);
        }
    }
}

impl Progress {
    fn add(&mut self, script: &'static str, trial: &Trial) {
        self.script = script;
        self.done += 1;
        self.cases += trial.cases;
        self.failed += trial.failed.len() as u64;
    }
}

/// Lists every crash point in the nodes' jobs and disk operations.
fn crash_points(ranges: &[CrashRanges]) -> Vec<Spot> {
    let mut crash_points = Vec::new();
    for (node, ranges) in ranges.iter().enumerate() {
        let jobs = ranges.jobs.start + 1..=ranges.jobs.end;
        crash_points.extend(jobs.map(|job| Spot::AfterJob { node, job, operations: 0 }));
        let operations = ranges.operations.start..=ranges.operations.end;
        crash_points.extend(operations.map(|operation| Spot::AfterOperation { node, operation }));
    }
    crash_points
}
