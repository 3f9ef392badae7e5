//! Writes snapshots on blocking threads: the chunks of an incoming snapshot in order, and views of
//! the local state machine concurrently.
//!
//! A *view* is a function that writes the state as it was at one log index, while the state machine
//! continues. Results go through the driver's mailbox to the replica, the node's protocol logic.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use skiff_replica::{
    Chunk, Incoming, Input, NotKept, SnapshotWriter,
    storage::{SnapshotMeta, SnapshotStore},
    write_snapshot,
};
use tokio::{
    sync::{Semaphore, mpsc},
    task::{JoinHandle, JoinSet, spawn_blocking},
};

use crate::driver::{mailbox::Mailbox, workers::Workers};

/// A job for the snapshot task.
pub(crate) enum SnapshotWork {
    /// Stores the next chunk of a snapshot that a peer sends.
    StoreChunk(Chunk),
    /// Deletes the chunks of a transfer that was abandoned.
    DiscardChunks,
    /// Stores a snapshot of the local state machine.
    Write { meta: Box<SnapshotMeta>, view: SnapshotWriter },
    /// Ends the task. Closing the queue would not, because the state machine task holds a sender.
    Stop,
}

/// A handle to the snapshot task.
pub(crate) struct SnapshotTask {
    work: mpsc::UnboundedSender<SnapshotWork>,
    /// Set at shutdown, to abort the snapshots that are being written.
    aborted: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

impl SnapshotTask {
    /// Spawns the task, which runs until it is stopped or all senders are dropped. A *group*, one
    /// of many nodes on a shared *host*, passes the host's `permits`, and needs one to write a
    /// view.
    pub(crate) fn spawn(
        store: Arc<dyn SnapshotStore>,
        mailbox: Mailbox,
        workers: &Workers,
        permits: Option<Arc<Semaphore>>,
    ) -> Self {
        let (work, queue) = mpsc::unbounded_channel();
        let aborted = Arc::new(AtomicBool::new(false));
        let task = workers.spawn(run(store, mailbox, queue, Arc::clone(&aborted), permits));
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

/// The task's loop. It waits for each chunk before the next, but only starts the writing of a view.
/// After `Stop`, it deletes a partly received snapshot and waits for the aborted writes.
async fn run(
    store: Arc<dyn SnapshotStore>,
    mailbox: Mailbox,
    mut queue: mpsc::UnboundedReceiver<SnapshotWork>,
    aborted: Arc<AtomicBool>,
    permits: Option<Arc<Semaphore>>,
) {
    // This tracks no work, and serves only as a signal: dropping it when the loop ends completes
    // `stopped` below, which releases the views that still wait for a permit.
    let running = Workers::default();
    let mut incoming = Incoming::default();
    let mut writing = JoinSet::new();
    while let Some(work) = queue.recv().await {
        match work {
            SnapshotWork::StoreChunk(chunk) => {
                let store = Arc::clone(&store);
                // `incoming` holds the partly written snapshot, so it moves to the thread and back.
                // `reception` tells the replica which transfer the result belongs to, and `upto` is
                // the byte offset that was reached.
                let kept = spawn_blocking(move || {
                    let (upto, result) = catch_store_panic(|| incoming.store(&*store, &chunk))
                        .unwrap_or_else(|panicked| (chunk.offset, Err(panicked)));
                    (incoming, Input::PieceKept { reception: chunk.reception, upto, result })
                });
                // This fails only if the runtime is shutting down, which ends the driver too.
                let Ok((again, result)) = kept.await else { return };
                incoming = again;
                mailbox.input(result);
            }
            SnapshotWork::DiscardChunks => discard(std::mem::take(&mut incoming)).await,
            SnapshotWork::Stop => break,
            SnapshotWork::Write { meta, view } => {
                // Remove the finished writes, which would otherwise accumulate in the set.
                while writing.try_join_next().is_some() {}
                let store = Arc::clone(&store);
                let mailbox = mailbox.clone();
                let aborted = Arc::clone(&aborted);
                let write = move || {
                    // The mailbox also closes when the driver is dropped with its runtime. The
                    // write must then abort too, because the runtime's shutdown waits for this
                    // thread.
                    let is_wanted = || !aborted.load(Ordering::Relaxed) && !mailbox.is_closed();
                    let written =
                        catch_store_panic(|| write_snapshot(&*store, &meta, view, &is_wanted));
                    let result = written.unwrap_or_else(Err);
                    mailbox.input(Input::SnapshotTaken { position: meta.position, result });
                };
                let Some(permits) = permits.clone() else {
                    writing.spawn_blocking(write);
                    continue;
                };
                // A host limits the snapshots that its groups write at once. The wait for a permit
                // has its own task, so that it delays no chunk. A group that stops must not wait
                // for the others, so its write then starts without a permit, and aborts.
                let stopped = running.watch().all_ended();
                writing.spawn(async move {
                    let _permit = tokio::select! {
                        permit = permits.acquire() => permit.ok(),
                        () = stopped => None,
                    };
                    let _ended = spawn_blocking(write).await;
                });
            }
        }
    }
    drop(running);
    discard(incoming).await;
    while writing.join_next().await.is_some() {}
}

/// Runs a job on the snapshot store, and turns a panic into a failure. Without a result, the
/// replica would wait for the job for ever. The store's state is unknown after a panic, so the
/// failure is not recoverable, and stops the node.
pub(crate) fn catch_store_panic<T>(job: impl FnOnce() -> T) -> Result<T, NotKept> {
    catch_unwind(AssertUnwindSafe(job)).map_err(|_| NotKept {
        recoverable: false,
        reason: "the snapshot store panicked".to_owned(),
    })
}

/// Deletes a partly received snapshot.
async fn discard(incoming: Incoming) {
    let _gone = spawn_blocking(move || drop(incoming)).await;
}

#[cfg(test)]
mod tests {
    use skiff_replica::{
        Position,
        storage::{SnapshotInfo, SnapshotSink, SnapshotSource, StoreError},
    };

    use super::*;
    use crate::driver::mailbox::Message;

    struct Panics;

    impl SnapshotStore for Panics {
        fn create(&self, _: &SnapshotMeta) -> Result<Box<dyn SnapshotSink>, StoreError> {
            panic!("store bug")
        }

        fn open(&self, _: Position) -> Result<Box<dyn SnapshotSource>, StoreError> {
            panic!("store bug")
        }

        fn positions(&self) -> Result<Vec<Position>, StoreError> {
            panic!("store bug")
        }
    }

    /// Runs one job on a store that panics, and returns the input that the replica would get.
    async fn report_of(work: SnapshotWork, permits: Option<Arc<Semaphore>>) -> Input {
        let (mailbox, mut receiver) = Mailbox::new(1);
        let task = SnapshotTask::spawn(Arc::new(Panics), mailbox, &Workers::default(), permits);
        assert!(task.sender().send(work).is_ok());
        task.stop().await.unwrap();
        receiver.take(None);
        let Some(Message::Input(input)) = receiver.next_message() else {
            panic!("the job has no result")
        };
        input
    }

    #[tokio::test]
    async fn a_panic_while_storing_a_chunk_is_reported() {
        let chunk = Chunk { reception: 7, info: Arc::default(), offset: 0, bytes: "a".into() };
        let report = report_of(SnapshotWork::StoreChunk(chunk), None).await;
        let Input::PieceKept { reception: 7, upto: 0, result } = report else {
            panic!("{report:?}")
        };
        assert!(matches!(result, Err(NotKept { recoverable: false, .. })), "{result:?}");
    }

    #[tokio::test]
    async fn a_panic_while_writing_a_view_is_reported() {
        for permits in [None, Some(Arc::new(Semaphore::new(1)))] {
            let view: SnapshotWriter = Box::new(|_| Ok(()));
            let work = SnapshotWork::Write { meta: Box::default(), view };
            let report = report_of(work, permits).await;
            let Input::SnapshotTaken { result, .. } = report else { panic!("{report:?}") };
            assert!(matches!(result, Err(NotKept { recoverable: false, .. })), "{result:?}");
        }
    }

    struct SinkPanics;

    impl SnapshotSink for SinkPanics {
        fn write(&mut self, _: &[u8]) -> Result<(), StoreError> {
            panic!("store bug")
        }

        fn finish(self: Box<Self>, _: Option<(u64, u32)>) -> Result<SnapshotInfo, StoreError> {
            unreachable!("no write succeeds")
        }
    }

    impl SnapshotStore for SinkPanics {
        fn create(&self, _: &SnapshotMeta) -> Result<Box<dyn SnapshotSink>, StoreError> {
            Ok(Box::new(Self))
        }

        fn open(&self, position: Position) -> Result<Box<dyn SnapshotSource>, StoreError> {
            Panics.open(position)
        }

        fn positions(&self) -> Result<Vec<Position>, StoreError> {
            Ok(Vec::new())
        }
    }

    /// A view of this size fills the buffer, so the sink panics inside the state machine's code.
    #[test]
    fn a_panic_of_the_sink_under_a_large_view_is_not_recoverable() {
        let view: SnapshotWriter = Box::new(|to| to.write_all(&vec![0; 1 << 20]));
        let result = write_snapshot(&SinkPanics, &SnapshotMeta::default(), view, &|| true);
        assert!(matches!(result, Err(NotKept { recoverable: false, .. })), "{result:?}");
    }
}
