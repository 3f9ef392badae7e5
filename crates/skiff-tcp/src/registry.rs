//! A transport's open connections, and its recent refusals.

use std::{
    collections::{BTreeMap, VecDeque},
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::{Duration, Instant},
};

use skiff_transport::ConnectionError;

use crate::connection::State;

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
    connections: BTreeMap<Key, Weak<State>>,
    refusals: VecDeque<(ConnectionError, Instant)>,
}

impl Registry {
    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn insert(&self, is_incoming: bool, state: Weak<State>) -> Key {
        let mut inner = self.inner();
        inner.last_serial += 1;
        let key = (is_incoming, inner.last_serial);
        inner.connections.insert(key, state);
        key
    }

    pub(crate) fn remove(&self, key: Key) {
        self.inner().connections.remove(&key);
    }

    pub(crate) fn all(&self) -> Vec<Arc<State>> {
        self.inner().connections.values().filter_map(Weak::upgrade).collect()
    }

    /// Records why an incoming connection was refused or ended.
    pub(crate) fn refused(&self, from: IpAddr, reason: &str, tls: bool) {
        let new = connection_error(&from.to_string(), true, reason, tls);
        let refusals = &mut self.inner().refusals;
        if let Some((_, at)) = refusals.iter_mut().find(|(error, _)| *error == new) {
            *at = Instant::now();
            return;
        }
        refusals.truncate(REFUSALS_MAX - 1);
        refusals.push_front((new, Instant::now()));
    }

    pub(crate) fn errors(&self) -> Vec<ConnectionError> {
        let mut inner = self.inner();
        inner.refusals.retain(|(_, at)| at.elapsed() < REFUSAL_LIFETIME);
        let refusals: Vec<_> = inner.refusals.iter().map(|(error, _)| error.clone()).collect();
        let dialled = inner.connections.range(..(true, 0)).filter_map(|(_, state)| state.upgrade());
        let dialled: Vec<_> = dialled.collect();
        // Dropping the last reference to a connection locks the registry.
        drop(inner);
        let open = dialled.iter().filter(|state| !state.stop.is_cancelled());
        open.filter_map(|state| state.last_error()).chain(refusals).collect()
    }
}

pub(crate) fn connection_error(
    address: &str,
    incoming: bool,
    reason: &str,
    tls: bool,
) -> ConnectionError {
    let mut error = ConnectionError::default();
    (error.address, error.reason) = (address.to_owned(), reason.to_owned());
    (error.incoming, error.tls) = (incoming, tls);
    error
}
