//! Runs, shrinks and saves a single seed or plan.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use serde::Serialize;
use serde_json::to_vec_pretty;
use skiff_sim::{Plan, Registers, Report, SimPlan};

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
    let plan = parse(&text).map_err(|error| {
        Failure::usage(format!("{} is not a valid plan: {error}", file.display()))
    })?;
    let name = file.file_stem().map(|stem| stem.to_string_lossy().into_owned());
    run(args, &plan, &name.unwrap_or_default())
}

/// Reads a plan in either format.
fn parse(text: &str) -> serde_json::Result<SimPlan> {
    let json: serde_json::Value = serde_json::from_str(text)?;
    // Only the older format has the field `faults`.
    if json.get("faults").is_some() {
        return Ok(SimPlan::from(&serde_json::from_str::<Plan>(text)?));
    }
    let plan: SimPlan = serde_json::from_str(text)?;
    let knobs = &plan.knobs;
    // `Knobs` accepts unknown fields, so a misspelt knob would silently run a different plan.
    let known = serde_json::to_value(&plan.knobs)?;
    let mut names = json["knobs"].as_object().into_iter().flat_map(|knobs| knobs.keys());
    let problem = if let Some(name) = names.find(|name| known.get(name).is_none()) {
        format!("unknown field {name:?} in `knobs`")
    } else if !(1..=knobs.clocks.len().min(64)).contains(&plan.nodes) {
        format!("`nodes` is {}; use 1 to 64, each with an entry in `knobs.clocks`", plan.nodes)
    } else if knobs.disk_min > knobs.disk_max || knobs.latency_min > knobs.latency_max {
        "`disk_min` and `latency_min` must not exceed `disk_max` and `latency_max`".to_owned()
    } else {
        return Ok(plan);
    };
    Err(serde::de::Error::custom(problem))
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
        save(args, dir, plan, name)?;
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
    let saved =
        save(args, args.save.as_deref().unwrap_or_else(|| Path::new(".")), &shrunk.plan, name)?;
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
pub(super) fn save(args: &Sim, dir: &Path, plan: &SimPlan, name: &str) -> Result<PathBuf, Failure> {
    fs::create_dir_all(dir)?;
    let file = dir.join(format!("{name}.json"));
    // Use the older format only if the plan survives the round trip through it.
    let old =
        Some(Plan::from(plan)).filter(|old| !args.named_fields && SimPlan::from(old) == *plan);
    let json = old.as_ref().map_or_else(|| to_vec_pretty(plan), to_vec_pretty);
    fs::write(&file, json.map_err(Failure::failed)?)?;
    Ok(file)
}
