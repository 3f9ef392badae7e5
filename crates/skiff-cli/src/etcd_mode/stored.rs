//! What a used data directory has recorded in place of etcd's `initial-*` settings.

use std::path::Path;

use skiff::{
    core::NodeId,
    storage::{Identity, Opening, Persistence, Standing, Store, StoreError},
};
use skiff_wal::{DiskPersistence, inspect::inspect};

use super::input::Input;
use crate::{logging, machine};

pub(super) struct Stored {
    pub(super) name: String,
    pub(super) cluster: String,
    /// The address at which other members know this node. `None` if there are no others, or if the
    /// settings give an address.
    pub(super) address: Option<String>,
}

impl Stored {
    /// `None` if the directory has never belonged to a cluster. An unreadable directory is left for
    /// the node to report.
    pub(super) fn read(input: &Input, dir: &Path) -> Option<Self> {
        let found = inspect(dir).ok()?;
        let identity = found.identity().ok()??;
        // This node was stopped while it waited for the other initial members.
        if is_waiting(identity) {
            return None;
        }
        // Finding the address takes a pass over the log, so do that only if it is needed.
        let address = match input.get("initial-advertise-peer-urls") {
            Some(_) => None,
            None => recorded_address(dir, identity.node),
        };
        Some(Self { name: identity.name.clone(), cluster: identity.cluster.clone(), address })
    }
}

/// The cluster's name in the directory of a node that has started, but has not become a member.
pub(super) fn cluster_of_waiting_node(dir: &Path) -> Option<String> {
    let found = inspect(dir).ok()?;
    let identity = found.identity().ok()??;
    is_waiting(identity).then(|| identity.cluster.clone())
}

/// Gives new names to a node that has never been a member. A wrong token or name is a common reason
/// for its wait, and its directory would refuse the corrected one.
pub(super) fn rename_waiting_node(dir: &Path, cluster: &str, name: &str) -> Result<(), StoreError> {
    let Ok(found) = inspect(dir) else { return Ok(()) };
    let Ok(Some(stored)) = found.identity() else { return Ok(()) };
    if !is_waiting(stored) || (stored.cluster == cluster && stored.name == name) {
        return Ok(());
    }
    let opening = Opening { cluster: stored.cluster.clone(), ..Opening::default() };
    drop(found);
    let Store { identity, mut log, .. } = DiskPersistence::new(dir).open(&opening)?;
    // Another process may have changed the directory before it was locked.
    if !is_waiting(&identity) {
        return Ok(());
    }
    // A cluster may have listed the node already, and would then accept only the old name.
    logging::status(format_args!(
        "this node has waited as `{}` of cluster `{}`, and is renamed",
        identity.name, identity.cluster
    ));
    log.identify(&Identity { cluster: cluster.to_owned(), name: name.to_owned(), ..identity })
}

fn is_waiting(identity: &Identity) -> bool {
    identity.standing == Standing::Fresh && identity.instance.is_none()
}

/// The address of `node` in the newest membership, unless it is the only member.
fn recorded_address(dir: &Path, node: NodeId) -> Option<String> {
    let log = inspect(dir).and_then(|found| found.examine()).unwrap_or_default();
    let snapshots = machine::snapshots(dir).flatten();
    let in_snapshots = snapshots.map(|meta| (meta.position.index, meta.membership));
    let (_, newest) = in_snapshots.chain(log.memberships).max_by_key(|(index, _)| *index)?;
    let own = newest.nodes.get(&node)?;
    (newest.nodes.len() > 1).then(|| own.address.clone())
}
