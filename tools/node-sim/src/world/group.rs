//! A group's instances, the servers of its replicas, and its history.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use skiff::{CommandError, Comparison, ComparisonSubject, Cursor};
use skiff_kv::Response;

use super::lock;
use crate::{
    checks::{History, Log, Op, State, Ticket},
    engine::{Value, found_by},
    plan::GroupId,
};

/// One life of a group. Creating the group again, restoring it or recovering it begins the next.
#[derive(Default)]
pub(crate) struct Instance {
    /// Counts the group's instances from zero.
    pub(crate) number: usize,
    /// The state that the instance began with. It is unknown after a recovery.
    pub(crate) initial: Option<State>,
    pub(crate) log: Mutex<Log>,
    pub(crate) outbox: Mutex<Outbox>,
    /// The servers whose replica has been ready.
    pub(crate) has_joined: Mutex<BTreeSet<usize>>,
    /// The server whose state machine diverges, until its replica has stopped for that.
    pub(crate) diverging: Mutex<Option<Divergence>>,
    /// What each server has last reported as diverged; `None` until a divergence is planted.
    pub(crate) divergence_reports: Mutex<Option<BTreeMap<usize, Comparison>>>,
    /// The servers that run the leader task now.
    pub(crate) leader_tasks: Mutex<BTreeSet<usize>>,
    /// The leader of each term in which a server has reported that role.
    pub(crate) leaders: Mutex<BTreeMap<u64, TermLeader>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TermLeader {
    pub(crate) server: usize,
    pub(crate) term: u64,
    pub(crate) priority: u32,
}

/// A planted divergence. It changes no key, so that all other checks still hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Divergence {
    pub(crate) server: usize,
    pub(crate) subject: ComparisonSubject,
}

impl Instance {
    pub(crate) fn plant_divergence(&self, server: usize, subject: ComparisonSubject) {
        *lock(&self.divergence_reports) = Some(BTreeMap::new());
        *lock(&self.diverging) = Some(Divergence { server, subject });
    }

    pub(crate) fn diverges(&self, server: usize, subject: ComparisonSubject) -> bool {
        *lock(&self.diverging) == Some(Divergence { server, subject })
    }

    /// A server's status shows a divergence.
    pub(crate) fn record_divergence(&self, server: usize, found: &Comparison) {
        let mut reports = lock(&self.divergence_reports);
        let Some(reports) = reports.as_mut() else { fail!(EqualStates, "a false alarm: {found}") };
        reports.insert(server, found.clone());
    }
}

/// The state of the consumer of an instance's feed.
#[derive(Default)]
pub(crate) struct Outbox {
    /// The consumer has stored this cursor.
    pub(crate) cursor: Cursor,
    /// The highest index at which a hold was acknowledged.
    pub(crate) held: Option<u64>,
    /// An entry at or after the one that created the hold.
    pub(crate) created_by: u64,
    /// Once a release has been attempted, the hold may be gone at any time.
    pub(crate) may_be_released: bool,
    /// A trial has released the hold, so a consumer that is still reading must not renew it.
    pub(crate) is_closed: bool,
}

/// How a server starts a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    /// Creates the group together with the servers at these addresses.
    WithPeers(Vec<String>),
    /// Creates the group alone.
    Bootstrap,
    /// Stores a new group with `init`, and then starts that.
    Init,
    /// Like `Existing`, but a new replica asks to be a learner.
    Learner,
    /// Runs a stored replica, or waits for an invitation.
    Existing,
}

#[derive(Clone)]
pub(crate) struct Placement {
    pub(crate) instance: Arc<Instance>,
    pub(crate) start: Start,
}

#[derive(Default)]
struct GroupState {
    /// The last is the current one.
    instances: Vec<Arc<Instance>>,
    replicas: BTreeMap<usize, Start>,
    leader: usize,
}

pub(crate) struct Group {
    pub(crate) id: GroupId,
    pub(crate) history: Mutex<History>,
    /// One procedure at a time changes a group.
    pub(crate) procedure: tokio::sync::Mutex<()>,
    state: Mutex<GroupState>,
}

impl Group {
    pub(super) fn new(id: GroupId) -> Self {
        let procedure = tokio::sync::Mutex::default();
        let group = Self { id, history: Mutex::default(), procedure, state: Mutex::default() };
        group.begin_instance();
        group
    }

    /// Begins an instance without any earlier one's data.
    pub(crate) fn begin_instance(&self) {
        self.add_instance(Some(State::default()), Log::default());
    }

    /// Begins an instance that is restored to `initial`, or recovered.
    pub(crate) fn begin_successor(&self, initial: Option<State>) {
        let log = lock(&self.instance().log).successor();
        self.add_instance(initial, log);
    }

    fn add_instance(&self, initial: Option<State>, log: Log) {
        let instances = &mut lock(&self.state).instances;
        instances.push(Arc::new(Instance {
            number: instances.len(),
            initial,
            log: Mutex::new(log),
            ..Instance::default()
        }));
    }

    pub(crate) fn instances(&self) -> Vec<Arc<Instance>> {
        lock(&self.state).instances.clone()
    }

    pub(crate) fn instance(&self) -> Arc<Instance> {
        Arc::clone(lock(&self.state).instances.last().expect("a group begins with an instance"))
    }

    /// The servers that are meant to run a replica.
    pub(crate) fn servers(&self) -> Vec<usize> {
        lock(&self.state).replicas.keys().copied().collect()
    }

    pub(crate) fn placement(&self, server: usize) -> Option<Placement> {
        let start = lock(&self.state).replicas.get(&server)?.clone();
        Some(Placement { instance: self.instance(), start })
    }

    pub(crate) fn set_start(&self, server: usize, start: Option<Start>) {
        let replicas = &mut lock(&self.state).replicas;
        match start {
            Some(start) => replicas.insert(server, start),
            None => replicas.remove(&server),
        };
    }

    /// The server that has most recently become the leader.
    pub(crate) fn leader(&self) -> usize {
        lock(&self.state).leader
    }

    pub(crate) fn set_leader(&self, server: usize) {
        lock(&self.state).leader = server;
    }

    pub(crate) fn invoke(&self, op: Op) -> Ticket {
        self.invoke_stale(op, Duration::ZERO)
    }

    pub(crate) fn invoke_stale(&self, op: Op, staleness: Duration) -> Ticket {
        let instance = self.instance().number;
        lock(&self.history).invoke(instance, op, staleness)
    }

    /// If another instance has begun during the call, either may have answered. The outcome then
    /// stays unknown.
    pub(crate) fn complete(&self, ticket: Ticket, found: Option<Value>) {
        let current = self.instance().number;
        let mut history = lock(&self.history);
        if history.instance_of(ticket) == current {
            history.complete(ticket, found);
        }
    }

    pub(crate) fn finish(&self, ticket: Ticket, result: &Result<Response, CommandError>) {
        match result {
            Ok(response) => self.complete(ticket, found_by(response)),
            Err(error) => lock(&self.history).conclude(ticket, error.outcome()),
        }
    }
}
