//! The queue through which everything reaches the driver.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use skiff_replica::{
    Call, CommandError, Input, Instant, Outcome, ReadError, Refused,
    core::Entry,
    transport::{Connection, Consistency, SessionAsk},
};
use tokio::sync::{mpsc, oneshot};

use super::reply::CommandReply;
use crate::status::Status;

/// Returns the encoded result of a session request.
pub(crate) type SessionReply = oneshot::Sender<Result<bytes::Bytes, CommandError>>;
/// Returns the encoded result of an admin request.
pub(crate) type AdminReply = oneshot::Sender<Result<bytes::Bytes, Refused>>;
/// Signals that a read may proceed.
pub(crate) type ReadReply = oneshot::Sender<Result<(), ReadError>>;

/// A message for the driver.
pub(crate) enum Message {
    Input(Input),
    Command {
        command: bytes::Bytes,
        deadline: Instant,
        reply: CommandReply,
    },
    Session {
        ask: SessionAsk,
        deadline: Instant,
        reply: SessionReply,
    },
    Read {
        consistency: Consistency,
        deadline: Instant,
        reply: ReadReply,
    },
    /// A request for the node itself rather than its state machine.
    Admin {
        call: Call,
        deadline: Instant,
        reply: AdminReply,
    },
    Accepted(Arc<dyn Connection>),
    /// Why the store's files are gone; `None` if they are in place.
    Detached(Option<String>),
    /// Dropped when the driver has handled all earlier messages.
    Barrier(oneshot::Sender<()>),
    Status(oneshot::Sender<Status>),
}

/// The sending side of the driver's queue. Cheap to clone; never blocks.
#[derive(Clone)]
pub(crate) struct Mailbox {
    sender: mpsc::UnboundedSender<Message>,
    /// Bytes of commands that the driver has not received yet.
    queued: Arc<AtomicUsize>,
    limit: usize,
}

impl Mailbox {
    /// Creates a mailbox that holds up to `limit` bytes of commands, and its receiver.
    pub(crate) fn new(limit: usize) -> (Self, mpsc::UnboundedReceiver<Message>) {
        let (sender, receiver) = mpsc::unbounded_channel();
        (Self { sender, queued: Arc::default(), limit }, receiver)
    }

    /// Sends a message. If the driver has ended, the message is dropped with its reply channel.
    pub(crate) fn put(&self, message: Message) {
        let _ended = self.sender.send(message);
    }

    /// Whether the driver has ended.
    pub(crate) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    pub(crate) fn input(&self, input: Input) {
        self.put(Message::Input(input));
    }

    /// Sends a command, unless the mailbox is full or the driver has ended.
    pub(crate) fn command(
        &self,
        command: bytes::Bytes,
        deadline: Instant,
        reply: CommandReply,
    ) -> Result<(), CommandError> {
        let size = command.len();
        self.send_sized(size, Message::Command { command, deadline, reply })
    }

    /// Sends a session request, under the same conditions as a command.
    pub(crate) fn session(
        &self,
        ask: SessionAsk,
        deadline: Instant,
        reply: SessionReply,
    ) -> Result<(), CommandError> {
        let size = size_of(&ask);
        self.send_sized(size, Message::Session { ask, deadline, reply })
    }

    fn send_sized(&self, size: usize, message: Message) -> Result<(), CommandError> {
        let size = Self::weight(size);
        let before = self.queued.fetch_add(size, Ordering::Relaxed);
        if before > 0 && before + size > self.limit {
            self.queued.fetch_sub(size, Ordering::Relaxed);
            return Err(CommandError::Busy { bytes: before });
        }
        self.sender.send(message).map_err(|_| {
            self.queued.fetch_sub(size, Ordering::Relaxed);
            CommandError::Stopped { outcome: Outcome::NotApplied, position: None }
        })
    }

    /// Bytes of commands that the driver has not received yet.
    pub(crate) fn queued(&self) -> usize {
        self.queued.load(Ordering::Relaxed)
    }

    /// Records that the driver has received a command of this size.
    pub(crate) fn taken(&self, size: usize) {
        self.queued.fetch_sub(Self::weight(size), Ordering::Relaxed);
    }

    const fn weight(size: usize) -> usize {
        size + Entry::OVERHEAD
    }
}

/// The size of the command in a session request, or 0 if it has none.
pub(crate) fn size_of(ask: &SessionAsk) -> usize {
    match ask {
        SessionAsk::Command { command, .. } | SessionAsk::Single { command, .. } => command.len(),
        SessionAsk::Begin { .. } | SessionAsk::End { .. } => 0,
    }
}
