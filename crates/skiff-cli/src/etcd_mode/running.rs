//! What a node under etcd's command line does beyond `skiff serve`: it imports etcd's directory.

use std::{cell::RefCell, pin::pin};

use skiff::{Builder, Node, NodeStanding};
use skiff_etcd::Store;

use super::{
    directory::{Directory, Found},
    stored::rename_waiting_node,
};
use crate::{config::Serve, error::Failure};

pub(crate) struct EtcdMode {
    pub(super) directory: Directory,
    /// Kept until the node is a member. Later it would only pin old data in memory.
    pub(super) import: RefCell<Option<Found>>,
    /// The addresses of the other members in `--initial-cluster`.
    pub(super) initial_peers: Vec<String>,
}

impl EtcdMode {
    /// Must precede the first node, and follow all checks of the configuration.
    pub(crate) fn prepare_directory(&self, args: &Serve) -> Result<(), Failure> {
        let name = args.id.as_deref().unwrap_or_default();
        rename_waiting_node(&self.directory.0, &args.cluster, name)
            .map_err(|error| Failure::start(error.into()))?;
        if self.import.borrow().is_none() {
            return Ok(());
        }
        self.directory.begin_import()
    }

    /// Creates a node's builder from its initial store.
    pub(crate) fn configure(&self, with_store: fn(Store) -> Builder<Store>) -> Builder<Store> {
        let builder = match &*self.import.borrow() {
            Some(Found { content, .. }) => {
                with_store(content.import.store.clone()).imported_state(content.hash)
            }
            None => with_store(Store::new()),
        };
        builder.members_before_import(self.initial_peers.clone())
    }

    /// Awaits `serving`, which serves the clients of a started node. Meanwhile it keeps the directory
    /// up to date with the node.
    pub(crate) async fn accompany(
        &self,
        node: &Node<Store>,
        serving: impl Future<Output = Result<(), Failure>>,
    ) -> Result<(), Failure> {
        self.directory.mark();
        let mut serving = pin!(serving);
        let mut statuses = node.watch();
        let joined = statuses.wait_for(|status| status.standing() == NodeStanding::Member);
        tokio::select! {
            biased;
            Some(_) = joined => {}
            result = &mut serving => return result,
        }
        drop(statuses);
        if let Some(Found { lock, .. }) = self.import.take() {
            // Windows cannot rename a directory with an open file.
            drop(lock);
        }
        self.directory.end_import()?;
        serving.await
    }
}
