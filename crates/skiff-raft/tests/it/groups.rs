//! Many groups on hosts in one process.

mod clients;
mod corruption;
mod drains;
mod health;
mod moves;
#[cfg(unix)]
mod sharded;
mod supervision;
mod timers;

use std::{fs, sync::RwLock, time::Duration};

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use skiff::{
    At, Builder, Client, CommandError, Consistency, Event, Host, HostBuilder, HostError,
    MemberChange, Node, NodeStanding, OptionsError, Refusal, Snapshots, StartError, StateMachine,
    disk::journal::Inspection,
    recover::{RecoverError, Recovery},
    transport::MemoryNetwork,
};
use skiff_test_support::{Wait, free_address};
use tempfile::TempDir;

use crate::common::{Counter, TIMEOUT, eventually, soon, until};

struct Site {
    dir: TempDir,
    addresses: [String; 4],
    /// Configures the replicas of [`Self::start`].
    replica: fn(&Host, u64) -> Builder<Counter>,
}

impl Site {
    fn new() -> Self {
        Self {
            dir: TempDir::new().unwrap(),
            addresses: [(); 4].map(|()| free_address()),
            replica: fast_counter,
        }
    }

    fn builder(&self, at: usize) -> HostBuilder {
        let name = ["a", "b", "c", "d"][at];
        Host::builder().id(name).listen(&self.addresses[at]).data_dir(self.dir.path().join(name))
    }

    async fn start(&self, builder: HostBuilder, groups: u64) -> (Host, Vec<Node<Counter>>) {
        let host = builder.start().await.unwrap();
        let nodes = (1..=groups)
            .map(|group| (self.replica)(&host, group).peers(&self.addresses[..3]).start());
        let nodes = join_all(nodes).await.into_iter().map(Result::unwrap).collect();
        (host, nodes)
    }

    /// Three hosts whose groups each hold their own number.
    async fn three(&self, groups: u64) -> Vec<(Host, Vec<Node<Counter>>)> {
        let hosts = join_all((0..3).map(|at| self.start(self.builder(at), groups))).await;
        let client = self.client().exactly_once(TIMEOUT);
        for group in 1..=groups {
            assert_eq!(
                client.group(group).command(group.cast_signed()).await,
                Ok(group.cast_signed())
            );
        }
        join_all(hosts.iter().map(|(host, _)| settled(host))).await;
        hosts
    }

    fn client(&self) -> Client<Counter> {
        Client::new("skiff", &self.addresses[..3]).unwrap().with_timeout(TIMEOUT)
    }
}

fn counter(host: &Host, group: u64) -> Builder<Counter> {
    host.group(group).state_machine(Counter::default()).command_timeout(TIMEOUT)
}

/// With short election timeouts, since rejoining takes twenty.
fn fast_counter(host: &Host, group: u64) -> Builder<Counter> {
    fast(counter(host, group))
}

fn fast<M: Snapshots>(builder: Builder<M>) -> Builder<M> {
    let [heartbeat, min, max] = [100, 400, 600].map(Duration::from_millis);
    builder.heartbeat_interval(heartbeat).min_election_timeout(min).max_election_timeout(max)
}

/// With a standalone node's timeouts, which are shorter still. A busy machine can exceed them, so
/// the test must tolerate an election at any time.
fn fastest_counter(host: &Host, group: u64) -> Builder<Counter> {
    let [heartbeat, min, max] = [50, 150, 300].map(Duration::from_millis);
    let builder = counter(host, group).heartbeat_interval(heartbeat);
    builder.min_election_timeout(min).max_election_timeout(max)
}

/// A node with the first host's name. It has its own network, because several tests use that name.
fn standalone_a() -> Builder {
    Node::builder().id("a").transport(MemoryNetwork::new().transport())
}

async fn alone<M: Snapshots>(builder: Builder<M>) -> Node<M> {
    let node = builder.bootstrap().command_timeout(TIMEOUT).start().await.unwrap();
    soon("a leader", node.ready()).await.unwrap();
    node
}

async fn settled(host: &Host) {
    let is_settled = async || host.status().count(|it| !it.ready || !it.asleep) == 0;
    Wait::within(3 * TIMEOUT).eventually_async("all groups to sleep", is_settled).await;
}

async fn assert_values(nodes: &[Node<Counter>]) {
    for (group, node) in (1..).zip(nodes) {
        let read = async || node.read(Consistency::Linearizable, |it| it.value).await;
        assert_eq!(eventually("a read", read).await, group);
    }
}

#[tokio::test]
async fn leaders_return_to_a_restarted_host_without_requests() {
    let site = Site::new();
    let mut hosts = site.three(12).await;
    let best = |at: usize| hosts.iter().map(|it| it.1[at].options().priority).max();
    let preferred =
        (0..12).filter(|at| best(*at) == Some(hosts[2].1[*at].options().priority)).count();
    let priority = |at: usize, group| hosts[at].0.group(group).build().unwrap().options().priority;
    let share = (1..=3000).filter(|it| priority(2, *it) > priority(0, *it).max(priority(1, *it)));
    assert!(preferred > 0 && (900..1100).contains(&share.count()));
    let leading = |host: &Host| host.status().count(|it| it.leading);
    hosts[2].0.stop().await.unwrap();
    eventually("new leaders", async || leading(&hosts[0].0) + leading(&hosts[1].0) == 12).await;
    settled(&hosts[0].0).await;
    hosts[2] = site.start(site.builder(2), 12).await;
    Wait::within(6 * TIMEOUT)
        .eventually_async("balanced leaders", async || leading(&hosts[2].0) == preferred)
        .await;
    assert_values(&hosts[2].1).await;
    assert_eq!(site.client().host_status(&site.addresses[2]).await.unwrap().groups.len(), 12);
}

#[tokio::test]
async fn a_feed_hold_moves_with_its_group() {
    let site = Site::new();
    let old_host = site.builder(0).start().await.unwrap();
    let old = alone(counter(&old_host, 1).log_keep(0, 0)).await;
    old.command(1).await.unwrap();
    let cursor = old.cursor();
    old.hold_feed("outbox", cursor).await.unwrap();
    old.command(2).await.unwrap();
    old.snapshot().await.unwrap();
    until(&old, |status| status.first > cursor.index().0).await;

    let new_host = site.builder(1).start().await.unwrap();
    let new = counter(&new_host, 1).forbid_bootstrap().start().await.unwrap();
    soon("the move", old.replace("a", new_host.address())).await.unwrap();
    old_host.stop().await.unwrap();
    let mut feed = new.feed_from(cursor).await.unwrap();
    let item = soon("an item", feed.next()).await.unwrap();
    assert!(matches!(item, Some(skiff::FeedItem::Command { command: 2, .. })), "{item:?}");
}

#[tokio::test]
async fn a_group_moves_and_stays_deleted() {
    let site = Site::new();
    let hosts = site.three(2).await;
    let fourth = site.builder(3).start().await.unwrap();
    let (old, nodes) = &hosts[0];
    let new = counter(&fourth, 1).forbid_bootstrap().start().await.unwrap();
    let change = MemberChange::Replace { name: "a".into(), address: fourth.address().into() };
    site.client().group(1).change(change).await.unwrap();
    until(&nodes[0], |it| it.standing() == NodeStanding::Removed).await;
    assert!(matches!(old.delete(1).await, Err(HostError::Running { group: 1 })));
    join_all(nodes.iter().map(Node::stop)).await.into_iter().for_each(Result::unwrap);
    old.delete(1).await.unwrap();
    assert!(!old.group_dir(1).unwrap().exists());
    assert!(matches!(old.delete(1).await, Err(HostError::UnknownGroup { group: 1 })));
    assert!(matches!(old.delete(2).await, Err(HostError::Member { group: 2 })));
    old.stop().await.unwrap();
    let old = site.builder(0).start().await.unwrap();
    assert_eq!(old.groups(), [2]);
    old.force_delete(2).await.unwrap();
    let again = counter(&old, 2).forbid_bootstrap().start().await.unwrap();
    assert_ne!(again.node_id(), nodes[1].node_id());
    assert_values(&[new]).await;
}

#[tokio::test]
async fn a_host_without_its_journal_starts_only_to_rejoin() {
    let site = Site { replica: fastest_counter, ..Site::new() };
    let hosts = site.three(2).await;
    hosts[0].0.stop().await.unwrap();
    fs::remove_dir_all(site.dir.path().join("a/journal")).unwrap();
    assert!(matches!(site.builder(0).start().await, Err(StartError::Host(HostError::Journal(_)))));
    let (host, nodes) = site.start(site.builder(0).rejoin(), 2).await;
    settled(&host).await;
    assert_values(&nodes).await;
    assert_ne!(nodes[0].node_id(), hosts[0].1[0].node_id());
    assert_eq!(fs::read_dir(site.dir.path().join("a/aside")).unwrap().count(), 2);
}

#[tokio::test]
async fn a_replica_rejoins_although_its_snapshot_names_no_other_member() {
    let site = Site::new();
    let hosts = join_all((0..3).map(async |at| site.builder(at).start().await.unwrap())).await;
    let mut nodes = vec![alone(fast_counter(&hosts[0], 1)).await];
    for host in &hosts[1..] {
        nodes.push(fast_counter(host, 1).forbid_bootstrap().start().await.unwrap());
        nodes[0].add_voter(host.address()).await.unwrap();
    }
    site.client().exactly_once(TIMEOUT).group(1).command(1_i64).await.unwrap();
    hosts[0].stop().await.unwrap();
    settled(&hosts[1]).await;
    fs::remove_dir_all(site.dir.path().join("a/journal")).unwrap();
    let host = site.builder(0).rejoin().start().await.unwrap();
    let node = fast_counter(&host, 1).forbid_bootstrap().start().await.unwrap();
    settled(&host).await;
    assert_values(&[node]).await;
}

#[tokio::test]
async fn a_last_replica_is_saved_from_a_journal_that_lost_its_end() {
    let site = Site::new();
    let host = site.builder(0).start().await.unwrap();
    let dir = site.dir.path().join("a");
    let node = alone(counter(&host, 1)).await;
    let filler = alone(host.group(2)).await;
    node.command(1).await.unwrap();
    for _ in 0..24 {
        filler.command(vec![1_u8; 900_000]).await.unwrap();
    }
    host.stop().await.unwrap();
    let last = dir.join("journal/log-00000000000000000002");
    let copy = |length: Option<u64>| site.dir.path().join(format!("copy-{length:?}"));
    for length in [Some(2_000_001), Some(4096), Some(7), Some(0), None] {
        let truncate = |length| fs::File::options().write(true).open(&last)?.set_len(length);
        length.map_or_else(|| fs::remove_file(&last), truncate).unwrap();
        assert!(site.builder(0).start().await.unwrap_err().is_damage());
        let found = Inspection::of(&dir).unwrap().unwrap();
        assert!(found.groups().iter().all(|it| it.standing == skiff::storage::Standing::Lost));
        assert_eq!(found.extract(1, &copy(length)).unwrap(), None);
    }
    Recovery::new(copy(None)).plan().unwrap().execute().unwrap();
    let host = site.builder(0).rejoin().start().await.unwrap();
    host.force_delete(1).await.unwrap();
    assert!(host.import(1, copy(Some(0))).await.unwrap_err().to_string().contains("skiff recover"));
    host.import(1, copy(None)).await.unwrap();
    assert_values(&[counter(&host, 1).forbid_bootstrap().start().await.unwrap()]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_is_recovered_only_without_a_leader_and_gets_higher_tokens() {
    let site = Site::new();
    let mut hosts = site.three(2).await;
    hosts.remove(0).0.stop().await.unwrap();
    let copy = site.dir.path().join("copy");
    Inspection::of(&site.dir.path().join("a")).unwrap().unwrap().extract(2, &copy).unwrap();
    let plan = Recovery::new(&copy).plan().unwrap();
    let others: Vec<_> = hosts.iter().map(|(_, nodes)| nodes[1].clone()).collect();
    let old_token = crate::common::leader(&others).await.term();
    let refused = plan.execute();
    assert!(matches!(refused, Err(RecoverError::LeaderAlive { .. })), "{refused:?}");

    // The leader of group 1 does not matter.
    for node in others {
        node.stop().await.unwrap();
    }
    plan.execute().unwrap();
    let host = site.builder(0).start().await.unwrap();
    host.force_delete(2).await.unwrap();
    host.import(2, copy).await.unwrap();
    let node = counter(&host, 2).forbid_bootstrap().start().await.unwrap();
    assert!(until(&node, |status| status.leader.is_some()).await.term > old_token + 1_000_000);
}

#[tokio::test]
async fn a_host_finishes_an_interrupted_import_once() {
    let site = Site::new();
    site.builder(0).start().await.unwrap().stop().await.unwrap();
    let source = standalone_a().data_dir(site.dir.path().join("a/import/1"));
    let source = alone(source.state_machine(Counter::default())).await;
    source.command(1).await.unwrap();
    source.stop().await.unwrap();
    fs::create_dir_all(site.dir.path().join("a/import/2/unusable")).unwrap();
    for expected in [2, 3] {
        let host = site.builder(0).start().await.unwrap();
        assert_eq!(alone(counter(&host, 1)).await.command(1).await, Ok(expected));
        assert!(host.group(2).start().await.unwrap_err().to_string().contains("unfinished"));
        host.stop().await.unwrap();
    }
}

#[tokio::test]
async fn a_finished_import_is_removed_and_not_repeated() {
    let site = Site::new();
    site.builder(0).start().await.unwrap().stop().await.unwrap();
    let imports = site.dir.path().join("a/import");
    let source = standalone_a().data_dir(imports.join("1.done"));
    alone(source.state_machine(Counter::default())).await.stop().await.unwrap();
    // The removal of a directory fails on a file.
    fs::write(imports.join("2.done"), "").unwrap();
    let host = site.builder(0).start().await.unwrap();
    let left: Vec<_> = imports.read_dir().unwrap().map(|it| it.unwrap().file_name()).collect();
    assert_eq!((host.groups(), left), (vec![], vec!["2.done".into()]));
    assert!(host.group(2).start().await.unwrap_err().to_string().contains("unfinished"));
}

#[tokio::test]
async fn a_running_host_imports_a_node_but_replaces_no_member() {
    let site = Site::new();
    let host = site.builder(0).start().await.unwrap();
    let dir = site.dir.path();
    // The source contains the host's own directory, which must not be copied.
    let source = alone(standalone_a().data_dir(dir).state_machine(Counter::default())).await;
    source.command(1).await.unwrap();
    assert!(matches!(host.import(1, dir).await, Err(HostError::Store(_))));
    source.stop().await.unwrap();
    assert!(matches!(host.import(0, dir).await, Err(HostError::CannotStore { group: 0 })));
    let other = site.builder(1).start().await.unwrap();
    assert!(other.import(1, dir).await.unwrap_err().to_string().contains("--id"));
    host.import(1, dir).await.unwrap();
    assert!(matches!(host.import(1, dir).await, Err(HostError::Member { group: 1 })));
    // The group runs only as long as its handle exists.
    let imported = [counter(&host, 1).forbid_bootstrap().start().await.unwrap()];
    assert_values(&imported).await;
    assert!(matches!(host.import(1, dir).await, Err(HostError::Running { group: 1 })));
}

#[tokio::test]
async fn a_failed_backup_reports_the_error_of_the_host_with_the_group() {
    let site = Site::new();
    let hosts = join_all((0..3).map(async |at| site.builder(at).start().await.unwrap())).await;
    let _node = counter(&hosts[1], 1).forbid_bootstrap().start().await.unwrap();
    for (group, is_unknown) in [(1, false), (2, true)] {
        let client = site.client().with_timeout(Duration::from_secs(3)).group(group);
        let error =
            client.backup(&site.dir.path().join("backup"), false, |_, _| ()).await.unwrap_err();
        assert_eq!(error.to_string().contains("does not run"), is_unknown, "{error}");
    }
}

#[tokio::test]
async fn a_group_without_its_directory_acknowledges_no_write() {
    let site = Site::new();
    let host = site.builder(0).start().await.unwrap();
    let node = counter(&host, 1).command_timeout(Duration::from_secs(1)).bootstrap();
    let node = node.start().await.unwrap();
    let other = alone(counter(&host, 2)).await;
    eventually("a write", async || node.command(1).await).await;
    fs::remove_dir_all(host.group_dir(1).unwrap()).unwrap();
    eventually("a refusal", async || node.command(1).await.is_err()).await;
    assert_eq!(other.command(1).await, Ok(1));
}

#[tokio::test]
async fn mistakes_get_typed_errors_and_create_nothing() {
    use StartError::{Host as Refused, Options};
    let site = Site::new();
    let host = site.builder(0).max_groups(1).start().await.unwrap();
    let node = alone(counter(&host, 1)).await;
    let error = async |builder: Builder| builder.start().await.unwrap_err();
    assert!(matches!(error(host.group(1)).await, Refused(HostError::Running { group: 1 })));
    assert!(matches!(error(host.group(2)).await, Refused(HostError::TooManyGroups { limit: 1 })));
    assert!(matches!(error(host.group(0)).await, Options(OptionsError::Zero(_))));
    assert!(matches!(
        error(host.group(2).listen("127.0.0.1:0")).await,
        Options(OptionsError::HostOption("listen"))
    ));
    assert!(matches!(error(host.group(2).id("x")).await, Options(OptionsError::HostOption("id"))));
    assert!(matches!(Host::builder().start().await, Err(Options(OptionsError::HostWithoutListen))));
    let client = Client::<Counter>::new("skiff", [host.address()]).unwrap().with_timeout(TIMEOUT);
    for client in [client.group(9), client.group(0), client] {
        assert_eq!(client.command(1).await.unwrap_err().code(), "EGROUP");
    }
    assert_eq!((host.groups(), node.command(1).await), (vec![1], Ok(1)));
    host.stop().await.unwrap();
    assert!(matches!(error(host.group(2)).await, Refused(HostError::Stopped)));
    let as_node = error(Node::builder().data_dir(site.dir.path().join("a"))).await;
    assert!(as_node.to_string().contains("host of groups"), "{as_node}");
    Node::builder().data_dir(site.dir.path().join("b")).init().await.unwrap();
    assert!(site.builder(1).start().await.unwrap_err().to_string().contains("standalone"));
    assert!(!site.dir.path().join("b/journal").exists());
}

#[tokio::test]
async fn a_host_and_a_standalone_node_refuse_each_other() {
    let site = Site::new();
    let host = site.builder(0).start().await.unwrap();
    let peers = &site.addresses[..2];
    let idle = Node::builder().listen(&peers[1]).in_memory().peers(peers).build().unwrap();
    let mut events = idle.events();
    let standalone = idle.start().await.unwrap();
    while !matches!(
        soon("a refusal", events.next()).await,
        Some(Event::PeerRefused { reason: Refusal::Host, .. })
    ) {}
    let group = host.group(1).peers(peers).start().await.unwrap();
    eventually("an error", async || {
        group.status().await.connection_errors.iter().any(|it| it.no_group)
    })
    .await;
    let client = Client::<Counter>::new("skiff", [&peers[1]]).unwrap().with_timeout(TIMEOUT);
    assert_eq!(client.group(1).command(1).await.unwrap_err().code(), "EGROUP");
    assert_eq!((group.instance(), standalone.instance()), (None, None));
}

static GATE: RwLock<()> = RwLock::new(());

/// Blocks, panics or does nothing, as its command says.
#[derive(Clone, Serialize, Deserialize)]
struct Unruly;

impl StateMachine for Unruly {
    type Command = String;
    type Response = ();

    const CLIENT_COMMANDS: bool = false;

    fn apply(&mut self, command: String, _: At) {
        assert_ne!(command, "panic");
        drop((command == "block").then(|| GATE.read()));
    }
}

#[tokio::test]
#[expect(clippy::await_holding_lock, reason = "it blocks the state machines")]
async fn blocked_and_panicking_groups_leave_the_others_running() {
    let host = Host::builder().listen("127.0.0.1:0").in_memory().start().await.unwrap();
    let nodes =
        join_all((1..=22).map(|group| alone(host.group(group).state_machine(Unruly)))).await;
    let _gate = GATE.write().unwrap();
    let blocked: Vec<_> = nodes[2..].iter().map(|node| node.submit("block").unwrap()).collect();
    nodes[1].command("panic").await.unwrap_err();
    nodes[0].command("").await.unwrap();
    drop(_gate);
    join_all(blocked).await.into_iter().for_each(Result::unwrap);
    assert!(nodes[1].stopped().await.is_err());
}

#[tokio::test]
async fn the_budgets_of_a_host_limit_its_largest_group() {
    let site = Site::new();
    let host =
        site.builder(0).max_queue_bytes(100_000).max_log_bytes(500_000).start().await.unwrap();
    let large = alone(host.group(1).state_machine(Unruly)).await;
    let small = alone(counter(&host, 2)).await;
    settled(&host).await;
    let results = join_all((0..200).map(|_| large.command("x".repeat(60_000)))).await;
    assert!(results.iter().any(|it| matches!(it, Err(CommandError::Busy { .. }))));
    assert_eq!(small.command(1).await, Ok(1));
    for _ in 0..20 {
        eventually("a write", async || large.command("x".repeat(60_000)).await).await;
    }
    until(&large, |it| it.first > 2).await;
    assert_eq!(small.status().await.snapshot, 1);
}

#[tokio::test]
async fn a_leader_task_keeps_its_group_awake() {
    let host = Host::builder().listen("127.0.0.1:0").in_memory().start().await.unwrap();
    let node = alone(counter(&host, 1)).await;
    settled(&host).await;
    let task = node.while_leader(|_| async {
        tokio::time::sleep(Duration::from_millis(500)).await;
        node.status().await.asleep
    });
    assert!(!task.await.unwrap());
    settled(&host).await;
}

#[tokio::test]
async fn a_sleeping_group_stops_ticking() {
    let site = Site::new();
    let host = site.builder(0).start().await.unwrap();
    let node = alone(counter(&host, 1)).await;
    let client = site.client().group(1);
    client.command(1).await.unwrap();
    let published_at = async || node.watch().wait_for(|it| it.asleep).await.unwrap().uptime_ms;
    eventually("the last tick", async || {
        let before = published_at().await;
        tokio::time::sleep(Duration::from_millis(1500)).await;
        published_at().await == before
    })
    .await;
}

#[tokio::test]
async fn series_grow_with_the_groups_only_on_request() {
    for per_group in [false, true] {
        let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
        let handle = recorder.handle();
        let _recorder = metrics::set_default_local_recorder(&recorder);
        let host = Host::builder()
            .id("a")
            .listen("127.0.0.1:0")
            .in_memory()
            .group_metrics(per_group)
            .start()
            .await
            .unwrap();
        let before = handle.render().lines().count();
        let nodes = join_all((1..=3).map(|group| alone(counter(&host, group)))).await;
        join_all(nodes.iter().map(|node| node.command(1))).await;
        let ready = r#"skiff_host_groups{node="a",state="ready"} 3"#;
        eventually("the count", async || handle.render().contains(ready)).await;
        let text = handle.render();
        assert_eq!(text.lines().count() > before, per_group);
        assert_eq!(text.contains(r#"skiff_term{node="a",group="2"}"#), per_group);
        assert_eq!(text.contains(r#"from="this process",outcome="done"} 3"#), !per_group);
    }
}

#[cfg(feature = "tls")]
#[tokio::test]
async fn roles_and_closed_state_machines_hold_on_a_host() {
    use skiff_test_support::pki::Ca;

    use crate::pki::CaExt;

    let ca = Ca::new("CA");
    let site = Site::new();
    let hosts = ["peer/a", "peer/b", "peer/c"].into_iter().enumerate();
    let hosts =
        join_all(hosts.map(|(at, path)| site.start(site.builder(at).tls(ca.tls(path)), 1))).await;
    let _closed = alone(hosts[0].0.group(2).state_machine(Unruly)).await;
    let client = |path| {
        Client::<Counter>::with_tls(ca.tls(path), &site.addresses[..3])
            .unwrap()
            .with_timeout(TIMEOUT)
    };
    assert_eq!(client("write/app").group(1).command_once(5).await, Ok(5));
    assert_eq!(client("read/app").group(1).command(5).await.unwrap_err().code(), "EDENIED");
    assert_eq!(client("admin/app").group(2).command(5).await.unwrap_err().code(), "EDENIED");
    assert!(client("read/app").host_status(&site.addresses[0]).await.unwrap().tls.is_some());

    let new = site.builder(3).tls(ca.tls("peer/d")).accept_replicas(true).start().await.unwrap();
    new.supervise(|_, builder| builder).unwrap();
    let denied = client("write/app").start_replica(1, new.address()).await.unwrap_err();
    assert_eq!(denied.code(), "EDENIED");
    assert!(new.groups().is_empty());
    client("admin/app").start_replica(1, new.address()).await.unwrap();
}

#[tokio::test]
async fn a_group_that_is_restored_on_two_hosts_is_unready_until_one_stops() {
    let site = Site::new();
    let file = site.dir.path().join("backup");
    let hosts = site.three(1).await;
    site.client().group(1).backup(&file, false, |_, _| ()).await.unwrap();
    for (host, _) in hosts {
        host.stop().await.unwrap();
    }
    let mut restored = Vec::new();
    for (at, name) in ["a", "b"].into_iter().enumerate() {
        fs::remove_dir_all(site.dir.path().join(name)).unwrap();
        let dir = site.dir.path().join(format!("restored-{name}"));
        let address = site.addresses[at].clone();
        let member = skiff::backup::Restore { name: name.into(), address, cluster: None };
        skiff::backup::restore::<Counter>(&file, &dir, &member).unwrap();
        let host = site.builder(at).start().await.unwrap();
        host.import(1, &dir).await.unwrap();
        let node = fast_counter(&host, 1).forbid_bootstrap().start().await.unwrap();
        let term = until(&node, |status| status.leader.is_some()).await.term;
        assert!(term > 1_000_000, "the import must keep the jump of the term");
        restored.push((host, node));
    }
    let is_ready = |host: &Host| host.status().count(|it| it.ready) == 1;
    for (host, node) in &restored {
        until(node, |status| status.conditions.iter().any(|it| it.code == "two-instances")).await;
        eventually("an unready group", async || !is_ready(host)).await;
    }
    restored[1].0.stop().await.unwrap();
    Wait::within(3 * TIMEOUT)
        .eventually_async("readiness", async || is_ready(&restored[0].0))
        .await;
}
