//! One run of a relay: reads the feed, and passes its items to the receiver in batches.

use std::{
    collections::VecDeque,
    fmt::Display,
    sync::{MutexGuard, PoisonError, atomic::Ordering::Relaxed},
    time::Duration,
};

use skiff_replica::{Encoded, Index, InstanceId, Snapshots};
use tokio::time::{Instant, sleep_until};

use super::{Failure, Relay};
use crate::{Cursor, EndSignal};

/// The hold advances at most once in this interval, because each advance is a log entry.
const ADVANCE_INTERVAL: Duration = Duration::from_millis(100);

/// The place of an item in the feed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ItemId {
    /// The command that has emitted the item.
    index: Index,
    /// The number of that command's earlier items.
    number: usize,
}

impl ItemId {
    /// The first place after the command at `cursor`.
    const fn after(cursor: Cursor) -> Self {
        Self { index: cursor.index().next(), number: 0 }
    }

    fn key(self, instance: InstanceId) -> String {
        format!("{}/{}", Cursor::new(instance, self.index), self.number)
    }
}

impl<M, T, D, F, E> Relay<'_, M, T, D>
where
    M: Snapshots,
    T: Encoded,
    D: Fn(Vec<(String, T)>) -> F,
    F: Future<Output = Result<(), E>>,
    E: Display,
{
    /// Delivers items until the run is asked to end, or fails.
    pub(super) async fn run(&self, end: EndSignal) -> Result<(), Failure> {
        let held = self.existing_hold().await?;
        // Another leader or an operator may have moved the hold.
        if *self.next() < ItemId::after(held) {
            *self.next() = ItemId::after(held);
            self.made_progress();
        }
        let result = self.deliver_pending(held.instance(), &end).await;
        // The next leader must not repeat what this run has delivered.
        let delivered = self.delivered(held.instance());
        if delivered != held {
            let advanced = self.advance_hold(delivered).await.map_err(Failure::Feed);
            return result.and(advanced);
        }
        result
    }

    fn next(&self) -> MutexGuard<'_, ItemId> {
        self.next.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The position after the last command whose items are all delivered.
    fn delivered(&self, instance: InstanceId) -> Cursor {
        Cursor::new(instance, self.next().index.prev())
    }

    async fn deliver_pending(&self, instance: InstanceId, end: &EndSignal) -> Result<(), Failure> {
        let mut feed = self.node.feed_from(self.delivered(instance)).await?;
        self.stalls.feed_opened();
        let mut advance_at = None;
        let mut queue = VecDeque::new();
        // The applied index when the queue was last empty. The feed reaches it without a wait.
        let mut available = Index::ZERO;
        loop {
            let next = tokio::select! {
                biased;
                () = end.requested() => return Ok(()),
                () = sleep_until(advance_at.unwrap_or_else(Instant::now)), if advance_at.is_some() => {
                    self.advance_hold(self.delivered(instance)).await?;
                    advance_at = None;
                    continue;
                }
                next = feed.next() => next.and_then(|it| it.map(|it| it.emitted::<T>()).transpose()),
            };
            let items = match next {
                Ok(Some(items)) => items,
                // A node that stops drops this run in a moment.
                Ok(None) => return std::future::pending().await,
                Err(error) => {
                    // The items before a gap are intact.
                    self.deliver_queue(instance, &mut queue).await?;
                    return Err(error.into());
                }
            };
            let index = feed.cursor().index();
            if queue.is_empty() {
                available = self.node.applied();
            }
            let next = *self.next();
            for (number, item) in items.into_iter().enumerate() {
                let id = ItemId { index, number };
                if id >= next {
                    queue.push_back((id, item));
                }
            }
            if (1..self.max_items).contains(&queue.len()) && index < available {
                continue;
            }
            self.deliver_queue(instance, &mut queue).await?;
            *self.next() = ItemId::after(feed.cursor());
            self.made_progress();
            advance_at.get_or_insert_with(|| Instant::now() + ADVANCE_INTERVAL);
        }
    }

    async fn deliver_queue(
        &self,
        instance: InstanceId,
        queue: &mut VecDeque<(ItemId, T)>,
    ) -> Result<(), Failure> {
        while let Some(&(first, _)) = queue.front() {
            let count = queue.len().min(self.max_items).min(self.next_items.load(Relaxed));
            let last = queue[count - 1].0;
            let batch = queue.drain(..count).map(|(id, item)| (id.key(instance), item)).collect();
            self.stalls.delivering(
                first.key(instance),
                (first.index == last.index).then_some(first.index),
            );
            let result = (self.deliver)(batch).await;
            self.next_items
                .store(if result.is_ok() { usize::MAX } else { count.div_ceil(2) }, Relaxed);
            result.map_err(|error| Failure::Delivery(error.to_string()))?;
            *self.next() = ItemId { number: last.number + 1, ..last };
            self.made_progress();
        }
        Ok(())
    }
}
