//! The client requests of a plan.

use serde::{Deserialize, Serialize};

/// A planned client request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ClientCall {
    /// The time of the request, in nanoseconds from the start.
    pub at: u64,
    /// The seed from which the workload generates the command or read.
    pub seed: u64,
    /// The kind of request.
    pub request: Request,
    /// The request's timeout, in nanoseconds.
    pub timeout: u64,
    /// The kind of command.
    #[serde(default)]
    pub kind: CommandKind,
}

impl ClientCall {
    /// Creates a request for a read or a plain command.
    #[must_use]
    pub const fn new(at: u64, seed: u64, request: Request, timeout: u64) -> Self {
        Self { at, seed, request, timeout, kind: CommandKind::Plain }
    }

    pub(crate) const fn is_read(&self) -> bool {
        use Request::{Command, IndexedCommand, OrderedCommand};
        !matches!(self.request, Command | OrderedCommand | IndexedCommand)
    }
}

/// The kind of request that a [`ClientCall`] makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Request {
    /// A command.
    Command,
    /// A command that takes effect after the ordered commands that its node received earlier.
    OrderedCommand,
    /// A command that also returns its log index.
    IndexedCommand,
    /// A linearizable read.
    Read,
    /// A linearizable read by lease.
    LeaseRead,
    /// A read with bounded staleness.
    StaleRead,
    /// A read that waits for an index.
    ReadAtLeast,
}

/// A kind of command of [`Registers`](crate::Registers). Other workloads only get another seed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum CommandKind {
    /// A small command.
    #[default]
    Plain,
    /// A command so large that later messages may overtake it.
    Bulk,
    /// A command that also sets the state machine's timer.
    Timer {
        /// The delay before each firing, in nanoseconds. Below a minute, it is rounded down to
        /// milliseconds and capped at 4,095 ms; otherwise to seconds, and capped at 4,095 s.
        delay: u64,
        /// The number of firings; capped at 15.
        times: u64,
    },
}

/// A client that submits commands sequentially in a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedSession {
    /// The client's start time, in nanoseconds from the start of the run.
    pub at: u64,
    /// The idle time after which the session expires, in nanoseconds.
    pub timeout: u64,
    /// If `true`, each command is a single-command session that may be executed within `timeout`.
    #[serde(default)]
    pub single: bool,
    /// The client's commands.
    pub calls: Vec<SessionCall>,
}

/// A command of a client with a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionCall {
    /// The seed of the command, as in [`ClientCall`].
    pub seed: u64,
    /// The timeout of each attempt, in nanoseconds.
    #[doc(alias = "timeout")]
    pub patience: u64,
    /// The pause before the next command, in nanoseconds.
    pub gap: u64,
    /// Whether each attempt is sent to two nodes at once.
    pub twice: bool,
    /// Whether the client makes only one attempt, whatever its outcome.
    pub gives_up: bool,
}
