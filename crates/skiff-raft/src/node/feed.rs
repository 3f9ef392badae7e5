//! Follows the commands that a node applies.

use std::{collections::VecDeque, fmt, marker::PhantomData, panic::catch_unwind, sync::Arc};

use bytes::Bytes;
use skiff_replica::{
    At, Encoded, Index, SessionEntry, Snapshots, StateMachine,
    core::{Entry, Payload},
    storage::StoreError,
};
use thiserror::Error;
use tokio::sync::oneshot;

use super::Node;
use crate::{
    NodeStanding,
    driver::{
        applied::AppliedLog,
        mailbox::{Mailbox, Request},
    },
};

/// The first index after a cluster's initial state.
const FIRST_ENTRY: Index = Index(2);

/// An item of a [`Feed`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FeedItem<C> {
    /// The state machine applied this command.
    #[non_exhaustive]
    Command {
        /// The command.
        command: C,
        /// The context that it was applied with.
        at: At,
    },
    /// The commands in this range cannot be delivered. The state machine includes them, and the feed
    /// continues after them. A snapshot has replaced them, or they start with a session command from
    /// before the snapshot or checkpoint that the node started from, which may have been a retry.
    #[non_exhaustive]
    Skipped {
        /// The first index skipped.
        from: Index,
        /// The last index skipped.
        through: Index,
    },
}

/// Why a [`Feed`] could not be opened or read.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum FeedError {
    /// The starting position is no longer in this node's log.
    #[error(
        "index {requested} is compacted, and this node's log starts at {first}: read the state \
         together with the applied index, and open the feed after that index"
    )]
    #[non_exhaustive]
    Compacted {
        /// The position that was requested.
        requested: Index,
        /// The lowest position that is available.
        first: Index,
    },
    /// A command does not decode as the current command type. The feed continues after it.
    #[error("cannot decode the command at index {index}: {reason}")]
    #[non_exhaustive]
    Undecodable {
        /// The command's index.
        index: Index,
        /// The error message.
        reason: String,
    },
    /// The log could not be read. The next call tries again.
    #[error("cannot read the log: {0}")]
    Store(#[source] StoreError),
}

impl FeedError {
    /// The machine-readable error code.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Compacted { .. } => "ECOMPACTED",
            Self::Undecodable { .. } => "EUNDECODABLE",
            Self::Store(_) => "ESTORE",
        }
    }
}

impl<M: Snapshots> Node<M> {
    /// Opens a feed of the commands that this node has applied or will apply, from the index `from`
    /// on. Indexes are the same on all nodes of one [instance](Self::instance), so a consumer can
    /// resume on any of them, after its last item. On a restarted node, this waits until the log is open.
    ///
    /// # Errors
    ///
    /// [`FeedError::Compacted`] if `from` is no longer in the log.
    ///
    /// # Example
    ///
    /// ```
    /// use skiff::{FeedItem, Index, Node};
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let node = Node::builder().start().await?;
    /// node.command("hello").await?;
    /// let mut feed = node.feed(Index(0)).await?;
    /// if let Some(FeedItem::Command { command, at, .. }) = feed.next().await? {
    ///     println!("{command:?} at index {}", at.index);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    #[doc(alias("subscribe", "change data capture"))]
    pub async fn feed(&self, from: Index) -> Result<Feed<M>, FeedError> {
        let (log, next) = (Arc::clone(&self.shared.applied), from.max(FIRST_ENTRY));
        if self.shared.status.borrow().standing() == NodeStanding::Member {
            log.wait_for(|log| (log.history().first > Index::ZERO).then_some(())).await;
        }
        let first = log.history().first;
        if next < first {
            return Err(FeedError::Compacted { requested: from, first });
        }
        let mailbox = self.shared.mailbox.clone();
        Ok(Feed { log, mailbox, next, entries: VecDeque::new(), reading: None, typed: PhantomData })
    }

    /// Watches the applied index. This is the cheap way to learn that the state has changed.
    #[must_use]
    pub fn changes(&self) -> Changes {
        Changes { log: Arc::clone(&self.shared.applied), seen: None }
    }
}

/// The applied commands of a node in log order, from [`Node::feed`]. A command that was retried in a
/// session appears once.
///
/// A feed reads from the node's log, at most 256 KiB or one entry ahead. A slow consumer therefore
/// neither delays the node nor holds back compaction; it gets [`FeedItem::Skipped`] instead.
pub struct Feed<M> {
    log: Arc<AppliedLog>,
    mailbox: Mailbox,
    /// The next index to deliver, which is the first of `entries`.
    next: Index,
    entries: VecDeque<Entry>,
    /// The read in flight. It outlives a cancelled call, so that repeated calls make progress.
    reading: Option<oneshot::Receiver<Result<Vec<Entry>, StoreError>>>,
    typed: PhantomData<fn() -> M>,
}

impl<M> fmt::Debug for Feed<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Feed").field("next", &self.next).finish_non_exhaustive()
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
    /// If the log cannot be read, or a command cannot be decoded.
    pub async fn next(&mut self) -> Result<Option<FeedItem<M::Command>>, FeedError> {
        Ok(match self.next_encoded().await? {
            Some(FeedItem::Command { command, at }) => {
                let command =
                    catch_unwind(|| M::Command::decode(&command).map_err(|error| error.reason))
                        .unwrap_or_else(|_| Err("decoding panicked".to_owned()))
                        .map_err(|reason| FeedError::Undecodable { index: at.index, reason })?;
                Some(FeedItem::Command { command, at })
            }
            Some(FeedItem::Skipped { from, through }) => Some(FeedItem::Skipped { from, through }),
            None => None,
        })
    }

    async fn next_encoded(&mut self) -> Result<Option<FeedItem<Bytes>>, FeedError> {
        loop {
            while let Some(entry) = self.entries.pop_front() {
                self.next = entry.index.next();
                if let Some(item) = self.item(entry) {
                    return Ok(Some(item));
                }
            }
            let next = self.next;
            if let Some(reading) = &mut self.reading {
                let result = reading.await;
                self.reading = None;
                match result {
                    Ok(Ok(entries)) => self.entries = entries.into(),
                    Ok(Err(_)) if self.log.history().first > next => {}
                    Ok(Err(error)) if !self.mailbox.is_closed() => {
                        return Err(FeedError::Store(error));
                    }
                    Ok(Err(_)) | Err(_) => return Ok(None),
                }
                continue;
            }
            // Waiting for `first` too makes the state machine include all that is skipped.
            let available = self.log.wait_for(|log| {
                let history = log.history();
                let is_ready =
                    history.first > Index::ZERO && history.last >= next.max(history.first.prev());
                is_ready.then_some((history.first, history.last))
            });
            let Some((first, last)) = available.await else { return Ok(None) };
            if next < first {
                return Ok(Some(self.skip(next, first.prev())));
            }
            let (reply, entries) = oneshot::channel();
            let _ended =
                self.mailbox.request(Request::Entries { range: (next, last.next()), reply });
            self.reading = Some(entries);
        }
    }

    /// The item for an entry, unless the entry executed no command.
    fn item(&mut self, entry: Entry) -> Option<FeedItem<Bytes>> {
        let history = self.log.history();
        let at = At::new(history.instance, entry.position(), entry.time);
        let was_executed = history.was_executed(entry.index);
        // A snapshot that is being restored is not in the state machine yet.
        let through = history.unknown_through.min(history.last);
        drop(history);
        match entry.payload {
            Payload::Command(command) => Some(FeedItem::Command { command, at }),
            Payload::Session(bytes) => match (SessionEntry::decode(&bytes).ok()?, was_executed) {
                (SessionEntry::Begin { .. } | SessionEntry::End { .. }, _) | (_, Some(false)) => {
                    None
                }
                (_, None) => Some(self.skip(entry.index, through)),
                (
                    SessionEntry::Command { command, .. } | SessionEntry::Single { command, .. },
                    _,
                ) => Some(FeedItem::Command { command, at }),
            },
            _ => None,
        }
    }

    fn skip(&mut self, from: Index, through: Index) -> FeedItem<Bytes> {
        self.entries.retain(|entry| entry.index > through);
        self.next = through.next();
        FeedItem::Skipped { from, through }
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
    /// has changed it. `None` once the node has stopped and its last index was seen. Cancel safe.
    pub async fn next(&mut self) -> Option<Index> {
        let seen = self.seen;
        let index =
            self.log.wait_for(|log| Some(log.index()).filter(|now| Some(*now) != seen)).await?;
        self.seen = Some(index);
        Some(index)
    }
}
