//! The command line. Each simulation runs in a child process, so that it starts from fresh static
//! variables and leaves no threads behind.

mod campaign;
mod child;
mod shrink;

use std::{
    fs,
    io::{Write, stdout},
    num::NonZero,
    path::{Path, PathBuf},
    process::ExitCode,
    thread,
};

use anyhow::{Context, Result};
use clap::Parser;

use self::{campaign::Campaign, child::Child};
use crate::{
    plan::{Engine, Plan, Topology, generate},
    run::Trace,
};

/// Simulates whole Skiff nodes, hosts, clients and the etcd service.
///
/// Exits with 1 if a run fails, and with 2 for a mistake in the arguments.
#[derive(Parser)]
#[command(name = "skiff-node-sim")]
struct Arguments {
    /// Run this seed
    #[arg(long, group = "single")]
    seed: Option<u64>,
    /// Run the plan in this file
    #[arg(long, group = "single", value_name = "FILE")]
    plan: Option<PathBuf>,
    /// Print the trace of the seed or plan; with --shrink, of the shrunk plan
    #[arg(long, requires = "single", num_args = 0..=1, default_missing_value = "steps")]
    trace: Option<Trace>,
    /// Remove the steps that the failure does not need
    #[arg(long, requires = "single")]
    shrink: bool,
    /// Write the plan to this file; with --shrink, the shrunk plan
    #[arg(long, requires = "single", value_name = "FILE")]
    save: Option<PathBuf>,
    /// The number of seeds in a campaign, including those that a filter skips
    #[arg(long, conflicts_with = "single", default_value_t = 100)]
    seeds: u64,
    /// The first seed of a campaign
    #[arg(long, conflicts_with = "single", default_value_t = 1)]
    first: u64,
    /// Run every Nth seed twice, and compare the hashes
    #[arg(long, conflicts_with = "single", value_name = "N", default_value = "100")]
    repeat_every: NonZero<u64>,
    /// Skip the seeds whose plans have another topology
    #[arg(long, conflicts_with = "single")]
    topology: Option<Topology>,
    /// Skip the seeds whose plans have another state machine
    #[arg(long, conflicts_with = "single")]
    engine: Option<Engine>,
    /// Skip the seeds whose plans do not have this trial
    #[arg(long, conflicts_with = "single")]
    trial: Option<crate::trials::Trial>,
    /// End the campaign at its first failure
    #[arg(long, conflicts_with = "single")]
    fail_fast: bool,
    /// Print each failure of a campaign as one line of JSON, and the summary to standard error
    #[arg(long, conflicts_with = "single")]
    json: bool,
    /// The number of simulations that run at once [default: the number of cores]
    #[arg(long)]
    jobs: Option<NonZero<usize>>,
    /// Run the plan on the standard input in this process, on the given core
    #[arg(long, hide = true, group = "single")]
    child: Option<usize>,
}

/// Runs the program.
#[must_use]
pub fn main() -> ExitCode {
    match execute(&Arguments::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::from(2)
        }
    }
}

/// Returns `true` if all runs have passed.
fn execute(arguments: &Arguments) -> Result<bool> {
    let trace = arguments.trace.unwrap_or(Trace::None);
    let jobs = arguments.jobs.or_else(|| thread::available_parallelism().ok());
    let jobs = jobs.map_or(1, NonZero::get);
    if let Some(core) = arguments.child {
        return child::main(core, trace).map(|()| true);
    }
    let mut plan = match (&arguments.plan, arguments.seed) {
        (Some(path), _) => {
            read_plan(path).with_context(|| format!("cannot use {}", path.display()))?
        }
        (None, Some(seed)) => generate(seed),
        (None, None) => {
            let end =
                arguments.first.checked_add(arguments.seeds).context("--first is too large")?;
            let Arguments { first, topology, engine, trial, repeat_every, fail_fast, json, .. } =
                *arguments;
            let seeds = first..end;
            return Campaign {
                seeds,
                topology,
                engine,
                trial,
                repeat_every,
                fail_fast,
                json,
                jobs,
            }
            .run();
        }
    };
    if arguments.shrink {
        plan = shrink::shrink(plan, jobs)?;
    }
    if let Some(path) = &arguments.save {
        fs::write(path, format_plan(&plan)?)
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    let report = Child::start(&plan, std::process::id() as usize, trace)?.report()?;
    if arguments.shrink && report.failure.is_some() {
        writeln!(stdout(), "{}", format_plan(&plan)?)?;
    }
    writeln!(stdout(), "{}", campaign::describe(&plan, &report))?;
    Ok(report.failure.is_none())
}

fn read_plan(path: &Path) -> Result<Plan> {
    let text = fs::read_to_string(path)?;
    let plan: Plan = serde_json::from_str(text.trim_start_matches('\u{feff}'))?;
    plan.validate()?;
    Ok(plan)
}

/// JSON with one line for each field and each step.
fn format_plan(plan: &Plan) -> Result<String> {
    let mut lines = Vec::new();
    let fields = serde_json::to_value(plan)?;
    for (name, value) in
        fields.as_object().into_iter().flatten().filter(|(name, _)| *name != "steps")
    {
        lines.push(format!("  \"{name}\": {value},"));
    }
    let steps: Result<Vec<String>, _> = plan.steps.iter().map(serde_json::to_string).collect();
    Ok(format!(
        "{{\n{}\n  \"steps\": [\n    {}\n  ]\n}}\n",
        lines.join("\n"),
        steps?.join(",\n    ")
    ))
}
