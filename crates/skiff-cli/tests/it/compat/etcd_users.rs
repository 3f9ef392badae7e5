//! The directory and the backup of an etcd node with authentication enabled.
//!
//! The snapshot and the backup have the users `root`, `app` and `old`. The log's tail adds
//! `reader`, deletes `old`, and changes the password of `app`.

use serde_json::{Value, json};

use super::{etcd::Etcd, releases_since, restore, run, unpack, write::output};
use crate::common::{eventually, free_address, path};

/// Keys are the gateway's base64 text. The roles `app` and `reader` cover `keyA` up to `keyC`.
const PERMITTED: &str = "keyB";
const FORBIDDEN: &str = "keyC";
/// gRPC's status codes.
const INVALID_ARGUMENT: u64 = 3;
const PERMISSION_DENIED: u64 = 7;

#[test]
fn an_etcd_directory_keeps_its_users_and_roles() {
    for release in releases_since("e54399b") {
        let root = unpack(release, "etcd-users");
        let mut node = Etcd::spawn(&root.path().join("a"), &free_address(), &[]);
        assert_users(&mut node, &["app", "reader", "root"]);
        assert_eq!(authenticate(&node, "old", "secret")["code"], INVALID_ARGUMENT);
        assert_eq!(authenticate(&node, "app", "secret")["code"], INVALID_ARGUMENT);
        assert_app_is_confined(&mut node, "changed");

        log_in(&mut node, "reader", "größe");
        node.ok("kv/range", json!({ "key": PERMITTED }));
        assert_eq!(node.call("kv/put", json!({ "key": PERMITTED }))["code"], PERMISSION_DENIED);
    }
}

#[test]
fn an_etcd_backup_keeps_its_users_and_roles() {
    for release in releases_since("e54399b") {
        let root = unpack(release, "etcd-users");
        let address = free_address();
        restore(root.path(), &address);
        let mut node = Etcd::spawn(&root.path().join("r"), &address, &[]);
        assert_users(&mut node, &["app", "old", "root"]);
        assert_app_is_confined(&mut node, "secret");
    }
}

#[test]
#[ignore = "run by compat/write-fixtures"]
fn write_fixture() {
    let root = output("etcd-users");
    let address = free_address();
    let mut node = Etcd::start(&root.join("a"), &address, &["--bootstrap", "--id", "a"]);
    node.ok("kv/put", json!({ "key": PERMITTED, "value": "val1" }));
    node.ok("auth/role/add", json!({ "name": "root" }));
    add_user(&node, "root", "secret", "root");
    add_role(&node, "app", "READWRITE");
    add_user(&node, "app", "secret", "app");
    add_user(&node, "old", "secret", "app");
    node.ok("auth/enable", json!({}));
    run(&["backup", path(&root.join("backup")), "--nodes", &address]);
    run(&["snapshot", "take", "--nodes", &address]);

    log_in(&mut node, "root", "secret");
    add_role(&node, "reader", "READ");
    add_user(&node, "reader", "größe", "reader");
    node.ok("auth/user/delete", json!({ "name": "old" }));
    node.ok("auth/user/changepw", json!({ "name": "app", "password": "changed" }));
    node.server.kill();
}

pub(super) fn add_role(node: &Etcd, name: &str, access: &str) {
    node.ok("auth/role/add", json!({ "name": name }));
    let permission = json!({ "permType": access, "key": "keyA", "range_end": FORBIDDEN });
    node.ok("auth/role/grant", json!({ "name": name, "perm": permission }));
}

pub(super) fn add_user(node: &Etcd, name: &str, password: &str, role: &str) {
    node.ok("auth/user/add", json!({ "name": name, "password": password }));
    node.ok("auth/user/grant", json!({ "user": name, "role": role }));
}

fn authenticate(node: &Etcd, name: &str, password: &str) -> Value {
    node.call("auth/authenticate", json!({ "name": name, "password": password }))
}

/// Sends the following calls as this user. Waits for a node that is still starting.
pub(super) fn log_in(node: &mut Etcd, name: &str, password: &str) {
    node.token = None;
    let token = eventually("a token", || {
        let response = authenticate(node, name, password);
        response["token"].as_str().map(str::to_owned).ok_or(response)
    });
    node.token = Some(token);
}

/// Asserts that exactly these users exist, and that a call needs one of them.
pub(super) fn assert_users(node: &mut Etcd, users: &[&str]) {
    log_in(node, "root", "secret");
    assert_eq!(node.ok("auth/user/list", json!({}))["users"], json!(users));
    node.token = None;
    assert_eq!(node.call("kv/range", json!({ "key": PERMITTED }))["code"], INVALID_ARGUMENT);
}

fn assert_app_is_confined(node: &mut Etcd, password: &str) {
    log_in(node, "app", password);
    assert_eq!(node.ok("kv/range", json!({ "key": PERMITTED }))["kvs"][0]["value"], "val1");
    node.ok("kv/put", json!({ "key": PERMITTED, "value": "val2" }));
    assert_eq!(node.call("kv/range", json!({ "key": FORBIDDEN }))["code"], PERMISSION_DENIED);
}
