//! The one-shot channel that returns a result to a local caller.
//!
//! Unlike tokio's, its sender returns the [`Wakeup`] instead of performing it, and a command's
//! sender erases the response type without a second allocation.

use std::{
    any::Any,
    mem,
    pin::Pin,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Waker, ready},
};

use bytes::Bytes;
use skiff_replica::{CommandError, Index};

use super::wakeups::Wakeup;

/// Creates a channel. Dropping its receiver cancels the request.
#[inline]
pub(crate) fn channel<T: Send>() -> (Reply<T>, Receiver<T>) {
    let state = Mutex::new(State { value: Value::Pending(None), on_cancel: None });
    let slot = Arc::new(Slot { state, is_cancelled: AtomicBool::new(false) });
    (Sender(Some(Arc::clone(&slot))), Receiver { slot, cancels: true, has_waited: false })
}

pub(crate) type Reply<T> = Sender<Slot<T>>;
/// The sender of a [`Response`] of any type.
pub(crate) type CommandReply = Sender<dyn ResponseSlot>;

/// The result of a command.
pub(crate) enum Response<R> {
    /// The response of the local state machine, and the index of the command.
    Local(R, Index),
    /// The response of another node. The caller decodes it, because that runs application code.
    Encoded(Bytes),
    Refused(Box<CommandError>),
}

pub(crate) struct Slot<T> {
    state: Mutex<State<T>>,
    is_cancelled: AtomicBool,
}

struct State<T> {
    value: Value<T>,
    /// Woken when the receiver cancels the request.
    on_cancel: Option<Waker>,
}

enum Value<T> {
    /// The waker is that of the receiver, once it has been polled.
    Pending(Option<Waker>),
    /// `None` if the sender was dropped, or the value has been received.
    Final(Option<T>),
}

impl<T> Slot<T> {
    fn state(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    #[inline]
    fn finish(&self, value: Option<T>) -> Wakeup {
        let mut state = self.state();
        state.on_cancel = None;
        match mem::replace(&mut state.value, Value::Final(value)) {
            Value::Pending(waker) => Wakeup(waker),
            Value::Final(_) => Wakeup(None),
        }
    }
}

/// The methods of a [`Slot`] that do not depend on its type.
pub(crate) trait AnySlot: Send + Sync {
    /// Ends the request without a result.
    fn close(&self) -> Wakeup;
    fn is_cancelled(&self) -> bool;
    /// Wakes `waker` when the request is cancelled, or at once if it has been.
    fn on_cancel(&self, waker: Waker);
}

impl<T: Send> AnySlot for Slot<T> {
    fn close(&self) -> Wakeup {
        self.finish(None)
    }

    fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Ordering::Relaxed)
    }

    fn on_cancel(&self, waker: Waker) {
        let mut state = self.state();
        if self.is_cancelled() {
            drop(state);
            waker.wake();
        } else {
            state.on_cancel = Some(waker);
        }
    }
}

/// A [`Slot`] for a [`Response`] of any type.
pub(crate) trait ResponseSlot: AnySlot + Any {
    fn finish_untyped(&self, result: Result<Bytes, CommandError>) -> Wakeup;
}

impl<R: Send + 'static> ResponseSlot for Slot<Response<R>> {
    fn finish_untyped(&self, result: Result<Bytes, CommandError>) -> Wakeup {
        self.finish(Some(match result {
            Ok(response) => Response::Encoded(response),
            Err(error) => Response::Refused(Box::new(error)),
        }))
    }
}

/// The sending side. Dropping it unused ends the request without a result.
pub(crate) struct Sender<S: AnySlot + ?Sized>(Option<Arc<S>>);

impl<S: AnySlot + ?Sized> Sender<S> {
    pub(crate) fn is_cancelled(&self) -> bool {
        self.0.as_ref().is_some_and(|slot| slot.is_cancelled())
    }

    pub(crate) fn on_cancel(&self, waker: Waker) {
        if let Some(slot) = &self.0 {
            slot.on_cancel(waker);
        }
    }

    #[inline]
    fn finish(mut self, finish: impl FnOnce(&S) -> Wakeup) -> Wakeup {
        self.0.take().map_or(Wakeup(None), |slot| finish(&slot))
    }
}

impl<S: AnySlot + ?Sized> Drop for Sender<S> {
    #[inline]
    fn drop(&mut self) {
        if let Some(slot) = &self.0 {
            slot.close();
        }
    }
}

impl<T: Send> Reply<T> {
    pub(crate) fn send(self, value: T) -> Wakeup {
        self.finish(|slot| slot.finish(Some(value)))
    }
}

impl<R: Send + 'static> Reply<Response<R>> {
    pub(crate) fn erase(mut self) -> CommandReply {
        Sender(self.0.take().map(|slot| slot as _))
    }
}

impl CommandReply {
    /// Sends the response of the local state machine.
    #[inline]
    pub(crate) fn send_local<R: Send + 'static>(self, response: R, index: Index) -> Wakeup {
        self.finish(|slot| {
            let slot = (slot as &dyn Any).downcast_ref::<Slot<Response<R>>>();
            let slot = slot.expect("a `Node<M>` only waits for responses of `M`");
            slot.finish(Some(Response::Local(response, index)))
        })
    }

    /// Sends an encoded response or an error.
    pub(crate) fn send_untyped(self, result: Result<Bytes, CommandError>) -> Wakeup {
        self.finish(|slot| slot.finish_untyped(result))
    }
}

/// The receiving side. Yields `None` if the sender was dropped.
pub(crate) struct Receiver<T> {
    slot: Arc<Slot<T>>,
    /// Whether dropping this cancels the request.
    cancels: bool,
    /// Whether a poll has returned `Pending`, so that the task has already yielded.
    has_waited: bool,
}

impl<T> Receiver<T> {
    /// Lets the request continue if this receiver is dropped.
    pub(crate) const fn detach(&mut self) {
        self.cancels = false;
    }
}

impl<T> Future for Receiver<T> {
    type Output = Option<T>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        let Self { slot, cancels, has_waited } = self.get_mut();
        match &mut slot.state().value {
            Value::Final(value) => {
                // A task whose results are always ready must still yield to the others.
                if !*has_waited {
                    ready!(tokio::task::coop::poll_proceed(context)).made_progress();
                }
                *cancels = false;
                return Poll::Ready(value.take());
            }
            Value::Pending(Some(waker)) => waker.clone_from(context.waker()),
            Value::Pending(waker) => *waker = Some(context.waker().clone()),
        }
        *has_waited = true;
        Poll::Pending
    }
}

impl<T> Drop for Receiver<T> {
    #[inline]
    fn drop(&mut self) {
        if self.cancels {
            // Set the flag under the lock, so that a concurrent `on_cancel` either sees it, or has
            // stored its waker.
            let mut state = self.slot.state();
            self.slot.is_cancelled.store(true, Ordering::Relaxed);
            let _cancel = Wakeup(state.on_cancel.take());
            drop(state);
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::{super::wakeups::tests::Count, *};

    pub(crate) fn poll<T>(receiver: &mut Receiver<T>) -> Poll<Option<T>> {
        Pin::new(receiver).poll(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn a_value_is_visible_before_its_delayed_wakeup() {
        let (reply, mut receiver) = channel();
        let count = Arc::new(Count::default());
        let waker = Waker::from(Arc::clone(&count));
        assert!(Pin::new(&mut receiver).poll(&mut Context::from_waker(&waker)).is_pending());
        let wakeup = reply.send(7);
        assert_eq!((poll(&mut receiver), count.get()), (Poll::Ready(Some(7)), 0));
        drop(wakeup);
        assert_eq!(count.get(), 1);
    }

    #[test]
    fn a_dropped_sender_ends_the_request() {
        let (reply, mut receiver) = channel::<Response<u8>>();
        let reply = reply.erase();
        assert!(poll(&mut receiver).is_pending());
        drop(reply);
        assert!(matches!(poll(&mut receiver), Poll::Ready(None)));
    }

    #[test]
    fn a_dropped_receiver_cancels_unless_it_is_detached() {
        for is_detached in [false, true] {
            let (reply, mut receiver) = channel::<u8>();
            let count = Arc::new(Count::default());
            reply.on_cancel(Arc::clone(&count).into());
            if is_detached {
                receiver.detach();
            }
            drop(receiver);
            assert_eq!((reply.is_cancelled(), count.get()), (!is_detached, (!is_detached).into()));
        }
    }
}
