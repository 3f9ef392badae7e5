//! A durable state machine and its log must stay consistent with each other. A failed checkpoint
//! stops the node with an error, and loses no data.

use std::{
    io::Read,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use bytes::Bytes;
use skiff::{
    At, Batch, Checkpoint, Consistency, Event, MachineError, Node, Opened, SnapshotWriter,
    Snapshots, StartError, StateMachine, core::Index, disk::DiskPersistence,
    transport::MemoryNetwork,
};
use skiff_wal::disk::sim::{CrashOutcome, SimDisk};
use tokio::sync::watch;

use crate::common::{soon, until};

const SEGMENT: u64 = 64 << 10;
const NEVER: Duration = Duration::from_secs(3600);

/// A counter's durable data: the value at its checkpoint, and the result of each later batch.
#[derive(Clone, Default)]
struct Kept {
    checkpoint: Option<(Checkpoint, i64)>,
    batches: Vec<(Bytes, i64)>,
}

impl Kept {
    fn value(&self) -> i64 {
        let checkpointed = self.checkpoint.as_ref().map_or(0, |(_, value)| *value);
        self.batches.last().map_or(checkpointed, |(_, value)| *value)
    }

    /// Simulates a crash that loses all but the first `batches` batches.
    fn but(mut self, batches: usize) -> Self {
        self.batches.truncate(batches);
        self
    }
}

/// A counter's storage, with injectable faults.
#[derive(Clone, Default)]
struct Medium {
    kept: Arc<Mutex<Kept>>,
    fails: Arc<Mutex<bool>>,
    /// Checkpoints block while this is locked.
    gate: Arc<Mutex<()>>,
    /// The number of requested checkpoints.
    asked: watch::Sender<usize>,
}

impl Medium {
    fn of(kept: Kept) -> Self {
        Self { kept: Arc::new(Mutex::new(kept)), ..Self::default() }
    }

    fn kept(&self) -> MutexGuard<'_, Kept> {
        self.kept.lock().unwrap()
    }

    fn fail(&self, fails: bool) {
        *self.fails.lock().unwrap() = fails;
    }
}

struct Counter {
    medium: Medium,
}

impl StateMachine for Counter {
    type Command = i64;
    type Response = i64;

    fn apply(&mut self, _: i64, _: At) -> i64 {
        unreachable!("commands come in batches")
    }
}

impl Snapshots for Counter {
    fn apply_batch(&mut self, mut batch: Batch<'_, Self>) -> Result<(), MachineError> {
        let mut kept = self.medium.kept();
        let mut value = kept.value();
        while let Some((by, _)) = batch.next_command()? {
            value += by;
            batch.respond(value);
        }
        kept.batches.push((batch.stored()?, value));
        Ok(())
    }

    fn snapshot(&self) -> Result<SnapshotWriter, MachineError> {
        let value = self.medium.kept().value();
        Ok(Box::new(move |to| to.write_all(&value.to_le_bytes())))
    }

    fn restore(
        &mut self,
        from: &mut dyn Read,
        _: u32,
        checkpoint: Checkpoint,
    ) -> Result<(), MachineError> {
        let mut value = [0; 8];
        from.read_exact(&mut value)?;
        let checkpoint = Some((checkpoint, i64::from_le_bytes(value)));
        *self.medium.kept() = Kept { checkpoint, batches: Vec::new() };
        Ok(())
    }

    fn opened_at(&self) -> Opened {
        let Kept { checkpoint, batches } = self.medium.kept().clone();
        let stored = batches.into_iter().map(|(stored, _)| stored).collect();
        checkpoint.map_or(Opened::Empty, |(checkpoint, _)| Opened::At {
            mark: Box::new(checkpoint),
            stored,
        })
    }

    fn checkpoint(&mut self, checkpoint: Checkpoint) -> Result<(), MachineError> {
        self.medium.asked.send_modify(|asked| *asked += 1);
        let _open = self.medium.gate.lock().unwrap();
        if *self.medium.fails.lock().unwrap() {
            return Err(MachineError::new("the medium is read-only"));
        }
        let mut kept = self.medium.kept();
        *kept = Kept { checkpoint: Some((checkpoint, kept.value())), batches: Vec::new() };
        Ok(())
    }
}

/// Starts a single node with its log on `disk`, its state machine's data on `medium`, and a
/// checkpoint every `every` entries.
async fn start(disk: &SimDisk, medium: &Medium, every: u64) -> Result<Node<Counter>, StartError> {
    let builder = Node::builder().state_machine(Counter { medium: medium.clone() });
    // Each node has its own network, because a copy of a running node has the same name.
    let builder = builder.transport(MemoryNetwork::new().transport());
    let builder = builder
        .id("a")
        .bootstrap()
        .checkpoint_after_entries(every)
        .checkpoint_after_bytes(u64::MAX)
        .checkpoint_when_idle(NEVER);
    let builder = builder.persistence(DiskPersistence::on(disk.clone()).segment_size(SEGMENT));
    let node = builder.start().await?;
    soon("ready", node.ready()).await.unwrap();
    Ok(node)
}

async fn add(node: &Node<Counter>, times: i64) {
    for _ in 0..times {
        node.command(1).await.unwrap();
    }
}

async fn value(node: &Node<Counter>) -> i64 {
    let read = node.read(Consistency::Linearizable, |counter| counter.medium.kept().value());
    soon("a read", read).await.unwrap()
}

/// The disk's contents as they would be if the process were killed now.
fn copy(disk: &SimDisk) -> SimDisk {
    let copy = disk.fork();
    copy.kill();
    copy
}

/// After a power cut at any time, the surviving log has every entry that the state machine stored,
/// however few of the log's last writes and however many of the state machine's survived.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn power_loss_never_leaves_state_machine_ahead_of_log() {
    let disk = SimDisk::new();
    let medium = Medium::default();
    let node = start(&disk, &medium, 16).await.unwrap();
    let (results, mut grows) = watch::channel(0_i64);
    let adding: Vec<_> = (0..4)
        .map(|_| {
            let node = node.clone();
            let results = results.clone();
            tokio::spawn(async move {
                while node.command(1).await.is_ok() {
                    results.send_modify(|results| *results += 1);
                }
            })
        })
        .collect();
    for round in 0..12 {
        let wanted = *grows.borrow() + 5 + round;
        let acknowledged =
            *soon("more", grows.wait_for(|results| *results >= wanted)).await.unwrap();
        let kept = medium.kept().clone();
        let cut = disk.fork();
        cut.crash(|_| CrashOutcome::Drop);
        let batches = match round % 3 {
            0 => kept.batches.len(),
            1 => 0,
            _ => kept.batches.len() / 2,
        };
        let again = start(&cut, &Medium::of(kept.but(batches)), 16).await.unwrap();
        let found = value(&again).await;
        assert!(found >= acknowledged, "{found} of {acknowledged} in round {round}");
        again.stop().await.unwrap();
    }
    node.stop().await.unwrap();
    for one in adding {
        soon("the end", one).await.unwrap();
    }
}

/// The log is replaced by a stale copy, while the engine's file is kept. The log lacks acknowledged
/// entries, so a node that continued would reach a different state at the same index.
#[tokio::test]
async fn state_machine_ahead_of_its_log_is_rejected() {
    for every in [4, u64::MAX] {
        let disk = SimDisk::new();
        let medium = Medium::default();
        let node = start(&disk, &medium, every).await.unwrap();
        add(&node, 10).await;
        let old_log = copy(&disk);
        let old = medium.kept().clone();
        add(&node, 10).await;
        // The state machine is ahead either by its checkpoint or by the batches stored after it.
        let newer = medium.kept().clone();
        node.stop().await.unwrap();
        let error = start(&copy(&old_log), &Medium::of(newer), every).await.unwrap_err();
        let results = error.to_string();
        assert!(results.contains("applied") && results.contains("ends"), "{results}");
        assert!(!error.is_of_another_machine(), "to take the machine away would hide the loss");
        let node = start(&copy(&old_log), &Medium::of(old), every).await.unwrap();
        assert_eq!(value(&node).await, 10);
        node.stop().await.unwrap();
    }
}

/// Two copies of one directory diverge, and the engine's file of one is copied to the other.
#[tokio::test]
async fn state_machine_from_another_log_is_rejected() {
    let disk = SimDisk::new();
    let medium = Medium::default();
    let node = start(&disk, &medium, u64::MAX).await.unwrap();
    let other_log = copy(&disk);
    let begun = medium.kept().clone();
    add(&node, 10).await;
    node.stop().await.unwrap();
    // The checkpoint from this shutdown has the term of the first copy.
    let first = medium.kept().clone();
    let node = start(&other_log, &Medium::of(begun), u64::MAX).await.unwrap();
    add(&node, 10).await;
    node.stop().await.unwrap();
    let error = start(&copy(&other_log), &Medium::of(first.clone()), 4).await.unwrap_err();
    let results = error.to_string();
    let (checkpoint, _) = first.checkpoint.as_ref().unwrap();
    assert!(
        results.contains(&checkpoint.position.to_string())
            && results.contains("restore a log and a state machine"),
        "{results}"
    );
    assert!(error.is_of_another_machine());
    // Without the foreign data, the node rebuilds its state from its own log.
    let node = start(&copy(&other_log), &Medium::default(), 4).await.unwrap();
    assert_eq!(value(&node).await, 10);
    node.stop().await.unwrap();
}

/// A failed checkpoint stops the node and reports the cause. The next start recovers every
/// acknowledged command, however many batches after the last checkpoint survived.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failing_checkpoint_stops_the_node_and_loses_nothing() {
    let disk = SimDisk::new();
    let medium = Medium::default();
    let node = start(&disk, &medium, 4).await.unwrap();
    let mut events = node.events();
    add(&node, 9).await;
    medium.fail(true);
    let mut acknowledged = 9;
    while node.command(1).await.is_ok() {
        acknowledged += 1;
    }
    let error = soon("its end", node.stopped()).await.unwrap_err().to_string();
    assert!(
        error.contains("cannot checkpoint") && error.contains("the medium is read-only"),
        "{error}"
    );
    let results = async {
        loop {
            if let Event::Error(error) = events.next().await.unwrap() {
                return error.to_string();
            }
        }
    };
    assert_eq!(soon("the event", results).await, error);
    drop(node);
    let kept = medium.kept().clone();
    assert!(!kept.batches.is_empty(), "what came since the last mark is all that is of interest");
    for batches in 0..=kept.batches.len() {
        let medium = Medium::of(kept.clone().but(batches));
        let node = start(&copy(&disk), &medium, 4).await.unwrap();
        let found = value(&node).await;
        // The last command was not acknowledged, but may have been applied.
        assert!(found == acknowledged || found == acknowledged + 1, "{found} of {acknowledged}");
        add(&node, 5).await;
        assert_eq!(value(&node).await, found + 5);
        node.stop().await.unwrap();
    }
}

/// `stop` waits for the final checkpoint, so that the state machine is complete at the next start.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[allow(clippy::await_holding_lock, reason = "the machine waits for it, not this task")]
async fn stop_waits_for_the_final_checkpoint() {
    let disk = SimDisk::new();
    let medium = Medium::default();
    let node = start(&disk, &medium, u64::MAX).await.unwrap();
    add(&node, 10).await;
    let last = node.status().await.last;
    until(&node, |status| status.applied == last).await;
    let shut = medium.gate.lock().unwrap();
    let stopping = node.clone();
    let stopping = tokio::spawn(async move { stopping.stop().await });
    let mut asked = medium.asked.subscribe();
    soon("the last mark", asked.wait_for(|asked| *asked > 0)).await.unwrap();
    assert!(!stopping.is_finished());
    drop(shut);
    soon("the stop", stopping).await.unwrap().unwrap();
    let kept = medium.kept().clone();
    assert_eq!((kept.checkpoint.unwrap().0.position.index, kept.batches.len()), (Index(last), 0));
}

/// If the final checkpoint fails, `stop` returns the error, and the log still has every command.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_final_checkpoint_is_reported_and_loses_no_data() {
    let disk = SimDisk::new();
    let medium = Medium::default();
    let node = start(&disk, &medium, u64::MAX).await.unwrap();
    add(&node, 10).await;
    medium.fail(true);
    let error = soon("the stop", node.stop()).await.unwrap_err().to_string();
    assert!(error.contains("cannot checkpoint") && error.contains("read-only"), "{error}");
    drop(node);
    let kept = medium.kept().clone().but(0);
    let node = start(&copy(&disk), &Medium::of(kept), 4).await.unwrap();
    assert_eq!(value(&node).await, 10);
    node.stop().await.unwrap();
}

/// The state machine has stored more than its checkpoint, and those entries are replayed only into
/// the sessions.
#[tokio::test]
async fn a_feed_delivers_the_entries_that_a_crashed_state_machine_had_stored() {
    let disk = SimDisk::new();
    let medium = Medium::default();
    let node = start(&disk, &medium, u64::MAX).await.unwrap();
    let mut session = node.session().await.unwrap();
    session.command(1).await.unwrap();
    node.command(2).await.unwrap();
    session.command(3).await.unwrap();
    let log = copy(&disk);
    let kept = medium.kept().clone();
    node.stop().await.unwrap();
    let node = start(&log, &Medium::of(kept), u64::MAX).await.unwrap();
    let mut feed = node.feed_at_index(Index(0)).await.unwrap();
    node.command(4).await.unwrap();
    for expected in 1..=4 {
        let item = soon("an item", feed.next()).await.unwrap();
        assert!(
            matches!(item, Some(skiff::FeedItem::Command { command, .. }) if command == expected)
        );
    }
    node.stop().await.unwrap();
}
