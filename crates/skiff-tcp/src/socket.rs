//! A connected socket, with or without TLS.

use std::{
    io,
    net::{Shutdown, SocketAddr},
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::BytesMut;
use socket2::SockRef;
use tokio::{net::TcpStream, time::timeout};

use crate::{
    admission::Permit,
    counters::{Tally, count_bytes},
    lock::lock,
    platform,
    preamble::{MAGIC, PreambleError},
    refusal::closed,
    tls::{Proof, Session},
};

/// The first bytes of a TLS handshake record and of a TLS alert record.
pub(crate) const TLS_HANDSHAKE: u8 = 0x16;
pub(crate) const TLS_ALERT: u8 = 0x15;

/// One reader and one writer may use a socket at the same time.
#[derive(Debug)]
pub(crate) struct Socket {
    stream: TcpStream,
    tls: Option<Session>,
    /// Plaintext that the handshake has read but not consumed.
    unread: Mutex<BytesMut>,
    tally: Arc<Tally>,
    /// An accepted socket's place in the connection limits.
    _permit: Option<Permit>,
}

impl Socket {
    pub(crate) fn accepted(
        stream: TcpStream,
        permit: Permit,
        tally: &Arc<Tally>,
    ) -> io::Result<Self> {
        Self::new(stream, Some(permit), tally)
    }

    /// Connects to `address` within `limit`.
    pub(crate) async fn dial(
        address: SocketAddr,
        limit: Duration,
        tally: &Arc<Tally>,
    ) -> io::Result<Self> {
        match timeout(limit, TcpStream::connect(address)).await {
            Ok(stream) => Self::new(stream?, None, tally),
            Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, "connection timed out")),
        }
    }

    fn new(stream: TcpStream, permit: Option<Permit>, tally: &Arc<Tally>) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        let socket = SockRef::from(&stream);
        socket.set_keepalive(true)?;
        platform::limit_unsent_bytes(&socket)?;
        let tally = Arc::clone(tally);
        Ok(Self { stream, tls: None, unread: Mutex::default(), tally, _permit: permit })
    }

    pub(crate) const fn stream(&self) -> &TcpStream {
        &self.stream
    }

    /// Passes all further traffic through `session`, if there is one.
    pub(crate) fn secured(self, session: Option<Session>) -> Self {
        Self { tls: session, ..self }
    }

    /// The remote party's verified certificate; `None` for plaintext.
    pub(crate) fn proof(&self) -> Option<&Proof> {
        self.tls.as_ref().map(Session::proof)
    }

    /// The remote party's identity as a URI; `None` for plaintext.
    pub(crate) fn identity(&self) -> Option<&str> {
        self.proof().map(Proof::uri)
    }

    /// Writes without waiting, and returns how many bytes have reached the kernel. After
    /// `WouldBlock` the next call must pass the same bytes, because TLS may have sent a part.
    pub(crate) fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        let written = match &self.tls {
            Some(session) => session.try_write(&self.stream, bytes)?,
            None => self.stream.try_write(bytes)?,
        };
        count_bytes(&self.tally.sent_bytes, written);
        Ok(written)
    }

    /// The encrypted bytes sent so far. It advances while `try_write` reports `WouldBlock`.
    pub(crate) fn encrypted_bytes(&self) -> u64 {
        self.tls.as_ref().map_or(0, Session::sent_bytes)
    }

    pub(crate) const fn is_encrypted(&self) -> bool {
        self.tls.is_some()
    }

    /// Reads without waiting, and returns the number of bytes that arrived. With TLS, fewer or none
    /// may be appended. The end of the stream is an error.
    pub(crate) fn try_read(&self, into: &mut BytesMut) -> io::Result<usize> {
        let read = match &self.tls {
            Some(session) => session.try_read(&self.stream, into),
            None => platform::try_read(&self.stream, into.capacity() - into.len(), || {
                self.stream.try_read_buf(into)
            }),
        };
        match read? {
            0 => Err(closed()),
            bytes => {
                count_bytes(&self.tally.received_bytes, bytes);
                Ok(bytes)
            }
        }
    }

    /// Writes all of `bytes`.
    pub(crate) async fn write(&self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            self.stream.writable().await?;
            match self.try_write(bytes) {
                Ok(written) => bytes = &bytes[written..],
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Takes the bytes that arrived together with the handshake.
    pub(crate) fn take_unread(&self) -> BytesMut {
        std::mem::take(&mut *lock(&self.unread))
    }

    async fn read_more(&self) -> io::Result<()> {
        self.stream.readable().await?;
        tokio::task::coop::consume_budget().await;
        match self.try_read(&mut lock(&self.unread)) {
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => Err(error),
            _ => Ok(()),
        }
    }

    /// Reads a preamble or a welcome. Fails at the first byte that differs from the magic.
    pub(crate) async fn read_greeting<const LENGTH: usize>(&self) -> io::Result<[u8; LENGTH]> {
        loop {
            {
                let mut unread = lock(&self.unread);
                if unread.iter().zip(MAGIC).any(|(got, expected)| *got != expected) {
                    return Err(io::Error::other(PreambleError::Magic));
                }
                if let Some(greeting) = unread.first_chunk().copied() {
                    drop(unread.split_to(LENGTH));
                    return Ok(greeting);
                }
            }
            self.read_more().await?;
        }
    }

    /// Waits for the first byte on the wire, without consuming it.
    pub(crate) async fn peek(&self) -> io::Result<u8> {
        let mut byte = [0];
        if self.stream.peek(&mut byte).await? == 0 { Err(closed()) } else { Ok(byte[0]) }
    }

    /// Waits until the remote party closes the socket, or sends data before its turn.
    pub(crate) async fn gone(&self) -> io::Error {
        while lock(&self.unread).is_empty() {
            if let Err(error) = self.read_more().await {
                return error;
            }
        }
        io::Error::other(PreambleError::Early)
    }

    /// Ends both directions now, even if the socket is still shared.
    pub(crate) fn shut(&self) {
        if let Some(session) = &self.tls {
            session.close(&self.stream);
        }
        // It may be closed already.
        let _ = SockRef::from(&self.stream).shutdown(Shutdown::Both);
    }
}
