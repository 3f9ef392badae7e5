//! Snapshot bugs of other implementations, tested on complete nodes. Each test is named after its
//! pitfall.

use std::{
    io::{self, Read, Write},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
        mpsc,
    },
    time::{Duration, Instant},
};

use skiff::{
    At, Checkpoint, Consistency, Event, Events, MachineError, Node, SnapshotError, SnapshotWriter,
    Snapshots, StateMachine,
    transport::{Body, MemoryNetwork, Progress},
};
use tempfile::TempDir;

use crate::common::{self, NAMES, TextBlocks, node_on, soon, start_with_events, until};

/// The phase in which a test blocks a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    /// While the state machine captures a view of its state.
    View,
    /// While that view is written.
    Written,
}

/// Sums its commands. A test can block its snapshots for any length of time.
struct Slow {
    value: i64,
    gate: Arc<Gate>,
}

#[derive(Default)]
struct Gate {
    shut: Mutex<Option<Shut>>,
}

/// The phase to block, the channel that reports a blocked snapshot, and the flag that releases it.
type Shut = (Place, mpsc::Sender<()>, Arc<AtomicBool>);

impl Gate {
    /// Blocks the next snapshot at `place`. Returns a channel that reports when the snapshot gets
    /// there, and the flag that releases it.
    fn shut(&self, place: Place) -> (mpsc::Receiver<()>, Arc<AtomicBool>) {
        let (sender, blocked) = mpsc::channel();
        let opened = Arc::<AtomicBool>::default();
        *self.shut.lock().unwrap() = Some((place, sender, Arc::clone(&opened)));
        (blocked, opened)
    }

    fn pass(&self, place: Place, mut wait: impl FnMut() -> io::Result<()>) -> io::Result<()> {
        let shut = self.shut.lock().unwrap().take_if(|(at, ..)| *at == place);
        let Some((_, sender, opened)) = shut else { return Ok(()) };
        let _gone = sender.send(());
        while !opened.load(Ordering::SeqCst) {
            wait()?;
        }
        Ok(())
    }
}

impl StateMachine for Slow {
    type Command = i64;
    type Response = i64;

    fn apply(&mut self, by: i64, _: At) -> i64 {
        self.value += by;
        self.value
    }
}

impl Snapshots for Slow {
    const KEEPS_MARKS: bool = false;

    fn snapshot(&self) -> Result<SnapshotWriter, MachineError> {
        self.gate.pass(Place::View, || {
            std::thread::sleep(Duration::from_millis(1));
            Ok(())
        })?;
        let value = self.value;
        let gate = Arc::clone(&self.gate);
        Ok(Box::new(move |to: &mut dyn Write| {
            to.write_all(&value.to_le_bytes())?;
            // The writer keeps producing output until it is released.
            gate.pass(Place::Written, || to.write_all(&[0; 64 << 10]))
        }))
    }

    fn restore(&mut self, from: &mut dyn Read, _: u32, _: Checkpoint) -> Result<(), MachineError> {
        let mut value = [0; 8];
        from.read_exact(&mut value)?;
        self.value = i64::from_le_bytes(value);
        Ok(())
    }
}

/// Three nodes with a minimum election timeout of `timeout` milliseconds.
async fn three(network: &MemoryNetwork, timeout: u64) -> Vec<(Node<Slow>, Arc<Gate>)> {
    let mut nodes = Vec::new();
    for name in NAMES {
        let gate = Arc::<Gate>::default();
        let machine = Slow { value: 0, gate: Arc::clone(&gate) };
        let builder = node_on(network, name, machine)
            .peers(NAMES)
            .min_election_timeout(Duration::from_millis(timeout))
            .max_election_timeout(Duration::from_millis(2 * timeout));
        nodes.push((builder.start().await.unwrap(), gate));
    }
    for (node, _) in &nodes {
        soon("ready", node.ready()).await.unwrap();
    }
    nodes
}

async fn leader(nodes: &[(Node<Slow>, Arc<Gate>)]) -> (Node<Slow>, Arc<Gate>) {
    let handles: Vec<_> = nodes.iter().map(|(node, _)| node.clone()).collect();
    let leader = common::leader(&handles).await;
    nodes.iter().find(|(node, _)| node.id() == leader.id()).unwrap().clone()
}

async fn wait_until_blocked(blocked: mpsc::Receiver<()>) {
    soon("a snapshot", tokio::task::spawn_blocking(move || blocked.recv())).await.unwrap().unwrap();
}

/// The bug: snapshot work ran in the loop that sends heartbeats, which caused endless elections.
/// Here the leader's state machine blocks while it captures or writes its view. Meanwhile
/// linearizable reads, which need heartbeat rounds, succeed, and no election starts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn loop_free_of_snapshot_work() {
    let nodes = three(&MemoryNetwork::new(), 800).await;
    for place in [Place::View, Place::Written] {
        let (leader, gate) = leader(&nodes).await;
        leader.command(1).await.unwrap();
        let (blocked, opens) = gate.shut(place);
        let taking = tokio::spawn({
            let leader = leader.clone();
            async move { leader.snapshot().await }
        });
        wait_until_blocked(blocked).await;
        let term = leader.status().await.term;
        let since = Instant::now();
        // Runs for longer than `max_election_timeout`.
        for round in 0.. {
            if since.elapsed() > Duration::from_millis(2 * 800) {
                break;
            }
            let read = leader.read(Consistency::Linearizable, |machine| machine.value);
            soon("a read", read).await.unwrap();
            if place == Place::Written {
                assert!(soon("a response", leader.command(round)).await.is_ok());
            }
        }
        assert_eq!(leader.status().await.term, term, "{place:?}: somebody campaigned");
        assert_eq!(leader.status().await.state, "leader");
        opens.store(true, Ordering::SeqCst);
        soon("the snapshot", taking).await.unwrap().unwrap();
    }
}

/// The bug: shutdown waited for the snapshot task, which waited for the stopped event loop. Here a
/// node stops while its view is captured, and while the view is written. Callers that wait for the
/// snapshot get an error.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stop_meets_snapshot() {
    for place in [Place::View, Place::Written] {
        let network = MemoryNetwork::new();
        let nodes = three(&network, 150).await;
        let (leader, gate) = leader(&nodes).await;
        leader.command(1).await.unwrap();
        let (blocked, opens) = gate.shut(place);
        let waits = |node: Node<Slow>| tokio::spawn(async move { node.snapshot().await });
        let calls = [waits(leader.clone()), waits(leader.clone())];
        wait_until_blocked(blocked).await;
        let stopping = leader.clone();
        let stop = tokio::spawn(async move { stopping.stop().await });
        soon("the driver's end", leader.stopped()).await.unwrap();
        for call in calls {
            let error = soon("an answer", call).await.unwrap().unwrap_err();
            assert!(matches!(error, SnapshotError::Stopped | SnapshotError::Timeout), "{error}");
        }
        // A writer is aborted at its next write, but nothing can interrupt the capture of a view.
        if place == Place::View {
            assert!(!stop.is_finished());
            opens.store(true, Ordering::SeqCst);
        }
        soon("the end", stop).await.unwrap().unwrap();
        soon("the second end", leader.stop()).await.unwrap();
    }
}

type Blocks = TextBlocks<{ 128 << 10 }>;

async fn blocks(
    network: &MemoryNetwork,
    directory: &TempDir,
    name: &str,
) -> (Node<Blocks>, Events) {
    let builder = node_on(network, name, Blocks::default())
        .data_dir(directory.path().join(name))
        .peers(NAMES)
        .forward_commands(true)
        .snapshot_after(Some(50), None)
        .log_keep(5, usize::MAX);
    start_with_events(builder).await
}

/// Returns two of three nodes. The third is stopped, and the next entries that it needs are only in
/// a snapshot.
async fn one_away(network: &MemoryNetwork, directory: &TempDir) -> (Node<Blocks>, Node<Blocks>) {
    let (a, _) = blocks(network, directory, "a").await;
    let (b, _) = blocks(network, directory, "b").await;
    let (c, _) = blocks(network, directory, "c").await;
    for node in [&a, &b, &c] {
        soon("ready", node.ready()).await.unwrap();
    }
    c.stop().await.unwrap();
    for number in 0..104_u64 {
        soon("a response", a.command(number)).await.unwrap();
    }
    for node in [&a, &b] {
        until(node, |status| status.first > 40).await;
    }
    (a, b)
}

/// Both the sender and the receiver can stop while a snapshot is in flight.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stop_during_snapshot_transfer() {
    let network = MemoryNetwork::new();
    let directory = tempfile::tempdir().unwrap();
    let (a, b) = one_away(&network, &directory).await;
    for from in ["a", "b"] {
        let is_later = |body: &Body| matches!(body, Body::Piece(chunk) if chunk.offset > 0);
        network.lose(from, "c", move |envelope| is_later(&envelope.body));
    }
    let (c, mut events) = blocks(&network, &directory, "c").await;
    loop {
        let blocked = soon("a snapshot", events.next()).await.expect("it goes on");
        assert!(!matches!(blocked, Event::SnapshotInstalled { .. }));
        if matches!(blocked, Event::SnapshotReceiving { .. }) {
            break;
        }
    }
    for node in [&c, &a, &b] {
        soon("the end", node.stop()).await.unwrap();
        soon("the second end", node.stop()).await.unwrap();
    }
}

/// A node can stop during a transfer whose target never receives `TimeoutNow`, and while it invites
/// an unreachable node.
#[tokio::test]
async fn stop_during_leadership_transfer_and_membership_change() {
    for changes in [false, true] {
        let network = MemoryNetwork::new();
        let nodes = common::three(&network).await;
        let leader = soon("a leader", common::leader(&nodes)).await;
        for other in nodes.iter().filter(|node| node.id() != leader.id()) {
            network.lose(leader.id(), other.id(), |envelope| {
                format!("{:?}", envelope.body).contains("TimeoutNow")
            });
        }
        let call = tokio::spawn({
            let node = leader.clone();
            async move {
                match changes {
                    true => node.add_voter("nobody:1").await.is_err(),
                    false => node.transfer_leadership(None).await.is_err(),
                }
            }
        });
        until(&leader, |status| status.waiting_calls > 0).await;
        soon("the end", leader.stop()).await.unwrap();
        soon("the second end", leader.stop()).await.unwrap();
        assert!(soon("an answer", call).await.unwrap());
    }
}

/// The bug: a late or lost chunk restarted the whole transfer, which on a slow link never finished.
/// Here every tenth chunk is lost. The received offset never decreases, and the transfer finishes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chunk_timeout_resumes() {
    let network = MemoryNetwork::new();
    let directory = tempfile::tempdir().unwrap();
    let (a, b) = one_away(&network, &directory).await;
    let leads = if a.status().await.state == "leader" { a.clone() } else { b.clone() };
    until(&leads, |status| status.first > 60).await;

    let chunks = Arc::<AtomicU64>::default();
    let lost = Arc::<AtomicU64>::default();
    let kept = Arc::<Mutex<Vec<((&str, u64), u64)>>>::default();
    for from in ["a", "b"] {
        let chunks = Arc::clone(&chunks);
        let lost = Arc::clone(&lost);
        network.lose(from, "c", move |envelope| {
            let is_chunk = matches!(envelope.body, Body::Piece(_));
            let is_lost = is_chunk && chunks.fetch_add(1, Ordering::SeqCst) % 10 == 4;
            lost.fetch_add(u64::from(is_lost), Ordering::SeqCst);
            is_lost
        });
        let kept = Arc::clone(&kept);
        network.lose("c", from, move |envelope| {
            if let Body::Got(got) = &envelope.body
                && got.progress == Progress::Gap
            {
                kept.lock().unwrap().push(((from, got.transfer), got.kept));
            }
            false
        });
    }
    let (c, mut events) = blocks(&network, &directory, "c").await;
    loop {
        let blocked = soon("a snapshot", events.next()).await.expect("it goes on");
        if matches!(blocked, Event::SnapshotInstalled { .. }) {
            break;
        }
    }
    assert!(lost.load(Ordering::SeqCst) >= 3, "{lost:?} of {chunks:?} pieces were lost");
    let kept = kept.lock().unwrap().clone();
    assert!(!kept.is_empty(), "it is said where something is missing");
    let goes_back = kept.windows(2).find(|pair| pair[0].0 == pair[1].0 && pair[0].1 > pair[1].1);
    assert_eq!(goes_back, None, "{kept:?}");
    assert!(
        soon("a read", c.read(Consistency::Linearizable, |m| m.blocks.len())).await.unwrap() >= 104
    );
}
