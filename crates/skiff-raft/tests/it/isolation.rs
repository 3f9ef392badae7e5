//! A node on a real network does not depend on the application's runtime or state machine.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use serde::{Deserialize, Serialize};
use skiff::{At, Builder, Consistency, Event, Node, NodeError, StateMachine, tcp::TcpTransport};
use skiff_test_support::{eventually_async, free_address};
use tokio::{runtime::Runtime, task::JoinSet};

use crate::common::{soon, until};

/// Well above the election timeout of these clusters.
const LONG: Duration = Duration::from_millis(1200);

#[derive(Debug, Default, Serialize, Deserialize)]
struct Sleeper {
    count: u64,
    #[serde(skip)]
    clones_slowly: AtomicBool,
    #[serde(skip)]
    is_marked: AtomicBool,
}

impl Clone for Sleeper {
    fn clone(&self) -> Self {
        if self.clones_slowly.load(Ordering::Relaxed) {
            thread::sleep(LONG);
        }
        Self { count: self.count, ..Self::default() }
    }
}

#[derive(Serialize, Deserialize)]
enum Sleep {
    Everywhere(Duration),
    /// Only on a node whose state machine is marked.
    IfMarked(Duration),
}

impl StateMachine for Sleeper {
    type Command = Sleep;
    type Response = u64;

    fn apply(&mut self, command: Sleep, _: At) -> u64 {
        tokio::runtime::Handle::try_current().expect("`apply` can use the application's runtime");
        match command {
            Sleep::IfMarked(_) if !self.is_marked.load(Ordering::Relaxed) => {}
            Sleep::Everywhere(time) | Sleep::IfMarked(time) => thread::sleep(time),
        }
        self.count += 1;
        self.count
    }
}

fn runtime(workers: usize) -> Runtime {
    let mut builder = match workers {
        0 => tokio::runtime::Builder::new_current_thread(),
        _ => tokio::runtime::Builder::new_multi_thread(),
    };
    builder.worker_threads(workers.max(1)).enable_all().build().unwrap()
}

/// Three nodes. The first leads and was started on `runtime`; the others have a quiet one.
struct Cluster {
    nodes: Vec<Node<Sleeper>>,
    runtime: Runtime,
    _quiet: Runtime,
}

impl Cluster {
    fn start(workers: usize, configure: impl Fn(Builder<Sleeper>) -> Builder<Sleeper>) -> Self {
        let busy = runtime(workers);
        let quiet = runtime(1);
        let addresses = [(); 3].map(|()| free_address());
        let start = |(at, runtime): (usize, &Runtime)| {
            let builder = Node::builder()
                .state_machine(Sleeper::default())
                .id(format!("n{at}"))
                .listen(&addresses[at])
                .in_memory()
                .peers(addresses.clone())
                .min_election_timeout(Duration::from_millis(450))
                .max_election_timeout(Duration::from_millis(600))
                .command_timeout(Duration::from_secs(15));
            runtime.block_on(configure(builder).start()).unwrap()
        };
        let nodes: Vec<_> = [&busy, &quiet, &quiet].into_iter().enumerate().map(start).collect();
        busy.block_on(eventually_async("n0 to lead", async || {
            if nodes.iter().all(|node| node.leader().is_some_and(|leader| leader.name == "n0")) {
                return true;
            }
            for node in nodes.iter().filter(|node| node.role() == skiff::Role::Leader) {
                let _retried = node.transfer_leadership(Some("n0")).await;
            }
            false
        }));
        Self { nodes, runtime: busy, _quiet: quiet }
    }

    /// Whether there was an election while the leader's application ran `work`.
    fn elects(&self, work: impl AsyncFnOnce(&Node<Sleeper>)) -> bool {
        let term = self.nodes[0].term();
        self.runtime.block_on(work(&self.nodes[0]));
        self.nodes.iter().any(|node| node.term() != term)
    }
}

async fn block_workers(_: &Node<Sleeper>) {
    (0..2).map(|_| async { thread::sleep(LONG * 2) }).collect::<JoinSet<_>>().join_all().await;
}

fn slow_application_code_causes_no_election(workers: usize) {
    let cluster = Cluster::start(workers, |builder| builder);
    let slow_apply = async |node: &Node<Sleeper>| {
        node.command(Sleep::Everywhere(LONG)).await.unwrap();
    };
    assert!(!cluster.elects(slow_apply));
    let many_commands = async |node: &Node<Sleeper>| {
        let submit = |_| node.submit(Sleep::Everywhere(LONG / 500)).unwrap();
        for result in (0..500).map(submit).collect::<Vec<_>>() {
            result.await.unwrap();
        }
    };
    assert!(!cluster.elects(many_commands));
    let slow_read = async |node: &Node<Sleeper>| {
        node.read(Consistency::Linearizable, |_| thread::sleep(LONG)).await.unwrap();
    };
    assert!(!cluster.elects(slow_read));
    let slow_clone = async |node: &Node<Sleeper>| {
        let slow_down = |machine: &Sleeper| machine.clones_slowly.store(true, Ordering::Relaxed);
        node.read(Consistency::Local, slow_down).await.unwrap();
        node.snapshot().await.unwrap();
    };
    assert!(!cluster.elects(slow_clone));
    let busy_tasks = async |_: &Node<Sleeper>| {
        let task = |_| async {
            for _ in 0..2 {
                thread::sleep(Duration::from_millis(10));
                tokio::task::yield_now().await;
            }
        };
        (0..100).map(task).collect::<JoinSet<_>>().join_all().await;
    };
    assert!(!cluster.elects(busy_tasks));
    assert!(!cluster.elects(block_workers));
    let slow_predicate = async |node: &Node<Sleeper>| {
        let wanted = |_: &skiff::Status| {
            thread::sleep(LONG);
            node.term() > 0
        };
        node.watch().wait_for(wanted).await.unwrap();
    };
    assert!(!cluster.elects(slow_predicate));
}

#[test]
fn callers_do_not_depend_on_the_runtime_that_started_the_node() {
    let cluster = Cluster::start(0, |builder| builder);
    let command = |node: Node<Sleeper>| async move {
        node.command(Sleep::Everywhere(Duration::from_millis(1))).await.unwrap()
    };
    runtime(0).block_on(soon("all responses", async {
        let callers: JoinSet<_> = (0..50).map(|_| command(cluster.nodes[0].clone())).collect();
        assert_eq!(callers.join_all().await.into_iter().max(), Some(50));
    }));
}

#[test]
fn slow_code_on_one_thread_causes_no_election() {
    slow_application_code_causes_no_election(0);
}

#[test]
fn slow_code_on_two_workers_causes_no_election() {
    slow_application_code_causes_no_election(2);
}

#[test]
fn without_isolation_a_blocked_runtime_loses_the_leadership() {
    assert!(Cluster::start(0, |builder| builder.isolated(false)).elects(block_workers));
}

#[test]
fn without_isolation_an_offloaded_command_causes_no_election() {
    let is_slow = |command: &Sleep| matches!(command, Sleep::Everywhere(_));
    let cluster = Cluster::start(0, |builder| builder.isolated(false).offload(is_slow));
    assert!(!cluster.elects(async |leader| {
        assert_eq!(leader.command(Sleep::Everywhere(LONG)).await, Ok(1));
        let mut session = leader.session().await.unwrap();
        assert_eq!(session.command(Sleep::Everywhere(LONG)).await, Ok(2));
        assert_eq!(leader.command(Sleep::IfMarked(LONG)).await, Ok(3));
    }));
}

#[test]
fn a_tcp_transport_built_by_the_application_moves_to_the_thread_of_its_node() {
    let application = runtime(0);
    let other = runtime(0);
    let transport = application.block_on(async { TcpTransport::new().unwrap() });
    let local = free_address();
    let (accept, accepted) = std::sync::mpsc::channel();
    let local = skiff::transport::Local { listen: Some(local), ..Default::default() };
    let handler = skiff::transport::Accepted::new(move |new| drop(accept.send(new)));
    // `application` is never driven again, so only `other` can accept.
    other.block_on(soon("a connection", async {
        use skiff::transport::{Inbox, Transport};
        let address = transport.open(local, handler).unwrap().unwrap();
        let dialled = transport.connect(&address).unwrap();
        dialled.listen(Inbox::new(drop));
        eventually_async("a connection", async || accepted.try_recv().is_ok()).await;
    }));
}

#[test]
fn a_stalled_leader_transfers_leadership_only_if_others_progress() {
    let timeout = Some(Duration::from_millis(300));
    let cluster = Cluster::start(0, |builder| builder.stall_timeout(timeout));
    let slow_everywhere = async |node: &Node<Sleeper>| {
        let result = node.submit(Sleep::Everywhere(LONG * 2)).unwrap();
        until(node, |status| status.stalled_ms.is_some()).await;
        let term = node.term();
        tokio::time::sleep(LONG).await;
        assert_eq!((node.term(), node.role()), (term, skiff::Role::Leader));
        result.await.unwrap();
    };
    cluster.runtime.block_on(slow_everywhere(&cluster.nodes[0]));

    let cluster = Cluster::start(0, |builder| builder.stall_timeout(timeout));
    let stuck = &cluster.nodes[0];
    cluster.runtime.block_on(soon("a transfer", async {
        let make_slow = |machine: &Sleeper| machine.is_marked.store(true, Ordering::Relaxed);
        stuck.read(Consistency::Local, make_slow).await.unwrap();
        let mut events = stuck.events();
        let result = stuck.submit(Sleep::IfMarked(LONG * 4)).unwrap();
        while !matches!(events.next().await.unwrap(), Event::MachineStalled { .. }) {}
        let status =
            until(stuck, |status| status.leader.as_ref().is_some_and(|id| id != "n0")).await;
        assert!(status.stalled_ms >= Some(300));
        let next = cluster.nodes.iter().find(|node| status.leader.as_deref() == Some(node.id()));
        assert_eq!(next.unwrap().command(Sleep::Everywhere(Duration::ZERO)).await.unwrap(), 2);
        assert_eq!(result.await.unwrap(), 1);
        while !matches!(events.next().await.unwrap(), Event::MachineResumed) {}
    }));
}

#[test]
fn a_node_ends_with_its_runtime_and_frees_its_directory_and_port() {
    let dir = tempfile::tempdir().unwrap();
    let address = free_address();
    for (round, workers) in (1..=6).zip([0, 2].into_iter().cycle()) {
        let application = runtime(workers);
        let node = application.block_on(async {
            let builder = Node::builder().state_machine(Sleeper::default()).bootstrap();
            let node = builder.listen(&address).data_dir(dir.path()).start().await.unwrap();
            assert_eq!(node.command(Sleep::Everywhere(Duration::ZERO)).await.unwrap(), round);
            node
        });
        drop(application);
        assert!(matches!(runtime(0).block_on(node.stopped()), Err(NodeError::Gone)));
        assert_eq!(runtime(0).block_on(node.status()).state, "idle");
    }
}

#[test]
fn a_stuck_state_machine_does_not_hang_the_shutdown_of_the_runtime() {
    let (done, ended) = std::sync::mpsc::channel();
    thread::spawn(move || {
        runtime(0).block_on(async {
            let builder = Node::builder().state_machine(Sleeper::default()).bootstrap();
            let node = builder.listen(free_address()).in_memory().start().await.unwrap();
            let mut events = node.events();
            let _never = node.submit(Sleep::Everywhere(Duration::from_secs(3600)));
            while !matches!(events.next().await.unwrap(), Event::SlowMachine { .. }) {}
        });
        done.send(())
    });
    ended.recv_timeout(crate::common::TIMEOUT).unwrap();
}
