//! Shares one transport among groups. Each group's connection is a *channel* on a *trunk*, the one
//! real connection to that address, and goes up and down like a connection of its own.

mod channels;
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

pub(crate) use self::trunk::{Front, answer};
use self::{
    channels::{Listener, Listeners},
    trunk::Trunk,
};
use crate::threads::lock;

pub(crate) struct Mux {
    pub(crate) transport: Arc<dyn Transport>,
    address: OnceLock<String>,
    listeners: Arc<Listeners>,
    dialled: Mutex<BTreeMap<String, Weak<Trunk>>>,
    accepted: Mutex<Vec<Arc<Trunk>>>,
}

impl Mux {
    pub(crate) fn new(transport: Arc<dyn Transport>) -> Arc<Self> {
        let (address, listeners, dialled, accepted) = Default::default();
        Arc::new(Self { transport, address, listeners, dialled, accepted })
    }

    /// Starts listening. `front` receives the envelopes that belong to no channel.
    pub(crate) fn listen(
        self: &Arc<Self>,
        local: Local,
        front: Front,
    ) -> Result<(), TransportError> {
        let mux = Arc::downgrade(self);
        let accepted = Accepted::new(move |connection| {
            let Some(mux) = mux.upgrade() else { return };
            let trunk = Trunk::accepted(connection, Arc::clone(&mux.listeners), Arc::clone(&front));
            let mut trunks = lock(&mux.accepted);
            trunks.retain(|trunk| !trunk.has_ended());
            trunks.push(Arc::clone(&trunk));
            drop(trunks);
            trunk.start();
        });
        let address = self.transport.open(local, accepted)?;
        self.address.get_or_init(|| address.unwrap_or_default());
        Ok(())
    }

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
            is_shut_down: false.into(),
        }
    }

    /// Closes the channels that a group has accepted, and reports it as absent from now on.
    pub(crate) fn stop_accepting(&self, group: u64) {
        let Some(_listener) = lock(&self.listeners).remove(&group) else { return };
        let trunks = lock(&self.accepted).clone();
        trunks.iter().for_each(|trunk| drop(trunk.update(|channels| channels.stopped(group))));
    }

    fn dial(&self, address: &str) -> Result<Arc<Trunk>, TransportError> {
        let mut dialled = lock(&self.dialled);
        if let Some(trunk) = dialled.get(address).and_then(Weak::upgrade) {
            return Ok(trunk);
        }
        let trunk = Trunk::dialled(self.transport.connect(address)?, address);
        dialled.retain(|_, trunk| trunk.strong_count() > 0);
        dialled.insert(address.to_owned(), Arc::downgrade(&trunk));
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

pub(crate) struct GroupTransport {
    mux: Arc<Mux>,
    group: u64,
    client_commands: bool,
    dialled: Mutex<Vec<Weak<dyn Connection>>>,
    is_shut_down: AtomicBool,
}

impl Transport for GroupTransport {
    fn open(&self, _: Local, accepted: Accepted) -> Result<Option<String>, TransportError> {
        let listener = Listener { accepted, client_commands: self.client_commands };
        lock(&self.mux.listeners).insert(self.group, listener);
        let trunks = lock(&self.mux.accepted).clone();
        trunks.iter().for_each(|trunk| trunk.update(|channels| channels.started(self.group)));
        Ok(Some(self.mux.address().to_owned()))
    }

    fn connect(&self, address: &str) -> Result<Arc<dyn Connection>, TransportError> {
        if self.is_shut_down.load(Relaxed) {
            return Err(TransportError::Closed("it has been shut down"));
        }
        let (channel, mut dialled) =
            (self.mux.dial(address)?.open(self.group), lock(&self.dialled));
        dialled.retain(|channel| channel.strong_count() > 0);
        dialled.push(Arc::downgrade(&channel));
        Ok(channel)
    }

    fn shutdown(&self) {
        self.is_shut_down.store(true, Relaxed);
        self.mux.stop_accepting(self.group);
        let dialled = lock(&self.dialled).clone();
        dialled.iter().filter_map(Weak::upgrade).for_each(|channel| channel.close());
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
