//! Random requests of several users, while their roles and permissions change.
//!
//! Besides the general [`exemptions`], these differences are avoided:
//!
//! - etcd validates a request before it looks for its user, so only users send invalid ones.
//! - For an empty range, etcd's result depends on the shape of its interval tree.
//! - If two permissions of a role start at one key, etcd may add a third instead of changing one.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use skiff_etcd::proto::{request_op::Request as Operation, *};

use super::{
    Checked,
    api::{AUTH_METHODS, Request, Response},
    compare, exemptions,
    generate::Generator,
    servers::Servers,
};

const NAMES: [&str; 8] = ["a", "a", "a", "b", "b", "b", "root", ""];
const PASSWORDS: [&str; 2] = ["pässword", "wrong"];
const RANGES: [(&[u8], &[u8]); 8] = [
    (b"\0", b"a"),
    (b"a", b"b"),
    (b"aa", b"bb"),
    (b"b", b""),
    (b"b\0", b"\xff"),
    (b"bb", b"\0"),
    (b"\xff", b"a"),
    (b"", b""),
];

struct Run<'a> {
    servers: &'a Servers,
    random: Generator,
    /// Each user's tokens for etcd and Skiff.
    tokens: BTreeMap<String, [Option<String>; 2]>,
    /// The methods that have succeeded, and the errors.
    seen: BTreeSet<String>,
}

pub(crate) fn login(name: &str) -> Request {
    Request::Authenticate(AuthenticateRequest { name: name.into(), password: PASSWORDS[0].into() })
}

/// Leaves authentication enabled.
pub(crate) async fn run(servers: &Servers, seed: u64, requests: u64) -> Checked {
    let (tokens, seen) = Default::default();
    let mut run = Run { servers, random: Generator::new(seed), tokens, seen };
    for _ in 0..requests.div_ceil(1000) {
        run.send("root", Request::AuthDisable(Empty {})).await?;
        for _ in 0..30 {
            let request = run.management();
            run.send("", request).await?;
        }
        run.enable().await?;
        for _ in 0..1000 {
            run.step().await?;
        }
    }
    println!("{:#?}", run.seen);
    let errors = ["permission denied", "invalid auth token", "user name is empty"];
    let missing = AUTH_METHODS.iter().chain(&errors).find(|one| !run.seen.contains(**one));
    missing.map_or(Ok(()), |one| Err(format!("no request has led to `{one}`")))
}

fn add_user(name: &str) -> Request {
    let name = name.into();
    let password = PASSWORDS[0].into();
    Request::UserAdd(UserAddRequest { name, password, ..UserAddRequest::default() })
}

impl Run<'_> {
    async fn enable(&mut self) -> Checked {
        for name in ["a", "b", "root"] {
            for request in [
                add_user(name),
                Request::RoleAdd(NameRequest { name: name.into() }),
                Request::UserGrantRole(GrantRoleRequest { user: name.into(), role: name.into() }),
            ] {
                self.send("", request).await?;
                self.send("", Request::AuthEnable(Empty {})).await?;
                self.send("root", Request::AuthStatus(Empty {})).await?;
            }
        }
        Ok(())
    }

    async fn step(&mut self) -> Checked {
        let random = &mut self.random;
        let mut user = random.pick(&NAMES);
        let id = random.lease();
        let mut request = match random.rng.u32(if user.is_empty() { 55 } else { 0 }..100) {
            0..15 => Request::Range(random.range()),
            15..35 => Request::Put(random.put()),
            35..40 => Request::DeleteRange(random.delete()),
            40..55 => Request::Txn(random.txn()),
            55..60 => Request::LeaseGrant(random.grant()),
            60..62 => Request::LeaseRevoke(LeaseId { id }),
            62..65 => Request::LeaseKeepAlive(LeaseId { id }),
            65..68 => {
                Request::LeaseTimeToLive(LeaseTimeToLiveRequest { id, keys: random.rng.bool() })
            }
            68 => Request::LeaseLeases(Empty {}),
            69 => Request::Compact(CompactionRequest { revision: 1, physical: false }),
            choice => {
                user = if choice < 75 { user } else { "root" };
                self.management()
            }
        };
        match &mut request {
            Request::Range(range) => avoid_empty(&range.key, &mut range.range_end),
            Request::DeleteRange(delete) => avoid_empty(&delete.key, &mut delete.range_end),
            Request::Txn(txn) => avoid_all_empty(txn),
            _ => {}
        }
        self.send(user, request).await
    }

    fn management(&mut self) -> Request {
        let random = &mut self.random;
        let [name, role] = [(); 2].map(|()| random.pick(&NAMES).to_owned());
        let [key, range_end] = <[_; 2]>::from(random.pick(&RANGES)).map(Bytes::from);
        match random.rng.u32(..80) {
            0 => Request::UserDelete(NameRequest { name }),
            1 => Request::RoleDelete(RoleRequest { role }),
            2 | 3 => {
                let password = PASSWORDS[0].into();
                let hashed_password = String::new();
                Request::UserChangePassword(ChangePasswordRequest {
                    name,
                    password,
                    hashed_password,
                })
            }
            4 => Request::Authenticate(AuthenticateRequest { name, password: PASSWORDS[1].into() }),
            5..9 => add_user(&name),
            9..16 => Request::RoleAdd(NameRequest { name }),
            16..26 => Request::UserGrantRole(GrantRoleRequest { user: name, role }),
            26..29 => Request::UserRevokeRole(RevokeRoleRequest { name, role }),
            29..35 => Request::UserRevokeRole(RevokeRoleRequest { name, role: "root".into() }),
            35..39 => {
                Request::RoleRevokePermission(RevokePermissionRequest { role, key, range_end })
            }
            39..43 if !name.is_empty() => Request::UserGet(NameRequest { name }),
            43..47 => Request::RoleGet(RoleRequest { role }),
            47 => Request::UserList(Empty {}),
            48 => Request::RoleList(Empty {}),
            49..52 => Request::AuthStatus(Empty {}),
            choice => {
                let perm =
                    Permission { perm_type: random.pick(&[0, 1, 2, 2, 2, 3]), key, range_end };
                Request::RoleGrantPermission(GrantPermissionRequest {
                    name,
                    perm: (choice != 52).then_some(perm),
                })
            }
        }
    }

    /// Logs the user in first if needed, and skips the request if the user does not exist.
    async fn send(&mut self, user: &str, request: Request) -> Checked {
        let probe = || Request::LeaseTimeToLive(LeaseTimeToLiveRequest::default());
        let is_admitted = user.is_empty()
            || self.exchange(user, probe()).await?
            || (self.random.one_in(if user == "root" { 1 } else { 10 })
                && self.exchange(user, login(user)).await?);
        if is_admitted {
            self.exchange(user, request).await?;
        }
        Ok(())
    }

    /// Returns whether the request succeeded.
    async fn exchange(&mut self, user: &str, request: Request) -> Checked<bool> {
        let tokens = self.tokens.entry(user.to_owned()).or_default();
        // One node for each user, which the probe has brought up to date.
        let node = user.bytes().map(usize::from).sum::<usize>() % self.servers.skiff.len();
        let etcd = self.servers.etcd.with_token(tokens[0].clone());
        let skiff = self.servers.skiff[node].with_token(tokens[1].clone());
        let (mut etcd, mut skiff) =
            tokio::join!(etcd.call(request.clone()), skiff.call(request.clone()));
        for (reply, token) in [&mut etcd, &mut skiff].into_iter().zip(tokens) {
            if let Ok(Response::Authenticate(response)) = reply {
                *token = Some(std::mem::take(&mut response.token));
            }
        }
        exemptions::erase(&request, &mut etcd, &mut skiff);
        compare(&(user, &request), &etcd, &skiff)?;
        let error = etcd.err().map(|(_, text)| text.replace("etcdserver: ", ""));
        self.seen.insert(error.unwrap_or_else(|| request.method().to_owned()));
        Ok(skiff.is_ok())
    }
}

fn avoid_empty(key: &Bytes, end: &mut Bytes) {
    if **end != [0] && *end <= key {
        end.clear();
    }
}

fn avoid_all_empty(txn: &mut TxnRequest) {
    txn.compare.iter_mut().for_each(|one| avoid_empty(&one.key, &mut one.range_end));
    for operation in txn.success.iter_mut().chain(&mut txn.failure) {
        match &mut operation.request {
            Some(Operation::RequestRange(one)) => avoid_empty(&one.key, &mut one.range_end),
            Some(Operation::RequestDeleteRange(one)) => avoid_empty(&one.key, &mut one.range_end),
            Some(Operation::RequestTxn(nested)) => avoid_all_empty(nested),
            _ => {}
        }
    }
}
