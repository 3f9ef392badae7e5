//! The consumers of a node's feed.

use std::time::Duration;

use futures_util::StreamExt;
use skiff::{Consistency, Cursor, Feed, FeedError, FeedItem, Index, Node};
use skiff_kv::Command;
use tokio::time::timeout;

use super::Caller;
use crate::{
    checks::Applied,
    engine::{KvMachine, Value},
    world::{Instance, Outbox, lock},
};

pub(crate) const HOLD: &str = "outbox";
/// A consumer gives up after this time without an item.
const IDLE: Duration = Duration::from_millis(700);

/// Checks the items of one feed, and records which entries it has delivered and passed.
struct Consumer<'a> {
    instance: &'a Instance,
    /// The last entry that the feed has passed.
    position: u64,
}

impl Consumer<'_> {
    fn accept<M: KvMachine>(&mut self, item: &FeedItem<Command>, cursor: Cursor) {
        let position = self.position;
        let mut log = lock(&self.instance.log);
        match item {
            FeedItem::Command { command, at, emitted, .. } => {
                let index = at.index.0;
                require!(index > position, Feed, "a feed delivered {index} after {position}");
                log.record_passed(position + 1..index);
                let value = Value::of_command(command);
                log.record(index, Applied { value, term: Some(at.term.0), digest: None });
                if M::EMITS && emitted.is_some() {
                    let items = item.emitted::<u64>().ok();
                    require!(items == Some(vec![at.random]), Feed, "{index} emitted {items:?}");
                }
                self.position = index;
            }
            FeedItem::Skipped { from, through, .. } => {
                log.record_passed(position + 1..from.0);
                self.position = through.0;
            }
            _ => {}
        }
        let end = cursor.index().0;
        require!(end >= self.position, Feed, "the cursor is {end} after entry {}", self.position);
        log.record_passed(self.position + 1..end + 1);
        self.position = end;
    }
}

/// Reads until the feed has passed `end`, is idle for `idle`, or ends.
pub(crate) async fn read_through<M: KvMachine>(
    feed: &mut Feed<M>,
    instance: &Instance,
    end: u64,
    idle: Duration,
) -> Result<(), FeedError> {
    let mut consumer = Consumer { instance, position: feed.cursor().index().0 };
    while consumer.position < end
        && let Ok(next) = timeout(idle, feed.next()).await
        && let Some(item) = next?
    {
        consumer.accept::<M>(&item, feed.cursor());
    }
    Ok(())
}

/// Continues at the stored cursor, as an outbox does, and moves the hold behind it.
pub(super) async fn consume<M: KvMachine>(
    caller: &mut Caller,
    node: &Node<M>,
    instance: &Instance,
) {
    let stored = lock(&instance.outbox).cursor;
    let end = stored.index().0 + caller.rng.u64(..30);
    let consumed = async {
        let mut feed = node.feed_from(stored).await?;
        read_through(&mut feed, instance, end, IDLE).await?;
        Ok(feed.cursor())
    };
    let consumed: Result<Cursor, FeedError> = consumed.await;
    note!("group {}: the outbox continues from {stored}: {consumed:?}", caller.group.id);
    let cursor = match consumed {
        Ok(cursor) => cursor,
        // Without a hold, a consumer that has fallen behind starts again from the present state.
        Err(_) if lock(&instance.outbox).held.is_none() => {
            let Ok(cursor) = node.read(Consistency::Local, |_| node.cursor()).await else { return };
            cursor
        }
        Err(_) => return,
    };
    if lock(&instance.outbox).is_closed {
        return;
    }
    let held = node.hold_feed(HOLD, cursor).await;
    note!("group {}: the hold moves to {cursor}: {held:?}", caller.group.id);
    let is_confirmed = held.is_ok() && !is_behind_unconfirmed_hold(node, instance, cursor).await;
    let mut outbox = lock(&instance.outbox);
    if cursor.index() > outbox.cursor.index() {
        outbox.cursor = cursor;
    }
    if is_confirmed {
        if outbox.held.is_none() {
            outbox.created_by = node.applied().0;
        }
        outbox.held = outbox.held.max(Some(cursor.index().0));
    }
}

/// Whether a failed call has created the hold after `cursor`. A hold never moves back, so a call with
/// that cursor succeeds without any effect, and promises nothing about the hold's items.
async fn is_behind_unconfirmed_hold<M: KvMachine>(
    node: &Node<M>,
    instance: &Instance,
    cursor: Cursor,
) -> bool {
    let Outbox { held, cursor: attempted, .. } = *lock(&instance.outbox);
    if held.is_some() || attempted.index() <= cursor.index() {
        return false;
    }
    let Ok(holds) = node.feed_holds().await else { return true };
    holds.get(HOLD).is_some_and(|hold| hold.index() >= attempted.index())
}

pub(super) async fn release<M: KvMachine>(node: &Node<M>, instance: &Instance) {
    lock(&instance.outbox).may_be_released = true;
    let released = node.release_feed(HOLD).await;
    note!("the hold is released: {released:?}");
}

/// Follows the node in one of the ways that need no hold.
pub(super) async fn follow<M: KvMachine>(caller: &mut Caller, node: &Node<M>, instance: &Instance) {
    let count = caller.rng.usize(1..20);
    match caller.rng.u32(..3) {
        0 => {
            let from = Index(caller.rng.u64(1..=node.applied().0 + 2));
            let Ok(mut feed) = node.feed_at_index(from).await else { return };
            let _may_be_compacted = read_through(&mut feed, instance, from.0 + 20, IDLE).await;
        }
        1 => {
            let Ok(cursor) = node.read(Consistency::Local, |_| node.cursor()).await else { return };
            let Ok(feed) = node.feed_from(cursor).await else { return };
            let mut items = feed.into_stream().take(count);
            let mut consumer = Consumer { instance, position: cursor.index().0 };
            while let Ok(Some(Ok((item, cursor)))) = timeout(IDLE, items.next()).await {
                consumer.accept::<M>(&item, cursor);
            }
        }
        _ => {
            let mut changes = node.changes().into_stream().take(count);
            let mut previous = None;
            while let Ok(Some(index)) = timeout(IDLE, changes.next()).await {
                require!(Some(index) != previous, Feed, "the change to {index} came twice");
                previous = Some(index);
            }
        }
    }
}
