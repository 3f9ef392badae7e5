//! Decides when a node that shuts down gracefully may stop.

use skiff_core::{Instant, Raft};

use super::successor;
use crate::{context::Context, local::Local};

/// A graceful shutdown. The node stops once another node leads, its own requests are answered, and
/// its peers have confirmed that they expect nothing more from it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shutdown {
    deadline: Instant,
    has_transferred: bool,
    /// The node's hello says that it is shutting down.
    is_announced: bool,
}

impl Shutdown {
    pub(crate) const fn new(local: &Local) -> Self {
        let deadline = local.now.after(local.timeouts.shutdown);
        Self { deadline, has_transferred: false, is_announced: false }
    }

    pub(crate) const fn deadline(self) -> Instant {
        self.deadline
    }

    pub(crate) const fn is_announced(self) -> bool {
        self.is_announced
    }

    /// Returns whether the shutdown was not announced before.
    pub(crate) const fn announce(&mut self) -> bool {
        !std::mem::replace(&mut self.is_announced, true)
    }

    /// Returns whether the node must wait for the next leader.
    pub(crate) fn awaits_leader(&mut self, raft: &mut Raft, cx: &Context) -> bool {
        // The peers must learn the commit index before this node is gone.
        raft.set_commit_interval(0);
        raft.set_piggybacking(false);
        self.has_transferred |= raft.transferring().is_some();
        let is_expected = !successor::candidates(raft, cx).is_empty()
            || (self.has_transferred && raft.leader().is_none());
        is_expected && successor::is_electable(raft, cx)
    }

    /// Whether no request is open and no peer awaits an answer.
    pub(crate) fn is_drained(cx: &Context) -> bool {
        let mut peers = cx.links().open().filter_map(|link| cx.links().peer(link));
        cx.requests.len() == 0 && peers.all(|peer| peer.hello.farewell || peer.hello.leaving)
    }
}
