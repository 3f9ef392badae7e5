//! One *lane* of a link: its socket, its send queue and its reader. A *link* is a connection while
//! it is up. A node's link has separate lanes for control messages, log entries and snapshots.
//!
//! A socket carries *frames*. Each is an *envelope*, which is one message, or a *marker* for the
//! transport itself. A *host* runs many Raft groups in one process. They share a link, on which
//! each group has a numbered *channel*, given in `Envelope::group`.
//!
//! The socket can be replaced without losing or reordering a frame, which a *renewal* of the TLS
//! credentials needs. Each side ends its output on the old socket with a `Switch` marker and
//! continues on the new one. The *dialler*, which opened the link, goes first.

use std::{
    io,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use skiff_transport::{
    Envelope,
    wire::{self, WireError},
};
use tokio::{sync::Notify, time::timeout};
use tokio_util::sync::CancellationToken;

use crate::{
    frame::{FrameError, Frames, Marker},
    lock::lock,
    memory::{LargeReader, OVERDUE_CHECK_INTERVAL, Pool, Reservation},
    outbox::Outbox,
    socket::Socket,
};

/// A reader lets the other tasks run after this many messages in a row. A large batch then moves
/// through client, leader and followers in parts, and they work at the same time.
const BURST: usize = 128;
/// The limit across all channels of a host. It is higher, because a reader that falls behind the
/// groups causes elections.
const CHANNELS_BURST: usize = 16_384;

/// How long a replacement socket waits for the `Switch` marker.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(30);

/// The destination of a link's input. An error ends the link.
pub(crate) trait Receiver: Send + Sync + 'static {
    /// A lane begins to read from this socket. Fails if the socket's certificate does not allow the
    /// link, or if there are too many clients.
    fn start(&self, socket: &Socket) -> Result<(), Ended>;

    /// The memory for the large frames of this link.
    fn pool(&self) -> &Pool;

    fn receive(&self, envelope: Envelope, socket: &Socket) -> Result<(), Ended>;

    /// The other side sent something of a kind that this version does not know.
    fn unknown(&self, error: &WireError);
}

/// Why a link ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Ended {
    #[error("{0}")]
    Io(io::Error),
    #[error("invalid data from the peer: {0}")]
    Frame(FrameError),
    #[error("invalid message from the peer: {0}")]
    Envelope(WireError),
    #[error("no data received within the idle timeout")]
    Silent,
    #[error("the peer read no data within the idle timeout")]
    Stalled,
    #[error("the peer sends a large frame too slowly, while other connections wait for memory")]
    TooSlow,
    #[error("no memory became free for a frame of {0} bytes; other connections are using it")]
    NoMemory(usize),
    #[error("a connection task panicked")]
    Broken,
    #[error("too many client connections")]
    OverQuota,
    /// The remote party's certificate, or the lack of one, does not allow the link.
    #[error("{0}")]
    Forbidden(String),
}

#[derive(Debug)]
pub(crate) struct Lane {
    pub(crate) outbox: Outbox,
    /// The number of reads. The link counts the peer as silent while this does not grow.
    pub(crate) reads: AtomicU64,
    input: Mutex<Input>,
}

#[derive(Debug)]
struct Input {
    socket: Arc<Socket>,
    next: Option<Replacement>,
}

/// A replacement socket from which the lane does not read yet.
#[derive(Debug)]
struct Replacement {
    /// The socket to continue on after a `Switch` marker.
    socket: Arc<Socket>,
    /// When the socket arrived.
    since: Instant,
}

/// The order in which the lanes begin to deliver. The hello on the control lane must come first,
/// because it tells the node who sends the other messages.
pub(crate) enum Turn {
    /// The control lane, which cancels the token after its first message.
    First(CancellationToken),
    /// Waits for the first lane for at most this long.
    Second(CancellationToken, Duration),
}

impl Lane {
    pub(crate) fn new(socket: Arc<Socket>) -> Self {
        let outbox = Outbox::new(socket.clone());
        Self { outbox, reads: AtomicU64::new(0), input: Mutex::new(Input { socket, next: None }) }
    }

    /// The sockets in use for reading and for writing, which differ during a replacement.
    pub(crate) fn sockets(&self) -> [Arc<Socket>; 2] {
        let reading = lock(&self.input).socket.clone();
        [reading, self.outbox.socket()]
    }

    pub(crate) fn is_switching(&self) -> bool {
        lock(&self.input).next.is_some()
    }

    pub(crate) fn set_next(&self, socket: Arc<Socket>) {
        lock(&self.input).next = Some(Replacement { socket, since: Instant::now() });
    }

    /// Drops a replacement socket that the remote side has not switched to in time.
    pub(crate) fn expire_next(&self) {
        lock(&self.input).next.take_if(|next| next.since.elapsed() > SWITCH_TIMEOUT);
    }

    /// Delivers envelopes until the link ends. Notifies `renewal` if the remote side asks for one.
    pub(crate) async fn read(
        &self,
        to: &impl Receiver,
        limit: usize,
        turn: Turn,
        renewal: &Notify,
    ) -> Ended {
        let mut reader = Reader {
            to,
            renewal,
            turn: Some(turn),
            burst: 0,
            channel: 0,
            channel_start: 0,
            reservation: None,
        };
        loop {
            let socket = lock(&self.input).socket.clone();
            if let Err(ended) = reader.until_switch(&socket, limit, &self.reads).await {
                return ended;
            }
            let mut input = lock(&self.input);
            let Some(Replacement { socket: next, .. }) = input.next.take() else {
                return Ended::Io(io::Error::other("the peer switched to an unknown socket"));
            };
            // The listener answers the dialler's marker with its own. The dialler has switched
            // already, so this has no effect there.
            self.outbox.switch_to(&next);
            input.socket = next;
        }
    }
}

/// The state of a lane's reader that outlasts the replacement of its socket.
struct Reader<'a, R> {
    to: &'a R,
    renewal: &'a Notify,
    /// `None` from the lane's first message on.
    turn: Option<Turn>,
    /// The frames since the task last yielded.
    burst: usize,
    /// The last message's channel.
    channel: u64,
    /// The value of `burst` when `channel` last changed; zero if that was in an earlier burst.
    channel_start: usize,
    /// The memory of the large frame that is arriving.
    reservation: Option<Reservation>,
}

impl<R: Receiver> Reader<'_, R> {
    /// Reads `socket` and delivers its envelopes, until a `Switch` marker arrives. An error ends
    /// the link. `limit` is the longest allowed frame, and `reads` is `Lane::reads`.
    ///
    /// Bytes after the marker are discarded, so that none is attributed to the next socket.
    async fn until_switch(
        &mut self,
        socket: &Socket,
        limit: usize,
        reads: &AtomicU64,
    ) -> Result<(), Ended> {
        self.to.start(socket)?;
        let mut frames = Frames::new(limit);
        // A TLS read appends whole records, so a large frame's buffer needs space beyond its end.
        if socket.is_encrypted() {
            frames.expect_records();
        }
        // The first frames may have arrived in the same read as the end of the handshake.
        frames.buffer().extend_from_slice(&socket.take_unread());
        let mut large_reader = LargeReader::default();
        while !self.deliver(&mut frames, socket).await? {
            // A frame that is too large for the socket's own buffer reserves its whole length from
            // a shared pool before any more of it is read. During the wait, TCP's flow control
            // holds the sender back, and `reserve` advances `reads` so that the peer does not count
            // as silent.
            if let Some(length) = frames.missing_buffer() {
                // Boxed, so that this rarely needed future does not enlarge every reader's task.
                let reservation = Box::pin(self.to.pool().reserve(length, reads)).await;
                self.reservation = Some(reservation.ok_or(Ended::NoMemory(length))?);
                frames.allocate(length);
            }
            // `try_read` never yields, so a busy socket would otherwise keep the runtime's worker
            // from other tasks.
            tokio::task::coop::consume_budget().await;
            // `try_read` never returns `Ok(0)`: it reports the end of the stream as an error.
            match socket.try_read(frames.buffer()) {
                Ok(bytes) => {
                    frames.took(bytes);
                    reads.fetch_add(1, Ordering::Relaxed);
                    // Only a few sockets may have a large read buffer, because there can be
                    // thousands. A socket is busy if its last read was large.
                    if frames.is_busy() {
                        large_reader.claim(self.to.pool(), &mut frames);
                    } else if self.reservation.is_none() {
                        // An idle socket gets here with each keepalive. A release replaces the
                        // buffer, so it must not happen while a reserved frame is arriving in it.
                        large_reader.release_if_idle(&mut frames);
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    // A frame is overdue if it arrives too slowly while other readers wait for
                    // memory. That is checked only when the socket is empty, so that the sender is
                    // not blamed for this reader's delay.
                    if self.reservation.as_ref().is_some_and(|it| it.is_overdue(frames.received()))
                    {
                        return Err(Ended::TooSlow);
                    }
                    // The socket is empty and the task is about to wait, which ends the burst.
                    self.burst = 0;
                    self.channel_start = 0;
                    self.readable(socket).await.map_err(Ended::Io)?;
                }
                Err(error) => return Err(Ended::Io(error)),
            }
        }
        Ok(())
    }

    /// Waits for input. With a reservation it may return early, so that a sender cannot keep the
    /// memory by sending nothing.
    async fn readable(&self, socket: &Socket) -> io::Result<()> {
        if self.reservation.is_none() {
            return socket.stream().readable().await;
        }
        let wait = Box::pin(timeout(OVERDUE_CHECK_INTERVAL, socket.stream().readable()));
        wait.await.unwrap_or(Ok(()))
    }

    /// Delivers all complete frames. Returns `true` at a `Switch` marker.
    async fn deliver(&mut self, frames: &mut Frames, socket: &Socket) -> Result<bool, Ended> {
        while let Some(payload) = frames.next().map_err(Ended::Frame)? {
            // The reservation ends with the delivery of its frame. The receiver's own limits apply
            // from there on.
            let _reservation = self.reservation.take();
            self.burst += 1;
            // Yields after `BURST` consecutive messages of one channel, or `CHANNELS_BURST` in all.
            // Except on a link to a host, every message has channel 0. The frame in hand is the
            // first of the next burst.
            if self.burst > CHANNELS_BURST.min(self.channel_start + BURST) {
                self.burst = 1;
                self.channel_start = 0;
                tokio::task::yield_now().await;
            }
            match Marker::of(&payload) {
                // A keepalive has already served its purpose by advancing `reads`.
                Some(Marker::Keepalive) => continue,
                Some(Marker::Switch) => return Ok(true),
                // The listener has a new certificate, and asks this side to dial new sockets.
                Some(Marker::Renew) => {
                    self.renewal.notify_one();
                    continue;
                }
                None => {}
            }
            let decoded = wire::decode(payload);
            // The first message of another lane must not overtake the hello on the control lane.
            // After the timeout it is delivered anyway: a lane reads nothing while it waits, so a
            // longer wait could end the link as silent. A first message of an unknown kind uses up
            // the turn without a wait, so the next one can overtake the hello too.
            //
            // Overtaking is never needed, only tolerated: it costs time, but not safety. Before the
            // hello, a node drops entries and snapshot chunks as if they were lost, and closes the
            // link on a request or an answer.
            let turn = self.turn.take();
            if let (Ok(_), Some(Turn::Second(other, most))) = (&decoded, &turn) {
                let _ = timeout(*most, other.cancelled()).await;
            }
            match decoded {
                Ok(envelope) => {
                    if envelope.group != self.channel {
                        self.channel = envelope.group;
                        self.channel_start = self.burst;
                    }
                    self.to.receive(envelope, socket)?;
                }
                // A newer version may send kinds that this one lacks. Such a message is reported
                // and dropped, and the link stays up.
                Err(error) if error.is_unknown() => self.to.unknown(&error),
                Err(error) => return Err(Ended::Envelope(error)),
            }
            // The control lane's first message, of whatever kind, releases the other lanes.
            if let Some(Turn::First(other)) = turn {
                other.cancel();
            }
        }
        Ok(false)
    }
}
