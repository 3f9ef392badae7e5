//! Nodes on an in-process network, each with a server on loopback.

use std::{
    net::SocketAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use skiff::{
    Address, Builder, Node, Role,
    transport::{Body, MemoryNetwork},
};
use skiff_etcd::{Config, Server, Store};
use skiff_test_support::{Wait, raise_open_file_limit};

use crate::client::{Client, TIMEOUT};

const NAMES: [&str; 3] = ["a", "b", "c"];

pub(crate) struct Member {
    pub(crate) node: Node<Store>,
    pub(crate) address: SocketAddr,
    pub(crate) client: Client,
}

pub(crate) struct Cluster {
    network: MemoryNetwork,
    pub(crate) members: Vec<Member>,
}

/// The timeouts are long, so that a loaded machine causes no error.
pub(crate) fn builder() -> Builder<Store> {
    let builder = Node::builder().state_machine(Store::new()).forward_commands(true);
    builder.command_timeout(TIMEOUT).stall_timeout(None)
}

#[track_caller]
pub(crate) fn until(condition: impl AsyncFnMut() -> bool) -> impl Future<Output = ()> {
    Wait::within(TIMEOUT).eventually_async("the condition", condition)
}

impl Member {
    pub(crate) async fn start(
        builder: Builder<Store>,
        configure: impl FnOnce(&mut Config),
    ) -> Self {
        raise_open_file_limit();
        let mut config = Config::new(Address::listen("127.0.0.1:0").unwrap());
        configure(&mut config);
        let server = Server::bind(config).await.unwrap();
        let node = builder.start().await.unwrap();
        let member = Self {
            node: node.clone(),
            address: server.address(),
            client: Client::new(server.address()),
        };
        tokio::spawn(async move { server.serve(node).await.unwrap() });
        member
    }

    /// Waits until compacted history has been freed, so that a snapshot is below this size.
    pub(crate) async fn until_smaller_than(&self, bytes: u64) {
        until(async || self.node.snapshot().await.unwrap().size < bytes).await;
    }

    pub(crate) async fn alone() -> Self {
        Self::start(builder(), |_| {}).await
    }
}

impl Cluster {
    pub(crate) async fn new() -> Self {
        Self::with(|builder| builder).await
    }

    pub(crate) async fn with(adjust: impl Fn(Builder<Store>) -> Builder<Store>) -> Self {
        Self::configured(adjust, |_| {}).await
    }

    /// Like `with`, and also configures each member's server.
    pub(crate) async fn configured(
        adjust: impl Fn(Builder<Store>) -> Builder<Store>,
        configure: impl Fn(&mut Config),
    ) -> Self {
        let network = MemoryNetwork::new();
        let mut members = Vec::new();
        for name in NAMES {
            let builder = builder().id(name).peers(NAMES).transport(network.transport());
            // Long, so that a loaded machine causes no election.
            let builder = builder
                .min_election_timeout(Duration::from_secs(2))
                .max_election_timeout(Duration::from_secs(3));
            members.push(Member::start(adjust(builder), &configure).await);
        }
        for member in &members {
            until(async || member.client.range(crate::requests::range("-")).await.is_ok()).await;
        }
        Self { network, members }
    }

    pub(crate) async fn leader(&self) -> &Member {
        let find = || {
            let leaders = self.members.iter().filter(|one| one.node.role() == Role::Leader);
            leaders.max_by_key(|one| one.node.term())
        };
        until(async || find().is_some()).await;
        find().unwrap()
    }

    pub(crate) async fn follower(&self) -> &Member {
        let leader = self.leader().await;
        self.members.iter().find(|one| one.address != leader.address).unwrap()
    }

    pub(crate) fn isolate(&self, member: &Member) {
        NAMES.iter().for_each(|other| self.network.cut(member.node.id(), other));
    }

    /// Drops all messages from a member.
    pub(crate) fn silence(&self, member: &Member) {
        NAMES.iter().for_each(|other| self.network.lose(member.node.id(), other, |_| true));
    }

    /// Stops replication to a follower while `during` runs. Forwarded commands are still answered.
    pub(crate) async fn lagging(&self, follower: &Member, during: impl Future<Output = ()>) {
        let from = self.leader().await.node.id();
        let to = follower.node.id();
        self.network.lose(from, to, |envelope| matches!(envelope.body, Body::Raft { .. }));
        during.await;
        self.network.lose_nothing(from, to);
    }

    /// Drops the next request that a follower forwards, and its repetitions, `limit` times in all.
    /// Returns the number of dropped requests.
    pub(crate) async fn lose_next_request(
        &self,
        follower: &Member,
        limit: usize,
    ) -> Arc<AtomicUsize> {
        let lost = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&lost);
        let first = OnceLock::new();
        self.network.lose(follower.node.id(), self.leader().await.node.id(), move |envelope| {
            let Body::Request(request) = &envelope.body else { return false };
            *first.get_or_init(|| request.ask.clone()) == request.ask
                && count.fetch_add(1, Ordering::Relaxed) < limit
        });
        lost
    }

    pub(crate) fn reconnect(&self, member: &Member) {
        NAMES.iter().for_each(|other| self.network.heal(member.node.id(), other));
    }
}
