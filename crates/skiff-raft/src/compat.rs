//! Released names and methods that have a successor. The rest of the crate does not use them.

pub use skiff_replica::{Fate, KeepsNothing, Mark, Taken, Why};

use crate::{Client, Node, NodeError, Session, Snapshots, StartError, transport::Transport};

impl<M> Client<M> {
    /// The former name of [`with_transport`](Self::with_transport).
    pub fn over<A: Into<String>>(
        transport: impl Transport + 'static,
        cluster: impl Into<String>,
        addresses: impl IntoIterator<Item = A>,
    ) -> Result<Self, StartError> {
        Self::with_transport(transport, cluster, addresses)
    }
}

impl<M: Snapshots> Session<M> {
    /// The former name of [`switch_to`](Self::switch_to).
    pub fn through(&mut self, node: &Node<M>) {
        self.switch_to(node);
    }
}

impl NodeError {
    /// The former name of [`may_rejoin`](Self::may_rejoin).
    #[must_use]
    pub const fn may_begin_anew(&self) -> bool {
        self.may_rejoin()
    }
}
