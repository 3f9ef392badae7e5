//! What is still to happen, in order of time.

use std::{cmp::Reverse, collections::BinaryHeap};

use bytes::Bytes;
use skiff_replica::{Input, Instant, LinkId, Token, core::LoadId, transport::Ask};

/// Something that happens to the world, or to one node.
#[derive(Clone, Debug)]
pub(crate) enum Event {
    /// A node may be due to look at its clock.
    Wake,
    /// A node is to be told of a peer.
    Join(usize),
    /// A node has been told of all peers.
    CloseList,
    /// A node is to be a cluster by itself.
    Bootstrap,
    /// A dialled connection is tried.
    Dial(LinkId),
    /// A connection has come up.
    Up { connection: u32, link: LinkId },
    /// A connection has gone.
    Down { link: LinkId },
    /// An envelope arrives.
    Arrive { connection: u32, link: LinkId, bytes: Bytes },
    /// The disk is done with the first job of its lane.
    DiskDone,
    /// The machine is done with the first job of its lane.
    MachineDone,
    /// The disk is done with the first job of its lane for snapshots.
    SnapshotDone,
    /// A piece of a snapshot was read: for which transfer, at which place.
    PieceRead(u64, u64),
    /// Old entries were read.
    Loaded(LoadId),
    /// A node looks how much room its log has.
    LookForRoom,
    /// The log's background thread records the synced position.
    RecordSynced,
    /// A node is done with what happened last, and comes to what happened meanwhile.
    Turn,
    /// A node goes on after a pause.
    Resume,
    /// A node starts.
    Start,
    /// A node that was removed is started anew.
    Comeback,
    /// A call of the plan is made.
    Call(usize),
    /// It is made again, after so many tries.
    CallAgain(usize, u32),
    /// A client with a session has its turn.
    SessionTurn(usize),
    /// A call reached the node during a pause.
    Asked(Box<Input>),
    /// An ordered command reaches the node.
    Submitted { token: Token, command: Bytes, deadline: Instant },
    /// A request for `Replica::ask` reaches the node.
    Requested { token: Token, ask: Box<Ask>, deadline: Instant },
    /// Somebody wants to know what became of a command whose outcome was unknown.
    AskAfterwards(usize),
    /// Somebody who makes a backup asks for the next piece.
    CopyOn(usize),
    /// A fault of the plan begins.
    Fault(usize),
    /// Nothing is cut any more for this reason.
    Mend(usize),
    /// Faults end, and progress is due.
    Heal,
    /// Progress is looked at.
    Probe,
}

/// When, to whom, in which run of it.
#[derive(Clone, Debug)]
pub(crate) struct Item {
    pub(crate) at: u64,
    pub(crate) node: usize,
    /// An event for another run of the node is of the past. Zero: for any.
    pub(crate) run: u32,
    pub(crate) event: Event,
}

#[derive(Debug, Default)]
pub(crate) struct Queue {
    /// The time, sequence number and slot of each item. Items are large, so they do not move.
    heap: BinaryHeap<Reverse<(u64, u64, usize)>>,
    slots: Vec<Option<Item>>,
    free: Vec<usize>,
    sequence: u64,
}

impl Queue {
    pub(crate) fn push(&mut self, at: u64, node: usize, run: u32, event: Event) {
        self.sequence += 1;
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        self.slots[slot] = Some(Item { at, node, run, event });
        self.heap.push(Reverse((at, self.sequence, slot)));
    }

    pub(crate) fn pop(&mut self) -> Option<Item> {
        let Reverse((_, _, slot)) = self.heap.pop()?;
        self.free.push(slot);
        self.slots[slot].take()
    }

    pub(crate) fn len(&self) -> usize {
        self.heap.len()
    }
}
