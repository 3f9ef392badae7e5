//! Tracks who needs a full snapshot on a node that otherwise stores only stubs.
//!
//! Peers repeat their requests, so none is queued. A full snapshot stays the newest one while it is
//! *retained*, which also keeps the log after it.

use std::collections::BTreeMap;

use skiff_core::{Index, Instant, NodeId};

use crate::context::Context;

#[derive(Debug, Default)]
pub(super) struct Demand {
    /// A peer has asked for a snapshot that this node does not have.
    is_wanted: bool,
    /// No stub replaces the full snapshot before this instant.
    retained_until: Option<Instant>,
    /// The nodes that were supplied with a snapshot, each with the commit index that it must reach.
    /// Their cores start only after the restore, so the leader's core retains no log for them.
    loading: BTreeMap<NodeId, Index>,
}

impl Demand {
    pub(super) const fn is_wanted(&self) -> bool {
        self.is_wanted
    }

    pub(super) const fn set_wanted(&mut self, is_wanted: bool) {
        self.is_wanted = is_wanted;
    }

    pub(super) const fn retained_until(&self) -> Option<Instant> {
        self.retained_until
    }

    /// Keeps the full snapshot for longer than a peer waits between two requests.
    pub(super) fn retain_snapshot(&mut self, cx: &Context) {
        if cx.local.settings.snapshots_on_demand {
            self.retained_until = Some(cx.local.now.after(cx.local.timeouts.backup_idle));
        }
    }

    pub(super) fn supplied(&mut self, node: NodeId, committed: Index) {
        self.loading.insert(node, committed);
    }

    pub(super) fn release(&mut self) {
        self.retained_until = None;
        self.loading.clear();
    }

    /// Keeps retaining `snapshot` while a supplied node catches up from it, and otherwise lets the
    /// retention expire.
    pub(super) fn tick(&mut self, snapshot: Index, committed: Index, cx: &Context) {
        self.loading.retain(|node, target| {
            let hello = cx.links().hello_of(*node).filter(|_| is_alive(*node, cx));
            let Some(reached) = hello.map(|hello| hello.committed) else { return false };
            // The node has not got past the snapshot yet, so its target follows this node's commit
            // index.
            if reached <= snapshot {
                *target = committed;
            }
            reached < *target
        });
        if !self.loading.is_empty() {
            self.retain_snapshot(cx);
        }
        self.retained_until.take_if(|until| *until <= cx.local.now);
    }
}

/// Whether the node is connected and was heard recently.
pub(super) fn is_alive(node: NodeId, cx: &Context) -> bool {
    let heard_at = cx.links().path(node).and_then(|_| cx.links().last_heard(node));
    heard_at.is_some_and(|at| cx.local.now.since(at) <= cx.local.timeouts.snapshot_receive)
}
