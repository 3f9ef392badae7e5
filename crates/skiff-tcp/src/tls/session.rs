//! Moves bytes between a rustls connection and a non-blocking socket.
//!
//! Both sides present a certificate. The *dialler* is the TLS client, and the accepting side is the
//! TLS server. A session keeps a `Proof`: the remote party's verified chain and the identity in it,
//! from which its messages are authorized.

use std::{
    fmt,
    io::{self, BufRead, IoSlice, Read, Write},
    sync::Mutex,
};

use bytes::BytesMut;
use rustls::{AlertDescription, Connection, Error, pki_types::UnixTime};
use tokio::{net::TcpStream, sync::Semaphore};

use super::{Proof, certificate::date, credentials::Credentials, hosts, rejection::rejection};
use crate::{
    lock::lock,
    platform,
    refusal::{SecurityError, closed, refuse},
};

/// The most bytes per read from the socket. rustls itself would read 4 KiB at a time.
const READ_MAX: usize = 32 << 10;

/// An established TLS session. After each call, rustls holds no decrypted bytes, and no encrypted
/// bytes that were reported as written, so the socket's readiness tells when to call again.
pub(crate) struct Session {
    state: Mutex<State>,
    proof: Proof,
    /// When this side's certificate expires, to explain an alert.
    own_expiry: i64,
}

struct State {
    connection: Connection,
    /// The plaintext bytes that rustls has encrypted, but that have not completely reached the
    /// kernel. The caller passes them again, and they must not be encrypted twice.
    unconfirmed: usize,
    /// The encrypted bytes that have reached the kernel.
    sent_bytes: u64,
}

impl Session {
    /// Runs the handshake with this side's credentials, `own`. The caller applies the timeout.
    ///
    /// The accepting side passes `turns`, a semaphore with one permit that all its handshakes
    /// share. They yield one at a time before they compute, so that many of them do not delay
    /// heartbeats.
    pub(super) async fn establish(
        connection: Connection,
        stream: &TcpStream,
        own: &Credentials,
        turns: Option<&Semaphore>,
    ) -> io::Result<Self> {
        // `Proof` verifies the chain against reloaded credentials as of the handshake, so that a
        // reload does not end a connection because of expiry.
        let began = UnixTime::now();
        let own_expiry = own.status.first_to_expire().not_after;
        let mut state = State { connection, unconfirmed: 0, sent_bytes: 0 };
        loop {
            // The flush comes first, because the remote party needs this side's last handshake
            // message.
            state.flush_all(stream).await?;
            if !state.connection.is_handshaking() {
                break;
            }
            stream.readable().await?;
            match state.connection.read_tls(&mut NonBlocking(stream)) {
                Ok(0) => return Err(closed()),
                // Readiness can be spurious.
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => continue,
                result => result?,
            };
            // `process_new_packets` does the expensive cryptography. The permit is held across the
            // yield, so other tasks run before the next handshake gets this far.
            if let Some(turns) = turns {
                let _turn = turns.acquire().await;
                tokio::task::yield_now().await;
            }
            if let Err(error) = state.connection.process_new_packets() {
                // Sends the alert that tells the remote party why the handshake failed. A failure
                // to send it is ignored, because the TLS error is the one to report.
                let _closed = state.flush(stream);
                // Only the accepting side has `turns`. It keeps the socket open for a moment,
                // because closing with unread input sends a reset, which can destroy the alert.
                if turns.is_some() {
                    refuse(stream, &[]).await;
                }
                return Err(explain(&error, own_expiry, own.names_hosts));
            }
        }
        // `is_server` describes the remote party.
        let is_server = matches!(state.connection, Connection::Client(_));
        let chain = state.connection.peer_certificates().unwrap_or_default();
        // rustls has verified the chain. `Proof::new` also checks that it belongs to this cluster,
        // that a server is a node, and that the trusted CA has not expired.
        let proof = Proof::new(chain, is_server, began, own).map_err(SecurityError::io)?;
        Ok(Self { state: Mutex::new(state), proof, own_expiry })
    }

    pub(crate) const fn proof(&self) -> &Proof {
        &self.proof
    }

    pub(crate) fn sent_bytes(&self) -> u64 {
        lock(&self.state).sent_bytes
    }

    /// Encrypts and sends a prefix of `bytes`, and returns its length once all of it has reached
    /// the kernel. After `WouldBlock`, the next call must pass the same bytes.
    pub(crate) fn try_write(&self, stream: &TcpStream, bytes: &[u8]) -> io::Result<usize> {
        let mut state = lock(&self.state);
        if state.unconfirmed == 0 {
            state.flush(stream)?;
            state.unconfirmed = state.connection.writer().write(bytes)?;
        }
        state.flush(stream)?;
        match std::mem::take(&mut state.unconfirmed).min(bytes.len()) {
            0 if !bytes.is_empty() => Err(io::ErrorKind::WriteZero.into()),
            written => Ok(written),
        }
    }

    /// Returns the number of bytes that arrived, or 0 at the end of the stream.
    pub(crate) fn try_read(&self, stream: &TcpStream, into: &mut BytesMut) -> io::Result<usize> {
        // The last read of the handshake may have included data.
        match lock(&self.state).drain(into) {
            Some(0) => {}
            other => return Ok(other.unwrap_or(0)),
        }
        let mut buffer = [0; READ_MAX];
        let length = platform::try_read(stream, READ_MAX, || stream.try_read(&mut buffer))?;
        let mut encrypted = &buffer[..length];
        let mut state = lock(&self.state);
        while !encrypted.is_empty() && state.connection.read_tls(&mut encrypted)? > 0 {
            if let Err(error) = state.connection.process_new_packets() {
                let _closed = state.flush(stream);
                return Err(explain(&error, self.own_expiry, self.proof.names_hosts));
            }
            // Decrypted bytes must not stay in rustls, because the socket would not become readable
            // for them.
            state.drain(into);
        }
        Ok(length)
    }

    /// Announces the end of the session, if that is possible without waiting.
    pub(crate) fn close(&self, stream: &TcpStream) {
        let mut state = lock(&self.state);
        state.connection.send_close_notify();
        let _closed = state.flush(stream);
    }
}

impl State {
    fn flush(&mut self, stream: &TcpStream) -> io::Result<()> {
        while self.connection.wants_write() {
            self.sent_bytes += self.connection.write_tls(&mut NonBlocking(stream))? as u64;
        }
        Ok(())
    }

    async fn flush_all(&mut self, stream: &TcpStream) -> io::Result<()> {
        loop {
            match self.flush(stream) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    stream.writable().await?
                }
                done => return done,
            }
        }
    }

    /// Moves all decrypted bytes to `into` and counts them. Returns `None` if there are none and
    /// the remote party has ended the session.
    fn drain(&mut self, into: &mut BytesMut) -> Option<usize> {
        let mut reader = self.connection.reader();
        let before = into.len();
        while let Ok(chunk) = reader.fill_buf() {
            let length = chunk.len();
            if length == 0 {
                return Some(into.len() - before).filter(|moved| *moved > 0);
            }
            into.extend_from_slice(chunk);
            reader.consume(length);
        }
        Some(into.len() - before)
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").field("remote", &self.proof.uri()).finish_non_exhaustive()
    }
}

struct NonBlocking<'a>(&'a TcpStream);

impl Read for NonBlocking<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.try_read(buffer)
    }
}

impl Write for NonBlocking<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Describes a failure. In TLS 1.3 a dialler learns of its own rejection only from an alert at its
/// first read after the handshake.
fn explain(error: &Error, own_expiry: i64, names_hosts: bool) -> io::Error {
    use AlertDescription as Alert;
    let rejected = |why: &str| format!("the remote side rejected the local certificate: {why}");
    SecurityError::io(match error {
        Error::InvalidCertificate(_) if names_hosts => {
            format!("the remote certificate {}", hosts::rejection(error))
        }
        Error::InvalidCertificate(_) => format!("the remote certificate {}", rejection(error)),
        Error::NoCertificatesPresented => "the remote side presented no certificate".to_owned(),
        Error::PeerIncompatible(_) => format!("the remote side must support TLS 1.3 ({error})"),
        Error::AlertReceived(Alert::CertificateExpired) => rejected(&format!(
            "it is expired or not yet valid; it is valid until {}, so renew it or check both clocks",
            date(own_expiry)
        )),
        Error::AlertReceived(Alert::CertificateRevoked) => rejected("it is revoked"),
        Error::AlertReceived(Alert::UnknownCA | Alert::DecryptError) if names_hosts => rejected(
            "unknown CA; the remote CAs, and any revocation lists, must include its issuer",
        ),
        Error::AlertReceived(Alert::UnknownCA | Alert::DecryptError) => {
            rejected("unknown CA; the remote ca.crt, and any crl.pem, must include its issuer")
        }
        Error::AlertReceived(Alert::CertificateRequired) => rejected("it has received none"),
        Error::AlertReceived(Alert::UnsupportedCertificate) => {
            rejected("its type or its extended key usage is unsuitable; a client needs clientAuth")
        }
        Error::AlertReceived(Alert::BadCertificate | Alert::CertificateUnknown) => {
            rejected("it does not pass verification; the remote node's log gives the reason")
        }
        _ => return io::Error::new(io::ErrorKind::InvalidData, format!("TLS failure: {error}")),
    })
}
