//! Locks and elections.
//!
//! The contender with the oldest key holds the lock, and stays the oldest until its key is deleted.
//! So a lock has one holder if each winner has the oldest key at the revision of its response.

use bytes::Bytes;
use skiff_etcd::proto::{
    CampaignRequest, CampaignResponse, HeaderResponse, LeaderRequest, LeaderResponse, LockRequest,
    LockResponse, ProclaimRequest, RangeRequest, ResignRequest, UnlockRequest,
};
use tokio::time::timeout;

use super::{
    connection::{Connection, Result, revision, timed_out},
    leases::Lease,
    requests::Keys,
};

const LOCK: &str = "lock";
const ELECTION: &str = "election";

async fn check_holder(etcd: &Connection, name: &str, key: &Bytes, revision: i64) -> Result {
    let contenders = etcd.range(RangeRequest { revision, ..Keys::below(name).range() }).await?.kvs;
    let oldest = contenders.iter().min_by_key(|it| it.create_revision).map(|it| &it.key);
    require!(oldest == Some(key), Leases, "{key:?} has won at {revision}, but {oldest:?} is first");
    Ok(())
}

pub(super) async fn lock(etcd: &mut Connection) -> Result {
    // Without a lease, the server grants one for a minute, which may block the lock for the run.
    let mut lease = if etcd.one_in(12) { None } else { Some(Lease::grant(etcd).await?) };
    let request = LockRequest { name: LOCK.into(), lease: lease.as_ref().map_or(0, |it| it.id) };
    let mut result = Err(timed_out());
    // A repeated call continues with the key of the cancelled or failed one.
    for _ in 0..2 {
        let limit = etcd.duration(8_000);
        let call = etcd.call::<LockResponse>("v3lockpb.Lock/Lock", request.clone());
        result = timeout(limit, call).await.unwrap_or_else(|_| Err(timed_out()));
        if result.is_ok() {
            break;
        }
        etcd.switch_server();
    }
    let LockResponse { header, key } = result?;
    check_holder(etcd, LOCK, &key, revision(header)).await?;
    etcd.pause(1_000).await;
    match &mut lease {
        Some(lease) if etcd.one_in(3) => lease.revoke(etcd).await,
        Some(_) if etcd.one_in(8) => Ok(()),
        _ => etcd
            .call::<HeaderResponse>("v3lockpb.Lock/Unlock", UnlockRequest { key })
            .await
            .map(drop),
    }
}

pub(super) async fn elect(etcd: &mut Connection) -> Result {
    let lease = Lease::grant(etcd).await?.id;
    let value = etcd.world.new_value(8).encode();
    let request = CampaignRequest { name: ELECTION.into(), lease, value };
    let CampaignResponse { header, leader } =
        etcd.call("v3electionpb.Election/Campaign", request).await?;
    let Some(won) = leader.clone() else { fail!(Leases, "a campaign has returned no key") };
    check_holder(etcd, ELECTION, &won.key, revision(header)).await?;

    etcd.pause(2_500).await;
    etcd.switch_server();
    let value = etcd.world.new_value(8).encode();
    let request = ProclaimRequest { leader: leader.clone(), value };
    let proclaimed: HeaderResponse = etcd.call("v3electionpb.Election/Proclaim", request).await?;
    check_holder(etcd, ELECTION, &won.key, revision(proclaimed.header)).await?;

    let request = LeaderRequest { name: ELECTION.into() };
    let found: LeaderResponse = etcd.call("v3electionpb.Election/Leader", request).await?;
    check_holder(etcd, ELECTION, &found.kv.unwrap_or_default().key, revision(found.header)).await?;
    let resign = etcd.call("v3electionpb.Election/Resign", ResignRequest { leader });
    resign.await.map(|_: HeaderResponse| ())
}

pub(super) async fn observe(etcd: &mut Connection) -> Result {
    let request = LeaderRequest { name: ELECTION.into() };
    let mut leaders =
        etcd.open::<_, LeaderResponse>("v3electionpb.Election/Observe", request, false).await?;
    let mut previous = 0;
    for _ in 0..4 {
        let leader = leaders.expect().await?.kv.unwrap_or_default();
        let created = leader.create_revision;
        require!(created >= previous, Leases, "the leader of {created} follows that of {previous}");
        previous = created;
    }
    Ok(())
}
