//! An in-process network, without serialisation, tasks or threads. The sender delivers each
//! envelope directly to the receiver's inbox.

mod endpoint;
mod losses;
mod topology;

use std::{
    fmt,
    sync::{Arc, LazyLock, Mutex, PoisonError},
};

use skiff_core::Instant;

use self::{
    endpoint::Endpoint,
    topology::{Deferred, Incoming, Owner, Topology},
};
use crate::{
    envelope::Envelope,
    transport::{Accepted, Connection, Inbox, Local, NotSent, Transport, TransportError},
};

/// The default maximum number of envelopes queued at each end of a connection.
const LIMIT: usize = 16_384;

/// The process-wide network that `MemoryTransport::default` uses.
static DEFAULT: LazyLock<MemoryNetwork> = LazyLock::new(MemoryNetwork::new);

/// An in-process network. Any string is a valid address.
///
/// Tests can inject partitions with [`cut`](Self::cut) and message loss with [`lose`](Self::lose).
/// Both identify a node by its listen address.
#[derive(Clone)]
pub struct MemoryNetwork {
    topology: Arc<Mutex<Topology>>,
    limit: usize,
}

impl Default for MemoryNetwork {
    fn default() -> Self {
        Self::new()
    }
}

impl MemoryNetwork {
    /// Creates an empty network.
    #[must_use]
    pub fn new() -> Self {
        Self::with_limit(LIMIT)
    }

    /// Creates a network that queues at most `limit` envelopes at each end of a connection.
    #[must_use]
    pub fn with_limit(limit: usize) -> Self {
        Self { topology: Arc::default(), limit }
    }

    /// Creates a transport for one node on this network.
    #[must_use]
    pub fn transport(&self) -> MemoryTransport {
        let owner = self.change(Topology::new_owner);
        MemoryTransport { network: self.clone(), owner }
    }

    /// Closes all connections between nodes `a` and `b`, and prevents new ones.
    #[doc(alias = "partition")]
    pub fn cut(&self, a: &str, b: &str) {
        self.deliver(self.change(|topology| topology.cut(a, b)));
    }

    /// Undoes [`cut`](Self::cut). Outgoing connections reconnect immediately.
    pub fn heal(&self, a: &str, b: &str) {
        self.deliver(self.change(|topology| topology.heal(a, b)));
    }

    /// Silently drops each envelope from `from` to `to` for which `rule` returns `true`. Replaces
    /// any earlier rule for that direction.
    pub fn lose(
        &self,
        from: &str,
        to: &str,
        rule: impl Fn(&Envelope) -> bool + Send + Sync + 'static,
    ) {
        self.change(|topology| topology.losses(from, to)).set(Some(Arc::new(rule)));
    }

    /// Undoes [`lose`](Self::lose).
    pub fn lose_nothing(&self, from: &str, to: &str) {
        self.change(|topology| topology.losses(from, to)).set(None);
    }

    fn change<T>(&self, change: impl FnOnce(&mut Topology) -> T) -> T {
        // Nothing panics with this lock held.
        change(&mut self.topology.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Runs the callbacks that a topology change deferred. Call with no lock held.
    fn deliver(&self, mut deferred: Deferred) {
        for Incoming { accepted, end } in deferred.accepted.drain(..) {
            accepted.accept(Arc::new(MemoryConnection { network: self.clone(), end }));
        }
        deferred.ends.iter().for_each(|end| end.deliver());
    }
}

impl fmt::Debug for MemoryNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryNetwork").field("limit", &self.limit).finish_non_exhaustive()
    }
}

/// One node's access to a [`MemoryNetwork`].
///
/// A connection comes up as soon as the peer listens. If the peer closes it, it reconnects at the
/// next [`tick`](Transport::tick). The listen address defaults to the node's name.
#[derive(Debug)]
pub struct MemoryTransport {
    network: MemoryNetwork,
    owner: Owner,
}

impl Default for MemoryTransport {
    /// Creates a transport on the process-wide default network.
    fn default() -> Self {
        DEFAULT.transport()
    }
}

impl Transport for MemoryTransport {
    fn open(&self, local: Local, accepted: Accepted) -> Result<Option<String>, TransportError> {
        let address = local.listen.unwrap_or(local.name);
        let deferred = self.network.change(|topology| {
            let free = topology.listen(self.owner, &address, accepted);
            free.then(|| topology.establish())
        });
        let Some(deferred) = deferred else {
            let reason = "another node in this process uses this address; give each node a unique \
                          name, or each cluster its own `MemoryNetwork`";
            return Err(TransportError::Listen { address, reason: reason.to_owned() });
        };
        self.network.deliver(deferred);
        Ok(Some(address))
    }

    fn connect(&self, address: &str) -> Result<Arc<dyn Connection>, TransportError> {
        let end = Arc::new(Endpoint::default());
        let deferred = self.network.change(|topology| {
            let is_open = topology.dial(self.owner, address, end.clone());
            is_open.then(|| topology.establish())
        });
        self.network.deliver(deferred.ok_or(TransportError::Closed("the transport is shut down"))?);
        Ok(Arc::new(MemoryConnection { network: self.network.clone(), end }))
    }

    fn shutdown(&self) {
        self.network.deliver(self.network.change(|topology| topology.remove(self.owner)));
    }

    fn is_in_process(&self) -> bool {
        true
    }

    fn tick(&self, _: Instant) {
        self.network.deliver(self.network.change(Topology::establish));
    }
}

impl Drop for MemoryTransport {
    fn drop(&mut self) {
        self.shutdown();
    }
}

/// A handle to one end of a connection. Closes it on drop.
struct MemoryConnection {
    network: MemoryNetwork,
    end: Arc<Endpoint>,
}

impl Connection for MemoryConnection {
    fn send(&self, envelope: Envelope) -> Result<(), NotSent> {
        self.end.send(envelope, self.network.limit)
    }

    fn listen(&self, to: Inbox) {
        self.end.listen(to);
    }

    fn close(&self) {
        self.network.deliver(self.network.change(|topology| topology.close(&self.end)));
    }
}

impl Drop for MemoryConnection {
    fn drop(&mut self) {
        self.close();
    }
}

impl fmt::Debug for MemoryConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MemoryConnection")
    }
}
