//! After a power cut, a data directory has the identity and the snapshot that were reported durable.

use skiff_replica::{
    Index, Standing,
    core::NodeId,
    storage::{Identity, SnapshotStore},
};
use skiff_wal::{Opened, disk::sim::SimDisk};

use crate::failure::{Verdict, must};

#[derive(Default)]
pub(crate) struct DurableIdentity {
    identity: Option<Identity>,
    snapshot: Option<Index>,
}

impl DurableIdentity {
    pub(crate) fn id(&self) -> Option<NodeId> {
        Some(self.identity.as_ref()?.node)
    }

    pub(crate) fn identity_saved(&mut self, identity: &Identity) {
        self.identity = Some(identity.clone());
    }

    pub(crate) fn snapshot_saved(&mut self, index: Index) {
        self.snapshot = self.snapshot.max(Some(index));
    }

    /// Checks the identity and the newest snapshot of a directory that was just opened. The node ID
    /// must be unchanged, the boot counter must have grown, and a member must still belong to its
    /// instance.
    ///
    /// `may_rejoin` permits a fresh identity: the node was removed, or has lost its data.
    pub(crate) fn recovered(&mut self, opened: &Opened<SimDisk>, may_rejoin: bool) -> Verdict {
        let new = &opened.identity;
        if let Some(old) = self.identity.replace(new.clone()) {
            let is_fresh = new.node != old.node && new.standing == Standing::Fresh;
            if is_fresh && (may_rejoin || old.standing == Standing::Removed) {
                // A rejoining node has no use for its old snapshots.
                *self = Self::default();
            } else {
                let keeps_membership = old.standing != Standing::Member
                    || (new.standing == old.standing && new.instance == old.instance);
                must(new.boot > old.boot && new.node == old.node && keeps_membership, || {
                    format!("the identity of the data directory changed from {old:?} to {new:?}")
                })?;
            }
        }
        let newest = opened.snapshots.newest().map_err(|error| error.to_string())?;
        let newest = newest.map(|(meta, _)| meta.position.index);
        let saved = self.snapshot;
        must(newest >= saved, || {
            format!("the snapshot at {saved:?} was reported durable, but recovery found {newest:?}")
        })
    }
}
