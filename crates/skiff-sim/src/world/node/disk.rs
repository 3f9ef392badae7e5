//! A node's disk: its files, its latency, and the faults that were injected into it.

use fastrand::Rng;
use skiff_wal::disk::sim::{CrashOutcome, SimDisk, Unsynced};

use crate::{
    plan::{Damage, Fault, Mode},
    world::context::Context,
};

/// The latency of an operation after the fault phase.
const HEALTHY_LATENCY: std::ops::RangeInclusive<u64> = 100_000..=500_000;

#[derive(Default)]
pub(crate) struct Disk {
    files: SimDisk,
    /// An earlier copy of the files, for rollbacks and stale reads.
    image: Option<SimDisk>,
    slowdown: Slowdown,
    may_fail: bool,
    is_corrupt: bool,
    is_newly_corrupt: bool,
    tail: TailEvidence,
}

/// A period in which a disk is slow.
#[derive(Default)]
struct Slowdown {
    /// The extra latency of each operation, in nanoseconds.
    delay: u64,
    /// The simulated time at which the period ends, in nanoseconds.
    until: u64,
}

/// The two witnesses of a log's end: its last batch, and the record of the synced position.
#[derive(Clone, Copy, Default)]
pub(crate) struct TailEvidence {
    /// The log has had the chance to record its last batch.
    is_recorded: bool,
    is_record_corrupt: bool,
    is_batch_corrupt: bool,
}

impl Disk {
    pub(crate) const fn files(&self) -> &SimDisk {
        &self.files
    }

    /// The files, for injecting an I/O error. The node is allowed to stop from now on.
    pub(crate) const fn failing(&mut self) -> &SimDisk {
        self.may_fail = true;
        &self.files
    }

    /// Whether an I/O error was ever injected.
    pub(crate) const fn may_fail(&self) -> bool {
        self.may_fail
    }

    /// Whether synced data may be wrong, which may prevent a start.
    pub(crate) const fn is_corrupt(&self) -> bool {
        self.is_corrupt
    }

    pub(crate) const fn is_faulty(&self) -> bool {
        self.may_fail || self.is_corrupt
    }

    pub(crate) const fn set_corrupt(&mut self, is_corrupt: bool) {
        self.is_corrupt = is_corrupt;
    }

    /// The evidence that would remain after a corruption, or `None` if no witness would. Without
    /// the record of the synced position, a corrupt last batch looks like a torn write, and
    /// recovery rightly drops it.
    pub(crate) fn tail_after(&self, hits_batch: bool, hits_record: bool) -> Option<TailEvidence> {
        let mut tail = self.tail;
        tail.is_batch_corrupt |= hits_batch;
        tail.is_record_corrupt |= hits_record;
        (!tail.is_batch_corrupt || (tail.is_recorded && !tail.is_record_corrupt)).then_some(tail)
    }

    /// Records a corruption. Returns whether there was another since the node last started.
    pub(crate) const fn corrupted(&mut self, tail: TailEvidence) -> bool {
        self.is_corrupt = true;
        self.tail = tail;
        std::mem::replace(&mut self.is_newly_corrupt, true)
    }

    pub(crate) fn replace(&mut self, files: SimDisk) {
        self.files = files;
    }

    /// Returns the earlier image of the files, and saves the current one.
    pub(crate) fn swap_image(&mut self) -> SimDisk {
        self.image.replace(self.files.fork()).unwrap_or_else(|| self.files.fork())
    }

    pub(crate) const fn slow_down(&mut self, delay: u64, until: u64) {
        self.slowdown = Slowdown { delay, until };
    }

    pub(super) fn roll_back(&mut self) {
        self.files = self.swap_image();
        self.corrupted(self.tail);
    }

    pub(super) fn log_opened(&mut self) {
        self.tail = TailEvidence { is_recorded: true, ..TailEvidence::default() };
    }

    pub(super) const fn process_started(&mut self) {
        self.is_newly_corrupt = false;
    }

    /// A new last batch is intact, but the record of the synced position does not cover it yet.
    pub(super) const fn batch_appended(&mut self) {
        self.tail.is_recorded = false;
        self.tail.is_batch_corrupt = false;
    }

    pub(super) const fn synced_position_recorded(&mut self) {
        self.tail.is_recorded = true;
    }

    pub(super) const fn extra_latency(&self, now: u64) -> u64 {
        if now < self.slowdown.until { self.slowdown.delay } else { 0 }
    }

    pub(super) fn write_latency(&self, cx: &mut Context<'_>) -> u64 {
        let planned = cx.plan.knobs.disk_min..=cx.plan.knobs.disk_max;
        let range = if cx.is_fault_phase() { planned } else { HEALTHY_LATENCY };
        cx.random.disk.u64(range) + self.extra_latency(cx.now())
    }

    /// After the fault phase only log writes stay slow: reading a long log entry by entry could take
    /// arbitrarily long, and a stuck disk may hold entries that all others lack.
    pub(super) fn read_latency(&self, cx: &mut Context<'_>) -> u64 {
        if cx.is_fault_phase() {
            self.write_latency(cx)
        } else {
            cx.random.disk.u64(HEALTHY_LATENCY)
        }
    }

    /// Keeps, drops or tears each unsynced operation, and may destroy its pages.
    pub(super) fn cut_power(&self, cx: &mut Context<'_>, node: usize) {
        let random = &mut cx.random.disk;
        let pages = &mut cx.random.pages;
        let mut destroyed = 0;
        let destroy = |_: &Unsynced, _| {
            let byte = (pages.u32(0..4) == 0).then(|| if pages.bool() { 0 } else { pages.u8(..) });
            destroyed += u64::from(byte.is_some());
            byte
        };
        self.files.crash_destroying_pages(|operation| sample_outcome(random, operation), destroy);
        if destroyed > 0 {
            cx.coverage.pages_destroyed += destroyed;
            cx.trace(node, || format!("pages destroyed by the power cut: {destroyed}"));
        }
    }

    /// After a crash, may save an image for a later rollback.
    pub(super) fn save_image(&mut self, cx: &mut Context<'_>) {
        let is_rollback = |it: &Fault| matches!(it, Fault::Damage { damage: Damage::RollBack, .. });
        let saves = match cx.plan.mode {
            Mode::Unlimited => cx.random.disk.bool(),
            // Keep the oldest image, so that a rollback restores stale data.
            Mode::Crash => self.image.is_none() && cx.plan.has_fault(is_rollback),
            Mode::Recoverable => false,
        };
        if saves {
            self.image = Some(self.files.fork());
        }
    }
}

fn sample_outcome(random: &mut Rng, operation: &Unsynced) -> CrashOutcome {
    match random.u32(0..4) {
        0 => CrashOutcome::Keep,
        1 => CrashOutcome::Drop,
        // Torn in sectors, or in pages.
        2 => CrashOutcome::Tear((0..operation.sectors()).map(|_| random.bool()).collect()),
        _ => {
            let pages: Vec<bool> = (0..=operation.sectors() / 8).map(|_| random.bool()).collect();
            CrashOutcome::Tear((0..operation.sectors()).map(|sector| pages[sector / 8]).collect())
        }
    }
}
