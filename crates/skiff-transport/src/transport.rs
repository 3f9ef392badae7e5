//! The traits that a transport provider implements. They use callbacks rather than async.

use std::{fmt, sync::Arc};

use skiff_core::{Instant, NodeId};
use thiserror::Error;

use crate::{
    envelope::Envelope,
    status::{ConnectionError, TlsStatus},
};

/// The identity of the node that opens a transport.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Local {
    /// The cluster's name.
    pub cluster: String,
    /// The node's name.
    pub name: String,
    /// The node's ID.
    pub node: NodeId,
    /// The listen address, in the transport's own format, or `None` to accept no connections.
    pub listen: Option<String>,
}

/// A network between nodes. Implementations use callbacks; no method is async.
pub trait Transport: Send + Sync {
    /// Called once at startup. Starts listening, passes each incoming connection to `accepted`, and
    /// returns the address at which peers reach the node.
    ///
    /// The default implementation does not listen. As in the 2014 `skiff` library, messages then
    /// arrive only on connections made by [`connect`](Self::connect).
    ///
    /// # Errors
    ///
    /// Fails if the transport cannot listen. The message should name the address.
    fn open(&self, local: Local, accepted: Accepted) -> Result<Option<String>, TransportError> {
        let _ = (local, accepted);
        Ok(None)
    }

    /// Creates a connection to `address` without blocking. It connects in the background,
    /// reconnects until it is closed, and reports [`Signal::Up`] and [`Signal::Down`].
    ///
    /// # Errors
    ///
    /// Fails if `address` is invalid.
    fn connect(&self, address: &str) -> Result<Arc<dyn Connection>, TransportError>;

    /// Stops listening and closes every connection. Called once at shutdown. Must not block.
    fn shutdown(&self) {}

    /// Returns the maximum envelope size in bytes, of which 2 MiB are reserved for overhead. A node
    /// refuses to start if its largest command does not fit, because such a command would block
    /// replication of all later entries.
    fn envelope_max(&self) -> usize {
        usize::MAX
    }

    /// Returns cumulative counters, such as connections accepted or refused, under stable names.
    fn counts(&self) -> Vec<(&'static str, u64)> {
        Vec::new()
    }

    /// Returns the TLS configuration and the open connections, or `None` without TLS. Called up to
    /// 20 times per second.
    fn tls_status(&self) -> Option<TlsStatus> {
        None
    }

    /// Returns the reason why each outgoing connection is down, and recent refusals of incoming
    /// connections. Called up to 20 times per second.
    fn connection_errors(&self) -> Vec<ConnectionError> {
        Vec::new()
    }

    /// Whether all peers are in this process and messages need no I/O. A node on such a transport
    /// stays on the application's runtime; any other node calls its transport from its own thread.
    /// Tasks that the transport starts on that thread with `tokio::spawn` end with the node.
    fn is_in_process(&self) -> bool {
        false
    }

    /// Supplies the current monotonic time, at least once per heartbeat interval. A transport
    /// without a clock can use it to time out calls and reconnect without a thread.
    fn tick(&self, now: Instant) {
        let _ = now;
    }
}

/// A connection to a peer. Messages are one-way, and arrive in order while the connection is up.
pub trait Connection: Send + Sync {
    /// Sends `envelope` or adds it to a bounded queue. Must not block. Success does not guarantee
    /// delivery.
    ///
    /// # Errors
    ///
    /// Drops the envelope and returns [`NotSent::Full`] if the queue is full, [`NotSent::Down`] if
    /// the connection is down, or [`NotSent::TooLarge`] if the envelope exceeds the size limit.
    fn send(&self, envelope: Envelope) -> Result<(), NotSent>;

    /// Like [`send`](Self::send), for a small envelope that must not overtake the log entries sent
    /// before it. A transport that lets messages overtake [bulk data](Envelope::is_bulk) should send
    /// this envelope as bulk data, or the leader takes slow entries for lost and sends them again.
    ///
    /// # Errors
    ///
    /// As for `send`.
    fn send_after_entries(&self, envelope: Envelope) -> Result<(), NotSent> {
        self.send(envelope)
    }

    /// Registers `to` to receive envelopes and state changes. Called once. If the connection is
    /// already up, `to` receives [`Signal::Up`] immediately.
    fn listen(&self, to: Inbox);

    /// Closes the connection permanently, as does dropping the last handle. Idempotent. No signal
    /// follows, except one that another thread is already delivering.
    fn close(&self);

    /// The bytes of memory that accepted envelopes still occupy. A node counts them against the
    /// budget that all its clients share.
    fn queued_bytes(&self) -> usize {
        0
    }

    /// Whether the first attempt to connect has neither failed nor ended. A new client waits
    /// briefly for such connections, to see whether all nodes belong to one instance.
    fn is_first_attempt(&self) -> bool {
        false
    }

    /// Why the latest attempt to connect failed; `None` once one has succeeded.
    fn last_error(&self) -> Option<ConnectionError> {
        None
    }
}

/// An event on a connection. [`Up`](Self::Up) and [`Down`](Self::Down) alternate, and envelopes
/// arrive only while the connection is up.
#[derive(Clone, Debug, PartialEq)]
pub enum Signal {
    /// The connection was established or re-established. No earlier envelope is still in flight.
    Up,
    /// An envelope arrived from the peer.
    Received(Envelope),
    /// The connection was lost, for the given reason. A connection made by [`Transport::connect`]
    /// reconnects automatically; an accepted one does not.
    Down(String),
}

/// A handler for a connection's [`Signal`]s. Cheap to clone.
#[derive(Clone)]
pub struct Inbox(Arc<dyn Fn(Signal) + Send + Sync>);

impl Inbox {
    /// Creates an inbox that runs `handler` for each signal. `handler` must not block.
    pub fn new(handler: impl Fn(Signal) + Send + Sync + 'static) -> Self {
        Self(Arc::new(handler))
    }

    /// Delivers a signal.
    #[doc(alias = "deliver")]
    pub fn tell(&self, signal: Signal) {
        (self.0)(signal);
    }
}

impl fmt::Debug for Inbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Inbox")
    }
}

/// A handler for incoming connections. Cheap to clone.
#[derive(Clone)]
pub struct Accepted(Arc<dyn Fn(Arc<dyn Connection>) + Send + Sync>);

impl Accepted {
    /// Creates a handler that runs `handler` for each connection. `handler` must not block.
    pub fn new(handler: impl Fn(Arc<dyn Connection>) + Send + Sync + 'static) -> Self {
        Self(Arc::new(handler))
    }

    /// Delivers an incoming connection.
    pub fn accept(&self, connection: Arc<dyn Connection>) {
        (self.0)(connection);
    }
}

impl fmt::Debug for Accepted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Accepted")
    }
}

/// The error returned by [`Connection::send`].
#[derive(Clone, Copy, PartialEq, Eq, Error)]
pub enum NotSent {
    /// The send queue is full. Skiff treats this as message loss and keeps the connection: the
    /// leader detects missing entries from the follower's replies and resends them.
    #[error("the send queue is full")]
    Full,
    /// The connection is down.
    #[error("not connected")]
    Down,
    /// The envelope exceeds the transport's size limit. A retry cannot succeed.
    #[error("the message exceeds the transport's size limit")]
    TooLarge,
}

/// An error from a transport, as opposed to a single send.
#[derive(Clone, Error)]
#[non_exhaustive]
pub enum TransportError {
    /// The transport cannot listen.
    #[error("cannot listen on {address}: {reason}")]
    Listen {
        /// The listen address.
        address: String,
        /// The cause and the remedy.
        reason: String,
    },
    /// An address is invalid.
    #[error("invalid address `{address}`: {reason}")]
    Address {
        /// The address as given.
        address: String,
        /// Why it is invalid.
        reason: String,
    },
    /// The transport or connection is missing or closed.
    #[error("transport unavailable: {0}")]
    Closed(&'static str),
    /// An error specific to the implementation.
    #[error("{0}")]
    Other(String),
}

skiff_core::debug_as_display!(NotSent, TransportError);
