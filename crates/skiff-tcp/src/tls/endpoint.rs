//! A transport's use of its credentials: the handshakes of dialled and accepted sockets.

use std::{
    collections::BTreeMap,
    io,
    net::IpAddr,
    sync::{Mutex, Once},
    time::Instant,
};

use rustls::{ClientConnection, ServerConnection};
use skiff_transport::{LinkStatus, Local, TlsStatus, TransportError};
use tokio::sync::Semaphore;

use super::{
    Mode, Session, Tls,
    budget::Budget,
    certificate,
    credentials::{Credentials, peer_name},
    hosts,
};
use crate::{
    lock::lock,
    preamble::{MAGIC, PreambleError},
    refusal::{SecurityError, refuse},
    socket::{Socket, TLS_ALERT, TLS_HANDSHAKE},
};

/// The most entries in the status.
pub(super) const LINKS_MAX: usize = 64;
/// A fatal `unexpected_message` alert, the reply to plaintext.
const PLAINTEXT_ALERT: [u8; 7] = [TLS_ALERT, 3, 3, 0, 2, 2, 10];

/// The TLS state of one transport. Its *supervisor* is the task that reloads the credentials and
/// applies them to the open connections.
#[derive(Debug)]
pub(crate) struct Endpoint {
    pub(super) tls: Tls,
    /// The open connections, as of the supervisor's last round.
    pub(super) links: Mutex<Vec<LinkStatus>>,
    /// When a plaintext client from each address last disconnected.
    pub(super) departed: Mutex<BTreeMap<String, Instant>>,
    budget: Budget,
    /// One permit, for which incoming handshakes queue before each step of their computation.
    turns: Semaphore,
    /// Starts the supervisor once, whether the transport first listens or first dials.
    pub(super) supervised: Once,
}

impl Endpoint {
    /// `sockets` is the limit of accepted sockets.
    pub(crate) fn new(tls: Tls, sockets: usize) -> Self {
        let budget = Budget::new(sockets);
        let turns = Semaphore::new(1);
        Self {
            tls,
            links: Mutex::default(),
            departed: Mutex::default(),
            budget,
            turns,
            supervised: Once::new(),
        }
    }

    /// Checks that the credentials belong to the node that opens the transport.
    pub(crate) fn check_node(&self, node: &Local, insecure: bool) -> Result<(), TransportError> {
        let checked = self.tls.check_node(&node.cluster, &node.name, insecure);
        checked.map_err(|error| TransportError::Other(error.to_string()))
    }

    /// Runs the handshake of an accepted socket, unless newer handshakes displace it from the
    /// budget. Returns `None` for a plaintext socket that the mode allows.
    pub(crate) async fn accept(
        &self,
        socket: &Socket,
        from: IpAddr,
    ) -> io::Result<Option<Session>> {
        let mut slot = self.budget.enter(from);
        tokio::select! {
            biased;
            () = slot.displaced() => Err(io::Error::new(
                io::ErrorKind::QuotaExceeded,
                "too many unfinished TLS handshakes",
            )),
            session = self.accept_admitted(socket, from) => session,
        }
    }

    /// Tells TLS from plaintext by the first byte, which stays in the socket for the next reader.
    async fn accept_admitted(&self, socket: &Socket, from: IpAddr) -> io::Result<Option<Session>> {
        let first = socket.peek().await?;
        let own = self.tls.credentials();
        if first == TLS_HANDSHAKE {
            let connection = ServerConnection::new(own.server.clone()).map_err(io::Error::other)?;
            let turns = Some(&self.turns);
            let session =
                Session::establish(connection.into(), socket.stream(), &own, turns).await?;
            // A proof has at least one certificate.
            if let Err(reason) = own.rules.check_source(&session.proof().chain[0], from).await {
                return Err(SecurityError::io(format!("the remote certificate {reason}")));
            }
            return Ok(Some(session));
        }
        if first != MAGIC[0] {
            return Err(io::Error::other(PreambleError::Magic));
        }
        if own.pem.mode != Mode::Require {
            return Ok(None);
        }
        // The dialler recognises the alert, and can report that TLS is required.
        refuse(socket.stream(), &PLAINTEXT_ALERT).await;
        Err(SecurityError::io("the remote side connected in plaintext, and TLS is required"))
    }

    /// Returns `None` if the mode dials in plaintext. A failed handshake never leads to plaintext.
    pub(crate) async fn connect(
        &self,
        socket: &Socket,
        address: &str,
    ) -> io::Result<Option<Session>> {
        let own = self.tls.credentials();
        if own.pem.mode == Mode::Accept {
            return Ok(None);
        }
        let name = if own.names_hosts {
            let reason = "no certificate can name this host; use a DNS name or an IP address";
            hosts::server_name(address).ok_or_else(|| SecurityError::io(reason))?
        } else {
            peer_name()
        };
        let connection = ClientConnection::new(own.client.clone(), name);
        let mut connection = connection.map_err(io::Error::other)?;
        // The ClientHello is sent here, so that the reply can be examined before rustls reads it. A
        // node without TLS replies with a plaintext welcome, which rustls would report only as
        // corrupt data.
        let mut hello = Vec::new();
        while connection.wants_write() {
            connection.write_tls(&mut hello)?;
        }
        socket.write(&hello).await?;
        let first = socket.peek().await.map_err(|error| {
            let hint = "the node may be stopping, or may run a version without TLS";
            io::Error::new(error.kind(), format!("{error} during the TLS handshake; {hint}"))
        })?;
        if first == MAGIC[0] {
            return Err(SecurityError::io(if own.names_hosts {
                "the node does not use TLS; give it a peer certificate, or connect without TLS"
            } else {
                "the node does not use TLS; start it with `--tls`, or connect without TLS"
            }));
        }
        Session::establish(connection.into(), socket.stream(), &own, None).await.map(Some)
    }

    pub(crate) fn dials_with_tls(&self) -> bool {
        self.tls.mode() != Mode::Accept
    }

    /// Checks that the current credentials allow an established socket.
    pub(crate) fn check(&self, socket: &Socket) -> Result<(), String> {
        check_socket(socket, &self.tls.credentials())
    }

    /// Keeps a short-lived plaintext client in the status, so that a migration does not miss it.
    pub(crate) fn plaintext_client_left(&self, address: &str) {
        let mut departed = lock(&self.departed);
        if departed.len() < LINKS_MAX || departed.contains_key(address) {
            departed.insert(address.to_owned(), Instant::now());
        }
    }

    pub(crate) fn status(&self) -> TlsStatus {
        let mut status = self.tls.status();
        status.links.clone_from(&lock(&self.links));
        status
    }
}

/// Checks that `own` still allows an established socket. The error is the reason to close it.
pub(super) fn check_socket(socket: &Socket, own: &Credentials) -> Result<(), String> {
    match socket.proof() {
        Some(proof) => proof.check(own, certificate::now()),
        None if own.pem.mode == Mode::Require => Err("TLS is now required".to_owned()),
        None => Ok(()),
    }
}
