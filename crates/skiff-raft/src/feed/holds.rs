//! Lets a feed's consumer hold back compaction on all nodes.
//!
//! A call for a new or unchanged hold waits while the node copies the held commands from another
//! member, and can time out.

use std::collections::BTreeMap;

use skiff_replica::{
    CommandError, FeedHold, HoldChange, Index, Outcome, ReadError, Sessions, Snapshots,
};
use tokio::time::timeout;

use super::{Cursor, FeedError, Halt, Reader, reader::GENESIS};
use crate::{
    FeedHoldStatus, Node,
    driver::{mailbox::Request, reply},
};

/// How a confirmation treats a copy of the held feed that is still in progress.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnCopy {
    /// The peers may have only a part of it.
    Wait,
    Accept,
}

impl<M: Snapshots> Node<M> {
    /// Makes every member, also a future one, keep the feed after `cursor`, without a
    /// [limit](crate::Builder::max_feed_hold_bytes) by default. It creates or advances the hold
    /// called `name`, which is replicated and lasts until it is [released](Self::release_feed).
    /// It works on any member, costs a linearizable read and a log entry, and is safe to retry. A
    /// new hold costs a second read.
    ///
    /// A hold never moves back, except that one from before a restore or a recovery is replaced. It
    /// also stays, without an entry, if only a few changes of holds lie before `cursor`, or if a
    /// full disk has space only for an advance that frees some. The hold moves past entries after
    /// `cursor` that had no command and that all members have compacted.
    /// After the first hold, the cluster needs [feature level](crate::FEATURE_LEVEL) 5.
    ///
    /// Because a new hold can be ahead of `cursor`, resume from the hold's
    /// [own cursor](Self::feed_holds) after the members have changed.
    ///
    /// While a node copies held commands from a peer, a call for a new or unchanged hold waits on
    /// that node, and can time out.
    ///
    /// # Disk space
    ///
    /// A hold keeps its part of the log for as long as the consumer is away. Each write to the log
    /// takes whole pages of 4 KiB, so small commands that arrive one by one take more than their
    /// size. A node without a data directory keeps the held log in memory, which only the limit
    /// above bounds. The node reports the condition `feed-hold-lagging` once a hold has taken half
    /// of the space that it can have.
    ///
    /// Emitted items count when a hold is compared with the free space, but not towards `log_keep`
    /// or `max_feed_hold_bytes`. If items are larger than their commands, lower both limits.
    ///
    /// When the volume is full, commands fail with `ENOSPC`, and the error names the oldest hold.
    /// The consumer can still read the feed, and advance or release its hold. The nodes then
    /// compact their logs, and accept commands again. A short advance may meanwhile succeed without
    /// moving the hold, so a consumer that restarts can repeat more items than usual.
    ///
    /// If a node compacts past a hold, it logs a warning and emits
    /// [`Event::FeedHoldExceeded`](crate::Event::FeedHoldExceeded). The feed on that node then
    /// fails with [`FeedError::Compacted`]. Besides the limit, corruption can cause that: a node
    /// loses the held commands that it cannot read, unless another member has them. The node saves
    /// the held commands before those, and reports `data-unsaved` until it has the space. If it
    /// restarts before then, it needs another member for the unsaved commands too.
    ///
    /// # New members
    ///
    /// A node that joins, catches up or is repaired from a snapshot has no log before that
    /// snapshot, and copies the held commands and their items from another member. Meanwhile its
    /// feeds wait, it reports the condition `feed-hold-copying`, and it is not promoted to a voter.
    ///
    /// The promotion waits without a time limit while the new node is disconnected or cannot store
    /// the copy, and while a member cannot read its own copy. Fix the cause, or release the hold.
    /// If a `held-` file stays unreadable, the node's warning names the file. Delete that file, and
    /// the node copies its commands again.
    ///
    /// The copy fails if no connected member has the commands, or if the members that have them do
    /// not answer for 12 s, with the default timeouts. The node is then promoted without the
    /// commands, and reports `feed-hold-lost`. Its feed fails with [`FeedError::Compacted`], so a
    /// leader task that reads the feed should [transfer the leadership](Self::transfer_leadership),
    /// as a [relay](Self::relay) does. Name a different member in each call, or two nodes that both
    /// lack the commands can keep choosing each other.
    ///
    /// # Errors
    ///
    /// [`FeedError::ForeignCursor`], and [`FeedError::Compacted`] if this node cannot serve the
    /// feed after `cursor`, unless the hold is further already. The hold may exist at `cursor`
    /// nevertheless: advance or release it.
    ///
    /// [`FeedError::InvalidHold`] for a 257th hold, a cursor beyond the log, or a
    /// name that is empty, over 128 bytes long or has a control character. [`FeedError::Read`] or
    /// [`FeedError::Write`] without a quorum; the latter also while a member is too old.
    pub async fn hold_feed(&self, name: &str, cursor: Cursor) -> Result<(), FeedError> {
        // One linearizable read shows whether the hold exists, and whether it needs to move. It
        // also brings this node up to date, so a cursor beyond its applied index is invalid.
        let (hold, existing, is_covered) = self
            .read_holds(|table| {
                let index = cursor.index().max(GENESIS);
                let hold = FeedHold::new(name.to_owned(), self.cursor().instance(), index);
                let is_same = |one: &&FeedHold| one.name == name && one.instance == hold.instance;
                let existing = table.feed_holds().iter().find(is_same).map(|one| one.index);
                let is_covered = table.covers_hold(&hold);
                (hold, existing, is_covered)
            })
            .await?;
        if cursor != Cursor::START && cursor.instance() != hold.instance {
            return Err(FeedError::ForeignCursor { cursor, instance: hold.instance });
        }
        if !is_covered && hold.index > self.applied() {
            let reason = format!("cursor {cursor} is beyond the log: use the cursor of a feed");
            return Err(FeedError::InvalidHold { reason });
        }
        match existing {
            None => {
                // Opening a feed fails if this node has lost the commands after the cursor.
                self.feed_from(cursor).await?;
                self.change_hold(HoldChange::Hold(hold.clone())).await?;
                // After this read, the node has applied the hold, and compacts no further.
                self.read_holds(|_| ()).await?;
                self.confirm_hold(hold, cursor, OnCopy::Wait).await
            }
            // An earlier attempt may have created the hold, and failed before confirming it.
            Some(index) if index == hold.index => {
                self.confirm_hold(hold, cursor, OnCopy::Wait).await
            }
            Some(index) if index > hold.index => Ok(()),
            Some(_) => {
                if !is_covered {
                    self.change_hold(HoldChange::Hold(hold.clone())).await?;
                }
                // The hold may never have been confirmed, or may have exceeded its bound since. A
                // consumer that reads from a copy in progress must not wait for the rest of it.
                if hold.index < self.log_base() {
                    // After this read, the node's status describes the hold at its new index.
                    self.read_holds(|_| ()).await?;
                    self.confirm_hold(hold, cursor, OnCopy::Accept).await?;
                }
                Ok(())
            }
        }
    }

    /// The last entry that this node has compacted.
    pub(super) fn log_base(&self) -> Index {
        self.shared.applied.history.bounds().first.prev()
    }

    /// Checks that this node can deliver the feed after a hold that it has applied. A compaction
    /// may have passed the hold before that.
    async fn confirm_hold(
        &self,
        hold: FeedHold,
        cursor: Cursor,
        on_copy: OnCopy,
    ) -> Result<(), FeedError> {
        let passed = self.read_first_item(cursor).await?;
        let base = self.log_base();
        if hold.index >= base {
            return Ok(());
        }
        let mut status = self.hold_status(&hold.name).await;
        if on_copy == OnCopy::Wait && status.as_ref().is_some_and(|status| status.copying) {
            let log = &self.shared.applied;
            let ended =
                log.wait_for(|log| log.history.bounds().expected_from.is_none().then_some(()));
            let _decided_by_the_status = timeout(self.options().command_timeout, ended).await;
            status = self.hold_status(&hold.name).await;
        }
        // Another call may have released the hold.
        let Some(FeedHoldStatus { available: false, copying, .. }) = status else { return Ok(()) };
        if copying {
            return match on_copy {
                OnCopy::Wait => Err(FeedError::Read(ReadError::Timeout)),
                OnCopy::Accept => Ok(()),
            };
        }
        if passed < base {
            let requested = cursor.index().next();
            return Err(FeedError::Compacted { requested, first: base.next() });
        }
        // The compacted entries had no command, but no member offers them for a copy. A hold before
        // them would therefore be lost on every member that gets a snapshot.
        self.change_hold(HoldChange::Hold(FeedHold::new(hold.name, hold.instance, base))).await
    }

    async fn hold_status(&self, name: &str) -> Option<FeedHoldStatus> {
        self.status().await.feed_holds.into_iter().find(|hold| hold.name == name)
    }

    /// Reads the first item after `cursor`. Returns the last entry that the reader has passed.
    async fn read_first_item(&self, cursor: Cursor) -> Result<Index, FeedError> {
        let from = cursor.index().next();
        let mut reader = Reader::open(&self.shared, from, Some(cursor)).await?;
        // At least the hold's entry follows the cursor, so this waits only for a copy from a peer.
        match timeout(self.options().command_timeout, reader.peek()).await {
            Ok(Err(Halt::Failed(error @ (FeedError::Compacted { .. } | FeedError::Store(_))))) => {
                Err(error)
            }
            Ok(Err(Halt::Stopped)) => Err(FeedError::Read(ReadError::Stopped)),
            Ok(_) => Ok(reader.passed()),
            Err(_) => Err(FeedError::Read(ReadError::Timeout)),
        }
    }

    /// Removes a [hold](Self::hold_feed), if it exists. It works on any member.
    ///
    /// # Errors
    ///
    /// [`FeedError::Read`] or [`FeedError::Write`] without a quorum. It is safe to retry.
    pub async fn release_feed(&self, name: &str) -> Result<(), FeedError> {
        if !self.feed_holds().await?.contains_key(name) {
            return Ok(());
        }
        self.change_hold(HoldChange::Release(name.to_owned())).await
    }

    /// The cursors of all [holds](Self::hold_feed) by name, from a linearizable read. A hold from
    /// before a restore or a recovery keeps no log, and its cursor is
    /// [foreign](FeedError::ForeignCursor).
    ///
    /// # Errors
    ///
    /// [`FeedError::Read`] without a quorum.
    pub async fn feed_holds(&self) -> Result<BTreeMap<String, Cursor>, FeedError> {
        let named = |hold: &FeedHold| (hold.name.clone(), Cursor::new(hold.instance, hold.index));
        self.read_holds(|table| table.feed_holds().iter().map(named).collect()).await
    }

    pub(super) async fn read_holds<T>(
        &self,
        read: impl FnOnce(&Sessions) -> T,
    ) -> Result<T, FeedError> {
        self.read_sessions(read).await.map_err(|error| match error {
            ReadError::Timeout if self.shared.status.borrow().replaying => {
                FeedError::Read(ReadError::NotReplayed)
            }
            error => FeedError::Read(error),
        })
    }

    async fn change_hold(&self, change: HoldChange) -> Result<(), FeedError> {
        if !change.has_valid_name() {
            let length = change.name().len();
            let limit = FeedHold::NAME_MAX;
            let reason = format!(
                "invalid name of {length} bytes: use 1 to {limit} bytes without control characters"
            );
            return Err(FeedError::InvalidHold { reason });
        }
        let (reply, answer) = reply::channel();
        let timeout = self.options().command_timeout;
        let request = Request::Hold { change: Box::new(change), timeout, reply };
        self.shared.mailbox.request(request).map_err(FeedError::Write)?;
        let gone = CommandError::Stopped { outcome: Outcome::Unknown, position: None };
        answer.await.unwrap_or(Err(gone)).map(drop).map_err(|error| match error {
            CommandError::SessionsFull { .. } => FeedError::InvalidHold {
                reason: format!("there are {} holds already: release one", FeedHold::COUNT_MAX),
            },
            error => FeedError::Write(error),
        })
    }
}
