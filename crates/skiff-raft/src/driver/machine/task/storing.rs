//! The jobs that store or replace the state: checkpoints, snapshots, restores and the feed's history.

use std::{sync::Arc, time::Instant};

use bytes::Bytes;
use skiff_replica::{
    Checkpoint, Input, MachineError, NotKept, Position,
    core::NodeId,
    storage::{LogReader, SnapshotMeta},
};

use super::MachineTask;
use crate::{
    applying_thread,
    driver::{
        machine::space_guard::guarded,
        storage::{BackupStreams, SnapshotWork, read_when_possible},
    },
};

impl MachineTask {
    /// Captures a new node's own state. If the node creates the cluster, that becomes the cluster's
    /// initial state. Otherwise the replica only compares the two.
    pub(super) async fn capture(&self, log: &Arc<dyn LogReader>) {
        let guard = |view| guarded(view, log, &self.mailbox, false);
        let result = self.machine.read().await.capture_prefix(&guard);
        self.mailbox.input(Input::Captured { result });
    }

    pub(super) async fn restore(&mut self, content: &Bytes, mark: Checkpoint) {
        let mut machine = Arc::clone(&self.machine).write_owned().await;
        let result = self.interrupt.during(|| machine.restore(content, mark));
        self.state_replaced(&*machine);
        drop(machine);
        self.mailbox.input(Input::Restored { result });
    }

    /// Restores from the snapshot store on a blocking thread, because a snapshot may be large.
    pub(super) async fn restore_snapshot(&mut self, position: Position, node: NodeId) {
        let mut machine = Arc::clone(&self.machine).write_owned().await;
        let Some(store) = self.store.upgrade() else { return };
        // A failed restore stops the node, so a lack of descriptors must not fail it.
        let for_opening = Arc::clone(&store);
        let open = move || for_opening.open(position);
        let mailbox = self.mailbox.clone();
        let opened = read_when_possible(open, move || !mailbox.is_closed()).await;
        let interrupt = self.interrupt.clone();
        let (restorer, jobs) = applying_thread::jobs();
        let began = Instant::now();
        let restored = tokio::task::spawn_blocking(move || {
            let _keeps_the_directory_locked = store;
            let result = opened.map_err(MachineError::new).and_then(|source| {
                let restore = || machine.restore_opened(&*source, position, node);
                restorer.during(|| interrupt.during(restore))
            });
            (result, machine)
        });
        jobs.await;
        let result = match restored.await {
            Ok((result, machine)) => {
                self.state_replaced(&*machine);
                result
            }
            Err(error) => {
                Err(MachineError::new(format!("restoring the snapshot panicked: {error}")))
            }
        };
        if result.is_ok() {
            self.rehearse_digest(position.index, began.elapsed()).await;
        }
        self.mailbox.input(Input::Restored { result });
    }

    /// Makes the state machine's data durable. Blocks this task or thread.
    ///
    /// A restart does not apply the entries before a checkpoint again, so their feed history is
    /// saved first. If that fails, the checkpoint may be left out: when it `is_final`, as the node
    /// stops, or when a feed is held and the store lacks space or descriptors, or has failed.
    /// `ignores_holds` says that the replica knows of feed holds, and honours none of them.
    pub(super) async fn checkpoint(
        &mut self,
        mark: Checkpoint,
        is_final: bool,
        ignores_holds: bool,
    ) -> Result<(), MachineError> {
        let position = mark.position;
        let Some(save_history) = self.history_saver() else { return Ok(()) };
        save_history();
        if is_final && self.applied.history.has_save_failed() {
            // A restart recovers the history from the batch records, which a checkpoint deletes.
            let reason = "the feed history cannot be saved; free disk space before the next start";
            return if self.emits { Ok(()) } else { Err(MachineError::new(reason)) };
        }
        // For the same reason, any other checkpoint would cost a held feed its history at the next
        // restart. The task's own list may have a hold that the replica does not know yet.
        let has_holds = self.holds.as_ref().is_some_and(|holds| !holds.is_empty());
        let is_held = has_holds && !ignores_holds;
        self.is_checkpoint_postponed = is_held && self.applied.history.awaits_store();
        if self.is_checkpoint_postponed {
            self.mailbox.input(Input::CheckpointPostponed { index: position.index });
            return Ok(());
        }
        let mut machine = self.machine.write().await;
        let result = self.interrupt.during(|| machine.checkpoint(mark));
        drop(machine);
        if let Err(reason) = &result {
            // Log it here: during shutdown the replica no longer receives the result.
            tracing::error!(target: "skiff::machine_task", %reason, %position,
                "state machine checkpoint failed");
        }
        // Check the files before sending the result, which allows a compaction. The replica must
        // know by then whether the checkpoint went into files that were deleted or replaced.
        self.files.run(&*self.machine.read().await, &self.mailbox);
        self.mailbox.input(Input::Checkpointed { position, result: result.clone() });
        result
    }

    /// Captures a view of the state, and passes it to the snapshot task to be written. Commands
    /// continue meanwhile. For a *stub*, the snapshot has no content, and only records that the
    /// state machine's own files hold the state.
    pub(super) async fn take_snapshot(
        &self,
        mut meta: Box<SnapshotMeta>,
        log: &Arc<dyn LogReader>,
    ) {
        let position = meta.position;
        let machine = self.machine.read().await;
        if !meta.is_stub() {
            meta.machine_version = machine.snapshot_version();
        }
        let view = machine.view_for(&meta);
        // A stub fails for displaced files, and an engine may put them back for a full snapshot.
        self.files.run(&*machine, &self.mailbox);
        match view {
            Ok(view) => {
                let Some(save_history) = self.history_saver() else { return };
                let view = guarded(
                    Box::new(move |to| {
                        // A restart from the snapshot cannot recompute the earlier entries'
                        // history.
                        save_history();
                        view(to)
                    }),
                    log,
                    &self.mailbox,
                    true,
                );
                let _ended = self.snapshots.send(SnapshotWork::Write { meta, view });
            }
            Err(error) => {
                let reason = if meta.is_stub() && self.is_checkpoint_postponed {
                    "the history of a held feed cannot be saved; check the disk, its free space \
                     and the limit of open files"
                        .to_owned()
                } else {
                    error.to_string()
                };
                let result = Err(NotKept { recoverable: true, reason });
                self.mailbox.input(Input::SnapshotTaken { position, result });
            }
        }
    }

    /// Offers a view of the state to the backups that wait for it, without storing it.
    pub(super) async fn stream_snapshot(
        &self,
        mut meta: SnapshotMeta,
        log: &Arc<dyn LogReader>,
        streams: BackupStreams,
    ) {
        let machine = self.machine.read().await;
        meta.machine_version = machine.snapshot_version();
        let index = meta.position.index;
        let open_view = || {
            let view = machine.view(index).map_err(|error| error.reason)?;
            let view = guarded(view, log, &self.mailbox, false);
            Ok(self.workers.track_view(view))
        };
        streams.open(open_view, meta, self.mailbox.clone());
    }

    /// Saves the feed's history on a blocking thread, and waits for that.
    pub(super) async fn save_history(&mut self) {
        if let Some(save) = self.history_saver() {
            // Callers that have their response must not wait for the disk.
            self.flush();
            let _cancelled = tokio::task::spawn_blocking(self.workers.track(save)).await;
        }
    }

    /// The blocking job that makes the feed's history durable; `None` once the node has ended.
    fn history_saver(&self) -> Option<impl FnOnce() + use<>> {
        let applied = Arc::clone(&self.applied);
        let store = self.feed.upgrade()?;
        Some(move || applied.history.save(&*store))
    }
}
