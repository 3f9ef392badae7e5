//! One node: its disk and clock, which survive restarts, and its process, which does not. A node
//! cannot see other nodes or the clients.
//!
//! `startup`, `jobs` and `exit` are the phases of a process. `feed_copy` runs its tasks for feed
//! holds, and `notices` restricts its replica. The other modules are its components.

mod disk;
mod exit;
mod feed_copy;
mod inbox;
mod jobs;
mod launcher;
mod log;
mod machine;
mod notices;
mod process;
mod recovery;
mod snapshots;
mod standalone;
mod startup;
mod triggers;

use std::collections::BTreeMap;

use skiff_replica::{
    CopiedChunk, Event, Index, Instant, LogTime, Position, Replica, Standing,
    core::{NodeId, Raft},
    storage::SnapshotStore,
};
use skiff_wal::disk::sim::SimDisk;

use self::{disk::Disk, inbox::Inbox, machine::Machine, process::Process, triggers::Triggers};
pub(crate) use self::{
    launcher::Launcher,
    recovery::{Gaps, gaps},
    standalone::{Fallible, Standalone},
    triggers::Tripwire,
};
use super::{clock::Clock, context::Context};
use crate::{
    checker::durable_identity::DurableIdentity,
    machine::Store,
    plan::{Mode, NodeSettings, SimPlan},
};

/// A downtime after which no restart is scheduled.
pub(crate) const FOREVER: u64 = u64::MAX;

pub(crate) struct Node {
    pub(crate) clock: Clock,
    pub(crate) disk: Disk,
    pub(crate) inbox: Inbox,
    pub(crate) triggers: Triggers,
    /// Present in crash-point runs.
    pub(crate) tripwire: Option<Tripwire>,
    number: usize,
    settings: NodeSettings,
    process: Option<Process>,
    /// The store of a durable state machine.
    store: Store,
    /// The state machine finishes no job before this time.
    stalled_until: u64,
    /// If set, the state machine completes jobs only at multiples of this time.
    machine_period: Option<u64>,
    /// The pending graceful shutdown, if any.
    shutdown: Option<Shutdown>,
    durable_identity: DurableIdentity,
    /// The node's copy of a held feed.
    copies: Copies,
    history: History,
}

/// Facts about a node's past, which decide what the checkers may require of it.
#[derive(Default)]
pub(crate) struct History {
    pub(crate) starts: u64,
    /// How often the data directory was wiped.
    pub(crate) wipes: u64,
    stopped: Option<StopRecord>,
    /// Whether the node has ever known that it is a member.
    pub(crate) has_been_member: bool,
    /// Whether it had unrepairable data loss and is not yet a voter again.
    pub(crate) is_rejoining: bool,
    /// Whether it stays down for the rest of the run.
    pub(crate) is_retired: bool,
    /// Whether a measurement has ever shown its disk as full, although no write would have failed.
    was_reported_full: bool,
    /// Whether its files were ever reported as deleted.
    pub(crate) was_detached: bool,
    /// When it last had state that it had to save with a snapshot at once, by its own clock.
    pub(crate) rescuing_at: Option<Instant>,
    /// The index of the last snapshot that it received.
    pub(crate) installed: Index,
    /// The unrepaired gaps of its log; `None` if recovery rejects the directory.
    pub(crate) gaps: Option<Gaps>,
    /// Whether it was a member when it last emitted an event.
    was_member: bool,
    /// Whether it is given no peers, and waits to be invited.
    awaits_invitation: bool,
    applied: HighestApplied,
}

/// How far a node has applied the log under one node ID.
#[derive(Clone, Copy, Default)]
struct HighestApplied {
    /// The node's ID when `index` was recorded.
    id: NodeId,
    /// The highest index that the node has applied under that ID, in any process.
    index: Index,
}

/// The stored chunks of a held feed, which survive a crash.
#[derive(Default)]
struct Copies {
    /// A node that was wiped has a new ID, and none of these chunks.
    owner: Option<NodeId>,
    chunks: BTreeMap<Index, CopiedChunk>,
}

#[derive(Clone, Copy)]
struct Shutdown {
    since: u64,
    /// The downtime after the shutdown.
    down: u64,
    was_leader: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Crash {
    /// Only the process ends, so its unsynced writes stay in the page cache.
    Kill,
    /// Each unsynced operation is lost, torn or kept.
    PowerCut,
}

impl Node {
    pub(crate) fn new(plan: &SimPlan, number: usize) -> Self {
        let clock = plan.knobs.clocks[number];
        Self {
            clock: Clock::new(clock.offset, clock.drift),
            disk: Disk::default(),
            inbox: Inbox::default(),
            triggers: Triggers::default(),
            tripwire: None,
            number,
            settings: plan.node_settings(number),
            process: None,
            store: Store::default(),
            stalled_until: 0,
            machine_period: None,
            shutdown: None,
            durable_identity: DurableIdentity::default(),
            copies: Copies::default(),
            history: History { gaps: Some(Vec::new()), ..History::default() },
        }
    }

    pub(crate) const fn history(&self) -> &History {
        &self.history
    }

    pub(crate) const fn settings(&self) -> &NodeSettings {
        &self.settings
    }

    /// The reading of the node's clock.
    pub(crate) fn now(&self, cx: &Context<'_>) -> Instant {
        self.clock.read(cx.now())
    }

    pub(crate) const fn is_running(&self) -> bool {
        self.process.is_some()
    }

    /// Whether the node is running and not paused.
    pub(crate) const fn is_responsive(&self) -> bool {
        self.is_running() && !self.inbox.is_paused()
    }

    pub(crate) fn replica(&self) -> Option<&Replica> {
        Some(&self.process.as_ref()?.replica)
    }

    pub(crate) fn raft(&self) -> Option<&Raft> {
        self.replica()?.raft()
    }

    pub(crate) fn machine(&self) -> Option<&Machine> {
        Some(&self.process.as_ref()?.machine)
    }

    /// When the state machine's timer is due, if it is set.
    pub(crate) fn timer(&self) -> Option<LogTime> {
        self.machine()?.timer()
    }

    pub(crate) fn id(&self) -> Option<NodeId> {
        Some(self.replica()?.identity().node)
    }

    /// Whether the node is running, and its identity records this membership status.
    pub(crate) fn is(&self, standing: Standing) -> bool {
        self.replica().is_some_and(|replica| replica.identity().standing == standing)
    }

    /// Whether the node may ever have found its disk full.
    pub(crate) const fn may_have_been_full(&self) -> bool {
        self.disk.may_fail() || self.history.was_reported_full
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.raft().is_some_and(Raft::is_leader)
    }

    pub(crate) fn applied(&self) -> Option<Index> {
        Some(self.machine()?.applier().applied())
    }

    /// The highest index that the node has applied under its current ID, in any process.
    pub(crate) fn highest_applied(&self) -> Index {
        let HighestApplied { id, index } = self.history.applied;
        if self.id() == Some(id) { index } else { Index::ZERO }
    }

    /// The positions of the stored snapshots, oldest first.
    pub(crate) fn snapshots(&self) -> Option<Vec<Position>> {
        Some(self.process.as_ref()?.log.snapshots().positions().unwrap_or_default())
    }

    /// The position of a durable state machine's last checkpoint.
    pub(crate) fn checkpoint(&self) -> Option<Position> {
        self.store.checkpoint()
    }

    pub(crate) fn launcher<'w>(&self, cx: &Context<'w>) -> Launcher<'w> {
        let &Context { plan, workload, .. } = cx;
        let History { starts, wipes, .. } = &self.history;
        let node = self.number;
        let settings = self.settings;
        let now = self.now(cx);
        let address = cx.network.address(node);
        let starts = *starts;
        let wipes = *wipes;
        let is_previous = |it: &StopRecord| it.starts + 1 == starts && it.wipes == wipes;
        let stopped_at = self.history.stopped.filter(is_previous).map(|it| it.applied);
        let instance = None;
        Launcher {
            plan,
            workload,
            settings,
            node,
            address,
            now,
            starts,
            wipes,
            instance,
            stopped_at,
        }
    }

    /// Stands in for the store's record of a graceful stop.
    pub(crate) fn record_stop(&mut self) {
        let state = self.process.as_mut().and_then(|process| process.replica.take_final_state());
        let History { starts, wipes, .. } = self.history;
        let applied = state.and_then(|state| state.stopped_at);
        self.history.stopped = applied.map(|applied| StopRecord { starts, wipes, applied });
    }

    pub(crate) fn record_applied(&mut self) {
        if let (Some(id), Some(applied)) = (self.id(), self.applied()) {
            let index = self.highest_applied().max(applied);
            self.history.applied = HighestApplied { id, index };
        }
    }

    /// Updates the history after the replica has emitted an event.
    pub(crate) fn record_event(&mut self, cx: &mut Context<'_>, event: &Event) {
        self.history.was_member = self.is(Standing::Member);
        self.history.has_been_member |= self.history.was_member;
        match *event {
            Event::SnapshotInstalled { position } => self.history.installed = position.index,
            Event::MemberPromoted { node, .. }
                if self.history.is_rejoining && self.id() == Some(node) =>
            {
                self.history.is_rejoining = false;
                self.history.gaps = Some(Vec::new());
                cx.reached.back_after_loss += 1;
            }
            _ => {}
        }
    }

    /// Records the gaps that a corruption causes. Returns the previous ones.
    pub(crate) const fn replace_gaps(&mut self, gaps: Option<Gaps>) -> Option<Gaps> {
        std::mem::replace(&mut self.history.gaps, gaps)
    }

    /// The state machine finishes no job until the given time.
    pub(crate) fn stall_machine(&mut self, cx: &mut Context<'_>, until: u64) {
        cx.trace(self.number, || "state machine is stuck".to_owned());
        self.stalled_until = until;
    }

    /// From now on, the state machine completes one job per `period`, in step with other slow ones.
    pub(crate) const fn slow_machine(&mut self, period: u64) {
        self.machine_period = Some(period);
    }

    /// Erases only the state machine's store.
    pub(crate) fn lose_machine(&self, cx: &mut Context<'_>) {
        cx.trace(self.number, || "state machine loses its data".to_owned());
        self.store.wipe();
    }

    /// Erases the data directory and the state machine's store.
    pub(crate) fn wipe(&mut self, cx: &mut Context<'_>) {
        self.disk.replace(SimDisk::new());
        self.store.wipe();
        self.history.wipes += 1;
        self.durable_identity = DurableIdentity::default();
        cx.checkers.wiped(self.number);
    }

    /// Reverts the data directory to an earlier state.
    pub(crate) fn roll_back(&mut self, cx: &mut Context<'_>) {
        self.disk.roll_back();
        self.durable_identity = DurableIdentity::default();
        match cx.plan.mode {
            // The other nodes have the newer data, so nothing is lost.
            Mode::Crash => cx.checkers.rolled_back(self.number),
            _ => cx.checkers.is_relaxed = true,
        }
    }

    /// Cancels pending I/O errors, slowdowns and power cuts.
    pub(crate) fn end_faults(&mut self) {
        self.disk.files().forget_faults();
        self.disk.slow_down(0, 0);
        self.triggers = Triggers::default();
    }

    /// Records that the cluster can no longer rely on this node's data.
    fn record_data_loss(&mut self, cx: &mut Context<'_>) {
        self.history.is_rejoining = true;
        self.history.gaps = None;
        cx.activity.identities_lost += 1;
    }
}

/// The last entry that a node had applied at a graceful stop, and the run that has stopped.
#[derive(Clone, Copy, Debug)]
struct StopRecord {
    starts: u64,
    wipes: u64,
    applied: Position,
}
