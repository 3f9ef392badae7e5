//! Runs, shrinks and saves a single seed or plan.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use serde::Serialize;
use skiff_sim::{Registers, Report, SimPlan};

use super::{Failure, args::Sim};
use crate::output;

const SHRINK_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Serialize)]
struct RunResult<'r> {
    seed: u64,
    failed: bool,
    #[serde(flatten)]
    report: &'r Report,
}

pub(super) fn seed(args: &Sim, seed: u64) -> Result<(), Failure> {
    run(args, &args.campaign().sim_plan(seed), &format!("seed-{seed}"))
}

pub(super) fn plan(args: &Sim, file: &Path) -> Result<(), Failure> {
    let text = fs::read_to_string(file)
        .map_err(|error| Failure::failed(format!("cannot read {}: {error}", file.display())))?;
    let plan = SimPlan::from_json(&text).map_err(|error| {
        Failure::usage(format!("{} is not a valid plan: {error}", file.display()))
    })?;
    let name = file.file_stem().map(|stem| stem.to_string_lossy().into_owned());
    run(args, &plan, &name.unwrap_or_default())
}

fn run(args: &Sim, plan: &SimPlan, name: &str) -> Result<(), Failure> {
    let report = if args.trace {
        plan.run_with_trace(&Registers, &mut |line| output::line(line))
    } else {
        plan.run(&Registers)
    };
    if report.failure.is_some() && args.shrink {
        shrink(args, plan, name)?;
    } else if let Some(dir) = args.save.as_ref().filter(|_| report.failure.is_some()) {
        save(dir, plan, name)?;
    }
    if args.json {
        let failed = report.failure.is_some();
        output::json(&RunResult { seed: plan.seed, failed, report: &report })?;
    } else {
        let events = report.events;
        let hash = report.hash;
        output::line(format_args!(
            "{name}: {} nodes, {events} events, hash {hash:016x}",
            plan.nodes
        ));
    }
    match report.failure {
        None => Ok(()),
        Some(failure) => Err(Failure::corrupt(format!("{name} failed: {failure}"))),
    }
}

/// Minimises a failing plan and saves the result.
pub(super) fn shrink(args: &Sim, plan: &SimPlan, name: &str) -> Result<(), Failure> {
    let deadline = Instant::now() + SHRINK_TIMEOUT;
    let Some(shrunk) = plan.shrink(&Registers, |_| Instant::now() < deadline) else {
        return Ok(());
    };
    let saved = save(args.save.as_deref().unwrap_or_else(|| Path::new(".")), &shrunk.plan, name)?;
    output::note(format_args!(
        "{name}: shrunk to {} events, {} faults, {} requests and {} nodes in {} attempts\n  \
         {}\n  \
         skiff sim --plan {} --trace",
        shrunk.events,
        shrunk.plan.actions.len(),
        shrunk.plan.calls.len(),
        shrunk.plan.nodes,
        shrunk.tried,
        shrunk.failure,
        saved.display()
    ));
    Ok(())
}

/// Writes `plan` to `<dir>/<name>.json` and returns that path.
pub(super) fn save(dir: &Path, plan: &SimPlan, name: &str) -> Result<PathBuf, Failure> {
    fs::create_dir_all(dir)?;
    let file = dir.join(format!("{name}.json"));
    let json = serde_json::to_vec_pretty(plan).map_err(Failure::failed)?;
    fs::write(&file, json)?;
    Ok(file)
}
