//! Nodes in this process, each of which can restart with another version of the application.

use std::{any::Any, path::Path, time::Duration};

use skiff::{Builder, Client, Consistency, Node};
use skiff_sqlite::{Sqlite, View};
use skiff_test_support::{TIMEOUT, eventually_async, free_address};
use tempfile::{TempDir, tempdir};

use crate::harness::{Command, FILE, Response, Rows, Sql};

pub(crate) type SqlNode<const VERSION: u32 = 0> = Node<Sqlite<Sql<VERSION>>>;

pub(crate) fn builder<const VERSION: u32>(dir: &Path) -> Builder<Sqlite<Sql<VERSION>>> {
    let file = dir.join(FILE);
    let builder = Node::builder().state_machine_with(|| Sqlite::open(file)).answer_queries();
    builder.data_dir(dir).command_timeout(TIMEOUT).snapshots_on_demand(true)
}

pub(crate) async fn run<const VERSION: u32>(node: &SqlNode<VERSION>, sql: &str) -> Rows {
    node.command(sql).await.unwrap().unwrap()
}

pub(crate) async fn view<const VERSION: u32>(node: &SqlNode<VERSION>) -> View {
    let read = async || node.read(Consistency::Linearizable, Sqlite::view).await;
    eventually_async("a view", read).await.unwrap()
}

pub(crate) struct Cluster {
    nodes: Vec<Option<Box<dyn Any>>>,
    pub(crate) dirs: Vec<TempDir>,
    addresses: Vec<String>,
    /// Commands that a test sends with it take effect once, whichever nodes restart.
    pub(crate) client: Client<Sqlite<Sql<3>>>,
}

impl Cluster {
    /// Three nodes of version 0, which compact their logs early.
    pub(crate) async fn start() -> Self {
        let addresses: Vec<String> = (0..3).map(|_| free_address()).collect();
        let client = Client::new("skiff", addresses.clone()).unwrap().with_timeout(TIMEOUT);
        let mut cluster = Self {
            nodes: (0..3).map(|_| None).collect(),
            dirs: (0..3).map(|_| tempdir().unwrap()).collect(),
            addresses,
            client: client.exactly_once(Duration::from_secs(600)),
        };
        for node in 0..3 {
            cluster.start_node::<0>(node).await;
        }
        cluster
    }

    pub(crate) async fn start_node<const VERSION: u32>(&mut self, node: usize) {
        let address = &self.addresses[node];
        let builder = builder::<VERSION>(self.dirs[node].path()).id(address).listen(address);
        let builder = builder.snapshot_after(Some(40), None).log_keep(5, 1 << 20);
        let started = builder.peers(&self.addresses).start().await.unwrap();
        self.nodes[node] = Some(Box::new(started));
    }

    pub(crate) fn node<const VERSION: u32>(&self, node: usize) -> &SqlNode<VERSION> {
        self.nodes[node].as_ref().unwrap().downcast_ref().unwrap()
    }

    pub(crate) async fn stop<const VERSION: u32>(&mut self, node: usize) {
        self.node::<VERSION>(node).stop().await.unwrap();
        self.nodes[node] = None;
    }

    pub(crate) async fn restart<const OLD: u32, const NEW: u32>(&mut self, node: usize) {
        self.stop::<OLD>(node).await;
        self.start_node::<NEW>(node).await;
        self.node::<NEW>(node).ready_within(TIMEOUT).await.unwrap();
    }

    pub(crate) async fn command(&self, command: impl Into<Command>) -> Response {
        self.client.command(command.into()).await.unwrap()
    }

    /// Asserts that all digests are equal, and stops the nodes.
    pub(crate) async fn finish<const VERSION: u32>(mut self) {
        eventually_async("a digest from each node", async || {
            let comparison = self.client.compare().await.map_err(|error| error.to_string())?;
            assert!(comparison.different.is_empty(), "{comparison:?}");
            if comparison.equal.len() == 3 { Ok(()) } else { Err(format!("{comparison:?}")) }
        })
        .await;
        for node in 0..3 {
            self.stop::<VERSION>(node).await;
        }
    }
}
