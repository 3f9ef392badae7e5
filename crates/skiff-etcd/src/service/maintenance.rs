//! Status, alarms and hashes.

use skiff::tls::Role;

use super::{Caller, Service, User};
use crate::{
    error::Error,
    proto::{
        AlarmMember, AlarmRequest, AlarmResponse, AlarmType, HashKvRequest, HashKvResponse,
        HashResponse, HeaderResponse, StatusResponse, alarm_request::AlarmAction, command::Kind,
    },
    store::DEFAULT_QUOTA,
};

/// The etcd release whose behaviour is implemented. Clients choose features by it.
pub(crate) const VERSION: &str = "3.5.30";

impl Service {
    pub(super) async fn status(&self) -> Result<StatusResponse, Error> {
        let roster = self.backend.roster(self.backend.local().await?).await;
        let store = &roster.store;
        let status = &roster.status;
        let leader = status.members.iter().find(|one| Some(&one.name) == status.leader.as_ref());
        let describe = |alarm: &AlarmMember| {
            format!("memberID:{} alarm:{} ", alarm.member_id, alarm.alarm().as_str_name())
        };
        let alarms = store.alarms().list(AlarmType::None, self.backend.ids().member);
        let no_leader = leader.is_none().then(|| "etcdserver: no leader".to_owned());
        // Clients divide by the size.
        let size = store.used_bytes().max(1).cast_signed();
        Ok(StatusResponse {
            header: self.backend.header(store.revision()),
            version: VERSION.to_owned(),
            db_size: size,
            db_size_in_use: size,
            db_size_quota: store.quota().unwrap_or(DEFAULT_QUOTA).try_into().unwrap_or(i64::MAX),
            leader: leader.map_or(0, |leader| roster.id_of(leader)),
            raft_index: status.committed,
            raft_term: status.term,
            raft_applied_index: status.applied,
            errors: no_leader.into_iter().chain(alarms.iter().map(describe)).collect(),
            is_learner: !status.voter,
        })
    }

    pub(super) async fn alarm(
        &self,
        user: &User,
        request: AlarmRequest,
        caller: &Caller,
    ) -> Result<AlarmResponse, Error> {
        let (revision, alarms) = if request.action() == AlarmAction::Get {
            let store = self.backend.latest().await?;
            (store.revision(), store.alarms().list(request.alarm(), self.backend.ids().member))
        } else {
            caller.authorize(Role::Admin, user, "/etcdserverpb.Maintenance/Alarm")?;
            let outcome = self.backend.execute(user, Kind::Alarm(request)).await?;
            (outcome.revision, outcome.alarms)
        };
        Ok(AlarmResponse { header: self.backend.header(revision), alarms })
    }

    /// The store has no file to defragment: compaction frees its memory.
    pub(super) async fn defragment(&self) -> Result<HeaderResponse, Error> {
        Ok(HeaderResponse { header: self.backend.local_header().await? })
    }

    pub(super) async fn hash(&self) -> Result<HashResponse, Error> {
        let HashKvResponse { header, hash, .. } = self.hash_kv(HashKvRequest::default()).await?;
        Ok(HashResponse { header, hash })
    }

    pub(super) async fn hash_kv(&self, request: HashKvRequest) -> Result<HashKvResponse, Error> {
        let store = self.backend.local().await?;
        Ok(HashKvResponse {
            header: self.backend.header(store.revision()),
            // JSON would omit a zero.
            hash: ((store.hash_at(request.revision)? >> 32) as u32).max(1),
            compact_revision: store.compacted(),
        })
    }
}
