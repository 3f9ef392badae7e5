//! The trial of "A hung disk" in `docs/hosts.md`.
//!
//! Only the first group writes. The others sleep, so they depend on their host to notice the disk.
//! Reads hang too, but only after the host has noticed, as when the page cache is evicted.

use std::time::Duration;

use skiff_sim_kernel::now;
use tokio::time::{sleep, timeout};

use super::site::{FALL_ASLEEP, Site};

const HANG: Duration = Duration::from_secs(60);
/// The documented 4 s, and time for a transfer of the leadership.
const REACTS_WITHIN: Duration = Duration::from_secs(10);
/// On a sound disk, a host checks the files of all its groups in this time.
const CHECKS_FILES_WITHIN: Duration = Duration::from_secs(12);

/// All groups of the host must become unready, and the other hosts must take the writes.
pub(super) async fn disk(site: Site) {
    sleep(FALL_ASLEEP).await;
    let end = now() + HANG;
    site.server.machine.hang_disk(HANG);
    site.write(1).await;
    sleep(REACTS_WITHIN).await;

    let mut replicas = Vec::new();
    for group in site.world.groups.values() {
        if group.placement(site.server.index).is_some() {
            replicas.push(Site { group, ..site });
        }
    }
    // A write would wake a group, so all groups are examined first.
    for replica in &replicas {
        let is_serving = replica.is_serving().await;
        require!(!is_serving, Liveness, "group {} is ready on a hung disk", replica.group.id);
    }
    site.server.machine.hang_reads();
    sleep(CHECKS_FILES_WITHIN).await;
    for replica in &replicas {
        // The groups share their threads, so one read would keep many from answering.
        let status = on_node!(replica, node => Ok(node.status().await));
        let is_answered = timeout(Duration::from_secs(1), status).await.is_ok();
        require!(is_answered, NoHang, "group {} waits for a hung disk", replica.group.id);
    }
    for replica in &replicas {
        replica.write(1).await;
    }
    sleep(end.saturating_sub(now())).await;
}
