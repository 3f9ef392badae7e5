//! The trial of "Busy groups" in `docs/groups.md`.
//!
//! A host has so many busy groups that they postpone their routine checks. A watch must still show
//! its group's progress, and each group must still notice that its directory is gone.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use skiff::{Node, Status};
use skiff_kv::Command;
use tokio::{task::JoinSet, time::sleep};

use super::{
    files::{MOVED, rename},
    site::{SPARE_GROUP, Site, text},
};
use crate::{engine::Ledger, operator::on_server, server::ServerProgram};

const GROUPS: usize = 150;
/// The pause between the checks of one among that many groups.
const PAUSE: Duration = Duration::from_secs(3);
/// Shorter than a heartbeat interval, so that no group falls asleep.
const WRITE_INTERVAL: Duration = Duration::from_millis(250);
/// A status is sampled for three pauses, which is 9 s.
const SAMPLES: usize = 36;
/// Between the four updates of a group that pauses and the nine of one that does not.
const UPDATES_THRESHOLD: usize = 6;

struct BusyGroup {
    number: u64,
    node: Node<Ledger>,
}

pub(super) async fn routine_checks(site: Site) {
    let result = on_server(site.server, run).await;
    require!(result.is_ok(), Liveness, "cannot use many busy groups: {result:?}");
}

async fn run(program: Arc<ServerProgram>) -> Result<(), String> {
    let mut groups = Vec::new();
    for _ in 0..GROUPS {
        groups.push(start(&program).await?);
    }
    let mut writers = JoinSet::new();
    for group in &groups {
        writers.spawn(keep_writing(group.node.clone()));
    }
    sleep(PAUSE).await;

    check_status(&groups[0].node, &groups[1].node).await;
    check_directories(&program, &groups).await;

    writers.shutdown().await;
    for group in groups {
        group.node.stop().await.map_err(text)?;
    }
    Ok(())
}

async fn start(program: &ServerProgram) -> Result<BusyGroup, String> {
    let host = program.host.as_ref().expect("the plan has hosts");
    let number = SPARE_GROUP + u64::from(program.world.unique());
    let builder = host.group(number).state_machine(Ledger::default());
    let node = builder.bootstrap().start().await.map_err(text)?;
    node.ready().await.map_err(text)?;
    Ok(BusyGroup { number, node })
}

async fn keep_writing(node: Node<Ledger>) {
    loop {
        let write = node.command(Command::put("busy", "value"));
        // A group refuses writes while its directory is gone.
        let _may_fail = tokio::join!(write, sleep(WRITE_INTERVAL));
    }
}

async fn check_status(watched: &Node<Ledger>, unwatched: &Node<Ledger>) {
    let _watch = watched.watch();
    let (frequent, rare) = tokio::join!(count_updates(watched), count_updates(unwatched));
    require!(frequent > UPDATES_THRESHOLD, Liveness, "a watch had only {frequent} updates");
    require!(rare <= UPDATES_THRESHOLD, Liveness, "a steady group published {rare} statuses");
}

async fn count_updates(node: &Node<Ledger>) -> usize {
    let mut times = BTreeSet::new();
    for _ in 0..SAMPLES {
        times.insert(published(node).await.uptime_ms);
        sleep(WRITE_INTERVAL).await;
    }
    times.len()
}

async fn check_directories(program: &ServerProgram, groups: &[BusyGroup]) {
    // These groups are too far apart for the host's sweep to reach all of them in time.
    let chosen = || groups.iter().step_by(GROUPS / 3);
    for BusyGroup { number, .. } in chosen() {
        rename(program.directory(*number), format!("{MOVED}-{number}"));
    }
    sleep(PAUSE + Duration::from_secs(2)).await;
    for BusyGroup { number, node } in chosen() {
        let has_noticed = published(node).await.unready.is_some();
        require!(has_noticed, Liveness, "group {number} has not missed its directory");
        rename(format!("{MOVED}-{number}"), program.directory(*number));
    }
    sleep(PAUSE).await;
}

/// The last published status. `Node::status` would make the group publish a new one.
async fn published(node: &Node<Ledger>) -> Status {
    node.watch().next().await.expect("a watch yields the current status")
}
