//! Snapshots and persistence of a state machine.

use std::{
    cell::Cell,
    io::{self, Read, Write},
    mem,
    time::Duration,
};

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use skiff_core::Index;

use super::{
    At, Batch, Checkpoint, MigrationOutcome, Opened, StateDigest, StateMachine, codec, strictness,
    view::View,
};
use crate::types::MachineError;

/// The [`Snapshots::CODEC`] of a serde state.
const SERDE_CODEC: &str = "msgpack-named";
/// Without `VERIFY_SNAPSHOTS`, a larger state is restored as a stream, which cannot be searched for
/// dropped fields.
const UNSTREAMED_BYTES_MAX: usize = 16 << 20;

thread_local! {
    /// Set by the default [`Snapshots::checkpoint`], whose result cannot say that it stored nothing.
    pub(super) static CHECKPOINT_IGNORED: Cell<bool> = const { Cell::new(false) };
}

/// Writes a point-in-time view of a state machine's state.
///
/// A writer that works for long without output, for example on a temporary copy, should call `flush`
/// every few MiB. In a running node, that fails once the snapshot is cancelled, or once such files
/// have nearly filled the disk of the data directory.
pub type SnapshotWriter = Box<dyn FnOnce(&mut dyn Write) -> io::Result<()> + Send>;

/// Computes a [deferred digest](Snapshots::defer_digest) from a point-in-time view of the state.
pub type DeferredDigest = Box<dyn FnOnce() -> Result<u64, MachineError> + Send>;

/// Computes a digest in the background. Internal; not a stable API.
pub type DigestJob = Box<dyn FnOnce() -> Result<StateDigest, MachineError> + Send>;

/// Returns a read-only state machine that shows an engine's last commit, with the index of the last
/// entry in that commit. See [`Snapshots::commit_reader`].
pub type CommitReader<M> = Box<dyn Fn() -> Option<(M, Index)> + Send + Sync>;

/// Reads and verifies all stored data of a state machine.
type Scrub = Box<dyn FnOnce() -> Result<(), MachineError> + Send>;

/// A state machine whose state can be saved and restored.
///
/// Implemented for every state machine that is `Clone + Serialize + DeserializeOwned`. A storage
/// engine, which must lack one of those traits, implements it itself. A type that wraps an engine
/// uses [`forward!`](crate::forward), so that it keeps the engine's checks.
///
/// # Serde states
///
/// A large state is cloned, and the clone is written in the background. A clone would share a
/// `Mutex`, an `RwLock` or an atomic inside an `Arc`, so commands wait while a state with such a
/// type is encoded. They also wait while the fields with `#[serde(with)]` are hashed. If a large
/// clone is then seen to change, that snapshot fails, and commands wait for the later ones. A type
/// with its own `Serialize` is only sampled, so such a type must not hide a shared lock around or
/// inside a collection of more than a few thousand elements.
///
/// # Engines
///
/// An engine must write its data and its log position in the same transaction:
///
/// 1. [`apply_batch`](Self::apply_batch) writes the effects of the commands together with the
///    [batch record](Batch::stored). The record holds the log position, the emitted items and the
///    responses of sessions. Without those responses, the nodes' session tables would diverge.
/// 2. [`checkpoint`](Self::checkpoint) makes everything durable together with the [`Checkpoint`],
///    and deletes the batch records. [`restore`](Self::restore) stores its checkpoint likewise.
/// 3. [`opened_at`](Self::opened_at) returns the checkpoint and the batch records. The node resumes
///    with the next command, and retries in sessions get their original responses.
///
/// A node refuses to start if the engine's data comes from another instance of the cluster, if the
/// engine has data but the data directory is new, or if the engine has applied entries that the log
/// lacks.
///
/// Reads run concurrently, so put a handle that is only `Send`, such as an SQLite connection, into
/// a `Mutex`. `apply_batch` reaches the handle without locking, through `Mutex::get_mut`. A
/// snapshot writer or a deferred query needs its own connection. Begin that connection's read
/// transaction before `snapshot` or `defer_query` returns. In SQLite, that requires WAL mode and a
/// first `SELECT`.
///
/// An engine must verify the data that it reads, and report a failure through
/// [`on_corruption`](Self::on_corruption). Its state is compared with the other members' only if it
/// has a [`digest`](StateMachine::digest); see also [`defer_digest`](Self::defer_digest) and
/// [`scrub`](Self::scrub). With [`check_files`](Self::check_files), the node notices that the
/// engine's files were deleted or replaced. With [`commit_reader`](Self::commit_reader), reads do
/// not wait for a long command.
pub trait Snapshots: StateMachine {
    /// The name of the snapshot encoding. A snapshot with another name is rejected.
    const CODEC: &'static str = "own";

    /// Whether the state machine runs on its own thread even if its node is not isolated. One that
    /// blocks must, or it would delay the heartbeats of such a node.
    const OWN_THREAD: bool = true;

    /// Whether the state machine is persistent and needs calls to [`checkpoint`](Self::checkpoint).
    const KEEPS_MARKS: bool = true;

    /// Calls [`StateMachine::apply_and_emit`] for each command. An engine can use one transaction
    /// instead, and then needs no `apply`. It should call [`Batch::allow_early_end`].
    ///
    /// Callers get their responses when this returns.
    ///
    /// # Errors
    ///
    /// If a command cannot be decoded or the state machine fails. The node stops.
    fn apply_batch(&mut self, mut batch: Batch<'_, Self>) -> Result<(), MachineError>
    where
        Self: Sized,
    {
        batch.apply_to(self)
    }

    /// Quickly captures a view of the state, between batches. The writer runs on another thread.
    ///
    /// To work without disk space, a backup encodes the state twice. This method must therefore
    /// give the same bytes for the same state.
    fn snapshot(&self) -> Result<SnapshotWriter, MachineError>;

    /// The lowest [`VERSION`](StateMachine::VERSION) that restores a snapshot of the current state
    /// correctly. Snapshots and backups record it, so that older members can catch up until a new
    /// feature is used. A cluster's initial state records `VERSION`. Must not panic.
    ///
    /// For example, if version 2 adds a table, return 1 while that table is empty.
    fn snapshot_version(&self) -> u32 {
        Self::VERSION
    }

    /// Replaces the state with the exact bytes that [`snapshot`](Self::snapshot) wrote on some
    /// node. `version` is the writer's [`VERSION`](StateMachine::VERSION) or its
    /// [`snapshot_version`](Self::snapshot_version), never newer than this type's. A persistent
    /// state machine stores `mark` with the data.
    ///
    /// # Errors
    ///
    /// If the state cannot be restored. The node stops and retries at its next start.
    fn restore(
        &mut self,
        from: &mut dyn Read,
        version: u32,
        mark: Checkpoint,
    ) -> Result<(), MachineError>;

    /// The state machine's contents on opening (`lastAppliedCommitIndex` in the 2014 API). It must
    /// read data of an older [`Checkpoint::version`], or migrate it in one transaction with the
    /// checkpoint. The node refuses to start on newer data.
    ///
    /// An engine may open corrupt data as [`Opened::Empty`], so that the node replaces the data.
    /// Until then, [`snapshot`](Self::snapshot) should fail with the reason. A node that cannot
    /// replace the data includes that reason in its error.
    #[doc(alias = "lastAppliedCommitIndex")]
    fn opened_at(&self) -> Opened {
        Opened::Empty
    }

    /// Atomically makes all applied commands durable together with `mark`. Between checkpoints the
    /// log provides durability: a crash may lose later batches, provided that each is lost whole,
    /// together with its [record](Batch::stored).
    ///
    /// Called after a number of commands, when idle, before log compaction and at shutdown.
    ///
    /// It may be called twice at the same position. With snapshots on demand, the node relies on it
    /// in place of a snapshot. An engine that keeps this default, which stores nothing, then makes
    /// the node report [`SnapshotAborted`](crate::Event::SnapshotAborted) instead of storing a
    /// stub.
    ///
    /// # Errors
    ///
    /// If the data cannot be made durable. The node stops.
    fn checkpoint(&mut self, mark: Checkpoint) -> Result<(), MachineError> {
        let _ = mark;
        CHECKPOINT_IGNORED.set(true);
        Ok(())
    }

    /// Receives each encoded command between the checkpoint and the end of the stored data, after a
    /// restart. It serves a state machine that stores a part of its state only with a checkpoint.
    /// Internal; not a stable API.
    #[doc(hidden)]
    fn command_replayed(&mut self, command: &Bytes, at: At) -> Result<(), MachineError> {
        let _ = (command, at);
        Ok(())
    }

    /// Checks that a restart would find the files that the state machine has open: that they were
    /// neither deleted nor replaced. It must be quick, because the node calls it about once a
    /// second, after each checkpoint and at shutdown.
    ///
    /// # Errors
    ///
    /// If a file is displaced. The node then takes a full [`snapshot`](Self::snapshot), which must
    /// read the open files, and stores no stub until the check succeeds again.
    fn check_files(&self) -> Result<(), MachineError> {
        Ok(())
    }

    /// The latest migration, for an engine that migrates its data at an index of the log. Members
    /// compare it with their rejections, so it needs [`StateMachine::IS_REJECTION`]. Derive it from
    /// the replicated state, cheaply: it is called after each batch and each restore. Return `None`
    /// while a migration is due but has not run.
    fn last_migration(&self) -> Option<MigrationOutcome> {
        None
    }

    /// Receives the function that stops the node, once, after the state machine is opened. An
    /// engine calls it with a [`MachineError::corruption`], from any thread, when stored data fails
    /// verification. An error from a query or a snapshot does not stop the node by itself.
    fn on_corruption(&mut self, report: Box<dyn FnOnce(MachineError) + Send>) {
        let _ = report;
    }

    /// Returns a job that reads and verifies all stored data, for an engine whose
    /// [`digest`](StateMachine::digest) does not read it. The job runs for each comparison, on
    /// another thread while commands are applied. The node publishes its digest only if the job
    /// succeeds.
    fn scrub(&self) -> Option<Scrub> {
        None
    }

    /// Quickly captures a view of the state, and returns a job that computes the
    /// [`digest`](StateMachine::digest) from it, on another thread while commands are applied. The
    /// job replaces the calls of `digest` and [`scrub`](Self::scrub). If it fails, this node takes
    /// no part in that comparison.
    fn defer_digest(&self) -> Option<DeferredDigest> {
        None
    }

    /// Like [`defer_digest`](Self::defer_digest), for a state machine without a digest of its own:
    /// the job hashes the state's value. An implementation that can abandon the capture of the view
    /// does so after `max_pause`. Internal; not a stable API.
    #[doc(hidden)]
    fn digest_of_value(
        &self,
        max_pause: Option<Duration>,
    ) -> Result<Option<DigestJob>, MachineError> {
        let _ = max_pause;
        Ok(None)
    }

    /// Lets reads and queries continue during [`apply_batch`](Self::apply_batch) and
    /// [`checkpoint`](Self::checkpoint), for an engine that can read beside an open transaction.
    /// Called once, after the state machine is opened.
    ///
    /// Each read calls the returned function, on any thread, and uses its value in place of this
    /// state machine. With `None`, the read waits for the state machine, and calls the function
    /// again at intervals. The engine must keep these rules:
    ///
    /// - The function returns quickly, and returns `None` outside those two methods.
    /// - The value shows exactly the commands up to its index, and those include all earlier
    ///   batches. The index may be zero if the value shows nothing of the current batch.
    /// - Until the value is dropped, the engine neither commits nor returns from the method.
    ///
    /// A type that wraps an engine can wrap the values of the engine's function.
    fn commit_reader(&self) -> Option<CommitReader<Self>>
    where
        Self: Sized,
    {
        None
    }
}

impl<M: StateMachine + Clone + Serialize + DeserializeOwned> Snapshots for M {
    const CODEC: &'static str = SERDE_CODEC;
    const OWN_THREAD: bool = false;
    const KEEPS_MARKS: bool = false;

    fn snapshot(&self) -> Result<SnapshotWriter, MachineError> {
        let view = View::of(self);
        Ok(Box::new(move |to| view.write(to)))
    }

    fn digest_of_value(&self, _: Option<Duration>) -> Result<Option<DigestJob>, MachineError> {
        // A node without a state needs no digest entries.
        if size_of::<Self>() == 0 {
            return Ok(None);
        }
        let view = View::of(self);
        Ok(Some(Box::new(move || view.digest().map_err(MachineError::new))))
    }

    fn restore(
        &mut self,
        from: &mut dyn Read,
        version: u32,
        mark: Checkpoint,
    ) -> Result<(), MachineError> {
        let mut bytes = Vec::new();
        from.take(UNSTREAMED_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
        let is_small = bytes.len() <= UNSTREAMED_BYTES_MAX;
        let restored = if Self::VERIFY_SNAPSHOTS || is_small || codec::is_extended(&bytes) {
            from.read_to_end(&mut bytes)?;
            strictness::decode_state(&bytes, version, &mark.membership)?
        } else {
            rmp_serde::from_read(bytes.chain(from)).map_err(MachineError::new)?
        };
        let previous = mem::replace(self, restored);
        self.keep_local(previous);
        if version < Self::VERSION {
            self.upgrade(version);
        }
        Ok(())
    }
}
