//! The trial of "A hung disk" in `docs/groups.md`.
//!
//! Only the first group writes. The others sleep, so they depend on their host to notice the disk.

use std::time::Duration;

use skiff_sim_kernel::now;
use tokio::time::sleep;

use super::site::{FALL_ASLEEP, Site};

const HANG: Duration = Duration::from_secs(60);
/// The documented 4 s, and time for a transfer of the leadership.
const REACTS_WITHIN: Duration = Duration::from_secs(10);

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
    for replica in &replicas {
        replica.write(1).await;
    }
    sleep(end.saturating_sub(now())).await;
}
