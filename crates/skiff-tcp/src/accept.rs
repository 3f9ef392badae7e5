//! Accepts sockets, and joins those with the same identity and connection ID into connections.
//!
//! A node's connection is three sockets, called *lanes*, which can arrive in any order. Each has a
//! task of its own, which runs the TLS handshake, if any, and reads the *preamble* with the lane
//! and the connection ID. The task of the first socket collects the other two, sends a *welcome* on
//! all three, and starts the connection. A client's single socket needs no such wait.

use std::{
    collections::HashMap,
    io,
    net::IpAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use skiff_transport::Accepted;
use tokio::{
    net::TcpStream,
    sync::mpsc,
    time::{sleep, timeout},
};

use crate::{
    admission::Admission,
    connection::{Registered, TcpConnection},
    counters::count,
    link::Link,
    listener::Listener,
    lock::lock,
    preamble::{Flags, LaneKind, Preamble, PreambleError, VERSIONS, Welcome, common_version},
    refusal::{SecurityError, refuse},
    settings::connections_max,
    shared::Shared,
    socket::{Socket, TLS_HANDSHAKE},
};

/// Delay after `accept` fails, typically for lack of file descriptors.
const NO_SOCKETS: Duration = Duration::from_millis(50);

/// The state that all incoming handshakes share.
pub(crate) struct Acceptor {
    shared: Arc<Shared>,
    accepted: Accepted,
    admission: Arc<Admission>,
    /// The connections that still lack a lane. The key includes the identity, so that the holder of
    /// another certificate cannot add a socket to a connection.
    waiting: Mutex<HashMap<Key, Waiting>>,
}

/// What all sockets of one connection have in common.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Key {
    /// The proven identity, or `None` for plaintext.
    identity: Option<String>,
    /// The connection ID of the preamble.
    connection: u128,
}

/// A socket whose preamble has been read.
struct LaneSocket {
    /// The lane that the preamble names.
    lane: LaneKind,
    /// The socket, which has had no welcome yet.
    socket: Socket,
}

/// The first socket of a connection waits for the others.
struct Waiting {
    /// The lanes that have arrived.
    lanes: Vec<LaneKind>,
    others: mpsc::UnboundedSender<LaneSocket>,
}

impl Acceptor {
    pub(crate) fn new(shared: Arc<Shared>, accepted: Accepted) -> Arc<Self> {
        let settings = &shared.settings;
        let in_all = connections_max(settings);
        // An eighth of the connections stays free for other addresses.
        let per_address = settings.connections_per_address.min(in_all - in_all / 8);
        let sockets = |connections: usize| connections.saturating_mul(LaneKind::ALL.len());
        let admission = Admission::new(sockets(in_all), sockets(per_address));
        Arc::new(Self { shared, accepted, admission, waiting: Mutex::default() })
    }

    pub(crate) async fn run(self: Arc<Self>, listener: Arc<Listener>) {
        while let Some(arrived) = self.shared.stop.run_until_cancelled(listener.accept()).await {
            match arrived {
                // A socket on `[::]` reports an IPv4 client as `::ffff:A.B.C.D`.
                Ok((stream, from)) => self.take(stream, from.ip().to_canonical()),
                Err(error) => {
                    if self.shared.complaints.may("the listener") {
                        let node = self.shared.node();
                        tracing::warn!(node, reason = %error, "accept failed; retrying");
                    }
                    sleep(NO_SOCKETS).await;
                }
            }
        }
    }

    /// Starts the handshake of a new socket on its own task, or closes the socket at a limit.
    fn take(self: &Arc<Self>, stream: TcpStream, from: IpAddr) {
        let Some(permit) = self.admission.admit(from) else {
            count(&self.shared.tally.refused_over_limit);
            self.complain(from, "too many connections", false);
            return;
        };
        let Ok(socket) = Socket::accepted(stream, permit, &self.shared.tally) else {
            return;
        };
        let acceptor = self.clone();
        self.shared.runtime().spawn(async move {
            acceptor.shared.stop.run_until_cancelled(acceptor.introduce(socket, from)).await;
        });
    }

    /// Records a refusal for the status, and logs it within the rate limit.
    fn complain(&self, from: IpAddr, reason: &str, is_tls: bool) {
        self.shared.connections.refused(from, reason, is_tls);
        // The key omits the reason, which a sender could vary to evade the rate limit.
        if self.shared.complaints.may(&format!("{from} {is_tls}")) {
            tracing::warn!(node = self.shared.node(), peer = %from, reason, "connection refused");
        }
    }

    /// Runs the handshake of a socket within the timeout, and counts a failure by its cause.
    async fn introduce(&self, socket: Socket, from: IpAddr) {
        let tally = &self.shared.tally;
        let error =
            match timeout(self.shared.settings.handshake_timeout, self.greet(socket, from)).await {
                Ok(Ok(())) => return,
                Ok(Err(error)) => error,
                Err(_) => {
                    count(&tally.handshake_timeouts);
                    return self.complain(from, "handshake timed out", false);
                }
            };
        let is_tls = SecurityError::caused(&error);
        count(match (error.get_ref().and_then(|error| error.downcast_ref()), error.kind()) {
            _ if is_tls => &tally.refused_tls,
            (Some(PreambleError::Version { .. }), _) => &tally.refused_version,
            (Some(_), _) | (_, io::ErrorKind::InvalidData) => &tally.refused_garbage,
            (_, io::ErrorKind::QuotaExceeded) => &tally.refused_over_limit,
            // The remote party closed the socket.
            _ => return,
        });
        self.complain(from, &error.to_string(), is_tls);
    }

    /// Runs the handshake of one socket. Once all lanes have arrived, it starts a connection or,
    /// for a *renewal*, replaces the sockets of an open one.
    async fn greet(&self, socket: Socket, from: IpAddr) -> io::Result<()> {
        let socket = self.secure(socket, from).await?;
        let preamble = self.read_preamble(&socket).await?;
        let sockets =
            if preamble.flags.single { vec![socket] } else { self.join(&preamble, socket).await? };
        // The task of the connection's first socket continues the handshake.
        if sockets.is_empty() {
            return Ok(());
        }
        let sockets: Vec<_> = sockets.into_iter().map(Arc::new).collect();
        // The link must know its new sockets before the welcome is sent, because the dialler
        // switches to them as soon as it has read the welcome.
        let renewal = preamble.flags.renewal && self.renew(preamble.connection, &sockets);
        let version = common_version(&preamble.versions).ok();
        let flags = Flags { renewal, ..preamble.flags };
        for socket in &sockets {
            socket.write(&Welcome { versions: VERSIONS, version, flags }.encode()).await?;
        }
        // An unconfirmed renewal starts no connection: the dialler keeps its old sockets.
        if !preamble.flags.renewal {
            self.start_connection(Link::new(preamble.connection, sockets), from);
        }
        Ok(())
    }

    /// Runs the TLS handshake, if the socket begins with one and this transport has credentials.
    async fn secure(&self, socket: Socket, from: IpAddr) -> io::Result<Socket> {
        if let Some(tls) = &self.shared.tls {
            let session = tls.accept(&socket, from).await?;
            return Ok(socket.secured(session));
        }
        if socket.peek().await? == TLS_HANDSHAKE {
            // From a plaintext reply, the dialler can tell that this node does not use TLS.
            refuse(socket.stream(), &no_welcome()).await;
            return Err(SecurityError::io("the remote side uses TLS, and this node does not"));
        }
        Ok(socket)
    }

    /// Offers new sockets to the open connection with this ID. Returns whether there is one.
    fn renew(&self, id: u128, sockets: &[Arc<Socket>]) -> bool {
        let incoming = self.shared.connections.all().into_iter().filter(|state| state.is_incoming);
        let mut links = incoming.filter_map(|state| state.current_link());
        links.any(|link| link.id == id && link.renew(sockets.to_vec(), false).is_ok())
    }

    /// Joins the sockets of one connection. For the first socket, waits for the others and returns
    /// all three in the order of their lanes. For a later socket, passes it on and returns none.
    async fn join(&self, preamble: &Preamble, socket: Socket) -> io::Result<Vec<Socket>> {
        let identity = socket.identity().map(str::to_owned);
        let key = Key { identity, connection: preamble.connection };
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let Some(mine) = self.meet(&key, preamble.lane, socket, sender) else {
            return Ok(Vec::new());
        };
        let place = Place { acceptor: self, key };
        let mut others = Vec::with_capacity(LaneKind::ALL.len());
        while others.len() + 1 < LaneKind::ALL.len() {
            let other = tokio::select! {
                // `meet` closes the channel if the same lane arrives twice.
                other = receiver.recv() => other.ok_or(io::ErrorKind::UnexpectedEof)?,
                gone = mine.gone() => return Err(gone),
            };
            others.push(other);
        }
        drop(place);
        others.push(LaneSocket { lane: preamble.lane, socket: mine });
        others.sort_by_key(|one| one.lane.place());
        Ok(others.into_iter().map(|one| one.socket).collect())
    }

    async fn read_preamble(&self, socket: &Socket) -> io::Result<Preamble> {
        let preamble = Preamble::decode(&socket.read_greeting().await?);
        if let Err(PreambleError::Version { .. }) = &preamble {
            // Lets the other side report both ranges.
            socket.write(&no_welcome()).await?;
        }
        preamble.map_err(io::Error::other)
    }

    /// Passes the socket to the connection's first one. Returns it if it is the first.
    fn meet(
        &self,
        key: &Key,
        lane: LaneKind,
        socket: Socket,
        others: mpsc::UnboundedSender<LaneSocket>,
    ) -> Option<Socket> {
        let mut waiting = lock(&self.waiting);
        let Some(first) = waiting.get_mut(key) else {
            waiting.insert(key.clone(), Waiting { lanes: vec![lane], others });
            return Some(socket);
        };
        if first.lanes.contains(&lane) {
            // The same lane twice: all are dropped.
            waiting.remove(key);
            return None;
        }
        first.lanes.push(lane);
        let is_last = first.lanes.len() == LaneKind::ALL.len();
        // If the first socket has timed out, this one is closed, which the peer sees.
        let _ = first.others.send(LaneSocket { lane, socket });
        if is_last {
            waiting.remove(key);
        }
        None
    }

    /// Passes a new connection to the node. Its sockets are read only once the node listens to it.
    fn start_connection(&self, link: Arc<Link>, from: IpAddr) {
        count(&self.shared.tally.accepted);
        let (connection, inbox) = Registered::new(self.shared.clone(), from.to_string(), true);
        if !connection.state.attach(link.clone()) {
            return;
        }
        let task = connection.clone();
        self.shared.runtime().spawn(async move {
            if let Some(Ok(inbox)) = task.state.stop.run_until_cancelled(inbox).await {
                task.carry(&link, &inbox).await;
            }
            task.detach();
        });
        self.accepted.accept(Arc::new(TcpConnection(connection)));
    }
}

/// The welcome that refuses a socket.
fn no_welcome() -> [u8; Welcome::LENGTH] {
    Welcome { versions: VERSIONS, version: None, flags: Flags::default() }.encode()
}

/// Removes the entry of a waiting socket when dropped.
struct Place<'a> {
    acceptor: &'a Acceptor,
    key: Key,
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        lock(&self.acceptor.waiting).remove(&self.key);
    }
}
