//! One node: its disk and its clock, which stay, and its process, which comes and goes.

use std::collections::VecDeque;

use skiff_replica::{
    Incoming, Index, Input, Job, LinkId, Opened, Position, Replica, Token,
    core::{LoadError, LoadId},
    storage::{Identity, LogReader, SnapshotStore, StoreError},
};
use skiff_wal::{Log, Lost, Options, Reader, disk::sim::SimDisk};

use super::{
    clock::Clock, corruption::TailEvidence, orders::Leave, placement::Demotion, queue::Event,
    snapshots::SnapshotJob, supply::ReceivedOffer,
};
use crate::{
    checker::{stalls::Stalls, submission_order::SubmissionOrder, timers::Timer},
    erased::AnyApplier,
    kept::Store,
    plan::Point,
};

pub(crate) struct Node {
    pub(crate) disk: SimDisk,
    pub(crate) clock: Clock,
    /// Raised when a process ends: events for an earlier one are of the past.
    pub(crate) run: u32,
    /// How often a process was started.
    pub(crate) starts: u64,
    /// The snapshot offers that it has received in this turn.
    pub(crate) offers: Vec<ReceivedOffer>,
    /// Its messages to an outsider.
    pub(crate) to_outsider: Vec<skiff_replica::transport::Envelope>,
    /// The highest index that it has applied under this node ID, in any run.
    pub(crate) applied: (skiff_replica::core::NodeId, Index),
    /// Whether its next start follows a mistaken bootstrap, and whether that keeps its name.
    pub(crate) bootstraps_again: Option<bool>,
    /// It knows that it belongs to a cluster.
    pub(crate) belongs: bool,
    /// It has known that once.
    pub(crate) has_belonged: bool,
    /// How often the folder was emptied.
    pub(crate) wiped: u32,
    /// How often it came back at another address.
    pub(crate) moves: u32,
    pub(crate) process: Option<Process>,
    /// What happened during a pause, if there is one.
    pub(crate) paused: Option<Vec<Event>>,
    /// It is busy with what happened last, for so long.
    pub(crate) busy_until: u64,
    /// What happened meanwhile, if anything did.
    pub(crate) turn: Option<Vec<Event>>,
    /// When the last pause ended.
    pub(crate) resumed: u64,
    /// The newest snapshot that this run of it has offered.
    pub(crate) offered: (u32, u64),
    /// Where the last snapshot ends that it was sent.
    pub(crate) installed: Index,
    /// How much longer an operation of the disk takes, and until when.
    pub(crate) slow: (u64, u64),
    /// Its state machine finishes no job before this time.
    pub(crate) stuck_until: u64,
    /// Points at which it loses power: where, after how many more, for how long.
    pub(crate) armed: Vec<(Point, u32, u64)>,
    /// Its disk was made to fail: its process may stop.
    pub(crate) may_stop: bool,
    /// Something synced was damaged: it may be unable to start.
    pub(crate) is_damaged: bool,
    /// That happened since its process last started.
    pub(crate) is_hurt: bool,
    pub(crate) tail: TailEvidence,
    /// It is not started again, and why.
    pub(crate) given_up: Option<String>,
    /// The stretches of its log that damage has taken and nobody has given back yet; `None` if its
    /// folder is refused.
    pub(crate) lost: Option<Vec<(Index, Index)>>,
    /// It was told to stop.
    pub(crate) leaves: Option<Leave>,
    /// It has lost what nobody can mend, and is no voter again yet.
    pub(crate) returns: bool,
    /// Whether it names no peers, and waits to be invited.
    pub(crate) waits: bool,
    /// What its machine keeps by itself.
    pub(crate) store: Store,
    /// The folder at an earlier time, for rolling back.
    pub(crate) image: Option<SimDisk>,
}

pub(crate) struct Process {
    pub(crate) replica: Replica,
    log: Folder,
    /// How a new log is to be made.
    options: Options,
    pub(crate) reader: Reader<SimDisk>,
    pub(crate) snapshots: skiff_wal::Snapshots<SimDisk>,
    pub(crate) applier: Box<dyn AnyApplier>,
    /// The entry at which the state had diverged, if a snapshot replaced it after the core stopped.
    pub(crate) wrong_at_exit: Option<Index>,
    /// The attempts of local callers, by token.
    pub(crate) calls: Vec<usize>,
    /// Those of them that want a member replaced.
    pub(crate) replaces: Vec<Token>,
    /// Those that want a member demoted.
    pub(crate) demotions: Vec<(Token, Demotion)>,
    /// The timer that the replica was last given.
    pub(crate) timer: Timer,
    pub(crate) order: SubmissionOrder,
    /// The attempt of the latest ordered command.
    pub(crate) last_ordered: Option<usize>,
    pub(crate) stalls: Stalls,
    pub(crate) accepted: u64,
    pub(crate) wake_at: Option<u64>,
    pub(crate) disk_jobs: VecDeque<Job>,
    pub(crate) machine_jobs: VecDeque<Job>,
    pub(crate) snapshot_jobs: VecDeque<SnapshotJob>,
    pub(crate) incoming: Incoming,
    /// What of that was kept so far.
    pub(crate) arrived: Vec<u8>,
    /// Pieces of snapshots that are being read.
    pub(crate) reads: Vec<(u64, Position, u64, usize)>,
    /// Old entries that are being read.
    pub(crate) loads: Vec<(LoadId, Index, Index, usize)>,
    /// Where dialled links lead: to which node, and to which of its addresses.
    pub(crate) dialled: Vec<(LinkId, usize, u32)>,
}

/// The log in a node's folder, or all that is left of it.
pub(crate) enum Folder {
    Open(Box<Log<SimDisk>>),
    Lost(Lost<SimDisk>),
}

impl Node {
    pub(crate) fn new(clock: Clock) -> Self {
        Self {
            disk: SimDisk::new(),
            clock,
            run: 1,
            starts: 0,
            offers: Vec::new(),
            to_outsider: Vec::new(),
            applied: Default::default(),
            bootstraps_again: None,
            belongs: false,
            has_belonged: false,
            wiped: 0,
            moves: 0,
            process: None,
            paused: None,
            busy_until: 0,
            turn: None,
            resumed: 0,
            offered: (0, 0),
            installed: Index::ZERO,
            slow: (0, 0),
            stuck_until: 0,
            armed: Vec::new(),
            may_stop: false,
            is_damaged: false,
            is_hurt: false,
            tail: TailEvidence::default(),
            given_up: None,
            lost: Some(Vec::new()),
            leaves: None,
            returns: false,
            waits: false,
            store: Store::default(),
            image: None,
        }
    }

    /// Whether the power is to fail at this point now: for how long then.
    pub(crate) fn trips(&mut self, is_here: impl Fn(Point) -> bool) -> Option<(Point, u64)> {
        let at = self.armed.iter().position(|(point, ..)| is_here(*point))?;
        let (point, after, down) = &mut self.armed[at];
        if let Some(left) = after.checked_sub(1) {
            *after = left;
            return None;
        }
        let tripped = (*point, *down);
        self.armed.remove(at);
        Some(tripped)
    }
}

impl Process {
    pub(crate) fn new(
        replica: Replica,
        (log, options): (Folder, Options),
        snapshots: skiff_wal::Snapshots<SimDisk>,
        applier: Box<dyn AnyApplier>,
    ) -> Self {
        let reader = match &log {
            Folder::Open(log) => log.reader(),
            Folder::Lost(lost) => lost.reader(),
        };
        Self {
            replica,
            log,
            options,
            reader,
            snapshots,
            applier,
            wrong_at_exit: None,
            calls: Vec::new(),
            replaces: Vec::new(),
            demotions: Vec::new(),
            timer: None,
            order: SubmissionOrder::default(),
            last_ordered: None,
            stalls: Stalls::default(),
            accepted: 0,
            wake_at: None,
            disk_jobs: VecDeque::new(),
            machine_jobs: VecDeque::new(),
            snapshot_jobs: VecDeque::new(),
            incoming: Incoming::default(),
            arrived: Vec::new(),
            reads: Vec::new(),
            loads: Vec::new(),
            dialled: Vec::new(),
        }
    }

    /// Where a dialled link leads.
    pub(crate) fn target(&self, link: LinkId) -> Option<usize> {
        self.dialled.iter().find(|(one, ..)| *one == link).map(|(_, target, _)| *target)
    }

    /// To which address of that node.
    pub(crate) fn port(&self, link: LinkId) -> Option<u32> {
        self.dialled.iter().find(|(one, ..)| *one == link).map(|(.., port)| *port)
    }

    /// Returns whether the synced position is now recorded.
    pub(crate) fn record_synced(&self) -> bool {
        matches!(&self.log, Folder::Open(log) if log.record_synced().is_ok())
    }

    /// Does a job of the disk.
    pub(crate) fn work_on_disk(&mut self, job: &Job) -> Option<Input> {
        let words = |result: Result<(), StoreError>| result.map_err(|error| error.to_string());
        if let Job::BeginAnew(identity) = job {
            return Some(Input::BegunAnew {
                result: self.begin_anew(identity).map_err(Into::into),
            });
        }
        let log = match &mut self.log {
            Folder::Open(log) => log,
            Folder::Lost(lost) => {
                let Job::Identify(identity) = job else { return None };
                return Some(Input::Identified { result: words(lost.identify(identity)) });
            }
        };
        match job {
            Job::Write(write) => {
                let appended = log.append(std::slice::from_ref(write));
                Some(match appended.error {
                    None => Input::Persisted { write: write.id },
                    Some(error) => Input::WriteFailed {
                        write: write.id,
                        recoverable: error.is_recoverable(),
                        reason: error.to_string(),
                    },
                })
            }
            Job::SaveSnapshot { meta, content } => {
                Some(Input::SnapshotSaved { result: words(self.snapshots.save(meta, content)) })
            }
            Job::Identify(identity) => {
                Some(Input::Identified { result: words(log.identify(identity)) })
            }
            Job::Mend { prev, entries } => {
                let result = log.mend(*prev, entries).map_err(Into::into);
                Some(Input::Mended { prev: Some(*prev), result })
            }
            Job::EndWith { entry } => {
                let result = log.end_with(entry).map_err(Into::into);
                Some(Input::Mended { prev: None, result })
            }
            Job::Reload => {
                let result = log.reload().map_err(Into::into);
                Some(Input::Reloaded { result })
            }
            _ => None,
        }
    }

    /// Sets aside all that is in the folder. The machine stays: it has a place of its own.
    fn begin_anew(&mut self, identity: &Identity) -> Result<(Vec<String>, Opened), StoreError> {
        let lost = match &self.log {
            Folder::Open(log) => log.given_up(),
            Folder::Lost(lost) => lost.clone(),
        };
        let opened = lost.begin_anew(identity, self.options)?;
        self.reader = opened.log.reader();
        (self.log, self.snapshots) = (Folder::Open(Box::new(opened.log)), opened.snapshots);
        Ok((opened.recovered.remarks, self.applier.opened_at()))
    }

    /// Does the first thing that the disk is to do, as far as it comes: for the log, or else for snapshots.
    pub(crate) fn work_on_next(&mut self) {
        if let Some(job) = self.disk_jobs.front().cloned() {
            let _done = self.work_on_disk(&job);
        } else if let Some(job) = self.snapshot_jobs.front().cloned() {
            let _done = self.work_on_snapshot(&job);
        }
    }

    pub(crate) fn load(&self, load: LoadId, (from, to): (Index, Index), bytes_max: usize) -> Input {
        let result = self.reader.read(from, to, bytes_max).map_err(|error| match error {
            StoreError::Compacted { .. } => LoadError::Compacted,
            StoreError::Missing { .. } => LoadError::Truncated,
            _ => LoadError::Failed,
        });
        Input::Loaded { load, result }
    }
}
