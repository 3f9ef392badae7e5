//! The calls and server options of an etcd plan.
//!
//! An etcd plan begins as any other, and keeps its times and faults. [`adapt`] then replaces the
//! calls that need a key-value state machine.

use fastrand::Rng;
use serde::{Deserialize, Serialize};

use crate::plan::{Action, ClientCall, Engine, NodeCall, Plan, Procedure, Step};

/// A scenario of an etcd client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Call {
    /// One operation that the linearizability checker covers.
    Register,
    /// Many overlapping gets and puts on one server.
    Contend,
    Write,
    Range,
    RangeStream,
    Txn,
    Compact,
    /// Writes many keys or large values, reads them, and deletes them.
    Bulk,
    Watch,
    Lease,
    Lock,
    Elect,
    Observe,
    Maintain,
    Alarm,
    Http,
    Mistake,
    EnableAuth,
    DisableAuth,
    /// The life of a user and a role.
    User,
}

const WEIGHTS: &[(Call, usize)] = &[
    (Call::Register, 16),
    (Call::Contend, 2),
    (Call::Write, 14),
    (Call::Range, 10),
    (Call::RangeStream, 3),
    (Call::Txn, 12),
    (Call::Compact, 2),
    (Call::Watch, 7),
    (Call::Lease, 4),
    (Call::Lock, 3),
    (Call::Elect, 2),
    (Call::Observe, 1),
    (Call::Maintain, 6),
    (Call::Http, 8),
    (Call::Mistake, 5),
];

/// The options of all etcd servers. `None` leaves an option at its default.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Options {
    pub(super) quota: Option<u64>,
    pub(super) keep_revisions: Option<u64>,
    pub(super) keep_ms: Option<u64>,
    pub(super) progress_interval_ms: Option<u64>,
    pub(super) max_request_bytes: Option<usize>,
    pub(super) max_txn_ops: Option<usize>,
    pub(super) token_ttl_ms: Option<u64>,
    pub(super) max_calls: Option<usize>,
    /// The memory for requests, for streams of requests, and for unread request data.
    pub(super) buffer_bytes: Option<usize>,
    pub(super) saves_etcd_format: bool,
    pub(super) advertises: bool,
    pub(super) threads: Option<usize>,
}

impl Options {
    fn generate(rng: &mut Rng) -> Self {
        Self {
            quota: (rng.u32(..6) == 0).then(|| rng.u64(10_000..100_000)),
            keep_revisions: (rng.u32(..6) == 0).then(|| rng.u64(1..40)),
            keep_ms: (rng.u32(..6) == 0).then(|| rng.u64(500..4_000)),
            progress_interval_ms: (rng.u32(..4) > 0).then(|| rng.u64(100..600)),
            max_request_bytes: (rng.u32(..8) == 0).then_some(50_000),
            max_txn_ops: rng.choice([None, None, Some(6), Some(1_000)]).flatten(),
            token_ttl_ms: rng.bool().then(|| rng.u64(1_000..5_000)),
            max_calls: (rng.u32(..10) == 0).then_some(12),
            buffer_bytes: (rng.u32(..8) == 0).then_some(200_000),
            saves_etcd_format: rng.bool(),
            advertises: rng.bool(),
            threads: None,
        }
    }
}

/// Turns a plan with the etcd engine into an etcd plan.
pub(crate) fn adapt(plan: &mut Plan, rng: &mut Rng) {
    use NodeCall::{Compare, Inspect, Mistake, PanickingTask, Prefer, Snapshot, Transfer};
    use Procedure::{Recover, Recreate, Restore};

    if plan.engine != Engine::Etcd {
        return;
    }
    plan.etcd = Options::generate(rng);
    // The record describes one history of revisions, and these procedures would begin another.
    plan.steps.retain(|it| !matches!(it.action, Action::Procedure(Recreate | Restore | Recover)));

    let mut calls = vec![Call::Register];
    for (call, weight) in WEIGHTS {
        if rng.u32(..5) > 0 {
            calls.extend(std::iter::repeat_n(*call, *weight));
        }
    }
    let last_ms = plan.steps.iter().map(|step| step.at_ms).max().unwrap_or(0);
    let mut extra_steps = Vec::new();
    let mut add = |rng: &mut Rng, at_ms, call| {
        let seed = rng.u32(..).into();
        let action = Action::Etcd(call);
        extra_steps.push(Step { at_ms, group: 1, action, cancel_after_us: None, seed });
    };
    // Authentication and bulk writes cost real time, so few plans have them.
    if rng.u32(..4) == 0 {
        calls.extend([Call::User; 6]);
        add(rng, last_ms / 8, Call::EnableAuth);
        if rng.u32(..3) == 0 {
            add(rng, last_ms * 2 / 3, Call::DisableAuth);
            add(rng, last_ms * 5 / 6, Call::EnableAuth);
        }
    }
    if rng.u32(..6) == 0 {
        let at_ms = rng.u64(last_ms / 4..=last_ms);
        add(rng, at_ms, Call::Bulk);
    }
    // An alarm refuses the other clients' requests, so it is rare, and its step is never cancelled.
    if rng.u32(..3) == 0 {
        let at_ms = rng.u64(..=last_ms);
        add(rng, at_ms, Call::Alarm);
    }
    for step in &mut plan.steps {
        match step.action {
            Action::Node(
                _,
                Snapshot | Compare | Transfer | Prefer | Inspect | PanickingTask | Mistake,
            )
            | Action::Client(ClientCall::Administer) => {}
            Action::Node(..) | Action::Client(_) => {
                step.action = Action::Etcd(calls[rng.usize(..calls.len())]);
            }
            _ => {}
        }
    }
    plan.steps.append(&mut extra_steps);
    // These are drawn last, so that they do not change the plans of pinned seeds.
    plan.etcd.threads = rng.choice([None, None, Some(2), Some(4)]).flatten();
    // The generator adds members too rarely to cover etcd's calls for that.
    if rng.bool() {
        let action = Action::Procedure(Procedure::AddAndRemove);
        let at_ms = rng.u64(..=last_ms);
        let seed = rng.u32(..).into();
        plan.steps.push(Step { at_ms, group: 1, action, cancel_after_us: None, seed });
    }
}
