//! The guarantees of a node whose connections run on several threads.

use futures_util::future::join_all;
use skiff::Address;
use skiff_etcd::{Config, Server};
use tonic::Code;

use crate::{
    client::{Client, assert_error},
    cluster::{Cluster, Member, builder, until},
    requests::{range, watch},
};

const THREADS: usize = 4;

fn config(threads: usize) -> Config {
    let mut config = Config::new(Address::listen("127.0.0.1:0").unwrap());
    config.threads = threads;
    config
}

#[tokio::test]
async fn reads_and_watches_on_each_thread_follow_the_writes_of_all_others() {
    const PUTS: usize = 25;
    let cluster = Cluster::configured(|builder| builder, |config| config.threads = THREADS).await;
    let members = cluster.members.iter().cycle().take(3 * THREADS);
    let clients: Vec<_> = members.map(|member| Client::new(member.address)).collect();
    let mut watchers = join_all(clients.iter().map(|client| client.watch(watch("k", 0)))).await;

    let write_and_read = async |writer: &Client| {
        let mut revisions = Vec::new();
        for reader in clients.iter().cycle().take(PUTS) {
            let revision = writer.put("k", "").await;
            assert!(reader.get("k").await.kvs[0].mod_revision >= revision);
            revisions.push(revision);
        }
        revisions
    };
    let mut revisions = join_all(clients.iter().map(write_and_read)).await.concat();
    revisions.sort_unstable();
    for watcher in &mut watchers {
        assert_eq!(watcher.revisions_through(*revisions.last().unwrap()).await, revisions);
    }
}

#[tokio::test]
async fn the_limit_on_calls_covers_all_threads_together() {
    let member = Member::start(builder(), |config| {
        config.threads = THREADS;
        config.limits.calls = THREADS - 1;
    });
    let Member { address, client, .. } = member.await;
    let others: Vec<_> = (1..THREADS).map(|_| Client::new(address)).collect();
    let mut watchers = join_all(others.iter().map(|other| other.watch(watch("k", 0)))).await;
    assert_error(client.range(range("k")).await, Code::ResourceExhausted, "too many requests");
    watchers.pop();
    until(async || client.range(range("k")).await.is_ok()).await;
}

#[tokio::test]
async fn the_threads_close_a_dropped_nodes_connections_and_serve_the_next_node() {
    let server = Server::bind(config(THREADS)).await.unwrap();
    for _ in 0..2 {
        let node = builder().start().await.unwrap();
        let client = Client::new(server.address());
        let work = async {
            assert_eq!(client.put("k", "").await, 2);
            client.watch(watch("k", 0)).await
        };
        let mut watcher = tokio::select! {
            ended = server.serve(node) => panic!("{ended:?}"),
            watcher = work => watcher,
        };
        assert!(watcher.try_next().await.is_err());
    }
}

#[tokio::test]
async fn a_number_of_threads_outside_the_limits_is_refused() {
    for threads in [0, 65, usize::MAX] {
        let error = Server::bind(config(threads)).await.unwrap_err().to_string();
        assert_eq!(error, format!("etcd-threads is {threads}; it must be from 1 to 64"));
    }
}
