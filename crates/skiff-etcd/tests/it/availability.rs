//! Probes, deadlines, bursts, and nodes that start, stop or are removed.

use std::{net::SocketAddr, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use skiff::{Address, Condition, Consistency, Impact, transport::MemoryNetwork};
use skiff_etcd::{Config, Server, Store, proto::*};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    sync::oneshot,
};
use tonic::Code;

use crate::{
    client::{Client, TIMEOUT, assert_error},
    cluster::{Cluster, Member, builder, until},
    gateway::Response,
    http2::{Call, Connection},
    requests::{bytes, put, watch},
};

/// Whether the server answers the HTTP/2 preface, on which a gRPC client starts to use it.
async fn completes_handshake(address: SocketAddr) -> bool {
    let mut socket = TcpStream::connect(address).await.unwrap();
    socket.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
    socket.read_u8().await.is_ok()
}

async fn is_ok(member: &Member, path: &str) -> bool {
    let status = Response::of(member.address, &format!("GET {path}"), "", "").await.status;
    assert!([200, 503].contains(&status), "{path}: {status}");
    status == 200
}

#[tokio::test]
async fn only_a_serving_node_completes_grpc_handshakes() {
    let waiting = builder().id("a").peers(["a", "b"]).transport(MemoryNetwork::new().transport());
    let fresh = Member::start(waiting.command_timeout(Duration::from_millis(100)), |_| {}).await;
    assert!(!completes_handshake(fresh.address).await);
    assert!(is_ok(&fresh, "/health?serializable=true").await && !is_ok(&fresh, "/health").await);

    let cluster = Cluster::new().await;
    let removed = cluster.follower().await;
    let connection = Connection::open(removed.address).await;
    assert!(completes_handshake(removed.address).await);
    let mut watcher = removed.client.watch(watch("k", 0)).await;
    cluster.leader().await.node.remove(removed.node.id()).await.unwrap();
    assert_error(watcher.try_next().await, Code::Unavailable, "etcdserver: server stopped");
    until(async || connection.requests.clone().ready().await.is_err()).await;
    assert!(!completes_handshake(removed.address).await);
    assert!(is_ok(removed, "/livez").await && !is_ok(removed, "/readyz").await);
}

#[tokio::test]
async fn a_preface_that_arrives_in_parts_counts_as_http2() {
    let waiting = builder().id("a").peers(["a", "b"]).transport(MemoryNetwork::new().transport());
    let fresh = Member::start(waiting.command_timeout(Duration::from_millis(100)), |_| {}).await;
    let mut socket = TcpStream::connect(fresh.address).await.unwrap();
    socket.set_nodelay(true).unwrap();
    socket.write_all(b"P").await.unwrap();
    // The server looks at that byte before it answers a later connection.
    assert!(is_ok(&fresh, "/health?serializable=true").await);
    socket.write_all(b"RI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
    assert!(socket.read_u8().await.is_err(), "a node that does not serve completed the handshake");
}

#[tokio::test]
async fn a_drain_finishes_calls_and_ends_streams() {
    check_drain(1).await;
}

#[tokio::test]
async fn a_drain_reaches_the_connections_of_all_threads() {
    check_drain(4).await;
}

async fn check_drain(threads: usize) {
    let mut config = Config::new(Address::listen("127.0.0.1:0").unwrap());
    config.threads = threads;
    let server = Server::bind(config).await.unwrap();
    let address = server.address();
    let node = builder().start().await.unwrap();
    let (shutdown, requested) = oneshot::channel();
    let served = node.clone();
    let shutdown_requested = async { requested.await.unwrap() };
    let server = tokio::spawn(async move { server.serve_until(served, shutdown_requested).await });
    let mut watcher = Client::new(address).watch(watch("other", 0)).await;
    let client = Client::new(address);
    let connection = Connection::open(address).await;
    let lock = |lease| LockRequest { name: bytes("lock"), lease };
    client.call::<LockResponse>("v3lockpb.Lock/Lock", lock(0)).await.unwrap();
    let mut waiting = Vec::new();
    let own = client.grant(600).await;
    for lease in [own, 0] {
        let (response, mut body) = connection.grpc("/v3lockpb.Lock/Lock", &lock(lease), 0).await;
        body.send_data(Bytes::new(), true).unwrap();
        waiting.push(response);
    }
    until(async || client.get("lock*").await.count == 3).await;
    let (response, mut body) = connection.grpc("/etcdserverpb.KV/Put", &put("k", "v"), 1).await;
    connection.round_trip().await;

    shutdown.send(()).unwrap();
    assert_error(watcher.try_next().await, Code::Unavailable, "etcdserver: server stopped");
    until(async || connection.requests.clone().ready().await.is_err()).await;
    body.send_data(bytes("v"), true).unwrap();
    let mut response = response.await.unwrap().into_body();
    while response.data().await.is_some() {}
    assert_eq!(response.trailers().await.unwrap().unwrap()["grpc-status"], "0");
    // Only the call with the client's lease can be repeated, so only its key stays.
    assert_eq!(waiting.pop().unwrap().await.unwrap().headers()["grpc-status"], "14");
    let reset = waiting.pop().unwrap().await.unwrap_err();
    assert_eq!(reset.reason(), Some(h2::Reason::REFUSED_STREAM));
    server.await.unwrap().unwrap();
    let store = node.read(Consistency::Linearizable, Store::clone).await.unwrap();
    assert!(store.get(format!("lock/{own:x}").as_bytes()).is_some());
    assert_eq!(store.revision(), 6, "three locks, the put and one withdrawal");
}

#[tokio::test]
async fn a_draining_client_that_never_reads_is_disconnected_when_memory_is_short() {
    /// Exceeds a stream's window. A response is charged by capacity, so two take all the memory.
    fn large_metrics() -> String {
        let mut text = String::with_capacity(128 << 20);
        text.push_str(&"#".repeat(1 << 20));
        text
    }

    let configure = |config: &mut Config| config.metrics = Some(large_metrics);
    let cluster = Cluster::configured(|builder| builder, configure).await;
    let removed = cluster.follower().await;
    let connection = Connection::open(removed.address).await;
    let mut unread = Vec::new();
    for _ in 0..2 {
        let (response, mut body) = connection.begin("GET", "/metrics", "content-length", "0").await;
        body.send_data(Bytes::new(), true).unwrap();
        unread.push(response.await.unwrap());
    }
    // A removed node drains its HTTP/2 connections without a time limit, and still serves HTTP/1.
    cluster.leader().await.node.remove(removed.node.id()).await.unwrap();
    until(async || connection.requests.clone().ready().await.is_err()).await;
    let scrape = tokio::time::timeout(TIMEOUT, is_ok(removed, "/metrics"));
    assert!(scrape.await.expect("the unread responses lose their memory"));
    drop(unread);
}

#[tokio::test]
async fn every_probe_follows_the_nodes_conditions() {
    let member = Member::alone().await;
    for (impact, is_ready) in [(Impact::Degraded, true), (Impact::Unready, false)] {
        member.node.report("test", vec![Condition::new("test", impact, "a problem", "a remedy")]);
        // The status is the first field of the response, as the ID is of a lease.
        let health = member.client.call::<LeaseId>("grpc.health.v1.Health/Check", Empty {}).await;
        assert_eq!(health.unwrap().id, if is_ready { 1 } else { 2 });
        for path in ["/readyz", "/health", "/readyz/linearizable_read"] {
            assert_eq!(is_ok(&member, path).await, is_ready, "{path}");
        }
        let (_, health) = Response::of(member.address, "GET /health", "", "").await.json().await;
        assert!(health.to_string().contains("a remedy"), "{health}");
        assert!(
            is_ok(&member, "/livez").await && is_ok(&member, "/health?serializable=true").await
        );
    }
}

#[tokio::test]
async fn a_burst_of_renewals_is_answered() {
    const RENEWALS: usize = 20_000;
    let member = Member::alone().await;
    let connection = Connection::open(member.address).await;
    let path = "/etcdserverpb.Lease/LeaseKeepAlive";
    let (response, mut body) = connection.grpc(path, &LeaseId { id: 1 }, 0).await;
    for left in (1..RENEWALS).rev() {
        body.send_data(Bytes::from_static(&[0, 0, 0, 0, 2, 8, 1]), left == 1).unwrap();
    }
    let mut response = response.await.unwrap().into_body();
    let mut received = Vec::new();
    while let Some(chunk) = response.data().await {
        received.extend_from_slice(chunk.as_ref().unwrap());
        response.flow_control().release_capacity(chunk.unwrap().len()).unwrap();
    }
    assert_eq!(received.len(), RENEWALS * (5 + usize::from(received[4])));
}

#[tokio::test]
async fn bursts_of_renewals_on_many_streams_of_a_connection_are_answered() {
    const RENEWALS: usize = 6000;
    let member = Member::alone().await;
    let connection = Connection::open(member.address).await;
    let mut calls = Vec::new();
    for _ in 0..16 {
        let path = "/etcdserverpb.Lease/LeaseKeepAlive";
        calls.push(connection.grpc(path, &LeaseId { id: 1 }, 0).await);
    }
    for (_, body) in &mut calls {
        for left in (1..RENEWALS).rev() {
            body.send_data(Bytes::from_static(&[0, 0, 0, 0, 2, 8, 1]), left == 1).unwrap();
        }
    }
    // The streams of a connection take turns, so this call is complete only after all renewals have
    // arrived. No response was read until then, so the server has left most of them unread.
    let last = put("k", [0; RENEWALS]);
    let (response, mut body) = connection.grpc("/etcdserverpb.KV/Put", &last, RENEWALS).await;
    for left in (0..RENEWALS).rev() {
        body.send_data(Bytes::from_static(&[0]), left == 0).unwrap();
    }
    response.await.unwrap();
    let receive = async |(response, _body): Call| {
        let mut response = response.await.unwrap().into_body();
        let mut received = Vec::new();
        while let Some(chunk) = response.data().await {
            received.extend_from_slice(chunk.as_ref().unwrap());
            response.flow_control().release_capacity(chunk.unwrap().len()).unwrap();
        }
        assert_eq!(received.len(), RENEWALS * (5 + usize::from(received[4])));
    };
    join_all(calls.into_iter().map(receive)).await;
}

#[tokio::test]
async fn a_deadline_ends_a_waiting_call() {
    let member = Member::alone().await;
    let holder = member.client.grant(600).await;
    let waiter = member.client.grant(600).await;
    let request = LockRequest { name: bytes("k"), lease: holder };
    member.client.call::<LockResponse>("v3lockpb.Lock/Lock", request).await.unwrap();
    let body = format!(r#"{{"name":"aw==","lease":"{waiter}"}}"#);
    for (timeout, code) in [("50m", Code::DeadlineExceeded), ("1x", Code::InvalidArgument)] {
        let header = format!("Grpc-Timeout: {timeout}\r\n");
        let response = Response::of(member.address, "POST /v3/lock/lock", &header, &body);
        let response = tokio::time::timeout(TIMEOUT, response).await.expect("the call ends");
        assert_eq!(response.json().await.1["code"], code as i32);
    }
}

#[tokio::test]
async fn grpc_needs_http2() {
    let member = Member::alone().await;
    let request = "POST /etcdserverpb.KV/Put";
    let kind = "Content-Type: application/grpc\r\n";
    let response = Response::of(member.address, request, kind, "\0\0\0\0\x03\x0a\x01k").await;
    assert_eq!((response.status, member.client.get("k").await.count), (404, 0));
}

#[tokio::test]
async fn a_burst_of_gets_that_fills_a_connection_is_answered() {
    let client = Member::alone().await.client;
    client.put("k", "v").await;
    let gets = std::iter::repeat_n(client, 17_000).map(async |client| client.get("k").await.count);
    let counts = gets.collect::<tokio::task::JoinSet<_>>().join_all().await;
    assert!(counts.iter().all(|count| *count == 1));
}
