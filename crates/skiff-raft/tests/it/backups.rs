//! Backups of complete nodes, and restores from them.

use std::{fs, path::Path, time::Duration};

use serde::{Deserialize, Serialize};
use skiff::{
    At, Builder, Checkpoint, Client, Consistency, Encoded, MachineError, Malformed, Node, Outcome,
    SnapshotError, SnapshotWriter, Snapshots, StateMachine,
    backup::{BackupError, Restore, RestoreError, Restored, restore},
    transport::MemoryNetwork,
};

use crate::common::{Counter, all_ready, leader, soon, start, until};

fn restore_options(name: &str) -> Restore {
    Restore { name: name.to_owned(), address: name.to_owned(), cluster: None }
}

async fn serve(network: &MemoryNetwork, dir: &Path, name: &str) -> Node<Counter> {
    let node = Node::builder()
        .state_machine(Counter::default())
        .id(name)
        .transport(network.transport())
        .data_dir(dir)
        .forward_commands(true)
        .start()
        .await
        .unwrap();
    soon("ready", node.ready()).await.unwrap();
    node
}

/// Restores on a blocking thread, because a node that shared the worker would miss heartbeats.
async fn restored<M: Snapshots>(file: &Path, dir: &Path) -> Result<Restored, RestoreError> {
    let file = file.to_owned();
    let dir = dir.to_owned();
    let restored =
        tokio::task::spawn_blocking(move || restore::<M>(&file, &dir, &restore_options("r")));
    restored.await.unwrap()
}

/// Three nodes that forward commands, because leadership may move on a busy host.
async fn forwarding(network: &MemoryNetwork) -> Vec<Node<Counter>> {
    let nodes = start(network, &["a", "b", "c"], |builder| builder.forward_commands(true)).await;
    all_ready(&nodes).await;
    nodes
}

fn is_empty(dir: &Path) -> bool {
    fs::read_dir(dir).unwrap().next().is_none()
}

#[tokio::test]
async fn session_resumes_after_restore_from_backup() {
    let network = MemoryNetwork::new();
    let quick = Duration::from_secs(1);
    let nodes = start(&network, &["a", "b"], |builder| builder.command_timeout(quick)).await;
    all_ready(&nodes).await;
    let first = soon("a leader", leader(&nodes)).await;
    let mut session = first.session().await.unwrap();
    assert_eq!(session.command(2).await.unwrap(), 2);
    // This command gets no response, but takes effect after the partition heals, because only the
    // node that has the entry can be elected.
    network.cut("a", "b");
    let error = soon("an answer", session.command(40)).await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::Unknown, "{error}");
    network.heal("a", "b");
    let first = soon("a leader", leader(&nodes)).await;
    until(&first, |status| status.state == "leader" && status.committed == status.last).await;
    assert_eq!(first.read(Consistency::Linearizable, |m| m.value).await.unwrap(), 42);
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("backup");
    let dir = directory.path().join("r");
    let done = soon("a backup", first.backup(&file)).await.unwrap();
    assert!(done.size > 0);
    let error = first.backup(&file).await.unwrap_err();
    assert!(matches!(error, BackupError::Exists { .. }), "{error}");

    let made = restored::<Counter>(&file, &dir).await.unwrap();
    assert_eq!((made.index, made.backed_up), (done.index, done.instance));
    assert_ne!(made.instance, done.instance);
    let node = serve(&MemoryNetwork::new(), &dir, "r").await;
    session.switch_to(&node);
    assert_eq!(soon("an answer", session.retry()).await.unwrap(), 42, "it is not executed again");
    assert_eq!(soon("an answer", session.command(1)).await.unwrap(), 43);
    node.stop().await.unwrap();
    // The restored state survives a restart.
    let node = serve(&MemoryNetwork::new(), &dir, "r").await;
    assert_eq!(node.read(Consistency::Linearizable, |m| m.value).await.unwrap(), 43);
}

/// A position from the old instance is never mistaken for one from the restored instance, although
/// both have an entry with that index and term.
#[tokio::test]
async fn outcome_of_another_instance() {
    let nodes = forwarding(&MemoryNetwork::new()).await;
    let first = soon("a leader", leader(&nodes)).await;
    first.command(1).await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("backup");
    let dir = directory.path().join("r");
    let done = soon("a backup", first.backup(&file)).await.unwrap();
    restored::<Counter>(&file, &dir).await.unwrap();
    let node = serve(&MemoryNetwork::new(), &dir, "r").await;
    for by in 0..5 {
        first.command(by).await.unwrap();
        node.command(by).await.unwrap();
    }
    let status = node.status().await;
    let theirs = first.status().await;
    let index = status.committed.min(theirs.committed);
    assert!(index > done.index.0, "both have gone on");
    for term in (done.term.0..=theirs.term).chain([status.term]) {
        let position = skiff::EntryPosition {
            instance: done.instance,
            term: skiff::Term(term),
            index: skiff::Index(index),
        };
        assert_eq!(node.outcome(position).await.unwrap(), skiff::CommitStatus::OtherInstance);
        assert_ne!(first.outcome(position).await.unwrap(), skiff::CommitStatus::OtherInstance);
    }
}

#[tokio::test]
async fn cancelled_backup_leaves_no_partial_file() {
    let network = MemoryNetwork::new();
    let nodes = forwarding(&network).await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("backup");
    for nth in 0..20 {
        let timeout = Duration::from_micros(nth * 150);
        if tokio::time::timeout(timeout, nodes[0].backup(&file)).await.is_ok() {
            fs::remove_file(&file).unwrap();
        }
        // The next backup first waits for the disk operations of the cancelled one.
        soon("the next", nodes[0].backup(&directory.path().join("next"))).await.unwrap();
        fs::remove_file(directory.path().join("next")).unwrap();
        if file.exists() {
            skiff_wal::backup::Backup::open(&file).unwrap();
            fs::remove_file(&file).unwrap();
        }
    }
    drop(nodes);
}

/// Each chunk arrives in time, but the whole backup does not.
#[tokio::test]
async fn slow_backup_times_out_and_leaves_no_file() {
    let network = MemoryNetwork::new();
    // One byte per second, after the initial burst.
    let slow = |builder: Builder<Counter>| {
        builder.bootstrap().snapshot_rate(1).backup_timeout(Duration::from_millis(300))
    };
    let nodes = start(&network, &["a"], slow).await;
    soon("ready", nodes[0].ready()).await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let error =
        soon("an end", nodes[0].backup(&directory.path().join("backup"))).await.unwrap_err();
    assert!(matches!(error, BackupError::Snapshot(SnapshotError::Timeout)), "{error}");
    assert_eq!(error.outcome(), Outcome::NotApplied);
    let mut status = nodes[0].watch();
    soon("no call to wait", status.wait_for(|status| status.waiting_calls == 0)).await.unwrap();
    assert!(is_empty(directory.path()), "nothing is left");
}

#[tokio::test]
async fn client_backs_up_from_any_reachable_node() {
    let network = MemoryNetwork::new();
    let nodes = forwarding(&network).await;
    nodes[0].stop().await.unwrap();
    let rest: Vec<Node<Counter>> = nodes[1..].to_vec();
    let leads = soon("a leader", leader(&rest)).await;
    leads.command(7).await.unwrap();
    let client =
        Client::<Counter>::with_transport(network.transport(), "skiff", ["a", "b", "c"]).unwrap();
    let client = client.with_timeout(Duration::from_millis(500));
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("backup");
    let mut emitted = Vec::new();
    let copied = client.backup(&file, false, |done, of| emitted.push((done, of)));
    let done = soon("a backup", copied).await.unwrap();
    assert_eq!(emitted.last(), Some(&(done.size, done.size)));
    let error = client.backup(&file, false, |_, _| {}).await.unwrap_err();
    assert!(matches!(error, BackupError::Exists { .. }));
    let again = soon("a backup", client.backup(&file, true, |_, _| {})).await.unwrap();
    assert!(again.index >= done.index);
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1, "nothing else is there");
}

/// A state machine with a different encoding.
#[derive(Default)]
struct Other;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Newer {
    value: i64,
}

impl StateMachine for Newer {
    type Command = i64;
    type Response = i64;
    const VERSION: u32 = 7;

    fn apply(&mut self, by: i64, _: At) -> i64 {
        self.value += by;
        self.value
    }
}

struct Nothing;

impl Encoded for Nothing {
    fn encode(&self) -> Result<bytes::Bytes, Malformed> {
        Ok(bytes::Bytes::new())
    }

    fn decode(_: &bytes::Bytes) -> Result<Self, Malformed> {
        Ok(Self)
    }
}

impl StateMachine for Other {
    type Command = Nothing;
    type Response = Nothing;

    fn apply(&mut self, _: Nothing, _: At) -> Nothing {
        Nothing
    }
}

impl Snapshots for Other {
    fn snapshot(&self) -> Result<SnapshotWriter, MachineError> {
        Ok(Box::new(|_| Ok(())))
    }

    fn restore(
        &mut self,
        _: &mut dyn std::io::Read,
        _: u32,
        _: Checkpoint,
    ) -> Result<(), MachineError> {
        Ok(())
    }
}

#[tokio::test]
async fn restore_rejects_backup_of_incompatible_state_machine() {
    let directory = tempfile::tempdir().unwrap();
    let old = directory.path().join("old");
    let new = directory.path().join("new");
    let network = MemoryNetwork::new();
    let nodes = start(&network, &["a"], |builder| builder.bootstrap()).await;
    soon("ready", nodes[0].ready()).await.unwrap();
    soon("a backup", nodes[0].backup(&old)).await.unwrap();
    let newer = Node::builder().state_machine(Newer::default()).start().await.unwrap();
    soon("ready", newer.ready()).await.unwrap();
    soon("a backup", newer.backup(&new)).await.unwrap();

    let dir = directory.path().join("r");
    let error = restored::<Other>(&old, &dir).await.unwrap_err();
    assert!(matches!(error, RestoreError::OtherMachine { .. }), "{error}");
    let error = restored::<Counter>(&new, &dir).await.unwrap_err();
    assert!(error.to_string().contains("has version 7"), "{error}");
    assert_eq!(error.outcome(), Outcome::NotApplied);
    assert!(!dir.exists());
    // A newer state machine can restore the backup of an older one.
    restored::<Newer>(&old, &dir).await.unwrap();
    let error = restored::<Newer>(&old, &dir).await.unwrap_err();
    assert!(matches!(error, RestoreError::NotEmpty { .. }), "{error}");
    let other = directory.path().join("other");
    fs::create_dir(&other).unwrap();
    assert!(is_empty(&other));
    restored::<Newer>(&old, &other).await.unwrap();
}

#[tokio::test]
async fn a_restore_that_cannot_create_its_directory_removes_the_parents_that_it_created() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("backup");
    let nodes = start(&MemoryNetwork::new(), &["a"], |builder| builder.bootstrap()).await;
    soon("ready", nodes[0].ready()).await.unwrap();
    soon("a backup", nodes[0].backup(&file)).await.unwrap();

    let parent = directory.path().join("new");
    let too_long = parent.join("inner").join("x".repeat(300));
    let error = restored::<Counter>(&file, &too_long).await.unwrap_err();
    assert!(matches!(error, RestoreError::Store(_)), "{error}");
    assert!(!parent.exists());
}
