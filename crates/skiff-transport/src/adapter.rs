//! Implements a transport on top of request/response connections, as in the 2014 `skiff` library.
//!
//! Outgoing envelopes become calls, and replies are delivered as received envelopes. The rules:
//!
//! - A vote, pre-vote, append or read index call stays open until its response. A response
//!   identifies its calls: an `AppendReply` carries the highest sequence number received and
//!   completes all calls up to that number.
//! - Any other envelope is a call that gets an empty reply on arrival. This includes a client
//!   request, because a command may outlast the call timeout; its answer is a separate call. So is
//!   a response whose call is no longer open, so no message is lost because a call has ended.
//! - The callee sends an empty reply to a call that is still open after half the timeout. If no
//!   reply arrives within the timeout, or the reply is an error, the peer is considered
//!   unreachable: the connection goes down and discards everything queued or in flight. It comes up
//!   again after a delay, or as soon as the peer calls.
//! - A late reply to a discarded call is dropped. A call cannot receive a second reply.
//!
//! [`Transport::tick`] supplies the time; the adapter has no thread or timer.

mod peer;
mod rpc;

use std::{
    fmt,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use skiff_core::Instant;

use self::peer::Peer;
use crate::{
    call::CallConnection,
    envelope::Envelope,
    pending::lock,
    transport::{Accepted, Connection, Inbox, Local, NotSent, Transport, TransportError},
};

/// A request/response transport, modelled on the 2014 `skiff` library. It accepts no connections:
/// incoming calls arrive on those made by [`connect`](Self::connect).
pub trait CallTransport: Send + Sync {
    /// Called once at startup with the local node's identity. Returns the address at which peers
    /// reach the node.
    ///
    /// # Errors
    ///
    /// Fails if the network is unusable. The message should state the remedy.
    fn open(&self, local: &Local) -> Result<Option<String>, TransportError> {
        let _ = local;
        Ok(None)
    }

    /// Creates a connection to `address`. The peer need not be running yet.
    ///
    /// # Errors
    ///
    /// Fails if `address` is invalid.
    fn connect(&self, address: &str) -> Result<Arc<dyn CallConnection>, TransportError>;

    /// Called once at shutdown, after all connections are closed.
    fn shutdown(&self) {}
}

/// The adapter's configuration.
#[derive(Clone, Copy, Debug)]
struct Settings {
    timeout: Duration,
    outstanding: usize,
    queue: usize,
}

/// Adapts a [`CallTransport`] to the [`Transport`] trait.
///
/// The adapter has no thread or timer. It times out calls and reconnects in [`Transport::tick`].
pub struct CallAdapter {
    provider: Box<dyn CallTransport>,
    settings: Settings,
    /// `None` after shutdown.
    peers: Mutex<Option<Vec<Weak<Peer>>>>,
}

impl CallAdapter {
    /// Wraps `provider`, with a call timeout of 500 ms and up to 256 outstanding calls per
    /// connection.
    #[must_use]
    pub fn new(provider: impl CallTransport + 'static) -> Self {
        let timeout = Duration::from_millis(500);
        let settings = Settings { timeout, outstanding: 256, queue: 1024 };
        Self { provider: Box::new(provider), settings, peers: Mutex::new(Some(Vec::new())) }
    }

    /// Sets the call timeout. The connection goes down when a call exceeds it.
    #[must_use]
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.settings.timeout = timeout;
        self
    }

    /// Sets the maximum number of outstanding calls per connection; further calls are queued. Use 1
    /// if the provider has no request IDs to match replies to calls.
    #[must_use]
    pub const fn outstanding(mut self, calls: usize) -> Self {
        self.settings.outstanding = if calls == 0 { 1 } else { calls };
        self
    }

    /// Sets how many envelopes may be queued before sending fails with [`NotSent::Full`].
    #[must_use]
    pub const fn queue(mut self, envelopes: usize) -> Self {
        self.settings.queue = envelopes;
        self
    }
}

impl Transport for CallAdapter {
    fn open(&self, local: Local, _: Accepted) -> Result<Option<String>, TransportError> {
        self.provider.open(&local)
    }

    fn connect(&self, address: &str) -> Result<Arc<dyn Connection>, TransportError> {
        if lock(&self.peers).is_none() {
            return Err(TransportError::Closed("the transport is shut down"));
        }
        let peer = Peer::new(self.provider.connect(address)?, self.settings);
        let mut peers = lock(&self.peers);
        let Some(known) = &mut *peers else {
            drop(peers);
            peer.close();
            return Err(TransportError::Closed("the transport is shut down"));
        };
        known.push(Arc::downgrade(&peer));
        Ok(Arc::new(CallPeer(peer)))
    }

    fn shutdown(&self) {
        let peers = lock(&self.peers).take();
        let Some(peers) = peers else { return };
        peers.iter().filter_map(Weak::upgrade).for_each(|peer| peer.close());
        self.provider.shutdown();
    }

    fn tick(&self, now: Instant) {
        let peers = match &mut *lock(&self.peers) {
            Some(peers) => {
                peers.retain(|peer| peer.strong_count() > 0);
                peers.clone()
            }
            None => return,
        };
        peers.iter().filter_map(Weak::upgrade).for_each(|peer| peer.tick(now));
    }
}

impl Drop for CallAdapter {
    fn drop(&mut self) {
        self.shutdown();
    }
}

impl fmt::Debug for CallAdapter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CallAdapter").field("settings", &self.settings).finish_non_exhaustive()
    }
}

/// A connection handle. Closes the connection on drop.
struct CallPeer(Arc<Peer>);

impl Connection for CallPeer {
    fn send(&self, envelope: Envelope) -> Result<(), NotSent> {
        self.0.send(envelope)
    }

    fn listen(&self, to: Inbox) {
        self.0.listen(to);
    }

    fn close(&self) {
        self.0.close();
    }
}

impl Drop for CallPeer {
    fn drop(&mut self) {
        self.close();
    }
}
