//! A node that finds its log or its snapshot corrupt saves its state before a restart can lose it.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
};

use skiff::{
    Builder, Consistency, Cursor, FeedItem, Host, Node, Status,
    core::{Entry, Index, Position, Write},
    storage::{
        Done, FeedStore, Identity, LogReader, LogStore, MemoryPersistence, Opening, Persistence,
        Recovered, SnapshotMeta, SnapshotSink, SnapshotSource, SnapshotStore, Store, StoreError,
        Written,
    },
    transport::MemoryNetwork,
};
use skiff_test_support::free_address;
use skiff_wal::inspect::inspect;
use tempfile::tempdir;

use crate::common::{Counter, eventually, soon, until};

const COMMANDS: i64 = 20;
/// The entry of an early command.
const CORRUPT: u64 = 8;

/// A store in memory that outlives its node, with faults that a test switches on.
#[derive(Clone, Default)]
struct Faulty {
    store: Arc<MemoryPersistence>,
    faults: Arc<Faults>,
}

#[derive(Default)]
struct Faults {
    /// The entry that cannot be read, or zero.
    corrupt: AtomicU64,
    /// Whether the store reports that entry before the node reads it.
    is_reported: AtomicBool,
    refuses_snapshots: AtomicBool,
}

/// One part of a [`Faulty`] store.
struct Part<T> {
    inner: T,
    faults: Arc<Faults>,
}

impl Faulty {
    fn builder(&self) -> Builder<Counter> {
        let builder = Node::builder().state_machine(Counter::default()).id("a");
        builder.transport(MemoryNetwork::new().transport()).persistence(self.clone()).bootstrap()
    }

    fn report_corruption(&self) {
        self.faults.corrupt.store(CORRUPT, SeqCst);
        self.faults.is_reported.store(true, SeqCst);
    }
}

impl Persistence for Faulty {
    fn open(&self, opening: &Opening) -> Result<Store, StoreError> {
        let store = self.store.open(opening)?;
        let log = Box::new(Part { inner: store.log, faults: Arc::clone(&self.faults) });
        let snapshots = Arc::new(Part { inner: store.snapshots, faults: Arc::clone(&self.faults) });
        Ok(Store { log, snapshots, ..store })
    }
}

impl LogStore for Part<Box<dyn LogStore>> {
    fn load(&mut self) -> Result<Recovered, StoreError> {
        self.inner.load()
    }

    fn write(&mut self, write: Write, done: Done) -> Result<Written, StoreError> {
        self.inner.write(write, done)
    }

    fn reader(&self) -> Arc<dyn LogReader> {
        Arc::new(Part { inner: self.inner.reader(), faults: Arc::clone(&self.faults) })
    }

    fn feed(&self) -> Arc<dyn FeedStore> {
        self.inner.feed()
    }

    fn identify(&mut self, identity: &Identity) -> Result<(), StoreError> {
        self.inner.identify(identity)
    }
}

impl LogReader for Part<Arc<dyn LogReader>> {
    fn read(&self, from: Index, to: Index, bytes_max: usize) -> Result<Vec<Entry>, StoreError> {
        let entries = self.inner.read(from, to, bytes_max)?;
        let corrupt = Index(self.faults.corrupt.load(SeqCst));
        if entries.iter().any(|entry| entry.index == corrupt) {
            let reason = "an entry's checksum is wrong".to_owned();
            let index = Some(corrupt);
            return Err(StoreError::Corrupt { path: "log".into(), offset: 0, index, reason });
        }
        Ok(entries)
    }

    fn corrupt_through(&self) -> Option<Index> {
        let corrupt = Index(self.faults.corrupt.load(SeqCst));
        let is_in_log = self.inner.read(corrupt, corrupt.next(), 1).is_ok();
        (is_in_log && self.faults.is_reported.load(SeqCst)).then_some(corrupt)
    }
}

impl SnapshotStore for Part<Arc<dyn SnapshotStore>> {
    fn create(&self, meta: &SnapshotMeta) -> Result<Box<dyn SnapshotSink>, StoreError> {
        if self.faults.refuses_snapshots.load(SeqCst) {
            return Err(StoreError::Full { path: "snapshots".into() });
        }
        self.inner.create(meta)
    }

    fn open(&self, position: Position) -> Result<Box<dyn SnapshotSource>, StoreError> {
        self.inner.open(position)
    }

    fn positions(&self) -> Result<Vec<Position>, StoreError> {
        self.inner.positions()
    }
}

async fn after_commands(builder: Builder<Counter>) -> Node<Counter> {
    let node = builder.start().await.unwrap();
    for _ in 0..COMMANDS {
        node.command(1).await.unwrap();
    }
    node
}

async fn has_all_commands(node: &Node<Counter>) {
    let read = async || node.read(Consistency::Linearizable, |counter| counter.value).await;
    assert_eq!(eventually("a read", read).await, COMMANDS);
}

fn is_unsaved(status: &Status) -> bool {
    status.conditions.iter().any(|condition| condition.code == "data-unsaved")
}

#[tokio::test(start_paused = true)]
async fn corruption_that_the_store_reports_is_a_condition_until_a_snapshot_covers_it() {
    let store = Faulty::default();
    let node = after_commands(store.builder()).await;
    store.faults.refuses_snapshots.store(true, SeqCst);
    store.report_corruption();
    assert_eq!(until(&node, is_unsaved).await.first, 2);

    store.faults.refuses_snapshots.store(false, SeqCst);
    let saved = until(&node, |status| !is_unsaved(status)).await;
    assert_eq!(saved.first, CORRUPT + 1, "the intact entries stay");
    node.stop().await.unwrap();
    has_all_commands(&store.builder().start().await.unwrap()).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_stops_with_unsaved_data_saves_it_or_fails() {
    for has_space in [true, false] {
        let store = Faulty::default();
        let node = after_commands(store.builder()).await;
        store.faults.refuses_snapshots.store(true, SeqCst);
        let mut events = node.events();
        store.report_corruption();
        let is_aborted = |event| matches!(event, skiff::Event::SnapshotAborted { .. });
        while !is_aborted(soon("an event", events.next()).await.unwrap()) {}

        store.faults.refuses_snapshots.store(!has_space, SeqCst);
        let stopped = node.stop().await;
        if has_space {
            stopped.unwrap();
            has_all_commands(&store.builder().start().await.unwrap()).await;
        } else {
            assert!(stopped.unwrap_err().is_damage());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_sole_voter_that_cannot_read_its_log_for_a_learner_keeps_its_writes() {
    let store = Faulty::default();
    let network = MemoryNetwork::new();
    let builder = || store.builder().transport(network.transport());
    after_commands(builder()).await.stop().await.unwrap();
    // After a restart, no entry is cached.
    let node = builder().start().await.unwrap();
    has_all_commands(&node).await;
    store.faults.corrupt.store(CORRUPT, SeqCst);

    let learner = Node::builder().state_machine(Counter::default()).id("b").learner();
    let learner = learner.transport(network.transport()).peers(["a"]).start().await.unwrap();
    node.join("b");
    has_all_commands(&learner).await;
    node.stop().await.unwrap();
    has_all_commands(&builder().start().await.unwrap()).await;
}

fn newest_snapshot(dir: &Path) -> PathBuf {
    inspect(dir).unwrap().snapshot_files().pop().unwrap()
}

/// Deletes the newest snapshot, then overwrites its successor, and each time waits for a new one.
async fn spoil_snapshots(node: &Node<Counter>, dir: &Path) {
    let index = node.snapshot().await.unwrap().index;
    until(node, |status| status.first > index.0).await;
    let is_replaced = async || {
        let newest = inspect(dir).unwrap().snapshots().pop();
        newest.is_some_and(|(_, meta)| meta.is_ok_and(|meta| meta.position.index >= index))
    };
    fs::remove_file(newest_snapshot(dir)).unwrap();
    // An awake group checks its files every second.
    let is_saved = async || {
        let _wakes = node.command(0).await;
        is_replaced().await
    };
    eventually("a snapshot in place of the deleted one", is_saved).await;
    fs::write(newest_snapshot(dir), "overwritten").unwrap();
    eventually("a snapshot in place of the corrupt one", is_saved).await;
}

#[tokio::test]
async fn a_node_replaces_a_deleted_or_corrupt_snapshot() {
    let dir = tempdir().unwrap();
    let builder = || on_disk(dir.path());
    let node = after_commands(builder()).await;
    spoil_snapshots(&node, dir.path()).await;
    node.stop().await.unwrap();
    has_all_commands(&builder().start().await.unwrap()).await;
}

#[tokio::test]
async fn a_group_replaces_a_deleted_or_corrupt_snapshot() {
    let dir = tempdir().unwrap();
    let start = async || {
        Host::builder().id("a").listen(free_address()).data_dir(dir.path()).start().await.unwrap()
    };
    let group = |host: &Host| {
        let builder = host.group(7).state_machine(Counter::default());
        builder.snapshot_after(None, None).log_keep(0, 0).bootstrap()
    };
    let host = start().await;
    let node = after_commands(group(&host)).await;
    let group_dir = dir.path().join("groups/7");
    spoil_snapshots(&node, &group_dir).await;

    // Only the check at shutdown can notice this.
    fs::remove_file(newest_snapshot(&group_dir)).unwrap();
    host.stop().await.unwrap();
    let host = start().await;
    has_all_commands(&group(&host).start().await.unwrap()).await;
}

fn on_disk(dir: &Path) -> Builder<Counter> {
    let builder = Node::builder().state_machine(Counter::default()).data_dir(dir);
    builder.snapshot_after(None, None).log_keep(0, 0).bootstrap()
}

/// Deletes the log's segments, or replaces each by a file of the same size.
fn displace_segments(dir: &Path, replaces: bool) {
    let mut count = 0;
    let files: Vec<_> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    for file in files {
        let name = file.file_name().unwrap().to_str().unwrap();
        if name.strip_prefix("log-").is_some_and(|number| number.parse::<u64>().is_ok()) {
            let size = file.metadata().unwrap().len();
            fs::remove_file(&file).unwrap();
            if replaces {
                fs::File::create(&file).unwrap().set_len(size).unwrap();
            }
            count += 1;
        }
    }
    assert!(count > 0, "no segment in {}", dir.display());
}

#[track_caller]
fn assert_saved(dir: &Path) {
    let (_, meta) = inspect(dir).unwrap().snapshots().pop().unwrap();
    assert!(meta.unwrap().position.index.0 > COMMANDS.unsigned_abs());
}

#[cfg(unix)]
#[tokio::test]
async fn a_node_whose_segment_is_displaced_just_before_its_stop_saves_its_state() {
    for replaces in [false, true] {
        let dir = tempdir().unwrap();
        let node = after_commands(on_disk(dir.path())).await;
        displace_segments(dir.path(), replaces);
        node.stop().await.unwrap();
        assert_saved(dir.path());
    }
}

#[tokio::test]
async fn a_group_whose_segment_is_deleted_just_before_its_stop_saves_its_state() {
    let dir = tempdir().unwrap();
    let host = Host::builder().id("a").listen(free_address()).data_dir(dir.path());
    let host = host.start().await.unwrap();
    let _node = after_commands(host.group(7).state_machine(Counter::default()).bootstrap()).await;
    displace_segments(&dir.path().join("journal"), false);
    host.stop().await.unwrap();
    assert_saved(&dir.path().join("groups/7"));
}

#[tokio::test]
async fn only_a_deleted_directory_excuses_a_failed_save_at_a_stop() {
    /// A store on disk whose snapshots can be refused.
    struct OnDisk(PathBuf, Arc<Faults>);

    impl Persistence for OnDisk {
        fn open(&self, opening: &Opening) -> Result<Store, StoreError> {
            let store = skiff::disk::DiskPersistence::new(&self.0).open(opening)?;
            let snapshots = Arc::new(Part { inner: store.snapshots, faults: Arc::clone(&self.1) });
            Ok(Store { snapshots, ..store })
        }
    }

    for deletes_directory in [false, true] {
        let root = tempdir().unwrap();
        let dir = root.path().join("data");
        let faults = Arc::new(Faults::default());
        let builder = Node::builder().state_machine(Counter::default()).log_keep(0, 0);
        let builder = builder.persistence(OnDisk(dir.clone(), Arc::clone(&faults)));
        let node = after_commands(builder.bootstrap()).await;
        faults.refuses_snapshots.store(true, SeqCst);
        if deletes_directory {
            fs::remove_dir_all(&dir).unwrap();
        } else {
            displace_segments(&dir, false);
        }
        until(&node, is_unsaved).await;
        let stopped = node.stop().await;
        if deletes_directory {
            stopped.unwrap();
        } else {
            assert!(stopped.unwrap_err().is_damage());
        }
    }
}

/// The commands that a feed delivers from `cursor` on, up to the applied index or the first gap.
async fn delivered(node: &Node<Counter>, cursor: Cursor) -> Vec<u64> {
    let mut indexes = Vec::new();
    let Ok(mut feed) = node.feed_from(cursor).await else { return indexes };
    while feed.cursor().index() < node.applied() {
        match soon("an item", feed.next()).await {
            Ok(Some(FeedItem::Command { at, .. })) => indexes.push(at.index.0),
            Ok(Some(_)) => {}
            Ok(None) | Err(_) => break,
        }
    }
    indexes
}

#[tokio::test(start_paused = true)]
async fn a_sole_node_loses_only_the_corrupt_command_of_a_held_feed() {
    let store = Faulty::default();
    let node = after_commands(store.builder()).await;
    node.hold_feed("outbox", Cursor::START).await.unwrap();
    let all = delivered(&node, Cursor::START).await;
    let (before, rest) = all.split_at(12);
    let corrupt = rest[0];
    store.faults.corrupt.store(corrupt, SeqCst);
    store.faults.is_reported.store(true, SeqCst);
    until(&node, |status| status.first == corrupt + 1 && !is_unsaved(status)).await;
    assert_eq!(delivered(&node, Cursor::START).await, before);

    node.stop().await.unwrap();
    let node = store.builder().start().await.unwrap();
    node.replayed().await.unwrap();
    assert_eq!(delivered(&node, Cursor::START).await, before);
    let after = Cursor::new(node.cursor().instance(), Index(corrupt));
    assert_eq!(delivered(&node, after).await, rest[1..]);
}

#[tokio::test(start_paused = true)]
async fn a_feed_that_finds_a_corrupt_command_delivers_those_before_it() {
    let store = Faulty::default();
    let node = after_commands(store.builder()).await;
    let all = delivered(&node, Cursor::START).await;
    node.hold_feed("outbox", Cursor::START).await.unwrap();
    store.faults.corrupt.store(all[12], SeqCst);
    assert_eq!(delivered(&node, Cursor::START).await, all[..12]);
}
