//! Lets a feed's consumer hold back compaction on all nodes.

use std::collections::BTreeMap;

use skiff_replica::{
    CommandError, Consistency, FeedHold, HoldChange, Index, Outcome, ReadError, Sessions, Snapshots,
};
use tokio::time::timeout;

use super::{Cursor, FeedError, Halt, Reader, reader::GENESIS};
use crate::{
    Node,
    driver::{mailbox::Request, reply},
};

impl<M: Snapshots> Node<M> {
    /// Makes every member, also a future one, keep the feed after `cursor`, up to
    /// [`max_feed_hold_bytes`](crate::Builder::max_feed_hold_bytes). It creates or advances the hold
    /// called `name`, which is replicated and lasts until it is [released](Self::release_feed).
    /// It works on any member, costs a linearizable read and a log entry, and is safe to retry. A
    /// new hold costs a second read.
    ///
    /// A hold never moves back, except that one from before a restore or a recovery is replaced. It
    /// also stays, without an entry, if only changes of holds lie before `cursor`. A new hold moves
    /// past any compacted entries after `cursor`, if those had no command.
    /// After the first hold, the cluster needs [feature level](crate::FEATURE_LEVEL) 5.
    ///
    /// # Errors
    ///
    /// [`FeedError::ForeignCursor`], and [`FeedError::Compacted`] if this node cannot serve the feed
    /// after `cursor`, unless the hold is further already. The hold may exist at `cursor`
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
                self.confirm_hold(hold, cursor).await
            }
            // An earlier attempt may have created the hold, and failed before confirming it.
            Some(index) if index == hold.index => self.confirm_hold(hold, cursor).await,
            Some(index) if index > hold.index => Ok(()),
            Some(_) => {
                if !is_covered {
                    self.change_hold(HoldChange::Hold(hold.clone())).await?;
                }
                // The hold may never have been confirmed, or may have exceeded its bound since. A
                // consumer that reads from a copy in progress must not wait for the rest of it.
                if hold.index < self.log_base() {
                    self.check_start(hold, cursor).await?;
                }
                Ok(())
            }
        }
    }

    /// The last entry that this node has compacted.
    fn log_base(&self) -> Index {
        self.shared.applied.history.bounds().first.prev()
    }

    /// Checks that no compaction had passed a hold before this node applied the hold's entry, or
    /// that the node has since copied all of the compacted part from its peers.
    async fn confirm_hold(&self, hold: FeedHold, cursor: Cursor) -> Result<(), FeedError> {
        let name = hold.name.clone();
        if self.check_start(hold, cursor).await? >= self.log_base() {
            return Ok(());
        }
        let log = &self.shared.applied;
        let copied = log.wait_for(|log| log.history.bounds().expected_from.is_none().then_some(()));
        // The status decides in any case: the copy that is still expected may be another hold's.
        let _may_time_out = timeout(self.options().command_timeout, copied).await;
        match self.status().await.feed_holds.iter().find(|held| held.name == name) {
            Some(held) if held.copying => Err(FeedError::Read(ReadError::Timeout)),
            Some(held) if !held.available => {
                let first = self.log_base().next();
                Err(FeedError::Compacted { requested: cursor.index().next(), first })
            }
            _ => Ok(()),
        }
    }

    /// Checks that this node can deliver the first item after a hold. Returns the last entry before
    /// that item.
    async fn check_start(&self, hold: FeedHold, cursor: Cursor) -> Result<Index, FeedError> {
        let from = cursor.index().next();
        let mut reader = Reader::open(&self.shared, from, Some(cursor)).await?;
        // At least the hold's entry follows the cursor, so this waits only for a copy from a peer.
        match timeout(self.options().command_timeout, reader.peek()).await {
            Ok(Err(Halt::Failed(error @ (FeedError::Compacted { .. } | FeedError::Store(_))))) => {
                return Err(error);
            }
            Ok(Err(Halt::Stopped)) => return Err(FeedError::Read(ReadError::Stopped)),
            Err(_) => return Err(FeedError::Read(ReadError::Timeout)),
            Ok(_) => {}
        }
        // The reader may have passed compacted entries that had no command. No member offers those
        // for a copy, so a hold before them would be lost on every member that gets a snapshot.
        let base = self.log_base();
        if hold.index < base && reader.passed() >= base {
            let moved = FeedHold::new(hold.name, hold.instance, base);
            self.change_hold(HoldChange::Hold(moved)).await?;
        }
        Ok(reader.passed())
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

    async fn read_holds<T>(&self, read: impl FnOnce(&Sessions) -> T) -> Result<T, FeedError> {
        let timeout = self.options().command_timeout;
        self.read_applier(Consistency::Linearizable, timeout, |applier| read(applier.sessions()))
            .await
            .map_err(FeedError::Read)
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
