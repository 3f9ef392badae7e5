//! Problems found in a user's state machine.

use thiserror::Error;

use crate::failure::Failure;

/// A problem that [`Check`](crate::Check) found in a state machine.
#[derive(Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Finding {
    /// Two instances returned different responses to the same sequence of commands.
    #[error(
        "the state machine is not deterministic: two instances returned different responses to \
         command {number} ({first} and {second}); {cause}"
    )]
    NotDeterministic {
        /// The number of the command, starting at 1.
        number: u64,
        /// The first instance's encoded response.
        first: String,
        /// The second instance's encoded response.
        second: String,
        /// The likely cause.
        cause: Cause,
    },
    /// Two instances have different states after the same sequence of commands.
    #[error(
        "the state machine is not deterministic: two instances returned the same responses but \
         have different states after command {number}; {cause}"
    )]
    StatesDiffer {
        /// The number of the last command applied, starting at 1.
        number: u64,
        /// The likely cause.
        cause: Cause,
    },
    /// An instance restored from a snapshot behaves differently from the original. Look for a
    /// `#[serde(skip)]` field. Serialize that field, or rebuild it with `#[serde(from = "..")]`.
    #[error(
        "the snapshot is incomplete: an instance restored after command {restored} returned \
         {second} for command {number}, but the original returned {first}; look for a field that \
         the snapshot omits"
    )]
    SnapshotForgets {
        /// The number of the last command in the snapshot, starting at 1.
        restored: u64,
        /// The first command whose responses, or else items, differ.
        number: u64,
        /// The original instance's response.
        first: String,
        /// The restored instance's response.
        second: String,
    },
    /// The state machine panicked or returned an error.
    #[error("the state machine failed at command {number}: {reason}")]
    Fails {
        /// The number of the command, starting at 1.
        number: u64,
        /// The error or panic message.
        reason: String,
    },
    /// A checker failed in a simulated cluster. The failure names the checker:
    ///
    /// | Checker | Likely cause |
    /// |---|---|
    /// | `state_machine_safety`, `feed`, `equal_states` | The state machine is not deterministic. |
    /// | `state_machine`, `no_panic` | An error or a panic, which the message or the trace shows |
    /// | Any other | A bug in Skiff. Report the seed and the version. |
    #[error("seed {seed}: {failure}")]
    InCluster {
        /// The seed; pass it to [`Check::trace`](crate::Check::trace) to reproduce the run.
        seed: u64,
        /// The failure that the checker reported.
        failure: Failure,
    },
    /// A snapshot contains the effects of commands that were applied after it was captured.
    #[error(
        "the snapshot shares state with the running state machine: captured after command \
         {captured}, it had changed when it was written after command {written}, so a restart \
         would apply commands twice; look for a shallow clone (a Mutex, RwLock or atomic inside an \
         Arc) and use plain data or `Arc::make_mut` instead"
    )]
    #[non_exhaustive]
    SharedState {
        /// The last command before the snapshot was captured, counted from one.
        captured: u64,
        /// The last command before it was written.
        written: u64,
    },
    /// Two instances have different [timers](skiff_replica::StateMachine::timer) after the same
    /// sequence of commands.
    #[error(
        "the timer is not deterministic: two instances have different timers after command \
         {number}; derive `timer` from the replicated state, without a clock or a hash map's order"
    )]
    #[non_exhaustive]
    TimersDiffer {
        /// The number of the last command applied, starting at 1.
        number: u64,
    },
    /// An instance restored from a snapshot has a different timer from the original.
    #[error(
        "the snapshot is incomplete: an instance restored after command {restored} has a different \
         timer after command {number}; look for a field that `timer` reads and the snapshot omits"
    )]
    #[non_exhaustive]
    SnapshotForgetsTimer {
        /// The number of the last command in the snapshot, starting at 1.
        restored: u64,
        /// The number of the last command applied.
        number: u64,
    },
    /// Two instances [emitted](skiff_replica::StateMachine::EMITS) different items for a command.
    #[error(
        "the state machine is not deterministic: two instances emitted different items for \
         command {number}; {cause}"
    )]
    #[non_exhaustive]
    ItemsDiffer {
        /// The number of the command, starting at 1.
        number: u64,
        /// The likely cause.
        cause: Cause,
    },
}

/// The likely cause of nondeterminism.
#[derive(Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Cause {
    /// The same content appears in a different order, which suggests iteration over a hash map.
    #[error(
        "the same content appears in a different order, so replace any hash map that it iterates \
         with a BTreeMap"
    )]
    Order,
    /// The content differs, which suggests an input other than the commands: a clock, a random
    /// number, an address, a thread, a file or the environment.
    #[error(
        "check whether it reads a clock, a random number, a memory address or a file, and use the \
         time and random number in `At` instead"
    )]
    Outside,
}

impl Cause {
    /// Infers the likely cause from two differing responses or snapshots.
    pub(super) fn of(first: &[u8], second: &[u8]) -> Self {
        if crate::checker::snapshots::is_reordered(first, second) {
            Self::Order
        } else {
            Self::Outside
        }
    }
}

skiff_replica::core::debug_as_display!(Finding, Cause);
