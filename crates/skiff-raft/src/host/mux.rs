//! Shares one transport among the groups of a host, or of a client.
//!
//! # The problem
//!
//! A node expects connections of its own: it dials its peers, and learns from `Up` and `Down`
//! signals whether they are there. With thousands of groups, that would take thousands of sockets
//! and TLS handshakes between each pair of hosts.
//!
//! # The design
//!
//! The [`Mux`] dials one real connection to each address, the *trunk*. A group's connection is a
//! *channel* on a trunk. Each group gets a [`GroupTransport`], which is an ordinary [`Transport`],
//! so neither the driver nor the replica knows about channels.
//!
//! ```text
//!  host a (dials)                                       host b (accepts)
//!  group 7 -- channel 1 --+                          +-- channel 1 -- group 7
//!  group 9 -- channel 2 --+--- trunk: a connection --+-- channel 2    (absent)
//!                                                    +-- number 0  -- the host itself
//! ```
//!
//! On a trunk, an envelope's `group` field holds the number of its channel, not of its group. Number
//! 0 belongs to no channel, and leads to the host's [`HostHandler`].
//!
//! - `channels` has the protocol, as a state machine without I/O that queues effects.
//! - `trunk` feeds that state machine from the real connection, and runs its effects in order.
//!
//! # An example
//!
//! Group 9 of host `a` dials host `b` before its replica there has started:
//!
//! 1. `a` sends `Open(9)` on channel 2. `b` records the channel, and replies `Absent`, or
//!    `Stored` if it has the group's data.
//! 2. Group 9 starts on `b`, which sends `Opened`. The node on `a` gets `Up`, and sends its hello.
//! 3. That first envelope makes `b` pass the channel to its node, as an accepted connection.
//! 4. Group 9 stops on `b`, which sends `Close`. The node on `a` gets `Down`, and `a` opens the
//!    channel again under a new number. The other channels notice none of this.

mod channels;
mod probe;
#[cfg(test)]
mod tests;
mod trunk;

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, OnceLock, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use skiff_replica::transport::{
    Accepted, Connection, ConnectionError, Local, TlsStatus, Transport, TransportError,
};

use self::{
    channels::{Listener, Listeners},
    trunk::Trunk,
};
pub(crate) use self::{
    probe::HostProbe,
    trunk::{HostHandler, answer, refusal},
};
use crate::threads::lock;

/// The trunks of one transport. Dropping it shuts that transport down.
pub(crate) struct Mux {
    pub(crate) transport: Arc<dyn Transport>,
    /// The advertised address, once the transport listens.
    address: OnceLock<String>,
    /// The groups that accept channels.
    listeners: Arc<Listeners>,
    /// The dialled trunks by address. Their channels own them, so a trunk ends with its last one.
    dialled: Mutex<BTreeMap<String, Weak<Trunk>>>,
    /// The accepted trunks. They are owned here, because they may have no channel.
    accepted: Mutex<Vec<Arc<Trunk>>>,
}

impl Mux {
    pub(crate) fn new(transport: Arc<dyn Transport>) -> Arc<Self> {
        Arc::new(Self {
            transport,
            address: OnceLock::new(),
            listeners: Arc::default(),
            dialled: Mutex::default(),
            accepted: Mutex::default(),
        })
    }

    /// Starts listening. `handler` receives the envelopes that belong to no channel.
    pub(crate) fn listen(
        self: &Arc<Self>,
        local: Local,
        handler: HostHandler,
    ) -> Result<(), TransportError> {
        // The transport owns the callback, so a strong reference would form a cycle.
        let mux = Arc::downgrade(self);
        let accepted = Accepted::new(move |connection| {
            if let Some(mux) = mux.upgrade() {
                mux.accept(connection, Arc::clone(&handler));
            }
        });
        let address = self.transport.open(local, accepted)?;
        self.address.get_or_init(|| address.unwrap_or_default());
        Ok(())
    }

    /// The advertised address. It is empty until the transport listens.
    pub(crate) fn address(&self) -> &str {
        self.address.get().map_or("", String::as_str)
    }

    /// One group's view of the transport. Without `client_commands`, only nodes may send commands.
    pub(crate) fn group(self: &Arc<Self>, group: u64, client_commands: bool) -> GroupTransport {
        GroupTransport {
            mux: Arc::clone(self),
            group,
            client_commands,
            dialled: Mutex::default(),
            is_shut_down: AtomicBool::new(false),
        }
    }

    /// Connects to the host at `address` as a client of `cluster`.
    pub(crate) fn probe(&self, address: &str, cluster: &str) -> Result<HostProbe, TransportError> {
        Ok(HostProbe::new(self.dial(address)?, cluster))
    }

    /// Sets whether clients should wait for a group while it does not run. Calls for one group must
    /// not overlap.
    pub(crate) fn set_stored(&self, group: u64, is_stored: bool) {
        let mut stored = lock(&self.listeners.stored);
        let has_changed = if is_stored { stored.insert(group) } else { stored.remove(&group) };
        // A trunk takes this lock while it holds its own.
        drop(stored);
        if has_changed {
            for trunk in self.accepted_trunks() {
                trunk.update(|channels| channels.set_stored(group, is_stored));
            }
        }
    }

    /// Closes the channels that a group has accepted, and reports it as absent from now on.
    pub(crate) fn stop_accepting(&self, group: u64) {
        let Some(_listener) = lock(&self.listeners.running).remove(&group) else { return };
        for trunk in self.accepted_trunks() {
            let inboxes = trunk.update(|channels| channels.stopped(group));
            // An inbox may own a channel, whose drop takes the trunk's lock.
            drop(inboxes);
        }
    }

    fn accept(&self, connection: Arc<dyn Connection>, handler: HostHandler) {
        let trunk = Trunk::accepted(connection, Arc::clone(&self.listeners), handler);
        let mut trunks = lock(&self.accepted);
        trunks.retain(|trunk| !trunk.has_ended());
        trunks.push(Arc::clone(&trunk));
        drop(trunks);
        // Only a listed trunk may receive. Otherwise a group could start between an `Absent` reply
        // and the listing, and the channel would never get its `Opened`.
        trunk.start();
    }

    /// A copy of the list, because updating a trunk runs the groups' callbacks.
    fn accepted_trunks(&self) -> Vec<Arc<Trunk>> {
        lock(&self.accepted).clone()
    }

    /// The trunk to this address. It is dialled if no channel uses one yet.
    fn dial(&self, address: &str) -> Result<Arc<Trunk>, TransportError> {
        let mut dialled = lock(&self.dialled);
        if let Some(trunk) = dialled.get(address).and_then(Weak::upgrade) {
            return Ok(trunk);
        }
        let connection = self.transport.connect(address)?;
        let trunk = Trunk::dialled(connection, address);
        dialled.retain(|_, trunk| trunk.strong_count() > 0);
        dialled.insert(address.to_owned(), Arc::downgrade(&trunk));
        // Starting may deliver signals at once, to groups that dial in turn.
        drop(dialled);
        trunk.start();
        Ok(trunk)
    }
}

impl Drop for Mux {
    fn drop(&mut self) {
        self.transport.shutdown();
    }
}

/// The transport of one group. Its connections are channels.
pub(crate) struct GroupTransport {
    mux: Arc<Mux>,
    group: u64,
    client_commands: bool,
    /// The channels that this group has opened, for `shutdown` and `connection_errors`.
    dialled: Mutex<Vec<Weak<dyn Connection>>>,
    is_shut_down: AtomicBool,
}

impl Transport for GroupTransport {
    fn open(&self, _: Local, accepted: Accepted) -> Result<Option<String>, TransportError> {
        let listener = Listener { accepted, client_commands: self.client_commands };
        // The listener comes first. A concurrent `Open` then either finds it, or is already recorded
        // as absent and gets its `Opened` below.
        lock(&self.mux.listeners.running).insert(self.group, listener);
        for trunk in self.mux.accepted_trunks() {
            trunk.update(|channels| channels.started(self.group));
        }
        Ok(Some(self.mux.address().to_owned()))
    }

    fn connect(&self, address: &str) -> Result<Arc<dyn Connection>, TransportError> {
        if self.is_shut_down.load(Relaxed) {
            return Err(TransportError::Closed("it has been shut down"));
        }
        let trunk = self.mux.dial(address)?;
        let channel = trunk.open(self.group);
        let mut dialled = lock(&self.dialled);
        dialled.retain(|channel| channel.strong_count() > 0);
        dialled.push(Arc::downgrade(&channel));
        Ok(channel)
    }

    /// Closes only this group's channels. The other groups still use the trunks.
    fn shutdown(&self) {
        self.is_shut_down.store(true, Relaxed);
        self.mux.stop_accepting(self.group);
        let dialled = lock(&self.dialled).clone();
        for channel in dialled.iter().filter_map(Weak::upgrade) {
            channel.close();
        }
    }

    fn envelope_max(&self) -> usize {
        self.mux.transport.envelope_max()
    }

    fn tls_status(&self) -> Option<TlsStatus> {
        self.mux.transport.tls_status()
    }

    fn connection_errors(&self) -> Vec<ConnectionError> {
        let dialled = lock(&self.dialled).clone();
        dialled.iter().filter_map(|channel| channel.upgrade()?.last_error()).collect()
    }
}
