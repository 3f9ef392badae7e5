//! The trials in which another program fills a volume.
//!
//! The promises are those of "Full volume" in `docs/storage-faults.md`, and of "A host's volume"
//! and "Holds on a full volume" in `docs/limits.md`. The program takes the free space
//! again between the steps, but not during a start, where the manual promises nothing.

use std::time::Duration;

use fastrand::Rng;
use tokio::time::sleep;

use super::Site;
use crate::{
    operator::{hold, release},
    plan::{Engine, Topology},
    world::lock,
};

/// A node measures its free space once a second.
const NOTICE_DELAY: Duration = Duration::from_secs(2);
/// More than the files of a journal's reserve, in case each start spends one.
const RESTARTS: usize = 8;
/// A journal that is short of space refuses a write of this size.
const LARGE_WRITE: usize = 60_000;
const SMALL_WRITE: usize = 100;

fn fill(sites: &[Site]) {
    for site in sites {
        lock(&site.server.state).has_had_shortage = true;
        site.server.machine.fill(0);
    }
}

/// Fills the volumes, and takes the space that the nodes free in response.
async fn keep_full(sites: &[Site]) {
    for _ in 0..3 {
        fill(sites);
        sleep(NOTICE_DELAY).await;
    }
    fill(sites);
}

/// No node may stop, and a small hold must keep its feed.
pub(super) async fn volume(site: Site, rng: &mut Rng) {
    let plan = &site.world.plan;
    let members = site.members();
    let is_host = plan.topology == Topology::Hosts;
    if is_host {
        site.create_spare_group("spare", false).await;
    }
    site.hold_feed().await;
    site.write(2).await;
    let held = site.cursor().await;
    site.write(12).await;
    let end = site.cursor().await;
    // Afterwards only the hold keeps these entries in the log.
    site.snapshot().await;

    // These writes arrive before the nodes have noticed, so the state machines run out of space.
    let length = if is_host && rng.bool() { SMALL_WRITE } else { LARGE_WRITE };
    // A journal refuses a large write that its group has accepted. The group's later entries wait.
    let is_blocked = is_host && length == LARGE_WRITE;
    fill(&members);
    for _ in 0..4 {
        let _may_be_refused = site.try_write(length).await;
    }
    keep_full(&members).await;
    // A state machine with files may wait for space, and its node serves nothing meanwhile.
    if plan.engine == Engine::Memory {
        if !is_blocked {
            site.promptly("advance a hold on a full volume", || site.try_store_hold(held)).await;
        }
        if rng.bool() {
            restart_repeatedly(site).await;
        }
        if is_host {
            fill(&members);
            site.promptly("delete on a full volume", || site.try_delete_spare_group()).await;
        }
    }

    for member in &members {
        member.server.machine.unfill();
    }
    site.write(1).await;
    site.wait_until_serving().await;
    let delivered = site.read_feed(held, end).await;
    require!(delivered.is_ok(), Holds, "a full volume has ended a small hold: {delivered:?}");
    site.release_feed().await;
}

async fn restart_repeatedly(site: Site) {
    for _ in 0..RESTARTS {
        fill(&[site]);
        site.restart().await;
        // The node takes its start space back in the background.
        sleep(NOTICE_DELAY).await;
    }
}

/// A follower whose volume has space again must count towards the quorum, without a restart.
pub(super) async fn member(site: Site) {
    let mut followers = site.members();
    followers.retain(|it| it.server.index != site.group.leader());
    let [full, other] = followers[..] else { return };
    keep_full(&[full]).await;
    for _ in 0..3 {
        site.promptly("write without one member", || site.try_write(LARGE_WRITE)).await;
    }
    keep_full(&[full]).await;
    full.server.machine.unfill();
    sleep(5 * NOTICE_DELAY).await;

    // The leader stays, because a new leader would ask the members for their space again.
    if other.server.index != site.group.leader() {
        hold(other.server).await;
        site.write(1).await;
        release(other.server);
    }
}
