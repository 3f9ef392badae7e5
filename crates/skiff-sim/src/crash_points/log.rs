//! Scripted runs of the log alone. Segments are small enough to roll over every few writes, and the
//! log is reset so that old segment files are recycled.

mod model;
#[cfg(any(test, feature = "mutants"))]
pub(crate) mod scenarios;

use std::{
    collections::BTreeSet,
    panic::{AssertUnwindSafe, catch_unwind},
};

use skiff_replica::{
    core::{HardState, NodeId, Write},
    storage::{OnLostData, Opening, Remark, StoreError},
};
use skiff_wal::{
    Log, LogId, Opened, Options,
    disk::sim::{CrashOutcome, SimDisk},
    inspect::Inspection,
};

use self::model::Model;
use super::outcome::Outcome;
use crate::{
    failure::Failure,
    failure::panic_message,
    power_cut::{CrashRanges, DiskAtCut, PowerCut, Spot},
    world::Tracer,
};

/// An operation on the log. The exact write depends on the log's current contents.
#[derive(Clone, Copy, Debug)]
enum Action {
    /// Appends entries: their count and size.
    Append(u64, usize),
    /// Appends this many writes in one call.
    Together(u64),
    /// Persists a new term and a vote.
    Vote,
    /// Replaces a suffix: the numbers of entries to truncate and to append.
    Overwrite(u64, u64),
    /// Resets the log: the distance past its end, and the number of entries to append.
    BeginAnew(u64, u64),
    /// Records the synced position.
    Record,
    /// Closes and reopens the log.
    Close,
    /// Drops the log without closing it, and reopens it.
    Drop,
}

const ACTIONS: &[Action] = &[
    Action::Append(1, 40),
    Action::Append(2, 700),
    Action::Record,
    Action::Vote,
    Action::Record,
    Action::Append(3, 300),
    Action::Overwrite(2, 3),
    Action::Drop,
    Action::Append(1, 1_500),
    Action::Append(2, 700),
    Action::BeginAnew(2, 1),
    Action::Append(2, 700),
    Action::Together(3),
    Action::Append(4, 1_000),
    Action::Append(4, 1_000),
    Action::BeginAnew(0, 0),
    Action::Append(4, 1_000),
    Action::Append(4, 1_000),
    Action::Close,
    Action::Append(1, 1_200),
    Action::Overwrite(1, 2),
    Action::BeginAnew(1, 2),
    Action::Append(1, 1_500),
    Action::Append(3, 600),
    Action::Append(3, 900),
    Action::Record,
    Action::Drop,
    Action::Overwrite(3, 1),
    Action::Append(2, 900),
];

/// A script for a log.
#[derive(Debug)]
pub(crate) struct LogScript {
    segment_size: u64,
    /// The minimum number of segments that a run without a power cut must recycle.
    recycled: usize,
}

impl LogScript {
    /// A segment holds one batch, or two.
    pub(crate) const TINY: Self = Self { segment_size: 2 << 10, recycled: 4 };
    /// A segment holds a few batches.
    pub(crate) const SMALL: Self = Self { segment_size: 24 << 10, recycled: 2 };

    /// Runs the script with an optional power cut.
    pub(crate) fn run(&self, cut: Option<&PowerCut>, tracer: Option<Tracer<'_>>) -> Outcome {
        let mut run = Run {
            segment_size: self.segment_size,
            cut,
            tracer,
            disk: SimDisk::new(),
            opened: None,
            durable: Model::default(),
            possible: vec![Model::default()],
            boot: 0,
            recycled: BTreeSet::new(),
            ranges: CrashRanges::default(),
            at_cut: None,
        };
        // A panic counts as a failure. Unwinding is safe because `run` is only read afterwards.
        let result = catch_unwind(AssertUnwindSafe(|| run.perform_all()));
        let mut result = result.unwrap_or_else(|panic| Err(panic_message(panic.as_ref())));
        if result.is_ok() && cut.is_none() && run.recycled.len() < self.recycled {
            result = Err(format!("only {} segments were recycled", run.recycled.len()));
        }
        let failure = |text| Failure { judge: "log".to_owned(), text, at: 0 };
        Outcome { failure: result.err().map(failure), ranges: vec![run.ranges], at_cut: run.at_cut }
    }
}

/// One run of a log script, with the model against which the log is checked.
struct Run<'a, 't> {
    segment_size: u64,
    cut: Option<&'a PowerCut>,
    tracer: Option<Tracer<'t>>,
    disk: SimDisk,
    opened: Option<Opened<SimDisk>>,
    /// The state that the log has acknowledged as durable.
    durable: Model,
    /// Every valid state after a crash, from `durable` to all submitted writes.
    possible: Vec<Model>,
    /// The highest boot counter that the log has reported.
    boot: u64,
    /// The numbers of the recycled segments.
    recycled: BTreeSet<u64>,
    ranges: CrashRanges,
    at_cut: Option<DiskAtCut>,
}

impl Run<'_, '_> {
    fn perform_all(&mut self) -> Result<(), String> {
        self.perform(None)?;
        for action in ACTIONS {
            self.perform(Some(*action))?;
        }
        self.perform(Some(Action::Close))?;
        if self.cut.is_some() && self.at_cut.is_none() {
            return Err("the crash point was not reached".to_owned());
        }
        Ok(())
    }

    /// Performs one operation, and recovers the log if the power fails during it. `None` is the
    /// first opening of the log.
    fn perform(&mut self, action: Option<Action>) -> Result<(), String> {
        self.trace(|| action.map_or_else(|| "Open".to_owned(), |action| format!("{action:?}")));
        if let Some(Spot::AfterOperation { operation, .. }) = self.pending_point() {
            self.disk.halt_after(operation.saturating_sub(self.operations()));
        }
        let done = match action {
            Some(action) => self.execute(action),
            None => self.open(),
        };
        self.ranges.jobs.end += 1;
        self.ranges.operations.end = self.operations();
        let is_due = match self.pending_point() {
            Some(Spot::AfterOperation { operation, .. }) => operation == self.operations(),
            Some(Spot::AfterJob { job, .. }) => job == self.ranges.jobs.end,
            None => false,
        };
        // An operation that the power cut interrupts may fail, so its result is ignored.
        if is_due {
            return self.cut_power();
        }
        done?;
        if self.cut.is_none() {
            self.note_recycled();
        }
        Ok(())
    }

    fn pending_point(&self) -> Option<Spot> {
        self.cut.filter(|_| self.at_cut.is_none()).map(|cut| cut.spot)
    }

    fn operations(&self) -> u64 {
        self.disk.counts().changes
    }

    /// Builds the writes for an action from the model, and performs the action on the log.
    fn execute(&mut self, action: Action) -> Result<(), String> {
        let model = &self.durable;
        match action {
            Action::Append(count, size) => self.write(&[model.append(count, size)]),
            Action::Together(count) => {
                let mut model = model.clone();
                let write = |_| {
                    let write = model.append(2, 200);
                    model = model.after(&write);
                    write
                };
                self.write(&(0..count).map(write).collect::<Vec<_>>())
            }
            Action::Vote => {
                let term = model.hard_state.term.next();
                let vote = Some(NodeId(9));
                self.write(&[Write { hard_state: HardState { term, vote }, ..Write::default() }])
            }
            Action::Overwrite(cut, count) => self.write(&[model.overwrite(cut, count, 300)]),
            Action::BeginAnew(ahead, count) => self.write(&[model.begin_after(ahead, count, 500)]),
            Action::Record => {
                let opened = self.opened.as_ref().ok_or("the log is not open")?;
                opened.log.record_synced().map(drop).map_err(|error| error.to_string())
            }
            Action::Close => {
                if let Some(opened) = self.opened.take() {
                    drop(opened.snapshots);
                    opened.log.close();
                }
                self.open()
            }
            Action::Drop => {
                self.opened = None;
                self.open()
            }
        }
    }

    /// Appends `writes` in one call, and updates the states that a power cut may leave.
    fn write(&mut self, writes: &[Write]) -> Result<(), String> {
        let Some(opened) = &mut self.opened else { return Err("the log is not open".to_owned()) };
        for write in writes {
            let model = self.possible.last().cloned().unwrap_or_default();
            self.possible.extend(model.during(write));
        }
        let appended = opened.log.append(writes);
        for write in &writes[..appended.durable] {
            self.durable = self.durable.after(write);
        }
        // Acknowledged writes must survive, so earlier states are no longer valid.
        let acknowledged = self.possible.iter().rposition(|one| *one == self.durable).unwrap_or(0);
        self.possible.drain(..acknowledged);
        appended.error.map_or(Ok(()), |error| Err(error.to_string()))
    }

    /// Opens the log when no power cut has occurred since it was last open.
    fn open(&mut self) -> Result<(), String> {
        let opened = open(&self.disk, self.segment_size).map_err(|error| error.to_string())?;
        let found = Model::of(&opened).map_err(|error| error.to_string())?;
        if found != self.durable {
            return Err(format!(
                "the log held {:?} before reopening and {found:?} after",
                self.durable
            ));
        }
        self.adopt(opened)
    }

    fn adopt(&mut self, opened: Opened<SimDisk>) -> Result<(), String> {
        let boot = opened.identity.boot;
        if boot <= self.boot {
            return Err(format!("the boot counter went from {} to {boot}", self.boot));
        }
        self.boot = boot;
        self.opened = Some(opened);
        Ok(())
    }

    /// Cuts the power. The recovered state must be valid, and must survive a second power cut.
    fn cut_power(&mut self) -> Result<(), String> {
        let Some(cut) = self.cut else { return Ok(()) };
        self.at_cut = Some(DiskAtCut { disk: self.disk.fork(), operations: 0 });
        cut.choice.cut(&self.disk);
        self.opened = None;
        self.trace(|| format!("the power fails; outcome of unsynced operations: {}", cut.choice));
        let context = |error: StoreError| format!("after the power cut: {error}");
        let opened = open(&self.disk, self.segment_size).map_err(context)?;
        let found = Model::of(&opened).map_err(context)?;
        if !self.possible.contains(&found) {
            return Err(format!("recovered {found:?}, expected one of {:?}", self.possible));
        }
        // A false corruption report would make an operator replace a healthy disk.
        let is_corruption =
            |it: &&Remark| matches!(it, Remark::Corruption { .. } | Remark::UnverifiedEnd(_));
        if let Some(remark) = opened.recovered.remarks.iter().find(is_corruption) {
            return Err(format!("a power cut was reported as corruption: {remark}"));
        }
        // A node acts on the recovered state, so recovery must have synced all of it.
        let again = self.disk.fork();
        again.crash(|_| CrashOutcome::Drop);
        let second = open(&again, self.segment_size).and_then(|opened| Model::of(&opened));
        let second = second.map_err(context)?;
        if second != found {
            return Err(format!("the first recovery found {found:?}, the second {second:?}"));
        }
        self.durable = found.clone();
        self.possible = vec![found];
        self.adopt(opened)
    }

    /// Records which segments are recycled.
    fn note_recycled(&mut self) {
        let Ok(inspection) = Inspection::of(self.disk.clone()) else { return };
        let headers = inspection.segments().into_iter().filter_map(|segment| segment.header.ok());
        let recycled = headers.filter(|header| header.recycled).map(|header| header.number);
        self.recycled.extend(recycled);
    }

    fn trace(&mut self, text: impl FnOnce() -> String) {
        if let Some(tracer) = &mut self.tracer {
            tracer(&text());
        }
    }
}

fn open(disk: &SimDisk, segment_size: u64) -> Result<Opened<SimDisk>, StoreError> {
    open_with(disk, segment_size, OnLostData::Refuse)
}

fn open_with(
    disk: &SimDisk,
    segment_size: u64,
    on_lost_data: OnLostData,
) -> Result<Opened<SimDisk>, StoreError> {
    let opening = Opening {
        cluster: "sim".to_owned(),
        name: Some("n0".to_owned()),
        fresh_name: String::new(),
        fresh_node: NodeId(7),
        on_lost_data,
        rejoin: false,
    };
    Log::open(disk.clone(), &opening, Options { segment_size, fresh_log: LogId(0xabc) })
}
