//! The workload of a simulation: a state machine and its clients' operations.

use std::fmt::Debug;

use bytes::Bytes;
use skiff_replica::Snapshots;

/// A state machine under test, with its clients' commands and reads.
///
/// Skiff's own tests use [`Registers`](crate::Registers).
///
/// Implement this to check reads and the correctness of responses, which [`Check`](crate::Check)
/// does not, and run it with a [`Campaign`](crate::Campaign). The crate's example
/// `check_a_workload` is a complete program. The module [`linearizability`](crate::linearizability)
/// checks the histories of registers, counters, and maps of those. For other types, implement its
/// [`Model`](crate::linearizability::Model). Commands that were rejected without effect are not in
/// the history.
///
/// To examine a failing seed, get its [plan](crate::Campaign::sim_plan), which you can
/// [trace](crate::SimPlan::run_with_trace) and [minimise](crate::SimPlan::shrink).
pub trait Workload {
    /// The state machine.
    type Machine: Snapshots;

    /// Creates a state machine in the initial state that every node starts from.
    fn machine(&self) -> Self::Machine;

    /// Returns the encoded command for `seed`. The same seed must give the same command. Different
    /// seeds should give different commands, so that a duplicate execution can be detected.
    fn command(&self, seed: u64) -> Bytes;

    /// Evaluates the read for `seed` against the current state of `machine`.
    fn read(&self, seed: u64, machine: &Self::Machine) -> Bytes;

    /// Validates the client history at the end of a run. The default accepts every history.
    ///
    /// The built-in checkers verify for every workload that all nodes return the same responses and
    /// that no command is lost or executed twice.
    ///
    /// # Errors
    ///
    /// Returns a description of the violation.
    #[doc(alias = "check_history")]
    fn judge(&self, history: &[Operation]) -> Result<(), String> {
        let _ = history;
        Ok(())
    }

    /// Returns `true` if equal states always produce byte-identical snapshots. The simulator then
    /// compares the snapshots of all nodes.
    fn is_canonical(&self) -> bool {
        false
    }

    /// Formats a command or response for traces.
    fn describe(&self, bytes: &Bytes) -> String {
        format!("{} bytes", bytes.len())
    }

    /// Returns `true` if a run ends with the checks in the lab, which test Skiff itself.
    #[doc(hidden)]
    fn runs_lab(&self) -> bool {
        false
    }
}

/// A client operation and its outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// The seed of the command or read.
    pub seed: u64,
    /// `true` for a read, `false` for a command.
    pub read: bool,
    /// The time of the request, in nanoseconds.
    pub invoked: u64,
    /// The time of the response. `None` if the outcome is unknown: the operation may take effect at
    /// any later time, or never.
    pub returned: Option<u64>,
    /// The encoded response.
    pub answer: Option<Bytes>,
    /// The linearization point that the simulator observed, if any: twice the log index for a
    /// command, and one more than the preceding command's value for a read. This order is only a
    /// candidate and must be verified.
    pub place: Option<u64>,
}
