//! A host that supervises its groups.

use std::{
    fs,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
};

use serde::{Deserialize, Serialize};
use skiff::{At, HostError, StartError, StateMachine};

use super::{Site, alone, counter, fast};
use crate::common::{Counter, TIMEOUT, eventually, soon};

#[tokio::test]
async fn stored_groups_start_beside_a_faulty_one_and_only_create_bootstraps() {
    let site = Site::new();
    let host = site.builder(0).start().await.unwrap();
    for group in 1..=3 {
        let node = alone(fast(counter(&host, group))).await;
        node.command(5).await.unwrap();
        node.stop().await.unwrap();
    }
    let _interrupted = counter(&host, 4).forbid_bootstrap().start().await.unwrap();
    host.stop().await.unwrap();

    let host = site.builder(0).start().await.unwrap();
    let is_faulty = Arc::new(AtomicBool::new(true));
    let fault = Arc::clone(&is_faulty);
    let groups = host.supervise(move |group, builder| {
        assert!(group != 1 || !fault.load(SeqCst), "on purpose");
        fast(builder).state_machine(Counter::default()).command_timeout(TIMEOUT).bootstrap()
    });
    let groups = groups.unwrap();
    let again = host.supervise(|_, builder| builder);
    assert!(matches!(again, Err(StartError::Host(HostError::Supervised))));
    let running = async |group| eventually("a start", async || groups.get(group)).await;
    assert_eq!(running(2).await.command(1).await, Ok(6));
    let failed = groups.start(1).await;
    assert!(matches!(failed, Err(StartError::Host(HostError::Panicked { group: 1 }))));

    running(3).await.stop().await.unwrap();
    is_faulty.store(false, SeqCst);
    assert_eq!(running(1).await.command(1).await, Ok(6));
    assert_eq!(running(4).await.instance(), None);
    let created = groups.create(4, [host.address()]).await.unwrap();
    soon("the creation", created.ready()).await.unwrap();
    assert!(groups.get(3).is_none());
    assert_eq!(groups.start(3).await.unwrap().command(1).await, Ok(6));

    host.stop().await.unwrap();
    assert!(matches!(groups.start(2).await, Err(StartError::Host(HostError::Stopped))));
}

#[tokio::test]
async fn a_group_of_one_is_created_although_its_replicas_may_rejoin() {
    let site = Site::new();
    let host = site.builder(0).start().await.unwrap();
    let groups = host.supervise(|_, it| fast(it).state_machine(Counter::default()).rejoin());
    let node = groups.unwrap().create(1, [host.address()]).await.unwrap();
    soon("the creation", node.ready()).await.unwrap();
}

static PANICS: AtomicUsize = AtomicUsize::new(0);

/// Panics at the first three commands that any group applies.
#[derive(Clone, Serialize, Deserialize)]
struct Flaky(u64);

impl StateMachine for Flaky {
    type Command = ();
    type Response = u64;

    fn apply(&mut self, (): (), _: At) -> u64 {
        assert!(PANICS.fetch_add(1, SeqCst) >= 3, "on purpose");
        self.0 += 1;
        self.0
    }
}

#[tokio::test]
async fn a_failed_group_restarts_unless_it_is_deleted_or_was_stopped() {
    let site = Site::new();
    let host = site.builder(0).start().await.unwrap();
    let groups = host.supervise(|_, it| fast(it).state_machine(Flaky(0)).command_timeout(TIMEOUT));
    let groups = groups.unwrap();
    let mut nodes = Vec::new();
    for group in 1..=3 {
        let node = groups.create(group, [host.address()]).await.unwrap();
        soon("the creation", node.ready()).await.unwrap();
        nodes.push(node);
    }
    nodes[2].stop().await.unwrap();
    for node in &nodes[..2] {
        node.command(()).await.unwrap_err();
    }
    eventually("the deletion", async || {
        if let Some(restarted) = groups.get(1) {
            _ = restarted.stop().await;
        }
        host.force_delete(1).await
    })
    .await;
    let applied = eventually("a restart", async || groups.get(2)?.command(()).await.ok()).await;
    assert!(applied > 1, "the failed command is applied too");
    let has_recovered = || host.status().groups.iter().all(|it| it.last_error.is_none());
    eventually("the end of the error", async || has_recovered()).await;
    assert_eq!(host.groups(), [2, 3]);
    assert!(groups.get(3).is_none());
}

#[derive(Clone, Serialize, Deserialize)]
struct Digest<const VALUE: u64>;

impl<const VALUE: u64> StateMachine for Digest<VALUE> {
    type Command = ();
    type Response = ();

    fn apply(&mut self, (): (), _: At) {}

    fn digest(&self) -> Option<u64> {
        Some(VALUE)
    }
}

#[tokio::test]
async fn a_diverged_replica_is_neither_restarted_nor_deleted() {
    let site = Site::new();
    let mut majority = Vec::new();
    for at in 0..2 {
        let builder = site.builder(at).start().await.unwrap().group(1).state_machine(Digest::<0>);
        majority.push(fast(builder).peers(&site.addresses[..3]).start().await.unwrap());
    }
    let host = site.builder(2).start().await.unwrap();
    // With `rejoin`, a restart would succeed, and diverge again.
    let groups = host.supervise(|_, it| fast(it).state_machine(Digest::<1>).rejoin()).unwrap();
    let node = groups.create(1, &site.addresses[..3]).await.unwrap();
    soon("the creation", node.ready()).await.unwrap();
    _ = site.client().group(1).compare().await;
    soon("the divergence", node.stopped()).await.unwrap_err();
    // Longer than the delay of a first restart.
    tokio::time::sleep(std::time::Duration::from_millis(1500)).await;
    assert!(groups.get(1).is_none());
    assert_eq!(host.status().groups[0].standing, "differs");
}

#[tokio::test]
async fn a_remote_start_needs_consent_and_a_removal_deletes_the_files() {
    let site = Site::new();
    let client = site.client();
    let code = async |group, at: usize| {
        client.start_replica(group, &site.addresses[at]).await.unwrap_err().code().to_owned()
    };
    let a = site.builder(0).start().await.unwrap();
    let on_a = a.supervise(|_, builder| fast(builder)).unwrap();
    assert_eq!(code(7, 0).await, "ENOTACCEPTING");
    let b = site.builder(1).accept_replicas(true).max_groups(1).start().await.unwrap();
    assert_eq!(code(7, 1).await, "ENOTACCEPTING");
    b.supervise(|_, builder| fast(builder)).unwrap();
    assert_eq!(code(0, 1).await, "ESTART");
    for _ in 0..2 {
        client.start_replica(7, b.address()).await.unwrap();
    }
    assert_eq!(code(8, 1).await, "ESTART");

    on_a.create(7, [a.address()]).await.unwrap().ready().await.unwrap();
    let file = a.group_dir(7).unwrap().join("machine-data");
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(&file, "state").unwrap();
    client.group(7).replace("a", b.address()).await.unwrap();
    eventually("the deletion", async || a.groups().is_empty() && !file.exists()).await;
    assert_eq!(b.groups(), [7]);
}
