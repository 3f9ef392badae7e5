//! Tests a user's state machine in one call.
//!
//! First, three copies of the state machine receive the same 300 commands, and must respond
//! identically, byte for byte. After every 25 commands, the check compares the states of two
//! copies, and restores the third from a snapshot. It also captures a snapshot and writes it only
//! 25 commands later. Those commands must not change the snapshot's content.
//!
//! Then the state machine runs in simulated clusters of one to seven nodes, with process, clock,
//! network and disk faults. Responses are compared across nodes. After the faults end, the cluster
//! must make progress and all states must match. For a small state machine, the default of 200
//! clusters is about 900,000 events.
//!
//! ```
//! use serde::{Deserialize, Serialize};
//! use skiff_replica::{At, StateMachine};
//!
//! #[derive(Clone, Default, Serialize, Deserialize)]
//! struct Counter { value: i64 }
//! impl StateMachine for Counter {
//!     type Command = i64;
//!     type Response = i64;
//!     fn apply(&mut self, by: i64, _: At) -> i64 { self.value += by; self.value }
//! }
//!
//! let passed = skiff_sim::Check::new(Counter::default, |rng| rng.below(100) as i64)
//!     .seeds(5)
//!     .run()?;
//! assert_eq!(passed.seeds, 5);
//! # Ok::<(), skiff_sim::Finding>(())
//! ```

mod finding;
mod rng;
mod standalone;

use bytes::Bytes;
use skiff_replica::{Encoded, Malformed, Snapshots};

pub use self::{
    finding::{Cause, Finding},
    rng::Rng,
};
use crate::{
    campaign::Campaign,
    plan::{Mode, SECOND},
    random::stream,
    totals::Totals,
    workload::Workload,
};

/// Tests a state machine, first alone and then in simulated clusters. It reports as a [`Finding`]:
///
/// - nondeterminism, such as iterating a hash map or reading a clock;
/// - a snapshot that omits part of the state;
/// - a snapshot that shares mutable state with the state machine, as a shallow clone does;
/// - a [timer](skiff_replica::StateMachine::timer) that differs between instances or after a
///   restore, or that its command never clears;
/// - a panic or an error;
/// - any failure that appears only in a cluster, under crashes, restarts and partitions.
///
/// `machine` creates a state machine in its initial state. `command` generates a command from the
/// seeded random number generator that it is given.
///
/// Generate commands from that generator alone, so that a seed reproduces the run. Make the
/// commands distinct, so that executing a command twice changes the result, and include rare cases.
/// For a small state machine, the default check takes about 2.6 s of CPU time in a release build. A
/// debug build is many times slower, and a slow `apply` runs on every node and again after each
/// restart.
///
/// The crate's example `check_a_machine` shows the findings for three faulty state machines.
///
/// # What the check cannot find
///
/// - Bugs in reopening a state machine's own files: each restart begins with a new state machine.
/// - Differences between platforms or versions, including floating point: all nodes are one build
///   in one process.
/// - States that differ only in the order of their bytes, because equal hash maps can serialize in
///   different orders.
/// - Deterministic bugs that all nodes share. A [`Workload`] can validate responses and reads.
/// - Slowness: virtual time stops while the state machine runs.
#[derive(Clone, Debug)]
pub struct Check<M, C> {
    machine: M,
    command: C,
    seeds: u64,
    nanos: u64,
    threads: usize,
}

impl<S, M, C> Check<M, C>
where
    S: Snapshots,
    M: Fn() -> S + Sync,
    C: Fn(&mut Rng) -> S::Command + Sync,
{
    /// Creates a check from a state machine constructor and a command generator.
    pub fn new(machine: M, command: C) -> Self {
        Self { machine, command, seeds: 200, nanos: 5 * SECOND, threads: 1 }
    }

    /// Sets the number of clusters to simulate. Default: 200.
    #[must_use]
    pub const fn seeds(mut self, seeds: u64) -> Self {
        self.seeds = seeds;
        self
    }

    /// Sets the simulated duration of each cluster's fault phase, in nanoseconds. Default: 5 s.
    #[must_use]
    pub const fn nanos(mut self, nanos: u64) -> Self {
        self.nanos = nanos;
        self
    }

    /// Sets the number of threads. Default: 1.
    #[must_use]
    pub const fn threads(mut self, threads: usize) -> Self {
        self.threads = threads;
        self
    }

    /// Tests the state machine alone and then in clusters, and returns the totals of the cluster
    /// runs. Blocks for roughly 10 ms per seed.
    ///
    /// # Errors
    ///
    /// Returns the first problem found.
    pub fn run(&self) -> Result<Totals, Finding> {
        standalone::check(&self.machine, &|seed| generate(&self.command, seed))?;
        let campaign = Campaign {
            first: 0,
            count: Some(self.seeds),
            mode: Some(Mode::Crash),
            nodes: None,
            nanos: self.nanos,
            canary: false,
        };
        let totals = campaign.run(self, self.threads, |totals| totals.failed.is_empty());
        match totals.failed.first() {
            None => Ok(totals),
            Some(failed) => {
                Err(Finding::InCluster { seed: failed.seed, failure: failed.failure.clone() })
            }
        }
    }

    /// Reruns `seed`, usually one named by a [`Finding`], and passes each trace line to `tracer`.
    ///
    /// Read the trace from its end.
    pub fn trace(&self, seed: u64, mut tracer: impl FnMut(&str)) {
        let limits = crate::plan::Limits { mode: Mode::Crash, nodes: None, nanos: self.nanos };
        crate::plan::SimPlan::of_seed(seed, limits).run_with_trace(self, &mut tracer);
    }
}

fn generate<T: Encoded>(command: impl Fn(&mut Rng) -> T, seed: u64) -> Result<Bytes, Malformed> {
    command(&mut Rng(stream(seed, 30))).encode()
}

impl<S, M, C> Workload for Check<M, C>
where
    S: Snapshots,
    M: Fn() -> S,
    C: Fn(&mut Rng) -> S::Command,
{
    type Machine = S;

    fn machine(&self) -> S {
        (self.machine)()
    }

    fn command(&self, seed: u64) -> Bytes {
        // A node refuses an empty command, as it would refuse the one that cannot be encoded.
        generate(&self.command, seed).unwrap_or_default()
    }

    fn read(&self, _: u64, _: &S) -> Bytes {
        Bytes::new()
    }
}
