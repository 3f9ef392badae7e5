//! Waits for the end or the removal of a supervised replica.
//!
//! The watcher reads only the status that the driver publishes anyway. It runs on the driver's
//! thread, so a publication wakes no other thread.

use std::{future::pending, sync::Arc, time::Duration};

use skiff_replica::{
    Input,
    transport::{Connection, Inbox, Signal, Transport},
};
use tokio::{sync::watch::Receiver, time::sleep};

use crate::{
    driver::mailbox::Mailbox,
    host::mux::GroupTransport,
    status::{NodeStanding, Status},
};

/// How long a replica is without a leader before it contacts the configured hosts.
const SEARCH_AFTER: Duration = Duration::from_secs(5);

/// Returns once the replica is removed, or its driver has ended.
pub(super) async fn watch(mut status: Receiver<Status>, search: Search) {
    let search = search.run(status.clone());
    let removal = async { _ = status.wait_for(|it| it.standing() == NodeStanding::Removed).await };
    tokio::select! {
        biased;
        () = removal => {}
        () = async { search.await; pending().await } => {}
    }
}

/// Gives a replica further addresses if its own lead to no leader: the group may have moved while
/// this host was down.
pub(super) struct Search {
    pub(super) transport: GroupTransport,
    pub(super) mailbox: Mailbox,
    pub(super) hosts: Vec<String>,
}

impl Search {
    async fn run(self, mut status: Receiver<Status>) {
        // An empty replica with peers asks to join. Under open admission, it would become a further
        // voter instead of replacing one.
        let is_leaderless = |it: &Status| it.leader.is_none() && it.instance.is_some();
        while !self.hosts.is_empty() && status.wait_for(is_leaderless).await.is_ok() {
            let probe = async {
                sleep(SEARCH_AFTER).await;
                // Dropped, and so closed, once there is a leader.
                let _channels: Vec<_> = self.hosts.iter().filter_map(|at| self.probe(at)).collect();
                pending().await
            };
            tokio::select! {
                biased;
                found = status.wait_for(|it| it.leader.is_some()) => if found.is_err() { return },
                () = probe => {}
            }
        }
    }

    /// Opens a channel, which comes up once that host runs the group. Only then does the replica get
    /// the address, because it dials each address for the rest of its life.
    fn probe(&self, address: &str) -> Option<Arc<dyn Connection>> {
        let channel = self.transport.connect(address).ok()?;
        let mailbox = self.mailbox.clone();
        let address = address.to_owned();
        channel.listen(Inbox::new(move |signal| {
            if matches!(signal, Signal::Up) {
                mailbox.control(Input::Join { address: address.clone() });
            }
        }));
        Some(channel)
    }
}
