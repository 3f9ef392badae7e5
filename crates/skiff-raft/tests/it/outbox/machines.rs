//! State machines that add up their commands and emit items. None implements `apply`.

use std::io::Read;

use serde::{Deserialize, Serialize};
use skiff::{
    At, Batch, Checkpoint, Emitter, Encoded, MachineError, Opened, SnapshotWriter, Snapshots,
    StateMachine,
};
use skiff_wal::disk::{Disk, sim::SimDisk};

use crate::common::Counter;

const FILE: &str = "machine-sum";
/// A command that takes the durable state machine two seconds.
pub(super) const SLOW: i64 = 999;

pub(super) trait Subject: Snapshots + StateMachine<Command = i64> {
    fn open(disk: &SimDisk) -> Self;
    fn sum(&self) -> i64;
}

/// Up to two items of `command` characters each.
pub(super) fn items_of(command: i64) -> Vec<String> {
    (0..command % 3).map(|at| at.to_string().repeat(command.try_into().unwrap())).collect()
}

impl Subject for Counter {
    fn open(_: &SimDisk) -> Self {
        Self::default()
    }

    fn sum(&self) -> i64 {
        self.value
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Mailer(i64);

impl StateMachine for Mailer {
    type Command = i64;
    type Response = ();
    const EMITS: bool = true;

    fn apply_and_emit(&mut self, command: i64, _: At, feed: &mut Emitter<Self>) {
        self.0 += command;
        items_of(command).iter().for_each(|item| feed.emit(item));
    }
}

impl Subject for Mailer {
    fn open(_: &SimDisk) -> Self {
        Self(0)
    }

    fn sum(&self) -> i64 {
        self.0
    }
}

pub(super) type Engine = DurableSum<true>;

/// A durable state machine. A negative command makes it emit after the end of its batch.
pub(super) struct DurableSum<const EMITS: bool> {
    disk: SimDisk,
    /// The checkpoint and then each batch record, with the sum at that point.
    records: Vec<(Vec<u8>, i64)>,
}

/// `Batch::emit` compiles only for a state machine that sets `EMITS`.
trait Emit: StateMachine + Sized {
    fn emit(_: &mut Batch<'_, Self>, _: &impl Encoded) {}
}

impl Emit for DurableSum<false> {}

impl Emit for Engine {
    fn emit(batch: &mut Batch<'_, Self>, item: &impl Encoded) {
        batch.emit(item);
    }
}

impl Engine {
    pub(super) fn is_checkpointed(disk: &SimDisk) -> bool {
        Self::open(disk).records.len() == 1
    }

    pub(super) fn lose_batches(disk: &SimDisk) {
        let mut engine = Self::open(disk);
        engine.records.truncate(1);
        engine.commit().unwrap();
    }
}

impl<const EMITS: bool> DurableSum<EMITS> {
    fn commit(&self) -> Result<(), MachineError> {
        // Fails once the disk has halted.
        self.disk.create("machine-probe")?;
        self.disk.put(FILE, self.records.encode()?.into());
        Ok(())
    }
}

impl<const EMITS: bool> StateMachine for DurableSum<EMITS> {
    type Command = i64;
    type Response = ();
    const EMITS: bool = EMITS;
}

impl<const EMITS: bool> Snapshots for DurableSum<EMITS>
where
    Self: Emit + StateMachine<Command = i64, Response = ()>,
{
    fn apply_batch(&mut self, mut batch: Batch<'_, Self>) -> Result<(), MachineError> {
        let mut sum = self.sum();
        while let Some((command, _)) = batch.next_command()? {
            sum += command;
            if command == SLOW {
                std::thread::sleep(std::time::Duration::from_secs(2));
            }
            items_of(command).iter().for_each(|item| Self::emit(&mut batch, item));
            batch.respond(());
        }
        if sum < self.sum() {
            Self::emit(&mut batch, &sum);
        }
        self.records.push((batch.stored()?.into(), sum));
        self.commit()
    }

    fn snapshot(&self) -> Result<SnapshotWriter, MachineError> {
        let sum = self.sum();
        Ok(Box::new(move |to| to.write_all(&sum.to_le_bytes())))
    }

    fn restore(&mut self, from: &mut dyn Read, _: u32, at: Checkpoint) -> Result<(), MachineError> {
        let mut sum = [0; 8];
        from.read_exact(&mut sum)?;
        self.records = vec![(at.encode().into(), i64::from_le_bytes(sum))];
        self.commit()
    }

    fn opened_at(&self) -> Opened {
        let Some(((at, _), batches)) = self.records.split_first() else { return Opened::Empty };
        let stored = batches.iter().map(|(record, _)| record.clone().into()).collect();
        Opened::At { mark: Box::new(Checkpoint::decode(at).unwrap()), stored }
    }

    fn checkpoint(&mut self, at: Checkpoint) -> Result<(), MachineError> {
        self.records = vec![(at.encode().into(), self.sum())];
        self.commit()
    }
}

impl<const EMITS: bool> Subject for DurableSum<EMITS>
where
    Self: Emit + StateMachine<Command = i64, Response = ()>,
{
    fn open(disk: &SimDisk) -> Self {
        let records = disk.content(FILE).map(|bytes| Encoded::decode(&bytes.into()).unwrap());
        Self { disk: disk.clone(), records: records.unwrap_or_default() }
    }

    fn sum(&self) -> i64 {
        self.records.last().map_or(0, |(_, sum)| *sum)
    }
}
