//! A cluster with a client, and checks of the data that its nodes hold.

use std::{
    collections::BTreeMap,
    fs,
    ops::{Deref, DerefMut},
    path::PathBuf,
    time::{Duration, Instant},
};

use skiff::{Client, CommandError, Consistency, Status};
use skiff_kv::{Answer, Kv, MAX_PAGE, Query};
use tokio::runtime::{self, Runtime};

use crate::{
    common::{Cluster, Program, SKIFF, Skiff, TIMEOUT, eventually, such_that},
    history::History,
};

/// The timeout of a write that is allowed to fail.
pub(crate) const ATTEMPT: Duration = Duration::from_secs(2);

/// A single node, or a cluster of several.
pub(crate) struct Nodes {
    cluster: Cluster,
    client: Client<Kv>,
    runtime: Runtime,
}

impl Nodes {
    /// Prepares `count` nodes without starting them.
    pub(crate) fn new(count: usize) -> Self {
        let cluster = Cluster::of(count);
        let runtime = runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.unwrap();
        let addresses = cluster.addresses.clone();
        let client = runtime.block_on(async { Client::new("skiff", addresses).unwrap() });
        Self { cluster, client, runtime }
    }

    /// Starts `count` nodes, and waits for a leader.
    pub(crate) fn bootstrapped(count: usize) -> Self {
        let mut nodes = Self::new(count);
        (0..count).for_each(|node| nodes.start(node));
        nodes.leader();
        nodes
    }

    /// The path of the first segment of a node's log.
    pub(crate) fn segment(&self, node: usize) -> PathBuf {
        self.dir(node).join("log-00000000000000000001")
    }

    /// The program and its arguments for a node.
    pub(crate) fn program(&self, node: usize) -> Vec<String> {
        let peers = self.nodes();
        let bootstrap: &[&str] =
            if self.addresses.len() == 1 { &["--bootstrap"] } else { &["--peers", &peers] };
        [vec![SKIFF.to_owned()], self.serve_args(node, bootstrap)].concat()
    }

    pub(crate) fn start(&mut self, node: usize) {
        let command = Skiff::command(&self.program(node)[1..]);
        self.start_as(node, command);
    }

    pub(crate) fn client(&self, timeout: Duration) -> Client<Kv> {
        self.client.clone().with_timeout(timeout)
    }

    pub(crate) fn runtime(&self) -> &Runtime {
        &self.runtime
    }

    /// Writes once to a new key.
    pub(crate) fn put(&self, history: &History, key: &str) -> Result<(), CommandError> {
        self.runtime.block_on(history.put(&self.client(ATTEMPT), key))
    }

    /// The offset of the page after the last written page of a node's first segment.
    pub(crate) fn end_of_log(&self, node: usize) -> u64 {
        const PAGE: u64 = 4_096;
        let log = fs::read(self.segment(node)).unwrap();
        let last = log.iter().rposition(|byte| *byte != 0).unwrap();
        (u64::try_from(last).unwrap() / PAGE + 1) * PAGE
    }

    /// Writes to new keys until the node exits.
    pub(crate) fn put_until_the_end(&mut self, node: usize, history: &History, name: &str) {
        let end = Instant::now() + TIMEOUT;
        let client = self.client(ATTEMPT / 4);
        for number in 0.. {
            if !self.server(node).runs() {
                return;
            }
            assert!(Instant::now() < end, "node {node} must have ended by now");
            let key = format!("{name}-{number}");
            let _as_noted = self.runtime.block_on(history.put(&client, &key));
        }
    }

    /// Waits until at least `count` nodes have exited, and returns their indexes.
    #[track_caller]
    pub(crate) fn wait_until_ended(&mut self, count: usize) -> Vec<usize> {
        eventually(&format!("{count} nodes to exit"), || {
            let all = 0..self.addresses.len();
            let ended: Vec<usize> = all.filter(|node| !self.server(*node).runs()).collect();
            such_that(ended, |ended| ended.len() >= count)
        })
    }

    /// Waits for a leader that a majority follows, and returns its index.
    pub(crate) fn leader(&self) -> usize {
        self.read_what_is_agreed();
        let leads = |node: &usize| self.status(*node).is_some_and(|it| it.state == "leader");
        eventually("a leader", || self.running().find(leads))
    }

    /// Performs a linearizable read, which succeeds once a majority has confirmed the leader.
    fn read_what_is_agreed(&self) {
        let query = Query::Get { key: String::new() };
        let read = self.client(TIMEOUT);
        self.runtime.block_on(read.query(Consistency::Linearizable, query)).unwrap();
    }

    /// The node's status, or `None` if the node does not respond within [`ATTEMPT`].
    fn status(&self, node: usize) -> Option<Status> {
        let client = self.client(ATTEMPT);
        self.runtime.block_on(client.status(&self.addresses[node])).ok()
    }

    /// Reads all keys locally from each running node, and compares them with the acknowledged
    /// writes.
    pub(crate) fn check(&mut self, history: &History) {
        let before = history.now();
        // After this read, the current leader has committed every write acknowledged so far.
        self.read_what_is_agreed();
        let started: Vec<usize> = self.running().collect();
        let committed = started.iter().filter_map(|node| self.status(*node));
        let committed = committed.map(|status| status.committed).max().unwrap();
        for node in started {
            self.wait_until_applied(node, committed);
            let held = self.runtime.block_on(read_all(&self.client, &self.addresses[node]));
            let wrong = history.wrong_with(&held, &before);
            assert!(wrong.is_empty(), "on node {node}:\n  {}", wrong.join("\n  "));
        }
    }

    /// The keys that a node holds.
    pub(crate) fn keys(&self, node: usize) -> Vec<String> {
        let held = self.runtime.block_on(read_all(&self.client, &self.addresses[node]));
        held.into_keys().collect()
    }

    /// Waits until all nodes have the same state. All writers must have stopped.
    pub(crate) fn check_that_all_agree(&mut self, history: &History) {
        self.check(history);
        let digest = |address: &String| {
            let client = self.client(TIMEOUT);
            let digest = client.query_at(Some(address), Consistency::Local, Query::Digest);
            self.runtime.block_on(digest).unwrap()
        };
        let digests: Vec<Answer> = self.addresses.iter().map(digest).collect();
        assert!(digests.windows(2).all(|pair| pair[0] == pair[1]), "{digests:?}");
    }

    fn wait_until_applied(&mut self, node: usize, index: u64) {
        eventually(&format!("node {node} to apply entry {index}"), || {
            self.server(node).assert_runs();
            such_that(self.status(node).map(|it| it.applied), |applied| *applied >= Some(index))
        });
    }
}

impl Deref for Nodes {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl DerefMut for Nodes {
    fn deref_mut(&mut self) -> &mut Cluster {
        &mut self.cluster
    }
}

/// Reads every key and value from a node's local state.
async fn read_all(client: &Client<Kv>, address: &str) -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    loop {
        let after = all.last_key_value().map(|(key, _): (&String, &String)| key.clone());
        let query = Query::List { prefix: String::new(), after, limit: MAX_PAGE };
        let client = client.clone().with_timeout(TIMEOUT);
        let answer = client.query_at(Some(address), Consistency::Local, query).await.unwrap();
        let Answer::Page { pairs, more } = answer else { panic!("{answer:?}") };
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        all.extend(pairs.iter().map(|(key, value)| (key.clone(), text(value))));
        if !more {
            return all;
        }
    }
}
