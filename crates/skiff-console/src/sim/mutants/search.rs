//! Searches for each mutant, in the copy of the workspace that contains them.

use std::time::Instant;

use serde::Serialize;
use skiff_sim::mutants::{Hunt, Quarry, Row, TABLE};

use crate::{
    output,
    sim::{Failure, Sim, progress},
};

/// A mutant counts as a survivor if this many seeds do not detect it.
const MAX_SEEDS: u64 = 3_000;
/// `--smoke` runs one mutant in this many, and all that have a scenario, because those are quick.
const SMOKE_EVERY: usize = 8;

/// One line of `--json` output. The field names are a stable interface.
#[derive(Serialize)]
struct Line {
    #[serde(flatten)]
    quarry: Quarry,
    breaks: &'static str,
    expected_judge: &'static str,
    seconds: f64,
}

#[derive(Serialize)]
struct Summary {
    mutants: usize,
    killed: usize,
    median_seconds: f64,
    worst_seconds: f64,
    survivors: Vec<&'static str>,
}

pub(in crate::sim) fn run(args: &Sim) -> Result<(), Failure> {
    let every = if args.smoke { SMOKE_EVERY } else { 1 };
    let name = args.only.as_deref().unwrap_or_default();
    let rows = TABLE.iter().filter(|row| row.name.contains(name)).enumerate();
    let rows = rows.filter(|(number, row)| number % every == 0 || row.scenario().is_some());
    let rows: Vec<&Row> = rows.map(|(_, row)| row).collect();
    if rows.is_empty() {
        let all: Vec<&str> = TABLE.iter().map(|row| row.name).collect();
        return Err(Failure::usage(format!(
            "no mutant name contains `{name}`; the mutants are {}",
            all.join(", ")
        )));
    }
    let rows = args.part.select(rows);
    let hunt = Hunt { seeds_max: MAX_SEEDS, threads: args.threads() };
    let stop = progress::interrupted()?;
    let bar = progress::bar(Some(rows.len() as u64));
    let mut lines = Vec::new();
    if !args.json {
        output::line(head());
    }
    for mutant in rows {
        bar.set_message(format!("mutants; {}", mutant.name));
        let started = Instant::now();
        let quarry = hunt.run(mutant, || !stop());
        // An interrupted search has found nothing, and must not be reported as a survivor.
        if stop() {
            return Err(Failure::interrupted());
        }
        let seconds = started.elapsed().as_secs_f64();
        let line = Line { quarry, breaks: mutant.breaks, expected_judge: mutant.judge, seconds };
        if args.json {
            output::json(&line)?;
        } else {
            bar.suspend(|| output::line(row(&line)));
        }
        lines.push(line);
        bar.inc(1);
    }
    bar.finish_and_clear();
    let summary = summary(&lines);
    if args.json {
        output::json(&summary)?;
    } else {
        output::line(format_args!(
            "{} of {} detected, median {:.2} s, worst {:.2} s",
            summary.killed, summary.mutants, summary.median_seconds, summary.worst_seconds
        ));
    }
    if summary.survivors.is_empty() {
        return Ok(());
    }
    Err(Failure::corrupt(format!("undetected mutants: {}", summary.survivors.join(", "))))
}

fn summary(lines: &[Line]) -> Summary {
    let mut seconds: Vec<f64> = lines.iter().map(|line| line.seconds).collect();
    seconds.sort_by(f64::total_cmp);
    let survivors = lines.iter().filter(|line| line.quarry.seen.is_none());
    let survivors: Vec<&'static str> = survivors.map(|line| line.quarry.name).collect();
    Summary {
        mutants: lines.len(),
        killed: lines.len() - survivors.len(),
        median_seconds: seconds.get(seconds.len() / 2).copied().unwrap_or_default(),
        worst_seconds: seconds.last().copied().unwrap_or_default(),
        survivors,
    }
}

/// The column headers for [`row`].
fn head() -> String {
    format!(
        "{:<28} {:>7} {:>7}  {:<22} {:<22} {}",
        "mutant", "tried", "seconds", "where", "detected by", "breaks"
    )
}

fn row(line: &Line) -> String {
    let (place, judge) = match &line.quarry.seen {
        Some(seen) => (seen.place.as_str(), seen.failure.judge.as_str()),
        None => ("-", "-"),
    };
    format!(
        "{:<28} {:>7} {:>7.2}  {place:<22} {judge:<22} {}",
        line.quarry.name, line.quarry.tried, line.seconds, line.breaks
    )
}
