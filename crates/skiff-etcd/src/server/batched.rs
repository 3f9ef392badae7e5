//! Lets the small responses of a connection share a system call, and notices its end.
//!
//! If a socket supports vectored writes, h2 writes each frame of 256 bytes or more by itself. If it
//! does not, h2 collects frames of up to 1 KiB, and writes a larger one in two parts.

use std::{
    io,
    mem::MaybeUninit,
    pin::Pin,
    sync::{
        Arc, Once,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll, ready},
};

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, BufWriter, ReadBuf};

use crate::{LOG_TARGET, service::Traffic};

/// The search for the end of the connection stops at this many unread bytes.
const AHEAD_MAX: usize = 4 << 10;

/// The frames that precede the first response of a connection fit into this many bytes.
const OPENING_BYTES: usize = 256;

/// A socket without vectored writes. Its buffer joins the two parts of a larger frame.
pub(super) struct Batched<S> {
    socket: BufWriter<S>,
    /// Bytes that `starts_with` or `check_open` has read. The next read returns them first.
    ahead: BytesMut,
    /// The bytes of output, counted only until they reach `OPENING_BYTES`.
    written: usize,
    traffic: Traffic,
    /// Counts the bytes that are read. `Unread` resets it whenever it measures the unread data.
    pub(super) arrived: Arc<AtomicUsize>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Batched<S> {
    pub(super) fn new(socket: S, traffic: Traffic) -> Self {
        Self {
            socket: BufWriter::new(socket),
            ahead: BytesMut::new(),
            written: 0,
            traffic,
            arrived: Arc::default(),
        }
    }

    /// Whether the client's first bytes are `prefix`. They remain unread.
    pub(super) async fn starts_with(&mut self, prefix: &[u8]) -> bool {
        while self.ahead.len() < prefix.len() && prefix.starts_with(&self.ahead) {
            let Ok(1..) = self.socket.read_buf(&mut self.ahead).await else { break };
        }
        self.ahead.starts_with(prefix)
    }

    /// Fails if the client has disconnected. hyper stops reading once any byte follows the HTTP/1
    /// request in flight, so an idle watch would keep its resources forever. It still flushes
    /// whenever its task wakes.
    fn check_open(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let mut space = [MaybeUninit::uninit(); AHEAD_MAX];
        while self.ahead.len() < AHEAD_MAX {
            let mut buffer = ReadBuf::uninit(&mut space);
            if Pin::new(&mut self.socket).poll_read(cx, &mut buffer)?.is_pending() {
                break;
            }
            if buffer.filled().is_empty() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            self.ahead.extend_from_slice(buffer.filled());
            // The reader may be waiting for these bytes.
            cx.waker().wake_by_ref();
        }
        Ok(())
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Batched<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let space = buffer.remaining();
        if self.ahead.is_empty() {
            ready!(Pin::new(&mut self.socket).poll_read(cx, buffer))?;
        } else {
            let count = self.ahead.len().min(space);
            buffer.put_slice(&self.ahead.split_to(count));
            // An upload would otherwise proceed in small steps.
            if buffer.remaining() > 0 {
                let _may_be_pending = Pin::new(&mut self.socket).poll_read(cx, buffer)?;
            }
        }
        let count = space - buffer.remaining();
        self.traffic.received.increment(count as u64);
        self.arrived.fetch_add(count, Ordering::Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Batched<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.written < OPENING_BYTES {
            self.written += bytes.len();
            report_malformed_request(&bytes[..bytes.len().min(OPENING_BYTES)]);
        }
        let count = ready!(Pin::new(&mut self.socket).poll_write(cx, bytes))?;
        self.traffic.sent.increment(count as u64);
        Poll::Ready(Ok(count))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.socket).poll_flush(cx))?;
        Poll::Ready(self.check_open(cx))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

/// h2 resets a malformed request without telling its caller, so only its output shows that.
fn report_malformed_request(output: &[u8]) {
    /// `RST_STREAM` on the first stream, with `PROTOCOL_ERROR`.
    const RESET: [u8; 13] = [0, 0, 4, 3, 0, 0, 0, 0, 1, 0, 0, 0, 1];
    static REPORTED: Once = Once::new();
    if output.windows(RESET.len()).any(|frame| frame == RESET) {
        REPORTED.call_once(|| {
            tracing::warn!(
                target: LOG_TARGET,
                "reset a malformed HTTP/2 request; etcd's Go client 3.5.0 sends an invalid \
                 authority, so upgrade such clients to 3.5.1 or later"
            );
        });
    }
}

#[cfg(test)]
mod tests {
    use metrics::Counter;
    use tokio::io::{join, sink};

    use super::*;

    #[tokio::test]
    async fn a_prefix_is_recognized_across_reads_and_remains_unread() {
        for (rest, matches) in [("RI *", true), ("OST", false), ("R", false)] {
            let traffic = Traffic { received: Counter::noop(), sent: Counter::noop() };
            let mut socket = Batched::new(join(b"P".chain(rest.as_bytes()), sink()), traffic);
            assert_eq!(socket.starts_with(b"PRI").await, matches);
            let mut all = String::new();
            socket.read_to_string(&mut all).await.unwrap();
            assert_eq!(all, format!("P{rest}"));
        }
    }
}
