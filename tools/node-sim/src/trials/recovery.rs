//! The trial of a member whose volume has space again ("A host's volume" in `docs/limits.md`).
//!
//! The leader's quorum needs that member. The leader must accept commands as soon as the member
//! reports space, and not only after the member's next periodic message.

use std::time::Duration;

use fastrand::Rng;
use tokio::time::{sleep, timeout};

use super::site::{PROMPTLY, Site};
use crate::{
    operator::{hold, release},
    workload::Caller,
    world::lock,
};

/// A host measures its free space once a second.
const NOTICE_DELAY: Duration = Duration::from_secs(2);
/// A journal that is short of space refuses a write of this size.
const LARGE_WRITE: usize = 60_000;
/// Enough for a message on the slowest network of a plan.
const MESSAGE_DELAY: Duration = Duration::from_millis(100);

pub(super) async fn needed_member(site: Site, rng: &mut Rng) {
    let [full, other] = site.followers()[..] else { unreachable!("the plan has three voters") };
    lock(&full.server.state).has_had_shortage = true;
    for _ in 0..3 {
        full.server.machine.fill(0);
        sleep(NOTICE_DELAY).await;
    }
    site.promptly("write without one member", || site.try_write(LARGE_WRITE)).await;
    hold(other.server).await;
    // This varies the order of the member's next measurement and its next attempt to write.
    sleep(NOTICE_DELAY + Duration::from_millis(rng.u64(..2_000))).await;

    full.server.machine.unfill();
    let has_space = timeout(PROMPTLY, wait_for_space(full)).await.is_ok();
    require!(has_space, Liveness, "{} does not notice its free space", full.server.name);
    sleep(MESSAGE_DELAY).await;
    let Site { world, group, .. } = site;
    let mut caller = Caller { world, group, rng: rng.fork() };
    let op = caller.put();
    let limit = world.plan.settings.command_timeout();
    let command = on_node!(site.leader(), node => {
        Ok(caller.command(op, limit, node.command(op.command())).await.error)
    });
    if let Ok(Some(error)) = command.await {
        require!(error.code() != "ENOSPC", Liveness, "all members have space, but: {error}");
    }
    release(other.server);
}

async fn wait_for_space(site: Site) {
    loop {
        let is_full = on_node!(site, node => {
            Ok(node.status().await.conditions.iter().any(|it| it.code == "disk-full"))
        });
        if is_full.await == Ok(false) {
            return;
        }
        sleep(Duration::from_millis(20)).await;
    }
}
