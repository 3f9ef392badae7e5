//! A counter state machine that records every command it applies. Like a storage engine, it
//! implements neither `Clone` nor serde: it has its own snapshot format, and can be durable.

use std::{
    io::Read,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use skiff_replica::{
    At, Batch, Checkpoint, MachineError, Opened, Queries, SnapshotWriter, Snapshots, StateMachine,
};

#[derive(Debug, Default)]
pub(crate) struct Counter {
    pub(crate) value: i64,
    pub(crate) history: Vec<i64>,
    /// The command on which the counter panics.
    pub(crate) fails_at: Option<i64>,
    /// XORed into the digest, so that the state diverges while the value stays correct.
    pub(crate) flaw: Arc<AtomicU64>,
    /// The counter's storage, if the counter is durable.
    pub(crate) disk: Option<Disk>,
}

/// Storage that survives a crash of the counter.
pub(crate) type Disk = Arc<Mutex<Kept>>;

/// The durable state of a counter, which is written atomically.
#[derive(Debug, Default)]
pub(crate) struct Kept {
    history: Vec<i64>,
    pub(crate) checkpoint: Option<Checkpoint>,
    stored: Vec<Bytes>,
    /// The number of snapshots restored.
    pub(crate) restores: usize,
}

impl Counter {
    /// Opens a counter with the state stored on `disk`.
    pub(crate) fn open(disk: &Disk) -> Self {
        let history = disk.lock().expect("no panic").history.clone();
        let value = history.iter().sum();
        Self { value, history, disk: Some(Arc::clone(disk)), ..Self::default() }
    }

    fn keep(&self, stored: Option<Bytes>, checkpoint: Option<Checkpoint>) {
        let Some(disk) = &self.disk else { return };
        let mut kept = disk.lock().expect("no panic");
        kept.history.clone_from(&self.history);
        if checkpoint.is_some() {
            kept.stored.clear();
            kept.checkpoint = checkpoint;
        }
        kept.stored.extend(stored);
    }
}

impl StateMachine for Counter {
    type Command = i64;
    type Response = i64;

    fn apply(&mut self, by: i64, _: At) -> i64 {
        assert!(self.fails_at != Some(by), "cannot add {by}");
        self.value += by;
        self.history.push(by);
        self.value
    }

    fn digest(&self) -> Option<u64> {
        let all = self.history.iter().fold(7_i64, |sum, by| sum.wrapping_mul(31).wrapping_add(*by));
        Some(all.cast_unsigned() ^ self.flaw.load(Ordering::Relaxed))
    }
}

impl Queries for Counter {
    type Query = i64;
    type Answer = i64;

    fn query(&self, plus: i64) -> i64 {
        self.value + plus
    }
}

impl Snapshots for Counter {
    fn apply_batch(&mut self, mut batch: Batch<'_, Self>) -> Result<(), MachineError> {
        while let Some((command, at)) = batch.next_command()? {
            let response = self.apply(command, at);
            batch.respond(response);
        }
        self.keep(Some(batch.stored()?), None);
        Ok(())
    }

    fn opened_at(&self) -> Opened {
        let Some(disk) = &self.disk else { return Opened::Empty };
        let kept = disk.lock().expect("no panic");
        kept.checkpoint.clone().map_or(Opened::Empty, |checkpoint| Opened::At {
            mark: Box::new(checkpoint),
            stored: kept.stored.clone(),
        })
    }

    fn snapshot(&self) -> Result<SnapshotWriter, MachineError> {
        let history = self.history.clone();
        Ok(Box::new(move |to| {
            history.iter().try_for_each(|number| to.write_all(&number.to_le_bytes()))
        }))
    }

    fn restore(
        &mut self,
        from: &mut dyn Read,
        _: u32,
        checkpoint: Checkpoint,
    ) -> Result<(), MachineError> {
        let mut content = Vec::new();
        from.read_to_end(&mut content)?;
        let numbers = content.chunks_exact(8).filter_map(|chunk| chunk.try_into().ok());
        self.history = numbers.map(i64::from_le_bytes).collect();
        self.value = self.history.iter().sum();
        self.flaw.store(0, Ordering::Relaxed);
        if let Some(disk) = &self.disk {
            disk.lock().expect("no panic").restores += 1;
        }
        self.keep(None, Some(checkpoint));
        Ok(())
    }

    fn checkpoint(&mut self, checkpoint: Checkpoint) -> Result<(), MachineError> {
        self.keep(None, Some(checkpoint));
        Ok(())
    }
}
