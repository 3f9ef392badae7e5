//! The trial of "Replacing members" in `docs/feed.md`.
//!
//! The only voter has the only copy of a held feed, and is deleted as soon as it is replaced. The
//! new voter must deliver that feed. In half of the runs, the new node is disconnected during its
//! copy for longer than it waits for a connected member. In the others, the new voter is replaced
//! in turn, while it cannot read its own copy for that long.

use std::{fs, time::Duration};

use fastrand::Rng;
use tokio::time::sleep;

use super::{
    files::{MOVED, name_after, rename},
    site::{PROMPTLY, Site},
};
use crate::{
    faults::inject,
    operator::{Operator, files_below, hold, release},
    plan::{Fault, Partition, Procedure},
};

/// The copy fails after this many times `max_election_timeout` without an answer.
const COPY_TIMEOUT_FACTOR: u32 = 40;

pub(super) async fn sole_voter(site: Site, rng: &mut Rng) {
    let Site { world, group, .. } = site;
    let held = site.hold_feed().await;
    // The copy must take longer than the snapshot and the promotion.
    for _ in 0..16 {
        site.put("overwritten", 100_000).await;
    }
    site.put("overwritten", 4).await;
    site.write(12).await;
    let end = site.cursor().await;
    site.snapshot().await;

    let mut new = site.spare();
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
    if !is_interrupted {
        new = replace_unreadable_source(new, rng).await;
    }
    let delivered = new.read_feed(held, end).await;
    require!(delivered.is_ok(), Holds, "the new voter lacks the held feed: {delivered:?}");
    new.release_feed().await;
}

/// The successor must keep waiting for its copy. Returns the group's sole voter.
async fn replace_unreadable_source(source: Site, rng: &mut Rng) -> Site {
    let Site { world, group, server } = source;
    let directory = source.directory().await;
    let mut files = server.machine.operate(|| files_below(&directory));
    files.retain(|file| name_after("held-", file).is_some());
    // A node that has received the whole log has no copy.
    let Some(file) = files.first() else { return source };

    // A node verifies its copy when it starts. A directory has the file's name, but cannot be read.
    hold(server).await;
    server.machine.operate(|| {
        rename(file, MOVED);
        fs::create_dir(file).expect("the path is free");
    });
    release(server);

    let new = source.spare();
    let replacement = Operator { world, group, rng: rng.fork() }.follow(Procedure::Move);
    let repair = async {
        let copying = tokio::time::timeout(3 * PROMPTLY, wait_for_copy(new)).await;
        let Ok(timeout) = copying else { fail!(Holds, "a new node does not copy the held feed") };
        sleep(timeout * (COPY_TIMEOUT_FACTOR + 10)).await;
        let is_waiting = matches!(copy_timeout(new).await, Ok(Some(_)));
        require!(is_waiting, Holds, "a node has stopped waiting for a member that has its copy");
        server.machine.operate(|| {
            fs::remove_dir(file).expect("the directory is empty");
            rename(MOVED, file);
        });
    };
    tokio::join!(Box::pin(replacement), repair);
    new.wait_until_serving().await;
    new
}

/// The node's `max_election_timeout`, if the node copies a held feed.
async fn copy_timeout(site: Site) -> Result<Option<Duration>, String> {
    on_node!(site, node => {
        let status = node.status().await;
        let is_copying = status.conditions.iter().any(|it| it.code == "feed-hold-copying");
        Ok(is_copying.then_some(node.options().max_election_timeout))
    })
    .await
}

/// Waits until the node copies a held feed. Returns its `max_election_timeout`.
async fn wait_for_copy(site: Site) -> Duration {
    loop {
        if let Ok(Some(timeout)) = copy_timeout(site).await {
            return timeout;
        }
        sleep(Duration::from_millis(2)).await;
    }
}
