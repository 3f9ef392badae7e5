//! Full disks as the driver sees them. The driver checks the free space itself, and never blocks on
//! that check.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
};

use skiff::{
    CommandError, Consistency, Event, Events, Node, Outcome,
    core::{Entry, Index, Write},
    storage::{
        DiskSpace, Done, Identity, LogReader, LogStore, MemoryPersistence, Opening, Persistence,
        Recovered, Store, StoreError, Written,
    },
};

use crate::common::{Counter, eventually, soon};

/// An in-memory store whose free space the test controls.
#[derive(Clone, Default)]
struct Gauged(Arc<Gauge>);

#[derive(Default)]
struct Gauge {
    free: AtomicU64,
    log: AtomicU64,
    segment: AtomicU64,
    /// Makes the free-space check panic, so that the free space is unknown.
    panics: AtomicBool,
    refuses: AtomicBool,
    refused: AtomicUsize,
    looks: AtomicUsize,
}

struct Log(Box<dyn LogStore>, Arc<Gauge>);

struct Reader(Arc<dyn LogReader>, Arc<Gauge>);

impl Persistence for Gauged {
    fn open(&self, opening: &Opening) -> Result<Store, StoreError> {
        let store = MemoryPersistence::new().open(opening)?;
        let log = Box::new(Log(store.log, Arc::clone(&self.0)));
        Ok(Store { log, ..store })
    }
}

impl LogStore for Log {
    fn load(&mut self) -> Result<Recovered, StoreError> {
        self.0.load()
    }

    fn write(&mut self, write: Write, done: Done) -> Result<Written, StoreError> {
        if self.1.refuses.load(Ordering::SeqCst) {
            self.1.refused.fetch_add(1, Ordering::SeqCst);
            return Err(StoreError::Full { path: "/full".into() });
        }
        self.0.write(write, done)
    }

    fn reader(&self) -> Arc<dyn LogReader> {
        Arc::new(Reader(self.0.reader(), Arc::clone(&self.1)))
    }

    fn identify(&mut self, identity: &Identity) -> Result<(), StoreError> {
        self.0.identify(identity)
    }
}

impl LogReader for Reader {
    fn read(&self, from: Index, to: Index, most: usize) -> Result<Vec<Entry>, StoreError> {
        self.0.read(from, to, most)
    }

    fn room(&self) -> Option<DiskSpace> {
        self.1.looks.fetch_add(1, Ordering::SeqCst);
        assert!(!self.1.panics.load(Ordering::SeqCst), "nobody knows");
        let free = self.1.free.load(Ordering::SeqCst);
        let log = self.1.log.load(Ordering::SeqCst);
        let step = self.1.segment.load(Ordering::SeqCst).max(100);
        Some(DiskSpace { path: "/gauged".into(), free, own: 0, total: 1 << 20, step, log })
    }
}

async fn start(store: &Gauged) -> (Node<Counter>, Events) {
    // The reserve plus two allocation steps of 100 bytes makes a minimum of 1,000 free bytes.
    let builder = Node::builder().state_machine(Counter::default()).bootstrap();
    let node = builder.persistence(store.clone()).disk_reserve_bytes(800).build().unwrap();
    let events = node.events();
    let node = node.start().await.unwrap();
    soon("ready", node.ready()).await.unwrap();
    (node, events)
}

async fn wait_for_event(events: &mut Events, wanted: impl Fn(&Event) -> bool) {
    let mut wait_for_event = async || while !wanted(&events.next().await.unwrap()) {};
    soon("an event", wait_for_event()).await;
}

#[tokio::test]
async fn node_detects_full_disk_and_resumes_when_the_condition_clears() {
    let store = Gauged::default();
    store.0.free.store(1_000, Ordering::SeqCst);
    let (node, mut events) = start(&store).await;
    assert_eq!(soon("a response", node.command(1)).await, Ok(1));
    store.0.free.store(999, Ordering::SeqCst);
    wait_for_event(&mut events, |event| matches!(event, Event::Full { .. })).await;
    let error = soon("a refusal", node.command(1)).await.unwrap_err();
    assert!(matches!(error, CommandError::Full { .. }), "{error:?}");
    assert_eq!((error.code(), error.outcome()), ("ENOSPC", Outcome::NotApplied));
    for consistency in [Consistency::Linearizable, Consistency::Local] {
        let read = node.read(consistency, |machine| machine.value);
        assert_eq!(soon("an answer", read).await, Ok(1));
    }
    // If the free space is unknown, the node rejects nothing.
    store.0.panics.store(true, Ordering::SeqCst);
    wait_for_event(&mut events, |event| matches!(event, Event::RoomAgain)).await;
    assert_eq!(soon("a response", node.command(1)).await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn a_feed_hold_can_advance_and_be_released_on_a_full_disk() {
    let store = Gauged::default();
    store.0.free.store(5_000, Ordering::SeqCst);
    let (node, mut events) = start(&store).await;
    node.hold_feed("outbox", skiff::Cursor::START).await.unwrap();
    node.command(1).await.unwrap();
    store.0.free.store(999, Ordering::SeqCst);
    wait_for_event(&mut events, |event| matches!(event, Event::Full { .. })).await;
    node.hold_feed("outbox", node.cursor()).await.unwrap();
    node.release_feed("outbox").await.unwrap();
}

#[derive(Clone, serde::Serialize, serde::Deserialize)]
struct Echo;

impl skiff::StateMachine for Echo {
    type Command = u8;
    type Response = ();
    const EMITS: bool = true;

    fn apply_and_emit(&mut self, item: u8, _: skiff::At, feed: &mut skiff::Emitter<Self>) {
        feed.emit(&item);
    }
}

#[tokio::test(start_paused = true)]
async fn a_relay_goes_on_while_its_advances_are_skipped() {
    let store = Gauged::default();
    store.0.free.store(5_000, Ordering::SeqCst);
    let builder = Node::builder().state_machine(Echo).persistence(store.clone());
    let node = builder.disk_reserve_bytes(800).bootstrap().start().await.unwrap();
    node.hold_feed("outbox", skiff::Cursor::START).await.unwrap();
    for item in 0..10 {
        node.command(item).await.unwrap();
    }
    store.0.free.store(0, Ordering::SeqCst);
    eventually("a full disk", async || node.status().await.disk_full).await;
    let before = node.feed_holds().await.unwrap();
    node.hold_feed("outbox", node.cursor()).await.unwrap();
    assert_eq!(node.feed_holds().await.unwrap(), before);

    let delivered = &std::sync::Mutex::new(Vec::new());
    let has_failed = &AtomicBool::new(false);
    let relay = node.relay("outbox", |_, item: u8| async move {
        tokio::time::sleep(std::time::Duration::from_millis(60)).await;
        if item == 5 && !has_failed.swap(true, Ordering::SeqCst) {
            return Err("try again".to_owned());
        }
        delivered.lock().unwrap().push(item);
        Ok(())
    });
    tokio::time::timeout(std::time::Duration::from_secs(10), relay).await.unwrap_err();
    assert_eq!(*delivered.lock().unwrap(), Vec::from_iter(0..10));
}

/// A node that has restarted knows only a lower bound of its entries' size, which is zero here.
#[tokio::test(start_paused = true)]
async fn a_hold_moves_to_the_end_of_a_log_of_two_segments_on_a_full_disk() {
    let store = Gauged::default();
    store.0.free.store(1 << 30, Ordering::SeqCst);
    store.0.segment.store(16 << 20, Ordering::SeqCst);
    store.0.log.store(32 << 20, Ordering::SeqCst);
    let builder = Node::builder().state_machine(Echo).persistence(store.clone());
    let node = builder.disk_reserve_bytes(800).bootstrap().start().await.unwrap();
    node.hold_feed("outbox", skiff::Cursor::START).await.unwrap();
    for item in 0..10 {
        node.command(item).await.unwrap();
    }
    store.0.free.store(0, Ordering::SeqCst);
    eventually("a full disk", async || node.status().await.disk_full).await;
    let end = node.cursor();
    node.hold_feed("outbox", end).await.unwrap();
    assert_eq!(node.feed_holds().await.unwrap()["outbox"], end);
}

#[tokio::test]
async fn rejected_write_triggers_free_space_check_and_one_event() {
    let store = Gauged::default();
    store.0.free.store(5_000, Ordering::SeqCst);
    let (node, mut events) = start(&store).await;
    store.0.refuses.store(true, Ordering::SeqCst);
    let error = soon("a refusal", node.command_within(1, std::time::Duration::from_millis(200)))
        .await
        .unwrap_err();
    assert_eq!(error.outcome(), Outcome::Unknown, "{error}");
    wait_for_event(&mut events, |event| matches!(event, Event::WriteRefused { .. })).await;
    let mut refusals = 0;
    while refusals == 0 || store.0.refused.load(Ordering::SeqCst) < 4 {
        let error = soon("a refusal", node.command(1)).await.unwrap_err();
        assert!(matches!(&error, CommandError::Full { reason } if reason.contains("in /full")));
        refusals += 1;
        tokio::task::yield_now().await;
    }
    let looks = &store.0.looks;
    let refused = &store.0.refused;
    let looks = looks.load(Ordering::SeqCst);
    let refused = refused.load(Ordering::SeqCst);
    assert!(looks >= 2 && looks <= refused + 3, "{looks} looks, {refused} refused writes");
    store.0.refuses.store(false, Ordering::SeqCst);
    wait_for_event(&mut events, |event| {
        assert!(!matches!(event, Event::WriteRefused { .. }), "it is told once");
        matches!(event, Event::RoomAgain)
    })
    .await;
    soon("ready", node.ready()).await.unwrap();
    // The command in the failed write has taken effect.
    assert_eq!(eventually("a response", async || node.command(1).await).await, 2);
}
