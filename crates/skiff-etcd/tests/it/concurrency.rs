//! The Lock and Election services under contention.

use std::cell::Cell;

use futures_util::future::join_all;
use skiff_etcd::proto::*;
use tonic::{Code, Status};

use crate::{
    client::{Client, Duplex, assert_error},
    cluster::{Cluster, Member, until},
    requests::bytes,
};

async fn lock(client: Client, lease: i64) -> Result<LockResponse, Status> {
    client.call("v3lockpb.Lock/Lock", LockRequest { name: bytes("m"), lease }).await
}

async fn until_contenders(client: &Client, count: i64) {
    until(async || client.get("m/*").await.count == count).await;
}

#[tokio::test]
async fn one_client_holds_a_lock_at_a_time() {
    let cluster = Cluster::new().await;
    let is_held = Cell::new(false);
    let contenders =
        cluster.members.iter().cycle().take(6).map(async |Member { client, .. }| {
            let lease = client.grant(600).await;
            for _ in 0..5 {
                let key = lock(client.clone(), lease).await.unwrap().key;
                assert_eq!(key, format!("m/{lease:x}"));
                assert!(!is_held.replace(true));
                client.put("work", "").await;
                is_held.set(false);
                client
                    .call::<HeaderResponse>("v3lockpb.Lock/Unlock", UnlockRequest { key })
                    .await
                    .unwrap();
            }
        });
    join_all(contenders).await;
}

#[tokio::test]
async fn a_waiter_leaves_if_it_cancels_or_its_lease_ends() {
    let client = Member::alone().await.client;
    let mut leases = Vec::new();
    let mut calls = Vec::new();
    for count in 1..=4 {
        let lease = client.grant(600).await;
        leases.push(lease);
        calls.push(tokio::spawn(lock(client.clone(), lease)));
        until_contenders(&client, count).await;
    }
    let [holder, cancelled, expired, last] = calls.try_into().unwrap();
    holder.await.unwrap().unwrap();
    cancelled.abort();
    client.revoke(leases[2]).await;
    assert_error(expired.await.unwrap(), Code::Unknown, "mutex: session is expired");
    until_contenders(&client, 2).await;
    assert!(!last.is_finished());
    client.revoke(leases[0]).await;
    last.await.unwrap().unwrap();
    assert_error(lock(client, 12345).await, Code::NotFound, "requested lease not found");
}

#[tokio::test]
async fn cancelled_lock_request_never_leaves_its_retry_holding_a_deleted_key() {
    for cancels_first in [true, false] {
        let client = Member::alone().await.client;
        let holder = client.grant(600).await;
        let waiter = client.grant(600).await;
        lock(client.clone(), holder).await.unwrap();
        let key = format!("m/{waiter:x}");
        let mut calls = Vec::new();
        for version in 1..=2 {
            calls.push(tokio::spawn(lock(client.clone(), waiter)));
            until(async || client.get(&key).await.kvs.iter().any(|kv| kv.version == version)).await;
        }
        calls.remove(usize::from(!cancels_first)).abort();
        // A withdrawal that leaves the key in place cannot be awaited.
        tokio::time::sleep(std::time::Duration::from_secs(2)).await;
        client.revoke(holder).await;
        // The other call either holds the lock with its key in place, or fails.
        let has_won = calls.remove(0).await.unwrap().is_ok();
        assert_eq!(client.get(&key).await.count, i64::from(has_won));
        assert!(has_won || !cancels_first);
    }
}

#[tokio::test]
async fn an_observer_sees_each_leader_and_each_value() {
    let cluster = Cluster::new().await;
    let [a, b, c] = [0, 1, 2].map(|index| cluster.members[index].client.clone());
    let name = LeaderRequest { name: bytes("m") };
    let mut observer: Duplex<_, LeaderResponse> =
        c.stream("v3electionpb.Election/Observe", name.clone(), false).await.unwrap();
    let campaign = async |client: Client, value: &'static str| {
        let request = CampaignRequest { name: bytes("m"), lease: 0, value: bytes(value) };
        let won = client.call::<CampaignResponse>("v3electionpb.Election/Campaign", request).await;
        won.unwrap().leader
    };
    let proclaim = async |leader: &Option<LeaderKey>, value| {
        let request = ProclaimRequest { leader: leader.clone(), value: bytes(value) };
        a.call::<HeaderResponse>("v3electionpb.Election/Proclaim", request).await
    };
    let first = campaign(a.clone(), "a1").await;
    let second = tokio::spawn(campaign(b, "b1"));
    until_contenders(&a, 2).await;
    proclaim(&first, "a2").await.unwrap();
    proclaim(&first, "a3").await.unwrap();
    let resign = ResignRequest { leader: first.clone() };
    a.call::<HeaderResponse>("v3electionpb.Election/Resign", resign).await.unwrap();
    second.await.unwrap();
    assert_error(proclaim(&first, "a4").await, Code::Unknown, "election: not leader");
    for expected in ["a1", "a2", "a3", "b1"] {
        assert_eq!(observer.next().await.kv.unwrap().value, expected);
    }
    let leader: LeaderResponse = c.call("v3electionpb.Election/Leader", name).await.unwrap();
    assert_eq!(leader.kv.unwrap().value, "b1");
}
