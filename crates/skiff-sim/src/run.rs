//! Runs one plan and reports the result.

use crate::{plan::SimPlan, report::Report, workload::Workload, world::World};

impl SimPlan {
    /// Runs the plan on a workload.
    pub fn run<W: Workload>(&self, workload: &W) -> Report {
        World::new(self, workload, None).run().0
    }

    /// Runs the plan on a workload and passes each trace line to `tracer`.
    pub fn run_with_trace(&self, workload: &impl Workload, tracer: &mut dyn FnMut(&str)) -> Report {
        World::new(self, workload, Some(tracer)).run().0
    }
}
