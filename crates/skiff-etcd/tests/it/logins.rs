//! Passwords, and bursts of logins.

use futures_util::{StreamExt, stream::FuturesUnordered};
use prost::Message;
use skiff_etcd::proto::{AuthenticateResponse, NameRequest};
use tokio::task::JoinSet;
use tonic::{Code, Status};

use crate::{
    auth::PASSWORD,
    client::{Client, assert_error},
    cluster::Member,
};

/// More logins than can wait for their check.
const BURST: usize = 1500;

/// The start of each request with a password. Go's strings can hold any bytes.
#[derive(Message)]
struct Credentials {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(bytes = "vec", tag = "2")]
    password: Vec<u8>,
}

fn credentials(name: &str, password: impl AsRef<[u8]>) -> Credentials {
    Credentials { name: name.into(), password: password.as_ref().into() }
}

async fn log_in(client: &Client, name: &str, password: impl AsRef<[u8]>) -> Result<(), Status> {
    let request = credentials(name, password);
    client.call::<AuthenticateResponse>("Auth/Authenticate", request).await.map(drop)
}

#[track_caller]
fn failed(result: Result<(), Status>) {
    assert_error(result, Code::InvalidArgument, "authentication failed");
}

/// etcd's Go client gives a watch up if the login for it fails with another code, or with one of
/// etcd's own texts.
#[track_caller]
fn postponed(result: Result<(), Status>) {
    assert_error(result, Code::Unavailable, "skiff: too many requests");
}

#[tokio::test]
async fn each_login_of_a_burst_succeeds_or_may_be_repeated() {
    let (root, _) = Member::alone().await.client.secure().await;
    root.add_user("new").await;
    let mut logins: FuturesUnordered<_> =
        (0..BURST).map(|_| log_in(&root, "new", PASSWORD)).collect();
    let mut successes = 0;
    while let Some(result) = logins.next().await {
        match result {
            Ok(()) => successes += 1,
            refused => postponed(refused),
        }
    }
    assert!(successes >= 1024, "{successes}");
}

#[tokio::test]
async fn a_remembered_password_does_not_wait_for_other_logins() {
    let (root, _) = Member::alone().await.client.secure().await;
    let mut slow = JoinSet::new();
    // With many processors, the queue shrinks while these arrive.
    for _ in 0..2 * BURST {
        let client = root.clone();
        slow.spawn(async move { log_in(&client, "unknown", "wrong").await });
    }
    // A refusal shows that the queue is full.
    loop {
        let result = slow.join_next().await.expect("a refusal").unwrap();
        if result.as_ref().is_err_and(|status| status.code() != Code::InvalidArgument) {
            postponed(result);
            break;
        }
    }
    for _ in 0..3 {
        log_in(&root, "app", PASSWORD).await.unwrap();
    }
    while slow.try_join_next().is_some() {}
    assert!(!slow.is_empty(), "the logins have waited for the whole queue");
}

#[tokio::test]
async fn a_remembered_password_admits_no_other_and_ends_with_its_hash() {
    let (root, _) = Member::alone().await.client.secure().await;
    log_in(&root, "app", PASSWORD).await.unwrap();
    failed(log_in(&root, "unknown", PASSWORD).await);
    root.manage("UserChangePassword", credentials("app", "second")).await;
    failed(log_in(&root, "app", PASSWORD).await);

    log_in(&root, "app", "second").await.unwrap();
    failed(log_in(&root, "app", "sec").await);
    failed(log_in(&root, "app", PASSWORD).await);
    log_in(&root, "app", "second").await.unwrap();

    root.manage("UserDelete", NameRequest { name: "app".into() }).await;
    failed(log_in(&root, "app", "second").await);
    root.add_user("app").await;
    failed(log_in(&root, "app", "second").await);
}

#[tokio::test]
async fn a_password_may_be_any_bytes() {
    let (root, _) = Member::alone().await.client.secure().await;
    root.manage("UserAdd", credentials("latin", b"ren\xe9")).await;
    log_in(&root, "latin", b"ren\xe9").await.unwrap();
    failed(log_in(&root, "latin", b"ren\xe8").await);
    failed(log_in(&root, "latin", "rené").await);
    root.manage("UserChangePassword", credentials("latin", b"\xff\xfe")).await;
    log_in(&root, "latin", b"\xff\xfe").await.unwrap();
}
