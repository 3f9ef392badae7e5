//! Subscriptions to a node's events and status.

use std::sync::{Arc, Weak};

use futures_util::stream::{self, FusedStream, StreamExt};
use skiff_replica::Event;
use tokio::sync::{broadcast, watch};

use crate::status::Status;

/// A subscription to a node's events, from [`Node::events`](crate::Node::events) or
/// [`Idle::events`](crate::Idle::events).
///
/// It never slows the node down. A slow subscriber misses events, and receives their number in
/// [`Event::Lagged`].
#[derive(Debug)]
pub struct Events(broadcast::Receiver<Event>);

impl Events {
    pub(crate) const fn new(receiver: broadcast::Receiver<Event>) -> Self {
        Self(receiver)
    }

    /// The next event; `None` once the node has stopped and all events were received.
    pub async fn next(&mut self) -> Option<Event> {
        match self.0.recv().await {
            Ok(event) => Some(event),
            Err(broadcast::error::RecvError::Lagged(missed)) => Some(Event::Lagged(missed)),
            Err(broadcast::error::RecvError::Closed) => None,
        }
    }

    /// Converts this into a [`Stream`](futures_util::Stream) of the events that [`next`](Self::next)
    /// would return.
    pub fn into_stream(self) -> impl FusedStream<Item = Event> + Send + Unpin {
        let items =
            stream::unfold(self, |mut rest| async move { Some((rest.next().await?, rest)) });
        Box::pin(items.fuse())
    }
}

/// A subscription to a node's status, from [`Node::watch`](crate::Node::watch).
///
/// It never slows the node down. A slow subscriber skips to the newest status.
#[derive(Clone, Debug)]
pub struct Watch {
    status: watch::Receiver<Status>,
    /// Keeps a busy group from postponing its updates of the status.
    _counted: Option<Arc<()>>,
}

impl Watch {
    pub(crate) fn new(mut status: watch::Receiver<Status>, watches: &Weak<()>) -> Self {
        status.mark_changed();
        Self { status, _counted: watches.upgrade() }
    }

    /// Returns the current status on the first call, and afterwards waits for a change. Returns
    /// `None` once the node has stopped and its last status was seen.
    pub async fn next(&mut self) -> Option<Status> {
        self.status.changed().await.ok()?;
        Some(self.status.borrow_and_update().clone())
    }

    /// Waits for a status that satisfies `wanted`; `None` if the node stops first.
    pub async fn wait_for(&mut self, mut wanted: impl FnMut(&Status) -> bool) -> Option<Status> {
        loop {
            // `wanted` gets a copy, because the node cannot publish while the status is borrowed.
            let status = self.status.borrow_and_update().clone();
            if wanted(&status) {
                return Some(status);
            }
            self.status.changed().await.ok()?;
        }
    }

    /// Converts this into a [`Stream`](futures_util::Stream) of the statuses that [`next`](Self::next)
    /// would return.
    pub fn into_stream(self) -> impl FusedStream<Item = Status> + Send + Unpin {
        let items =
            stream::unfold(self, |mut rest| async move { Some((rest.next().await?, rest)) });
        Box::pin(items.fuse())
    }
}
