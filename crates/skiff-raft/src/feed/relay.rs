//! Delivers the emitted items to another system, as a transactional outbox.
//!
//! The relay is a graceful leader task. Each *run* opens the feed at a hold, delivers the items, and
//! advances the hold behind them, so the next leader's run continues there. A run ends at its first
//! failure, and the next one starts after a delay. A hold names only whole commands, and a full disk
//! may keep it from advancing, so the runs of one node also remember the next item.
//!
//! Some failures belong to the node: it has a gap in its feed, or its program cannot decode an item.
//! The relay then transfers leadership to the next voter in the order of their names. If the leader
//! chose its successor, two nodes with the same gap could keep choosing each other. No member may
//! be able to read the item, so a node repeats its transfer for the same item only after minutes.
//!
//! The relay never skips an item. If it makes no progress, it [reports](stall) why.

mod delivery;
mod hold;
mod stall;

use std::{
    fmt::Display,
    marker::PhantomData,
    sync::{
        Mutex,
        atomic::{AtomicU32, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use skiff_replica::{Encoded, Snapshots};
use tokio::time::{Instant, sleep};
use tracing::warn;

pub use self::hold::pending_hold_of;
use self::{delivery::ItemId, stall::Stalls};
use super::{Cursor, FeedError};
use crate::{MemberRole, Node, NodeError};

/// The delay after a failure. It doubles with each further one, at most this often.
const FIRST_DELAY: Duration = Duration::from_millis(250);
const DOUBLINGS_MAX: u32 = 5;
/// The time after which a node transfers its leadership again because of the same item.
const TRANSFER_INTERVAL: Duration = Duration::from_secs(300);

impl<M: Snapshots> Node<M> {
    /// Passes each [emitted item](crate::Emitter::emit) to `deliver`, in order and at least once.
    /// Call it on every member, at each start. It works while the node leads, records its progress
    /// in the [hold](Self::hold_feed) called `name`, and returns `Ok` when the node stops.
    ///
    /// `deliver` gets a key with the item, which is the same in each attempt and on every node. The
    /// receiver must ignore a key that it has seen. `deliver` should have a timeout. After an error,
    /// the relay logs a warning and repeats the item; it never skips one. A minute without progress is
    /// the [condition](crate::Status::conditions) `relay-stuck`, which names the item and the remedy.
    ///
    /// The first call in a cluster creates the hold at the start of the log. After a restore or a
    /// recovery, the relay continues if no item was pending. If items are lost, it reports that
    /// condition, and waits until an operator has moved the hold. A leader that cannot read an item
    /// transfers its leadership, so that another voter delivers the item.
    ///
    /// The hold advances only past items that `deliver` has accepted. The delay before a repetition
    /// grows to 8 s. A planned change of leader waits for the items in progress, but after a fault
    /// the relays of two leaders can send the same key at once. The crate's example `outbox` is a
    /// complete program.
    ///
    /// # Errors
    ///
    /// - [`FeedError::InvalidHold`] for an invalid name, or if the hold was released.
    /// - [`FeedError::Removed`] or [`FeedError::Superseded`] if the node has left its cluster.
    #[doc(alias = "outbox")]
    pub async fn relay<T, F, E>(
        &self,
        name: &str,
        deliver: impl Fn(String, T) -> F,
    ) -> Result<(), FeedError>
    where
        T: Encoded,
        F: Future<Output = Result<(), E>>,
        E: Display,
    {
        let deliver = &deliver;
        let deliver_each = |batch: Vec<(String, T)>| async move {
            for (key, item) in batch {
                deliver(key, item).await?;
            }
            Ok::<(), E>(())
        };
        self.relay_batches(name, 1, deliver_each).await
    }

    /// Like [`relay`](Self::relay), but `deliver` gets all pending items at once, up to `max_items`,
    /// each with its key. The relay never waits for a batch to fill. After an error, it repeats the
    /// items in batches of half the size, which finds an item that the receiver always rejects.
    ///
    /// # Errors
    ///
    /// As [`relay`](Self::relay).
    pub async fn relay_batches<T, F, E>(
        &self,
        name: &str,
        max_items: usize,
        deliver: impl Fn(Vec<(String, T)>) -> F,
    ) -> Result<(), FeedError>
    where
        T: Encoded,
        F: Future<Output = Result<(), E>>,
        E: Display,
    {
        let relay = Relay {
            node: self,
            name,
            max_items: max_items.max(1),
            next_items: AtomicUsize::new(usize::MAX),
            deliver,
            failures: AtomicU32::new(0),
            next: Mutex::default(),
            stalls: Stalls::new(&self.shared, name),
            item: PhantomData,
        };
        tokio::select! {
            biased;
            _ = self.stopped() => Ok(()),
            result = relay.work() => result,
            never = relay.stalls.report() => match never {},
        }
    }
}

struct Relay<'a, M: Snapshots, T, D> {
    node: &'a Node<M>,
    name: &'a str,
    max_items: usize,
    /// A further limit on the next batch, after one that has failed.
    next_items: AtomicUsize,
    deliver: D,
    /// The failures since the last delivery.
    failures: AtomicU32,
    /// This node's runs have delivered all items before this one.
    next: Mutex<ItemId>,
    stalls: Stalls<'a>,
    item: PhantomData<fn(T)>,
}

/// Why a run has ended early.
enum Failure {
    Delivery(String),
    Feed(FeedError),
}

/// A transfer of leadership, because this node could not read the item after `held`.
struct Transfer {
    held: Cursor,
    at: Instant,
}

impl From<FeedError> for Failure {
    fn from(error: FeedError) -> Self {
        Self::Feed(error)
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
    async fn work(&self) -> Result<(), FeedError> {
        loop {
            if let Err(error) = self.node.replayed().await {
                return end_of(&error);
            }
            match self.ensure_hold().await {
                Ok(None) => break,
                Ok(Some(loss)) => {
                    self.stalls.awaits_operator(&loss);
                    self.pause(&loss).await;
                }
                Err(error @ (FeedError::Read(_) | FeedError::Write(_) | FeedError::Store(_))) => {
                    self.pause(&error).await;
                }
                Err(error) => return Err(error),
            }
        }
        self.made_progress();
        let mut last_transfer = None;
        loop {
            match self.node.while_leader_graceful(|_, end| self.run(end)).await {
                Ok(Ok(())) => {}
                Ok(Err(Failure::Delivery(reason))) => {
                    self.stalls.refused(&reason);
                    self.pause(&reason).await;
                }
                Ok(Err(Failure::Feed(error))) => {
                    self.recover_from(error, &mut last_transfer).await?
                }
                Err(error) => return end_of(&error),
            }
        }
    }

    fn made_progress(&self) {
        self.failures.store(0, Relaxed);
        self.stalls.clear();
    }

    /// Returns the error if no attempt on any member can succeed.
    async fn recover_from(
        &self,
        error: FeedError,
        last_transfer: &mut Option<Transfer>,
    ) -> Result<(), FeedError> {
        let unreadable_through = match error {
            FeedError::ForeignCursor { .. }
            | FeedError::InvalidHold { .. }
            | FeedError::Removed
            | FeedError::Superseded => return Err(error),
            FeedError::Read(_) | FeedError::Write(_) | FeedError::Store(_) => None,
            FeedError::Compacted { first, .. } => Some(first.prev()),
            FeedError::HistoryLost { through: index, .. }
            | FeedError::Undecodable { index, .. }
            | FeedError::UndecodableItems { index, .. } => Some(index),
        };
        self.stalls.feed_failed(&error, unreadable_through);
        self.pause(&error).await;
        if unreadable_through.is_some() {
            self.pass_leadership_on(last_transfer).await;
        }
        Ok(())
    }

    async fn pause(&self, cause: &(impl Display + Sync)) {
        let delay = FIRST_DELAY * 2u32.pow(self.failures.fetch_add(1, Relaxed).min(DOUBLINGS_MAX));
        warn!(target: "skiff::relay", node = self.node.id(), hold = self.name, %cause,
            "the relay cannot deliver its next item, and tries again in {delay:?}");
        sleep(delay).await;
    }

    /// Tries the voters after this node, in the order of their names.
    async fn pass_leadership_on(&self, last: &mut Option<Transfer>) {
        let Ok(held) = self.existing_hold().await else { return };
        let is_repeated =
            |last: &Transfer| last.held == held && last.at.elapsed() < TRANSFER_INTERVAL;
        if last.as_ref().is_some_and(is_repeated) {
            return;
        }
        let own = self.node.id();
        let mut voters = self.node.status().await.members;
        voters.retain(|member| member.role() == MemberRole::Voter && member.name != own);
        voters.sort_by_key(|member| (member.name.as_str() < own, member.name.clone()));
        for voter in voters {
            if self.node.transfer_leadership(Some(&voter.name)).await.is_ok() {
                *last = Some(Transfer { held, at: Instant::now() });
                return;
            }
        }
    }
}

/// The relay's result once a wait for its node has failed.
const fn end_of(error: &NodeError) -> Result<(), FeedError> {
    match error {
        NodeError::Removed => Err(FeedError::Removed),
        NodeError::Superseded => Err(FeedError::Superseded),
        _ => Ok(()),
    }
}
