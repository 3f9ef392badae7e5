//! Reports the size of the store, as metrics and in the log.

use std::time::Duration;

use metrics::{Unit, describe_gauge, gauge};
use tokio::time::sleep;

use super::Backend;
use crate::{LOG_TARGET, store::DEFAULT_QUOTA};

const INTERVAL: Duration = Duration::from_secs(1);

#[expect(clippy::cast_precision_loss, reason = "metrics are floating point")]
pub(super) async fn run(backend: &Backend) {
    let metrics = [
        ("skiff_etcd_used_bytes", Unit::Bytes, "The bytes that count towards the etcd quota"),
        ("skiff_etcd_quota_bytes", Unit::Bytes, "The etcd quota"),
        ("skiff_etcd_revision", Unit::Count, "The revision of the etcd store"),
    ];
    let [used_bytes, quota_bytes, revision] = metrics.map(|(name, unit, description)| {
        describe_gauge!(name, unit, description);
        gauge!(name, "node" => backend.node.id().to_owned())
    });
    let mut was_full = false;
    loop {
        if let Ok(store) = backend.local().await {
            let (used, quota) = (store.used_bytes(), store.quota().unwrap_or(DEFAULT_QUOTA));
            used_bytes.set(used as f64);
            quota_bytes.set(quota as f64);
            revision.set(store.revision() as f64);
            if store.alarms().is_full() && !was_full {
                tracing::warn!(target: LOG_TARGET, used, quota,
                    "the etcd quota is reached and writes are refused; delete keys and compact, or raise the quota");
            }
            was_full = store.alarms().is_full();
        }
        sleep(INTERVAL).await;
    }
}
