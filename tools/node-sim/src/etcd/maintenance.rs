//! The Maintenance and Cluster services.

use skiff_etcd::proto::{
    AlarmRequest, AlarmResponse, AlarmType, Empty, HashKvRequest, HashKvResponse, HashResponse,
    HeaderResponse, MemberListRequest, MembersResponse, MoveLeaderRequest, SnapshotResponse,
    StatusResponse, alarm_request::AlarmAction,
};

use super::connection::{Connection, Result};

pub(super) async fn any(etcd: &mut Connection) -> Result {
    match etcd.rng.u32(..9) {
        0 => etcd.call::<StatusResponse>("Maintenance/Status", Empty {}).await.map(drop),
        1 => etcd.call::<HashResponse>("Maintenance/Hash", Empty {}).await.map(drop),
        2 => etcd.call::<HeaderResponse>("Maintenance/Defragment", Empty {}).await.map(drop),
        3 => etcd.call::<Empty>("grpc.health.v1.Health/Check", Empty {}).await.map(drop),
        4 => compare_hashes(etcd).await,
        5 => move_leader(etcd).await,
        6 => snapshot(etcd).await,
        7 => members(etcd).await.map(drop),
        _ => {
            etcd.disconnect();
            Ok(())
        }
    }
}

async fn members(etcd: &mut Connection) -> Result<MembersResponse> {
    let request = MemberListRequest { linearizable: etcd.rng.bool() };
    let response: MembersResponse = etcd.call("Cluster/MemberList", request).await?;
    for member in &response.members {
        // A member that is added but not admitted has only its URL.
        let is_it = |server: &crate::world::Server| match &*member.name {
            "" => member.peer_ur_ls.iter().all(|url| url.ends_with(&server.address)),
            name => name == server.name,
        };
        let is_known = etcd.world.servers.iter().any(is_it);
        require!(is_known, Reads, "{member:?} is no server");
    }
    Ok(response)
}

async fn move_leader(etcd: &mut Connection) -> Result {
    let members = members(etcd).await?.members;
    let target_id = etcd.rng.choice(members).map_or(0, |member| member.id);
    if !etcd.one_in(4) {
        etcd.server = etcd.world.groups[&1].leader();
    }
    let request = MoveLeaderRequest { target_id };
    etcd.call::<HeaderResponse>("Maintenance/MoveLeader", request).await.map(drop)
}

/// Servers that have compacted to the same revision must have the same hash.
async fn compare_hashes(etcd: &mut Connection) -> Result {
    let revision = etcd.any_revision();
    for _ in 0..3 {
        let HashKvResponse { hash, compact_revision, .. } =
            etcd.call("Maintenance/HashKV", HashKvRequest { revision }).await?;
        let known = *etcd
            .record()
            .hashes
            .entry(compact_revision)
            .or_default()
            .entry(revision)
            .or_insert(hash);
        require!(known == hash, EqualStates, "revision {revision} has hashes {known} and {hash}");
        etcd.switch_server();
    }
    Ok(())
}

async fn snapshot(etcd: &mut Connection) -> Result {
    let mut chunks =
        etcd.open::<_, SnapshotResponse>("Maintenance/Snapshot", Empty {}, false).await?;
    let mut length = 0;
    while let Some(chunk) = chunks.next().await? {
        length += chunk.blob.len();
        if etcd.one_in(8) {
            return Ok(());
        }
        etcd.pause(100).await;
    }
    note!("the snapshot has {length} bytes");
    Ok(())
}

async fn request_alarm(
    etcd: &Connection,
    action: AlarmAction,
    member_id: u64,
    alarm: i32,
) -> Result<AlarmResponse> {
    etcd.call("Maintenance/Alarm", AlarmRequest { action: action.into(), member_id, alarm }).await
}

/// Raises an alarm for a short time. A write meanwhile must be refused.
pub(super) async fn alarm(etcd: &mut Connection) -> Result {
    let result = write_during_alarm(etcd).await;
    // An alarm that stays raised would make the rest of the run a series of refusals.
    for _ in 0..8 {
        if disarm(etcd).await.is_ok() {
            break;
        }
        etcd.switch_server();
        etcd.pause(1_000).await;
    }
    result
}

async fn write_during_alarm(etcd: &mut Connection) -> Result {
    let alarm = if etcd.rng.bool() { AlarmType::Nospace } else { AlarmType::Corrupt };
    let member = etcd.world.unique().into();
    request_alarm(etcd, AlarmAction::Activate, member, alarm.into()).await?;
    let put = etcd.new_put("d/a");
    let is_written = etcd.put(put).await.is_ok();
    // Another client may have cleared the alarm before the write.
    let raised = request_alarm(etcd, AlarmAction::Get, 0, 0).await?.alarms;
    let is_raised = raised.iter().any(|it| it.member_id == member);
    require!(!(is_written && is_raised), Mistakes, "a put has passed the alarm {alarm:?}");
    Ok(())
}

/// Clears all alarms.
pub(super) async fn disarm(etcd: &Connection) -> Result {
    for raised in request_alarm(etcd, AlarmAction::Get, 0, 0).await?.alarms {
        request_alarm(etcd, AlarmAction::Deactivate, raised.member_id, raised.alarm).await?;
    }
    Ok(())
}
