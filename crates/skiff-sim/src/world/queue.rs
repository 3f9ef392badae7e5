//! Simulated time, and the queue of future events.

use std::{cmp::Reverse, collections::BinaryHeap, mem};

use bytes::Bytes;
use skiff_replica::{
    CommandMode, FeedTask, Input, Instant, LinkId, LocalCommand, LocalRequest, Token, core::LoadId,
};

use crate::plan::Restriction;

pub(crate) enum Event {
    /// A node starts.
    Start,
    /// A node resumes after a pause.
    Resume,
    /// A busy process handles its buffered events.
    Turn,
    /// The log's background thread records the synced position.
    RecordSynced,
    Process(ProcessEvent),
    Client(ClientEvent),
    /// The plan's action with this number begins.
    Action(usize),
    /// That action's duration has passed.
    ActionEnds(usize),
    /// The transports look for silent connections.
    Keepalive,
    /// The fault phase ends, and the liveness check begins.
    Heal,
    /// The liveness check takes its next step.
    Probe,
}

/// An event that waits while its process is paused or busy.
pub(crate) enum ProcessEvent {
    /// The replica's deadline may have passed.
    Wake,
    Input(Box<Input>),
    Request {
        token: Token,
        request: Box<LocalRequest>,
        deadline: Instant,
    },
    /// Commands with the tokens from this one on.
    Commands(Token, Vec<LocalCommand>),
    /// The node is given this peer's address.
    Join(usize),
    /// The node attempts an outbound connection.
    Dial(LinkId),
    Connected {
        connection: usize,
        link: LinkId,
    },
    Disconnected(LinkId),
    Message {
        connection: usize,
        link: LinkId,
        bytes: Bytes,
    },
    LogJobDone,
    MachineJobDone,
    SnapshotJobDone,
    /// A snapshot chunk was read.
    ChunkRead {
        /// The ID of the transfer.
        transfer: u64,
        /// The start of the chunk in the snapshot, in bytes.
        offset: u64,
    },
    /// Old entries were read.
    Loaded(LoadId),
    PollFreeSpace,
    /// A task for the copy of a held feed completes.
    FeedTask(Box<FeedTask>),
    RestrictionBegins(Restriction),
    RestrictionEnds(Restriction),
    TrimLog,
    /// The driver wakes for its periodic work, and so finds a delayed report of an applied batch.
    Tick,
}

impl ProcessEvent {
    /// A local request, in the form in which the real driver passes it to the replica.
    pub(crate) fn request(token: Token, request: LocalRequest, deadline: Instant) -> Self {
        let (command, mode) = match request {
            LocalRequest::Command(command) => (command, CommandMode::Plain),
            LocalRequest::OrderedCommand(command) => (command, CommandMode::Ordered),
            LocalRequest::IndexedCommand(command) => (command, CommandMode::Indexed),
            request => return Self::Request { token, request: Box::new(request), deadline },
        };
        Self::Commands(token, vec![LocalCommand::new(command, mode, deadline)])
    }
}

pub(crate) enum ClientEvent {
    /// A client sends the planned request with this number.
    Call(usize),
    /// A client retries a planned request.
    Retry(PlannedTry),
    /// The session client with this number takes its next step.
    Session(usize),
    /// A client queries the commit status of the in-doubt command with this number.
    QueryStatus(usize),
    /// The backup with this number requests its next chunk.
    Backup(usize),
}

/// One try of a planned request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PlannedTry {
    /// The request's number in the plan.
    pub(crate) number: usize,
    /// The number of earlier tries.
    pub(crate) tries: u32,
}

impl From<ProcessEvent> for Event {
    fn from(event: ProcessEvent) -> Self {
        Self::Process(event)
    }
}

impl From<ClientEvent> for Event {
    fn from(event: ClientEvent) -> Self {
        Self::Client(event)
    }
}

pub(crate) struct Item {
    pub(crate) at: u64,
    pub(crate) node: usize,
    /// The node's [incarnation](Queue::incarnation) when the event was scheduled.
    pub(crate) incarnation: u32,
    pub(crate) event: Event,
}

/// An item's place in the queue. Keys are compared field by field, in this order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    /// The simulated time of the event, in nanoseconds.
    at: u64,
    /// Keeps simultaneous events in the order of their scheduling.
    sequence: u64,
    /// The item's index in `Queue::slots`.
    slot: usize,
}

#[derive(Default)]
pub(crate) struct Queue {
    now: u64,
    /// Items are large, so they stay in their slots, and the heap contains only their keys.
    heap: BinaryHeap<Reverse<Key>>,
    slots: Vec<Option<Item>>,
    free: Vec<usize>,
    sequence: u64,
    incarnations: Vec<u32>,
}

impl Queue {
    pub(crate) fn new(nodes: usize) -> Self {
        Self { incarnations: vec![0; nodes], ..Self::default() }
    }

    pub(crate) const fn now(&self) -> u64 {
        self.now
    }

    /// How many of the node's processes have ended. Events for an ended process are dropped.
    pub(crate) fn incarnation(&self, node: usize) -> u32 {
        self.incarnations[node]
    }

    pub(crate) fn process_ended(&mut self, node: usize) {
        self.incarnations[node] += 1;
    }

    pub(crate) fn at(&mut self, at: u64, node: usize, event: impl Into<Event>) {
        self.sequence += 1;
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        let incarnation = self.incarnation(node);
        self.slots[slot] = Some(Item { at, node, incarnation, event: event.into() });
        self.heap.push(Reverse(Key { at, sequence: self.sequence, slot }));
    }

    pub(crate) fn after(&mut self, delay: u64, node: usize, event: impl Into<Event>) {
        self.at(self.now.saturating_add(delay), node, event);
    }

    /// Completes the disk jobs in flight within `delay`, however slow the disks were.
    pub(crate) fn expedite_disks(&mut self, delay: u64) {
        use ProcessEvent::{ChunkRead, Loaded, LogJobDone, SnapshotJobDone};
        let mut keys = mem::take(&mut self.heap).into_vec();
        for Reverse(Key { at, slot, .. }) in &mut keys {
            let Some(item) = &mut self.slots[*slot] else { continue };
            if let Event::Process(LogJobDone | SnapshotJobDone | ChunkRead { .. } | Loaded(_)) =
                item.event
            {
                item.at = item.at.min(self.now + delay);
                *at = item.at;
            }
        }
        self.heap = keys.into();
    }

    /// Takes the next event, and advances the time to it.
    pub(crate) fn pop(&mut self) -> Option<Item> {
        let Reverse(Key { at, slot, .. }) = self.heap.pop()?;
        self.now = self.now.max(at);
        self.free.push(slot);
        self.slots[slot].take()
    }

    pub(crate) fn len(&self) -> usize {
        self.heap.len()
    }
}
