//! A transport's open connections, and its recent refusals.

use std::{
    collections::{BTreeMap, VecDeque},
    net::IpAddr,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use skiff_transport::ConnectionError;

use crate::{
    lock::lock,
    state::{State, connection_error},
};

/// The number of refusals that are reported, and for how long.
const REFUSALS_MAX: usize = 16;
const REFUSAL_LIFETIME: Duration = Duration::from_secs(30);

/// Whether a connection is incoming, and its serial number. Dialled connections sort first.
pub(crate) type Key = (bool, u64);

#[derive(Debug, Default)]
pub(crate) struct Registry(Mutex<Inner>);

#[derive(Debug, Default)]
struct Inner {
    last_serial: u64,
    connections: BTreeMap<Key, Arc<State>>,
    refusals: VecDeque<Refusal>,
}

/// An incoming connection that was refused or ended.
#[derive(Debug)]
struct Refusal {
    /// The remote address and the reason.
    error: ConnectionError,
    /// When this error last occurred.
    at: Instant,
}

impl Registry {
    pub(crate) fn insert(&self, state: Arc<State>) -> Key {
        let mut inner = lock(&self.0);
        inner.last_serial += 1;
        let key = (state.is_incoming, inner.last_serial);
        inner.connections.insert(key, state);
        key
    }

    pub(crate) fn remove(&self, key: Key) {
        lock(&self.0).connections.remove(&key);
    }

    pub(crate) fn all(&self) -> Vec<Arc<State>> {
        lock(&self.0).connections.values().cloned().collect()
    }

    /// Records why an incoming connection was refused or ended.
    pub(crate) fn refused(&self, from: IpAddr, reason: &str, tls: bool) {
        let new = connection_error(&from.to_string(), true, reason, tls);
        let refusals = &mut lock(&self.0).refusals;
        if let Some(known) = refusals.iter_mut().find(|refusal| refusal.error == new) {
            known.at = Instant::now();
            return;
        }
        refusals.truncate(REFUSALS_MAX - 1);
        refusals.push_front(Refusal { error: new, at: Instant::now() });
    }

    pub(crate) fn errors(&self) -> Vec<ConnectionError> {
        let mut inner = lock(&self.0);
        inner.refusals.retain(|refusal| refusal.at.elapsed() < REFUSAL_LIFETIME);
        let refusals = inner.refusals.iter().map(|refusal| refusal.error.clone());
        let dialled = inner.connections.range(..(true, 0)).map(|(_, state)| state);
        let open = dialled.filter(|state| !state.stop.is_cancelled());
        open.filter_map(|state| state.last_error()).chain(refusals).collect()
    }
}
