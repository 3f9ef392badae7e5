//! Dials an address, redials when the link ends, and replaces outdated sockets.
//!
//! A *link* is the set of sockets that carries a connection while it is up: one for each of the
//! three *lanes*, or a single one for a client. The dialler sends a *preamble* on each socket, and
//! the listener replies with a *welcome*. A *renewal* repeats that handshake under the ID of the
//! open link, to move the link to sockets with new TLS credentials.

use std::{
    convert::Infallible,
    io,
    net::SocketAddr,
    pin::pin,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use skiff_transport::{Cause, Inbox};
use tokio::{
    net::lookup_host,
    sync::oneshot,
    time::{sleep, timeout},
};

use crate::{
    backoff::Backoff,
    connection::Registered,
    counters::count,
    link::Link,
    preamble::{Flags, LaneKind, Preamble, PreambleError, VERSIONS, Welcome},
    refusal::SecurityError,
    shared::Shared,
    socket::{Socket, TLS_ALERT},
};

/// A lookup that takes longer is reported, but its result is still used.
const SLOW_LOOKUP: Duration = Duration::from_secs(2);
/// The system's resolver tries up to three servers twice, for five seconds each. Its lookup cannot
/// be cancelled and holds a thread.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(35);

/// The least time after which a client opens two more sockets, in plaintext and with TLS.
const FALLBACK_DELAY: Duration = Duration::from_millis(50);
const TLS_FALLBACK_DELAY: Duration = Duration::from_millis(500);

/// The initial and the maximum delay between attempts to replace a link's sockets.
const FIRST_RENEWAL_BACKOFF: Duration = Duration::from_millis(20);
const MAX_RENEWAL_BACKOFF: Duration = Duration::from_secs(2);

/// Keeps the connection up until it is closed.
pub(crate) async fn keep_dialling(connection: Arc<Registered>, inbox: oneshot::Receiver<Inbox>) {
    connection.state.stop.run_until_cancelled(dial_until_dropped(&connection, inbox)).await;
    // Cancellation can leave a link attached.
    connection.detach();
}

/// Connects, runs the link until it ends, and connects again after a backoff.
async fn dial_until_dropped(connection: &Registered, inbox: oneshot::Receiver<Inbox>) {
    // Dialling starts only once the caller listens, so that the caller misses no signal.
    let Ok(inbox) = inbox.await else { return };
    let settings = &connection.shared.settings;
    let mut backoff = Backoff::new(settings.first_backoff, settings.max_backoff);
    loop {
        match connect(connection).await {
            Ok(link) => {
                if !connection.state.attach(link.clone()) {
                    return;
                }
                connection.state.set_error(None);
                count(&connection.shared.tally.dialled);
                let began = Instant::now();
                tokio::select! {
                    () = connection.carry(&link, &inbox) => {}
                    never = renew_on_request(connection, &link) => match never {},
                }
                // A link that the other side ends at once does not reset the backoff.
                if began.elapsed() > backoff.most() {
                    backoff.reset();
                }
            }
            Err(error) => report(connection, &error, "cannot connect; retrying"),
        }
        connection.is_first_attempt.store(false, Ordering::Relaxed);
        sleep(backoff.delay()).await;
    }
}

/// Records a failed attempt for the status, and counts and logs it.
fn report(connection: &Registered, error: &io::Error, message: &str) {
    let Registered { shared, state, .. } = connection;
    let peer = &state.peer;
    let node = shared.node();
    state.set_error(Some(error));
    let is_tls = SecurityError::caused(error);
    if is_tls {
        count(&shared.tally.refused_tls);
    } else if error.kind() == io::ErrorKind::TimedOut {
        count(&shared.tally.connect_timeouts);
    }
    let is_dns = error.get_ref().is_some_and(|cause| cause.is::<LookupError>());
    let kind = if is_tls { Some("TLS") } else { is_dns.then_some("DNS") };
    // Only a node warns, because a client returns these errors to its caller. Each kind has its own
    // rate limit, so that an ordinary failure does not hide it.
    if shared.is_node() && kind.is_some_and(|kind| shared.complaints.may(&format!("{kind} {peer}")))
    {
        tracing::warn!(node, %peer, reason = %error, "{message}");
    } else if shared.complaints.may(peer) {
        tracing::info!(node, %peer, reason = %error, "{message}");
    }
}

/// Makes one attempt to establish a link.
async fn connect(connection: &Registered) -> io::Result<Arc<Link>> {
    // Each attempt has a new ID, so that a leftover socket cannot join a later link.
    let mut id = [0; 16];
    getrandom::fill(&mut id).map_err(io::Error::other)?;
    // A client has no heartbeats to protect, and one socket passes through a load balancer.
    let flags = Flags { single: !connection.shared.is_node(), renewal: false };
    let peer = &connection.state.peer;
    let dialler = Dialler { shared: &connection.shared, peer, id: u128::from_ne_bytes(id), flags };
    Ok(Link::new(dialler.id, dialler.dial(connection).await?))
}

/// Replaces the link's sockets whenever either side has new credentials. The old sockets stay in
/// use until that succeeds. Behind a load balancer it takes several attempts to reach the same node.
async fn renew_on_request(connection: &Registered, link: &Link) -> Infallible {
    let flags = Flags { single: link.is_single(), renewal: true };
    let peer = &connection.state.peer;
    let dialler = Dialler { shared: &connection.shared, peer, id: link.id, flags };
    let mut backoff = Backoff::new(FIRST_RENEWAL_BACKOFF, MAX_RENEWAL_BACKOFF);
    loop {
        link.renewal_requested().await;
        match dialler.dial(connection).await.and_then(|sockets| link.renew(sockets, true)) {
            Ok(()) => {
                count(&connection.shared.tally.renewed);
                connection.state.set_error(None);
                backoff.reset();
            }
            Err(error) => {
                report(
                    connection,
                    &error,
                    "cannot apply new TLS credentials to a connection; retrying",
                );
                sleep(backoff.delay()).await;
            }
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum LookupError {
    #[error("{} is slow; check the name servers of this host", Cause::DnsLookup)]
    Slow,
    #[error("{cause} failed: {0}", cause = Cause::DnsLookup)]
    Failed(io::Error),
}

/// Looks up the peer's addresses. Every attempt does so, to follow changes of the DNS records.
async fn resolve(connection: &Registered) -> io::Result<impl Iterator<Item = SocketAddr>> {
    let mut lookup = pin!(timeout(LOOKUP_TIMEOUT, lookup_host(connection.state.peer.clone())));
    let found = match timeout(SLOW_LOOKUP, &mut lookup).await {
        Ok(found) => found,
        Err(_) => {
            report(connection, &io::Error::other(LookupError::Slow), "cannot connect yet");
            lookup.await
        }
    };
    let found = found.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    found.map_err(|error| io::Error::new(error.kind(), LookupError::Failed(error)))
}

/// Opens the sockets of one link, all with the same connection ID and flags.
struct Dialler<'a> {
    shared: &'a Shared,
    /// The address before its lookup, whose host a certificate may have to name.
    peer: &'a str,
    id: u128,
    flags: Flags,
}

impl Dialler<'_> {
    /// Tries each address that the name stands for now.
    async fn dial(&self, connection: &Registered) -> io::Result<Vec<Arc<Socket>>> {
        let addresses = resolve(connection).await?;
        let mut last = io::Error::new(io::ErrorKind::NotFound, "the host name has no addresses");
        for address in addresses {
            match self.dial_one(address).await {
                Ok(sockets) => return Ok(sockets.into_iter().map(Arc::new).collect()),
                // A TLS failure is kept, because it explains more than another address that has no
                // listener.
                Err(_) if SecurityError::caused(&last) => {}
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Opens the sockets to one IP address, and runs their handshakes within the timeout.
    async fn dial_one(&self, address: SocketAddr) -> io::Result<Vec<Socket>> {
        let settings = &self.shared.settings;
        let socket = || Socket::dial(address, settings.connect_timeout, &self.shared.tally);
        let began = Instant::now();
        let (greeted, hint) = if self.flags.single {
            let greeting = self.greet_single(socket().await?, address, began.elapsed());
            (timeout(settings.handshake_timeout, greeting).await, "")
        } else {
            let (control, bulk, snapshots) = tokio::try_join!(socket(), socket(), socket())?;
            let greeting = self.greet_lanes(control, bulk, snapshots);
            let hint = "; the node may be paused, or a load balancer may split the three sockets";
            (timeout(settings.handshake_timeout, greeting).await, hint)
        };
        greeted.unwrap_or_else(|_| {
            count(&self.shared.tally.handshake_timeouts);
            Err(io::Error::other(format!("handshake timed out{hint}")))
        })
    }

    /// Runs the handshake of a node's three sockets, and returns them in the order of their lanes.
    async fn greet_lanes(
        &self,
        control: Socket,
        bulk: Socket,
        snapshots: Socket,
    ) -> io::Result<Vec<Socket>> {
        // All preambles are sent first, because the listener sends no welcome before it has all
        // three.
        let (control, bulk, snapshots) = tokio::try_join!(
            self.introduce(control, LaneKind::Control),
            self.introduce(bulk, LaneKind::Bulk),
            self.introduce(snapshots, LaneKind::Snapshots),
        )?;
        // Different nodes would each wait for the missing lanes, and the only error would be a
        // timeout.
        if [&bulk, &snapshots].iter().any(|other| other.identity() != control.identity()) {
            return Err(io::Error::other(
                "the three sockets reached different nodes; nodes cannot connect to each other \
                 through a load balancer",
            ));
        }
        let sockets = vec![control, bulk, snapshots];
        for socket in &sockets {
            self.read_welcome(socket).await?;
        }
        Ok(sockets)
    }

    /// Runs the handshake of a client. Returns one socket if the listener confirms the `single`
    /// flag, and otherwise three in the order of their lanes.
    ///
    /// The other two sockets are opened only if the first gets no welcome in time. Behind a load
    /// balancer, they may bypass a paused node. A node that is too old for the flag waits for them,
    /// and can be refused with a reason only once it has answered.
    async fn greet_single(
        &self,
        control: Socket,
        address: SocketAddr,
        round_trip: Duration,
    ) -> io::Result<Vec<Socket>> {
        let greet = async |socket, lane| {
            let socket = self.introduce(socket, lane).await?;
            self.read_welcome(&socket).await.map(|flags| (lane, socket, flags))
        };
        let has_tls = self.shared.tls.as_ref().is_some_and(|tls| tls.dials_with_tls());
        let delay = if has_tls { TLS_FALLBACK_DELAY } else { FALLBACK_DELAY }.max(round_trip * 3);
        let later = async |lane| {
            sleep(delay).await;
            let limit = self.shared.settings.connect_timeout;
            greet(Socket::dial(address, limit, &self.shared.tally).await?, lane).await
        };
        let mut control = pin!(greet(control, LaneKind::Control));
        let mut bulk = pin!(later(LaneKind::Bulk));
        let mut snapshots = pin!(later(LaneKind::Snapshots));
        let mut lanes = [None, None, None];
        while lanes.iter().any(Option::is_none) {
            // A renewal must keep the link's number of sockets, so it opens no further ones.
            let (lane, socket, flags) = tokio::select! {
                biased;
                greeted = &mut control, if lanes[0].is_none() => greeted?,
                greeted = &mut bulk, if lanes[1].is_none() && !self.flags.renewal => greeted?,
                greeted = &mut snapshots, if lanes[2].is_none() && !self.flags.renewal => greeted?,
                else => return Err(io::Error::other("the listener did not confirm the socket")),
            };
            if flags.single {
                return Ok(vec![socket]);
            }
            lanes[lane.place()] = Some(socket);
        }
        Ok(lanes.into_iter().flatten().collect())
    }

    /// Runs the TLS handshake, if any, and sends the preamble.
    async fn introduce(&self, socket: Socket, lane: LaneKind) -> io::Result<Socket> {
        let session = match &self.shared.tls {
            Some(tls) => tls.connect(&socket, self.peer).await?,
            None => None,
        };
        let socket = socket.secured(session);
        let preamble =
            Preamble { versions: VERSIONS, lane, flags: self.flags, connection: self.id };
        socket.write(&preamble.encode()).await?;
        Ok(socket)
    }

    /// Returns the options that the listener has agreed to.
    async fn read_welcome(&self, socket: &Socket) -> io::Result<Flags> {
        let bytes = socket.read_greeting().await.map_err(|error| {
            // A listener that requires TLS answers a plaintext preamble with a TLS alert.
            if socket.proof().is_none() && socket.take_unread().first() == Some(&TLS_ALERT) {
                return SecurityError::io(
                    "the node requires TLS; connect with a certificate (`--tls DIR`) whose \
                     directory has no `mode` file that says `accept`, or with \
                     `--peer-cert-file`, its key and its CAs if the node uses those",
                );
            }
            error
        })?;
        let welcome = Welcome::decode(&bytes).map_err(|error| {
            count(match error {
                PreambleError::Version { .. } => &self.shared.tally.refused_version,
                _ => &self.shared.tally.refused_garbage,
            });
            io::Error::other(error)
        })?;
        if self.flags.renewal && !welcome.flags.renewal {
            return Err(io::Error::other("the address now leads to another process"));
        }
        Ok(welcome.flags)
    }
}
