//! Refusals of sockets and envelopes, with or without TLS.

use std::{io, net::Shutdown, time::Duration};

use socket2::SockRef;
use thiserror::Error;
use tokio::{net::TcpStream, time::timeout};

/// How long a refused socket stays open, so that a reset does not overtake the reason.
const REFUSAL_LINGER: Duration = Duration::from_millis(250);

/// The result of authorizing an envelope.
#[derive(Debug, PartialEq, Eq)]
#[cfg_attr(not(feature = "tls"), expect(dead_code, reason = "plaintext has no roles"))]
pub(crate) enum Verdict {
    Allow,
    /// Answer the request with this message instead of delivering it.
    Deny(String),
    /// End the link for this reason.
    Close(String),
}

/// A failure caused by certificates or TLS settings, which a retry alone does not fix.
#[derive(Debug, Error)]
#[error("{0}")]
pub(crate) struct SecurityError(String);

impl SecurityError {
    pub(crate) fn io(reason: impl Into<String>) -> io::Error {
        io::Error::other(Self(reason.into()))
    }

    pub(crate) fn caused(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|cause| cause.is::<Self>())
    }
}

pub(crate) fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "closed by the peer")
}

/// Sends `reply` and discards input until the remote party closes. Closing with unread input would
/// send a reset, which can destroy the reply.
pub(crate) async fn refuse(stream: &TcpStream, reply: &[u8]) {
    let _ = timeout(REFUSAL_LINGER, async {
        stream.writable().await?;
        stream.try_write(reply)?;
        SockRef::from(stream).shutdown(Shutdown::Write)?;
        loop {
            stream.readable().await?;
            tokio::task::coop::consume_budget().await;
            match stream.try_read(&mut [0; 1024]) {
                Ok(0) => return Ok(()),
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
                _ => {}
            }
        }
    })
    .await;
}
