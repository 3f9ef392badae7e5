//! Feeds the monitor from the node in this process.

use std::{convert::Infallible, time::Duration};

use metrics_exporter_prometheus::PrometheusHandle;
use skiff::{Client, Node, Snapshots, StartError};
use skiff_kv::Kv;
use tokio::{
    sync::watch,
    time::{MissedTickBehavior, interval, timeout},
};

use super::{Kind, Monitor, Readings, SAMPLE_INTERVAL, Sentence, Tone, surveyor};

/// The node counts as unresponsive if its status takes longer than this.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// The running node, or `None` while it starts.
pub(crate) type CurrentNode<M> = watch::Receiver<Option<Node<M>>>;

/// Follows the current node, also across restarts, for as long as the future is polled.
pub(crate) async fn run<M: Snapshots>(
    monitor: &Monitor,
    metrics: &PrometheusHandle,
    mut current: CurrentNode<M>,
) -> Infallible {
    loop {
        let node = current.borrow_and_update().clone();
        let following = async {
            let Some(node) = &node else { return std::future::pending().await };
            monitor.log(Kind::Node, Tone::Neutral, Sentence::new("{} started", &[node.id()]));
            let connect = |cluster: &str, addresses: &[String]| connect(node, cluster, addresses);
            tokio::select! {
                never = watch_status(monitor, node) => never,
                never = sample(monitor, metrics, node) => never,
                never = surveyor::run(monitor, connect) => never,
            }
        };
        tokio::select! {
            never = following => return never,
            Ok(()) = current.changed() => {}
        }
        // The next node may have another name and membership, so the old node's data must not stay
        // on the page.
        if let Some(node) = node {
            monitor.forget(node.id());
            monitor.set_diagnosis(None);
        }
    }
}

/// A client with the node's own credentials.
fn connect<M: Snapshots>(
    node: &Node<M>,
    cluster: &str,
    addresses: &[String],
) -> Result<Client<Kv>, StartError> {
    match &node.options().tls {
        Some(tls) => Client::with_tls(tls.clone(), addresses),
        None => Client::new(cluster, addresses),
    }
}

async fn watch_status<M: Snapshots>(monitor: &Monitor, node: &Node<M>) -> Infallible {
    let mut statuses = node.watch();
    while let Some(status) = statuses.next().await {
        monitor.observe(status);
    }
    std::future::pending().await
}

async fn sample<M: Snapshots>(
    monitor: &Monitor,
    metrics: &PrometheusHandle,
    node: &Node<M>,
) -> Infallible {
    let mut ticks = interval(SAMPLE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut previous = Readings::parse(&metrics.render());
    loop {
        ticks.tick().await;
        // A node that hangs sends no status to `watch_status`, so only a request can detect that.
        let status = timeout(STATUS_TIMEOUT, node.status()).await;
        monitor.set_unresponsive(status.is_err());
        if let Ok(status) = status {
            monitor.observe(status);
        }
        let readings = Readings::parse(&metrics.render());
        monitor.sample(&readings.since(&previous));
        previous = readings;
    }
}
