//! The trials of "When items cannot be saved" in `docs/limits.md`.
//!
//! A redb node cannot save its feed's history, for lack of descriptors. Its checkpoints must wait
//! if the node keeps a hold, and must proceed otherwise.

use std::{fs, time::Duration};

use fastrand::Rng;
use futures_util::future::join_all;
use skiff::Cursor;
use skiff_redb::RedbKv;
use tokio::time::sleep;

use super::site::{Site, text};
use crate::{
    engine::{KvMachine, REDB_FILE},
    workload::backup::temporary_path,
};

/// Enough for a snapshot in progress to end, and for the checkpoint of an idle node.
const SETTLE: Duration = Duration::from_secs(3);
/// More than the plans' `checkpoint_after_entries`, where that is set.
const WRITES: usize = 12;

/// The node must deliver its held feed after a power cut during the shortage.
pub(super) async fn held(site: Site, rng: &mut Rng) {
    site.release_outbox().await;
    let is_hold_new = site.members().len() >= 3 && rng.bool();
    let site = if is_hold_new { site.any_follower(rng) } else { site };
    let held = if is_hold_new { hold_during_shortage(site).await } else { hold_first(site).await };
    sleep(SETTLE).await;
    site.server.machine.cut_power();
    site.return_descriptors();

    site.write(1).await;
    let end = site.cursor().await;
    let delivered = site.read_feed(held, end).await;
    require!(
        delivered.is_ok(),
        Holds,
        "a shortage has cost a held feed its history: {delivered:?}"
    );
    site.release_feed().await;
}

async fn hold_first(site: Site) -> Cursor {
    let held = site.hold_feed().await;
    begin_shortage(site).await;
    write_in_sessions(site).await;
    held
}

/// The follower receives the hold and the later commands at once. It may therefore request a
/// checkpoint of them before it knows of the hold.
async fn hold_during_shortage(follower: Site) -> Cursor {
    begin_shortage(follower).await;
    let leader = follower.leader();
    leader.server.machine.block(follower.server.machine);
    let held = leader.hold_feed().await;
    write_in_sessions(leader).await;
    leader.server.machine.unblock(follower.server.machine);
    held
}

async fn begin_shortage(site: Site) {
    // The history is saved once, so that the next save appends to a file.
    write_in_sessions(site).await;
    sleep(SETTLE).await;
    // The members and the console could not connect later.
    site.write(1).await;
    site.exhaust_descriptors();
}

/// Only the history records whether a session's entry has executed a command.
async fn write_in_sessions(site: Site) {
    let write = |_| {
        let command = skiff_kv::Command::put("session", site.world.new_value(8).encode());
        on_node!(site.leader(), node => {
            let mut session = node.session().await.map_err(text)?;
            session.command(command).await.map_err(text)?;
            session.end().await.map_err(text)
        })
    };
    // A plan may allow only two sessions, and the shortage may cost the group its leader.
    let mut results = Vec::new();
    for _ in 0..2 {
        results.extend(join_all((0..2).map(write)).await);
    }
    note!("the commands in sessions: {results:?}");
}

/// A hold beyond its limit protects nothing, so it must not postpone a checkpoint.
pub(super) async fn exceeded(site: Site) {
    const KEY: &str = "checkpointed";

    site.hold_feed().await;
    site.promptly("exceed the hold", || site.try_write(20_000)).await;
    begin_shortage(site).await;
    let leader = site.leader();
    // A compaction may have shortened the log to below the limit, so that the hold counts again.
    for _ in 0..WRITES {
        leader.put(KEY, 10_000).await;
    }
    sleep(SETTLE).await;

    // A copy of the file has the state of the last checkpoint.
    let file = site.directory().await.join(REDB_FILE);
    site.return_descriptors();
    let content = site.server.machine.operate(|| fs::read(file)).expect("the file exists");
    let copy = temporary_path(site.world);
    fs::write(&copy, content).expect("no fault applies");
    let state = RedbKv::open_with_cache(copy, 256 << 10).expect("the file is intact");
    let is_saved = state.value(KEY.into()).is_some();
    require!(is_saved, Liveness, "a hold beyond its limit has postponed a checkpoint");
    site.release_feed().await;
}
