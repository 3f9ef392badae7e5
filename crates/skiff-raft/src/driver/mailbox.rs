//! The queues through which everything reaches the driver.
//!
//! The application's requests have one queue, and peers' messages and the results of jobs another,
//! so a backlog of commands delays no heartbeat. Only the first message wakes a waiting driver,
//! which then takes all of them under one lock.

use std::{
    collections::VecDeque,
    future::poll_fn,
    mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Poll, Waker},
    time::Duration,
};

use bytes::Bytes;
use skiff_replica::{
    CommandError, FeedHold, HoldChange, Index, Input, LogTime, MachineError, Outcome, ReadError,
    Refused,
    core::Entry,
    storage::StoreError,
    transport::{Connection, Consistency, SessionAsk},
};
use tokio::sync::oneshot;

use super::{
    history::Window,
    reply::{CommandReply, Reply},
    wakeups::Wakeup,
};
use crate::status::Status;

/// An emptied queue keeps space for at most this many items.
const CAPACITY_KEPT: usize = 8192;

/// Returns the encoded result of a session request.
pub(crate) type SessionReply = Reply<Result<Bytes, CommandError>>;
/// Returns the encoded result of an admin request.
pub(crate) type AdminReply = Reply<Result<Bytes, Refused>>;
/// Signals that a read may proceed.
pub(crate) type ReadReply = Reply<Result<(), ReadError>>;

/// The state machine's timer, with its encoded command.
pub(crate) type Timer = Result<Option<(LogTime, Bytes)>, MachineError>;

/// Returns log entries to a feed.
pub(crate) type EntriesReply = oneshot::Sender<Result<Vec<Entry>, StoreError>>;

/// How a command is submitted.
#[derive(Clone, Copy)]
pub(crate) enum Mode {
    Plain,
    /// The command never takes effect before an earlier ordered one.
    Ordered,
    /// An encoded response starts with the command's index.
    Indexed,
}

/// A request of the application. Requests are handled in order, and a timeout starts then.
pub(crate) enum Request {
    Command {
        command: Bytes,
        mode: Mode,
        timeout: Duration,
        reply: CommandReply,
    },
    Hold {
        change: Box<HoldChange>,
        timeout: Duration,
        reply: SessionReply,
    },
    Session {
        ask: SessionAsk,
        timeout: Duration,
        reply: SessionReply,
    },
    Read {
        consistency: Consistency,
        timeout: Duration,
        reply: ReadReply,
    },
    /// A request for the node itself rather than its state machine.
    Admin {
        request: Box<skiff_replica::LocalRequest>,
        timeout: Duration,
        reply: AdminReply,
    },
    /// Reads applied entries, from the first index of the range on.
    Entries {
        range: (Index, Index),
        reply: EntriesReply,
    },
    /// Reads the stored history for a feed.
    History {
        index: Index,
        reply: oneshot::Sender<Result<Window, StoreError>>,
    },
    Status(oneshot::Sender<Status>),
    /// An input without a reply, such as a request to stop.
    Input(Box<Input>),
}

impl Request {
    /// The bytes that the request counts for in the queue's limit.
    fn weight(&self) -> usize {
        match self {
            Self::Command { command, .. }
            | Self::Session {
                ask: SessionAsk::Command { command, .. } | SessionAsk::Single { command, .. },
                ..
            } => command.len() + Entry::OVERHEAD,
            Self::Session { .. } | Self::Hold { .. } => Entry::OVERHEAD,
            Self::Read { .. }
            | Self::Admin { .. }
            | Self::Entries { .. }
            | Self::History { .. }
            | Self::Status(_)
            | Self::Input(_) => 0,
        }
    }
}

/// A message from the transport or one of the driver's components.
pub(crate) enum Message {
    Input(Input),
    Accepted(Arc<dyn Connection>),
    /// Why the store's files are gone; `None` if they are in place.
    Detached(Option<String>),
    /// The application's conditions from one source.
    Conditions(&'static str, Vec<crate::Condition>),
    Timer(Box<Timer>),
    Priority(u32),
    LastResort(bool),
    Available(bool),
    LeaderTaskFailed,
    FeedHolds(Vec<FeedHold>),
    /// Dropped when the driver has handled all earlier messages.
    Barrier(oneshot::Sender<()>),
}

#[derive(Default)]
struct Queues {
    messages: VecDeque<Message>,
    requests: VecDeque<Request>,
    /// Bytes of commands that the driver has not handled yet.
    bytes: usize,
    limit: usize,
    /// Present while the driver waits.
    driver: Option<Waker>,
    is_closed: bool,
}

/// The sending side of the driver's queues. Cheap to clone; never blocks. Once the driver has
/// ended, whatever is sent is dropped with its reply channel.
#[derive(Clone)]
pub(crate) struct Mailbox(Arc<Mutex<Queues>>);

impl Mailbox {
    /// Creates a mailbox that holds up to `limit` bytes of commands, and its receiver.
    pub(crate) fn new(limit: usize) -> (Self, Receiver) {
        let mailbox = Self(Arc::new(Mutex::new(Queues { limit, ..Queues::default() })));
        let (messages, requests) = (VecDeque::new(), VecDeque::new());
        (mailbox.clone(), Receiver { mailbox, messages, requests, handled: 0 })
    }

    fn queues(&self) -> MutexGuard<'_, Queues> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Unlocks the queues and wakes the driver if it waits.
    fn notify(mut queues: MutexGuard<'_, Queues>) {
        let _driver = Wakeup(queues.driver.take());
        drop(queues);
    }

    pub(crate) fn put(&self, message: Message) {
        let mut queues = self.queues();
        if !queues.is_closed {
            queues.messages.push_back(message);
            Self::notify(queues);
        }
    }

    /// Sends an input, and leaves the wake-up to a following [`put_all`](Self::put_all).
    pub(crate) fn input_without_wakeup(&self, input: Input) {
        let mut queues = self.queues();
        if !queues.is_closed {
            queues.messages.push_back(Message::Input(input));
        }
    }

    /// Sends all of `messages` with one wake-up, and leaves it empty.
    pub(crate) fn put_all(&self, messages: &mut Vec<Message>) {
        let mut queues = self.queues();
        if queues.is_closed {
            drop(queues);
            return messages.clear();
        }
        queues.messages.extend(messages.drain(..));
        if !queues.messages.is_empty() {
            Self::notify(queues);
        }
    }

    pub(crate) fn input(&self, input: Input) {
        self.put(Message::Input(input));
    }

    /// Sends a request, unless the driver has ended or a command finds the queue full.
    pub(crate) fn request(&self, request: Request) -> Result<(), CommandError> {
        let (weight, mut queues) = (request.weight(), self.queues());
        if queues.is_closed {
            return Err(CommandError::Stopped { outcome: Outcome::NotApplied, position: None });
        }
        if weight > 0 && queues.bytes > 0 && queues.bytes + weight > queues.limit {
            return Err(CommandError::Busy { bytes: queues.bytes });
        }
        queues.bytes += weight;
        queues.requests.push_back(request);
        Self::notify(queues);
        Ok(())
    }

    /// Sends an input behind the application's earlier requests.
    pub(crate) fn control(&self, input: Input) {
        let _ended = self.request(Request::Input(Box::new(input)));
    }

    /// Whether the driver has ended.
    pub(crate) fn is_closed(&self) -> bool {
        self.queues().is_closed
    }

    /// Bytes of commands that the driver has not handled yet.
    pub(crate) fn queued(&self) -> usize {
        self.queues().bytes
    }
}

/// The driver's side: the items that it has taken and not handled yet.
pub(crate) struct Receiver {
    mailbox: Mailbox,
    messages: VecDeque<Message>,
    requests: VecDeque<Request>,
    /// The weight of the requests that were handled since the queues were last locked.
    handled: usize,
}

impl Receiver {
    /// Waits for a message or a request. Always lets the runtime's other tasks run first, because
    /// they write what the driver has just sent. Cancel safe.
    pub(crate) async fn wait(&mut self) {
        if !self.is_empty() {
            // A backlog keeps the driver runnable. This yield also polls the sockets.
            tokio::task::yield_now().await;
            return self.take(None);
        }
        let mut has_yielded = false;
        poll_fn(|context| {
            self.take(Some(context.waker()));
            match (self.is_empty(), mem::replace(&mut has_yielded, true)) {
                (true, _) => {}
                (false, true) => return Poll::Ready(()),
                (false, false) => context.waker().wake_by_ref(),
            }
            Poll::Pending
        })
        .await;
    }

    /// Takes all that was sent. If there is nothing, the next sender wakes `waker`.
    pub(crate) fn take(&mut self, waker: Option<&Waker>) {
        let mut queues = self.mailbox.queues();
        queues.bytes -= mem::take(&mut self.handled);
        transfer(&mut queues.messages, &mut self.messages);
        transfer(&mut queues.requests, &mut self.requests);
        queues.driver = waker.filter(|_| self.is_empty()).cloned();
    }

    fn is_empty(&self) -> bool {
        self.messages.is_empty() && self.requests.is_empty()
    }

    /// The number of requests that are taken and not handled.
    pub(crate) fn requests(&self) -> usize {
        self.requests.len()
    }

    pub(crate) fn next_message(&mut self) -> Option<Message> {
        self.messages.pop_front()
    }

    pub(crate) fn next_request(&mut self) -> Option<Request> {
        self.requests.pop_front().inspect(|request| self.handled += request.weight())
    }

    /// Refuses all further items, and takes the remaining ones.
    pub(crate) fn close(&mut self) {
        self.mailbox.queues().is_closed = true;
        self.take(None);
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        self.close();
    }
}

/// Moves all items to the end of `to`; without copying if that is empty.
fn transfer<T>(from: &mut VecDeque<T>, to: &mut VecDeque<T>) {
    if from.is_empty() {
        return;
    }
    if to.is_empty() {
        mem::swap(from, to);
    } else {
        to.append(from);
    }
    from.shrink_to(CAPACITY_KEPT);
}

#[cfg(test)]
mod tests {
    use super::{
        super::{reply, wakeups::tests::Count},
        *,
    };

    fn command(size: usize) -> Request {
        let (command, timeout) = (vec![0; size].into(), Duration::ZERO);
        let reply = reply::channel::<reply::Response<()>>().0.erase();
        Request::Command { command, mode: Mode::Plain, timeout, reply }
    }

    #[test]
    fn a_batch_wakes_the_driver_once() {
        let ((mailbox, mut receiver), count) = (Mailbox::new(1 << 20), Arc::new(Count::default()));
        receiver.take(Some(&Arc::clone(&count).into()));
        (0..100).for_each(|_| mailbox.request(command(1)).unwrap());
        mailbox.input(Input::Timeout);
        receiver.take(None);
        assert_eq!((count.get(), receiver.requests()), (1, 100));
        assert!(receiver.next_message().is_some());
    }

    #[test]
    fn commands_count_against_the_limit_until_they_are_handled() {
        let (mailbox, mut receiver) = Mailbox::new(100);
        mailbox.request(command(200)).expect("an empty queue takes any command");
        receiver.take(None);
        assert!(matches!(mailbox.request(command(1)), Err(CommandError::Busy { bytes: 232 })));
        mailbox.request(Request::Input(Box::new(Input::Stop))).expect("only commands are limited");
        assert!(receiver.next_request().is_some());
        receiver.take(None);
        mailbox.request(command(1)).unwrap();
        drop(receiver);
        assert!(matches!(mailbox.request(command(1)), Err(CommandError::Stopped { .. })));
    }
}
