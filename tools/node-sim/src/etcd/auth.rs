//! Users, roles and tokens.
//!
//! Each scenario has a user and a role of its own, so it knows their permissions exactly. The user
//! tries to read and write inside and outside its range, before and after it loses access. A
//! fault may refuse any request, so only a success can violate the check.

use std::time::Duration;

use prost::Message;
use skiff_etcd::proto::{
    ChangePasswordRequest, Empty, GrantPermissionRequest, GrantRoleRequest, NameRequest,
    Permission, PutRequest, RevokePermissionRequest, RevokeRoleRequest, RoleRequest,
    UserAddRequest, UserOptions, permission::Type, request_op::Request,
    watch_request::RequestUnion,
};
use tokio::time::{sleep, timeout};

use super::{
    connection::{Connection, Identity, Result},
    leases::{self, Lease},
    requests::{Keys, txn_of},
    watches::{Stream, request_for, wrap},
};

pub(super) struct Password {
    pub(super) text: &'static str,
    /// In base64, with bcrypt's lowest cost. The server's own cost takes 64 times as long.
    hash: &'static str,
}

pub(super) const FIRST_PASSWORD: Password = Password {
    text: "first",
    hash: "JDJhJDA0JGFiY2RlZmdoaWprbG1ub3BxcnN0dXV2eWJIWFFxZWhYbDJOZHRBaFQ2QkFtd2U2RVo4SE9p",
};
const SECOND_PASSWORD: Password = Password {
    text: "second",
    hash: "JDJhJDA0JGFiY2RlZmdoaWprbG1ub3BxcnN0dXUwbTRGTnUvYjBVbDBkVlhwRDV5WG41a2RTbmVYQ2dT",
};

async fn send(etcd: &Connection, method: &str, request: impl Message + Clone + 'static) -> Result {
    etcd.call::<Empty>(&format!("Auth/{method}"), request).await.map(drop)
}

fn new_user(name: &str) -> UserAddRequest {
    let hashed_password = FIRST_PASSWORD.hash.into();
    UserAddRequest { name: name.into(), hashed_password, ..UserAddRequest::default() }
}

pub(super) async fn enable(etcd: &mut Connection) -> Result {
    for _ in 0..8 {
        // These fail if an earlier attempt has done them, and enabling fails if they are missing.
        let _exists = send(etcd, "UserAdd", new_user("root")).await;
        let grant = GrantRoleRequest { user: "root".into(), role: "root".into() };
        let _granted = send(etcd, "UserGrantRole", grant).await;
        if send(etcd, "AuthEnable", Empty {}).await.is_ok() {
            etcd.log_in_as_root().await;
            break;
        }
        etcd.switch_server();
        sleep(Duration::from_millis(400)).await;
    }
    send(etcd, "AuthStatus", Empty {}).await
}

pub(super) async fn disable(etcd: &mut Connection) -> Result {
    etcd.record().auth_may_be_disabled = true;
    send(etcd, "AuthDisable", Empty {}).await
}

fn forbid(etcd: &Connection, has_succeeded: bool, action: &str) {
    let is_excused = etcd.record().auth_may_be_disabled;
    require!(!has_succeeded || is_excused, Access, "a user could {action} without permission");
}

/// Tries requests in a directory, where the client has this permission.
async fn try_access(user: &mut Connection, directory: &str, permission: Option<Type>) {
    let may_read = matches!(permission, Some(Type::Read | Type::Readwrite));
    let may_write = matches!(permission, Some(Type::Write | Type::Readwrite));
    for _ in 0..2 {
        user.switch_server();
        let keys = Keys::below(directory);
        let put = user.new_put(format!("{directory}/key"));
        let kind = user.rng.u32(..8);
        let (has_succeeded, is_permitted) = match kind {
            0 => (user.range(keys.range()).await.is_ok(), may_read),
            1 => (user.put(put).await.is_ok(), may_write),
            2 => (user.delete(keys.delete()).await.is_ok(), may_read && may_write),
            3 => {
                let put = PutRequest { prev_kv: true, ..put };
                (user.put(put).await.is_ok(), may_read && may_write)
            }
            4 => {
                let inner = Request::RequestTxn(txn_of([Request::RequestRange(keys.range())]));
                let txn = txn_of([Request::RequestPut(put), inner]);
                (user.txn(txn).await.is_ok(), may_read && may_write)
            }
            5 => (user.txn(txn_of([Request::RequestRange(keys.range())])).await.is_ok(), may_read),
            6 => (user.range(Keys { end: "\0".into(), ..keys }.range()).await.is_ok(), false),
            _ => (send(user, "RoleAdd", NameRequest { name: "own".into() }).await.is_ok(), false),
        };
        forbid(
            user,
            has_succeeded && !is_permitted,
            &format!("make request {kind} in {directory}"),
        );
    }
}

/// A lease with a key outside the user's range is closed to the user.
async fn try_foreign_lease(root: &mut Connection, user: &Connection, name: &str) -> Result {
    let mut lease = Lease::grant(root).await?;
    let put = PutRequest { lease: lease.id, ..root.new_put(format!("user/lease-of-{name}")) };
    root.put(put).await?;
    let found = leases::time_to_live(user, lease.id).await;
    forbid(user, found.is_ok_and(|it| !it.keys.is_empty()), "list the keys of a lease");
    let listed = leases::list(user).await;
    forbid(user, listed.is_ok_and(|all| all.contains(&lease.id)), "list a lease");
    forbid(user, lease.revoke(user).await.is_ok(), "revoke a lease");
    Ok(())
}

/// Requests that only inspect, or that are mistakes.
async fn browse(etcd: &mut Connection, name: &str) -> Result {
    let named = |name: &str| NameRequest { name: name.into() };
    match etcd.rng.u32(..10) {
        0 => send(etcd, "UserList", Empty {}).await,
        1 => send(etcd, "RoleList", Empty {}).await,
        2 => send(etcd, "UserGet", named(name)).await,
        3 => send(etcd, "RoleGet", RoleRequest { role: name.into() }).await,
        4 => send(etcd, "RoleGet", RoleRequest { role: "root".into() }).await,
        5 => send(etcd, "RoleAdd", named(name)).await,
        6 => send(etcd, "UserDelete", named("missing")).await,
        7 => send(etcd, "RoleAdd", named(&"long".repeat(300))).await,
        8 => {
            let request = UserAddRequest { hashed_password: "?".into(), ..new_user("invalid") };
            send(etcd, "UserAdd", request).await
        }
        _ => {
            let options = Some(UserOptions { no_password: true });
            let name = format!("{name}-without-password");
            send(etcd, "UserAdd", UserAddRequest { name, options, ..Default::default() }).await
        }
    }
}

/// Ends the access of the user's token, in one of the five ways.
async fn withdraw(root: &mut Connection, name: String, keys: Keys) -> Result {
    let role = name.clone();
    match root.rng.u32(..5) {
        0 => send(root, "UserDelete", NameRequest { name }).await,
        1 => send(root, "RoleDelete", RoleRequest { role }).await,
        2 => send(root, "UserRevokeRole", RevokeRoleRequest { name, role }).await,
        3 => {
            let request = RevokePermissionRequest { role, key: keys.key, range_end: keys.end };
            send(root, "RoleRevokePermission", request).await
        }
        _ => {
            let hashed_password = SECOND_PASSWORD.hash.into();
            let request = ChangePasswordRequest { name, hashed_password, ..Default::default() };
            send(root, "UserChangePassword", request).await?;
            let login = root.log_in(&role, FIRST_PASSWORD.text).await;
            require!(login.is_err(), Access, "{role} has logged in with its old password");
            Ok(())
        }
    }
}

pub(super) async fn user(root: &mut Connection) -> Result {
    let name = format!("u{}", root.world.unique());
    let directory = format!("user/{name}");
    let keys = Keys::below(&directory);
    let permission = [Type::Read, Type::Write, Type::Readwrite][root.rng.usize(..3)];
    let mut request = new_user(&name);
    if root.one_in(25) {
        request.password = FIRST_PASSWORD.text.into();
    }
    send(root, "UserAdd", request).await?;
    send(root, "RoleAdd", NameRequest { name: name.clone() }).await?;
    let Keys { key, end: range_end } = keys.clone();
    let perm = Some(Permission { perm_type: permission.into(), key, range_end });
    send(root, "RoleGrantPermission", GrantPermissionRequest { name: name.clone(), perm }).await?;
    let grant = GrantRoleRequest { user: name.clone(), role: name.clone() };
    send(root, "UserGrantRole", grant).await?;
    let _may_fail = browse(root, &name).await;

    // A successful login proves that authentication is enabled.
    let mut user = root.fork();
    user.identity = Identity::Token(root.log_in(&name, FIRST_PASSWORD.text).await?);
    let request = wrap(RequestUnion::CreateRequest(request_for(keys.clone(), 0)));
    let mut watch: Stream = user.open("Watch/Watch", request, true).await?;
    try_access(&mut user, &directory, Some(permission)).await;
    let _may_fail = browse(&mut user, &name).await;
    match root.rng.u32(..5) {
        0 => try_foreign_lease(root, &user, &name).await?,
        1 => {
            let mut stranger = root.fork();
            let invalid = Identity::Token("invalid".into());
            stranger.identity = if root.rng.bool() { Identity::Anonymous } else { invalid };
            try_access(&mut stranger, &directory, None).await;
        }
        2 => {
            let login = root.log_in(&name, SECOND_PASSWORD.text).await;
            require!(login.is_err(), Access, "{name} has logged in with a wrong password");
        }
        _ => try_access(&mut user, "user/other", None).await,
    }

    withdraw(root, name, keys).await?;
    try_access(&mut user, &directory, None).await;
    let secret = root.new_put(format!("{directory}/secret"));
    root.put(secret.clone()).await?;
    while let Ok(response) = timeout(Duration::from_millis(200), watch.expect()).await {
        for version in response?.events.into_iter().filter_map(|event| event.kv) {
            forbid(root, version.key == secret.key || permission == Type::Write, "watch a key");
        }
    }
    Ok(())
}
