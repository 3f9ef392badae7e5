//! Draining and replacing hosts.

use std::{
    cell::Cell,
    fs,
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    time::Duration,
};

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use skiff::{At, Client, Host, MoveError, StateMachine, Supervisor};

use super::{Site, alone, fast, fast_counter};
use crate::common::{Counter, TIMEOUT, eventually, soon, until};

pub(super) struct Server {
    pub(super) host: Host,
    pub(super) groups: Supervisor<Counter>,
}

pub(super) async fn serve(site: &Site, at: usize) -> Server {
    let host = site.builder(at).accept_replicas(true).start().await.unwrap();
    let hosts = site.addresses.clone();
    let groups =
        host.supervise(move |_, it| fast(it).state_machine(Counter::default()).peers(&hosts));
    Server { groups: groups.unwrap(), host }
}

pub(super) async fn serve_all(site: &Site) -> Vec<Server> {
    join_all((0..4).map(|at| serve(site, at))).await
}

/// Creates the groups from 1 to `count` on these hosts.
pub(super) async fn create(servers: &[Server], count: u64) {
    let mut nodes = Vec::new();
    for server in servers {
        for group in 1..=count {
            let hosts = servers.iter().map(|it| it.host.address());
            nodes.push(server.groups.create(group, hosts).await.unwrap());
        }
    }
    for node in nodes {
        soon("the creation", node.ready()).await.unwrap();
    }
}

pub(super) fn connect(addresses: &[String]) -> Client<Counter> {
    Client::new("skiff", addresses).unwrap().with_timeout(TIMEOUT)
}

pub(super) async fn await_members(server: &Server, group: u64, expected: &[&str]) {
    until(&server.groups.get(group).unwrap(), |status| {
        let members = status.members.iter().map(|it| format!("{} {}", it.name, it.role));
        members.collect::<Vec<_>>() == expected
    })
    .await;
}

pub(super) async fn await_empty(server: &Server) {
    eventually("the deletions", async || server.host.groups().is_empty()).await;
}

static IS_SLOW: AtomicBool = AtomicBool::new(true);

/// A counter that takes this many milliseconds for each command, while `IS_SLOW` is set.
#[derive(Clone, Serialize, Deserialize)]
struct Slow<const MS: u64>(i64);

impl<const MS: u64> StateMachine for Slow<MS> {
    type Command = i64;
    type Response = i64;

    fn apply(&mut self, by: i64, _: At) -> i64 {
        if IS_SLOW.load(SeqCst) {
            std::thread::sleep(Duration::from_millis(MS));
        }
        self.0 += by;
        self.0
    }
}

#[tokio::test]
#[ignore = "a long trial; the slice `soak-groups` runs it"]
async fn no_command_fails_while_a_busy_leader_moves_away_and_back() {
    let site = Site::new();
    let a = site.builder(0).accept_replicas(true).start().await.unwrap();
    let b = site.builder(1).accept_replicas(true).start().await.unwrap();
    // `a` still has commands to apply when its successor is ready.
    let on_a = a
        .supervise(|_, it| {
            it.state_machine(Slow::<100>(0)).max_election_timeout(Duration::from_secs(4))
        })
        .unwrap();
    b.supervise(|_, it| it.state_machine(Slow::<0>(0))).unwrap();
    on_a.create(1, &site.addresses[..1]).await.unwrap().ready().await.unwrap();
    let client = connect(&site.addresses[..1]);
    let is_done = Cell::new(false);
    let sent = Cell::new(0);
    let callers = join_all((0..8).map(async |_| {
        while !is_done.get() {
            client.group(1).command(1).await.unwrap();
            sent.set(sent.get() + 1);
        }
    }));
    tokio::join!(callers, async {
        // The second move finds the removed replica of the first.
        for name in ["a", "b"] {
            let done = client.drain_host(name, &site.addresses[..2], |_| ()).await.unwrap();
            assert_eq!(done.moved, 1);
            IS_SLOW.store(false, SeqCst);
        }
        is_done.set(true);
    });
    assert_eq!(client.group(1).command(0).await, Ok(sent.get()));
}

#[tokio::test]
async fn an_interrupted_drain_resumes_without_orphans_and_keeps_the_roles() {
    let site = Site::new();
    let servers = serve_all(&site).await;
    create(&servers[..2], 6).await;
    let client = connect(&site.addresses);
    client.group(1).demote("a").await.unwrap();
    // Without these replicas, the groups would go to `c`.
    for group in [1, 2] {
        client.start_replica(group, &site.addresses[3]).await.unwrap();
    }
    let mut limit = Duration::from_millis(2);
    loop {
        let drain = client.drain_host("a", &site.addresses, |_| ());
        if let Ok(result) = tokio::time::timeout(limit, drain).await {
            result.unwrap();
            break;
        }
        limit += limit / 4;
    }
    await_members(&servers[1], 1, &["b voter", "d learner"]).await;
    await_members(&servers[1], 2, &["b voter", "d voter"]).await;
    await_empty(&servers[0]).await;
    let [on_c, on_d] = [2, 3].map(|at| servers[at].host.groups());
    assert_eq!(on_c.len() + on_d.len(), 6, "{on_c:?} {on_d:?}");
    for group in 3..=6 {
        let new = if on_c.contains(&group) { "c voter" } else { "d voter" };
        await_members(&servers[1], group, &["b voter", new]).await;
    }
}

/// A resumed drain relies on this to keep its earlier choice of a target.
#[tokio::test]
async fn a_host_reports_a_replica_from_the_request_for_its_start() {
    let site = Site::new();
    let host = site.builder(0).accept_replicas(true).start().await.unwrap();
    // Nothing drives the supervisor's runtime, so the start never proceeds.
    let idle = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let entered = idle.enter();
    let _groups = host.supervise(|_, it| it.state_machine(Counter::default())).unwrap();
    drop(entered);
    let client = connect(&site.addresses[..1]);
    let reported = async || client.host_status(host.address()).await.unwrap().groups;
    let is_listed =
        async || reported().await.iter().any(|it| it.group == 7 && it.standing == "fresh");
    tokio::select! {
        result = client.start_replica(7, host.address()) => panic!("{result:?}"),
        _ = eventually("the report of the replica", is_listed) => {}
    }
    assert!(host.groups().is_empty());

    idle.shutdown_background();
    eventually("the end of the request", async || reported().await.is_empty()).await;
}

#[tokio::test]
async fn another_target_supersedes_one_that_cannot_catch_up() {
    let site = Site::new();
    let servers = join_all((0..2).map(|at| serve(&site, at))).await;
    create(&servers[..1], 1).await;
    let c = site.builder(2).accept_replicas(true).start().await.unwrap();
    // This state machine cannot load the group's snapshot.
    c.supervise(|_, it| it.state_machine(Slow::<0>(0))).unwrap();
    let client = connect(&site.addresses[..1]);
    let old = servers[0].groups.get(1).unwrap();
    tokio::select! {
        result = client.replace_host("a", c.address(), |_| ()) => panic!("{result:?}"),
        _ = until(&old, |it| it.members.iter().any(|it| it.replaces.as_deref() == Some("a"))) => {}
    }
    client.replace_host("a", &site.addresses[1], |_| ()).await.unwrap();
    await_members(&servers[1], 1, &["b voter"]).await;
}

#[tokio::test]
async fn a_wiped_host_is_replaced_under_its_own_name() {
    let site = Site::new();
    let servers = serve_all(&site).await;
    create(&servers[..3], 3).await;
    servers[2].host.stop().await.unwrap();
    fs::remove_dir_all(site.dir.path().join("c")).unwrap();
    let c = serve(&site, 2).await;
    // The survey finds `b` by itself.
    let client = connect(&site.addresses[..1]);
    let mut seen = Vec::new();
    client.replace_host("c", c.host.address(), |it| seen.push(it.moved)).await.unwrap();
    assert_eq!(seen, [0, 1, 2, 3]);
    for group in 1..=3 {
        await_members(&c, group, &["a voter", "b voter", "c voter"]).await;
    }
    let node = c.groups.get(1).unwrap().node_id();
    client.replace_host("c", c.host.address(), |_| ()).await.unwrap();
    assert_eq!(c.groups.get(1).unwrap().node_id(), node);
}

#[tokio::test]
#[ignore = "a long trial; the slice `soak-groups` runs it"]
async fn a_host_and_an_idle_client_follow_groups_that_have_left_all_hosts_they_knew() {
    let site = Site::new();
    let servers = serve_all(&site).await;
    create(&servers[..2], 2).await;
    let client = connect(&site.addresses[..2]);
    client.group(1).command(1).await.unwrap();
    let admin = connect(&site.addresses[1..]);
    for group in [1, 2] {
        admin.group(group).demote("a").await.unwrap();
        until(&servers[1].groups.get(group).unwrap(), |it| it.state == "leader").await;
    }
    servers[0].host.stop().await.unwrap();
    admin.replace_host("a", &site.addresses[2], |_| ()).await.unwrap();
    admin.replace_host("b", &site.addresses[3], |_| ()).await.unwrap();
    await_empty(&servers[1]).await;

    // `a` knows only `b`, which no longer has the groups.
    let a = serve(&site, 0).await;
    await_empty(&a).await;
    a.host.stop().await.unwrap();
    servers[1].host.stop().await.unwrap();
    assert_eq!(client.group(2).command(1).await, Ok(1));
    assert_eq!(client.group(1).command(1).await, Ok(2));
}

#[tokio::test]
#[ignore = "a long trial; the slice `soak-groups` runs it"]
async fn a_group_returns_to_a_host_that_has_missed_its_removal() {
    let site = Site::new();
    let servers = serve_all(&site).await;
    create(&servers[..3], 1).await;
    servers[0].groups.get(1).unwrap().stop().await.unwrap();
    let client = connect(&site.addresses);
    client.replace_host("a", &site.addresses[3], |_| ()).await.unwrap();
    assert_eq!(servers[0].host.status().groups[0].standing, "member");
    client.replace_host("d", &site.addresses[0], |_| ()).await.unwrap();
    await_members(&servers[1], 1, &["a voter", "b voter", "c voter"]).await;
}

#[tokio::test]
async fn a_drain_names_the_groups_that_it_cannot_move_or_see() {
    let site = Site::new();
    let servers = join_all((0..2).map(|at| serve(&site, at))).await;
    create(&servers, 1).await;
    let stopped = servers[0].groups.create(2, &site.addresses[..1]).await.unwrap();
    stopped.ready().await.unwrap();
    stopped.stop().await.unwrap();
    // Group 3 runs outside the supervisor. `b` has other instances of the groups 4 and 5, which know
    // nothing of `a`.
    let _outside = alone(fast_counter(&servers[0].host, 3)).await;
    for server in &servers {
        for group in [4, 5] {
            let node = server.groups.create(group, [server.host.address()]).await.unwrap();
            soon("the creation", node.ready()).await.unwrap();
        }
    }
    servers[0].groups.get(4).unwrap().stop().await.unwrap();
    let client = site.client().with_timeout(Duration::from_secs(1));
    // On a loaded machine, further requests can miss this short timeout.
    eventually("the report", async || {
        let result = client.drain_host("a", &site.addresses[..2], |_| ()).await;
        let Err(MoveError::Incomplete(report)) = &result else {
            return Err(result.unwrap_err());
        };
        let failed = report.failed.iter().map(|(group, error)| (*group, error.code()));
        let codes = ["ENOTARGET", "ENOTLEADER", "EUNSUPERVISED", "EGROUP", "EOTHERINSTANCE"];
        let is_expected =
            failed.eq((1..).zip(codes)) && report.unreachable.keys().eq([&site.addresses[2]]);
        if is_expected { Ok(()) } else { result.map(drop) }
    })
    .await;
    await_members(&servers[0], 1, &["a voter", "b voter"]).await;

    // Neither a group without a leader nor a target with groups hides a mistyped name.
    let client = connect(&site.addresses[..2]);
    let drained = client.drain_host("typo", &site.addresses[..2], |_| ());
    let replaced = client.replace_host("typo", &site.addresses[1], |_| ());
    for result in <[_; 2]>::from(tokio::join!(drained, replaced)) {
        assert!(matches!(result, Err(MoveError::UnknownHost { .. })), "{result:?}");
    }
}

#[tokio::test]
#[ignore = "a long trial; the slice `soak-groups` runs it"]
async fn a_drain_of_a_dead_host_moves_its_known_groups_but_is_incomplete() {
    let site = Site::new();
    let servers = serve_all(&site).await;
    create(&servers[..3], 1).await;
    servers[0].host.stop().await.unwrap();
    let result = connect(&site.addresses[1..]).drain_host("a", &site.addresses[3..], |_| ()).await;
    let Err(MoveError::Incomplete(report)) = result else { panic!("{result:?}") };
    assert_eq!(report.moved, 1);
    assert!(report.unreachable.keys().eq(&site.addresses[..1]));
}

#[tokio::test]
#[ignore = "a long trial; the slice `soak-groups` runs it"]
async fn a_replica_without_a_leader_dials_only_hosts_that_run_its_group() {
    let site = Site::new();
    let servers = serve_all(&site).await;
    create(&servers[..2], 1).await;
    servers[1].host.stop().await.unwrap();
    servers[2].groups.start(1).await.unwrap();
    let node = servers[0].groups.get(1).unwrap();
    let dials = async |at: usize| {
        node.status().await.peers.iter().any(|it| it.address == site.addresses[at])
    };
    eventually("the search", async || dials(2).await).await;
    assert!(!dials(3).await);
}
