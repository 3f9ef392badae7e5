//! Reports a violated property, which ends the run.

use std::{backtrace::Backtrace, fmt, panic, sync::OnceLock};

use serde::{Deserialize, Serialize};
use skiff_sim_kernel as kernel;

/// The properties that a run checks. `README.md` describes each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Check {
    Linearizable,
    ExactlyOnce,
    Outcomes,
    EqualStates,
    Reads,
    Feed,
    Holds,
    Timers,
    LeaderTasks,
    Backups,
    Instances,
    Mistakes,
    Watches,
    Leases,
    Access,
    NoStop,
    NoHang,
    NoPanic,
    NoLeak,
    Space,
    Liveness,
    SlowCluster,
    Determinism,
    /// The simulator itself could not continue.
    Simulator,
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Failure {
    pub(crate) check: Check,
    pub(crate) message: String,
}

/// A process runs one simulation, so the failure need not be passed up from its thread.
static FAILURE: OnceLock<Failure> = OnceLock::new();

pub(crate) fn recorded() -> Option<Failure> {
    FAILURE.get().cloned()
}

pub(crate) fn stop_with(check: Check, message: String) -> ! {
    kernel::log(format_args!("FAILED {check}: {message}"));
    FAILURE.get_or_init(|| Failure { check, message });
    kernel::stop()
}

/// Fails the run: `fail!(Liveness, "group {group} has no leader")`.
macro_rules! fail {
    ($check:ident, $($message:tt)+) => {
        $crate::failure::stop_with($crate::failure::Check::$check, format!($($message)+))
    };
}

/// Fails the run unless a condition holds.
macro_rules! require {
    ($condition:expr, $check:ident, $($message:tt)+) => {
        if !$condition {
            fail!($check, $($message)+)
        }
    };
}

/// Adds a line to the trace. The arguments are formatted inside the kernel, so they must not wait.
macro_rules! note {
    ($($message:tt)+) => {
        skiff_sim_kernel::log(format_args!($($message)+))
    };
}

/// Makes every panic a failure, even one that the product catches. A deliberate panic of the
/// workload uses `resume_unwind`, which bypasses the hook.
pub(crate) fn fail_on_panic(prints_backtrace: bool) {
    panic::set_hook(Box::new(move |panic| {
        if prints_backtrace {
            kernel::unsimulated(|| println!("{}", Backtrace::force_capture()));
        }
        fail!(NoPanic, "{panic}")
    }));
}
