//! Decides when a node loses power in the middle of its work.

use skiff_wal::disk::sim::SimDisk;

use crate::{
    plan::Point,
    power_cut::{CrashRanges, DiskAtCut, PowerCut, Spot},
    world::context::Context,
};

/// The power cuts that a plan has armed.
#[derive(Default)]
pub(crate) struct Triggers(Vec<Trigger>);

/// An armed power cut.
struct Trigger {
    /// The point in the node's work at which the power fails.
    point: Point,
    /// How many more times the node passes the point without a power cut.
    skipped: u32,
    /// The downtime after the power cut, in nanoseconds.
    down: u64,
}

impl Triggers {
    pub(crate) fn arm(&mut self, point: Point, skipped: u32, down: u64) {
        self.0.push(Trigger { point, skipped, down });
    }

    /// The node passes a point. Returns it and the downtime, if a power cut is due.
    pub(super) fn pass(&mut self, is_here: impl Fn(Point) -> bool) -> Option<(Point, u64)> {
        let position = self.0.iter().position(|it| is_here(it.point))?;
        if let Some(remaining) = self.0[position].skipped.checked_sub(1) {
            self.0[position].skipped = remaining;
            return None;
        }
        let Trigger { point, down, .. } = self.0.remove(position);
        Some((point, down))
    }
}

/// For exhaustive crash-point testing: counts a node's jobs and disk operations during the fault
/// phase, and cuts the power at one exact count.
#[derive(Default)]
pub(crate) struct Tripwire {
    /// Activity before this time is counted, but excluded from the crash points.
    since: u64,
    /// The pending power cut.
    cut: Option<PowerCut>,
    /// Set once the chosen job has been emitted, to the value for `DiskAtCut::operations`.
    interrupted: Option<u64>,
    ranges: CrashRanges,
    at_cut: Option<DiskAtCut>,
}

impl Tripwire {
    pub(crate) fn new(own: usize, since: u64, cut: Option<&PowerCut>) -> Self {
        let is_own = |cut: &&PowerCut| {
            let (Spot::AfterJob { node, .. } | Spot::AfterOperation { node, .. }) = cut.spot;
            node == own
        };
        Self { since, cut: cut.filter(is_own).cloned(), ..Self::default() }
    }

    pub(crate) fn into_result(self) -> (CrashRanges, Option<DiskAtCut>) {
        (self.ranges, self.at_cut)
    }

    /// The number of disk operations until the power cut, if it is defined by one.
    pub(super) fn operations_left(&self, files: &SimDisk) -> Option<u64> {
        let Spot::AfterOperation { operation, .. } = self.cut.as_ref()?.spot else { return None };
        operation.checked_sub(files.counts().changes)
    }

    /// Counts a job. If the power cut follows it, returns how many operations the disk completes.
    pub(super) fn count_job(&mut self, now: u64) -> Option<u64> {
        let jobs = &mut self.ranges.jobs;
        jobs.end += 1;
        jobs.start = if now < self.since { jobs.end } else { jobs.start };
        let Spot::AfterJob { job, operations, .. } = self.cut.as_ref()?.spot else { return None };
        (job == jobs.end).then_some(operations)
    }

    /// Makes the power cut due.
    pub(super) const fn interrupt(&mut self, operations: u64) {
        self.interrupted = Some(operations);
    }

    /// Counts the disk's operations. Returns the downtime if the power cut is due.
    pub(super) fn poll(&mut self, cx: &Context<'_>, files: &SimDisk) -> Option<u64> {
        if cx.is_fault_phase() {
            let range = &mut self.ranges.operations;
            range.end = files.counts().changes;
            range.start = if cx.now() < self.since { range.end } else { range.start };
        }
        let is_due = self.interrupted.is_some() || self.operations_left(files) == Some(0);
        self.cut.as_ref().filter(|_| is_due).map(|cut| cut.down)
    }

    /// If the power cut is due, applies its choice of surviving operations and returns it.
    pub(super) fn cut_power(&mut self, cx: &Context<'_>, files: &SimDisk) -> Option<PowerCut> {
        self.poll(cx, files)?;
        let operations = self.interrupted.unwrap_or(0);
        self.at_cut = Some(DiskAtCut { disk: files.fork(), operations });
        self.cut.take().inspect(|cut| cut.choice.cut(files))
    }
}
