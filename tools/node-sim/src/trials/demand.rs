//! The trial of a member that needs a snapshot on demand (`docs/large-state.md`).
//!
//! A follower loses its redb file, and has only a stub. Each other member has a stalled backup of
//! an old snapshot, and a newest snapshot that is too old for that follower. The backups must not
//! delay the snapshot that the follower needs.

use std::{fs, time::Duration};

use fastrand::Rng;
use tokio::{io::duplex, time::sleep};

use super::site::{Site, text};
use crate::{
    engine::REDB_FILE,
    operator::{hold, persist, release},
    world::lock,
};

pub(super) async fn behind_backups(site: Site, rng: &mut Rng) {
    site.release_outbox().await;
    // A backup reads ahead, so it would be done with a small snapshot at once.
    for key in ["large-1", "large-2", "large-3", "large-4", "large-5"] {
        site.put(key, 500_000).await;
    }
    let victim = site.any_follower(rng);
    // A full snapshot that the plan's steps have caused keeps the victim from storing stubs.
    compact_past(victim, site.cursor().await.index().0).await;

    let mut sources = site.members();
    sources.retain(|it| it.server.index != victim.server.index);
    let mut backups = Vec::new();
    for source in &sources {
        source.snapshot().await;
        backups.push(tokio::spawn(on_node!(source, node => {
            let (stalled, _never_read) = duplex(1);
            node.backup_to(stalled).await.map(drop).map_err(text)
        })));
    }
    sleep(Duration::from_secs(1)).await;
    site.write(1).await;
    for source in &sources {
        source.snapshot().await;
    }
    compact_past(victim, site.cursor().await.index().0).await;

    let file = victim.directory().await.join(REDB_FILE);
    hold(victim.server).await;
    lock(&victim.server.state).has_lost_files = true;
    victim.server.machine.operate(|| fs::remove_file(file)).expect("the file exists");
    release(victim.server);
    victim.wait_until_serving().await;

    // A restart ends the stalled backups, which would keep deleted files open.
    for source in sources {
        source.server.machine.cut_power();
    }
}

/// Writes until the member's log begins after `index`.
async fn compact_past(member: Site, index: u64) {
    let attempt = || async {
        member.write(5).await;
        let first = on_node!(member, node => Ok(node.status().await.first)).await?;
        if first > index + 1 { Ok(()) } else { Err(format!("its log begins at {first}")) }
    };
    persist(&format!("compact the log of {}", member.server.name), attempt).await;
}
