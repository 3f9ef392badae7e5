//! gRPC's health service.

use prost::Message;
use skiff::{Address, Condition, Impact};
use skiff_etcd::{Config, Server};
use tokio::sync::oneshot;
use tonic::Code;

use crate::{
    client::{Client, Duplex, assert_error},
    cluster::{Member, builder},
};

const SERVING: i32 = 1;
const NOT_SERVING: i32 = 2;
const SERVICE_UNKNOWN: i32 = 3;

#[derive(Message)]
struct HealthRequest {
    #[prost(string, tag = "1")]
    service: String,
}

#[derive(Message)]
struct HealthResponse {
    #[prost(int32, tag = "1")]
    status: i32,
}

async fn watch(client: &Client, service: &str) -> Duplex<HealthRequest, HealthResponse> {
    let request = HealthRequest { service: service.into() };
    client.stream("grpc.health.v1.Health/Watch", request, false).await.unwrap()
}

#[tokio::test]
async fn a_health_watch_reports_the_current_state_and_each_change() {
    let Member { node, client, .. } = Member::alone().await;
    // Like the probes, it needs no user.
    client.secure().await;
    let mut early = watch(&client, "").await;
    assert_eq!(early.next().await.status, SERVING);

    node.report("test", vec![Condition::new("test", Impact::Unready, "a problem", "a remedy")]);
    let mut late = watch(&client, "").await;
    assert_eq!(late.next().await.status, NOT_SERVING);
    assert_eq!(early.next().await.status, NOT_SERVING);

    node.report("test", Vec::new());
    assert_eq!(early.next().await.status, SERVING);
    assert_eq!(late.next().await.status, SERVING);
}

#[tokio::test]
async fn a_health_watch_announces_a_drain_and_ends() {
    let server = Server::bind(Config::new(Address::listen("127.0.0.1:0").unwrap())).await.unwrap();
    let client = Client::new(server.address());
    let node = builder().start().await.unwrap();
    let (shutdown, requested) = oneshot::channel();
    let requested = async { requested.await.unwrap() };
    let server = tokio::spawn(async move { server.serve_until(node, requested).await });
    client.put("k", "").await;
    let mut known = watch(&client, "").await;
    let mut unknown = watch(&client, "other").await;
    assert_eq!(known.next().await.status, SERVING);
    assert_eq!(unknown.next().await.status, SERVICE_UNKNOWN);

    shutdown.send(()).unwrap();
    assert_eq!(known.next().await.status, NOT_SERVING);
    assert_error(known.try_next().await, Code::Unavailable, "server stopped");
    assert_error(unknown.try_next().await, Code::Unavailable, "server stopped");
    server.await.unwrap().unwrap();
}
