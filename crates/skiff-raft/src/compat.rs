//! Released names and methods that have a successor. The rest of the crate does not use them.

use std::time::Duration;

use crate::{
    Builder, Client, Condition, Feed, FeedError, Index, Node, NodeError, Session, Snapshots,
    StartError, transport::Transport,
};

impl<M> Client<M> {
    /// The former name of [`with_transport`](Self::with_transport).
    #[deprecated(since = "0.1.2", note = "use `with_transport`")]
    pub fn over<A: Into<String>>(
        transport: impl Transport + 'static,
        cluster: impl Into<String>,
        addresses: impl IntoIterator<Item = A>,
    ) -> Result<Self, StartError> {
        Self::with_transport(transport, cluster, addresses)
    }
}

impl<M: Snapshots> Builder<M> {
    /// Calls [`checkpoint_after_entries`](Self::checkpoint_after_entries),
    /// [`checkpoint_after_bytes`](Self::checkpoint_after_bytes) and
    /// [`checkpoint_when_idle`](Self::checkpoint_when_idle).
    #[deprecated(since = "0.1.2", note = "use `checkpoint_after_entries` and its two neighbours")]
    pub const fn checkpoint_after(self, entries: u64, bytes: u64, idle: Duration) -> Self {
        self.checkpoint_after_entries(entries)
            .checkpoint_after_bytes(bytes)
            .checkpoint_when_idle(idle)
    }
}

impl<M: Snapshots> Node<M> {
    /// `idle`, `follower`, `candidate` or `leader`. [`role`](Self::role) is typed, and also
    /// tells a learner from a follower, and a stopped node from an idle one.
    #[doc(alias = "state.name")]
    #[must_use]
    #[deprecated(since = "0.1.2", note = "use `role`")]
    pub fn state(&self) -> String {
        self.shared.status.borrow().state.clone()
    }

    /// Like [`readiness`](Self::readiness), with the error as text.
    #[deprecated(since = "0.1.2", note = "use `readiness`, whose error is typed")]
    pub async fn probe(&self, timeout: Duration) -> Result<Vec<Condition>, String> {
        self.readiness(timeout).await.map_err(|error| error.to_string())
    }

    /// Opens a feed from the index `from` on. Unlike [`feed_from`](Self::feed_from), it cannot
    /// check the [instance](Self::instance), reports no progress, and continues after a gap, for
    /// which it yields [`FeedItem::Skipped`](crate::FeedItem::Skipped).
    ///
    /// A cursor names the entry *before* the first one to deliver, so `feed(index)` corresponds to a
    /// cursor at `index - 1`.
    ///
    /// # Errors
    ///
    /// [`FeedError::Compacted`] if a command from `from` on may be missing from the log.
    #[deprecated(
        since = "0.1.2",
        note = "use `feed_from`, which checks the instance and skips no command"
    )]
    pub async fn feed(&self, from: Index) -> Result<Feed<M>, FeedError> {
        self.open_feed(from, None).await
    }
}

impl<M: Snapshots> Session<M> {
    /// The former name of [`switch_to`](Self::switch_to).
    #[deprecated(since = "0.1.2", note = "use `switch_to`")]
    pub fn through(&mut self, node: &Node<M>) {
        self.switch_to(node);
    }
}

impl NodeError {
    /// The former name of [`may_rejoin`](Self::may_rejoin).
    #[must_use]
    #[deprecated(since = "0.1.2", note = "use `may_rejoin`")]
    pub const fn may_begin_anew(&self) -> bool {
        self.may_rejoin()
    }
}
