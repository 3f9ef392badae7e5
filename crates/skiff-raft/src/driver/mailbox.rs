//! The queues through which everything reaches the driver.
//!
//! The application's requests have one queue, and peers' messages and the results of jobs another,
//! so a backlog of commands delays no heartbeat. Only the first message wakes a waiting driver,
//! which then takes all of them under one lock. The state machine's progress wakes it only if work
//! waits for that, which saves a turn per batch. Nor do the inputs that a group's leader
//! [does not await](skiff_replica::Replica::unawaited).

use std::{
    collections::VecDeque,
    future::poll_fn,
    mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Poll, Waker},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use skiff_replica::{
    CommandError, CommandMode, HoldChange, Index, Input, Instant, LinkId, LogTime, MachineError,
    Notice, Outcome, ReadError, Refused,
    core::{Entry, Unawaited},
    storage::StoreError,
    transport::{Answer, Connection, Consistency, SessionAsk, Signal},
};
use tokio::sync::oneshot;

use super::{
    feed_copy::Chunk,
    leader_calls::LeaderCallSender,
    network::ClientMessage,
    reply::{CommandReply, Reply},
    wakeups::Wakeup,
};
use crate::{
    clock::{Clock, nanos},
    feed::history::Window,
    status::Status,
};

/// About the most messages, and the most requests, that are handled before the replica's jobs run.
pub(super) const BATCH_MAX: usize = 2048;
/// An emptied queue keeps space for at most this many items.
const CAPACITY_KEPT: usize = 8192;
/// Commands up to this size are copied into shared blocks. Their own buffers are then freed while
/// the allocator can still reuse them cheaply.
const PACKED_MAX: usize = 256;
const BLOCK_BYTES: usize = 4096;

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

/// A command of the application. Commands have a queue of their own, from which runs are taken.
pub(crate) struct Command {
    pub(crate) bytes: Bytes,
    pub(crate) mode: CommandMode,
    /// In nanoseconds.
    pub(crate) timeout: u64,
    pub(crate) reply: CommandReply,
}

/// A request of the application. Requests are handled in order, and a timeout starts then.
pub(crate) enum Request {
    /// This many of the queued commands come next.
    Commands(usize),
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
    /// Reads applied entries, from the start of the range `from..to` on.
    Entries {
        /// The index of the first entry to read.
        from: Index,
        /// The exclusive end of the range.
        to: Index,
        reply: EntriesReply,
    },
    /// Reads the stored history for a feed.
    History {
        index: Index,
        reply: oneshot::Sender<Result<Window, StoreError>>,
    },
    /// Reads the copied chunk that has a compacted entry, for a feed.
    FeedCopy {
        index: Index,
        reply: oneshot::Sender<Result<Option<Chunk>, StoreError>>,
    },
    Status(oneshot::Sender<Status>),
    /// An input without a reply, such as a request to stop.
    Input(Box<Input>),
}

impl Request {
    /// The bytes that the request counts for in the queue's limit.
    fn weight(&self) -> usize {
        match self {
            Self::Session { ask, .. } => ask.command().map_or(0, Bytes::len) + Entry::OVERHEAD,
            Self::Hold { .. } => Entry::OVERHEAD,
            Self::Commands(_)
            | Self::Read { .. }
            | Self::Admin { .. }
            | Self::Entries { .. }
            | Self::History { .. }
            | Self::FeedCopy { .. }
            | Self::Status(_)
            | Self::Input(_) => 0,
        }
    }
}

/// A message from the transport or one of the driver's components.
pub(crate) enum Message {
    Input(Input),
    /// An input that has not woken the driver, and the time at which it arrived.
    Unawaited(Instant, Input),
    Accepted(Arc<dyn Connection>),
    FromClient(Box<ClientMessage>),
    /// A screen's answer to a client's request, which counts against the intake until then.
    Screened(Box<ClientMessage>, Box<Answer>),
    /// The further messages of this connection are dropped, because too many wait here.
    ClientTooFast(LinkId),
    Notice(Notice),
    /// The application's conditions from one source.
    Conditions(String, Vec<crate::Condition>),
    /// The application is the `skiff` server.
    RunByServer,
    /// The application serves the calls to this leader from now on.
    ServeLeaderCalls(LeaderCallSender),
    /// The free space of the host's disk has changed.
    CheckSpace,
    /// Dropped when the driver has handled all earlier messages.
    Barrier(oneshot::Sender<()>),
}

/// The messages that wake a waiting driver. By default, all but [`Input::Applied`] do.
#[derive(Clone, Copy, Default)]
pub(crate) struct Interest {
    /// Whether an applied batch wakes the driver.
    pub(crate) awaits_apply: bool,
    /// The inputs that do not.
    pub(crate) unawaited: Option<Delayed>,
}

/// Inputs that stay in the mailbox until something else wakes the driver.
#[derive(Clone, Copy)]
pub(crate) struct Delayed {
    pub(crate) inputs: Unawaited,
    /// Records their arrival, so that the wait does not count as the disk's or a peer's latency.
    pub(crate) clock: Clock,
}

impl Interest {
    pub(crate) const ALL: Self = Self { awaits_apply: true, unawaited: None };
}

#[derive(Default)]
struct Queues {
    messages: VecDeque<Message>,
    requests: VecDeque<Request>,
    commands: VecDeque<Command>,
    /// Bytes of commands that the driver has not handled yet.
    bytes: usize,
    /// Beyond this many `bytes`, commands are refused as busy.
    limit: usize,
    /// The unused part of the current block.
    block: BytesMut,
    /// Present while the driver waits.
    driver: Option<Waker>,
    interest: Interest,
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
        let messages = VecDeque::new();
        let requests = VecDeque::new();
        (
            mailbox.clone(),
            Receiver { mailbox, messages, requests, commands: VecDeque::new(), handled: 0 },
        )
    }

    pub(crate) fn set_limit(&self, bytes: usize) {
        self.queues().limit = bytes;
    }

    fn queues(&self) -> MutexGuard<'_, Queues> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Unlocks the queues and wakes the driver if it waits.
    fn wake_driver(mut queues: MutexGuard<'_, Queues>) {
        let _driver = Wakeup(queues.driver.take());
        drop(queues);
    }

    pub(crate) fn put(&self, message: Message) {
        let mut queues = self.queues();
        if queues.is_closed {
            return;
        }
        // Once the driver is woken, its interest is out of date.
        let unawaited = queues.interest.unawaited.filter(|_| queues.driver.is_some());
        match (message, unawaited) {
            (Message::Input(input), Some(Delayed { inputs, clock })) if input.is_in(&inputs) => {
                queues.messages.push_back(Message::Unawaited(clock.now(), input));
            }
            (message, _) => {
                queues.messages.push_back(message);
                Self::wake_driver(queues);
            }
        }
    }

    /// Reports an applied batch, and leaves any wake-up to a following [`put_all`](Self::put_all).
    pub(crate) fn applied(&self, index: Index) {
        let mut queues = self.queues();
        // Only the newest index matters, so the reports that an idle driver has not read merge.
        if let Some(Message::Input(Input::Applied { index: last })) = queues.messages.back_mut() {
            *last = index;
        } else if !queues.is_closed {
            queues.messages.push_back(Message::Input(Input::Applied { index }));
        }
    }

    /// Sends all of `messages` with one wake-up, and leaves it empty.
    pub(crate) fn put_all(&self, messages: &mut Vec<Message>) {
        let mut queues = self.queues();
        if queues.is_closed {
            drop(queues);
            return messages.clear();
        }
        // Without new messages, the queue may still hold an applied batch that the driver awaits.
        if !messages.is_empty() || (queues.interest.awaits_apply && !queues.messages.is_empty()) {
            queues.messages.extend(messages.drain(..));
            Self::wake_driver(queues);
        }
    }

    pub(crate) fn input(&self, input: Input) {
        self.put(Message::Input(input));
    }

    pub(crate) fn notify(&self, notice: Notice) {
        self.put(Message::Notice(notice));
    }

    /// Like [`notify`](Self::notify), but does not wake the driver.
    pub(crate) fn notify_later(&self, notice: Notice) {
        let mut queues = self.queues();
        if !queues.is_closed {
            queues.messages.push_back(Message::Notice(notice));
        }
    }

    /// Sends a request, unless the driver has ended or a command finds the queue full.
    pub(crate) fn request(&self, request: Request) -> Result<(), CommandError> {
        let mut queues = self.reserve(request.weight())?;
        queues.requests.push_back(request);
        Self::wake_driver(queues);
        Ok(())
    }

    /// Like [`request`](Self::request), for a command.
    pub(crate) fn command(
        &self,
        bytes: Bytes,
        mode: CommandMode,
        timeout: Duration,
        reply: CommandReply,
    ) -> Result<(), CommandError> {
        let mut queues = self.reserve(bytes.len() + Entry::OVERHEAD)?;
        let bytes = if bytes.len() <= PACKED_MAX {
            if queues.block.capacity() < bytes.len() {
                // A block lives until the last command in it is dropped.
                queues.block = BytesMut::with_capacity(BLOCK_BYTES);
            }
            queues.block.extend_from_slice(&bytes);
            queues.block.split().freeze()
        } else {
            bytes
        };
        queues.commands.push_back(Command { bytes, mode, timeout: nanos(timeout), reply });
        // The count keeps the command's place among the other requests. Consecutive commands share
        // one, and so become one run.
        match queues.requests.back_mut() {
            Some(Request::Commands(count)) if *count < BATCH_MAX => *count += 1,
            _ => queues.requests.push_back(Request::Commands(1)),
        }
        Self::wake_driver(queues);
        Ok(())
    }

    /// Locks the queues, and counts a request of this weight.
    #[inline]
    fn reserve(&self, weight: usize) -> Result<MutexGuard<'_, Queues>, CommandError> {
        let mut queues = self.queues();
        if queues.is_closed {
            return Err(CommandError::Stopped { outcome: Outcome::NotApplied, position: None });
        }
        // An empty queue takes any command, or one above the limit could never be sent.
        if weight > 0 && queues.bytes > 0 && queues.bytes + weight > queues.limit {
            return Err(CommandError::Busy { bytes: queues.bytes });
        }
        queues.bytes += weight;
        Ok(queues)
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
    commands: VecDeque<Command>,
    /// The weight of the requests that were handled since the queues were last locked.
    handled: usize,
}

/// A driver that waits for its mailbox.
#[derive(Clone, Copy)]
pub(crate) struct Waiter<'a> {
    /// Wakes the driver's task.
    waker: &'a Waker,
    interest: Interest,
}

impl Receiver {
    /// Whether the only news, if any, are connections that went up or down.
    pub(crate) fn has_only_link_changes(&self) -> bool {
        self.has_only(|message| {
            matches!(
                message,
                Message::Input(Input::Signal { signal: Signal::Up | Signal::Down(_), .. })
            )
        })
    }

    /// Whether envelopes have arrived or connections gone up, and nothing else.
    pub(crate) fn has_only_traffic(&self) -> bool {
        let is_traffic = |message: &Message| match message {
            Message::Input(Input::Signal { signal, .. }) => !matches!(signal, Signal::Down(_)),
            Message::FromClient(_) => true,
            _ => false,
        };
        !self.is_empty() && self.has_only(is_traffic)
    }

    fn has_only(&self, holds: fn(&Message) -> bool) -> bool {
        self.requests.is_empty() && self.messages.iter().all(holds)
    }

    /// Waits for anything but connections that go up or down.
    pub(crate) async fn wait_for_work(&mut self) {
        poll_fn(|context| {
            loop {
                self.take(None);
                if !self.has_only_link_changes() {
                    return Poll::Ready(());
                }
                // A message may have arrived since `take` unlocked the queues. It would wake no
                // task, so wait only if the queues are still empty.
                let mut queues = self.mailbox.queues();
                if queues.messages.is_empty() && queues.requests.is_empty() {
                    queues.driver = Some(context.waker().clone());
                    queues.interest = Interest::ALL;
                    return Poll::Pending;
                }
            }
        })
        .await;
    }

    /// Frees the buffers of an idle node.
    pub(crate) fn shrink(&mut self) {
        let queues = &mut *self.mailbox.queues();
        queues.block = BytesMut::new();
        [&mut queues.messages, &mut self.messages].into_iter().for_each(VecDeque::shrink_to_fit);
        [&mut queues.requests, &mut self.requests].into_iter().for_each(VecDeque::shrink_to_fit);
        [&mut queues.commands, &mut self.commands].into_iter().for_each(VecDeque::shrink_to_fit);
    }

    /// Waits for a message or a request. Always lets the runtime's other tasks run first, because
    /// they write what the driver has just sent. Cancel safe.
    pub(crate) async fn wait(&mut self, interest: Interest) {
        if !self.is_empty() {
            // A backlog keeps the driver runnable. This yield also polls the sockets.
            tokio::task::yield_now().await;
            return self.take(None);
        }
        let mut has_yielded = false;
        poll_fn(|context| {
            self.take(Some(Waiter { waker: context.waker(), interest }));
            match (self.is_empty(), mem::replace(&mut has_yielded, true)) {
                (true, _) => {}
                // Items that are found on the first poll are returned on the second, so that the
                // other tasks run in between.
                (false, true) => return Poll::Ready(()),
                (false, false) => context.waker().wake_by_ref(),
            }
            Poll::Pending
        })
        .await;
    }

    /// Takes all that was sent. If there is nothing, the next sender wakes the waiter.
    pub(crate) fn take(&mut self, waiter: Option<Waiter<'_>>) {
        let mut queues = self.mailbox.queues();
        // A request counts against the limit until it is handled, and not only until it is taken.
        queues.bytes -= mem::take(&mut self.handled);
        transfer(&mut queues.messages, &mut self.messages);
        transfer(&mut queues.requests, &mut self.requests);
        transfer(&mut queues.commands, &mut self.commands);
        let waiter = waiter.filter(|_| self.is_empty());
        queues.driver = waiter.map(|waiter| waiter.waker.clone());
        queues.interest = waiter.map(|waiter| waiter.interest).unwrap_or_default();
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.messages.is_empty() && self.requests.is_empty()
    }

    /// A lower bound on the requests that are taken and not handled; exact for none and for one.
    pub(crate) fn requests(&self) -> usize {
        self.requests.len().max(self.commands.len())
    }

    /// The arrival of the first unawaited input, and the number of messages up to and including it.
    pub(crate) fn first_unawaited(&self) -> Option<(Instant, usize)> {
        for (position, message) in self.messages.iter().enumerate() {
            match message {
                Message::Unawaited(at, _) => return Some((*at, position + 1)),
                // These may have left the driver asleep.
                Message::Input(Input::Applied { .. }) | Message::Notice(_) => {}
                // Any other message has woken the driver, so no unawaited input follows.
                _ => break,
            }
        }
        None
    }

    pub(crate) fn next_message(&mut self) -> Option<Message> {
        self.messages.pop_front()
    }

    pub(crate) fn next_request(&mut self) -> Option<Request> {
        self.requests.pop_front().inspect(|request| self.handled += request.weight())
    }

    /// Takes the commands of a [`Request::Commands`].
    pub(crate) fn commands(&mut self, count: usize) -> impl Iterator<Item = Command> {
        let weight = |command: &Command| command.bytes.len() + Entry::OVERHEAD;
        self.handled += self.commands.range(..count).map(weight).sum::<usize>();
        self.commands.drain(..count)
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

    fn send(mailbox: &Mailbox, size: usize) -> Result<(), CommandError> {
        let reply = reply::channel::<reply::Response<()>>().0.erase();
        mailbox.command(vec![0; size].into(), CommandMode::Plain, Duration::ZERO, reply)
    }

    #[test]
    fn a_batch_wakes_the_driver_once() {
        let (mailbox, mut receiver) = Mailbox::new(1 << 20);
        let count = Arc::new(Count::default());
        let waker = Waker::from(Arc::clone(&count));
        receiver.take(Some(Waiter { waker: &waker, interest: Interest::default() }));
        (0..100).for_each(|_| send(&mailbox, 1).unwrap());
        mailbox.input(Input::Timeout);
        receiver.take(None);
        assert_eq!((count.get(), receiver.requests()), (1, 100));
        assert!(receiver.next_message().is_some());
    }

    #[test]
    fn an_applied_batch_wakes_the_driver_only_if_work_waits_for_it() {
        for awaits_apply in [false, true] {
            let (mailbox, mut receiver) = Mailbox::new(1);
            let count = Arc::new(Count::default());
            let waker = Waker::from(Arc::clone(&count));
            let interest = Interest { awaits_apply, unawaited: None };
            receiver.take(Some(Waiter { waker: &waker, interest }));
            (1..=2).for_each(|index| mailbox.applied(Index(index)));
            mailbox.put_all(&mut Vec::new());
            assert_eq!(count.get() == 1, awaits_apply);
            mailbox.put_all(&mut vec![Message::Input(Input::Timeout)]);
            receiver.take(None);
            assert_eq!(count.get(), 1);
            assert!(matches!(
                receiver.next_message(),
                Some(Message::Input(Input::Applied { index: Index(2) }))
            ));
        }
    }

    #[test]
    fn commands_count_against_the_limit_until_they_are_handled() {
        let (mailbox, mut receiver) = Mailbox::new(100);
        send(&mailbox, 200).expect("an empty queue takes any command");
        receiver.take(None);
        assert!(matches!(send(&mailbox, 1), Err(CommandError::Busy { bytes: 232 })));
        mailbox.request(Request::Input(Box::new(Input::Stop))).expect("only commands are limited");
        assert!(matches!(receiver.next_request(), Some(Request::Commands(1))));
        assert_eq!(receiver.commands(1).count(), 1);
        receiver.take(None);
        send(&mailbox, 1).unwrap();
        drop(receiver);
        assert!(matches!(send(&mailbox, 1), Err(CommandError::Stopped { .. })));
    }
}
