//! Reads a saved plan.
//!
//! A plan is saved as the JSON of a [`SimPlan`]. Versions up to 0.1.3 also saved a *packed* format,
//! which has the field `faults` in place of `actions`, and selects some features by special values:
//!
//! | Value | In a [`SimPlan`] |
//! |---|---|
//! | the last three digits of an odd `latency_min` | `features` |
//! | an odd `machine_max` | `stall_timeout` and `commit_interval`, drawn from the seed |
//! | [`Fault::SlowDisk`] or [`Fault::SlowDisks`] with `each` zero | [`Action::StallMachine`] |
//! | [`Fault::Remove`] with `stays` zero | [`Action::Demote`] |
//! | the last digit of a call's `patience` | [`ClientCall::request`] |
//! | the top bytes of a call's `seed` | [`ClientCall::kind`] |

use std::collections::BTreeSet;

use serde::Deserialize;

use super::{
    Action, ClientCall, Fault, Feature, Knobs, Mode, PermanentFault, PlannedSession, Request,
    SimPlan,
};
use crate::registers::split_seed;

/// The features of the packed format, and their bits in the last three digits of `latency_min`.
const FEATURE_BITS: [(Feature, u64); 5] = [
    (Feature::Staleness, 1 << 1),
    (Feature::Leases, 1 << 2),
    (Feature::SomeLeases, 1 << 3),
    (Feature::UnevenTimeouts, 1 << 4),
    (Feature::Priorities, 1 << 5),
];

impl SimPlan {
    /// Reads a plan that any version of this crate has saved as JSON. To save a plan, serialise it
    /// with `serde_json`.
    ///
    /// # Errors
    ///
    /// If the text is not a plan, has an unknown field, or has settings that contradict each other.
    pub fn from_json(text: &str) -> serde_json::Result<Self> {
        let json: serde_json::Value = serde_json::from_str(text)?;
        // Each format is parsed from the text again, so that an error names its line.
        if json.get("faults").is_some() {
            return serde_json::from_str(text).map(PackedPlan::unpack);
        }
        let plan: Self = serde_json::from_str(text)?;
        let knobs = &plan.knobs;
        // `Knobs` accepts unknown fields, so a misspelt knob would silently run a different plan.
        let known = serde_json::to_value(knobs)?;
        let mut names = json["knobs"].as_object().into_iter().flat_map(|knobs| knobs.keys());
        let problem = if let Some(name) = names.find(|name| known.get(name).is_none()) {
            format!("unknown field {name:?} in `knobs`")
        } else if !(1..=knobs.clocks.len().min(64)).contains(&plan.nodes) {
            format!("`nodes` is {}; use 1 to 64, each with an entry in `knobs.clocks`", plan.nodes)
        } else if knobs.disk_min > knobs.disk_max || knobs.latency_min > knobs.latency_max {
            "`disk_min` and `latency_min` must not exceed `disk_max` and `latency_max`".to_owned()
        } else {
            return Ok(plan);
        };
        Err(serde::de::Error::custom(problem))
    }
}

#[derive(Deserialize)]
struct PackedPlan {
    seed: u64,
    mode: Mode,
    nodes: usize,
    nanos: u64,
    knobs: Knobs,
    faults: Vec<(u64, Fault)>,
    calls: Vec<PackedCall>,
    #[serde(default)]
    sessions: Vec<PlannedSession>,
    #[serde(default, rename = "ailment")]
    permanent_fault: PermanentFault,
    #[serde(default)]
    canary: bool,
}

impl PackedPlan {
    fn unpack(self) -> SimPlan {
        let mut plan = SimPlan::new(self.seed, self.nodes, self.nanos);
        plan.mode = self.mode;
        plan.permanent_fault = self.permanent_fault;
        plan.canary = self.canary;
        plan.knobs = self.knobs;
        plan.sessions = self.sessions;
        plan.features = unpack_features(plan.knobs.latency_min);
        plan.actions = self.faults.into_iter().map(|(at, it)| (at, unpack_fault(it))).collect();
        plan.calls = self.calls.iter().map(PackedCall::unpack).collect();
        if plan.knobs.machine_max % 2 == 1 {
            plan.sample_policy();
        }
        plan
    }
}

#[derive(Deserialize)]
struct PackedCall {
    at: u64,
    seed: u64,
    read: bool,
    #[serde(rename = "patience")]
    timeout: u64,
}

impl PackedCall {
    const fn unpack(&self) -> ClientCall {
        let (seed, kind) = split_seed(self.seed);
        let request = match (self.read, self.timeout % 10) {
            (false, 1 | 3 | 5 | 7 | 9) => Request::OrderedCommand,
            (false, 2) => Request::IndexedCommand,
            (false, _) => Request::Command,
            (true, 2) => Request::LeaseRead,
            (true, 4) => Request::StaleRead,
            (true, 6) => Request::ReadAtLeast,
            (true, _) => Request::Read,
        };
        ClientCall { at: self.at, seed, request, timeout: self.timeout, kind }
    }
}

fn unpack_features(latency_min: u64) -> BTreeSet<Feature> {
    let bits = if latency_min % 2 == 1 { latency_min % 1_000 } else { 0 };
    let enabled = FEATURE_BITS.into_iter().filter(|(_, bit)| bits & bit != 0);
    enabled.map(|(feature, _)| feature).collect()
}

const fn unpack_fault(fault: Fault) -> Action {
    match fault {
        Fault::SlowDisk { who, each: 0, nanos } => {
            Action::StallMachine { target: Some(who), nanos }
        }
        Fault::SlowDisks { each: 0, nanos } => Action::StallMachine { target: None, nanos },
        Fault::Remove { asked, who, stays: 0 } => Action::Demote { receiver: asked, target: who },
        fault => Action::Fault(fault),
    }
}
