//! Drives an HTTP/2 connection: its limits, keepalive and flow control.
//!
//! A *call* is the work for one request. Calls can run on the connection's own task, which saves a
//! task for each request, so that task alternates between the socket and its `Calls`.
//!
//! h2 buffers request data that no call has read yet, up to the window of each stream. `Unread`
//! charges that data to a pool that all connections share. If the pool runs out, a connection is
//! closed: either an older holder, which is *evicted*, or the one that needs the memory.

use std::{
    future::poll_fn,
    pin::{Pin, pin},
    sync::{Arc, Mutex},
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{FutureExt, Stream, StreamExt};
use h2::{Ping, PingPong, Reason, RecvStream, SendStream, server::Builder};
use http_body_util::BodyDataStream;
use hyper::{Request, body::Body, header::CONTENT_LENGTH};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    task::yield_now,
    time::{Instant, sleep_until, timeout},
};
use tonic::Code;

use super::{
    Response,
    calls::{Calls, Work},
    data_frames::Scanned,
    queue::Queue,
    tls::Refusal,
    unread::{FRAME_OVERHEAD, Unread},
};
use crate::{error::Error, lock, service::FRAME_HEADER};

/// The first bytes from a client.
pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The documented limit on the calls of one connection. A client holds back further calls, and each
/// watch stream or waiting lock counts for as long as it lasts.
const STREAMS_MAX: u32 = 16_384;
/// The limit on the headers of a request. It equals the default of hyper's HTTP/2 server.
const HEADER_BYTES_MAX: u32 = 16 << 10;
/// The bytes that a stream may have queued before its next response is built.
const SEND_BUFFER_BYTES: usize = 16 << 10;
/// A stream lets other calls run after it has added this many chunks to a queue that is not empty.
const BURST_CHUNKS: u64 = 32;
/// The request data that one call can have unread.
const STREAM_WINDOW: u32 = 64 << 10;
const CONNECTION_WINDOW: u32 = 16 << 20;
/// h2 closes a connection whose small unread frames exceed this. A burst of lease renewals has one
/// frame for each message, so the budget covers a whole window of the shortest messages. It is
/// `Unread` that bounds their memory.
const DATA_FRAME_BUDGET: usize = CONNECTION_WINDOW as usize / FRAME_HEADER * FRAME_OVERHEAD;

pub(super) type Responder = h2::server::SendResponse<Bytes>;

/// The body of a request. Reading it lets the client send more.
pub(super) struct Chunks {
    stream: RecvStream,
    last_received: Arc<Mutex<Instant>>,
    unread: Arc<Unread>,
}

/// Serves a connection until it ends. After `drain`, it ends with the calls in flight. `begin`
/// returns the work for a request, if that is to run on this task.
///
/// An error is a reason to log why the server closed the connection. A client that disconnects,
/// stops responding or breaks the protocol is not worth a warning, and gives `Ok`.
pub(super) async fn serve(
    socket: impl AsyncRead + AsyncWrite + Unpin,
    keepalive: Duration,
    unread: Arc<Unread>,
    drain: impl Future<Output = ()>,
    begin: impl Fn(Request<Chunks>, Responder) -> Option<Work>,
) -> Result<(), Refusal> {
    let handshake = Builder::new()
        .initial_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .data_frame_budget(DATA_FRAME_BUDGET)
        .max_header_list_size(HEADER_BYTES_MAX)
        .max_concurrent_streams(STREAMS_MAX)
        // A client may cancel all its calls at once.
        .max_pending_accept_reset_streams(STREAMS_MAX as usize)
        .max_send_buffer_size(SEND_BUFFER_BYTES)
        .handshake(Scanned::new(socket, Arc::clone(&unread)));
    // This has no timeout and ignores `drain`, because it waits for nothing from the client: the
    // caller has already received the `PREFACE`, and h2 only has to write its own settings.
    let Ok(mut connection) = handshake.await else { return Ok(()) };
    // h2 hands this out only once, and nothing has taken it yet.
    let Some(pings) = connection.ping_pong() else { return Ok(()) };
    let last_received = Arc::new(Mutex::new(Instant::now()));
    let mut vanished = pin!(vanished(pings, keepalive, &last_received));
    let mut evicted = pin!(unread.evicted());
    let mut drain = pin!(drain.fuse());
    let mut calls = Calls::default();
    poll_fn(|cx| {
        if vanished.poll_unpin(cx).is_ready() {
            connection.abrupt_shutdown(Reason::NO_ERROR);
            // One attempt to send the GOAWAY frame. Waiting for this client could take forever.
            let _may_be_blocked = connection.poll_closed(cx);
            return Poll::Ready(Ok(()));
        }
        // `drain` is fused, so this happens once. h2 sends a GOAWAY frame and a ping. `accept`
        // returns `None` once the client has answered the ping and the open streams have ended.
        if drain.poll_unpin(cx).is_ready() {
            connection.graceful_shutdown();
        }
        // `accept` also does all reading and writing on the socket, for the streams that are
        // already open too. When a call queues a response, h2 wakes this task to write it.
        while let Poll::Ready(accepted) = pin!(connection.accept()).poll(cx) {
            let Some(Ok((request, responder))) = accepted else { return Poll::Ready(Ok(())) };
            *lock(&last_received) = Instant::now();
            let request = request.map(|mut stream| {
                // This keeps a handle to the stream's flow control, and leaves the stream
                // unchanged.
                unread.add(&mut stream);
                Chunks {
                    stream,
                    last_received: Arc::clone(&last_received),
                    unread: Arc::clone(&unread),
                }
            });
            if let Some(call) = begin(request, responder) {
                calls.push(call);
            }
            // A cancelled call no longer counts towards h2's limit on streams, but stays in `calls`
            // until its next poll. A client that keeps opening and cancelling streams could pile
            // those up, so the calls get a turn before more are accepted.
            if calls.len() > STREAMS_MAX as usize {
                cx.waker().wake_by_ref();
                break;
            }
        }
        // The calls read first, so that only the data that they leave unread is charged to the
        // pool. A turn polls a limited number of the woken calls, and wakes this task for the rest.
        calls.turn(cx);
        // `reserve` learns the amount from the flow control of the added streams. It measures only
        // after enough new bytes have arrived.
        if evicted.poll_unpin(cx).is_ready() || !unread.reserve() {
            connection.abrupt_shutdown(Reason::ENHANCE_YOUR_CALM);
            // As above, one attempt to send the GOAWAY frame.
            let _may_be_blocked = connection.poll_closed(cx);
            let reason = "it sends more than its calls read, and the memory for that is used up";
            return Poll::Ready(Err(Refusal(reason.into())));
        }
        Poll::Pending
    })
    .await
}

/// Completes when a client has been idle for `interval`, and then ignores a ping for as long.
async fn vanished(mut pings: PingPong, interval: Duration, last_received: &Mutex<Instant>) {
    loop {
        let since = *lock(last_received);
        sleep_until(since + interval).await;
        if *lock(last_received) == since {
            let Ok(Ok(_)) = timeout(interval, pings.ping(Ping::opaque())).await else { return };
            *lock(last_received) = Instant::now();
        }
    }
}

/// Waits for `work`; `None` if the client cancels the request or disconnects first.
pub(super) async fn unless_reset<T>(
    responder: &mut Responder,
    mut work: Pin<&mut impl Future<Output = T>>,
) -> Option<T> {
    poll_fn(|cx| match work.poll_unpin(cx) {
        Poll::Ready(output) => Poll::Ready(Some(output)),
        Poll::Pending => responder.poll_reset(cx).map(|_| None),
    })
    .await
}

/// Sends a response that has no trailers; `None` if the stream is reset.
pub(super) async fn respond(
    mut responder: Responder,
    response: Response,
    queue: Queue,
) -> Option<()> {
    let (mut head, body) = response.into_parts();
    if let Some(length) = body.size_hint().exact() {
        head.headers.insert(CONTENT_LENGTH, length.into());
    }
    let mut stream = responder.send_response(hyper::Response::from_parts(head, ()), false).ok()?;
    let Ok(()) = send_all(&mut stream, BodyDataStream::new(body), queue).await?;
    stream.send_data(Bytes::new(), true).ok()
}

/// Sends chunks as fast as the client reads, up to the first error; `None` if the stream is reset.
pub(super) async fn send_all<E>(
    stream: &mut SendStream<Bytes>,
    mut chunks: impl Stream<Item = Result<Bytes, E>> + Unpin,
    queue: Queue,
) -> Option<Result<(), E>> {
    let mut burst = 0;
    loop {
        let next = poll_fn(|cx| match chunks.poll_next_unpin(cx) {
            // Sending the chunk reveals a reset too.
            Poll::Ready(chunk) => Poll::Ready(Some(chunk)),
            Poll::Pending => stream.poll_reset(cx).map(|_| None),
        });
        let chunk = match next.await?.transpose() {
            Ok(Some(chunk)) => chunk,
            end => return Some(end.map(drop)),
        };
        // An empty queue takes a chunk without capacity. h2 wakes a stream whenever it grants some,
        // which would double the polls of a client that keeps up.
        if !queue.is_empty() {
            burst += 1;
            if burst % BURST_CHUNKS == 0 {
                yield_now().await;
            }
            // An idle stream must reserve nothing, because the connection's window is shared.
            stream.reserve_capacity(1);
            while stream.capacity() == 0 {
                poll_fn(|cx| stream.poll_capacity(cx)).await?.ok()?;
            }
        }
        // A reset drops the stream's queued responses, which ends this wait.
        stream.send_data(queue.admit(chunk).await, false).ok()?;
    }
}

impl Stream for Chunks {
    type Item = Result<Bytes, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        Poll::Ready(ready!(self.stream.poll_data(cx)).map(|chunk| {
            let chunk = chunk.map_err(|error| Error::other(Code::Cancelled, error))?;
            let _closed = self.stream.flow_control().release_capacity(chunk.len());
            self.unread.release(self.stream.stream_id(), chunk.len());
            *lock(&self.last_received) = Instant::now();
            Ok(chunk)
        }))
    }
}

impl Drop for Chunks {
    fn drop(&mut self) {
        self.unread.remove(&self.stream);
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;
    use crate::server::unread::Pool;

    #[tokio::test]
    async fn a_client_that_ignores_a_ping_is_disconnected() {
        const PING: [u8; 9] = [0, 0, 8, 6, 0, 0, 0, 0, 0];
        let (mut client, server) = duplex(1024);
        let mut received = Vec::new();
        client.write_all(PREFACE).await.unwrap();
        let unread = Unread::new(Pool::new(0), Arc::default());
        let ended = serve(server, Duration::from_millis(50), unread, pending(), |_, _| None).await;
        assert!(ended.is_ok());
        client.read_to_end(&mut received).await.unwrap();
        assert!(received.windows(PING.len()).any(|frame| frame == PING));
    }
}
