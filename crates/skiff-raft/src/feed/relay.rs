//! Delivers the emitted items to another system, as a transactional outbox.
//!
//! The relay is a graceful leader task. Each *run* opens the feed at a hold, delivers the items, and
//! advances the hold behind them, so the next leader's run continues there. A run ends at its first
//! failure, and the next one starts after a delay. A full disk may keep the hold from advancing, so
//! the runs of one node also remember what they have delivered.
//!
//! Some failures belong to the node: it has a gap in its feed, or its program cannot decode an item.
//! The relay then transfers leadership to the next voter in the order of their names. If the leader
//! chose its successor, two nodes with the same gap could keep choosing each other. No member may
//! be able to read the item, so a node repeats its transfer for the same item only after minutes.

use std::{
    fmt::Display,
    marker::PhantomData,
    sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use skiff_replica::{Encoded, Index, Snapshots};
use tokio::time::{Instant, sleep, sleep_until};
use tracing::warn;

use super::{Cursor, FeedError};
use crate::{EndSignal, MemberRole, Node, NodeError};

/// The hold advances at most once in this interval, because each advance is a log entry.
const ADVANCE_INTERVAL: Duration = Duration::from_millis(100);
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
    /// the relay logs a warning and repeats the item; it never skips one.
    ///
    /// The first call in a cluster creates the hold at the start of the log. A leader that cannot
    /// read an item transfers its leadership, so that another voter delivers the item.
    ///
    /// # Errors
    ///
    /// - [`FeedError::ForeignCursor`] after a restore or a recovery, because the keys would differ.
    /// - [`FeedError::Compacted`] if there is no hold, and the log is already compacted.
    /// - [`FeedError::InvalidHold`] for an invalid name, or if the hold was released.
    /// - [`FeedError::Removed`] or [`FeedError::Superseded`] if the node has left its cluster.
    ///
    /// After the first two, place the hold with [`hold_feed`](Self::hold_feed).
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
        let failures = AtomicU32::new(0);
        let reached = AtomicU64::new(0);
        let relay = Relay { node: self, name, deliver, failures, reached, item: PhantomData };
        tokio::select! {
            biased;
            _ = self.stopped() => Ok(()),
            result = relay.work() => result,
        }
    }
}

struct Relay<'a, M: Snapshots, T, D> {
    node: &'a Node<M>,
    name: &'a str,
    deliver: D,
    /// The failures since the last delivery.
    failures: AtomicU32,
    /// The index up to which this node's earlier runs have delivered.
    reached: AtomicU64,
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
    D: Fn(String, T) -> F,
    F: Future<Output = Result<(), E>>,
    E: Display,
{
    async fn work(&self) -> Result<(), FeedError> {
        loop {
            if let Err(error) = self.node.replayed().await {
                return end_of(&error);
            }
            match self.ensure_hold().await {
                Ok(()) => break,
                Err(error @ (FeedError::Read(_) | FeedError::Write(_))) => self.pause(&error).await,
                Err(error) => return Err(error),
            }
        }
        let mut last_transfer = None;
        loop {
            match self.node.while_leader_graceful(|_, end| self.run(end)).await {
                Ok(Ok(())) => {}
                Ok(Err(Failure::Delivery(reason))) => self.pause(&reason).await,
                Ok(Err(Failure::Feed(error))) => {
                    self.recover_from(error, &mut last_transfer).await?
                }
                Err(error) => return end_of(&error),
            }
        }
    }

    /// Creates the hold, unless the cluster has it.
    async fn ensure_hold(&self) -> Result<(), FeedError> {
        if self.hold().await?.is_some() {
            return Ok(());
        }
        match self.node.hold_feed(self.name, Cursor::START).await {
            // Another member may have created the hold meanwhile, from a longer log.
            Err(FeedError::Compacted { .. }) if self.hold().await?.is_some() => Ok(()),
            result => result,
        }
    }

    /// The hold's cursor. `hold_feed` would replace the hold of an earlier instance, and the receiver
    /// would then get the old items again, under new keys.
    async fn hold(&self) -> Result<Option<Cursor>, FeedError> {
        let hold = self.node.feed_holds().await?.remove(self.name);
        let instance = self.node.cursor().instance();
        match hold {
            Some(cursor) if cursor.instance() != instance => {
                Err(FeedError::ForeignCursor { cursor, instance })
            }
            hold => Ok(hold),
        }
    }

    async fn existing_hold(&self) -> Result<Cursor, FeedError> {
        self.hold().await?.ok_or_else(|| {
            let reason = format!("the hold {:?} was released while its relay ran", self.name);
            FeedError::InvalidHold { reason }
        })
    }

    async fn advance_hold(&self, cursor: Cursor) -> Result<(), Failure> {
        // `hold_feed` would create a released hold again.
        self.existing_hold().await?;
        Ok(self.node.hold_feed(self.name, cursor).await?)
    }

    /// Delivers items until the run is asked to end, or fails.
    async fn run(&self, end: EndSignal) -> Result<(), Failure> {
        let held = self.existing_hold().await?;
        let reached = Index(self.reached.load(Relaxed));
        let mut delivered = Cursor::new(held.instance(), held.index().max(reached));
        let result = self.deliver_after(&mut delivered, &end).await;
        self.reached.store(delivered.index().0, Relaxed);
        // The next run must not repeat what this one has delivered.
        if delivered != held {
            let advanced = self.advance_hold(delivered).await;
            return result.and(advanced);
        }
        result
    }

    /// Moves `delivered` past each command whose items the receiver has confirmed.
    async fn deliver_after(&self, delivered: &mut Cursor, end: &EndSignal) -> Result<(), Failure> {
        let mut feed = self.node.feed_from(*delivered).await?;
        let mut advance_at = None;
        loop {
            let next = tokio::select! {
                biased;
                () = end.requested() => return Ok(()),
                () = sleep_until(advance_at.unwrap_or_else(Instant::now)), if advance_at.is_some() => {
                    self.advance_hold(*delivered).await?;
                    advance_at = None;
                    continue;
                }
                next = feed.next() => next?.map(|next| next.emitted::<T>()),
            };
            // A node that stops drops this run in a moment.
            let Some(items) = next else { return std::future::pending().await };
            for (number, item) in items?.into_iter().enumerate() {
                let key = format!("{}/{number}", feed.cursor());
                let result = (self.deliver)(key, item).await;
                result.map_err(|error| Failure::Delivery(error.to_string()))?;
            }
            *delivered = feed.cursor();
            self.failures.store(0, Relaxed);
            advance_at.get_or_insert_with(|| Instant::now() + ADVANCE_INTERVAL);
        }
    }

    /// Returns the error if no attempt on any member can succeed.
    async fn recover_from(
        &self,
        error: FeedError,
        last_transfer: &mut Option<Transfer>,
    ) -> Result<(), FeedError> {
        match error {
            FeedError::ForeignCursor { .. }
            | FeedError::InvalidHold { .. }
            | FeedError::Removed
            | FeedError::Superseded => return Err(error),
            FeedError::Read(_) | FeedError::Write(_) | FeedError::Store(_) => {
                self.pause(&error).await;
            }
            FeedError::Compacted { .. }
            | FeedError::HistoryLost { .. }
            | FeedError::Undecodable { .. }
            | FeedError::UndecodableItems { .. } => {
                self.pause(&error).await;
                self.pass_leadership_on(last_transfer).await;
            }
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
