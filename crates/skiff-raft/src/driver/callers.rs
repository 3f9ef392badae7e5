//! Local callers that wait for a response. Tokens are issued in order and mostly answered in order,
//! so the callers form a queue.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, PoisonError},
    task::{Wake, Waker},
};

use bytes::Bytes;
use skiff_replica::{Index, Input, Refused, Token, is_remote};

use super::{
    mailbox::{AdminReply, Mailbox, ReadReply, SessionReply},
    reply::CommandReply,
    wakeups::{Wakeup, Wakeups},
};
use crate::telemetry::RequestCounters;

/// The number of vacant slots that the queue may always keep.
const VACANT_MAX: usize = 1024;

/// The reply channel of a local request.
pub(crate) enum Caller {
    Command(CommandReply),
    Session(SessionReply),
    Read(ReadReply),
    Admin(AdminReply),
}

impl Caller {
    pub(crate) fn is_gone(&self) -> bool {
        match self {
            Self::Command(reply) => reply.is_cancelled(),
            Self::Session(reply) => reply.is_cancelled(),
            Self::Read(reply) => reply.is_cancelled(),
            Self::Admin(reply) => reply.is_cancelled(),
        }
    }

    pub(crate) fn refuse(self, reason: Refused) -> Wakeup {
        match self {
            Self::Command(reply) => reply.send_untyped(Err(reason.into())),
            Self::Session(reply) => reply.send(Err(reason.into())),
            Self::Read(reply) => reply.send(Err(reason.into())),
            Self::Admin(reply) => reply.send(Err(reason)),
        }
    }

    fn on_cancel(&self, waker: Waker) {
        match self {
            Self::Command(reply) => reply.on_cancel(waker),
            Self::Session(reply) => reply.on_cancel(waker),
            Self::Read(reply) => reply.on_cancel(waker),
            Self::Admin(reply) => reply.on_cancel(waker),
        }
    }
}

/// A local caller whose entry is in a batch for the state machine.
pub(crate) struct BatchWaiter {
    /// Identifies the caller's request.
    pub(crate) token: Token,
    /// The channel for the response.
    pub(crate) caller: Caller,
}

/// The local callers of a batch, in log order. That can differ from token order, because some
/// requests wait for a leader. The driver shares the list, so that it can time a caller out while
/// the batch is being applied.
pub(crate) type BatchWaiters = Arc<Mutex<Vec<BatchWaiter>>>;

/// Removes a caller from a batch, if it is in it.
pub(crate) fn remove_waiter(callers: &BatchWaiters, token: Token) -> Option<Caller> {
    let mut callers = callers.lock().unwrap_or_else(PoisonError::into_inner);
    let at = callers.iter().position(|one| one.token == token)?;
    Some(callers.remove(at).caller)
}

/// Removes the callers of the first requests of a batch, which have these tokens.
pub(crate) fn take_waiters(callers: &BatchWaiters, tokens: &[(Index, Token)]) -> Vec<BatchWaiter> {
    let mut callers = callers.lock().unwrap_or_else(PoisonError::into_inner);
    // A remote request has no caller in the list, nor has one that has timed out.
    let mut count = 0;
    for (_, token) in tokens {
        count += usize::from(callers.get(count).is_some_and(|one| one.token == *token));
    }
    callers.drain(..count).collect()
}

/// Cancels a request when its caller drops the reply channel.
struct CancelWaker {
    token: Token,
    mailbox: Mailbox,
}

impl Wake for CancelWaker {
    fn wake(self: Arc<Self>) {
        self.mailbox.input(Input::Cancel { token: self.token });
    }
}

/// The waiting callers by token. The caller of token `t` is in slot `t - first` of the queue, or
/// among the stragglers if `t` is below `first`.
pub(crate) struct Callers {
    /// The token of the first slot in the queue.
    first: u64,
    /// A slot is vacant once its caller is answered, cancelled or passed on with a batch.
    queue: VecDeque<Option<Caller>>,
    /// Long-waiting callers that were moved out, so that the queue does not grow behind them.
    stragglers: BTreeMap<u64, Caller>,
    /// The number of occupied slots.
    waiting: usize,
    wakeups: Wakeups,
    metrics: RequestCounters,
}

impl Callers {
    pub(crate) fn new(metrics: RequestCounters, wakeups: Wakeups) -> Self {
        let queue = VecDeque::new();
        let stragglers = BTreeMap::new();
        Self { first: 1, queue, stragglers, waiting: 0, wakeups, metrics }
    }

    /// Whether a caller waits whose request is not with the state machine yet.
    pub(crate) const fn any_waiting(&self) -> bool {
        self.waiting > 0
    }

    /// Wakes the callers that were answered since the last call.
    pub(crate) fn wake(&mut self) {
        self.wakeups.flush();
    }

    /// Wakes the callers that the application's runtime has not woken yet.
    pub(crate) fn wake_overdue(&self) {
        self.wakeups.bypass_relay();
    }

    /// Appends a caller and returns its token.
    pub(crate) fn insert(&mut self, caller: Caller) -> Token {
        let token = self.next_token();
        self.queue.push_back(Some(caller));
        self.waiting += 1;
        token
    }

    pub(crate) fn next_token(&self) -> Token {
        Token(self.first + self.queue.len() as u64)
    }

    /// Cancels a new request if its caller goes away. This allocates, so it is meant
    /// for requests that wait long.
    pub(crate) fn watch(&self, token: Token, mailbox: &Mailbox) {
        let offset = usize::try_from(token.0.wrapping_sub(self.first)).unwrap_or(usize::MAX);
        if let Some(Some(caller)) = self.queue.get(offset) {
            caller.on_cancel(Arc::new(CancelWaker { token, mailbox: mailbox.clone() }).into());
        }
    }

    /// Removes a caller, if it still waits.
    pub(crate) fn remove(&mut self, token: Token) -> Option<Caller> {
        let Some(offset) = token.0.checked_sub(self.first) else {
            return self.stragglers.remove(&token.0);
        };
        let caller = self.queue.get_mut(usize::try_from(offset).ok()?)?.take()?;
        self.waiting -= 1;
        self.shrink();
        Some(caller)
    }

    /// Pops the vacant slots at the front. If the queue is still mostly vacant, also moves out the
    /// oldest callers, which keep the slots behind them alive.
    fn shrink(&mut self) {
        while self.queue.front().is_some_and(Option::is_none)
            || self.queue.len() > VACANT_MAX + 4 * self.waiting
        {
            self.advance();
        }
    }

    /// Removes the local callers of a batch, in log order, for the state machine task to answer.
    /// `None` if there are none.
    pub(crate) fn take_batch(&mut self, tokens: &[(Index, Token)]) -> Option<BatchWaiters> {
        // The callers are mostly the oldest ones, in order. That prefix is drained in one step.
        let oldest = (self.first..).zip(tokens).take_while(|(next, (_, token))| *next == token.0);
        let (oldest, others) = tokens.split_at(oldest.count().min(self.queue.len()));
        let mut callers = Vec::with_capacity(oldest.len());
        for (slot, (_, token)) in self.queue.drain(..oldest.len()).zip(oldest) {
            self.waiting -= usize::from(slot.is_some());
            callers.extend(slot.map(|caller| BatchWaiter { token: *token, caller }));
        }
        self.first += oldest.len() as u64;
        self.shrink();
        // The rest are looked up one by one. A remote request has no caller here.
        for &(_, token) in others {
            if !is_remote(token)
                && let Some(caller) = self.remove(token)
            {
                callers.push(BatchWaiter { token, caller });
            }
        }
        (!callers.is_empty()).then(|| Arc::new(Mutex::new(callers)))
    }

    /// Lets a local read proceed.
    pub(crate) fn allow_read(&mut self, token: Token) {
        if let Some(Caller::Read(reply)) = self.remove(token) {
            self.metrics.done.increment(1);
            self.wakeups.push(reply.send(Ok(())));
        }
    }

    /// Delivers the encoded response to a forwarded command or an admin request.
    pub(crate) fn respond(&mut self, token: Token, response: Bytes) {
        match self.remove(token) {
            Some(Caller::Command(reply)) => {
                self.metrics.done.increment(1);
                self.wakeups.push(reply.send_untyped(Ok(response)));
            }
            Some(Caller::Session(reply)) => {
                self.metrics.done.increment(1);
                self.wakeups.push(reply.send(Ok(response)));
            }
            Some(Caller::Admin(reply)) => {
                self.wakeups.push(reply.send(Ok(response)));
            }
            Some(Caller::Read(_)) | None => {}
        }
    }

    /// Fails a request. Gives `reason` back if the caller is no longer in this queue.
    pub(crate) fn refuse(&mut self, token: Token, reason: Refused) -> Option<Refused> {
        self.metrics.refused(reason.outcome());
        let Some(caller) = self.remove(token) else { return Some(reason) };
        self.wakeups.push(caller.refuse(reason));
        None
    }

    /// Pops the first slot. A caller in it becomes a straggler.
    fn advance(&mut self) {
        if let Some(Some(caller)) = self.queue.pop_front() {
            self.waiting -= 1;
            self.stragglers.insert(self.first, caller);
        }
        self.first += 1;
    }
}

#[cfg(test)]
mod tests {
    use std::task::Poll;

    use super::*;
    use crate::{
        driver::{
            mailbox::Message,
            reply::{channel, tests::poll},
        },
        telemetry::NodeMetrics,
    };

    #[test]
    fn batch_waiters_are_found_regardless_of_insertion_order() {
        let tokens = [5, 1, 2, 4, 3].map(Token);
        let callers =
            tokens.map(|token| BatchWaiter { token, caller: Caller::Session(channel().0) });
        let callers: BatchWaiters = Arc::new(Mutex::new(Vec::from(callers)));
        for token in tokens {
            assert!(remove_waiter(&callers, token).is_some(), "{token}");
            assert!(remove_waiter(&callers, token).is_none());
        }
    }

    #[test]
    fn a_caller_in_a_batch_is_no_longer_refused_from_the_queue() {
        let mut callers = Callers::new(NodeMetrics::new("a").local, Wakeups::default());
        let [(queued, mut refused), (batched, _waits)] = [(); 2].map(|()| {
            let (reply, answer) = channel();
            (callers.insert(Caller::Session(reply)), answer)
        });
        let batch = callers.take_batch(&[(Index(7), batched)]).unwrap();
        assert!(callers.refuse(queued, Refused::ResponseLost).is_none());
        assert!(matches!(poll(&mut refused), Poll::Ready(Some(Err(_)))));
        assert!(callers.refuse(batched, Refused::ResponseLost).is_some());
        assert!(remove_waiter(&batch, batched).is_some());
    }

    #[test]
    fn dropping_a_watched_caller_cancels_its_request() {
        let (mailbox, mut inbox) = Mailbox::new(1);
        let mut callers = Callers::new(NodeMetrics::new("a").local, Wakeups::default());
        let (reply, answer) = channel();
        let token = callers.insert(Caller::Read(reply));
        callers.watch(token, &mailbox);
        inbox.take(None);
        assert!(inbox.next_message().is_none());
        drop(answer);
        inbox.take(None);
        assert!(
            matches!(inbox.next_message(), Some(Message::Input(Input::Cancel { token: t })) if t == token)
        );
    }

    #[test]
    fn long_waiting_caller_does_not_retain_vacant_slots() {
        let mut callers = Callers::new(NodeMetrics::new("a").local, Wakeups::default());
        let insert = |callers: &mut Callers| {
            let (reply, answer) = channel();
            (callers.insert(Caller::Read(reply)), answer)
        };
        let (long, mut answer) = insert(&mut callers);
        assert_eq!(long, Token(1));
        for number in 2..100_000 {
            let (token, _answer) = insert(&mut callers);
            assert_eq!(token, Token(number));
            assert!(callers.remove(token).is_some());
            assert!(callers.remove(token).is_none());
        }
        assert!(callers.queue.len() <= 2 * VACANT_MAX, "{} places are kept", callers.queue.len());
        let Some(Caller::Read(reply)) = callers.remove(long) else { panic!("it still waits") };
        assert!(callers.remove(long).is_none());
        reply.send(Ok(()));
        assert_eq!(poll(&mut answer), Poll::Ready(Some(Ok(()))));
        let (token, _answer) = insert(&mut callers);
        assert_eq!(token, Token(100_000));
    }
}
