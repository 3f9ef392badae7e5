//! Delivers a node's events to its subscribers.

use std::sync::OnceLock;

use skiff_replica::Event;
use tokio::sync::broadcast;

/// The number of events that a subscriber may lag before it misses some.
const BACKLOG: usize = 4096;

/// The backlog is large, so the first subscriber allocates it.
#[derive(Default)]
pub(crate) struct EventBus(OnceLock<broadcast::Sender<Event>>);

impl EventBus {
    pub(crate) fn subscribe(&self) -> broadcast::Receiver<Event> {
        self.0.get_or_init(|| broadcast::Sender::new(BACKLOG)).subscribe()
    }

    pub(crate) fn has_subscribers(&self) -> bool {
        self.0.get().is_some_and(|sender| sender.receiver_count() > 0)
    }

    pub(crate) fn send(&self, event: Event) {
        if let Some(sender) = self.0.get() {
            let _no_subscribers = sender.send(event);
        }
    }
}
