//! Counts the DATA frames that an HTTP/2 connection has received and no call has read.
//!
//! h2 queues each frame on its own, so a lease renewal of a few bytes takes far more memory than
//! its length. h2 reports only the bytes of its queues. `Scanned` therefore follows the frame
//! headers as they pass from the socket to h2, and `Unread` charges for the frames that it finds.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{http2::PREFACE, unread::Unread};

/// A header has three bytes of length, the type, the flags and four bytes of stream ID.
const HEADER_BYTES: usize = 9;
const DATA: u8 = 0;
const END_STREAM: u8 = 1;
/// The top bit of a stream ID is reserved.
const STREAM_ID_MASK: u32 = u32::MAX >> 1;

/// The socket of an HTTP/2 connection, from its first byte on.
pub(super) struct Scanned<S> {
    socket: S,
    scanner: Scanner,
    unread: Arc<Unread>,
}

/// Finds the frame headers in bytes that arrive in arbitrary chunks. h2 validates the frames.
struct Scanner {
    /// The bytes before the next header.
    skip: usize,
    header: [u8; HEADER_BYTES],
    /// The bytes of the header that have arrived.
    header_length: usize,
}

impl<S> Scanned<S> {
    pub(super) const fn new(socket: S, unread: Arc<Unread>) -> Self {
        Self { socket, scanner: Scanner::new(), unread }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Scanned<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { socket, scanner, unread } = self.get_mut();
        let start = buffer.filled().len();
        ready!(Pin::new(socket).poll_read(cx, buffer))?;
        scanner.scan(&buffer.filled()[start..], |stream| unread.add_frame(stream));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Scanned<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

impl Scanner {
    const fn new() -> Self {
        Self { skip: PREFACE.len(), header: [0; HEADER_BYTES], header_length: 0 }
    }

    /// Passes the stream ID of each DATA frame to `found`. It omits empty frames, which h2 limits
    /// itself, and a stream's last frame, so that most unary calls need no bookkeeping.
    fn scan(&mut self, mut bytes: &[u8], mut found: impl FnMut(u32)) {
        loop {
            let skipped = self.skip.min(bytes.len());
            self.skip -= skipped;
            bytes = &bytes[skipped..];
            let count = bytes.len().min(HEADER_BYTES - self.header_length);
            self.header[self.header_length..][..count].copy_from_slice(&bytes[..count]);
            self.header_length += count;
            bytes = &bytes[count..];
            if self.header_length < HEADER_BYTES {
                return;
            }
            let [high, middle, low, kind, flags, stream @ ..] = self.header;
            self.header_length = 0;
            self.skip = u32::from_be_bytes([0, high, middle, low]) as usize;
            if kind == DATA && flags & END_STREAM == 0 && self.skip > 0 {
                found(u32::from_be_bytes(stream) & STREAM_ID_MASK);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_frames_found_do_not_depend_on_chunk_boundaries() {
        let frames: [&[u8]; 6] = [
            PREFACE,
            b"\0\0\x01\x01\x04\0\0\0\x01h",
            // This content looks like a frame.
            b"\0\0\x0a\0\0\0\0\0\x01\0\0\x01\0\0\0\0\0\x09d",
            b"\0\0\0\0\0\0\0\0\x03",
            b"\0\0\x01\0\x01\0\0\0\x05d",
            b"\0\0\x01\0\0\x80\0\0\x07d",
        ];
        let bytes = frames.concat();
        for size in 1..=bytes.len() {
            let mut scanner = Scanner::new();
            let mut streams = Vec::new();
            for chunk in bytes.chunks(size) {
                scanner.scan(chunk, |stream| streams.push(stream));
            }
            assert_eq!(streams, [1, 7]);
        }
    }
}
