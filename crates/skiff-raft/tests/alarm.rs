//! The logs and metrics that alert an operator. This is a separate test binary, because the log
//! subscriber and the metrics recorder are global to a process.

#![allow(clippy::unwrap_used, reason = "tests")]

mod common;

use common::{soon, start_machines};
use metrics_exporter_prometheus::PrometheusBuilder;
use serde::{Deserialize, Serialize};
use skiff::{At, Event, StateMachine, transport::MemoryNetwork};

/// Generates its own random numbers, so that the replicas diverge.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Gambler(u64);

impl StateMachine for Gambler {
    type Command = ();
    type Response = ();

    fn apply(&mut self, (): (), _: At) {
        self.0 = getrandom::u64().unwrap();
    }

    fn digest(&self) -> Option<u64> {
        Some(self.0)
    }
}

/// No node stops when no digest has a majority, so an event alone would leave the divergence
/// unnoticed unless the application subscribes to events.
#[tokio::test]
async fn divergence_of_all_state_machines_is_logged_as_error_and_counted() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let errors = tracing_subscriber::fmt().with_max_level(tracing::Level::ERROR);
    errors.with_writer(log.reopen().unwrap()).init();
    let metrics = PrometheusBuilder::new().install_recorder().unwrap();

    let network = MemoryNetwork::new();
    let nodes =
        start_machines::<Gambler>(&network, &["a", "b"], |builder| builder.forward_commands(true))
            .await;
    let node = &nodes[0];
    let mut events = nodes[0].events();
    soon("ready", node.ready()).await.unwrap();
    node.command(()).await.unwrap();
    assert!(!soon("a comparison", node.compare()).await.unwrap().is_equal());
    while !matches!(soon("the news", events.next()).await.unwrap(), Event::ReplicasDiffer(_)) {}

    let log = std::fs::read_to_string(log).unwrap();
    let metrics = metrics.render();
    assert!(log.contains("the states of `a`, `b` differ at index"), "{log}");
    assert!(metrics.contains("skiff_replicas_differ_total{node=\"a\"} 1"), "{metrics}");
}
