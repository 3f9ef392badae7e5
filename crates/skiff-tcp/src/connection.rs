//! A connection, which outlives the links that carry it one after another.

use std::{
    fmt, io,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use skiff_transport::{
    Connection, ConnectionError, Envelope, Hello, Inbox, NotSent, Signal, Standing,
};
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio_util::sync::CancellationToken;

use crate::{
    counters::count,
    inbound::Inbound,
    link::{Ended, Link},
    registry::{Key, connection_error},
    socket::SecurityError,
    transport::Shared,
};

/// The handle. Closes when dropped.
pub(crate) struct TcpConnection(pub(crate) Arc<State>);

/// The state that the handle and the connection's task share.
pub(crate) struct State {
    pub(crate) shared: Arc<Shared>,
    /// The dialled address, or the source IP address.
    pub(crate) peer: String,
    pub(crate) is_incoming: bool,
    pub(crate) stop: CancellationToken,
    pub(crate) is_first_attempt: AtomicBool,
    key: Key,
    link: Mutex<Option<Arc<Link>>>,
    inbox: Mutex<Option<oneshot::Sender<Inbox>>>,
    /// A client's place in the quota.
    place: Mutex<Option<OwnedSemaphorePermit>>,
    /// The remote party's latest hello on this link, if the transport has TLS credentials.
    hello: Mutex<Option<Arc<Hello>>>,
    error: Mutex<Option<ConnectionError>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Nothing panics with these locks held.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl State {
    /// Also returns the channel on which the connection's inbox will arrive.
    pub(crate) fn new(
        shared: Arc<Shared>,
        peer: String,
        is_incoming: bool,
    ) -> (Arc<Self>, oneshot::Receiver<Inbox>) {
        let (sender, receiver) = oneshot::channel();
        let state = Arc::new_cyclic(|state| Self {
            key: shared.connections.insert(is_incoming, state.clone()),
            stop: shared.stop.child_token(),
            shared,
            peer,
            is_incoming,
            is_first_attempt: AtomicBool::new(true),
            link: Mutex::default(),
            inbox: Mutex::new(Some(sender)),
            place: Mutex::default(),
            hello: Mutex::default(),
            error: Mutex::default(),
        });
        (state, receiver)
    }

    pub(crate) fn current_link(&self) -> Option<Arc<Link>> {
        lock(&self.link).clone()
    }

    pub(crate) fn last_hello(&self) -> Option<Arc<Hello>> {
        lock(&self.hello).clone()
    }

    /// A claim to be a node cannot be withdrawn.
    pub(crate) fn set_hello(&self, hello: Hello) {
        let mut last = lock(&self.hello);
        let is_client = |hello: &Hello| hello.standing == Standing::Client;
        if !is_client(&hello) || last.as_deref().is_none_or(is_client) {
            *last = Some(Arc::new(hello));
        }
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
        let mut place = lock(&self.link);
        let open = !self.stop.is_cancelled();
        if open {
            *place = Some(link);
        }
        open
    }

    /// Runs one link until it ends, and reports to `inbox`.
    pub(crate) async fn carry(self: &Arc<Self>, link: &Arc<Link>, inbox: &Inbox) {
        let to = Arc::new(Inbound::new(self.clone(), inbox.clone()));
        let (node, peer) = (self.shared.node(), &*self.peer);
        tracing::debug!(node, peer, "connection up");
        to.tell(Signal::Up);
        let ended = tokio::select! {
            biased;
            () = self.stop.cancelled() => None,
            ended = link.run(&to, &self.shared.settings) => Some(ended),
        };
        self.detach();
        self.set_error(None);
        if let Some(ended) = ended {
            tracing::debug!(node, peer, reason = %ended, "connection down");
            self.count(&ended);
            to.tell(Signal::Down(ended.to_string()));
        }
    }

    /// Takes a place in the client quota, unless it has one. Returns `false` if none is free.
    pub(crate) fn take_client_place(&self) -> bool {
        let mut place = lock(&self.place);
        if place.is_none() {
            *place = Arc::clone(&self.shared.clients).try_acquire_owned().ok();
        }
        place.is_some()
    }

    /// Ends the current link, if any, even if it is still shared.
    pub(crate) fn detach(&self) {
        let link = lock(&self.link).take();
        let was_client = lock(&self.hello).take().is_some_and(|it| it.standing == Standing::Client);
        if let Some(link) = link {
            link.shut();
            if let Some(tls) = self.shared.tls.as_ref().filter(|_| was_client)
                && link.sockets().iter().all(|socket| socket.proof().is_none())
            {
                tls.plaintext_client_left(&self.peer);
            }
        }
        drop(lock(&self.place).take());
    }

    fn count(&self, ended: &Ended) {
        let tally = &self.shared.tally;
        let counter = match ended {
            Ended::Frame(_) | Ended::Envelope(_) => &tally.bad_frames,
            Ended::Silent => &tally.silent,
            Ended::Stalled => &tally.stalled,
            Ended::OverQuota => return count(&tally.refused_over_limit),
            Ended::Forbidden(reason) => {
                if let Ok(from) = self.peer.parse() {
                    self.shared.connections.refused(from, reason, true);
                }
                &tally.refused_tls
            }
            Ended::Io(_) | Ended::Broken => return,
        };
        count(counter);
        if self.shared.complaints.may(&self.peer) {
            let node = self.shared.node();
            tracing::warn!(node, peer = %self.peer, reason = %ended, "connection closed");
        }
    }
}

impl Drop for State {
    fn drop(&mut self) {
        self.shared.connections.remove(self.key);
    }
}

impl Connection for TcpConnection {
    fn send(&self, envelope: Envelope) -> Result<(), NotSent> {
        if self.0.stop.is_cancelled() {
            return Err(NotSent::Down);
        }
        let link = self.0.current_link().ok_or(NotSent::Down)?;
        let sent = link.send(&envelope, &self.0.shared.settings);
        if sent == Err(NotSent::TooLarge) && self.0.shared.complaints.may(&self.0.peer) {
            let limit = self.0.shared.settings.max_frame;
            let node = self.0.shared.node();
            tracing::error!(node, peer = %self.0.peer, limit, "dropped an outgoing message that exceeds `max_frame`");
        }
        sent
    }

    fn listen(&self, to: Inbox) {
        let sender = lock(&self.0.inbox).take();
        if let Some(sender) = sender {
            // The task is gone if the connection is closed, and then there is nothing to report.
            let _ = sender.send(to);
        }
    }

    fn close(&self) {
        self.0.stop.cancel();
        self.0.detach();
    }

    fn queued_bytes(&self) -> usize {
        self.0.current_link().map_or(0, |link| link.queued_bytes())
    }

    fn is_first_attempt(&self) -> bool {
        self.0.is_first_attempt.load(Ordering::Relaxed)
    }

    fn last_error(&self) -> Option<ConnectionError> {
        self.0.last_error()
    }
}

impl Drop for TcpConnection {
    fn drop(&mut self) {
        self.close();
    }
}

impl fmt::Debug for TcpConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TcpConnection").field("peer", &self.0.peer).finish_non_exhaustive()
    }
}
