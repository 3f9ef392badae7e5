//! The permissions of a role, in the state machine alone. Members of different releases apply the
//! same log, so the order of the list, the keys that it permits and its size must never change.

use bytes::Bytes;
use fastrand::Rng;
use prost::Message;
use skiff::{At, Checkpoint, Snapshots, StateMachine};
use skiff_etcd::{
    Store,
    proto::{auth_change::Change, command::Kind, permission::Type, request_op::Request, *},
};

use crate::requests::{bytes, txn};

/// In ascending order, and with every key that begins or follows a range of these.
const KEYS: [&[u8]; 12] =
    [b"\0", b"\0\0", b"a", b"a\0", b"b", b"b\0", b"c", b"c\0", b"d", b"d\0", b"e", b"e\0"];
const BYTES_MAX: usize = 16 << 20;

fn header(store: &Store) -> SnapshotHeader {
    let mut snapshot = Vec::new();
    store.snapshot().unwrap()(&mut snapshot).unwrap();
    let (length, rest) = snapshot.split_first_chunk().unwrap();
    SnapshotHeader::decode(&rest[..u32::from_le_bytes(*length) as usize]).unwrap()
}

/// A store with authentication enabled, in which the user `app` has a role with these permissions.
fn store_with(permissions: Vec<Permission>) -> Store {
    let user = |name: &str| User { name: name.into(), roles: vec![name.into()], ..User::default() };
    let auth = StoredAuth {
        secrets: Some(Secrets::default()),
        changes: 1,
        users: vec![user("app"), user("root")],
        roles: vec![Role { name: "app".into(), permissions }],
        ..StoredAuth::default()
    };
    let mut store = Store::new();
    let header = SnapshotHeader { auth: Some(auth), ..header(&store) }.encode_to_vec();
    let length = u32::try_from(header.len()).unwrap().to_le_bytes();
    let checkpoint = Checkpoint::new(
        Default::default(),
        Default::default(),
        Default::default(),
        Default::default(),
    );
    store.restore(&mut &[&length[..], &header].concat()[..], 1, checkpoint).unwrap();
    store
}

fn apply(store: &mut Store, user: &str, kind: impl Into<Kind>) -> Rejection {
    let user = Some(Principal { name: user.into(), ..Principal::default() });
    store.apply(Command { kind: Some(kind.into()), user }, At::default()).rejection()
}

fn grant(store: &mut Store, permission: Permission) -> Rejection {
    let request = GrantPermissionRequest { name: "app".into(), perm: Some(permission) };
    apply(store, "root", Change::GrantPermission(request))
}

fn revoke(store: &mut Store, Permission { key, range_end, .. }: Permission) -> Rejection {
    let request = RevokePermissionRequest { role: "app".into(), key, range_end };
    apply(store, "root", Change::RevokePermission(request))
}

fn listed(store: &Store) -> Vec<Permission> {
    header(store).auth.unwrap().roles.remove(0).permissions
}

fn single(key: impl AsRef<[u8]>) -> Permission {
    Permission { perm_type: Type::Readwrite.into(), key: bytes(key), range_end: Bytes::new() }
}

/// This can be empty, lack its key or have an unknown type, as in the data of an old etcd.
fn any_permission(rng: &mut Rng) -> Permission {
    let bounds: [&[u8]; 7] = [b"", b"\0", b"a", b"b", b"c", b"d", b"e"];
    let key = bytes(rng.choice(bounds).unwrap());
    let range_end = bytes(rng.choice(bounds).unwrap());
    Permission { perm_type: rng.i32(0..4), key, range_end }
}

fn contains(range: &Permission, key: &[u8]) -> bool {
    match &range.range_end[..] {
        [] => range.key == key,
        [0] => range.key <= key,
        end => range.key <= key && key < end,
    }
}

/// Compares the access to a random range with a search of the whole list.
fn check_access(store: &mut Store, model: &[Permission], rng: &mut Rng) {
    let range = any_permission(rng);
    if range.key.is_empty() || !contains(&range, &range.key) {
        return;
    }
    let key = range.key.clone();
    let range_end = range.range_end.clone();
    let read =
        RangeRequest { key: key.clone(), range_end: range_end.clone(), ..Default::default() };
    let delete = DeleteRangeRequest { key, range_end, prev_kv: false };
    for (wanted, request) in [
        (Type::Read, Request::RequestRange(read)),
        (Type::Write, Request::RequestDeleteRange(delete)),
    ] {
        let permits = |one: &Permission, key| {
            let has_type = [wanted, Type::Readwrite].map(i32::from).contains(&one.perm_type);
            has_type && !one.key.is_empty() && contains(one, key)
        };
        let mut keys = KEYS.into_iter().filter(|key| contains(&range, key));
        let is_permitted = keys.all(|key| model.iter().any(|one| permits(one, key)));
        let expected = if is_permitted { Rejection::Accepted } else { Rejection::PermissionDenied };
        let outcome = apply(store, "app", Kind::Txn(txn([request])));
        assert_eq!(outcome, expected, "{wanted:?} {range:?} with {model:?}");
    }
}

#[test]
fn a_role_behaves_like_a_plain_list_of_permissions() {
    let mut rng = Rng::with_seed(1);
    for round in 0..200 {
        // An imported list can have duplicates, and can be out of order.
        let mut model: Vec<_> = (0..rng.usize(..8)).map(|_| any_permission(&mut rng)).collect();
        if round % 4 != 0 {
            model.sort_by_key(|one| one.key.clone());
        }
        let mut store = store_with(model.clone());
        for _ in 0..40 {
            let mut new = any_permission(&mut rng);
            let is_grant = rng.bool();
            if let Some(old) = rng.choice(&model).filter(|_| rng.u32(..3) > u32::from(is_grant)) {
                new = Permission { perm_type: new.perm_type, ..old.clone() };
            }
            let is_same = |one: &Permission| one.key == new.key && one.range_end == new.range_end;
            let exists = model.iter().any(is_same);
            if !is_grant {
                let outcome = revoke(&mut store, new.clone());
                let missing = Rejection::PermissionNotGranted;
                assert_eq!(outcome, if exists { Rejection::Accepted } else { missing });
                model.retain(|one| !is_same(one));
            } else if new.key.is_empty() || !contains(&new, &new.key) {
                assert_eq!(grant(&mut store, new), Rejection::InvalidAuthChange);
            } else {
                assert_eq!(grant(&mut store, new.clone()), Rejection::Accepted);
                for one in model.iter_mut().filter(|one| is_same(one)) {
                    one.perm_type = new.perm_type;
                }
                if !exists {
                    model.insert(model.partition_point(|one| one.key <= new.key), new);
                }
            }
            assert_eq!(listed(&store), model);
            for _ in 0..4 {
                check_access(&mut store, &model, &mut rng);
            }
        }
    }
}

#[test]
fn a_large_role_permits_exactly_the_keys_of_its_permissions() {
    let key = |number: usize| bytes(format!("{number:04}"));
    let mut rng = Rng::with_seed(2);
    let mut store = store_with(Vec::new());
    let mut granted: Vec<Permission> = Vec::new();
    for step in 0..3000 {
        // The role grows to hundreds of separate and overlapping ranges, and then shrinks.
        if rng.usize(..3000) < step && !granted.is_empty() {
            let old = granted.swap_remove(rng.usize(..granted.len()));
            assert_eq!(revoke(&mut store, old), Rejection::Accepted);
        } else {
            let start = rng.usize(..3000);
            let new = Permission { range_end: key(start + rng.usize(1..6)), ..single(key(start)) };
            assert_eq!(grant(&mut store, new.clone()), Rejection::Accepted);
            granted.retain(|old| *old != new);
            granted.push(new);
        }
        if step % 500 != 499 {
            continue;
        }
        for key in (0..3010).map(key) {
            let is_permitted = granted.iter().any(|one| contains(one, &key));
            let delete = DeleteRangeRequest { key: key.clone(), ..Default::default() };
            let outcome = apply(&mut store, "app", Kind::Delete(delete));
            assert_eq!(outcome == Rejection::Accepted, is_permitted, "{key:?} at step {step}");
        }
    }
}

#[test]
fn the_size_limit_is_exact_after_every_kind_of_change() {
    let name = |name: &str| NameRequest { name: name.into() };
    let user = |hash| User { name: "u".into(), password_hash: bytes(hash), ..User::default() };
    let grant_role = || GrantRoleRequest { user: "u".into(), role: "r".into() };
    let permit = |perm_type| {
        let perm = Some(Permission { perm_type, ..single("k") });
        Change::GrantPermission(GrantPermissionRequest { name: "r".into(), perm })
    };
    let forbid =
        RevokePermissionRequest { role: "r".into(), key: bytes("k"), ..Default::default() };
    let mut store = store_with(vec![single("z"), single("y")]);
    for change in [
        Change::AddUser(user("hash")),
        Change::SetPassword(user("longer hash")),
        Change::AddRole(name("r")),
        permit(2),
        permit(0),
        Change::RevokePermission(forbid),
        permit(1),
        Change::GrantRole(grant_role()),
        Change::RevokeRole(RevokeRoleRequest { name: "u".into(), role: "r".into() }),
        Change::GrantRole(grant_role()),
        Change::DeleteRole(RoleRequest { role: "r".into() }),
        Change::DeleteUser(name("u")),
    ] {
        assert_eq!(apply(&mut store, "root", change.clone()), Rejection::Accepted);
        let auth = header(&store).auth.unwrap();
        let users: usize = auth.users.iter().map(User::encoded_len).sum();
        let roles: usize = auth.roles.iter().map(Role::encoded_len).sum();
        // A long key has two tags, two lengths of four bytes, and two bytes for the type.
        let length = BYTES_MAX - users - roles - 12;
        for (extra, expected) in [(0, Rejection::Accepted), (1, Rejection::AuthTooLarge)] {
            let outcome = grant(&mut store.clone(), single(vec![b'k'; length + extra]));
            assert_eq!(outcome, expected, "{change:?}");
        }
    }
}

/// If each change visited all permissions or users, this would take many minutes.
#[test]
fn a_change_does_not_visit_the_other_permissions_and_users() {
    let permission = |number: usize| single(format!("{number:06}"));
    let mut store = store_with((0..50_000).map(|number| permission(2 * number)).collect());
    for number in 0..5000 {
        let new = permission(20 * number + 1);
        let read_only = Permission { perm_type: Type::Read.into(), ..new.clone() };
        let user = User { name: number.to_string(), ..User::default() };
        assert_eq!(grant(&mut store, new), Rejection::Accepted);
        assert_eq!(grant(&mut store, read_only), Rejection::Accepted);
        assert_eq!(revoke(&mut store, permission(20 * number)), Rejection::Accepted);
        assert_eq!(apply(&mut store, "root", Change::AddUser(user)), Rejection::Accepted);
    }
    assert_eq!(listed(&store).len(), 50_000);
}
