//! The responses of a streaming call, and everything that ends them.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures_util::{FutureExt, Stream, StreamExt, future::BoxFuture, stream::BoxStream};
use tokio::sync::OwnedSemaphorePermit;

use super::{call_metrics::Measured, woken::Woken};
use crate::error::Error;

/// Encoded messages.
pub(crate) type Messages = BoxStream<'static, Result<Bytes, Error>>;

/// A stream that ends after its first error. It then frees its call's resources at once, although
/// the client may never read that error.
pub(crate) struct Responses(Option<Open>);

struct Open {
    messages: Messages,
    ended: Woken<BoxFuture<'static, Error>>,
    /// `None` for a call that is not part of etcd's API.
    measured: Option<Measured>,
    /// The call's place within the limit on calls.
    _slot: OwnedSemaphorePermit,
}

impl Responses {
    /// Yields `messages`, until they wait and `ended` has completed with an error.
    pub(super) fn new(
        messages: Messages,
        ended: impl Future<Output = Error> + Send + 'static,
        slot: OwnedSemaphorePermit,
    ) -> Self {
        let ended = Woken::new(ended.boxed());
        Self(Some(Open { messages, ended, measured: None, _slot: slot }))
    }

    /// Counts the end of the stream as the end of this call.
    pub(super) fn measure(&mut self, call: Measured) {
        if let Some(open) = &mut self.0 {
            open.measured = Some(call);
        }
    }
}

impl Stream for Responses {
    type Item = Result<Bytes, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some(open) = &mut self.0 else { return Poll::Ready(None) };
        let error = match open.messages.poll_next_unpin(cx) {
            Poll::Ready(Some(Ok(message))) => return Poll::Ready(Some(Ok(message))),
            Poll::Ready(Some(Err(error))) => Some(error),
            Poll::Ready(None) => None,
            Poll::Pending => Some(ready!(open.ended.poll_unpin(cx))),
        };
        if let Some(call) = open.measured.take() {
            call.end(error.as_ref());
        }
        self.0 = None;
        Poll::Ready(error.map(Err))
    }
}
