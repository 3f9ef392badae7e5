//! Generates a plan from a seed. Each fault class is disabled in half of the runs, so that classes
//! also occur in isolation, and a bug that one class masks shows up in another run.
//!
//! | Feature | Share of the seeds |
//! |---|---|
//! | Busy nodes, which handle events in batches | A half |
//! | Clients with sessions | A half |
//! | Indexed commands, and reads with bounded staleness or a minimum index | A half |
//! | Bursts of ordered commands, sometimes with commands over 16 KiB | A third |
//! | Commands that set the timer | A quarter |
//! | A stall timeout (0.1 to 1 s) and a commit interval (1 to 12 ms) | A half |
//! | Durable state machines | A third |
//! | Snapshots on demand | A half of those with durable state machines |
//! | Postponed checkpoints | An eighth of those with durable state machines |
//! | Leases on all or some nodes, sometimes with uneven election timeouts | A third |
//! | Staleness tracking | Five in nine of those without sleep |
//! | Priorities | A sixth |
//! | Sleep | A quarter |
//! | A host's notices | A sixth |
//! | Delayed inputs | A half of those with notices |
//!
//! Leases and demotions need a working leader, so some of their seeds keep only one fault in five.

mod extras;
mod faults;
mod notices;
mod on_demand;
mod sleep;

use fastrand::Rng;

use super::{
    ClientCall, ClockKnobs, Forming, Knobs, MS, MarkKnobs, Mode, PermanentFault, PlannedSession,
    Request, SECOND, SessionCall, SimPlan, SnapshotKnobs, Who,
};
use crate::random::{one_in, pick, stream};

/// Constraints on a plan generated from a seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The fault mode.
    pub mode: Mode,
    /// The number of nodes; `None` samples one to seven.
    pub nodes: Option<usize>,
    /// The duration of the fault phase, in nanoseconds.
    pub nanos: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self { mode: Mode::Crash, nodes: None, nanos: 10 * SECOND }
    }
}

impl SimPlan {
    /// Generates the plan for `seed`.
    #[must_use]
    pub fn of_seed(seed: u64, limits: Limits) -> Self {
        // The parts of the plan draw from separate, numbered random streams, so an extra draw for
        // one part does not shift the draws of the others.
        let random = &mut stream(seed, 10);
        let nodes = limits
            .nodes
            .unwrap_or_else(|| [1, 2, 3, 3, 3, 4, 5, 5, 5, 5, 6, 7][random.usize(..12)]);
        let mut knobs = knobs(&mut stream(seed, 11), nodes);
        // A node that lost entries learns their commit status from a leader's first entry.
        knobs.noop |= limits.mode != Mode::Crash;
        knobs.reserve_bytes = pick(&mut stream(seed, 15), &[None, Some(0), Some(64 << 10)]);
        let few = &mut stream(seed, 17);
        knobs.sessions_max = pick(few, &[1, 2, 3, 1000]);
        knobs.sessions_bytes = pick(few, &[40, 100, 1 << 20, 1 << 20]);
        knobs.marks = checkpoints(&mut stream(seed, 23));
        knobs.snapshots = snapshots(&mut stream(seed, 18));
        knobs.genesis_bytes = one_in(&mut stream(seed, 24), 3).then_some(0);
        knobs.compare_every =
            pick(&mut stream(seed, 28), &[None, None, Some(1), Some(10), Some(50)]);
        if knobs.forming == Forming::Joins && one_in(&mut stream(seed, 26), 3) {
            knobs.forming = Forming::Pairs;
        }
        knobs.turn_max = pick(&mut stream(seed, 32), &[0, 0, 500_000, 5 * MS]);
        let mut plan = Self { mode: limits.mode, knobs, ..Self::new(seed, nodes, limits.nanos) };
        plan.calls = calls(&mut stream(seed, 12), limits.nanos);
        plan.sessions = sessions(&mut stream(seed, 16), limits.nanos);
        plan.permanent_fault = permanent_fault(&mut stream(seed, 14), nodes);
        faults::add_to(&mut plan);
        plan.add_extras();
        plan
    }
}

/// Samples the protocol options, the limits, and the speeds of the network, disks and clocks.
fn knobs(random: &mut Rng, nodes: usize) -> Knobs {
    let mut knobs = Knobs::plain(nodes);
    if one_in(random, 4) {
        knobs.pre_vote = random.bool();
        knobs.check_quorum = random.bool();
        knobs.refuse_while_led = random.bool();
        knobs.noop = !one_in(random, 4);
    }
    knobs.forward = random.bool();
    knobs.forming = if one_in(random, 3) { Forming::Joins } else { Forming::Closed };
    if random.bool() {
        limits(random, &mut knobs);
    }
    knobs.segment_bytes = pick(random, &[4 << 10, 32 << 10, 64 << 10, 128 << 10]);
    network(random, &mut knobs);
    knobs.disk_max = pick(random, &[200_000, 500_000, 2 * MS, 10 * MS]);
    knobs.machine_max = pick(random, &[10_000, 100_000, MS, 20 * MS]);
    if random.bool() {
        for clock in &mut knobs.clocks {
            *clock = ClockKnobs {
                offset: random.u64(0..7200 * SECOND),
                drift: random.i64(-50_000..=50_000),
            };
        }
    }
    knobs
}

/// Samples small window, batch and cache limits.
fn limits(random: &mut Rng, knobs: &mut Knobs) {
    knobs.window_messages = pick(random, &[1, 2, 4, 64]);
    knobs.window_bytes = pick(random, &[100, 1000, 10_000, 4 << 20]);
    knobs.append_bytes = pick(random, &[1, 200, 2000, 1 << 20]);
    knobs.write_bytes = pick(random, &[1, 200, 2000, 1 << 20]);
    knobs.apply_bytes = pick(random, &[1, 500, 5000, 4 << 20]);
    knobs.cache_bytes = pick(random, &[1, 1000, 32 << 20]);
    knobs.uncommitted_bytes = pick(random, &[500, 5000, 64 << 20]);
}

/// Samples snapshot settings with low thresholds, so that snapshots are small and frequent.
fn snapshots(random: &mut Rng) -> Option<SnapshotKnobs> {
    if one_in(random, 3) {
        return None;
    }
    Some(SnapshotKnobs {
        entries: pick(random, &[1, 5, 20, 100]),
        bytes: pick(random, &[300, 3000, 1 << 30]),
        keep_entries: pick(random, &[0, 1, 10, 50]),
        keep_bytes: pick(random, &[0, 1000, 1 << 30]),
        piece_bytes: pick(random, &[15, 50, 1000]),
        window_bytes: pick(random, &[1, 60, 4000]),
        rate: pick(random, &[None, None, None, Some(5000)]),
    })
}

/// Samples checkpoint settings. A third of all runs use durable state machines.
fn checkpoints(random: &mut Rng) -> Option<MarkKnobs> {
    one_in(random, 3).then(|| MarkKnobs {
        entries: pick(random, &[1, 7, 50, 1 << 30]),
        bytes: pick(random, &[1, 1000, 1 << 30]),
        idle: pick(random, &[MS, 100 * MS, 3600 * SECOND]),
    })
}

fn network(random: &mut Rng, knobs: &mut Knobs) {
    knobs.latency_max = pick(random, &[300_000, MS, 5 * MS, 30 * MS]);
    if random.bool() {
        knobs.loss = pick(random, &[1000, 10_000, 50_000, 300_000]);
    }
    if random.bool() {
        knobs.duplicate = pick(random, &[10_000, 100_000, 500_000]);
    }
    knobs.reorder = random.bool();
    if random.bool() {
        knobs.late = pick(random, &[1000, 20_000]);
        knobs.late_max = pick(random, &[100 * MS, 3 * SECOND]);
    }
}

/// Samples commands and reads for a fault phase of `nanos`. Each run has its own rate and mix.
fn calls(random: &mut Rng, nanos: u64) -> Vec<ClientCall> {
    let gap = pick(random, &[5 * MS, 20 * MS, 50 * MS, 200 * MS]);
    let reads = random.u32(0..100);
    let mut calls = Vec::new();
    let mut at = random.u64(0..SECOND);
    while at < nanos {
        let timeout = pick(random, &[100 * MS, 500 * MS, 2 * SECOND, 4 * SECOND]);
        let request = if random.u32(0..100) < reads { Request::Read } else { Request::Command };
        calls.push(ClientCall::new(at, random.u64(..), request, timeout));
        // Occasionally, requests arrive in a burst.
        at += if one_in(random, 10) { 0 } else { random.u64(0..=2 * gap) };
    }
    calls
}

/// Clients with sessions, in half of all runs.
fn sessions(random: &mut Rng, nanos: u64) -> Vec<PlannedSession> {
    let count = if random.bool() { random.usize(1..5) } else { 0 };
    let timeouts = [300 * MS, 2 * SECOND, 3600 * SECOND];
    let session = |random: &mut Rng| PlannedSession {
        at: random.u64(0..nanos / 2),
        timeout: pick(random, &timeouts),
        single: one_in(random, 3),
        calls: (0..random.u32(5..60)).map(|_| session_call(random)).collect(),
    };
    (0..count).map(|_| session(random)).collect()
}

fn session_call(random: &mut Rng) -> SessionCall {
    // Occasionally, the client idles for longer than some session timeouts.
    let gap = if one_in(random, 8) { random.u64(0..SECOND) } else { random.u64(0..50 * MS) };
    SessionCall {
        seed: random.u64(..),
        patience: pick(random, &[30 * MS, 100 * MS, 500 * MS, 2 * SECOND]),
        gap,
        twice: one_in(random, 3),
        gives_up: one_in(random, 6),
    }
}

/// None in three of eight cases; slow disks in two, as they come in three kinds.
fn permanent_fault(random: &mut Rng, nodes: usize) -> PermanentFault {
    let target = match random.bool() {
        true => Who::Leader,
        false => Who::Node(random.usize(0..nodes)),
    };
    match random.u32(0..8) {
        0 => PermanentFault::Deaf(target),
        1 => PermanentFault::Away(target),
        2 => PermanentFault::Stuck(target),
        3 | 4 => PermanentFault::SlowDisks([60, 200, 400][random.usize(0..3)] * MS),
        _ => PermanentFault::None,
    }
}
