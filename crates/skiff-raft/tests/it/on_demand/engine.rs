//! A durable counter whose data outlives its node, and a host that runs it.

use std::{
    fs,
    io::{self, Read},
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use bytes::Bytes;
use skiff::{
    At, Batch, Builder, Checkpoint, Consistency, MachineError, Node, Opened, SnapshotWriter,
    Snapshots, StateMachine, storage::SnapshotMeta, transport::MemoryNetwork,
};
use skiff_wal::inspect::inspect;
use tempfile::TempDir;

use crate::common::eventually;

/// The command that the engine fails to apply.
pub(super) const POISON: i64 = -1;

#[derive(Clone, Default)]
pub(super) struct Data {
    value: i64,
    /// The bytes that a snapshot has besides the value.
    pub(super) padding: usize,
    checkpoint: Option<Checkpoint>,
    stored: Vec<Bytes>,
}

#[derive(Clone, Default)]
pub(super) struct Engine {
    data: Arc<Mutex<Data>>,
    copies: Arc<AtomicUsize>,
    dir: PathBuf,
    /// A restore waits while this is locked.
    pub(super) gate: Arc<tokio::sync::Mutex<()>>,
    /// Whether half of a snapshot was in a file before its writer ended.
    pub(super) was_streamed: Arc<AtomicBool>,
}

impl Engine {
    pub(super) fn data(&self) -> MutexGuard<'_, Data> {
        self.data.lock().unwrap()
    }

    /// How often the whole state was copied.
    pub(super) fn copies(&self) -> usize {
        self.copies.load(Ordering::Relaxed)
    }
}

impl StateMachine for Engine {
    type Command = i64;
    type Response = ();

    fn apply(&mut self, _: i64, _: At) {
        unreachable!("commands come in batches")
    }
}

impl Snapshots for Engine {
    fn apply_batch(&mut self, mut batch: Batch<'_, Self>) -> Result<(), MachineError> {
        let mut sum = 0;
        while let Some((command, _)) = batch.next_command()? {
            if command == POISON {
                return Err(MachineError::new("poison"));
            }
            sum += command;
            batch.respond(());
        }
        let mut data = self.data();
        data.value += sum;
        data.stored.push(batch.stored()?);
        Ok(())
    }

    fn snapshot(&self) -> Result<SnapshotWriter, MachineError> {
        self.copies.fetch_add(1, Ordering::Relaxed);
        let Data { value, padding, .. } = self.data().clone();
        let engine = self.clone();
        Ok(Box::new(move |to| {
            to.write_all(&value.to_le_bytes())?;
            to.write_all(&vec![0; padding])?;
            let is_streamed =
                fs::read_dir(&engine.dir).into_iter().flatten().flatten().any(|file| {
                    file.file_name().to_string_lossy().starts_with("snapshot-")
                        && fs::metadata(file.path()).is_ok_and(|it| it.len() > padding as u64 / 2)
                });
            engine.was_streamed.store(is_streamed, Ordering::Relaxed);
            Ok(())
        }))
    }

    fn restore(
        &mut self,
        from: &mut dyn Read,
        _: u32,
        checkpoint: Checkpoint,
    ) -> Result<(), MachineError> {
        drop(self.gate.try_lock().unwrap_or_else(|_| self.gate.blocking_lock()));
        let mut value = [0; 8];
        from.read_exact(&mut value)?;
        let padding = io::copy(from, &mut io::sink())?.try_into().unwrap();
        *self.data() = Data { value: i64::from_le_bytes(value), padding, ..Data::default() };
        self.checkpoint(checkpoint)
    }

    fn opened_at(&self) -> Opened {
        let Data { checkpoint, stored, .. } = self.data().clone();
        checkpoint
            .map_or(Opened::Empty, |checkpoint| Opened::At { mark: Box::new(checkpoint), stored })
    }

    fn checkpoint(&mut self, checkpoint: Checkpoint) -> Result<(), MachineError> {
        let mut data = self.data();
        data.checkpoint = Some(checkpoint);
        data.stored = Vec::new();
        Ok(())
    }
}

/// Has its own snapshot format, but leaves the items for checkpoints at their defaults.
pub(super) struct Volatile;

impl StateMachine for Volatile {
    type Command = ();
    type Response = ();

    fn apply(&mut self, (): (), _: At) {}
}

impl Snapshots for Volatile {
    fn snapshot(&self) -> Result<SnapshotWriter, MachineError> {
        Ok(Box::new(|_| Ok(())))
    }

    fn restore(&mut self, _: &mut dyn Read, _: u32, _: Checkpoint) -> Result<(), MachineError> {
        Ok(())
    }
}

pub(super) struct Host {
    name: &'static str,
    network: MemoryNetwork,
    dir: TempDir,
    pub(super) engine: Engine,
}

impl Host {
    pub(super) fn new(name: &'static str, network: &MemoryNetwork) -> Self {
        let dir = TempDir::new().unwrap();
        let engine = Engine { dir: dir.path().to_owned(), ..Engine::default() };
        Self { name, network: network.clone(), dir, engine }
    }

    pub(super) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// A node with snapshots on demand, which compacts its whole log after ten entries.
    pub(super) fn builder(&self) -> Builder<Engine> {
        self.without_storage().data_dir(self.dir())
    }

    pub(super) fn without_storage(&self) -> Builder<Engine> {
        let builder = Node::builder().state_machine(self.engine.clone()).id(self.name);
        let builder = builder.transport(self.network.transport()).snapshots_on_demand(true);
        builder.snapshot_after(Some(10), None).log_keep(0, 0)
    }

    /// From oldest to newest.
    pub(super) fn snapshots(&self) -> Vec<SnapshotMeta> {
        let files = inspect(self.dir()).unwrap().snapshots();
        files.into_iter().filter_map(|(_, meta)| meta.ok()).collect()
    }

    /// Waits until no full snapshot is left, apart from the initial one.
    pub(super) async fn until_only_stubs(&self) {
        let is_small = |meta: &SnapshotMeta| meta.is_stub() || meta.position.index.0 == 1;
        tokio::time::sleep(std::time::Duration::from_secs(15)).await;
        eventually("only stubs", async || self.snapshots().iter().all(is_small)).await;
    }
}

pub(super) async fn add(node: &Node<Engine>, times: usize) {
    for _ in 0..times {
        node.command(1).await.unwrap();
    }
}

pub(super) async fn holds(node: &Node<Engine>, value: i64) {
    let read = || node.read(Consistency::Linearizable, |engine| engine.data().value);
    assert_eq!(eventually("a read", async || read().await).await, value);
}
