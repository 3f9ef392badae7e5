//! The trial of "Replacing members" in `docs/feed.md`.
//!
//! The only voter has the only copy of a held feed, and is deleted as soon as it is replaced. The
//! new voter must deliver that feed. In half of the runs, the new node is disconnected during its
//! copy for longer than it waits for a connected member.

use std::time::Duration;

use fastrand::Rng;
use tokio::time::sleep;

use super::Site;
use crate::{
    faults::inject,
    operator::Operator,
    plan::{Fault, Partition, Procedure},
};

/// The copy fails after this many times `max_election_timeout` without an answer.
const COPY_TIMEOUT_FACTOR: u32 = 40;

pub(super) async fn sole_voter(site: Site, rng: &mut Rng) {
    let Site { world, group, server } = site;
    let held = site.hold_feed().await;
    // The copy must take longer than the snapshot and the promotion.
    for _ in 0..16 {
        site.put("overwritten", 100_000).await;
    }
    site.put("overwritten", 4).await;
    site.write(12).await;
    let end = site.cursor().await;
    site.snapshot().await;

    let spare = world.servers.iter().find(|it| it.index != server.index);
    let new = Site { server: spare.expect("the plan has a spare server"), ..site };
    let is_interrupted = rng.bool();
    let mut replacement =
        Box::pin(Operator { world, group, rng: rng.fork() }.follow(Procedure::Move));
    let timeout = tokio::select! {
        biased;
        () = &mut replacement => None,
        timeout = wait_for_copy(new), if is_interrupted => Some(timeout),
    };
    if let Some(timeout) = timeout {
        let duration = timeout * (COPY_TIMEOUT_FACTOR + 10);
        let ms = u64::try_from(duration.as_millis()).expect("the timeout is short");
        let fault = Fault::Partition { shape: Partition::FromServers, ms };
        tokio::join!(replacement, inject(world, new.server, group.id, fault, rng.fork()));
    }

    new.wait_until_serving().await;
    let delivered = new.read_feed(held, end).await;
    require!(delivered.is_ok(), Holds, "the new voter lacks the held feed: {delivered:?}");
    new.release_feed().await;
}

/// Waits until the node copies a held feed. Returns its `max_election_timeout`.
async fn wait_for_copy(site: Site) -> Duration {
    loop {
        let timeout = on_node!(site, node => {
            let status = node.status().await;
            let is_copying = status.conditions.iter().any(|it| it.code == "feed-hold-copying");
            Ok(is_copying.then_some(node.options().max_election_timeout))
        });
        if let Ok(Some(timeout)) = timeout.await {
            return timeout;
        }
        sleep(Duration::from_millis(2)).await;
    }
}
