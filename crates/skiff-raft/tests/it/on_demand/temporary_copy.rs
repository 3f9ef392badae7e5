//! A snapshot writer that makes a temporary copy before it has any output.

use std::{
    io::Read,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use skiff::{
    At, Builder, Checkpoint, MachineError, Node, SnapshotWriter, Snapshots, StateMachine,
    disk::DiskPersistence, transport::MemoryNetwork,
};
use skiff_wal::disk::sim::SimDisk;

const DISK_BYTES: usize = 32 << 20;

#[derive(Clone)]
struct Copier {
    disk: SimDisk,
    copy_bytes: Arc<AtomicUsize>,
}

impl Copier {
    fn new(copy_bytes: usize) -> Self {
        let disk = SimDisk::new();
        disk.limit(Some(DISK_BYTES as u64));
        Self { disk, copy_bytes: Arc::new(copy_bytes.into()) }
    }

    fn builder(&self) -> Builder<Self> {
        let builder = Node::builder().state_machine(self.clone()).id("a").bootstrap();
        let builder = builder.transport(MemoryNetwork::new().transport());
        builder.persistence(DiskPersistence::on(self.disk.clone()).segment_size(256 << 10))
    }
}

impl StateMachine for Copier {
    type Command = ();
    type Response = ();

    fn apply(&mut self, (): (), _: At) {}
}

impl Snapshots for Copier {
    fn snapshot(&self) -> Result<SnapshotWriter, MachineError> {
        let Self { disk, copy_bytes } = self.clone();
        Ok(Box::new(move |to| {
            disk.put("machine-copy", vec![0; copy_bytes.load(Ordering::Relaxed)]);
            let flushed = to.flush();
            disk.take_away("machine-copy");
            flushed.and_then(|()| to.write_all(b"state"))
        }))
    }

    fn restore(&mut self, _: &mut dyn Read, _: u32, _: Checkpoint) -> Result<(), MachineError> {
        Ok(())
    }
}

#[track_caller]
fn assert_refused(error: &str) {
    assert!(error.contains("temporary files"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn flush_fails_only_for_a_writer_that_fills_the_disk() {
    let copier = Copier::new(0);
    let node = copier.builder().start().await.unwrap();
    node.command(()).await.unwrap();
    copier.copy_bytes.store(DISK_BYTES, Ordering::Relaxed);
    assert_refused(&node.snapshot().await.unwrap_err().to_string());
    assert_refused(&node.backup_to(Vec::new()).await.unwrap_err().to_string());
    copier.copy_bytes.store(0, Ordering::Relaxed);
    copier.disk.put("machine-data", vec![0; DISK_BYTES]);
    node.backup_to(Vec::new()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_initial_state_cannot_fill_the_disk() {
    assert_refused(&Copier::new(DISK_BYTES).builder().init().await.unwrap_err().to_string());
}
