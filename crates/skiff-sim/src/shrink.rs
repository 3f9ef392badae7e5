//! Minimises a failing plan while the same checker keeps failing: removes faults, then requests,
//! then nodes, then shortens the run and simplifies the settings.

use crate::{
    failure::Failure,
    plan::{Knobs, PermanentFault, SimPlan},
    report::Report,
    workload::Workload,
};

/// The result of [`SimPlan::shrink`].
#[derive(Clone, Debug)]
pub struct Shrunk {
    /// The smallest failing plan found.
    pub plan: SimPlan,
    /// That plan's failure.
    pub failure: Failure,
    /// The number of events in that plan's run.
    pub events: u64,
    /// The number of plans tried.
    pub tried: u64,
}

impl SimPlan {
    /// Minimises the plan while the same checker keeps failing. Returns `None` if the plan passes.
    ///
    /// `proceed` receives the best result so far before each attempt, and stops the search by
    /// returning `false`.
    pub fn shrink<W: Workload>(
        &self,
        workload: &W,
        mut proceed: impl FnMut(&Shrunk) -> bool,
    ) -> Option<Shrunk> {
        let Report { failure, events, .. } = self.run(workload);
        let best = Shrunk { plan: self.clone(), failure: failure?, events, tried: 1 };
        let mut search = Search { best, workload, proceed: &mut proceed };
        // One reduction can enable another, so passes repeat until the plan stops changing.
        loop {
            let before = search.best.plan.clone();
            if search.pass().is_none() || search.best.plan == before {
                return Some(search.best);
            }
        }
    }
}

/// A running search. Its methods return `None` if the caller has stopped it.
struct Search<'s, W> {
    best: Shrunk,
    workload: &'s W,
    proceed: &'s mut dyn FnMut(&Shrunk) -> bool,
}

impl<W: Workload> Search<'_, W> {
    /// Tries each kind of reduction once.
    fn pass(&mut self) -> Option<()> {
        let at = self.best.failure.at;
        let nanos = self.best.plan.nanos;
        // Actions and requests after the failure are the likeliest to be irrelevant.
        self.attempt(|plan| {
            plan.actions.retain(|(from, _)| *from <= at);
            plan.calls.retain(|call| call.at <= at);
        })?;
        self.remove_ranges(|plan| &mut plan.actions)?;
        self.remove_ranges(|plan| &mut plan.calls)?;
        while self.best.plan.nodes > 1 && self.attempt(|plan| plan.nodes -= 1)? {}
        for nanos in [nanos / 4, nanos / 2, nanos / 4 * 3] {
            self.attempt(|plan| plan.nanos = nanos)?;
        }
        let plain = Knobs::plain(self.best.plan.nodes);
        self.attempt(|plan| plan.permanent_fault = PermanentFault::None)?;
        self.attempt(|plan| plan.features.clear())?;
        for simplify in SIMPLIFICATIONS {
            self.attempt(|plan| simplify(&mut plan.knobs, &plain))?;
        }
        let reset_timing = |plan: &mut SimPlan| {
            plan.stall_timeout = None;
            plan.commit_interval = 0;
            plan.knobs.disk_max = plain.disk_max;
            plan.knobs.machine_max = plain.machine_max;
            plan.knobs.latency_min = plain.latency_min;
            plan.knobs.latency_max = plain.latency_max;
        };
        self.attempt(reset_timing).map(drop)
    }

    /// Tries to remove ranges of items, halving the range size from the whole list down to one item.
    fn remove_ranges<T>(&mut self, list: fn(&mut SimPlan) -> &mut Vec<T>) -> Option<()> {
        let mut size = list(&mut self.best.plan).len();
        while size > 0 {
            let mut from = 0;
            while from < list(&mut self.best.plan).len() {
                let to = list(&mut self.best.plan).len().min(from + size);
                if !self.attempt(|plan| drop(list(plan).drain(from..to)))? {
                    from += size;
                }
            }
            size /= 2;
        }
        Some(())
    }

    /// Keeps a change to the best plan if the same checker still fails. Returns whether it did.
    fn attempt(&mut self, change: impl FnOnce(&mut SimPlan)) -> Option<bool> {
        let mut plan = self.best.plan.clone();
        let best = &mut self.best;
        change(&mut plan);
        if plan == best.plan {
            return Some(false);
        }
        (self.proceed)(best).then_some(())?;
        best.tried += 1;
        let report = plan.run(self.workload);
        let same = report.failure.filter(|failure| failure.judge == best.failure.judge);
        let Some(failure) = same else { return Some(false) };
        best.plan = plan;
        best.failure = failure;
        best.events = report.events;
        Some(true)
    }
}

/// Each resets one group of settings to its values in `Knobs::plain`.
const SIMPLIFICATIONS: [fn(&mut Knobs, &Knobs); 9] = [
    |knobs, plain| knobs.clocks.clone_from(&plain.clocks),
    |knobs, plain| (knobs.loss, knobs.duplicate) = (plain.loss, plain.duplicate),
    |knobs, plain| (knobs.late, knobs.late_max) = (plain.late, plain.late_max),
    |knobs, plain| knobs.reorder = plain.reorder,
    |knobs, plain| knobs.forming = plain.forming,
    |knobs, plain| knobs.forward = plain.forward,
    |knobs, plain| (knobs.pre_vote, knobs.check_quorum) = (plain.pre_vote, plain.check_quorum),
    |knobs, plain| (knobs.refuse_while_led, knobs.noop) = (plain.refuse_while_led, plain.noop),
    |knobs, plain| {
        knobs.window_messages = plain.window_messages;
        knobs.window_bytes = plain.window_bytes;
        knobs.append_bytes = plain.append_bytes;
        knobs.write_bytes = plain.write_bytes;
        knobs.apply_bytes = plain.apply_bytes;
        knobs.cache_bytes = plain.cache_bytes;
        knobs.uncommitted_bytes = plain.uncommitted_bytes;
    },
];
