//! `skiff sim --crash-points`: injects a power failure at every point of short scripts.

use std::time::Instant;

use comfy_table::Table;
use serde::Serialize;
use skiff_sim::crash_points::{self, Case, CrashPoints, ScriptReport, UnknownCase};

use super::{Failure, args::Sim, progress};
use crate::output;

/// The last line of `--json` output. The field names are a stable interface.
#[derive(Serialize)]
struct Summary<'r> {
    scripts: &'r [ScriptReport],
    cases: u64,
    failures: u64,
    seconds: f64,
}

pub(super) fn run(args: &Sim) -> Result<(), Failure> {
    if let Some(case) = &args.case {
        return replay_case(case);
    }
    let points = if args.smoke { CrashPoints::SMOKE } else { CrashPoints::FULL };
    let stop = progress::interrupted()?;
    let bar = progress::bar(None);
    let started = Instant::now();
    let reports = points.run(args.part, args.threads(), |progress| {
        bar.set_position(progress.cases);
        bar.set_message(format!(
            "runs; {}: {} of {} crash points, {} failed",
            progress.script, progress.done, progress.places, progress.failed
        ));
        !stop()
    });
    bar.finish_and_clear();
    let seconds = started.elapsed().as_secs_f64();
    let cases = reports.iter().map(|report| report.cases).sum();
    let failures = reports.iter().map(|report| report.failed).sum();
    for report in &reports {
        for failed in &report.failures {
            let case = failed.case.as_ref().map(ToString::to_string).unwrap_or_default();
            output::note(format_args!("{} {case}: {}", report.script, failed.failure));
            output::note(format_args!(
                "  skiff sim --crash-points --case {case}  (commit {})",
                crate::COMMIT
            ));
        }
    }
    if args.json {
        output::json(&Summary { scripts: &reports, cases, failures, seconds })?;
    } else {
        output::line(table(&reports));
        output::line(format_args!("{cases} runs in {seconds:.1} s, {failures} failures"));
    }
    match failures {
        _ if stop() => Err(Failure::interrupted()),
        0 => Ok(()),
        _ => Err(Failure::corrupt(format!("{failures} of {cases} crash-point runs failed"))),
    }
}

fn replay_case(name: &str) -> Result<(), Failure> {
    let unknown = |error: UnknownCase| {
        let scripts = crash_points::scripts().join(", ");
        Failure::usage(format!("{error}; the scripts are {scripts}"))
    };
    let case: Case = name.parse().map_err(unknown)?;
    match crash_points::replay(&case, &mut |line| output::line(line)).map_err(unknown)? {
        None => Ok(()),
        Some(failure) => Err(Failure::corrupt(format!("{case} failed: {failure}"))),
    }
}

fn table(reports: &[ScriptReport]) -> Table {
    let header = ["script", "outputs", "disk operations", "points tried", "runs", "failed"];
    let rows = reports.iter().map(|report| {
        [
            report.script.to_owned(),
            report.positions.to_string(),
            report.operations.to_string(),
            report.tried.to_string(),
            report.cases.to_string(),
            report.failed.to_string(),
        ]
    });
    output::table(header, 1..6, rows)
}
