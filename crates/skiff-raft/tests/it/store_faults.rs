//! Stores that panic or hang.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicBool, Ordering},
    mpsc,
};

use skiff::{
    Node,
    core::{Entry, Index, Position, Write},
    storage::{
        Done, Identity, LogReader, LogStore, MemoryPersistence, Opening, Persistence, Recovered,
        SnapshotMeta, SnapshotSink, SnapshotSource, SnapshotStore, Store, StoreError, Written,
    },
};

use crate::common::{self, Counter, soon};

/// A log whose reader panics.
struct Unreadable(Box<dyn LogStore>);

impl LogStore for Unreadable {
    fn load(&mut self) -> Result<Recovered, StoreError> {
        self.0.load()
    }

    fn write(&mut self, write: Write, done: Done) -> Result<Written, StoreError> {
        self.0.write(write, done)
    }

    fn reader(&self) -> Arc<dyn LogReader> {
        Arc::new(Panics)
    }

    fn identify(&mut self, identity: &Identity) -> Result<(), StoreError> {
        self.0.identify(identity)
    }
}

struct Panics;

impl LogReader for Panics {
    fn read(&self, from: Index, _: Index, _: usize) -> Result<Vec<Entry>, StoreError> {
        panic!("cannot read {from}");
    }
}

/// A store that outlives its node, and whose reads can be made to panic.
struct Kept {
    store: Arc<MemoryPersistence>,
    readable: bool,
}

impl Persistence for Kept {
    fn open(&self, opening: &Opening) -> Result<Store, StoreError> {
        let store = self.store.open(opening)?;
        if self.readable {
            return Ok(store);
        }
        Ok(Store { log: Box::new(Unreadable(store.log)), ..store })
    }
}

/// The node must not wait for ever for a read that panicked.
#[tokio::test]
async fn a_store_that_panics_at_reading_stops_the_node() {
    let store = Arc::new(MemoryPersistence::new());
    let start = |readable| {
        let builder = Node::builder().state_machine(Counter::default()).id("a").bootstrap();
        builder.persistence(Kept { store: Arc::clone(&store), readable }).start()
    };
    let node = start(true).await.unwrap();
    soon("ready", node.ready()).await.unwrap();
    assert_eq!(soon("a response", node.command(1)).await.unwrap(), 1);
    node.stop().await.unwrap();
    let node = start(false).await.unwrap();
    let error = soon("the end", node.stopped()).await.unwrap_err();
    assert!(error.to_string().contains("store"), "{error}");
}

/// An in-memory store, with switches for the faults of its snapshots.
#[derive(Clone, Default)]
struct SnapshotFaults {
    panics_at_writing: Arc<AtomicBool>,
    has_lost_snapshots: Arc<AtomicBool>,
}

impl SnapshotFaults {
    /// Starts a node on this store, and applies one command.
    async fn start(&self) -> Node<Counter> {
        let builder = Node::builder().state_machine(Counter::default()).bootstrap();
        let node = builder.persistence(self.clone()).start().await.unwrap();
        soon("ready", node.ready()).await.unwrap();
        assert_eq!(soon("a response", node.command(1)).await.unwrap(), 1);
        node
    }
}

impl Persistence for SnapshotFaults {
    fn open(&self, opening: &Opening) -> Result<Store, StoreError> {
        let store = MemoryPersistence::new().open(opening)?;
        let snapshots = Arc::new(FaultySnapshots { store: store.snapshots, faults: self.clone() });
        Ok(Store { snapshots, ..store })
    }
}

struct FaultySnapshots {
    store: Arc<dyn SnapshotStore>,
    faults: SnapshotFaults,
}

impl SnapshotStore for FaultySnapshots {
    fn create(&self, meta: &SnapshotMeta) -> Result<Box<dyn SnapshotSink>, StoreError> {
        assert!(!self.faults.panics_at_writing.load(Ordering::Relaxed), "store bug");
        self.store.create(meta)
    }

    fn open(&self, position: Position) -> Result<Box<dyn SnapshotSource>, StoreError> {
        if self.faults.has_lost_snapshots.load(Ordering::Relaxed) {
            return Err(StoreError::Other("no such snapshot".to_owned()));
        }
        self.store.open(position)
    }

    fn positions(&self) -> Result<Vec<Position>, StoreError> {
        if self.faults.has_lost_snapshots.load(Ordering::Relaxed) {
            return Ok(Vec::new());
        }
        self.store.positions()
    }
}

/// A node that ran on would wait for that snapshot for ever, and never compact its log again.
#[tokio::test]
async fn a_store_that_panics_at_writing_a_snapshot_stops_the_node() {
    let faults = SnapshotFaults::default();
    let node = faults.start().await;
    faults.panics_at_writing.store(true, Ordering::Relaxed);
    soon("a failure", node.snapshot()).await.unwrap_err();
    let error = soon("the end", node.stopped()).await.unwrap_err();
    assert!(error.to_string().contains("the snapshot store panicked"), "{error}");
}

/// A node that stops replaces a lost snapshot. Its caller must learn if the state was not saved.
#[tokio::test]
async fn a_store_that_panics_at_the_final_snapshot_fails_the_stop() {
    let faults = SnapshotFaults::default();
    let node = faults.start().await;
    faults.panics_at_writing.store(true, Ordering::Relaxed);
    faults.has_lost_snapshots.store(true, Ordering::Relaxed);
    let error = soon("the end", node.stop()).await.unwrap_err();
    assert!(error.to_string().contains("the snapshot store panicked"), "{error}");
}

/// An in-memory log that is slow to close.
struct SlowToClose {
    log: Box<dyn LogStore>,
    closing: tokio::sync::mpsc::UnboundedSender<()>,
    go_on: Arc<Mutex<mpsc::Receiver<()>>>,
}

impl LogStore for SlowToClose {
    fn load(&mut self) -> Result<Recovered, StoreError> {
        self.log.load()
    }

    fn write(&mut self, write: Write, done: Done) -> Result<Written, StoreError> {
        self.log.write(write, done)
    }

    fn reader(&self) -> Arc<dyn LogReader> {
        self.log.reader()
    }

    fn identify(&mut self, identity: &Identity) -> Result<(), StoreError> {
        self.log.identify(identity)
    }
}

impl Drop for SlowToClose {
    fn drop(&mut self) {
        let _gone = self.closing.send(());
        let _gone = self.go_on.lock().unwrap().recv_timeout(common::TIMEOUT);
    }
}

struct SlowStore {
    closing: tokio::sync::mpsc::UnboundedSender<()>,
    go_on: Arc<Mutex<mpsc::Receiver<()>>>,
}

impl Persistence for SlowStore {
    fn open(&self, opening: &Opening) -> Result<Store, StoreError> {
        let store = MemoryPersistence::new().open(opening)?;
        let closing = self.closing.clone();
        let go_on = Arc::clone(&self.go_on);
        let log = Box::new(SlowToClose { log: store.log, closing, go_on });
        Ok(Store { log, ..store })
    }
}

/// A hung disk delays the shutdown, but must not block other tasks on the same thread.
#[tokio::test]
async fn slow_log_close_does_not_block_the_runtime() {
    let (closing, mut is_closing) = tokio::sync::mpsc::unbounded_channel();
    let (go_on, gone_on) = mpsc::channel();
    let store = SlowStore { closing, go_on: Arc::new(Mutex::new(gone_on)) };
    let node = Node::builder().state_machine(Counter::default()).persistence(store).bootstrap();
    let node = node.start().await.unwrap();
    soon("ready", node.ready()).await.unwrap();
    let stopping = tokio::spawn({
        let node = node.clone();
        async move { node.stop().await }
    });
    soon("the log to be closed", is_closing.recv()).await.unwrap();
    assert!(!stopping.is_finished(), "the stop waits for the store to be free");
    go_on.send(()).expect("it still waits");
    soon("the end", stopping).await.unwrap().unwrap();
}
