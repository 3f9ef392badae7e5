//! An in-process cluster follows a paused tokio clock.

use std::{
    io::Read,
    sync::{Arc, Mutex},
    time::Duration,
};

use skiff::{
    At, Checkpoint, MachineError, Node, Opened, SnapshotWriter, Snapshots, StateMachine,
    disk::DiskPersistence, transport::MemoryNetwork,
};
use skiff_wal::disk::sim::SimDisk;
use tokio::{
    sync::oneshot,
    time::{Instant, advance, sleep},
};

use crate::common::{Counter, leader, soon, start, three};

#[tokio::test(start_paused = true)]
async fn timeouts_pass_in_virtual_time() {
    let network = MemoryNetwork::new();
    let nodes = three(&network).await;
    let old = leader(&nodes).await;
    let term = old.term();
    sleep(Duration::from_secs(60)).await;
    assert_eq!((old.term(), old.command(1).await.unwrap()), (term, 1));

    let others: Vec<Node<Counter>> =
        nodes.iter().filter(|node| node.id() != old.id()).cloned().collect();
    others.iter().for_each(|other| network.lose(old.id(), other.id(), |_| true));
    let began = Instant::now();
    assert!(old.command_within(1, Duration::from_millis(100)).await.is_err());
    assert!((100..=102).contains(&began.elapsed().as_millis()), "{:?}", began.elapsed());
    sleep(Duration::from_secs(10)).await;
    assert!(others.iter().any(|node| node.role() == skiff::Role::Leader));
}

#[tokio::test(start_paused = true)]
async fn the_cluster_continues_after_a_jump_of_an_hour() {
    let nodes = three(&MemoryNetwork::new()).await;
    advance(Duration::from_secs(3600)).await;
    sleep(Duration::from_secs(2)).await;
    assert_eq!(leader(&nodes).await.command(1).await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_clock_waits_for_the_disk() {
    let dirs = std::cell::RefCell::new(Vec::new());
    let nodes = start(&MemoryNetwork::new(), &["a", "b", "c"], |builder| {
        let dir = tempfile::tempdir().unwrap();
        let builder = builder.data_dir(dir.path());
        dirs.borrow_mut().push(dir);
        builder
    })
    .await;
    soon("ready", nodes[0].ready()).await.unwrap();
    let leader = leader(&nodes).await;
    let began = Instant::now();
    for count in 1..=20 {
        assert_eq!(leader.command(1).await.unwrap(), count);
    }
    assert!(began.elapsed() < Duration::from_millis(150), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_listening_node_serves_and_stops_under_a_paused_clock() {
    let dir = tempfile::tempdir().unwrap();
    let builder = Node::builder().state_machine(Counter::default()).data_dir(dir.path());
    let node = builder.listen("127.0.0.1:0").bootstrap().start().await.unwrap();
    node.ready_within(Duration::from_secs(5)).await.unwrap();
    assert_eq!(node.command(1).await.unwrap(), 1);
    node.stop().await.unwrap();
}

/// A durable state machine whose thread starts slowly.
struct SlowStart {
    checkpoint: Arc<Mutex<Option<Checkpoint>>>,
    /// Receives the paused clock's time once the thread has started.
    report: Option<oneshot::Sender<Instant>>,
}

impl StateMachine for SlowStart {
    type Command = ();
    type Response = ();

    fn apply(&mut self, (): (), _: At) {}
}

impl Snapshots for SlowStart {
    fn snapshot(&self) -> Result<SnapshotWriter, MachineError> {
        Ok(Box::new(|_| Ok(())))
    }

    fn restore(&mut self, _: &mut dyn Read, _: u32, at: Checkpoint) -> Result<(), MachineError> {
        self.checkpoint(at)
    }

    fn checkpoint(&mut self, at: Checkpoint) -> Result<(), MachineError> {
        *self.checkpoint.lock().unwrap() = Some(at);
        Ok(())
    }

    fn opened_at(&self) -> Opened {
        match self.checkpoint.lock().unwrap().clone() {
            Some(checkpoint) => Opened::At { mark: Box::new(checkpoint), stored: Vec::new() },
            None => Opened::Empty,
        }
    }

    /// This is the first call on the state machine's thread.
    fn on_corruption(&mut self, _: Box<dyn FnOnce(MachineError) + Send>) {
        std::thread::sleep(Duration::from_millis(200));
        self.report.take().unwrap().send(Instant::now()).unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn the_clock_stands_still_while_the_thread_of_a_state_machine_starts() {
    let disk = SimDisk::new();
    let checkpoint = Arc::default();
    // The second start has nothing to restore or apply, so no job holds the clock.
    for start in ["first", "second"] {
        let (report, started_at) = oneshot::channel();
        let machine = SlowStart { checkpoint: Arc::clone(&checkpoint), report: Some(report) };
        let builder = Node::builder().state_machine(machine).id("a").bootstrap();
        let builder = builder.persistence(DiskPersistence::on(disk.clone()));
        let began = Instant::now();
        let node = builder.transport(MemoryNetwork::new().transport()).start().await.unwrap();
        assert_eq!(started_at.await.unwrap() - began, Duration::ZERO, "at the {start} start");
        node.command(()).await.unwrap();
        node.stop().await.unwrap();
    }
}
