//! What a node under etcd's command line does beyond `skiff serve`: it imports etcd's directory.

use std::{
    cell::RefCell,
    convert::Infallible,
    fs::File,
    pin::pin,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use anyhow::Context;
use skiff::{
    Builder, Condition, Node, NodeStanding, Status, storage::StoreError, transport::Cause,
};
use skiff_etcd::{DirectoryImport, Store};
use tokio::time::sleep;

use super::{
    directory::{self, Found},
    stored::rename_waiting_node,
};
use crate::{config::Serve, diagnosis::ETCD_MOVE_WAITING, error::Failure, etcd_layout::Layout};

const REPORTER: &str = "etcd's directory";
/// Members that start together have usually agreed within this time.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) struct EtcdMode {
    layout: Layout,
    /// Kept until the node is a member. Later it would only pin old data in memory.
    import: RefCell<Option<DirectoryImport>>,
    /// The lock on etcd's database, for as long.
    lock: Arc<Mutex<Option<File>>>,
    /// The addresses of the other members in `--initial-cluster`.
    initial_peers: Vec<String>,
}

impl EtcdMode {
    pub(super) fn new(layout: Layout, found: Option<Found>, initial_peers: Vec<String>) -> Self {
        let (import, lock) = found.map(|found| (found.content, found.lock)).unzip();
        Self { layout, import: import.into(), lock: Arc::new(lock.into()), initial_peers }
    }

    /// Must precede the first node, and follow all checks of the configuration.
    pub(crate) fn prepare_directory(&self, args: &Serve) -> Result<(), Failure> {
        let layout = &self.layout;
        if let Some(import) = &*self.import.borrow() {
            directory::forget_earlier_attempt(layout, import)?;
        }
        // The node creates a missing data directory by itself.
        if layout.0.is_dir() {
            for dir in [layout.member(), layout.store()] {
                let context = || format!("cannot create {}", dir.display());
                directory::ensure_directory(&dir).with_context(context)?;
            }
        }
        let name = args.id.as_deref().unwrap_or_default();
        rename_waiting_node(&layout.store(), &args.cluster, name)
            .map_err(|error| Failure::start(error.into()))
    }

    /// Creates a node's builder from its initial store.
    pub(crate) fn configure(&self, with_store: fn(Store) -> Builder<Store>) -> Builder<Store> {
        let builder = match &*self.import.borrow() {
            Some(content) => with_store(content.import.store.clone()).imported_state(content.hash),
            None => with_store(Store::new()),
        };
        let layout = self.layout.clone();
        let lock = Arc::clone(&self.lock);
        let is_importing = self.import.borrow().is_some();
        let fence = move || {
            if !is_importing {
                directory::mark(&layout);
                return Ok(());
            }
            let mut lock = lock.lock().unwrap_or_else(PoisonError::into_inner);
            let fenced = directory::fence(&layout, &mut lock);
            fenced.map_err(|error| StoreError::io("replace", layout.snap(), error))
        };
        builder.members_before_import(self.initial_peers.clone()).before_joining(fence)
    }

    /// Awaits `serving`, which serves the clients of a started node. Meanwhile it keeps the directory
    /// up to date with the node, and calls `report_ready` once.
    pub(crate) async fn accompany(
        &self,
        node: &Node<Store>,
        serving: impl Future<Output = Result<(), Failure>>,
        report_ready: impl Fn(),
    ) -> Result<(), Failure> {
        // A tool that changes one member after another must not go on while the move can still fail.
        let is_importing = self.import.borrow().is_some();
        if !is_importing {
            report_ready();
        }
        let mut serving = pin!(serving);
        let mut statuses = node.watch();
        let joined = statuses.wait_for(|status| status.standing() == NodeStanding::Member);
        tokio::select! {
            biased;
            // This comes first, because its start restricts the peer port.
            result = &mut serving => return result,
            Some(_) = joined => {}
            never = report_waiting(node, is_importing) => match never {},
        }
        drop(statuses);
        node.report(REPORTER, Vec::new());
        self.import.take();
        // Windows cannot rename a directory with an open file.
        drop(self.lock.lock().unwrap_or_else(PoisonError::into_inner).take());
        directory::mark(&self.layout);
        directory::end_import(&self.layout)?;
        if is_importing {
            report_ready();
        }
        serving.await
    }
}

async fn report_waiting(node: &Node<Store>, is_importing: bool) -> Infallible {
    loop {
        sleep(REPORT_INTERVAL).await;
        let condition = waiting(&node.status().await, is_importing);
        node.report(REPORTER, condition.into_iter().collect());
    }
}

/// Explains how to go on from a move that does not complete.
fn waiting(status: &Status, is_importing: bool) -> Option<Condition> {
    let mut dialled = status.connection_errors.iter().filter(|error| !error.incoming);
    if let Some(etcd) = dialled.find(|error| Cause::OtherProtocol.is_in(&error.reason)) {
        let problem =
            format!("etcd still runs at {}, and Skiff cannot join a cluster of etcd", etcd.address);
        let detail = "Starting etcd needs no repair. To move the members, let etcd run on each, \
                      stop them together, and start Skiff on each";
        return Some(ETCD_MOVE_WAITING.condition_with(problem, detail));
    }
    let problem = "the import waits until every voter of etcd runs Skiff, with the same data";
    let detail = "To finish the move, start Skiff on the other members. If a host is gone for \
                  good, restore a snapshot with an `--initial-cluster` that lists only the hosts \
                  that exist";
    is_importing.then(|| ETCD_MOVE_WAITING.condition_with(problem, detail))
}
