//! Reports the process's resources and backups as metrics, and a shortage of memory as a condition.

use std::{convert::Infallible, future::pending, path::Path, time::Duration};

use indicatif::HumanBytes;
use metrics::{describe_gauge, gauge};
use skiff::{Condition, Node, Snapshots};
use tokio::{task::spawn_blocking, time::sleep};

use crate::{
    clock,
    commands::backup::archive::Archive,
    diagnosis::MEMORY_LOW,
    platform::{self, MemoryLimit},
    status_page::node_source::CurrentNode,
};

const INTERVAL: Duration = Duration::from_secs(1);
const BACKUP_INTERVAL: Duration = Duration::from_secs(10);

#[expect(clippy::cast_precision_loss, reason = "metrics are floating point")]
pub(super) async fn monitor<M: Snapshots>(node: CurrentNode<M>) -> Infallible {
    let set = |name: &'static str, help: &'static str, value: Option<u64>| {
        describe_gauge!(name, help);
        gauge!(name).set(value.map_or(f64::NAN, |value| value as f64));
    };
    let now = clock::now().try_into().ok();
    set("process_start_time_seconds", "Unix time at which the process started", now);
    describe_gauge!("process_build_info", "1, with the version, commit and formats as labels");
    gauge!("process_build_info", &crate::version::labels()).set(1);
    loop {
        let resident = || platform::resident_memory(std::process::id());
        let measure =
            move || (resident(), platform::memory_limit(), platform::open_files().unzip());
        // Reading `/proc` blocks, and the node's heartbeats share this thread.
        let (resident, memory, (open, max)) = spawn_blocking(measure).await.unwrap_or_default();
        set("process_resident_memory_bytes", "Resident memory", Some(resident));
        set(
            "process_max_memory_bytes",
            "The nearest memory limit",
            memory.as_ref().map(|it| it.limit),
        );
        // The facade's counters are integers, which would hide all but whole seconds.
        const CPU: &str = "process_cpu_seconds_total";
        describe_gauge!(CPU, "CPU time of all threads, in user and system mode");
        gauge!(CPU).set(platform::cpu_time().as_secs_f64());
        set("process_open_fds", "Open files and sockets", open);
        set("process_max_fds", "The limit on open files and sockets", max);
        // Report an empty list too: it clears the condition once the shortage is over.
        if let Some(node) = &*node.borrow() {
            node.report("process", memory.as_ref().and_then(shortage).into_iter().collect());
        }
        sleep(INTERVAL).await;
    }
}

/// A node that installs a snapshot holds two copies of its state, so half of the limit is the most
/// that is safe.
fn shortage(&MemoryLimit { name, used, limit }: &MemoryLimit) -> Option<Condition> {
    (used > limit / 2).then(|| {
        let used = HumanBytes(used);
        let limit = HumanBytes(limit);
        let problem = format!(
            "the process uses {used} of {limit}, {name}; installing a snapshot can take twice as much"
        );
        MEMORY_LOW.condition(problem)
    })
}

/// Warns if the process would run out of memory before the etcd store reaches its quota.
pub(super) fn check_etcd_quota(config: &skiff_etcd::Config) {
    let quota = config.quota;
    let option = config.option_names.quota;
    if let Some(MemoryLimit { name, limit, .. }) =
        platform::memory_limit().filter(|it| it.limit < quota)
    {
        let quota = HumanBytes(quota);
        let limit = HumanBytes(limit);
        tracing::warn!(
            target: crate::logging::TARGET,
            "the etcd quota of {quota} exceeds {limit}, {name}; the store is held in memory, so \
             lower {option} or raise the limit"
        );
    }
}

/// Has a loop of its own, because a network file system can hang.
#[expect(clippy::cast_precision_loss, reason = "metrics are floating point")]
pub(super) async fn monitor_backups<M: Snapshots>(
    dir: Option<&Path>,
    node: CurrentNode<M>,
) -> Infallible {
    const NAME: &str = "skiff_backup_timestamp_seconds";
    let Some(dir) = dir else { return pending().await };
    describe_gauge!(NAME, "Unix time of the newest backup in --backup-dir, or 0 if there is none");
    // Poll quickly until the node knows its instance, which selects the backups that count.
    let mut interval = INTERVAL;
    let mut has_warned = false;
    loop {
        let instance = node.borrow().as_ref().and_then(Node::instance);
        if let Some(instance) = instance {
            let archive = Archive(dir.to_owned());
            let newest = spawn_blocking(move || archive.newest(instance)).await.unwrap_or(Ok(None));
            if let (Err(error), false) = (&newest, has_warned) {
                tracing::warn!(?dir, %error, "cannot read --backup-dir");
            }
            interval = BACKUP_INTERVAL;
            has_warned = newest.is_err();
            gauge!(NAME).set(newest.ok().flatten().unwrap_or(0) as f64);
        }
        sleep(interval).await;
    }
}
