#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout)]

mod health;
mod open;
mod overlay;
mod pages;
mod placement;
mod platform;
mod stream;
mod tables;

use std::{
    fmt,
    io::{self, Read},
    panic::resume_unwind,
    path::Path,
    sync::Arc,
};

use redb::{Database, Durability, ReadableDatabase, WriteTransaction};
use skiff::{
    At, Batch, Checkpoint, MachineError, Opened, Queries, SnapshotWriter, Snapshots, StateMachine,
};
use skiff_kv::{Answer, Command, Kv, Query, Response, content};

use crate::{
    health::Health,
    pages::Pages,
    placement::Placement,
    tables::{MARK, PAIRS, Pairs, STORED, SUM},
};

/// The default size of the database cache.
const CACHE_BYTES: usize = 64 << 20;

/// A key-value state machine that stores its data in a redb database file.
pub struct RedbKv {
    database: Database,
    /// The position in the log that the file had when it was opened.
    opened: Opened,
    /// Shared with redb's backend, so that a scrub can read the file without redb's cache.
    pages: Arc<Pages>,
    health: Arc<Health>,
    placement: Placement,
}

/// The result of a database operation.
type DbResult<T> = Result<T, redb::Error>;

impl fmt::Debug for RedbKv {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedbKv").field("opened", &self.opened).finish_non_exhaustive()
    }
}

impl RedbKv {
    /// Opens or creates the file, and verifies all data in it.
    ///
    /// # Errors
    ///
    /// If the file cannot be opened, is open in another process, is corrupt or is not a database.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, MachineError> {
        Self::open_with_cache(path, CACHE_BYTES)
    }

    /// Like [`open`](Self::open), with a database cache of `bytes` bytes.
    ///
    /// # Errors
    ///
    /// The same as for [`open`](Self::open).
    pub fn open_with_cache(path: impl AsRef<Path>, bytes: usize) -> Result<Self, MachineError> {
        open::open(path.as_ref(), bytes)
    }

    /// Verifies a file as [`open`](Self::open) does, without changing or locking it, and returns its
    /// position in the log. Internal to Skiff; not a stable API.
    #[doc(hidden)]
    pub fn verify(path: &Path) -> Result<Opened, MachineError> {
        open::verify(path, CACHE_BYTES)
    }

    /// Applies a batch in one transaction, which need not be durable because the log is.
    fn apply_all(&self, mut batch: Batch<'_, Self>) -> Result<(), MachineError> {
        batch.allow_early_end();
        let mut transaction = self.database.begin_write().map_err(MachineError::new)?;
        transaction.set_durability(Durability::None).map_err(MachineError::new)?;
        {
            let mut pairs = Pairs::open(&transaction).map_err(MachineError::new)?;
            while let Some((command, _)) = batch.next_command()? {
                let response = pairs.apply(command)?;
                batch.respond(response);
            }
            pairs.keep_sum().map_err(MachineError::new)?;
        }
        // The batch's record commits with its changes. After a crash, the records therefore tell
        // exactly which entries the data includes, and the node applies none of them twice.
        store(&transaction, batch.last().index.0, &batch.stored()?).map_err(MachineError::new)?;
        transaction.commit().map_err(MachineError::new)
    }

    /// Stores a checkpoint in a durable commit, which also makes all earlier batches durable. The
    /// node may then compact their entries, so a crash must no longer undo them.
    fn keep(&self, mark: &Checkpoint) -> DbResult<()> {
        let mut transaction = self.database.begin_write()?;
        // Implies a two-phase commit, so redb does not take corruption for an interrupted commit.
        transaction.set_quick_repair(true);
        store_checkpoint(&transaction, mark)?;
        Ok(transaction.commit()?)
    }

    /// Replaces the whole state and the checkpoint in one durable transaction. A crash or a
    /// malformed snapshot therefore never leaves a mixture of the old and the new state.
    fn replace(&self, from: &mut dyn Read, mark: &Checkpoint) -> Result<(), MachineError> {
        let mut transaction = self.database.begin_write().map_err(MachineError::new)?;
        transaction.set_quick_repair(true);
        transaction.delete_table(PAIRS).map_err(MachineError::new)?;
        {
            let mut pairs = Pairs::open_empty(&transaction).map_err(MachineError::new)?;
            content::read(from, |key, value| {
                pairs.put(key, value).map(drop).map_err(MachineError::new)
            })?;
            pairs.keep_sum().map_err(MachineError::new)?;
        }
        store_checkpoint(&transaction, mark).map_err(MachineError::new)?;
        transaction.commit().map_err(MachineError::new)
    }

    /// Answers a query; `None` if its kind is unknown.
    fn ask(&self, query: Query) -> DbResult<Option<Answer>> {
        let transaction = self.database.begin_read()?;
        let pairs = transaction.open_table(PAIRS)?;
        Ok(Some(match query {
            Query::Get { key } => Answer::Value(tables::get(&pairs, &key)?),
            Query::List { prefix, after, limit } => {
                tables::page(&pairs, &prefix, after.as_deref(), limit)?
            }
            Query::Len => Answer::Len(tables::len(&pairs)?),
            Query::Digest => Answer::Digest(self.sum()?),
            _ => return Ok(None),
        }))
    }

    fn sum(&self) -> DbResult<u64> {
        let sums = self.database.begin_read()?.open_table(SUM)?;
        tables::sum(&sums)
    }
}

impl StateMachine for RedbKv {
    type Command = Command;
    type Response = Response;

    const VERSION: u32 = Kv::VERSION;
    const VERIFY_RESPONSES: bool = Kv::VERIFY_RESPONSES;

    fn apply(&mut self, _: Command, _: At) -> Response {
        unreachable!("`RedbKv` applies commands only through `apply_batch`")
    }

    fn frees_space(command: &Command) -> bool {
        Kv::frees_space(command)
    }

    fn digest(&self) -> Option<u64> {
        self.health.guard(|| self.sum()).ok()
    }
}

impl Snapshots for RedbKv {
    /// The codec of [`Kv`], so that both state machines can run in one cluster.
    const CODEC: &'static str = Kv::CODEC;

    fn apply_batch(&mut self, batch: Batch<'_, Self>) -> Result<(), MachineError> {
        self.health.guard(|| self.apply_all(batch))
    }

    /// Begins a read transaction, which sees the current state without copying it.
    fn snapshot(&self) -> Result<SnapshotWriter, MachineError> {
        let transaction = self.health.guard(|| self.database.begin_read())?;
        let health = Arc::clone(&self.health);
        Ok(Box::new(move |to| {
            health.guard(|| stream::write(&transaction, &health, to)).map_err(io::Error::other)
        }))
    }

    fn restore(
        &mut self,
        from: &mut dyn Read,
        _: u32,
        mark: Checkpoint,
    ) -> Result<(), MachineError> {
        self.health.guard(|| self.replace(from, &mark))
    }

    fn opened_at(&self) -> Opened {
        self.opened.clone()
    }

    fn checkpoint(&mut self, mark: Checkpoint) -> Result<(), MachineError> {
        self.health.guard(|| self.keep(&mark))
    }

    fn check_files(&self) -> Result<(), MachineError> {
        self.placement.check()
    }

    fn on_corruption(&mut self, report: Box<dyn FnOnce(MachineError) + Send>) {
        self.health.on_corruption(report);
    }

    fn scrub(&self) -> Option<Box<dyn FnOnce() -> Result<(), MachineError> + Send>> {
        // A scrub in the background must not keep the file open after the node has stopped.
        let pages = Arc::downgrade(&self.pages);
        Some(Box::new(move || Pages::scrub(&pages)))
    }
}

impl Queries for RedbKv {
    type Query = Query;
    type Answer = Answer;

    /// Unwinds if the file cannot be read, which the node turns into an error for the client.
    fn query(&self, query: Query) -> Answer {
        match self.health.guard(|| self.ask(query)) {
            Ok(Some(answer)) => answer,
            Ok(None) => panic!("unsupported query; upgrade this node"),
            Err(error) if self.health.check().is_err() => resume_unwind(Box::new(error)),
            Err(error) => panic!("the database cannot be read: {error}"),
        }
    }
}

/// Stores a batch's record in that batch's transaction.
fn store(transaction: &WriteTransaction, last: u64, stored: &[u8]) -> DbResult<()> {
    transaction.open_table(STORED)?.insert(last, stored)?;
    Ok(())
}

/// Stores a checkpoint, which supersedes the batch records.
fn store_checkpoint(transaction: &WriteTransaction, mark: &Checkpoint) -> DbResult<()> {
    transaction.delete_table(STORED)?;
    transaction.open_table(STORED)?;
    transaction.open_table(MARK)?.insert("mark", &*mark.encode())?;
    Ok(())
}
