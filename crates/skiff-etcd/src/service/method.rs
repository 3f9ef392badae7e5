//! The methods of the API: their paths, messages and required roles.

use skiff::tls::Role;

use super::{REQUEST_BYTES_MAX, STREAM_REQUEST_BYTES_MAX};

/// The description of a method.
#[derive(Debug)]
pub(crate) struct Spec {
    pub(crate) method: Method,
    /// The gRPC path.
    pub(crate) grpc: &'static str,
    /// The gateway path, after `/v3`.
    pub(crate) gateway: &'static str,
    /// The names of the messages in the schema.
    pub(crate) request: &'static str,
    pub(crate) response: &'static str,
    /// The least role. A transaction that writes and a change of alarms need more.
    pub(crate) role: Role,
}

macro_rules! methods {
    ($($service:literal {
        $($method:ident $gateway:literal $request:ident $response:ident $role:ident,)*
    })*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Method { $($($method,)*)* }

        pub(crate) const METHODS: &[Spec] = &[$($(Spec {
            method: Method::$method,
            grpc: concat!("/", $service, "/", stringify!($method)),
            gateway: $gateway,
            request: concat!("skiff.etcd.", stringify!($request)),
            response: concat!("skiff.etcd.", stringify!($response)),
            role: Role::$role,
        },)*)*];
    };
}

methods! {
    "etcdserverpb.KV" {
        Range "/kv/range" RangeRequest RangeResponse Read,
        Put "/kv/put" PutRequest PutResponse Write,
        Txn "/kv/txn" TxnRequest TxnResponse Read,
        DeleteRange "/kv/deleterange" DeleteRangeRequest DeleteRangeResponse Write,
        Compact "/kv/compaction" CompactionRequest HeaderResponse Write,
    }
    "etcdserverpb.Watch" {
        Watch "/watch" WatchRequest WatchResponse Read,
    }
    "etcdserverpb.Lease" {
        LeaseGrant "/lease/grant" LeaseGrantRequest LeaseResponse Write,
        LeaseRevoke "/lease/revoke" LeaseId HeaderResponse Write,
        LeaseKeepAlive "/lease/keepalive" LeaseId LeaseResponse Write,
        LeaseTimeToLive "/lease/timetolive" LeaseTimeToLiveRequest LeaseTimeToLiveResponse Read,
        LeaseLeases "/lease/leases" Empty LeaseLeasesResponse Read,
    }
    "etcdserverpb.Cluster" {
        MemberList "/cluster/member/list" MemberListRequest MembersResponse Read,
        MemberRemove "/cluster/member/remove" MemberRemoveRequest MembersResponse Admin,
    }
    "etcdserverpb.Maintenance" {
        Alarm "/maintenance/alarm" AlarmRequest AlarmResponse Read,
        Status "/maintenance/status" Empty StatusResponse Read,
        Defragment "/maintenance/defragment" Empty HeaderResponse Admin,
        Hash "/maintenance/hash" Empty HashResponse Read,
        HashKV "/maintenance/hashkv" HashKvRequest HashKvResponse Read,
        Snapshot "/maintenance/snapshot" Empty SnapshotResponse Admin,
        MoveLeader "/maintenance/transfer-leadership" MoveLeaderRequest HeaderResponse Admin,
    }
    "etcdserverpb.Auth" {
        AuthStatus "/auth/status" Empty AuthStatusResponse Read,
        Authenticate "/auth/authenticate" Empty Empty Read,
    }
    "v3lockpb.Lock" {
        Lock "/lock/lock" LockRequest LockResponse Write,
        Unlock "/lock/unlock" UnlockRequest HeaderResponse Write,
    }
    "v3electionpb.Election" {
        Campaign "/election/campaign" CampaignRequest CampaignResponse Write,
        Proclaim "/election/proclaim" ProclaimRequest HeaderResponse Write,
        Leader "/election/leader" LeaderRequest LeaderResponse Read,
        Observe "/election/observe" LeaderRequest LeaderResponse Read,
        Resign "/election/resign" ResignRequest HeaderResponse Write,
    }
}

impl Method {
    pub(crate) const fn has_request_stream(self) -> bool {
        matches!(self, Self::Watch | Self::LeaseKeepAlive)
    }

    pub(crate) const fn request_bytes_max(self) -> usize {
        if self.has_request_stream() { STREAM_REQUEST_BYTES_MAX } else { REQUEST_BYTES_MAX }
    }

    /// Whether the response is a stream.
    pub(crate) const fn is_stream(self) -> bool {
        matches!(self, Self::Watch | Self::LeaseKeepAlive | Self::Snapshot | Self::Observe)
    }
}

/// Explains why nothing is served at a gRPC or gateway path. `None` if etcd has no such path
/// either.
pub(crate) fn explain_unsupported(path: &str) -> Option<&'static str> {
    const MEMBERS: &str = "skiff: members are added and changed with `skiff member`";
    const AUTH: &str = "skiff: etcd's users and roles are not supported; use client certificates";
    const DOWNGRADE: &str = "skiff: Downgrade is not supported";
    const PEERS: &str = "skiff: etcd's peer protocol is not supported";
    let reasons = [
        ("/etcdserverpb.Cluster/", MEMBERS),
        ("/cluster/member/", MEMBERS),
        ("/etcdserverpb.Auth/", AUTH),
        ("/auth/", AUTH),
        ("/etcdserverpb.Maintenance/Downgrade", DOWNGRADE),
        ("/maintenance/downgrade", DOWNGRADE),
        ("/etcdserverpb.KV/RangeStream", "skiff: RangeStream is not supported; page with Range"),
        ("/v2/", "skiff: the v2 API is not supported; use v3"),
        ("/metrics", "skiff: metrics are served on the `--metrics` address"),
        ("/raft", PEERS),
        ("/members", PEERS),
    ];
    reasons.into_iter().find(|(prefix, _)| path.starts_with(prefix)).map(|(_, reason)| reason)
}
