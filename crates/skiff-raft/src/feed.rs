//! Follows the commands that a node applies.
//!
//! # The problem
//!
//! A consumer, such as an outbox, needs every executed command once and in order, also after a
//! restart or on another node. It may be slow, and must not delay the node. The log has the
//! commands, but is not enough:
//!
//! - A command that was retried in a session may be in the log twice, but was executed once.
//! - The *items* that a command emitted are a result of `apply`, and are not in the log at all.
//! - Compaction deletes entries, whether the consumer has read them or not.
//!
//! # The design
//!
//! The node pushes nothing, and keeps no queue for a feed. A feed is a position, and reads the
//! entries after it when its consumer asks for the next one.
//!
//! ```text
//!  state machine's task --> history --+
//!                           log ------+--> reader --> Feed::next
//!  peers -----------------> copies ---+
//! ```
//!
//! - `history` records what the log does not show: which entries executed no command, and the
//!   items. Each node derives its own while it applies the entries.
//! - `reader` joins the log with the history. It works on encoded commands, which `Feed` decodes.
//! - `cursor` names a position by the cluster's instance and a log index, so it is valid on every
//!   node, and is rejected after a restore or a recovery.
//! - `holds` has the replicated *holds*, each of which makes all members keep the log after a
//!   cursor. A member whose log starts later copies the missing commands from its peers, in
//!   `driver::feed_copy`.
//! - `relay` is the consumer of an outbox, built on the public calls.
//!
//! A feed that is opened at a cursor is *strict*: it fails rather than pass a command that it
//! cannot deliver. One that is opened at an index reports the gap, and continues.
//!
//! # An example
//!
//! A consumer resumes at a cursor with index 10. Entry 11 is a command in a session, entry 12 is a
//! retry of that command, and entry 13 is a new leader's no-op.
//!
//! 1. The reader waits until the node has applied entry 11, and reads the applied entries from
//!    there.
//! 2. The history shows that entry 11 was executed, so the feed yields its command with its items.
//! 3. The reader passes entry 12, which executed nothing according to the history, and entry 13.
//! 4. The feed yields `FeedItem::Progress`, so that the consumer can store the cursor at 13.

mod cursor;
pub(crate) mod history;
mod holds;
mod item;
mod reader;
pub(crate) mod relay;

use std::{fmt, marker::PhantomData, panic::catch_unwind, sync::Arc};

use futures_util::stream::{self, FusedStream, StreamExt};
use skiff_replica::{Encoded, Index, InstanceId, Snapshots, StateMachine};

use self::reader::GENESIS;
pub(crate) use self::reader::{Halt, Reader};
pub use self::{
    cursor::Cursor,
    item::{FeedError, FeedItem},
};
use crate::{driver::applied::AppliedLog, node::Node};

impl<M: Snapshots> Node<M> {
    /// Opens a feed of the commands after `cursor`, which may come from any node of the cluster.
    /// The feed waits if this node has not applied that far. It never passes a command without
    /// delivering it: a gap is an error. On a restarted node, this waits until the log is open.
    ///
    /// Until the node stops, every executed command after the cursor is delivered once and in
    /// order, with its items. That also holds for a cursor that was saved before a restart or a
    /// power failure. The feed includes the commands of timers, and commands that the state machine
    /// answered with an error.
    ///
    /// Without a [hold](Self::hold_feed), the feed reaches back only as far as the node's log.
    /// [`Cursor::START`] needs the whole log, which a node lacks once it has compacted, or if it
    /// began from a snapshot. A new consumer can [start from the state](Self::cursor) instead.
    ///
    /// # Errors
    ///
    /// [`FeedError::Compacted`] if a command after the cursor may be missing from the log, and
    /// [`FeedError::ForeignCursor`] for a cursor of another instance. A node that has not joined
    /// its cluster yet reports these from [`Feed::next`], as does one that is still copying a
    /// [held](Self::hold_feed) feed.
    ///
    /// # Example
    ///
    /// ```
    /// use skiff::{Cursor, FeedItem, Node};
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let node = Node::builder().start().await?;
    /// node.command("hello").await?;
    /// let mut feed = node.feed_from(Cursor::START).await?;
    /// if let Some(FeedItem::Command { command, .. }) = feed.next().await? {
    ///     println!("{command:?}; resume at {}", feed.cursor());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// A consumer that writes to a database with transactions stores the cursor together with each
    /// effect. If two consumers can run at once, the transaction must also check that the stored
    /// cursor has not changed. In this program, `Database` stands for such a database:
    ///
    /// ```
    /// use std::error::Error;
    ///
    /// use serde::{Deserialize, Serialize};
    /// use skiff::{At, Cursor, Emitter, Node, StateMachine};
    ///
    /// #[derive(Clone, Serialize, Deserialize)]
    /// struct Stock(u32);
    ///
    /// impl StateMachine for Stock {
    ///     type Command = u32;
    ///     type Response = bool;
    ///     const EMITS: bool = true;
    ///
    ///     fn apply_and_emit(&mut self, count: u32, _: At, feed: &mut Emitter<Self>) -> bool {
    ///         let Some(left) = self.0.checked_sub(count) else { return false };
    ///         self.0 = left;
    ///         feed.emit(&format!("ship {count}"));
    ///         true
    ///     }
    /// }
    ///
    /// #[derive(Default)]
    /// struct Database {
    ///     rows: Vec<String>,
    ///     cursor: Option<String>,
    /// }
    ///
    /// /// Copies the items that the node has applied so far.
    /// async fn catch_up(node: &Node<Stock>, database: &mut Database) -> Result<(), Box<dyn Error>> {
    ///     let cursor = match &database.cursor {
    ///         Some(text) => text.parse()?,
    ///         None => Cursor::START,
    ///     };
    ///     let end = node.applied();
    ///     let mut feed = node.feed_from(cursor).await?;
    ///     while feed.cursor().index() < end {
    ///         let Some(entry) = feed.next().await? else { break };
    ///         // In a real database, these two writes are one transaction.
    ///         database.rows.extend(entry.emitted::<String>()?);
    ///         database.cursor = Some(feed.cursor().to_string());
    ///     }
    ///     Ok(())
    /// }
    ///
    /// #[tokio::main]
    /// async fn main() -> Result<(), Box<dyn Error>> {
    ///     let node = Node::builder().state_machine(Stock(10)).start().await?;
    ///     node.replayed().await?;
    ///     let mut database = Database::default();
    ///     for count in [3_u32, 20, 4] {
    ///         node.command(count).await?;
    ///         catch_up(&node, &mut database).await?;
    ///     }
    ///     println!("{:?}", database.rows);
    ///     assert_eq!(database.rows, ["ship 3", "ship 4"]);
    ///     Ok(node.stop().await?)
    /// }
    /// ```
    #[doc(alias("subscribe", "change data capture", "outbox"))]
    pub async fn feed_from(&self, cursor: Cursor) -> Result<Feed<M>, FeedError> {
        let from = Index(cursor.index().0.saturating_add(1));
        self.open_feed(from, Some(cursor)).await
    }

    /// Opens a feed from the index `from` on, for `feed(index)` of the Node.js package. Unlike
    /// [`feed_from`](Self::feed_from), it cannot check the instance, reports no progress, and
    /// continues after a gap, for which it yields [`FeedItem::Skipped`]. Internal.
    ///
    /// # Errors
    ///
    /// [`FeedError::Compacted`] if a command from `from` on may be missing from the log.
    #[doc(hidden)]
    pub async fn feed_at_index(&self, from: Index) -> Result<Feed<M>, FeedError> {
        self.open_feed(from, None).await
    }

    /// Opens a feed at the index `from`. With a `cursor`, the feed is strict.
    pub(crate) async fn open_feed(
        &self,
        from: Index,
        cursor: Option<Cursor>,
    ) -> Result<Feed<M>, FeedError> {
        let reader = Reader::open(&self.shared, from, cursor).await?;
        Ok(Feed { reader, typed: PhantomData })
    }

    /// The position after the last entry that this node has applied. Inside a [`read`](Self::read)
    /// closure, a feed from there has exactly the commands that the closure's state lacks.
    ///
    /// # Example
    ///
    /// A new consumer copies the state, and follows the commands from then on:
    ///
    /// ```
    /// use std::error::Error;
    ///
    /// use serde::{Deserialize, Serialize};
    /// use skiff::{At, Consistency, FeedItem, Node, StateMachine};
    ///
    /// #[derive(Clone, Default, Serialize, Deserialize)]
    /// struct Counter(i64);
    ///
    /// impl StateMachine for Counter {
    ///     type Command = i64;
    ///     type Response = ();
    ///
    ///     fn apply(&mut self, by: i64, _: At) {
    ///         self.0 += by;
    ///     }
    /// }
    ///
    /// #[tokio::main]
    /// async fn main() -> Result<(), Box<dyn Error>> {
    ///     let node = Node::builder().state_machine(Counter::default()).start().await?;
    ///     node.replayed().await?;
    ///     node.command(40).await?;
    ///
    ///     let state = node.read(Consistency::Local, |counter| (counter.0, node.cursor()));
    ///     let (mut total, cursor) = state.await?;
    ///     println!("the copy starts at {total}");
    ///
    ///     node.command(2).await?;
    ///     let mut feed = node.feed_from(cursor).await?;
    ///     while let Some(entry) = feed.next().await? {
    ///         if let FeedItem::Command { command, .. } = entry {
    ///             total += command;
    ///             println!("the copy is now {total}");
    ///             break; // A real consumer continues.
    ///         }
    ///     }
    ///     assert_eq!(total, 42);
    ///     Ok(node.stop().await?)
    /// }
    /// ```
    #[must_use]
    pub fn cursor(&self) -> Cursor {
        let index = self.applied();
        let history = &self.shared.applied.history;
        // The caller may resume at this cursor after a restart, which needs the saved history.
        history.require();
        let running = Some(history.bounds().instance).filter(|one| *one != InstanceId::UNKNOWN);
        match running.or_else(|| self.instance()) {
            None if index <= GENESIS => Cursor::START,
            instance => Cursor::new(instance.unwrap_or_default(), index),
        }
    }

    /// Watches the applied index. This is the cheap way to learn that the state has changed.
    ///
    /// Do not send such notifications from `apply`. It runs again for the entries that are replayed
    /// after a restart, and does not run at all for the entries in a snapshot that the node
    /// receives.
    ///
    /// # Example
    ///
    /// Wake-ups are merged while the consumer is busy:
    ///
    /// ```
    /// use std::error::Error;
    ///
    /// use skiff::Node;
    ///
    /// #[tokio::main]
    /// async fn main() -> Result<(), Box<dyn Error>> {
    ///     let node = Node::builder().start().await?;
    ///     node.replayed().await?;
    ///     node.command("first").await?;
    ///     let mut changes = node.changes();
    ///     let before = changes.next().await.ok_or("the node stopped")?;
    ///
    ///     node.command("second").await?;
    ///     node.command("third").await?;
    ///     let after = changes.next().await.ok_or("the node stopped")?;
    ///     println!("one wake-up, from index {before} to {after}");
    ///     assert_eq!(after.0, before.0 + 2);
    ///     Ok(node.stop().await?)
    /// }
    /// ```
    #[must_use]
    pub fn changes(&self) -> Changes {
        Changes { log: Arc::clone(&self.shared.applied), seen: None }
    }
}

/// The applied commands of a node in log order, from [`Node::feed_from`]. A command that was
/// retried in a session appears once.
///
/// A feed reads from the node's log, at most 256 KiB or one entry ahead. A slow consumer therefore
/// does not delay the node, but compaction can overtake it unless it has a
/// [hold](Node::hold_feed).
pub struct Feed<M> {
    reader: Reader,
    typed: PhantomData<fn() -> M>,
}

impl<M> fmt::Debug for Feed<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Feed").field("cursor", &self.reader.cursor()).finish_non_exhaustive()
    }
}

impl<M: StateMachine> Feed<M> {
    /// Waits for the next item. Cancel safe.
    ///
    /// Returns `None` once the node has stopped, even if applied commands are still undelivered. Resume
    /// on another node or after a restart. [`Node::stopped`] returns the cause.
    ///
    /// # Errors
    ///
    /// If the log cannot be read, or a command cannot be decoded. A feed that was opened at a cursor
    /// also fails at a gap, and stays before the cause of any error. On a node that was
    /// [removed](FeedError::Removed) or superseded, a feed fails after the last applied command.
    pub async fn next(&mut self) -> Result<Option<FeedItem<M::Command>>, FeedError> {
        Ok(Some(match self.reader.peek().await {
            Ok(FeedItem::Command { command, at, emitted }) => {
                let command =
                    catch_unwind(|| M::Command::decode(&command).map_err(|error| error.reason))
                        .unwrap_or_else(|_| Err("decoding panicked".to_owned()))
                        .map_err(|reason| FeedError::Undecodable { index: at.index, reason });
                // A strict feed stays before a command that it cannot decode, and so returns the
                // same error again.
                if command.is_ok() || !self.reader.is_strict() {
                    self.reader.consume(at.index);
                }
                FeedItem::Command { command: command?, at, emitted }
            }
            Ok(FeedItem::Skipped { from, through }) => FeedItem::Skipped { from, through },
            Ok(FeedItem::Progress) => FeedItem::Progress,
            Err(Halt::Stopped) => return Ok(None),
            Err(Halt::Failed(error)) => return Err(error),
        }))
    }

    /// The position after all items returned so far, and before the next command.
    #[must_use]
    pub fn cursor(&self) -> Cursor {
        self.reader.cursor()
    }

    /// Converts the feed into a [`Stream`](futures_util::Stream) of its items, each with the [cursor](Self::cursor) after
    /// it. The stream ends after its first error, or once the node has stopped.
    ///
    /// # Example
    ///
    /// ```
    /// use futures_util::TryStreamExt;
    /// use skiff::{Cursor, FeedItem, Node};
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let node = Node::builder().start().await?;
    /// node.command("hello").await?;
    /// let mut items = node.feed_from(Cursor::START).await?.into_stream();
    /// while let Some((item, cursor)) = items.try_next().await? {
    ///     if let FeedItem::Command { command, .. } = item {
    ///         println!("{command:?}; resume at {cursor}");
    ///         break;
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn into_stream(
        self,
    ) -> impl FusedStream<Item = Result<(FeedItem<M::Command>, Cursor), FeedError>> + Send + Unpin
    {
        let items = stream::try_unfold(self, |mut feed| async move {
            let Some(item) = feed.next().await? else { return Ok(None) };
            Ok(Some(((item, feed.cursor()), feed)))
        });
        Box::pin(items.fuse())
    }
}

/// Wake-ups for changes of a node's state, from [`Node::changes`]. They carry no data: read the
/// state machine after each. A slow consumer skips to the newest index, and never misses the last.
#[derive(Clone, Debug)]
pub struct Changes {
    log: Arc<AppliedLog>,
    seen: Option<Index>,
}

impl Changes {
    /// Returns the applied index: at once on the first call, and afterwards when a batch or a restore
    /// has changed it. `None` once the node has stopped, was removed or is superseded, and its last
    /// index was seen. Cancel safe.
    pub async fn next(&mut self) -> Option<Index> {
        let seen = self.seen;
        let index =
            self.log.wait_for(|log| Some(log.index()).filter(|now| Some(*now) != seen)).await?;
        self.seen = Some(index);
        Some(index)
    }

    /// Converts this into a [`Stream`](futures_util::Stream) of the indexes that [`next`](Self::next)
    /// would return.
    pub fn into_stream(self) -> impl FusedStream<Item = Index> + Send + Unpin {
        let items =
            stream::unfold(self, |mut rest| async move { Some((rest.next().await?, rest)) });
        Box::pin(items.fuse())
    }
}
