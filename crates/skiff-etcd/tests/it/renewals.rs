//! The cost of lease renewals, and renewals through a node that is held up.

use std::{sync::atomic::Ordering, time::Duration};

use skiff_etcd::proto::{LeaseId, LeaseResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse};
use tokio::time::{Instant, interval};

use crate::{
    client::{Client, Duplex},
    cluster::{Cluster, Member, until},
};

/// Opens a stream, and sends its first renewal.
async fn keep_alive(client: &Client, id: i64) -> Duplex<LeaseId, LeaseResponse> {
    client.stream("Lease/LeaseKeepAlive", LeaseId { id }, true).await.unwrap()
}

#[tokio::test]
async fn steady_renewals_need_no_log_entries() {
    const RENEWALS: usize = 800;
    let member = Member::alone().await;
    let id = member.client.grant(600).await;
    let mut stream = keep_alive(&member.client, id).await;
    stream.next().await;
    let before = member.node.applied();
    let mut rate = interval(Duration::from_millis(3));
    for _ in 0..RENEWALS {
        rate.tick().await;
        stream.requests.send(LeaseId { id }).unwrap();
    }
    for _ in 0..RENEWALS {
        assert_eq!(stream.next().await.ttl, 600);
    }
    // The node has a few entries of its own.
    let entries = member.node.applied().0 - before.0;
    assert!(entries <= 5, "{entries} entries");
}

#[tokio::test]
async fn every_member_reports_the_time_since_the_last_renewal() {
    let cluster = Cluster::new().await;
    let follower = cluster.follower().await;
    let id = follower.client.grant(600).await;
    let left = async |member: &Member| {
        let request = LeaseTimeToLiveRequest { id, keys: false };
        let response = member.client.call("Lease/LeaseTimeToLive", request).await;
        response.map(|it: LeaseTimeToLiveResponse| it.ttl).unwrap()
    };
    until(async || left(follower).await <= 597).await;
    let sent_at = Instant::now();
    keep_alive(&follower.client, id).await.next().await;
    for member in &cluster.members {
        let left = left(member).await;
        assert!((599 - sent_at.elapsed().as_secs().cast_signed()..600).contains(&left), "{left}");
    }
}

#[tokio::test]
async fn a_follower_that_applies_nothing_renews_leases() {
    let cluster = Cluster::new().await;
    let follower = cluster.follower().await;
    let id = follower.client.grant(600).await;
    let renewals = async {
        let mut stream = keep_alive(&follower.client, id).await;
        assert_eq!(stream.next().await.ttl, 600);
        stream.requests.send(LeaseId { id }).unwrap();
        assert_eq!(stream.next().await.ttl, 600);
    };
    cluster.lagging(follower, renewals).await;
}

#[tokio::test]
async fn a_stuck_renewal_holds_back_no_later_one() {
    let cluster = Cluster::new().await;
    let follower = cluster.follower().await;
    let id = follower.client.grant(600).await;
    let other = follower.client.grant(600).await;
    let lost = cluster.lose_next_request(follower, usize::MAX).await;
    let stuck = follower.client.call::<LeaseResponse>("Lease/LeaseKeepAlive", LeaseId { id });
    let later = async {
        until(async || lost.load(Ordering::Relaxed) > 0).await;
        keep_alive(&follower.client, other).await.next().await
    };
    tokio::select! {
        biased;
        result = stuck => panic!("the lost renewal has ended first: {result:?}"),
        response = later => assert_eq!(response.ttl, 600),
    }
}

#[tokio::test]
async fn a_renewal_without_a_response_is_repeated() {
    let cluster = Cluster::new().await;
    let follower = cluster.follower().await;
    let id = follower.client.grant(600).await;
    let lost = cluster.lose_next_request(follower, 1).await;
    assert_eq!(keep_alive(&follower.client, id).await.next().await.ttl, 600);
    assert!(lost.load(Ordering::Relaxed) > 0);
}
