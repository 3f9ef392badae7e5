//! The plan of a run: cluster size, settings, faults and requests, as plain data.
//!
//! A plan generated from a seed can be saved, edited and [read](SimPlan::from_json) again. Details
//! that it leaves open, such as each delay and each sector of a torn write, are drawn from the
//! seed's random streams.

mod action;
mod calls;
mod faults;
mod features;
mod generator;
mod knobs;
mod node_settings;
mod permanent_fault;
mod saved;
mod scenarios;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

pub(crate) use self::node_settings::NodeSettings;
#[doc(hidden)]
pub use self::scenarios::Scenario;
pub use self::{
    action::{Action, Restriction},
    calls::{ClientCall, CommandKind, PlannedSession, Request, SessionCall},
    faults::{Cut, Damage, Fault, Lie, Point, Reading, Successor, Who},
    features::Feature,
    generator::Limits,
    knobs::{ClockKnobs, Forming, Knobs, MarkKnobs, SnapshotKnobs},
    permanent_fault::PermanentFault,
};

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

/// The complete description of one run. Times are in nanoseconds.
///
/// ```
/// use skiff_sim::{Registers, SimPlan, plan::*};
///
/// let mut plan = SimPlan::new(7, 3, 3 * SECOND);
/// plan.features.insert(Feature::Leases);
/// plan.calls.push(ClientCall::new(SECOND, 1, Request::LeaseRead, SECOND));
/// plan.add(2 * SECOND, Fault::Crash { who: Who::Leader, power: true, down: 100 * MS });
/// assert_eq!(plan.run(&Registers).failure, None);
/// ```
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SimPlan {
    /// The seed for all random choices that the plan leaves open.
    pub seed: u64,
    /// The fault mode.
    pub mode: Mode,
    /// The number of nodes.
    pub nodes: usize,
    /// The duration of the fault phase. After it, a majority runs undisturbed and must progress.
    pub nanos: u64,
    /// The settings of nodes, network and disks.
    pub knobs: Knobs,
    /// The enabled protocol features.
    pub features: BTreeSet<Feature>,
    /// [`Settings::stall_timeout`](skiff_replica::Settings::stall_timeout).
    pub stall_timeout: Option<u64>,
    /// [`Settings::commit_interval`](skiff_replica::Settings::commit_interval).
    pub commit_interval: u64,
    /// The faults and operators' requests, each with its start time.
    pub actions: Vec<(u64, Action)>,
    /// The client requests.
    pub calls: Vec<ClientCall>,
    /// The clients with sessions.
    pub sessions: Vec<PlannedSession>,
    /// The fault that persists after the fault phase.
    pub permanent_fault: PermanentFault,
    /// If `true`, disks report writes as durable without performing them. This tests the checkers.
    pub canary: bool,
}

impl SimPlan {
    /// Creates a plan with [baseline settings](Knobs::plain), no faults and no requests.
    #[must_use]
    pub fn new(seed: u64, nodes: usize, nanos: u64) -> Self {
        Self {
            seed,
            mode: Mode::Crash,
            nodes,
            nanos,
            knobs: Knobs::plain(nodes),
            features: BTreeSet::new(),
            stall_timeout: None,
            commit_interval: 0,
            actions: Vec::new(),
            calls: Vec::new(),
            sessions: Vec::new(),
            permanent_fault: PermanentFault::None,
            canary: false,
        }
    }

    /// Schedules an action, after any others with the same start time.
    pub fn add(&mut self, at: u64, action: impl Into<Action>) {
        let position = self.actions.partition_point(|(other, _)| *other <= at);
        self.actions.insert(position, (at, action.into()));
    }

    /// A node exists only if it has a clock.
    pub(crate) fn node_count(&self) -> usize {
        self.nodes.min(self.knobs.clocks.len())
    }

    pub(crate) fn has_fault(&self, matches: impl Fn(&Fault) -> bool) -> bool {
        self.actions.iter().any(|(_, action)| matches!(action, Action::Fault(it) if matches(it)))
    }
}
