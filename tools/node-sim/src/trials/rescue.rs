//! The trials of "Corruption found while running" in `docs/storage-faults.md`.
//!
//! Each destroys stored data on all members, waits as long as the nodes may take to save their
//! state, and cuts the power. The ending then requires every acknowledged write.

use std::time::Duration;

use fastrand::Rng;
use tokio::{io::duplex, time::sleep};

use super::{
    files::{LogByte, newest_snapshot},
    site::{FALL_ASLEEP, Site, text},
};
use crate::{
    faults::inject,
    operator::Operator,
    plan::{Engine, Fault, Procedure},
    world::lock,
};

/// More than most plans' `snapshot_after` and `log_keep`, so that the log is compacted.
const WRITES: usize = 25;
const MARKER: &str = "corrupt-entry-marker";

/// A host checks ten sleeping groups a second, and pauses for 5 s. The rest is for the snapshot.
async fn wait_for_rescue(site: Site) {
    sleep(Duration::from_secs(12 + site.world.plan.groups / 10)).await;
}

async fn inject_everywhere(site: Site, fault: Fault, rng: &mut Rng) {
    for member in site.members() {
        inject(site.world, member.server, site.group.id, fault, rng.fork()).await;
    }
}

fn cut_power(site: Site) {
    note!("all members lose power");
    for member in site.members() {
        member.server.machine.cut_power();
    }
}

/// Deletes the snapshots, or displaces the redb file, of a group that is idle.
pub(super) async fn lost_files(site: Site, rng: &mut Rng) {
    let mut fault = Fault::DeleteSnapshots;
    if site.world.plan.engine == Engine::Redb && rng.u32(..4) > 0 {
        fault = Fault::DisplaceEngineFile { is_replaced: rng.bool() };
    }
    site.release_outbox().await;
    site.write(WRITES).await;
    if fault == Fault::DeleteSnapshots {
        for member in site.members() {
            member.snapshot().await;
        }
    }
    let written = site.cursor().await.index().0;
    sleep(FALL_ASLEEP).await;
    inject_everywhere(site, fault, rng).await;
    wait_for_rescue(site).await;
    // The power cut alone would not show a missing snapshot while the log can rebuild the state.
    for member in site.members() {
        let directory = member.directory().await;
        let saved = member.server.machine.operate(|| newest_snapshot(&directory));
        let name = &member.server.name;
        require!(saved >= Some(written), Liveness, "{name} saved {saved:?} of {written} entries");
    }
    // The copy has the state so far, and lacks only later writes.
    if fault == (Fault::DisplaceEngineFile { is_replaced: true }) {
        site.write(WRITES).await;
        wait_for_rescue(site).await;
    }
    cut_power(site);
}

/// A backup that reads an older snapshot must not delay the snapshot that saves the state.
pub(super) async fn stalled_backup(site: Site, rng: &mut Rng) {
    site.release_outbox().await;
    // A backup reads ahead, so it would be done with a small snapshot at once.
    for key in ["large-1", "large-2", "large-3", "large-4", "large-5"] {
        site.put(key, 500_000).await;
    }
    tokio::spawn(on_node!(site, node => {
        let (stalled, _never_read) = duplex(1);
        node.backup_to(stalled).await.map(drop).map_err(text)
    }));
    sleep(Duration::from_secs(2)).await;
    site.write(12).await;
    // A snapshot waits for the backup if the writes have caused one already.
    let _may_wait = tokio::time::timeout(Duration::from_secs(2), site.try_snapshot()).await;
    inject_everywhere(site, Fault::DeleteSnapshots, rng).await;
    wait_for_rescue(site).await;
    cut_power(site);
}

/// A node whose feed reads a corrupt entry must keep running, and compact past that entry.
pub(super) async fn corrupt_entry(site: Site) {
    let machine = site.server.machine;
    let held = site.hold_feed().await;
    site.put(MARKER, 100).await;
    site.write(3).await;
    let end = site.cursor().await;
    // After a restart from a snapshot, the entry is applied but in no cache.
    site.snapshot().await;
    site.restart().await;
    site.write(1).await;

    if let Some(byte) = machine.operate(|| LogByte::find(MARKER)) {
        machine.operate(|| byte.flip());
        let delivered = site.read_feed(held, end).await;
        note!("the feed over the corrupt entry: {delivered:?}");
        if delivered.is_ok() {
            // The node has not read this copy of the entry, and so has promised nothing.
            machine.operate(|| byte.flip());
        }
        wait_for_rescue(site).await;
        // Setting this earlier would excuse a node that stops.
        lock(&site.server.state).has_lost_files = true;
        cut_power(site);
    }
    site.release_feed().await;
}

/// A sole voter that cannot read an entry for its successor must keep running, and send a snapshot.
pub(super) async fn corrupt_source(site: Site, rng: &mut Rng) {
    let Site { world, group, server } = site;
    site.release_outbox().await;
    // The successor needs the entries after this snapshot.
    site.snapshot().await;
    site.put(MARKER, 100).await;
    // After a restart, the entry is applied but in no cache.
    site.restart().await;
    site.write(1).await;

    // A snapshot that was due anyway may have compacted the entry.
    if let Some(byte) = server.machine.operate(|| LogByte::find(MARKER)) {
        server.machine.operate(|| byte.flip());
    }
    // The leader must read the entry again before the snapshot that replaces it is durable.
    server.machine.slow_disk(Duration::from_secs(10), Duration::from_millis(400));
    Operator { world, group, rng: rng.fork() }.follow(Procedure::Move).await;
}
