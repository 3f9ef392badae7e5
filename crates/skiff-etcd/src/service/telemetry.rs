//! Reports the node and its store as metrics, and the quota and alarms as conditions.
//!
//! The series under etcd's names have no label `node`, because etcd's rules sum over members.

use std::time::Duration;

use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};
use skiff::{Condition, Role};
use tokio::time::sleep;

use super::{
    Backend, Settings, VERSION, call_metrics::described_counter, peer_port, roster::Roster,
};
use crate::{OptionNames, Store, catalog, proto::AlarmType, store::DEFAULT_QUOTA};

const INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn run(backend: &Backend, settings: &Settings) {
    describe_gauge!("etcd_server_version", "1, with the release whose API is served as a label");
    gauge!("etcd_server_version", "server_version" => VERSION).set(1);
    // A read of the store can wait, for example while a restarted node has no leader.
    tokio::join!(
        follow_store(backend, settings),
        follow_node(backend, settings),
        count_leaders(backend)
    );
}

#[expect(clippy::cast_precision_loss, reason = "metrics are floating point")]
fn set(name: &'static str, description: &'static str, value: impl TryInto<u64>) {
    describe_gauge!(name, description);
    gauge!(name).set(value.try_into().unwrap_or(0) as f64);
}

async fn count_leaders(backend: &Backend) {
    let changes = described_counter("etcd_server_leader_changes_seen_total", "Leaders seen");
    let mut statuses = backend.node.watch();
    let mut term = 0;
    while let Some(status) = statuses.wait_for(|new| new.leader.is_some() && new.term != term).await
    {
        term = status.term;
        changes.increment(1);
    }
}

async fn follow_node(backend: &Backend, settings: &Settings) {
    loop {
        // A migration to TLS changes the rule.
        peer_port::guard(&backend.node, settings);
        let status = backend.node.status().await;
        set("etcd_server_has_leader", "1 if a leader is known", status.leader.is_some());
        set("etcd_server_is_leader", "1 on the leader", status.role() == Role::Leader);
        set("etcd_server_is_learner", "1 on a node without a vote", !status.voter);
        set("etcd_server_proposals_committed_total", "The commit index", status.committed);
        set("etcd_server_proposals_applied_total", "The applied index", status.applied);
        set("etcd_server_proposals_pending", "Unanswered requests", status.waiting_calls);
        if backend.is_open() {
            describe_gauge!("etcd_server_id", "1, with the member ID as a label");
            gauge!("etcd_server_id", "server_id" => format!("{:x}", backend.ids().member)).set(1);
        }
        sleep(INTERVAL).await;
    }
}

/// Called once in each `INTERVAL`.
fn count_disconnections(roster: &Roster) {
    const FAILURES: &str = "etcd_network_peer_sent_failures_total";
    describe_counter!(FAILURES, "Seconds in which a member was disconnected");
    let status = &roster.status;
    for member in status.members.iter().filter(|member| member.node != status.node) {
        let mut connected = status.peers.iter().filter(|peer| peer.connected);
        let is_down = !connected.any(|peer| peer.id.as_ref() == Some(&member.name));
        counter!(FAILURES, "To" => format!("{:x}", roster.id_of(member))).increment(is_down.into());
    }
}

/// Updates the store's metrics and conditions from the local store, once in each `INTERVAL`.
#[expect(clippy::cast_precision_loss, reason = "metrics are floating point")]
async fn follow_store(backend: &Backend, settings: &Settings) {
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
            let used = store.used_bytes();
            let quota = store.quota().unwrap_or(DEFAULT_QUOTA);
            used_bytes.set(used as f64);
            quota_bytes.set(quota as f64);
            revision.set(store.revision() as f64);
            // Equal sizes tell maintenance jobs that there is nothing to defragment.
            set("etcd_mvcc_db_total_size_in_bytes", "The size of the store", used);
            set("etcd_mvcc_db_total_size_in_use_in_bytes", "The size of the store", used);
            set("etcd_server_quota_backend_bytes", "The quota", quota);
            set("etcd_debugging_mvcc_keys_total", "The number of keys", store.keys().len());
            set("etcd_debugging_mvcc_current_revision", "The revision", store.revision());
            set(
                "etcd_debugging_mvcc_compact_revision",
                "The compacted revision",
                store.compacted(),
            );
            let mut conditions = conditions(&store, quota, settings);
            conditions.extend(peer_port::condition(&backend.node, &store, settings));
            count_disconnections(&backend.roster(store).await);
            backend.node.report("etcd store", conditions);
        }
        sleep(INTERVAL).await;
    }
}

fn conditions(store: &Store, quota: u64, settings: &Settings) -> Vec<Condition> {
    let alarms = store.alarms();
    let used = store.used_bytes();
    let mut conditions = Vec::new();
    if alarms.is_raised(AlarmType::Corrupt) {
        let problem = "the etcd alarm CORRUPT is raised, so reads and writes are refused";
        conditions.push(catalog::ALARM_CORRUPT.condition(problem));
    }
    if alarms.is_raised(AlarmType::Nospace) {
        let problem = "the etcd alarm NOSPACE is raised, so writes are refused";
        conditions.push(catalog::ALARM_NOSPACE.condition(problem));
    }
    let (entry, state) = if alarms.is_full() {
        (catalog::QUOTA_REACHED, "reached, so writes are refused")
    } else if used >= quota - quota / 5 {
        (catalog::QUOTA_LOW, "nearly reached")
    } else {
        return conditions;
    };
    let problem = format!("the etcd quota is {state}: {used} of {quota} bytes are used");
    let OptionNames { quota: quota_option, retention } = settings.option_names;
    let detail =
        format!("`{quota_option}` sets the quota, and `{retention}` compacts automatically");
    conditions.push(entry.condition_with(problem, &detail));
    conditions
}
