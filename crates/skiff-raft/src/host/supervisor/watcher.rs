//! Waits for the end or the removal of a supervised replica.
//!
//! The watcher reads only the status that the driver publishes anyway. It runs on the driver's
//! thread, so a publication wakes no other thread.

use std::time::Duration;

use skiff_replica::Input;
use tokio::{sync::watch::Receiver, time::timeout};

use crate::{
    driver::mailbox::Mailbox,
    status::{NodeStanding, Status},
};

/// How long a replica is without a leader before it contacts the configured hosts.
const SEARCH_AFTER: Duration = Duration::from_secs(5);

/// Returns once the replica is removed, or its driver has ended.
pub(super) async fn watch(mut status: Receiver<Status>, mailbox: Mailbox, hosts: Vec<String>) {
    let search = search_when_leaderless(status.clone(), mailbox, hosts);
    let removal = async { _ = status.wait_for(|it| it.standing() == NodeStanding::Removed).await };
    tokio::select! {
        biased;
        () = removal => {}
        () = async { search.await; std::future::pending().await } => {}
    }
}

/// Gives a replica further addresses if its own lead to no leader: the group may have moved while
/// this host was down. Doing so at every start would open a channel from each group to each host.
async fn search_when_leaderless(
    mut status: Receiver<Status>,
    mailbox: Mailbox,
    hosts: Vec<String>,
) {
    // An empty replica with peers asks to join. Under open admission, it would become a further
    // voter instead of replacing one.
    let is_leaderless = |it: &Status| it.leader.is_none() && it.instance.is_some();
    while !hosts.is_empty() && status.wait_for(is_leaderless).await.is_ok() {
        let found = status.wait_for(|it| it.leader.is_some());
        match timeout(SEARCH_AFTER, found).await {
            Ok(Ok(_)) => {}
            Ok(Err(_ended)) => return,
            Err(_elapsed) => {
                for address in hosts {
                    mailbox.control(Input::Join { address });
                }
                return;
            }
        }
    }
}
