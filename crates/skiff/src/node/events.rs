//! The story a node tells (the original's events).

use skiff_replica::Event;
use tokio::sync::{broadcast, watch};

use crate::status::Status;

/// How many events a listener may be behind before it misses some.
pub(crate) const BACKLOG: usize = 4096;

/// A listener's view of a node's events, from [`Node::events`](crate::Node::events) or
/// [`Idle::events`](crate::Idle::events).
///
/// It never slows the node down: one that is too slow misses events, and is told how many by
/// [`Event::Lagged`].
#[derive(Debug)]
pub struct Events(broadcast::Receiver<Event>);

impl Events {
    pub(crate) const fn new(receiver: broadcast::Receiver<Event>) -> Self {
        Self(receiver)
    }

    /// The next event; `None` once the node has stopped and all was heard.
    pub async fn next(&mut self) -> Option<Event> {
        match self.0.recv().await {
            Ok(event) => Some(event),
            Err(broadcast::error::RecvError::Lagged(missed)) => Some(Event::Lagged(missed)),
            Err(broadcast::error::RecvError::Closed) => None,
        }
    }
}

/// A listener's view of how a node stands, from [`Node::watch`](crate::Node::watch).
///
/// It never slows the node down, and keeps nothing: who is slow sees the newest state, and not those between.
#[derive(Clone, Debug)]
pub struct Watch(watch::Receiver<Status>);

impl Watch {
    pub(crate) fn new(mut status: watch::Receiver<Status>) -> Self {
        status.mark_changed();
        Self(status)
    }

    /// How the node stands: at once the first time, then as soon as that has changed; `None` once it has stopped and all
    /// was seen.
    pub async fn next(&mut self) -> Option<Status> {
        self.0.changed().await.ok()?;
        Some(self.0.borrow_and_update().clone())
    }

    /// Waits until the node stands as `wanted`, and returns how; `None` if it stops before.
    pub async fn wait_for(&mut self, wanted: impl FnMut(&Status) -> bool) -> Option<Status> {
        self.0.wait_for(wanted).await.ok().map(|status| status.clone())
    }
}
