//! Reports the node's instance and the use of its quota as metrics.

use std::{convert::Infallible, time::Duration};

use metrics::{Gauge, describe_gauge, gauge};
use skiff::{InstanceId, Node, Snapshots, Status};
use tokio::time::sleep;

use crate::status_page::node_source::CurrentNode;

const INTERVAL: Duration = Duration::from_secs(1);
const INSTANCE: &str = "skiff_instance_info";
const QUOTA: &str = "skiff_quota_bytes";
const QUOTA_USED: &str = "skiff_quota_used_bytes";

/// The labels of `skiff_instance_info`.
#[derive(PartialEq, Eq)]
struct Membership {
    node: String,
    instance: InstanceId,
}

impl Membership {
    fn of(status: &Status) -> Option<Self> {
        // A node that has lost its identity knows no instance, and must not count as a second one.
        let instance = status.instance().filter(|instance| *instance != InstanceId::UNKNOWN)?;
        Some(Self { node: status.id.clone(), instance })
    }

    fn gauge(&self) -> Gauge {
        // Prometheus uses the label `instance` for the target's address.
        let instance = format!("{:032x}", self.instance.0);
        gauge!(INSTANCE, "node" => self.node.clone(), "cluster_instance" => instance)
    }
}

/// `measures_usage` is `true` for the in-memory key-value store, which alone takes `--quota`.
pub(super) async fn monitor<M: Snapshots>(
    node: CurrentNode<M>,
    measures_usage: bool,
) -> Infallible {
    describe_gauge!(INSTANCE, "1, with the instance of the cluster that the node belongs to");
    describe_gauge!(QUOTA, "The quota of the key-value store, or NaN without one");
    describe_gauge!(QUOTA_USED, "The size of the key-value store that counts towards the quota");
    let mut reported: Option<Membership> = None;
    loop {
        let current: Option<Node<M>> = node.borrow().clone();
        if let Some(current) = current {
            let status = current.status().await;
            let membership = Membership::of(&status);
            // A series cannot be removed, so that of a node that has rejoined becomes 0.
            if let Some(former) = reported.filter(|former| Some(former) != membership.as_ref()) {
                former.gauge().set(0);
            }
            if let Some(membership) = &membership {
                membership.gauge().set(1);
            }
            reported = membership;
            if measures_usage {
                report_quota(&status);
            }
        }
        sleep(INTERVAL).await;
    }
}

#[expect(clippy::cast_precision_loss, reason = "metrics are floating point")]
fn report_quota(status: &Status) {
    let quota = status.quota_bytes.map_or(f64::NAN, |bytes| bytes as f64);
    gauge!(QUOTA, "node" => status.id.clone()).set(quota);
    gauge!(QUOTA_USED, "node" => status.id.clone()).set(status.quota_used_bytes as f64);
}
