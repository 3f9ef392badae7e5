//! Runs one plan and reports the result.

use std::panic::{AssertUnwindSafe, catch_unwind};

use serde::Serialize;

use crate::{
    coverage::Coverage,
    erased::AnyWorkload,
    failure::Failure,
    plan::SimPlan,
    reached::Reached,
    workload::Workload,
    world::{Tracer, Watch, World},
};

/// The result of one run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Report {
    /// The failure, if the run failed.
    pub failure: Option<Failure>,
    /// The number of simulated events.
    pub events: u64,
    /// The simulated time, in nanoseconds.
    pub simulated: u64,
    /// A hash of all events. Runs of the same plan have the same hash.
    pub hash: u64,
    /// How often each notable state was reached.
    pub reached: Reached,
}

impl SimPlan {
    /// Runs the plan on a workload.
    pub fn run<W: Workload>(&self, workload: &W) -> Report {
        run_with_coverage(self, workload).0
    }

    /// Runs the plan on a workload and passes each trace line to `tracer`.
    pub fn run_with_trace(&self, workload: &impl Workload, tracer: &mut dyn FnMut(&str)) -> Report {
        run_world(&mut World::new(self, workload, Some(tracer)))
    }
}

/// Runs a plan on a workload with an optional observer, which is returned with the report.
pub(crate) fn run_watched(
    plan: &SimPlan,
    workload: &dyn AnyWorkload,
    watch: Option<Watch>,
    tracer: Option<Tracer<'_>>,
) -> (Report, Option<Watch>) {
    let mut world = World::new(plan, workload, tracer);
    world.watch = watch;
    (run_world(&mut world), world.watch)
}

pub(crate) fn run_with_coverage(plan: &SimPlan, workload: &dyn AnyWorkload) -> (Report, Coverage) {
    let mut world = World::new(plan, workload, None);
    (run_world(&mut world), world.coverage())
}

fn run_world(world: &mut World<'_, '_>) -> Report {
    // Report a panic as a failure. The world is only read afterwards, so unwinding is safe.
    let ended = catch_unwind(AssertUnwindSafe(|| world.run()));
    let failure = match ended {
        Ok(Ok(())) => None,
        Ok(Err(failure)) => Some(failure),
        Err(panic) => Some(world.failure("no_panic", panic_message(panic.as_ref()))),
    };
    Report {
        failure,
        events: world.events,
        simulated: world.simulated(),
        hash: world.hash.value(),
        reached: world.reached,
    }
}

/// Extracts the message from a panic payload.
pub(crate) fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    let message = panic.downcast_ref::<&str>().map(ToString::to_string);
    let message = message.or_else(|| panic.downcast_ref::<String>().cloned());
    message.unwrap_or_else(|| "panic without a message".to_owned())
}
