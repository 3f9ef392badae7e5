//! Users and roles. The differential test compares the ordinary responses with etcd's.

use std::time::Duration;

use prost::Message;
use skiff::{Consistency, Encoded, FeedItem, Index, Snapshots, StateMachine, backup};
use skiff_etcd::{
    SnapshotFile, Store,
    proto::{command::Kind, permission::Type, request_op::Request, watch_request::RequestUnion, *},
};
use tonic::{Code, Status};

use crate::{
    client::{Client, Duplex, Watcher, assert_error},
    cluster::{Cluster, Member, builder, until},
    requests::{delete, modified_at, put, range, txn, watch},
};

pub(crate) const PASSWORD: &str = "correct horse";

impl Client {
    pub(crate) async fn manage(&self, method: &str, request: impl Message + 'static) {
        self.call::<HeaderResponse>(&format!("Auth/{method}"), request).await.unwrap();
    }

    pub(crate) async fn login(&self, name: &str) -> Self {
        let request = AuthenticateRequest { name: name.into(), password: PASSWORD.into() };
        let response: AuthenticateResponse = self.call("Auth/Authenticate", request).await.unwrap();
        self.with_token(Some(response.token))
    }

    /// Enables authentication, and returns `root` and `app`, which may read `r`, write `w`, and do
    /// both under `app/`.
    pub(crate) async fn secure(&self) -> (Self, Self) {
        for name in ["root", "app"] {
            self.add_user(name).await;
            self.manage("RoleAdd", NameRequest { name: name.into() }).await;
            let grant = GrantRoleRequest { user: name.into(), role: name.into() };
            self.manage("UserGrantRole", grant).await;
        }
        for (kind, keys) in [(Type::Read, "r"), (Type::Write, "w*"), (Type::Readwrite, "app/*")] {
            self.permit(kind, keys).await;
        }
        self.manage("AuthEnable", Empty {}).await;
        (self.login("root").await, self.login("app").await)
    }

    pub(crate) async fn add_user(&self, name: &str) {
        let name = name.into();
        let password = PASSWORD.into();
        self.manage("UserAdd", UserAddRequest { name, password, ..Default::default() }).await;
    }

    async fn permit(&self, kind: Type, keys: &str) {
        let RangeRequest { key, range_end, .. } = range(keys);
        let perm = Some(Permission { perm_type: kind.into(), key, range_end });
        self.manage("RoleGrantPermission", GrantPermissionRequest { name: "app".into(), perm })
            .await;
    }

    async fn attempt(
        &self,
        method: &str,
        request: impl Message + 'static,
    ) -> Result<Empty, Status> {
        self.call(method, request).await
    }

    async fn watch_refusal(&self, request: WatchCreateRequest) -> String {
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(request)) };
        let mut watcher: Watcher = self.stream("Watch/Watch", request, true).await.unwrap();
        watcher.next().await.cancel_reason
    }
}

#[track_caller]
fn denied<T: std::fmt::Debug>(result: Result<T, Status>) {
    assert_error(result, Code::PermissionDenied, "etcdserver: permission denied");
}

#[track_caller]
fn outdated<T: std::fmt::Debug>(result: Result<T, Status>) {
    assert_error(result, Code::Unauthenticated, "etcdserver: invalid auth token");
}

#[tokio::test]
async fn no_call_is_served_without_a_check() {
    let anonymous = Member::alone().await.client;
    let (_, app) = anonymous.secure().await;
    let forged = anonymous.with_token(Some("x.1".into()));
    for (service, for_users, for_root) in [
        ("KV", "Range RangeStream Put Txn DeleteRange", "Compact"),
        ("Lease", "LeaseGrant LeaseRevoke LeaseKeepAlive LeaseTimeToLive LeaseLeases", ""),
        ("Cluster", "MemberList", "MemberAdd MemberPromote MemberRemove"),
        ("Maintenance", "Alarm Status", "Defragment Hash HashKV Snapshot MoveLeader"),
        ("Auth", "", "AuthStatus AuthEnable AuthDisable UserAdd UserGet UserList UserDelete"),
        ("Auth", "", "UserChangePassword UserGrantRole UserRevokeRole RoleAdd RoleGet RoleList"),
        ("Auth", "", "RoleDelete RoleGrantPermission RoleRevokePermission"),
        ("v3lockpb.Lock", "Unlock", "Lock"),
        ("v3electionpb.Election", "Proclaim Resign", "Campaign Leader Observe"),
    ] {
        let paths =
            |names: &'static str| names.split_whitespace().map(|one| format!("{service}/{one}"));
        for path in paths(for_users).chain(paths(for_root)) {
            let refused = anonymous.attempt(&path, Empty {}).await;
            assert_error(refused, Code::InvalidArgument, "user name is empty");
            outdated(forged.attempt(&path, Empty {}).await);
        }
        for path in paths(for_root) {
            denied(app.attempt(&path, Empty {}).await);
        }
    }
    denied(
        app.attempt("Maintenance/Alarm", AlarmRequest { action: 1, member_id: 1, alarm: 1 }).await,
    );
    denied(app.attempt("KV/RangeStream", range("w")).await);
    assert!(anonymous.watch_refusal(watch("r", 0)).await.ends_with("user name is empty"));
    assert!(forged.watch_refusal(watch("r", 0)).await.ends_with("invalid auth token"));
}

#[tokio::test]
async fn any_user_may_ask_for_the_status() {
    let (_, app) = Member::alone().await.client.secure().await;
    assert!(app.status().await.db_size > 0);
}

#[tokio::test]
async fn a_transaction_hides_no_operation_from_the_check() {
    let (root, app) = Member::alone().await.client.secure().await;
    let lease = root.grant(600).await;
    let revision = root.try_put(PutRequest { lease, ..put("secret", "") }).await.unwrap();
    for mut request in [
        Request::RequestRange(range("secret")),
        Request::RequestPut(put("r", "")),
        Request::RequestPut(PutRequest { prev_kv: true, ..put("w", "") }),
        Request::RequestPut(PutRequest { lease, ..put("w", "") }),
        Request::RequestDeleteRange(delete("w")),
        Request::RequestDeleteRange(delete("app*")),
        Request::RequestTxn(TxnRequest { compare: vec![modified_at("w", 0)], ..txn([]) }),
    ] {
        for _ in 0..3 {
            denied(app.txn(txn([request.clone()])).await);
            request =
                Request::RequestTxn(TxnRequest { failure: txn([request]).success, ..txn([]) });
        }
    }
    assert_eq!(app.put("w", "").await, revision + 1);
}

#[tokio::test]
async fn a_lease_needs_permission_for_all_its_keys() {
    let (root, app) = Member::alone().await.client.secure().await;
    let id = app.grant(600).await;
    for (client, key) in [(&app, "app/a"), (&app, "w"), (&root, "secret")] {
        client.try_put(PutRequest { lease: id, ..put(key, "") }).await.unwrap();
    }
    denied(app.try_put(PutRequest { lease: id, ..put("app/b", "") }).await);
    for method in ["LeaseRevoke", "LeaseKeepAlive", "LeaseTimeToLive", "LeaseLeases"] {
        denied(
            app.attempt(&format!("Lease/{method}"), LeaseTimeToLiveRequest { id, keys: true })
                .await,
        );
    }
    root.delete("secret").await;
    app.attempt("Lease/LeaseKeepAlive", LeaseId { id }).await.unwrap();
    app.revoke(id).await;
}

#[tokio::test]
async fn an_open_ended_watch_needs_permission_for_every_later_key() {
    let (_, app) = Member::alone().await.client.secure().await;
    let open = WatchCreateRequest { range_end: vec![0].into(), ..watch("r", 0) };
    let reason = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
    assert_eq!(app.watch_refusal(open).await, reason);
    assert_eq!(app.watch_refusal(watch("r", 0)).await, "");
}

#[tokio::test]
async fn open_streams_lose_a_permission_that_is_withdrawn() {
    let anonymous = Member::alone().await.client;
    let mut early = anonymous.watch(watch("r", 0)).await;
    let (root, app) = anonymous.secure().await;
    assert_error(early.try_next().await, Code::Unavailable, "log in again");
    let mut lost = app.watch(watch("app/*", 0)).await;
    let mut kept = app.watch(watch("r", 0)).await;
    let election = LeaderRequest { name: "app".into() };
    let mut leaders: Duplex<_, LeaderResponse> =
        app.stream("v3electionpb.Election/Observe", election, false).await.unwrap();
    root.permit(Type::Write, "app/*").await;
    root.put("app/a", "").await;
    assert_error(lost.try_next().await, Code::Unavailable, "log in again");
    denied(leaders.try_next().await);
    kept.revisions_through(root.put("r", "").await).await;
}

#[tokio::test]
async fn a_token_works_on_every_node_until_its_password_or_user_is_replaced() {
    let cluster = Cluster::new().await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let (root, app) = leader.client.secure().await;
    let elsewhere = follower.client.with_token(app.token.clone());
    elsewhere.put("w", "").await;
    let name = "app".into();
    let password = PASSWORD.into();
    let change = ChangePasswordRequest { name, password, ..Default::default() };
    cluster
        .lagging(follower, async {
            root.manage("UserChangePassword", change).await;
            outdated(app.range(range("r")).await);
        })
        .await;
    let (write, read) = tokio::join!(elsewhere.try_put(put("w", "")), elsewhere.range(range("r")));
    outdated(write);
    outdated(read);
    let app = app.login("app").await;
    root.manage("UserDelete", NameRequest { name: "app".into() }).await;
    root.add_user("app").await;
    outdated(app.range(range("r")).await);
}

#[tokio::test]
async fn a_request_on_a_stream_renews_its_token_but_revives_none() {
    type Renewer = Duplex<LeaseId, LeaseResponse>;
    async fn renewer(client: &Client) -> Renewer {
        let opened = client.stream("Lease/LeaseKeepAlive", LeaseId { id: 1 }, true).await;
        let mut renewer: Renewer = opened.unwrap();
        renewer.next().await;
        renewer
    }
    async fn renew(renewer: &mut Renewer) -> Result<Option<LeaseResponse>, Status> {
        renewer.requests.send(LeaseId { id: 1 }).unwrap();
        renewer.try_next().await
    }

    let member = Member::start(builder(), |config| config.token_ttl = Duration::from_secs(5)).await;
    let (root, _) = member.client.secure().await;
    for name in ["renewing", "idle"] {
        root.add_user(name).await;
    }
    let renewing = root.login("renewing").await;
    let idle = root.login("idle").await;
    let watching = root.login("app").await;
    let mut renewals = renewer(&renewing).await;
    let mut idle_renewals = renewer(&idle).await;
    let mut watcher = watching.watch(watch("r", 0)).await;

    // This lease is the clock: it never ends early, so it outlasts an unused token.
    let clock = LeaseTimeToLiveRequest { id: root.grant(6).await, keys: false };
    until(async || {
        renew(&mut renewals).await.unwrap();
        watcher.request_progress();
        watcher.next().await;
        let lease = root.call::<LeaseTimeToLiveResponse>("Lease/LeaseTimeToLive", clock);
        lease.await.unwrap().ttl == -1
    })
    .await;
    renewing.grant(600).await;
    watching.grant(600).await;

    renew(&mut idle_renewals).await.unwrap();
    outdated(idle.attempt("Lease/LeaseLeases", Empty {}).await);

    root.manage("UserDelete", NameRequest { name: "renewing".into() }).await;
    outdated(renew(&mut renewals).await);
    outdated(renewing.attempt("Lease/LeaseLeases", Empty {}).await);
}

#[tokio::test]
async fn a_lagging_node_asks_for_a_new_token_when_authentication_returns() {
    let cluster = Cluster::new().await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let (root, app) = leader.client.secure().await;
    root.manage("AuthDisable", Empty {}).await;
    let app = follower.client.with_token(app.token);
    app.put("any", "").await;
    cluster.lagging(follower, leader.client.manage("AuthEnable", Empty {})).await;
    outdated(app.range(range("r")).await);
}

#[tokio::test]
async fn the_log_has_no_password_and_earlier_releases_get_no_new_command() {
    // With timers, a keeper of the leases would raise the version as soon as all members support it.
    let Member { node, client, .. } = Member::start(builder().timers(false), |_| {}).await;
    let version = async || node.read(Consistency::Local, Store::snapshot_version).await.unwrap();
    client.put("old", "").await;
    let last_old = node.applied();
    let mut feed = node.feed_at_index(Index(2)).await.unwrap();
    assert_eq!(version().await, 0);
    client.secure().await.0.put("new", "").await;
    assert_eq!(version().await, 1);
    loop {
        let Some(FeedItem::Command { at: skiff::At { index, .. }, command, .. }) =
            feed.next().await.unwrap()
        else {
            panic!("the feed has a gap")
        };
        let bytes = Encoded::encode(&command).unwrap();
        assert!(!String::from_utf8_lossy(&bytes).contains(PASSWORD));
        assert_eq!(Store::required_version(&command), u32::from(index > last_old));
        if index == node.applied() {
            break;
        }
    }
}

#[tokio::test]
async fn a_command_that_no_front_end_has_admitted_has_no_effect() {
    let Member { node, client, .. } = Member::alone().await;
    client.secure().await;
    let claimed = Some(Principal { name: "root".into(), ..Principal::default() });
    for (user, rejection) in [(None, Rejection::UserEmpty), (claimed, Rejection::InvalidToken)] {
        for kind in [
            Kind::Put(put("k", "")),
            Kind::Publish(Publish::default()),
            Kind::Renew(Renewals::default()),
            auth_change::Change::ReplaceSecrets(Secrets::default()).into(),
        ] {
            let command = Command { kind: Some(kind), user: user.clone() };
            assert_eq!(node.command(command).await.unwrap().rejection(), rejection);
        }
    }
}

#[tokio::test]
async fn a_token_survives_a_restart_but_not_a_restore() {
    let (root, app) = Member::alone().await.client.secure().await;
    let file = root.snapshot().await;
    let dir = tempfile::tempdir().unwrap();
    let member = backup::Restore { name: "r".into(), address: String::new(), cluster: None };
    let file = SnapshotFile::new(&file[..]);
    backup::restore_from::<Store>(file, "", dir.path(), &member, |_, _| {}).unwrap();
    let start = || Member::start(builder().data_dir(dir.path()), |_| {});
    let restored = start().await;
    outdated(restored.client.with_token(app.token).range(range("r")).await);
    let token = restored.client.login("app").await.token;
    restored.node.stop().await.unwrap();
    start().await.client.with_token(token).put("w", "").await;
}

#[tokio::test]
async fn oversized_names_and_passwords_are_refused() {
    let client = Member::alone().await.client;
    for (name, password, hashed, code, text) in [
        (1025, 1, "", Code::ResourceExhausted, "1 KiB"),
        (1, 73, "", Code::InvalidArgument, "72 bytes"),
        (1, 0, "cGxhaW4=", Code::InvalidArgument, "not a bcrypt hash"),
    ] {
        let [name, password] = [name, password].map(|length| "a".repeat(length));
        let user = UserAddRequest { name, password, options: None, hashed_password: hashed.into() };
        assert_error(client.attempt("Auth/UserAdd", user).await, code, text);
    }
}
