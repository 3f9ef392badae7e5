//! The methods of the API: their paths, messages and required roles.

use skiff::tls::Role;

use super::STREAM_REQUEST_BYTES_MAX;

/// The user that a method needs while authentication is enabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Anyone,
    /// Any user. A request that concerns keys also needs permission for them.
    User,
    /// As `User`, but each watch is refused instead of the stream, which clients expect.
    EachWatch,
    /// A user with the role `root`.
    Root,
}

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
    /// The least role of a certificate. A transaction that writes and a change of alarms need more.
    pub(crate) role: Role,
    pub(crate) access: Access,
}

macro_rules! methods {
    ($($service:literal {
        $($method:ident $gateway:literal $request:ident $response:ident $role:ident $access:ident,)*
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
            access: Access::$access,
        },)*)*];
    };
}

methods! {
    "etcdserverpb.KV" {
        Range "/kv/range" RangeRequest RangeResponse Read User,
        RangeStream "/kv/rangestream" RangeRequest RangeStreamResponse Read User,
        Put "/kv/put" PutRequest PutResponse Write User,
        Txn "/kv/txn" TxnRequest TxnResponse Read User,
        DeleteRange "/kv/deleterange" DeleteRangeRequest DeleteRangeResponse Write User,
        Compact "/kv/compaction" CompactionRequest HeaderResponse Write Root,
    }
    "etcdserverpb.Watch" {
        Watch "/watch" WatchRequest WatchResponse Read EachWatch,
    }
    "etcdserverpb.Lease" {
        LeaseGrant "/lease/grant" LeaseGrantRequest LeaseResponse Write User,
        LeaseRevoke "/lease/revoke" LeaseId HeaderResponse Write User,
        LeaseKeepAlive "/lease/keepalive" LeaseId LeaseResponse Write User,
        LeaseTimeToLive "/lease/timetolive" LeaseTimeToLiveRequest LeaseTimeToLiveResponse Read User,
        LeaseLeases "/lease/leases" Empty LeaseLeasesResponse Read User,
    }
    "etcdserverpb.Cluster" {
        MemberList "/cluster/member/list" MemberListRequest MembersResponse Read User,
        MemberAdd "/cluster/member/add" MemberAddRequest MemberAddResponse Admin Root,
        MemberPromote "/cluster/member/promote" MemberPromoteRequest MembersResponse Admin Root,
        MemberRemove "/cluster/member/remove" MemberRemoveRequest MembersResponse Admin Root,
    }
    "etcdserverpb.Maintenance" {
        Alarm "/maintenance/alarm" AlarmRequest AlarmResponse Read User,
        Status "/maintenance/status" Empty StatusResponse Read User,
        Defragment "/maintenance/defragment" Empty HeaderResponse Admin Root,
        Hash "/maintenance/hash" Empty HashResponse Read Root,
        HashKV "/maintenance/hashkv" HashKvRequest HashKvResponse Read Root,
        Snapshot "/maintenance/snapshot" Empty SnapshotResponse Admin Root,
        MoveLeader "/maintenance/transfer-leadership" MoveLeaderRequest HeaderResponse Admin Root,
    }
    "etcdserverpb.Auth" {
        AuthStatus "/auth/status" Empty AuthStatusResponse Read Root,
        Authenticate "/auth/authenticate" AuthenticateRequest AuthenticateResponse Read Anyone,
        AuthEnable "/auth/enable" Empty HeaderResponse Admin Root,
        AuthDisable "/auth/disable" Empty HeaderResponse Admin Root,
        UserAdd "/auth/user/add" UserAddRequest HeaderResponse Admin Root,
        UserGet "/auth/user/get" NameRequest RolesResponse Read User,
        UserList "/auth/user/list" Empty UsersResponse Read Root,
        UserDelete "/auth/user/delete" NameRequest HeaderResponse Admin Root,
        UserChangePassword "/auth/user/changepw" ChangePasswordRequest HeaderResponse Admin Root,
        UserGrantRole "/auth/user/grant" GrantRoleRequest HeaderResponse Admin Root,
        UserRevokeRole "/auth/user/revoke" RevokeRoleRequest HeaderResponse Admin Root,
        RoleAdd "/auth/role/add" NameRequest HeaderResponse Admin Root,
        RoleGet "/auth/role/get" RoleRequest PermissionsResponse Read User,
        RoleList "/auth/role/list" Empty RolesResponse Read Root,
        RoleDelete "/auth/role/delete" RoleRequest HeaderResponse Admin Root,
        RoleGrantPermission "/auth/role/grant" GrantPermissionRequest HeaderResponse Admin Root,
        RoleRevokePermission "/auth/role/revoke" RevokePermissionRequest HeaderResponse Admin Root,
    }
    "v3lockpb.Lock" {
        Lock "/lock/lock" LockRequest LockResponse Write User,
        Unlock "/lock/unlock" UnlockRequest HeaderResponse Write User,
    }
    "v3electionpb.Election" {
        Campaign "/election/campaign" CampaignRequest CampaignResponse Write User,
        Proclaim "/election/proclaim" ProclaimRequest HeaderResponse Write User,
        Leader "/election/leader" LeaderRequest LeaderResponse Read User,
        Observe "/election/observe" LeaderRequest LeaderResponse Read User,
        Resign "/election/resign" ResignRequest HeaderResponse Write User,
    }
}

impl Method {
    pub(crate) const fn has_request_stream(self) -> bool {
        matches!(self, Self::Watch | Self::LeaseKeepAlive)
    }

    pub(crate) const fn request_bytes_max(self, configured: usize) -> usize {
        if self.has_request_stream() { STREAM_REQUEST_BYTES_MAX } else { configured }
    }

    /// Whether etcd's Go client needs the method to open or resume a watch.
    pub(crate) const fn is_needed_to_watch(self) -> bool {
        matches!(self, Self::Watch | Self::Authenticate)
    }

    /// Whether the response is a stream.
    pub(crate) const fn is_stream(self) -> bool {
        matches!(
            self,
            Self::Watch | Self::LeaseKeepAlive | Self::Snapshot | Self::Observe | Self::RangeStream
        )
    }
}

/// Explains why nothing is served at a gRPC or gateway path. `None` if etcd has no such path
/// either.
pub(crate) fn explain_unsupported(path: &str) -> Option<&'static str> {
    const MEMBERS: &str =
        "skiff: MemberUpdate is not supported; restart the member with its new peer address";
    const DOWNGRADE: &str = "skiff: Downgrade is not supported";
    const PEERS: &str = "skiff: etcd's peer protocol is not supported";
    let reasons = [
        ("/etcdserverpb.Cluster/", MEMBERS),
        ("/cluster/member/", MEMBERS),
        ("/etcdserverpb.Maintenance/Downgrade", DOWNGRADE),
        ("/maintenance/downgrade", DOWNGRADE),
        ("/v2/", "skiff: the v2 API is not supported; use v3"),
        ("/metrics", "skiff: this server exports no metrics"),
        ("/raft", PEERS),
        ("/members", PEERS),
    ];
    reasons.into_iter().find(|(prefix, _)| path.starts_with(prefix)).map(|(_, reason)| reason)
}
