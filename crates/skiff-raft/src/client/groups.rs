//! Clients of the groups on a set of hosts.
//!
//! `Client::group` returns a *handle*. All handles of a group share one cached [`Cluster`], which
//! keeps to the instance that it meets first. But a group's number can be used again: the group may
//! be deleted and created again, recovered or imported, and each of those makes a new instance.
//!
//! The cache then *retires* the old `Cluster`, and makes another. The old handles keep the retired
//! one, so their requests fail instead of reaching data that their owner does not expect. The cache
//! does that by itself only if every address shows that the old instance does not run there. An
//! unreachable host may still run it, so in that case the program must call `forget_group`.
//!
//! `Client::group` cannot wait for the hosts' answers. A handle that is made while the instance is
//! not connected therefore chooses its `Cluster` at its first request.
//!
//! That request waits for the hosts to answer, so `EGROUP` can take a second longer. `forget_group`
//! retires the `Cluster` even if the instance has not changed.
//!
//! Unlike other requests, `Client::status` does not wait for a group that a host only stores: it
//! fails with `EGROUP`, and says that the replica is stored.

use std::{
    collections::HashMap,
    marker::PhantomData,
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};

use skiff_replica::{ReadError, transport::Ask};
use tokio::time::{Instant, sleep_until};

use super::{
    Client,
    cluster::{Cluster, RETRY_DELAY},
    discovery::Discovery,
    link::Presence,
};
use crate::{host::mux::Mux, session_pool::Pool, status::HostStatus, threads::lock};

/// Beyond this many groups, a client forgets those that are not in use.
const CACHED_MAX: usize = 1 << 16;

/// The longest that a new handle waits for the hosts to show which instance they run. It exceeds
/// the delay after which a closed channel reopens.
const CHOICE_TIMEOUT: Duration = Duration::from_secs(1);

/// Shuts the transport down when the last client that shares it is dropped.
pub(super) struct Groups {
    /// The connections to the hosts themselves.
    pub(super) root: Arc<Cluster>,
    mux: Arc<Mux>,
    discovery: Arc<Discovery>,
    cached: Mutex<HashMap<u64, Cached>>,
}

/// What the handles of a group share.
#[derive(Clone)]
struct Cached {
    cluster: Arc<Cluster>,
    sessions: Option<Arc<Pool>>,
}

/// The `Cluster` of a handle that chooses it at its first request. The handle's clones share it.
pub(super) struct Choice {
    group: u64,
    pub(super) cluster: OnceLock<Arc<Cluster>>,
}

impl Groups {
    pub(super) fn new(root: Arc<Cluster>) -> Arc<Self> {
        let mux = Mux::new(Arc::clone(&root.transport));
        let discovery = Discovery::new(Arc::clone(&mux), root.name.clone(), root.addresses.clone());
        Arc::new(Self { root, mux, discovery, cached: Mutex::default() })
    }

    /// The group's entry. With a timeout, the entry has sessions that expire after that time.
    fn get(&self, group: u64, session_timeout: Option<Duration>) -> Cached {
        let mut cached = lock(&self.cached);
        // Clean up only when the map would have to grow, so that the scan is rare.
        if cached.len() > CACHED_MAX && cached.len() == cached.capacity() {
            cached.retain(|_, entry| Arc::strong_count(&entry.cluster) > 1);
        }
        let entry = cached.entry(group).or_insert_with(|| {
            let transport = Arc::new(self.mux.group(group, true));
            let cluster = self.root.sibling(group, transport, Arc::clone(&self.discovery));
            Cached { cluster: Arc::new(cluster), sessions: None }
        });
        let sessions = session_timeout.map(|timeout| {
            entry.sessions.take_if(|pool| pool.timeout != timeout);
            Arc::clone(entry.sessions.get_or_insert_with(|| Pool::new(timeout)))
        });
        Cached { cluster: Arc::clone(&entry.cluster), sessions }
    }

    /// Retires `old`, and returns the group's next `Cluster`.
    fn replace(&self, group: u64, old: &Arc<Cluster>) -> Arc<Cluster> {
        let mut cached = lock(&self.cached);
        // Another handle may have replaced it already.
        if cached.get(&group).is_some_and(|entry| Arc::ptr_eq(&entry.cluster, old)) {
            cached.remove(&group);
        }
        drop(cached);
        old.retire();
        self.get(group, None).cluster
    }
}

impl<M> Client<M> {
    /// A client of one group on the [hosts](crate::Host) at this client's addresses, with its
    /// settings. All groups share one connection to each host. Each group's leader and sessions are
    /// remembered, so this can be called for every request.
    ///
    /// A request waits until its timeout for a group that a host stores but has not started. If no
    /// known host has the group, the request fails early, with the code `EGROUP`. From its first
    /// command or query on, the client learns of the hosts that share a group with a known one.
    ///
    /// The returned handle keeps to one instance of the group. After the group is created again,
    /// recovered or imported, its requests fail with the code `EOTHERINSTANCE`. A new handle reaches
    /// the new instance once every address shows that it does not run the old one, or after
    /// [`forget_group`](Self::forget_group).
    ///
    /// # Limits
    ///
    /// - A request also waits for its timeout while a known host is unreachable and no other host
    ///   runs the group. [`connection_errors`](Self::connection_errors) on the handle gives the
    ///   cause. A removed replica does not count as stored.
    /// - The client learns of a new host only if that host and a known one run together for several
    ///   seconds, while the client can reach both. The client must reach the new host at its
    ///   advertised address.
    /// - While a given host stores a group but does not run it, the first use of that group waits
    ///   for that host, unless another given host runs the group. Start or delete that replica.
    /// - The client cannot tell which instance a stopped replica has. If every old replica at its
    ///   addresses is stopped while another instance runs, new handles use that other instance.
    /// - A request that names no group on a host, or a group on a standalone node, fails with
    ///   `EGROUP`.
    #[must_use]
    pub fn group(&self, group: u64) -> Self {
        let session_timeout = self.sessions.as_ref().map(|pool| pool.timeout);
        let Cached { cluster, sessions } = self.groups.get(group, session_timeout);
        let mut choice = None;
        if cluster.has_lost_its_instance() {
            choice = Some(Arc::new(Choice { group, cluster: OnceLock::new() }));
        }
        Self { cluster, choice, sessions, groups: Arc::clone(&self.groups), ..*self }
    }

    /// Forgets which instance of a group this client and its clones have met, so that new
    /// [handles](Self::group) accept the one that runs now. Call it after the group was created
    /// again, recovered or imported, if a given or learned host is unreachable.
    ///
    /// The group's handles taken before the call fail with the code `EOTHERINSTANCE` from now on,
    /// even if they have made no request. Their sessions are left to expire. Other groups are not
    /// affected.
    pub fn forget_group(&self, group: u64) {
        let forgotten = lock(&self.groups.cached).remove(&group);
        if let Some(forgotten) = forgotten {
            forgotten.cluster.retire();
        }
    }

    /// The status of the host at `address`. The client must not be one of a [group](Self::group).
    ///
    /// A replica is listed from the [request for its start](Self::start_replica) on, at first as
    /// not running.
    ///
    /// # Errors
    ///
    /// If the address does not respond in time, or belongs to a standalone node.
    pub async fn host_status(&self, address: &str) -> Result<HostStatus, ReadError> {
        self.ask_json(address, &Ask::HostStatus).await
    }

    /// A client for admin requests to the hosts, even if this one is a group's handle.
    pub(super) fn of_hosts(&self) -> Client<()> {
        Client {
            cluster: Arc::clone(&self.groups.root),
            choice: None,
            groups: Arc::clone(&self.groups),
            timeout: self.timeout,
            change_timeout: self.change_timeout,
            sessions: None,
            machine: PhantomData,
        }
    }

    /// The `Cluster` for a request with this deadline. All requests of a handle get the same one.
    pub(super) async fn target(&self, deadline: Instant) -> &Cluster {
        let Some(choice) = &self.choice else { return &self.cluster };
        if let Some(chosen) = choice.cluster.get() {
            return chosen;
        }
        let chosen = if is_replaced(&self.cluster, deadline).await {
            self.groups.replace(choice.group, &self.cluster)
        } else {
            Arc::clone(&self.cluster)
        };
        choice.cluster.get_or_init(|| chosen)
    }
}

/// Whether another instance has taken the place of this one. Waits for the hosts to show that, and
/// leaves at least half of the time until `deadline` to the request.
async fn is_replaced(cluster: &Cluster, deadline: Instant) -> bool {
    let began = Instant::now();
    let available = deadline.saturating_duration_since(began) / 2;
    loop {
        if cluster.is_retired() {
            return true;
        }
        let found = cluster.presence();
        if found.contains(&Presence::SameInstance) {
            return false;
        }
        // Without another instance, the group may merely be stopped.
        if found.contains(&Presence::OtherInstance) && !found.contains(&Presence::Unreachable) {
            return true;
        }
        // A replica without an instance is about to get one, which may take longer.
        let is_forming =
            found.contains(&Presence::NoInstanceYet) && !found.contains(&Presence::OtherInstance);
        let end = began + if is_forming { available } else { available.min(CHOICE_TIMEOUT) };
        let now = Instant::now();
        if now >= end {
            return false;
        }
        sleep_until(end.min(now + RETRY_DELAY)).await;
    }
}
