//! The plan of a run: cluster size, settings, faults and requests, as plain data.
//!
//! A plan generated from a seed can be saved, edited and run again. Details that it leaves open,
//! such as each delay and each sector of a torn write, are drawn from the seed's random streams.

mod ailment;
mod extensions;
mod faults;
mod features;
mod knobs;
mod make;
mod scenarios;

pub use self::{
    ailment::Ailment,
    faults::{Cut, Damage, Fault, Lie, Point, Reading, Successor, Who},
    features::Feature,
    knobs::{ClockKnobs, Forming, Knobs, MarkKnobs, SnapshotKnobs},
    make::Limits,
    scenarios::Scenario,
};
pub(crate) use self::{
    extensions::{DEMOTION, Request},
    features::NodeSettings,
};
use serde::{Deserialize, Serialize};

/// A millisecond, in nanoseconds.
pub const MS: u64 = 1_000_000;
/// A second, in nanoseconds.
pub const SECOND: u64 = 1_000 * MS;

/// Which storage faults a run may contain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// Crashes, lost and delayed messages, and slow, full or failing disks. Synced data is never
    /// corrupted, so the cluster must lose nothing and resume progress.
    #[default]
    Crash,
    /// Also corrupts the disks of members, but only a minority may lose an entry of which no intact
    /// copy remains. Safety must hold, and corrupt logs must be repaired.
    Recoverable,
    /// Corrupts, rolls back or wipes any number of disks. A node may stop, but must never accept
    /// corrupt data as valid.
    Unlimited,
}

/// The complete description of one run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// The seed for all random choices that the plan leaves open.
    pub seed: u64,
    /// The fault mode.
    pub mode: Mode,
    /// The number of nodes.
    pub nodes: usize,
    /// The duration of the fault phase, in nanoseconds. After it, a majority runs undisturbed and
    /// must make progress.
    pub nanos: u64,
    /// The settings of nodes, network and disks.
    pub knobs: Knobs,
    /// The faults, each with its start time.
    pub faults: Vec<(u64, Fault)>,
    /// The client requests.
    pub calls: Vec<PlannedCall>,
    /// The clients with sessions.
    #[serde(default)]
    pub sessions: Vec<PlannedSession>,
    /// The fault that persists after the fault phase.
    #[serde(default)]
    pub ailment: Ailment,
    /// If `true`, disks report writes as durable without performing them. This tests the checkers.
    #[serde(default)]
    pub canary: bool,
}

/// A planned client request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedCall {
    /// The time of the request, in nanoseconds from the start.
    pub at: u64,
    /// The seed from which the workload generates the command or read.
    pub seed: u64,
    /// `true` for a read, `false` for a command.
    pub read: bool,
    /// The request's timeout, in nanoseconds. Its last digit selects a variant. A command is
    /// [ordered](skiff_replica::Replica::submit) if it is odd, and returns its index if it is 2. A
    /// read is a lease read with 2, has bounded staleness with 4, and waits for an index with 6.
    #[doc(alias = "timeout")]
    pub patience: u64,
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
    /// The seed of the command, as in [`PlannedCall`].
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
