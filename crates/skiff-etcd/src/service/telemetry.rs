//! Reports the size of the store as metrics, and its quota and alarms as conditions.

use std::time::Duration;

use metrics::{Unit, describe_gauge, gauge};
use skiff::{Condition, Impact};
use tokio::time::sleep;

use super::Backend;
use crate::{Store, proto::AlarmType, store::DEFAULT_QUOTA};

const INTERVAL: Duration = Duration::from_secs(1);
pub(super) const CORRUPT: &str = "etcd-alarm-corrupt";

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
    loop {
        if let Ok(store) = backend.local().await {
            let (used, quota) = (store.used_bytes(), store.quota().unwrap_or(DEFAULT_QUOTA));
            used_bytes.set(used as f64);
            quota_bytes.set(quota as f64);
            revision.set(store.revision() as f64);
            backend.node.report("etcd store", conditions(&store, quota));
        }
        sleep(INTERVAL).await;
    }
}

fn conditions(store: &Store, quota: u64) -> Vec<Condition> {
    const FREE: &str = "delete keys and run `etcdctl compact REVISION`, or raise `--etcd-quota`. \
                        `--etcd-keep-history` compacts automatically";
    const DISARM: &str = "remove its cause, then run `etcdctl alarm disarm`";
    let (alarms, used, mut conditions) = (store.alarms(), store.used_bytes(), Vec::new());
    if alarms.is_raised(AlarmType::Corrupt) {
        let problem = "the etcd alarm CORRUPT is raised, so reads and writes are refused";
        conditions.push(Condition::new(CORRUPT, Impact::Unready, problem, DISARM));
    }
    if alarms.is_raised(AlarmType::Nospace) {
        let problem = "the etcd alarm NOSPACE is raised, so writes are refused";
        conditions.push(Condition::new("etcd-alarm-nospace", Impact::Degraded, problem, DISARM));
    }
    let (code, impact, state) = if alarms.is_full() {
        ("etcd-quota-reached", Impact::Degraded, "reached, so writes are refused")
    } else if used >= quota - quota / 5 {
        ("etcd-quota-low", Impact::Warning, "nearly reached")
    } else {
        return conditions;
    };
    let problem = format!("the etcd quota is {state}: {used} of {quota} bytes are used");
    conditions.push(Condition::new(code, impact, problem, FREE));
    conditions
}
