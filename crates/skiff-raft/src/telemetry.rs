//! Publishes a node's events, status, log lines and metrics.

mod divergence;
mod events;
mod host;
mod logging;
mod metrics;

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use skiff_replica::{ComparisonSubject, Event, Instant, Replica, Standing, State};
use tokio::sync::watch;

use self::divergence::Divergence;
pub use self::metrics::{METRICS, Metric, MetricKind};
pub(crate) use self::{
    events::EventBus,
    host::HostMetrics,
    logging::node_span,
    metrics::{NodeMetrics, RequestCounters, Scope, Since},
};
use crate::{Condition, condition, status::Status};

/// The bucket bounds of the duration histograms, in seconds.
pub const DURATION_BUCKETS: &[f64] = &[
    0.000_05, 0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5,
    1.0, 2.5, 5.0,
];

pub(crate) struct Telemetry {
    metrics: NodeMetrics,
    events: Arc<EventBus>,
    status: watch::Sender<Status>,
    /// Each `Watch` holds a reference. The other receivers of `status` ignore the log's progress.
    watches: Arc<()>,
    divergence: Option<Divergence>,
    /// The application's conditions, by source.
    reported: BTreeMap<String, Vec<Condition>>,
}

impl Telemetry {
    pub(crate) fn new(
        metrics: NodeMetrics,
        events: Arc<EventBus>,
        status: watch::Sender<Status>,
    ) -> Self {
        let watches = Arc::default();
        Self { metrics, events, status, watches, divergence: None, reported: BTreeMap::new() }
    }

    pub(crate) const fn metrics(&mut self) -> &mut NodeMetrics {
        &mut self.metrics
    }

    pub(crate) fn has_subscribers(&self) -> bool {
        self.events.has_subscribers()
    }

    /// Whether a watch or a gauge shows each status that a group publishes.
    pub(crate) fn is_group_observed(&self) -> bool {
        Arc::strong_count(&self.watches) > 1 || self.metrics.has_gauges()
    }

    pub(crate) fn watches(&self) -> Weak<()> {
        Arc::downgrade(&self.watches)
    }

    /// The last published status.
    pub(crate) fn status(&self) -> Status {
        self.status.borrow().clone()
    }

    /// Records what an event adds to the status.
    pub(crate) fn observe(&mut self, replica: &Replica, event: &Event, now: Instant) {
        // The replica keeps its findings on the other subjects.
        if let Event::ReplicasDiffer(comparison) = event
            && comparison.subject == ComparisonSubject::State
        {
            self.divergence = Some(Divergence::new(comparison.clone(), &Status::of(replica), now));
        }
    }

    /// The replica's current status, with what earlier events have added.
    pub(crate) fn describe(&mut self, replica: &Replica, now: Instant) -> Status {
        let status = Status::of(replica);
        self.divergence = self.divergence.take().and_then(|found| found.unresolved(&status, now));
        // Results come first, because they give the narrower range.
        let of_results = replica.differing_results().cloned();
        let of_digests = self.divergence.as_ref().map(Divergence::comparison);
        Status { divergence: of_results.or(of_digests), ..status }
    }

    /// Replaces the conditions from one source, and logs those with a new code.
    pub(crate) fn report(&mut self, source: String, conditions: Vec<Condition>) {
        let known = self.reported.entry(source).or_default();
        for new in conditions.iter().filter(|new| known.iter().all(|old| old.code != new.code)) {
            tracing::warn!(node = self.status.borrow().id, code = new.code, "{new}");
        }
        *known = conditions;
    }

    /// Updates the conditions that follow from corrupt data, a failed migration or short timeouts.
    pub(crate) fn report_replica(&mut self, replica: &Replica) {
        const SOURCE: &str = "skiff::replica";
        let mut conditions = condition::of_rescue(replica.rescue_status());
        conditions.extend(replica.last_migration().and_then(condition::of_migration));
        conditions.extend(replica.short_timeouts().map(condition::of_short_timeouts));
        // Most nodes never need the entry, and a host has thousands.
        if !conditions.is_empty() || self.reported.contains_key(SOURCE) {
            self.report(SOURCE.to_owned(), conditions);
        }
    }

    /// A replica without a core, such as a removed one, has no term. A node's term must not go back.
    pub(crate) fn keep_term(&self, status: &mut Status) {
        let published = self.status.borrow();
        if published.node == status.node {
            status.term = status.term.max(published.term);
        }
    }

    pub(crate) fn conditions(&self, status: &Status) -> Vec<Condition> {
        let mut conditions = condition::derive(status);
        conditions.extend(self.reported.values().flatten().cloned());
        conditions.sort_by_key(|condition| Reverse(condition.impact));
        conditions
    }

    /// Logs an event, counts it and sends it to the subscribers. A group passes `may_warn`.
    pub(crate) fn emit(
        &self,
        replica: &Replica,
        event: Event,
        may_warn: Option<impl Fn() -> bool>,
    ) {
        node_span(replica).in_scope(|| match may_warn {
            Some(may_warn) => logging::log_for_group(&event, may_warn),
            None => logging::log(&event),
        });
        self.metrics.count(&event);
        self.events.send(event);
    }

    /// Publishes the replica's status, and updates the gauges.
    pub(crate) fn publish(
        &mut self,
        replica: &Replica,
        status: Status,
        transport: &[(&'static str, u64)],
        queued_bytes: usize,
        batches: usize,
    ) {
        let is_idle =
            replica.identity().standing == Standing::Removed || status.superseded_by.is_some();
        if replica.raft().is_none() && self.status.borrow().last > 0 && !is_idle {
            return; // The replica has stopped and dropped its core. Keep the last log indexes.
        }
        self.metrics.measure_transport(transport);
        self.metrics.measure(&status, queued_bytes, batches);
        self.status.send_replace(status);
    }
}

impl Drop for Telemetry {
    /// Publishes the final status, which keeps the last known log indexes.
    fn drop(&mut self) {
        self.status.send_modify(|status| {
            State::Idle.as_str().clone_into(&mut status.state);
            status.leader = None;
            status.leader_address = None;
            status.waiting_calls = 0;
            status.tolerates = None;
            status.stalled_ms = None;
            status.commit_stalled_ms = None;
            status.lease_ms = None;
            status.pending_write = None;
            status.pending_apply_ms = None;
            status.applying = None;
            for peer in &mut status.peers {
                peer.connected = false;
                peer.lagging = false;
                peer.address_reachable = peer.address_reachable.and(Some(false));
            }
            status.tls.iter_mut().for_each(|tls| tls.links.clear());
        });
        self.metrics.measure(&self.status.borrow(), 0, 0);
    }
}
