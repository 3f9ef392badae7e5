//! The state of one connection: its current link, the peer's hello and the last error.

use std::{
    io,
    sync::{Arc, Mutex},
};

use skiff_transport::{ConnectionError, Hello, Standing};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use crate::{link::Link, lock::lock, refusal::SecurityError, tls::Endpoint};

#[derive(Debug, Default)]
pub(crate) struct State {
    /// The dialled address, or the source IP address.
    pub(crate) peer: String,
    pub(crate) is_incoming: bool,
    pub(crate) stop: CancellationToken,
    link: Mutex<Option<Arc<Link>>>,
    /// A client's place in the quota.
    place: Mutex<Option<OwnedSemaphorePermit>>,
    /// The remote party's latest hello on this link, if the transport has TLS credentials.
    hello: Mutex<Option<Arc<Hello>>>,
    error: Mutex<Option<ConnectionError>>,
}

impl State {
    pub(crate) fn new(peer: String, is_incoming: bool, stop: CancellationToken) -> Self {
        Self { peer, is_incoming, stop, ..Self::default() }
    }

    pub(crate) fn current_link(&self) -> Option<Arc<Link>> {
        lock(&self.link).clone()
    }

    pub(crate) fn last_hello(&self) -> Option<Arc<Hello>> {
        lock(&self.hello).clone()
    }

    /// Records a hello. Returns `false` if it changes the name of a node.
    ///
    /// A later hello as a client does not replace a node's hello. When a plaintext link moves to
    /// TLS, the certificate must prove the claim to be that node.
    pub(crate) fn set_hello(&self, hello: Hello) -> bool {
        let mut last = lock(&self.hello);
        match last.as_deref().filter(|last| last.standing != Standing::Client) {
            Some(_) if hello.standing == Standing::Client => {}
            Some(claim) if claim.name != hello.name => return false,
            _ => *last = Some(Arc::new(hello)),
        }
        true
    }

    pub(crate) fn last_error(&self) -> Option<ConnectionError> {
        lock(&self.error).clone()
    }

    /// Records the result of the latest attempt to dial.
    pub(crate) fn set_error(&self, error: Option<&io::Error>) {
        *lock(&self.error) = error.map(|error| {
            connection_error(&self.peer, false, &error.to_string(), SecurityError::caused(error))
        });
    }

    /// Sends through `link` from now on. Returns `false` if the connection is closed.
    pub(crate) fn attach(&self, link: Arc<Link>) -> bool {
        // `close` cancels `stop` and then takes this lock. With the check under the lock, no link
        // can stay attached to a closed connection.
        let mut place = lock(&self.link);
        let open = !self.stop.is_cancelled();
        if open {
            *place = Some(link);
        }
        open
    }

    /// Takes a place in the client quota, unless it has one. Returns `false` if none is free.
    pub(crate) fn take_client_place(&self, quota: &Arc<Semaphore>) -> bool {
        let mut place = lock(&self.place);
        if place.is_none() {
            *place = Arc::clone(quota).try_acquire_owned().ok();
        }
        place.is_some()
    }

    /// Ends the current link, if any, even if it is still shared.
    pub(crate) fn detach(&self, tls: Option<&Endpoint>) {
        let link = lock(&self.link).take();
        let was_client = lock(&self.hello).take().is_some_and(|it| it.standing == Standing::Client);
        if let Some(link) = link {
            link.shut();
            if let Some(tls) = tls.filter(|_| was_client)
                && link.sockets().iter().all(|socket| socket.proof().is_none())
            {
                tls.plaintext_client_left(&self.peer);
            }
        }
        drop(lock(&self.place).take());
    }
}

pub(crate) fn connection_error(
    address: &str,
    incoming: bool,
    reason: &str,
    tls: bool,
) -> ConnectionError {
    let mut error = ConnectionError::default();
    error.address = address.to_owned();
    error.reason = reason.to_owned();
    error.incoming = incoming;
    error.tls = tls;
    error
}
