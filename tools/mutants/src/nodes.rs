//! The command `nodes`: searches for the mutants of the node simulator.
//!
//! One build of the copy serves all mutants. Each gets a campaign that ends at its first failure.
//! That seed then runs once more without a mutant, so that a real bug cannot pass for a detection.

use std::{
    env,
    path::Path,
    process::{Command, ExitCode, Stdio},
};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use skiff_mutants::{NODE_MUTANT_VARIABLE, NodeMutant, node_mutants, root};

const BUILD: &str = "build --release --bin skiff-node-sim";
const DEFAULT_SEEDS: u64 = 1_000;

struct Options {
    part: Part,
    seeds: u64,
    /// Empty to select all mutants.
    names: Vec<String>,
}

/// Every `count`th mutant, starting with the `number`th.
struct Part {
    number: usize,
    count: usize,
}

/// A failed run of the simulator.
struct Failure {
    seed: u64,
    check: String,
    message: String,
}

pub(super) fn search() -> Result<ExitCode> {
    let options = Options::parse(env::args().skip(2))?;
    let mutants = options.select(node_mutants(root())?)?;
    let status = super::cargo(BUILD)?.status().context("cannot run Cargo")?;
    ensure!(status.success(), "the node simulator of the copy does not build");
    let simulator = super::target_dir()?.join(super::COPY_TARGET).join("release/skiff-node-sim");

    let mut missed = Vec::new();
    for mutant in &mutants {
        if let Some(reason) = &mutant.uncaught {
            println!("{}: not searched: {reason}", mutant.name);
        } else if !search_for(mutant, &simulator, options.seeds)? {
            missed.push(mutant.name.as_str());
        }
    }
    ensure!(missed.is_empty(), "no expected check detects {}", missed.join(", "));
    Ok(ExitCode::SUCCESS)
}

/// Prints the result. Returns `true` if one of the mutant's own checks has detected it.
fn search_for(mutant: &NodeMutant, simulator: &Path, seeds: u64) -> Result<bool> {
    let NodeMutant { name, first_seed, caught_by, .. } = mutant;
    let mut planted = campaign(simulator, *first_seed, seeds);
    planted.env(NODE_MUTANT_VARIABLE, name);
    if let Some(topology) = &mutant.topology {
        planted.args(["--topology", topology]);
    }
    if let Some(engine) = &mutant.engine {
        planted.args(["--engine", engine]);
    }
    if let Some(trial) = &mutant.trial {
        planted.args(["--trial", trial]);
    }
    let failure = first_failure(planted).with_context(|| format!("cannot search for {name}"))?;
    let Some(Failure { seed, check, message }) = failure else {
        println!("{name}: NOT DETECTED in {seeds} seeds from {first_seed}");
        return Ok(false);
    };
    if let Some(Failure { check, message, .. }) = first_failure(campaign(simulator, seed, 1))? {
        println!("{name}: {check}, seed {seed}, ALSO WITHOUT A MUTANT: {message:?}");
        return Ok(false);
    }
    if !caught_by.contains(&check) {
        println!("{name}: {check}, seed {seed}, NOT AMONG {}: {message:?}", caught_by.join(", "));
        return Ok(false);
    }
    println!("{name}: {check}, seed {seed}");
    Ok(true)
}

/// A campaign without a mutant.
fn campaign(simulator: &Path, first: u64, seeds: u64) -> Command {
    let mut command = Command::new(simulator);
    command.args(["--first", &first.to_string(), "--seeds", &seeds.to_string()]);
    command.args(["--fail-fast", "--repeat-every", "1000000", "--json"]);
    command.env_remove(NODE_MUTANT_VARIABLE).stdin(Stdio::null());
    command
}

/// Runs a campaign. Several seeds can fail at once, and only the lowest is the same on every
/// machine.
fn first_failure(mut campaign: Command) -> Result<Option<Failure>> {
    let output = campaign.output().context("cannot run the node simulator")?;
    let lines = String::from_utf8_lossy(&output.stdout);
    let failures: Vec<_> = lines.lines().map(Failure::parse).collect::<Result<_>>()?;
    let expected_code = i32::from(!failures.is_empty());
    ensure!(
        output.status.code() == Some(expected_code),
        "the node simulator ended with {}: {}",
        output.status,
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(failures.into_iter().min_by_key(|failure| failure.seed))
}

impl Failure {
    fn parse(line: &str) -> Result<Self> {
        let parse = || {
            let value: Value = serde_json::from_str(line).ok()?;
            Some(Self {
                seed: value["seed"].as_u64()?,
                check: value["check"].as_str()?.to_owned(),
                message: value["message"].as_str()?.to_owned(),
            })
        };
        parse().with_context(|| format!("the node simulator printed an invalid failure: {line}"))
    }
}

impl Options {
    fn parse(mut args: impl Iterator<Item = String>) -> Result<Self> {
        let part = Part { number: 1, count: 1 };
        let mut options = Self { part, seeds: DEFAULT_SEEDS, names: Vec::new() };
        while let Some(arg) = args.next() {
            match arg.as_str() {
                "--part" => {
                    let part = args.next().as_deref().and_then(Part::parse);
                    options.part = part.context("--part needs K/N, with K from 1 to N")?;
                }
                "--seeds" => {
                    let seeds = args.next().and_then(|text| text.parse().ok());
                    let seeds = seeds.filter(|seeds| *seeds > 0);
                    options.seeds = seeds.context("--seeds needs a positive number")?;
                }
                flag if flag.starts_with('-') => {
                    bail!("unknown option `{flag}`; use `nodes [--part K/N] [--seeds N] [NAME...]`")
                }
                _ => options.names.push(arg),
            }
        }
        Ok(options)
    }

    fn select(&self, mut mutants: Vec<NodeMutant>) -> Result<Vec<NodeMutant>> {
        for name in &self.names {
            let is_known = mutants.iter().any(|mutant| mutant.name == *name);
            ensure!(is_known, "no mutant is named `{name}`; see mutants/nodes-*.toml");
        }
        mutants.retain(|mutant| self.names.is_empty() || self.names.contains(&mutant.name));
        Ok(mutants.into_iter().skip(self.part.number - 1).step_by(self.part.count).collect())
    }
}

impl Part {
    fn parse(text: &str) -> Option<Self> {
        let (number, count) = text.split_once('/')?;
        let part = Self { number: number.parse().ok()?, count: count.parse().ok()? };
        (1..=part.count).contains(&part.number).then_some(part)
    }
}
