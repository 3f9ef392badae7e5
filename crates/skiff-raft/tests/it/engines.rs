//! Storage engines whose code blocks, outlasts a shutdown or ignores an error.

use std::{
    io::Read,
    sync::{
        Arc, Condvar, Mutex,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use skiff::{
    At, Batch, Builder, Checkpoint, Client, Consistency, DeferredAnswer, MachineError, Node,
    NodeError, Queries, ReadError, ReplicaError, SnapshotWriter, Snapshots, StateMachine,
    transport::MemoryNetwork,
};
use tokio::{runtime::Handle, sync::mpsc, task::block_in_place};

use crate::common::{TIMEOUT, eventually, leader, soon};

/// Blocks the code of one name until it is opened.
#[derive(Default)]
struct Gate {
    closed_for: Mutex<&'static str>,
    opened: Condvar,
    arrivals: AtomicUsize,
    views: AtomicUsize,
}

impl Gate {
    fn pass(&self, name: &str) {
        let closed_for = self.closed_for.lock().unwrap();
        self.arrivals.fetch_add(usize::from(*closed_for == name), SeqCst);
        drop(self.opened.wait_timeout_while(closed_for, TIMEOUT * 2, |now| *now == name));
    }

    fn close(&self, name: &'static str) {
        *self.closed_for.lock().unwrap() = name;
    }

    fn open(&self) {
        self.close("");
        self.opened.notify_all();
    }

    async fn reached(&self, count: usize) {
        eventually("arrivals at the gate", async || self.arrivals.load(SeqCst) == count).await;
    }
}

struct Engine<const DURABLE: bool = false> {
    gate: Arc<Gate>,
    total: u64,
}

impl<const DURABLE: bool> StateMachine for Engine<DURABLE> {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, by: u64, _: At) -> u64 {
        self.gate.pass("apply");
        self.total += by;
        self.total
    }

    fn digest(&self) -> Option<u64> {
        Some(self.total)
    }
}

impl<const DURABLE: bool> Snapshots for Engine<DURABLE> {
    const KEEPS_MARKS: bool = DURABLE;

    fn snapshot(&self) -> Result<SnapshotWriter, MachineError> {
        let gate = Arc::clone(&self.gate);
        Ok(Box::new(move |to| {
            gate.pass("snapshot");
            to.flush()
        }))
    }

    fn restore(&mut self, _: &mut dyn Read, _: u32, _: Checkpoint) -> Result<(), MachineError> {
        Ok(())
    }

    fn checkpoint(&mut self, _: Checkpoint) -> Result<(), MachineError> {
        self.gate.pass("checkpoint");
        Ok(())
    }

    fn scrub(&self) -> Option<Box<dyn FnOnce() -> Result<(), MachineError> + Send>> {
        let gate = Arc::clone(&self.gate);
        Some(Box::new(move || {
            gate.pass("scrub");
            Ok(())
        }))
    }
}

impl Queries for Engine {
    /// The divisor of the total. A query that has one is deferred.
    type Query = Option<u64>;
    type Answer = u64;

    fn query(&self, _: Option<u64>) -> u64 {
        self.total
    }

    fn defer_query(&self, divisor: &Option<u64>) -> Option<DeferredAnswer<u64>> {
        let gate = Arc::clone(&self.gate);
        let total = self.total;
        let divisor = (*divisor)?;
        gate.views.fetch_add(1, SeqCst);
        Some(Box::new(move || {
            gate.pass("query");
            total / divisor
        }))
    }
}

fn builder<const DURABLE: bool>(gate: &Arc<Gate>) -> Builder<Engine<DURABLE>> {
    let engine = Engine { gate: Arc::clone(gate), total: 0 };
    let builder = Node::builder().state_machine(engine).transport(MemoryNetwork::new().transport());
    builder.id("a").bootstrap().command_timeout(TIMEOUT)
}

/// Stops a node while its gate is closed, skipping the time of the wait, and again once it is open.
async fn stops_only_once_opened<M: Snapshots>(node: &Node<M>, gate: &Gate) {
    tokio::time::pause();
    let mut stop = std::pin::pin!(node.stop());
    let early = loop {
        tokio::select! {
            early = &mut stop => break early,
            () = tokio::time::advance(Duration::from_millis(100)) => {}
        }
        std::thread::sleep(Duration::from_millis(1));
    };
    tokio::time::resume();
    gate.open();
    assert!(matches!(early, Err(NodeError::StopTimeout(_))), "{early:?}");
    node.stop().await.unwrap();
}

async fn stop_waits_for<T>(name: &'static str, call: impl AsyncFn(&Node<Engine>) -> T) {
    for isolated in [false, true] {
        let gate = Arc::default();
        let dir = tempfile::tempdir().unwrap();
        let start = || builder(&gate).data_dir(dir.path()).isolated(isolated).start();
        let node = start().await.unwrap();
        node.command(1_u64).await.unwrap();
        gate.close(name);
        tokio::select! {
            _ = call(&node) => panic!("the call passed the gate"),
            () = gate.reached(1) => {}
        }
        stops_only_once_opened(&node, &gate).await;
        start().await.unwrap().stop().await.unwrap();
    }
}

#[tokio::test]
async fn stop_waits_for_a_snapshot_writer() {
    stop_waits_for("snapshot", async |node| node.snapshot().await).await;
}

#[tokio::test]
async fn stop_waits_for_apply() {
    stop_waits_for("apply", async |node| node.command(1_u64).await).await;
}

#[tokio::test]
async fn stop_waits_for_a_scrub() {
    stop_waits_for("scrub", async |node| node.compare().await).await;
}

#[tokio::test]
async fn stop_waits_until_a_durable_engine_is_dropped() {
    for name in ["checkpoint", "read"] {
        let gate = Arc::default();
        let node = builder::<true>(&gate)
            .checkpoint_after_entries(100)
            .checkpoint_after_bytes(1 << 20)
            .checkpoint_when_idle(TIMEOUT);
        let node = node.start().await.unwrap();
        node.command(1_u64).await.unwrap();
        gate.close(name);
        if name == "read" {
            node.snapshot().await.unwrap();
            let node = node.clone();
            let runtime = Handle::current();
            let read = async move { node.read(Consistency::Local, |it| it.gate.pass(name)).await };
            std::thread::spawn(move || runtime.block_on(read));
            gate.reached(1).await;
        }
        stops_only_once_opened(&node, &gate).await;
        assert_eq!(Arc::strong_count(&gate), 1, "{name}");
    }
}

#[tokio::test]
async fn deferred_queries_are_bounded_and_delay_only_each_other_and_the_stop() {
    for isolated in [false, true] {
        let gate = Arc::default();
        let network = MemoryNetwork::new();
        let node = builder::<false>(&gate).transport(network.transport()).isolated(isolated);
        let node = node.answer_queries().max_deferred_queries(2).start().await.unwrap();
        let client = Client::<Engine>::with_transport(network.transport(), "skiff", ["a"]).unwrap();
        let query = |divisor, timeout| {
            let client = client.clone().with_timeout(timeout);
            tokio::spawn(async move { client.query(Consistency::Linearizable, divisor).await })
        };
        node.command(1_u64).await.unwrap();
        gate.close("query");
        let slow = [(); 3].map(|()| query(Some(1), TIMEOUT));
        gate.reached(2).await;
        eventually("three views", async || gate.views.load(SeqCst) == 3).await;
        assert_eq!(node.command(1_u64).await, Ok(2));
        assert_eq!(query(None, TIMEOUT).await.unwrap(), Ok(2));
        // This test, the engine and the two running jobs: the third view was dropped.
        assert_eq!(Arc::strong_count(&gate), 4);
        gate.open();
        let mut answers = Vec::new();
        for answer in slow {
            answers.push(answer.await.unwrap().unwrap());
        }
        answers.sort_unstable();
        assert_eq!(answers, [1, 1, 2]);

        let panicked = query(Some(0), TIMEOUT).await.unwrap();
        assert!(matches!(panicked, Err(ReadError::Undecodable { .. })), "{panicked:?}");

        gate.close("query");
        let _running = [(); 2].map(|()| query(Some(1), TIMEOUT));
        gate.reached(4).await;
        assert_eq!(
            query(Some(1), Duration::from_millis(50)).await.unwrap(),
            Err(ReadError::Timeout)
        );
        stops_only_once_opened(&node, &gate).await;
    }
}

#[derive(Clone, serde::Serialize, serde::Deserialize)]
struct Blocking;

impl StateMachine for Blocking {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, number: u64, _: At) -> u64 {
        let (sender, mut receiver) = mpsc::channel(1);
        let task = tokio::spawn(async move { receiver.recv().await.unwrap() });
        sender.blocking_send(number).unwrap();
        Handle::current().block_on(tokio::time::sleep(Duration::from_millis(1)));
        block_in_place(|| Handle::current().block_on(task)).unwrap()
    }
}

#[test]
fn apply_can_block_on_the_runtime() {
    use tokio::runtime::Builder;
    for mut runtime in [Builder::new_current_thread(), Builder::new_multi_thread()] {
        runtime.enable_all().build().unwrap().block_on(async {
            let node = Node::builder().state_machine(Blocking).isolated(true);
            let node = node.start().await.unwrap();
            assert_eq!(node.command_within(7_u64, TIMEOUT).await, Ok(7));
        });
    }
}

/// Decodes only small numbers, and takes an error for the end of the batch.
struct Careless;

impl StateMachine for Careless {
    type Command = u8;
    type Response = u64;

    fn apply(&mut self, _: u8, _: At) -> u64 {
        0
    }
}

impl Snapshots for Careless {
    fn apply_batch(&mut self, mut batch: Batch<'_, Self>) -> Result<(), MachineError> {
        while let Ok(Some(_)) = batch.next_command() {
            batch.respond(0);
        }
        Ok(())
    }

    fn snapshot(&self) -> Result<SnapshotWriter, MachineError> {
        Ok(Box::new(|_| Ok(())))
    }

    fn restore(&mut self, _: &mut dyn Read, _: u32, _: Checkpoint) -> Result<(), MachineError> {
        Ok(())
    }
}

#[tokio::test]
async fn an_undecodable_command_stops_a_member_whose_engine_ignores_the_error() {
    for in_session in [false, true] {
        let network = MemoryNetwork::new();
        let a = builder::<false>(&Arc::default()).transport(network.transport());
        let a = leader(&[a.start().await.unwrap()]).await;
        a.join("b");
        let b = Node::builder().state_machine(Careless).id("b").peers(["a"]).learner();
        let b = b.transport(network.transport()).start().await.unwrap();
        soon("a member", b.ready()).await.unwrap();
        if in_session {
            a.session().await.unwrap().command(1000_u64).await.unwrap();
        } else {
            a.command(1000_u64).await.unwrap();
        }
        let error = soon("a stop", b.stopped()).await.unwrap_err();
        assert!(matches!(error, NodeError::Fatal(ReplicaError::Machine { .. })), "{error}");
        assert!(error.to_string().contains("1000"), "{error}");
    }
}
