//! Removes the steps of a failing plan that its failure does not need.
//!
//! It tries to remove ever shorter runs of steps, and keeps a removal if the same check still
//! fails. Any removal changes the schedule of the threads, so a failure that needs a rare schedule
//! keeps steps that have nothing to do with it.

use std::io::{Write, stdout};

use anyhow::Result;

use super::child::Child;
use crate::{failure::Check, plan::Plan, run::Trace};

/// Bounds the time that shrinking takes.
const RUNS_MAX: usize = 300;

fn failed_check(child: Child) -> Result<Option<Check>> {
    Ok(child.report()?.failure.map(|failure| failure.check))
}

/// Returns a plan that passes unchanged.
pub(super) fn shrink(mut plan: Plan, jobs: usize) -> Result<Plan> {
    let Some(check) = failed_check(Child::start(&plan, 0, Trace::None)?)? else { return Ok(plan) };
    let steps_before = plan.steps.len();
    let mut runs = 0;
    let mut length = steps_before;
    while length > 0 && runs < RUNS_MAX {
        let mut start = 0;
        while start < plan.steps.len() && runs < RUNS_MAX {
            let starts: Vec<usize> = (start..plan.steps.len()).step_by(length).take(jobs).collect();
            runs += starts.len();
            match first_failing(&plan, &starts, length, check)? {
                Some(smaller) => plan = smaller,
                None => start += starts.len() * length,
            }
        }
        length = (length / 2).min(plan.steps.len());
    }
    writeln!(stdout(), "shrunk from {steps_before} to {} steps in {runs} runs", plan.steps.len())?;
    Ok(plan)
}

/// Tries in parallel to remove `length` steps at each of the `starts`.
fn first_failing(
    plan: &Plan,
    starts: &[usize],
    length: usize,
    check: Check,
) -> Result<Option<Plan>> {
    let mut trials = Vec::new();
    for (core, start) in starts.iter().enumerate() {
        let mut smaller = plan.clone();
        smaller.steps.drain(*start..plan.steps.len().min(start + length));
        trials.push((Child::start(&smaller, core, Trace::None)?, smaller));
    }
    let mut found = None;
    for (child, smaller) in trials {
        if failed_check(child)? == Some(check) {
            found = found.or(Some(smaller));
        }
    }
    Ok(found)
}
