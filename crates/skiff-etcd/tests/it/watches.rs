//! Watch behaviour that depends on time, leaders or size. The differential test covers the rest.

use std::{
    pin::pin,
    time::{Duration, Instant},
};

use skiff::transport::MemoryNetwork;
use skiff_etcd::proto::{watch_request::RequestUnion, *};
use tokio::time::timeout;
use tonic::Code;

use crate::{
    client::{Watcher, assert_error, revision},
    cluster::{Cluster, Member, builder, until},
    requests::{put, put_many, range, txn, watch},
};

#[tokio::test]
async fn watch_delivers_a_large_revision_in_order_as_one_response() {
    let client = Member::alone().await.client;
    let mut live = client.watch(watch("k*", 0)).await;
    client.put("k", "").await;
    client.txn(put_many("k", 4000)).await.unwrap();
    client.txn(put_many("other", 4000)).await.unwrap();
    client.put("k", "").await;
    let mut past = client.watch(watch("k*", 1)).await;
    for watcher in [&mut live, &mut past] {
        for expected in [1, 4000, 1] {
            assert_eq!(watcher.next().await.events.len(), expected);
        }
    }
}

#[tokio::test]
async fn fragments_stay_below_the_request_limit() {
    let client = Member::alone().await.client;
    for key in ["k1", "k2", "k3"] {
        client.put(key, vec![0; 1 << 20]).await;
    }
    let request = WatchCreateRequest { prev_kv: true, ..watch("k*", 0) };
    let mut whole = client.watch(request.clone()).await;
    let mut split = client.watch(WatchCreateRequest { fragment: true, ..request }).await;
    client.delete("k*").await;
    assert_eq!(whole.next().await.events.len(), 3);
    for is_continued in [true, true, false] {
        let response = split.next().await;
        assert_eq!((response.events.len(), response.fragment), (1, is_continued));
    }
}

#[tokio::test]
async fn only_an_idle_watch_that_asks_is_notified_of_progress() {
    let interval = Duration::from_millis(100);
    let client =
        Member::start(builder(), |config| config.progress_interval = interval).await.client;
    let mut watcher = client.watch(watch("silent", 0)).await;
    for (watch_id, start) in [(7, 0), (8, 1000)] {
        let request = WatchCreateRequest { progress_notify: true, watch_id, ..watch("k", start) };
        watcher.send(RequestUnion::CreateRequest(request));
    }
    let latest = client.put("other", "").await;
    let mut notified = 0;
    while notified < 3 {
        let response = watcher.next().await;
        assert!(response.created || response.watch_id == 7, "{response:?}");
        notified += usize::from(!response.created && revision(response.header) == latest);
    }
}

#[tokio::test]
async fn half_closed_watch_stream_still_receives_events() {
    let client = Member::alone().await.client;
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(watch("k", 0))) };
    let mut watcher: Watcher = client.stream("Watch/Watch", request, false).await.unwrap();
    assert!(watcher.next().await.created);
    let written = client.put("k", "").await;
    assert_eq!(watcher.revisions_through(written).await, [written]);
}

#[tokio::test]
async fn a_write_is_visible_on_the_follower_that_acknowledged_it() {
    let cluster = Cluster::new().await;
    let follower = cluster.follower().await;
    let client = &follower.client;
    let mut write = pin!(client.put("k", ""));
    let is_held_back = async {
        let early = timeout(Duration::from_millis(500), &mut write).await;
        assert!(early.is_err(), "the follower acknowledged a write that it has not applied");
    };
    cluster.lagging(follower, is_held_back).await;
    assert_eq!(write.await, 2);
    for _ in 0..30 {
        let written = client.put("k", "").await;
        let local = client.range(RangeRequest { serializable: true, ..range("k") }).await.unwrap();
        assert_eq!(revision(local.header), written);
    }
}

#[tokio::test]
async fn only_streams_that_need_a_leader_end_without_one() {
    let cluster = Cluster::new().await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let mut strict = follower.client.clone();
    strict.needs_leader = true;
    let mut ending = strict.watch(watch("k", 0)).await;
    let mut lasting = follower.client.watch(watch("k", 0)).await;
    cluster.isolate(follower);
    let isolated = Instant::now();
    assert_error(ending.try_next().await, Code::Unavailable, "etcdserver: no leader");
    assert!(isolated.elapsed() >= Duration::from_secs(3));
    assert_error(strict.try_put(put("k", "")).await, Code::Unavailable, "etcdserver: no leader");
    assert_eq!(follower.client.status().await.errors, ["etcdserver: no leader"]);
    cluster.reconnect(follower);
    until(async || leader.client.try_put(put("k", "")).await.is_ok()).await;
    assert_eq!(lasting.revisions_through(2).await[0], 2);
}

#[tokio::test]
async fn a_watch_that_needs_a_leader_waits_out_an_election() {
    let network = MemoryNetwork::new();
    let start = |name| {
        Member::start(builder().id(name).peers(["a", "b"]).transport(network.transport()), |_| {})
    };
    let mut client = start("a").await.client;
    client.needs_leader = true;
    let second = async {
        tokio::time::sleep(Duration::from_millis(200)).await;
        start("b").await
    };
    let (mut watcher, _second) = tokio::join!(client.watch(watch("k", 0)), second);
    assert_eq!(watcher.revisions_through(client.put("k", "").await).await, [2]);
}

#[tokio::test]
async fn streams_end_when_the_node_stops() {
    let Member { client, node, .. } = Member::alone().await;
    let mut watcher = client.watch(watch("k", 0)).await;
    node.stop().await.unwrap();
    assert_error(watcher.try_next().await, Code::Unavailable, "etcdserver: server stopped");
}

#[tokio::test]
async fn watchers_of_one_change_each_receive_their_own_form() {
    let client = Member::alone().await.client;
    // The larger events exceed the limit on shared encodings.
    for size in [1, 100_000] {
        client.put("a", "old").await;
        let mut watchers = Vec::new();
        for (watch_id, keys, prev_kv) in
            [(1, "a*", false), (2, "a*", true), (3, "ab", false), (4, "a", true)]
        {
            let request = WatchCreateRequest { watch_id, prev_kv, ..watch(keys, 0) };
            watchers.push((client.watch(request.clone()).await, request));
        }
        let puts = ["a", "ab"].map(|key| request_op::Request::RequestPut(put(key, vec![1; size])));
        let start_revision = client.txn(txn(puts)).await.unwrap().header.unwrap().revision;
        let mut received = Vec::new();
        for (mut watcher, request) in watchers {
            received.push((watcher.next().await, request));
        }
        // A watch from before the latest change encodes its own events.
        client.put("other", "").await;
        for (live, request) in received {
            let past =
                client.watch(WatchCreateRequest { start_revision, ..request }).await.next().await;
            assert!(live == WatchResponse { header: live.header, ..past });
        }
    }
}
