//! [`Plan`] and the functions that take or return it, as wrappers of [`SimPlan`]. Only this module
//! knows the special values of a `Plan`. Add no more of them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The former name of [`Rng`](crate::Rng).
pub use crate::check::Rng as Dice;
/// The former name of [`PermanentFault`].
pub use crate::plan::PermanentFault as Ailment;
use crate::{
    campaign::Campaign,
    plan::{
        Action, ClientCall, Fault, Feature, Knobs, Limits, Mode, PermanentFault, PlannedSession,
        Request, Scenario, SimPlan,
    },
    registers::{command_seed, split_seed},
    report::Report,
    shrink::Shrunk,
    workload::Workload,
};

/// The features that a [`Plan`] can express, and their bits in [`Knobs::latency_min`].
const FEATURES: [Feature; 5] = {
    use Feature::{Leases, Priorities, SomeLeases, Staleness, UnevenTimeouts};
    [Staleness, Leases, SomeLeases, UnevenTimeouts, Priorities]
};
const FEATURE_MASK: u64 = 0b11_1110;

/// The predecessor of [`SimPlan`], which new code should use. `From` converts in both directions.
///
/// This type cannot gain fields, so special values select some features:
///
/// | Value | In a [`SimPlan`] |
/// |---|---|
/// | the last three digits of an odd [`Knobs::latency_min`] | `features` |
/// | an odd [`Knobs::machine_max`] | `stall_timeout` and `commit_interval`, drawn from the seed |
/// | [`Fault::SlowDisk`] or [`Fault::SlowDisks`] with `each` zero | [`Action::StallMachine`] |
/// | [`Fault::Remove`] with `stays` zero | [`Action::Demote`] |
/// | the last digit of [`PlannedCall::patience`] | [`ClientCall::request`] |
/// | the top bytes of [`PlannedCall::seed`] | [`ClientCall::kind`] |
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
    pub ailment: PermanentFault,
    /// If `true`, disks report writes as durable without performing them. This tests the checkers.
    #[serde(default)]
    pub canary: bool,
}

/// A client request of a [`Plan`]; the predecessor of [`ClientCall`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedCall {
    /// The time of the request, in nanoseconds from the start.
    pub at: u64,
    /// The seed from which the workload generates the command or read.
    pub seed: u64,
    /// `true` for a read, `false` for a command.
    pub read: bool,
    /// The request's timeout, in nanoseconds. Its last digit selects a variant. A command is
    /// ordered if it is odd, and returns its index if it is 2. A
    /// read is a lease read with 2, has bounded staleness with 4, and waits for an index with 6.
    #[doc(alias = "timeout")]
    pub patience: u64,
}

impl From<&Plan> for SimPlan {
    fn from(old: &Plan) -> Self {
        let decode_call = |call: &PlannedCall| {
            let (seed, kind) = split_seed(call.seed);
            let request = decode_request(call.read, call.patience);
            ClientCall { kind, ..ClientCall::new(call.at, seed, request, call.patience) }
        };
        let mut plan = Self::new(old.seed, old.nodes, old.nanos);
        plan.mode = old.mode;
        plan.permanent_fault = old.ailment;
        plan.canary = old.canary;
        plan.knobs = old.knobs.clone();
        plan.sessions = old.sessions.clone();
        plan.features = decode_features(&old.knobs);
        plan.actions = old.faults.iter().map(|(at, fault)| (*at, decode_fault(*fault))).collect();
        plan.calls = old.calls.iter().map(decode_call).collect();
        if old.knobs.machine_max % 2 == 1 {
            plan.sample_policy();
        }
        plan
    }
}

/// Omits or approximates what a `Plan` cannot express. To detect that, convert back and compare.
impl From<&SimPlan> for Plan {
    fn from(plan: &SimPlan) -> Self {
        let plan = plan.clone().with_convertible_durations();
        let SimPlan { seed, mode, nodes, nanos, knobs, sessions, canary, .. } = plan;
        let encode_call = |call: &ClientCall| {
            let seed = command_seed(call.seed, call.kind);
            PlannedCall { at: call.at, seed, read: call.is_read(), patience: call.timeout }
        };
        let calls = plan.calls.iter().map(encode_call).collect();
        let faults = plan.actions.iter().filter_map(|(at, it)| Some((*at, encode_action(*it)?)));
        let faults = faults.collect();
        let ailment = plan.permanent_fault;
        Self { seed, mode, nodes, nanos, knobs, faults, calls, sessions, ailment, canary }
    }
}

impl SimPlan {
    /// Changes durations by under a microsecond, to the values that they have in a [`Plan`].
    /// Generated plans pass through here, so that a seed gives the same run in both forms.
    pub(crate) fn with_convertible_durations(mut self) -> Self {
        if decode_features(&self.knobs) != self.features {
            self.knobs.latency_min -= self.knobs.latency_min % 1_000;
            self.knobs = self.features.iter().copied().fold(self.knobs, Knobs::with);
        }
        let has_policy = u64::from(self.stall_timeout.is_some());
        self.knobs.machine_max = self.knobs.machine_max & !1 | has_policy;
        // A `Plan` encodes the kind of request in the timeout's last digit.
        for call in &mut self.calls {
            let timeouts = [call.timeout].into_iter().chain(call.timeout / 10 * 10..=u64::MAX);
            let fits = |timeout: &u64| decode_request(call.is_read(), *timeout) == call.request;
            call.timeout = timeouts.take(10).find(fits).unwrap_or(call.timeout);
        }
        self
    }
}

fn decode_features(knobs: &Knobs) -> BTreeSet<Feature> {
    FEATURES.into_iter().filter(|feature| knobs.has(*feature)).collect()
}

const fn decode_request(read: bool, timeout: u64) -> Request {
    match (read, timeout % 10) {
        (false, 1 | 3 | 5 | 7 | 9) => Request::OrderedCommand,
        (false, 2) => Request::IndexedCommand,
        (false, _) => Request::Command,
        (true, 2) => Request::LeaseRead,
        (true, 4) => Request::StaleRead,
        (true, 6) => Request::ReadAtLeast,
        (true, _) => Request::Read,
    }
}

const fn decode_fault(fault: Fault) -> Action {
    match fault {
        Fault::SlowDisk { who, each: 0, nanos } => {
            Action::StallMachine { target: Some(who), nanos }
        }
        Fault::SlowDisks { each: 0, nanos } => Action::StallMachine { target: None, nanos },
        Fault::Remove { asked, who, stays: 0 } => Action::Demote { receiver: asked, target: who },
        fault => Action::Fault(fault),
    }
}

fn encode_action(action: Action) -> Option<Fault> {
    Some(match action {
        Action::Fault(fault) if decode_fault(fault) == action => fault,
        Action::StallMachine { target: Some(who), nanos } => {
            Fault::SlowDisk { who, each: 0, nanos }
        }
        Action::StallMachine { target: None, nanos } => Fault::SlowDisks { each: 0, nanos },
        Action::Demote { receiver: asked, target: who } => Fault::Remove { asked, who, stays: 0 },
        _ => return None,
    })
}

impl Knobs {
    /// Enables a feature in a [`Plan`], by changing `latency_min` by less than a microsecond. It
    /// enables nothing in a [`SimPlan`]: use [`SimPlan::features`].
    #[must_use]
    pub const fn with(mut self, feature: Feature) -> Self {
        let bits = self.feature_bits() | (2 << feature as u32) & FEATURE_MASK | 1;
        self.latency_min = self.latency_min / 1_000 * 1_000 + bits;
        self
    }

    /// Whether a feature is enabled in a [`Plan`]. The successor is [`SimPlan::features`].
    #[must_use]
    pub const fn has(&self, feature: Feature) -> bool {
        self.feature_bits() & (2 << feature as u32) & FEATURE_MASK != 0
    }

    const fn feature_bits(&self) -> u64 {
        if self.latency_min % 2 == 1 { self.latency_min % 1_000 } else { 0 }
    }
}

impl Plan {
    /// [`SimPlan::of_seed`] for a `Plan`.
    #[must_use]
    pub fn of_seed(seed: u64, limits: Limits) -> Self {
        Self::from(&SimPlan::of_seed(seed, limits))
    }
}

impl Campaign {
    /// [`sim_plan`](Self::sim_plan) for a [`Plan`].
    #[must_use]
    pub fn plan(&self, seed: u64) -> Plan {
        Plan::from(&self.sim_plan(seed))
    }
}

impl Scenario {
    /// [`sim_plan`](Self::sim_plan) for a [`Plan`].
    #[must_use]
    pub fn plan(&self, seed: u64) -> Plan {
        Plan::from(&self.sim_plan(seed))
    }
}

#[cfg(feature = "mutants")]
impl crate::mutants::Hunt {
    /// [`sim_plan`](Self::sim_plan) for a [`Plan`].
    #[must_use]
    pub fn plan(seed: u64) -> Plan {
        Plan::from(&Self::sim_plan(seed))
    }
}

/// [`SimPlan::run`] for a [`Plan`].
pub fn run<W: Workload>(plan: &Plan, workload: &W) -> Report {
    SimPlan::from(plan).run(workload)
}

/// [`SimPlan::run_with_trace`] for a [`Plan`].
pub fn run_with_trace<W: Workload>(
    plan: &Plan,
    workload: &W,
    tracer: &mut dyn FnMut(&str),
) -> Report {
    SimPlan::from(plan).run_with_trace(workload, tracer)
}

/// [`SimPlan::shrink`] for a [`Plan`].
pub fn shrink<W: Workload>(
    plan: &Plan,
    workload: &W,
    mut go_on: impl FnMut(&Shrunk) -> bool,
) -> Option<Shrunk> {
    let convert = |&Shrunk { ref plan, ref failure, events, tried }: &Shrunk<SimPlan>| Shrunk {
        plan: Plan::from(plan),
        failure: failure.clone(),
        events,
        tried,
    };
    SimPlan::from(plan).shrink(workload, |best| go_on(&convert(best))).as_ref().map(convert)
}
