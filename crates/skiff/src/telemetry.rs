//! Publishes a node's events, status, log lines and metrics.

mod logging;
mod metrics;

use skiff_replica::{Event, Replica, Standing, State};
use tokio::sync::{broadcast, watch};

pub use self::metrics::{METRICS, Metric, MetricKind};
pub(crate) use self::{
    logging::node_span,
    metrics::{NodeMetrics, RequestCounters, Since},
};
use crate::status::Status;

pub(crate) struct Telemetry {
    metrics: NodeMetrics,
    events: broadcast::Sender<Event>,
    status: watch::Sender<Status>,
}

impl Telemetry {
    pub(crate) const fn new(
        metrics: NodeMetrics,
        events: broadcast::Sender<Event>,
        status: watch::Sender<Status>,
    ) -> Self {
        Self { metrics, events, status }
    }

    pub(crate) const fn metrics(&mut self) -> &mut NodeMetrics {
        &mut self.metrics
    }

    /// The last published status.
    pub(crate) fn status(&self) -> Status {
        self.status.borrow().clone()
    }

    /// Logs an event, counts it and sends it to the subscribers.
    pub(crate) fn emit(&self, replica: &Replica, event: Event) {
        node_span(replica).in_scope(|| logging::log(&event));
        self.metrics.count(&event);
        let _no_subscribers = self.events.send(event);
    }

    /// Publishes the replica's status, and updates the gauges.
    pub(crate) fn publish(
        &mut self,
        replica: &Replica,
        transport: &[(&'static str, u64)],
        queued_bytes: usize,
        batches: usize,
    ) {
        let removed = replica.identity().standing == Standing::Removed;
        if replica.raft().is_none() && self.status.borrow().last > 0 && !removed {
            return; // The replica has stopped and dropped its core. Keep the last log indexes.
        }
        let status = Status::of(replica);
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
            (status.leader, status.leader_address, status.waiting_calls) = (None, None, 0);
            (status.tolerates, status.stalled_ms) = (None, None);
            status.peers.iter_mut().for_each(|peer| peer.connected = false);
        });
        self.metrics.measure(&self.status.borrow(), 0, 0);
    }
}
