//! The trial of the last check that a node makes when it stops (`Node::stop`).
//!
//! A standalone node loses its log's segment, or a group loses its directory, too shortly before
//! the stop for any other check. The stop must then save the state in a snapshot, or fail.

use super::{
    files::{MOVED, newest_snapshot, rename, segments},
    site::Site,
};
use crate::{
    operator::{hold, release},
    plan::Topology,
    world::{Start, lock},
};

pub(super) async fn after_loss(site: Site) {
    let Site { group, server, .. } = site;
    let machine = server.machine;
    // A group may have no directory before its first snapshot.
    site.snapshot().await;
    site.write(1).await;
    let applied = site.cursor().await.index().0;
    let directory = site.directory().await;
    let lost = match site.world.plan.topology {
        Topology::Hosts => directory.clone(),
        // A later segment may be one that the log has only created ahead of time.
        Topology::Nodes => match &machine.operate(segments)[..] {
            [only] => only.clone(),
            _ => return,
        },
    };

    // The program must not start the node again before the files are back.
    group.set_start(server.index, None);
    lock(&server.state).is_held = true;
    lock(&server.state).has_lost_files = true;
    machine.operate(|| rename(&lost, MOVED));
    let stopped = on_node!(site, node => node.stop().await.map_err(super::site::text)).await;
    note!("the stop without {}: {stopped:?}", lost.display());
    let saved = machine.operate(|| newest_snapshot(&directory));
    require!(
        stopped.is_err() || saved >= Some(applied),
        NoStop,
        "a stop without {} succeeded, but saved only {saved:?} of {applied} entries",
        lost.display()
    );

    hold(server).await;
    machine.operate(|| rename(MOVED, &lost));
    group.set_start(server.index, Some(Start::Existing));
    release(server);
}
