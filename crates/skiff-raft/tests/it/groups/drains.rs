//! Drains whose targets are faulty, drained or contested.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use skiff::{At, ChangeError, EndSignal, Host, MoveError, StateMachine};
use tokio::time::sleep;

use super::{
    Site, fast,
    moves::{await_empty, await_members, connect, create, serve, serve_all},
};
use crate::common::{Counter, eventually};

/// A counter that stores the log like any other, but panics at the command 13 after `MS`.
#[derive(Clone, Serialize, Deserialize)]
struct Superstitious<const MS: u64>(Counter);

impl<const MS: u64> StateMachine for Superstitious<MS> {
    type Command = i64;
    type Response = i64;

    fn apply(&mut self, by: i64, _: At) -> i64 {
        std::thread::sleep(Duration::from_millis(MS));
        assert_ne!(by, 13, "on purpose");
        self.0.value += by;
        self.0.value
    }
}

async fn serve_faulty<const MS: u64>(site: &Site, at: usize) -> Host {
    let host = site.builder(at).accept_replicas(true).start().await.unwrap();
    host.supervise(|_, it| fast(it).state_machine(Superstitious::<MS>(Counter::default())))
        .unwrap();
    host
}

#[tokio::test]
async fn a_replica_stays_while_its_successor_cannot_apply_the_log() {
    let site = Site::new();
    let servers = join_all((0..2).map(|at| serve(&site, at))).await;
    create(&servers, 2).await;
    let client = connect(&site.addresses[..2]);
    client.group(2).demote("a").await.unwrap();
    for (group, by) in [(1, 1), (1, 13), (2, 1), (2, 13)] {
        client.group(group).command_once(by).await.unwrap();
    }
    let faulty = serve_faulty::<1_000>(&site, 2).await;

    let result = client.drain_host("a", [faulty.address()], |_| ()).await;
    let Err(MoveError::Incomplete(report)) = result else { panic!("{result:?}") };
    assert_eq!((report.moved, report.failed.len()), (0, 2), "{report:?}");
    for error in report.failed.values().map(ToString::to_string) {
        assert!(error.contains("`c`") && error.contains("on purpose"), "{error}");
    }
    await_members(&servers[1], 1, &["a voter", "b voter", "c joining"]).await;
    await_members(&servers[1], 2, &["a learner", "b voter"]).await;
    assert_eq!(servers[0].host.groups(), [1, 2]);
    let replica = faulty.status().groups.remove(0);
    assert!(!replica.ready && replica.last_error.is_some(), "{replica:?}");

    // The faulty target is still joining group 1, and so is the first choice.
    let _working = serve(&site, 3).await;
    let client = connect(&site.addresses[..2]);
    let report = client.drain_host("a", &site.addresses, |_| ()).await.unwrap();
    assert!(report.avoided["c"].contains("on purpose"), "{report:?}");
    await_members(&servers[1], 1, &["b voter", "d voter"]).await;
    await_members(&servers[1], 2, &["b voter", "d learner"]).await;
    await_empty(&servers[0]).await;
}

#[tokio::test]
async fn a_timeout_names_the_target_and_the_entry_that_it_must_apply() {
    let site = Site::new();
    let servers = [serve(&site, 0).await];
    create(&servers, 1).await;
    let client = connect(&site.addresses[..1]);
    for _ in 0..100 {
        client.group(1).command_once(1).await.unwrap();
    }
    let slow = serve_faulty::<1_000>(&site, 1).await;
    let client = client.with_timeout(Duration::from_secs(1));
    eventually("the report", async || {
        let result = client.drain_host("a", [slow.address()], |_| ()).await;
        let Err(MoveError::Incomplete(report)) = &result else { return Err(result) };
        let is_named = |wait: &String| wait.contains("`b` at") && wait.contains("applied the log");
        let is_open = report.failed.get(&1) == Some(&ChangeError::Timeout { begun: true });
        if is_open && report.waiting.get(&1).is_some_and(is_named) { Ok(()) } else { Err(result) }
    })
    .await;
}

#[tokio::test]
async fn one_node_takes_one_place_and_a_learner_has_one_successor() {
    let site = Site::new();
    let servers = join_all([0, 1, 3].map(|at| serve(&site, at))).await;
    create(&servers[..2], 1).await;
    let client = connect(&site.addresses[..2]);
    let group = client.group(1);
    group.demote("b").await.unwrap();
    for _ in 0..100 {
        group.command_once(1).await.unwrap();
    }
    let slow = serve_faulty::<1_000>(&site, 2).await;
    for address in &site.addresses[2..] {
        client.start_replica(1, address).await.unwrap();
    }
    let members = ["a voter", "b learner", "c learner"];
    tokio::select! {
        result = group.replace("b", slow.address()) => panic!("{result:?}"),
        () = await_members(&servers[0], 1, &members) => {}
    }
    for (old, address) in [("a", slow.address()), ("b", &site.addresses[3])] {
        let error = group.replace(old, address).await.unwrap_err();
        assert_eq!(error.code(), "ECHANGEINPROGRESS", "{error}");
    }
    group.replace("b", &site.addresses[1]).await.unwrap();
    await_members(&servers[0], 1, &members).await;
}

/// A counter whose state needs a newer program than [`Counter`].
#[derive(Clone, Serialize, Deserialize)]
struct Newer(i64);

impl StateMachine for Newer {
    type Command = i64;
    type Response = i64;

    const VERSION: u32 = 2;

    fn apply(&mut self, by: i64, _: At) -> i64 {
        self.0 += by;
        self.0
    }
}

#[tokio::test]
async fn a_group_leaves_a_target_whose_state_machine_is_too_old() {
    let site = Site::new();
    let start = async |at: usize| {
        let host = site.builder(at).accept_replicas(true).start().await.unwrap();
        let groups = host.supervise(|_, it| fast(it).state_machine(Newer(0))).unwrap();
        (host, groups)
    };
    let (a, on_a) = start(0).await;
    on_a.create(1, [a.address()]).await.unwrap().ready().await.unwrap();
    let _old = serve(&site, 1).await;
    let (c, _) = start(2).await;

    // With the default timeout, the fault is found only at the first deadline.
    let client = connect(&site.addresses[..1]).with_timeout(Duration::from_secs(3));
    let report = client.drain_host("a", &site.addresses[..3], |_| ()).await.unwrap();
    assert!(report.avoided["b"].contains("version"), "{report:?}");
    assert_eq!(c.groups(), [1]);
}

#[tokio::test]
async fn a_drained_host_takes_replicas_only_as_the_named_target() {
    let site = Site::new();
    let mut servers = serve_all(&site).await;
    create(&servers[..2], 4).await;
    let client = connect(&site.addresses);
    client.drain_host("a", &site.addresses, |_| ()).await.unwrap();
    await_empty(&servers[0]).await;
    servers[0].host.stop().await.unwrap();
    servers[0] = serve(&site, 0).await;
    assert!(servers[0].host.status().drained);

    let client = connect(&site.addresses);
    let report = client.drain_host("b", &site.addresses, |_| ()).await.unwrap();
    assert_eq!((report.moved, report.avoided.contains_key("a")), (4, true));
    assert!(servers[0].host.groups().is_empty());

    client.drain_host("c", &site.addresses[..1], |_| ()).await.unwrap();
    assert_eq!(servers[0].host.groups(), [1, 2, 3, 4]);
    client.start_replica(9, &site.addresses[1]).await.unwrap();
    let marks: Vec<_> = servers.iter().map(|it| it.host.status().drained).collect();
    assert_eq!(marks, [false, false, true, false]);
}

#[tokio::test]
async fn two_drains_at_once_leave_no_empty_replica() {
    const GROUPS: u64 = 12;
    let site = Site::new();
    let servers = serve_all(&site).await;
    create(&servers[..1], GROUPS).await;
    // The opposite orders make the calls choose different targets.
    let drains = [[2, 3], [3, 2]].map(async |order| {
        let targets = order.map(|at| &site.addresses[at]);
        connect(&site.addresses[..1]).drain_host("a", targets, |_| ()).await
    });
    for result in join_all(drains).await {
        result.unwrap();
    }
    let replicas = || [2, 3].map(|at| servers[at].host.groups().len() as u64);
    eventually("the deletions", async || replicas().iter().sum::<u64>() == GROUPS).await;

    // A repeated call deletes what an interrupted one has left, but no group in its creation.
    let client = connect(&site.addresses);
    for group in [1, 99] {
        client.start_replica(group, &site.addresses[1]).await.unwrap();
    }
    client.drain_host("a", &site.addresses, |_| ()).await.unwrap();
    assert_eq!(servers[1].host.groups(), [99]);
}

#[tokio::test]
async fn each_started_node_gets_the_programs_task_and_a_drain_lets_its_job_finish() {
    /// Counts a task from its start until it is dropped.
    struct Counted(Arc<AtomicUsize>);
    impl Drop for Counted {
        fn drop(&mut self) {
            self.0.fetch_sub(1, SeqCst);
        }
    }

    let site = Site::new();
    let servers = join_all((0..2).map(|at| serve(&site, at))).await;
    // This group runs before the task is added, and the other starts later.
    create(&servers[..1], 1).await;
    let [tasks, begun, finished] = [(); 3].map(|()| Arc::new(AtomicUsize::new(0)));
    for server in &servers {
        let counters = [&tasks, &begun, &finished].map(Arc::clone);
        server.groups.on_start(move |_, node: skiff::Node<Counter>| {
            let [tasks, begun, finished] = counters.clone();
            async move {
                tasks.fetch_add(1, SeqCst);
                let _counted = Counted(tasks);
                let job = async |_, end: EndSignal| {
                    begun.fetch_add(1, SeqCst);
                    end.requested().await;
                    sleep(Duration::from_millis(300)).await;
                    finished.fetch_add(1, SeqCst);
                };
                let _removed = node.while_leader_graceful(job).await;
                std::future::pending().await
            }
        });
    }
    create(&servers[..1], 2).await;
    eventually("both jobs", async || begun.load(SeqCst) == 2).await;

    let client = connect(&site.addresses[..2]);
    client.drain_host("a", &site.addresses[..2], |_| ()).await.unwrap();
    assert!(finished.load(SeqCst) >= 2);
    await_empty(&servers[0]).await;
    eventually("the tasks of `b` alone", async || tasks.load(SeqCst) == 2).await;
    servers[1].host.stop().await.unwrap();
    eventually("the end of the tasks", async || tasks.load(SeqCst) == 0).await;
}
