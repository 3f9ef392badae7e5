//! `skiff sim --explore`: bounded exploration of every event ordering in a small cluster.

use std::time::Instant;

use comfy_table::Table;
use indicatif::ProgressBar;
use serde::Serialize;
use skiff_sim::explore::{Bounds, End, Violation, explore};

use super::{Failure, args::Sim, progress};
use crate::output;

/// The result for one set of bounds. The field names are a stable JSON interface.
#[derive(Serialize)]
struct Line {
    bounds: &'static str,
    end: End,
    distinct: u64,
    transitions: u64,
    /// Length of the shortest path from the initial state to the most distant one.
    depth: usize,
    seconds: f64,
    states_per_second: f64,
    violation: Option<Violation>,
}

/// The last line of `--json` output. The field names are a stable interface.
#[derive(Serialize)]
struct Summary<'r> {
    bounds: &'r [Line],
    distinct: u64,
    transitions: u64,
    violations: usize,
    seconds: f64,
}

pub(super) fn run(args: &Sim) -> Result<(), Failure> {
    let all = if args.smoke { Bounds::smoke() } else { Bounds::full() };
    let stop = progress::interrupted()?;
    let bar = progress::bar(None);
    let mut lines = Vec::new();
    for bounds in &args.part.select(all) {
        lines.push(search(bounds, args.threads(), &bar, &stop));
        if stop() {
            break;
        }
    }
    bar.finish_and_clear();
    lines.iter().for_each(print_violation);
    let summary = summary(&lines);
    if args.json {
        output::json(&summary)?;
    } else {
        output::line(table(&lines));
        output::line(format_args!(
            "{} states, {} transitions in {:.1} s, {} violations",
            summary.distinct, summary.transitions, summary.seconds, summary.violations
        ));
    }
    match summary.violations {
        _ if stop() => Err(Failure::interrupted()),
        0 => Ok(()),
        _ => Err(Failure::corrupt("a Raft invariant was violated")),
    }
}

#[expect(clippy::cast_precision_loss, reason = "only for display")]
fn search(bounds: &Bounds, threads: usize, bar: &ProgressBar, stop: &dyn Fn() -> bool) -> Line {
    let started = Instant::now();
    let report = explore(bounds, threads, &mut |report| {
        bar.set_position(report.distinct);
        bar.set_message(format!("states; {}, {} steps deep", bounds.name, report.by_depth.len()));
        !stop()
    });
    let seconds = started.elapsed().as_secs_f64();
    Line {
        bounds: bounds.name,
        end: report.end,
        distinct: report.distinct,
        transitions: report.transitions,
        depth: report.by_depth.len().saturating_sub(1),
        seconds,
        states_per_second: report.distinct as f64 / seconds,
        violation: report.violation,
    }
}

/// Prints the violated invariant, if any, and the steps that lead to it.
fn print_violation(line: &Line) {
    let Some(violation) = &line.violation else { return };
    output::note(format_args!("{}: violated: {}", line.bounds, violation.rule));
    for (number, step) in violation.trace.iter().enumerate() {
        output::note(format_args!("{:>4}  {step}", number + 1));
    }
}

fn summary(lines: &[Line]) -> Summary<'_> {
    Summary {
        bounds: lines,
        distinct: lines.iter().map(|line| line.distinct).sum(),
        transitions: lines.iter().map(|line| line.transitions).sum(),
        violations: lines.iter().filter(|line| line.violation.is_some()).count(),
        seconds: lines.iter().map(|line| line.seconds).sum(),
    }
}

fn table(lines: &[Line]) -> Table {
    let header = ["bounds", "states", "transitions", "depth", "seconds", "states/s", "end"];
    let rows = lines.iter().map(|line| {
        [
            line.bounds.to_owned(),
            line.distinct.to_string(),
            line.transitions.to_string(),
            line.depth.to_string(),
            format!("{:.1}", line.seconds),
            format!("{:.0}", line.states_per_second),
            line.end.to_string(),
        ]
    });
    output::table(header, 1..6, rows)
}
