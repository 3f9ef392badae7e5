//! Finds out whether etcd's log has a write that its database lacks.
//!
//! etcd 3.4 records its index only with a change of keys, so even after a clean stop its log has
//! later requests: logins, failed comparisons, leases, and the name that a member logs at each start.
//! Those requests are executed on a copy of the store, as etcd would execute them at its next start.
//! The database is complete if the copy ends as it began.
//!
//! For example, the grant of a lease that the database has is rejected, and changes nothing. A put
//! raises the revision, so that write is missing.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::{Message, Oneof};
use skiff::{At, InstanceId, LogTime, StateMachine, core::Position};

use super::wal::LogEntry;
use crate::{
    Store,
    proto::{
        AlarmRequest, AlarmType, Command, DeleteRangeRequest, LeaseGrantRequest, LeaseId,
        PutRequest, Rejection, TxnRequest, command::Kind,
    },
    store::ROOT,
};

/// A request of the v2 API has this field, in both of its forms. Members log their names with those.
#[derive(Message)]
struct V2Request {
    #[prost(bytes = "bytes", optional, tag = "2")]
    content: Option<Bytes>,
}

/// The requests that change no imported data. A missing compaction only leaves more history.
#[derive(Message)]
struct Harmless {
    #[prost(
        oneof = "HarmlessKind",
        tags = "3, 7, 11, 1012, 1013, 1102, 1106, 1107, 1202, 1300, 1301, 1302"
    )]
    kind: Option<HarmlessKind>,
}

#[derive(Oneof)]
enum HarmlessKind {
    #[prost(bytes, tag = "3")]
    Range(Vec<u8>),
    #[prost(bytes, tag = "7")]
    Compaction(Vec<u8>),
    #[prost(bytes, tag = "11")]
    LeaseCheckpoint(Vec<u8>),
    #[prost(bytes, tag = "1012")]
    Authenticate(Vec<u8>),
    #[prost(bytes, tag = "1013")]
    AuthStatus(Vec<u8>),
    #[prost(bytes, tag = "1102")]
    UserGet(Vec<u8>),
    #[prost(bytes, tag = "1106")]
    UserList(Vec<u8>),
    #[prost(bytes, tag = "1107")]
    RoleList(Vec<u8>),
    #[prost(bytes, tag = "1202")]
    RoleGet(Vec<u8>),
    #[prost(bytes, tag = "1300")]
    ClusterVersion(Vec<u8>),
    #[prost(bytes, tag = "1301")]
    MemberAttributes(Vec<u8>),
    #[prost(bytes, tag = "1302")]
    Downgrade(Vec<u8>),
}

/// The requests whose effect can be checked. Any other one, such as a change of a user, counts as
/// missing.
#[derive(Message)]
struct Request {
    #[prost(oneof = "RequestKind", tags = "4, 5, 6, 8, 9, 10, 1000")]
    kind: Option<RequestKind>,
}

#[derive(Oneof)]
enum RequestKind {
    #[prost(message, tag = "4")]
    Put(PutRequest),
    #[prost(message, tag = "5")]
    Delete(DeleteRangeRequest),
    #[prost(message, tag = "6")]
    Txn(TxnRequest),
    #[prost(message, tag = "8")]
    Grant(LeaseGrantRequest),
    #[prost(message, tag = "9")]
    Revoke(LeaseId),
    #[prost(message, tag = "10")]
    Alarm(AlarmRequest),
    #[prost(bytes, tag = "1000")]
    AuthEnable(Vec<u8>),
}

/// The index of a request whose effect `store` may lack, if there is one.
pub(super) fn missing_change(store: &Store, requests: &[LogEntry]) -> Option<u64> {
    let last = requests.last()?;
    let mut copy = store.clone();
    for entry in requests {
        if !replay(&mut copy, &entry.data) || copy.revision() != store.revision() {
            return Some(entry.index);
        }
    }
    // A lease may be granted and revoked again, so only the end counts.
    (leases_of(&copy) != leases_of(store)).then_some(last.index)
}

/// Executes a request. Returns `false` if its effect in etcd is unknown, or is not in `store`.
fn replay(store: &mut Store, request: &[u8]) -> bool {
    let is_v2 = V2Request::decode(request).is_ok_and(|it| it.content.is_some());
    if is_v2 || Harmless::decode(request).is_ok_and(|it| it.kind.is_some()) {
        return true;
    }
    let Ok(Request { kind: Some(request) }) = Request::decode(request) else { return false };
    let kind = match request {
        RequestKind::Put(put) => Kind::Put(put),
        RequestKind::Delete(delete) => Kind::Delete(delete),
        RequestKind::Txn(txn) => Kind::LargeTxn(txn),
        RequestKind::Grant(grant) => Kind::Grant(grant),
        RequestKind::Revoke(lease) => Kind::Revoke(lease),
        RequestKind::Alarm(alarm) => return alarm.alarm() != AlarmType::Corrupt,
        RequestKind::AuthEnable(_) => return store.requires_login(),
    };
    let command = Command { kind: Some(kind), user: store.auth().principal(ROOT, None) };
    let at = At::new(InstanceId::default(), Position::ZERO, LogTime(0));
    // Other rejections follow from Skiff's limits, which say nothing about etcd's result.
    matches!(
        store.apply(command, at).rejection(),
        Rejection::Accepted
            | Rejection::KeyNotFound
            | Rejection::LeaseNotFound
            | Rejection::LeaseExists
    )
}

/// The TTL of each lease, by ID.
fn leases_of(store: &Store) -> BTreeMap<i64, i64> {
    store.leases().iter().map(|lease| (lease.id, lease.ttl)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(lease: i64) -> RequestKind {
        RequestKind::Put(PutRequest { key: "k".into(), lease, ..PutRequest::default() })
    }

    fn delete(key: &'static str) -> RequestKind {
        RequestKind::Delete(DeleteRangeRequest { key: key.into(), ..DeleteRangeRequest::default() })
    }

    fn grant(id: i64) -> RequestKind {
        RequestKind::Grant(LeaseGrantRequest { id, ttl: 60 })
    }

    fn revoke(id: i64) -> RequestKind {
        RequestKind::Revoke(LeaseId { id })
    }

    /// Checks requests against a store with the key `k` and the lease 1.
    fn missing(requests: impl IntoIterator<Item = RequestKind>) -> Option<u64> {
        let mut store = Store::new();
        for request in [grant(1), put(0)] {
            assert!(replay(&mut store, &Request { kind: Some(request) }.encode_to_vec()));
        }
        let entry = |(index, kind)| LogEntry::new(index, &Request { kind: Some(kind) });
        missing_change(&store, &(1..).zip(requests).map(entry).collect::<Vec<_>>())
    }

    #[test]
    fn a_request_without_an_effect_or_with_a_stored_one_is_not_missing() {
        assert_eq!(missing([delete("absent"), grant(1), put(9), revoke(9)]), None);
        assert_eq!(missing([grant(2), revoke(2)]), None);
    }

    #[test]
    fn a_request_that_changes_keys_leases_or_users_is_missing() {
        assert_eq!(missing([grant(1), put(0)]), Some(2));
        assert_eq!(missing([delete("k")]), Some(1));
        assert_eq!(missing([grant(2)]), Some(1));
        assert_eq!(missing([revoke(1)]), Some(1));
        assert_eq!(missing([grant(2), put(2), revoke(2)]), Some(2));
        assert_eq!(missing([RequestKind::AuthEnable(Vec::new())]), Some(1));
        // Field 1100 adds a user.
        assert!(!replay(&mut Store::new(), &[0xe2, 0x44, 0]));
    }
}
