//! Clients of the groups on a set of hosts.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
};

use skiff_replica::{
    ReadError,
    transport::{Ask, Transport},
};

use super::{Client, cluster::Cluster, pool::Pool};
use crate::{mux::Mux, status::HostStatus, threads::lock};

/// Beyond this many groups, a client forgets those that are not in use.
const CACHED_MAX: usize = 1 << 16;

/// A group's channels and leader, and its sessions.
type Cached = (Arc<Cluster>, Option<Arc<Pool>>);

/// Shuts the transport down when the last client that shares it is dropped.
pub(super) struct Groups {
    mux: Arc<Mux>,
    cached: Mutex<HashMap<u64, Cached>>,
}

impl Groups {
    pub(super) fn new(transport: Arc<dyn Transport>) -> Arc<Self> {
        Arc::new(Self { mux: Mux::new(transport), cached: Mutex::default() })
    }
}

impl<M> Client<M> {
    /// A client of one group on the [hosts](crate::Host) at this client's addresses, with its
    /// settings. All groups share one connection to each host. Each group's leader and sessions are
    /// remembered, so this can be called for every request.
    ///
    /// If no address leads to a host that runs the group, requests fail with the code `EGROUP`.
    #[must_use]
    pub fn group(&self, group: u64) -> Self {
        let mut cached = lock(&self.groups.cached);
        if cached.len() > CACHED_MAX && cached.len() == cached.capacity() {
            cached.retain(|_, (cluster, _)| Arc::strong_count(cluster) > 1);
        }
        let (cluster, pool) = cached.entry(group).or_insert_with(|| {
            (Arc::new(self.cluster.sibling(Arc::new(self.groups.mux.group(group, true)))), None)
        });
        let sessions = self.sessions.as_ref().map(|own| {
            pool.take_if(|pool| pool.timeout != own.timeout);
            Arc::clone(pool.get_or_insert_with(|| Pool::new(own.timeout)))
        });
        Self { cluster: Arc::clone(cluster), sessions, groups: Arc::clone(&self.groups), ..*self }
    }

    /// The status of the host at `address`. The client must not be one of a [group](Self::group).
    ///
    /// # Errors
    ///
    /// If the address does not respond in time, or belongs to a standalone node.
    pub async fn host_status(&self, address: &str) -> Result<HostStatus, ReadError> {
        self.ask_json(address, &Ask::HostStatus).await
    }
}
