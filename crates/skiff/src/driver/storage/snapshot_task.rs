//! Snapshots on their way to the disk: the pieces of one that comes, in order, and the views of the own
//! machine, each elsewhere, so that none of it holds up the node's task.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use skiff_replica::{
    Incoming, Input, Piece, SnapshotWriter,
    storage::{SnapshotMeta, SnapshotStore},
    write_snapshot,
};
use tokio::{
    sync::mpsc,
    task::{JoinHandle, JoinSet, spawn_blocking},
};

use crate::driver::mailbox::Mailbox;

/// One thing to do with snapshots.
pub(crate) enum SnapshotWork {
    StoreChunk(Piece),
    DiscardChunks,
    Write {
        meta: Box<SnapshotMeta>,
        view: SnapshotWriter,
    },
    /// Nothing more is wanted. A machine that is still asked for a view may come with it later.
    Stop,
}

/// The way to the task, and the task.
pub(crate) struct SnapshotTask {
    work: mpsc::UnboundedSender<SnapshotWork>,
    /// Set at shutdown, to abort the snapshots that are being written.
    aborted: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

impl SnapshotTask {
    /// Works until all who could want something are gone.
    pub(crate) fn spawn(store: Arc<dyn SnapshotStore>, mailbox: Mailbox) -> Self {
        let (work, queue) = mpsc::unbounded_channel();
        let aborted = Arc::new(AtomicBool::new(false));
        let task = tokio::spawn(run(store, mailbox, queue, Arc::clone(&aborted)));
        Self { work, aborted, task }
    }

    pub(crate) const fn sender(&self) -> &mpsc::UnboundedSender<SnapshotWork> {
        &self.work
    }

    /// Aborts the snapshots that are being written, and returns the task to wait for.
    pub(crate) fn stop(self) -> JoinHandle<()> {
        self.aborted.store(true, Ordering::Relaxed);
        let _ended = self.work.send(SnapshotWork::Stop);
        self.task
    }
}

async fn run(
    store: Arc<dyn SnapshotStore>,
    mailbox: Mailbox,
    mut queue: mpsc::UnboundedReceiver<SnapshotWork>,
    aborted: Arc<AtomicBool>,
) {
    let mut incoming = Incoming::default();
    let mut writing = JoinSet::new();
    while let Some(work) = queue.recv().await {
        match work {
            SnapshotWork::StoreChunk(chunk) => {
                let (reception, upto) = (chunk.reception, chunk.offset + chunk.bytes.len() as u64);
                let store = Arc::clone(&store);
                let kept = spawn_blocking(move || {
                    let result = incoming.keep(&*store, &chunk);
                    (incoming, result)
                });
                // Had the store panicked, the node would hear of it by its next write.
                let Ok((again, result)) = kept.await else { return };
                incoming = again;
                mailbox.input(Input::PieceKept { reception, upto, result });
            }
            SnapshotWork::DiscardChunks => incoming.forget(),
            SnapshotWork::Stop => break,
            SnapshotWork::Write { meta, view } => {
                while writing.try_join_next().is_some() {}
                let (store, mailbox) = (Arc::clone(&store), mailbox.clone());
                let aborted = Arc::clone(&aborted);
                writing.spawn_blocking(move || {
                    // Also if the node was dropped with its runtime, which waits for this.
                    let is_wanted = || !aborted.load(Ordering::Relaxed) && !mailbox.is_closed();
                    let result = write_snapshot(&*store, &meta, view, &is_wanted);
                    mailbox.input(Input::SnapshotTaken { position: meta.position, result });
                });
            }
        }
    }
    while writing.join_next().await.is_some() {}
}
