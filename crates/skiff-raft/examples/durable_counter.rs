//! A counter that stores its state in an embedded database, so the state need not fit in memory. A
//! crash at any moment neither loses nor repeats a command.
//!
//! `cargo nextest run -p skiff-raft --test it durable::` tests that by killing the program under
//! load. `just soak` runs that test for minutes.
//!
//! ```text
//! cargo run -p skiff-raft --example durable_counter -- 127.0.0.1:7001 data-1 127.0.0.1:7002 127.0.0.1:7003
//! ```

use std::{
    error::Error,
    io::{Read, Write},
    path::Path,
    time::Duration,
};

use bytes::Bytes;
use redb::{Database, Durability, ReadableDatabase, ReadableTable, TableDefinition};
use skiff::{
    Batch, Checkpoint, MachineError, Node, Opened, Queries, SnapshotWriter, Snapshots, StateMachine,
};

/// The counter itself.
const VALUE: TableDefinition<'_, &str, i64> = TableDefinition::new("value");
/// Skiff's metadata, written in the same transactions as the data: the last checkpoint, and
/// a record of each batch since.
const CHECKPOINT: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("mark");
const STORED: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("stored");

struct Counter {
    database: Database,
    opened: Opened,
}

impl Counter {
    fn open(path: &Path) -> Result<Self, Box<dyn Error>> {
        let database = Database::create(path)?;
        let transaction = database.begin_write()?;
        let (checkpoint, stored) = {
            // Opening a table creates it if it does not exist.
            transaction.open_table(VALUE)?;
            let (checkpoints, batches) =
                (transaction.open_table(CHECKPOINT)?, transaction.open_table(STORED)?);
            let checkpoint = checkpoints
                .get("mark")?
                .map(|checkpoint| Checkpoint::decode(checkpoint.value()))
                .transpose()?;
            let stored = batches.iter()?.map(|row| Ok(Bytes::copy_from_slice(row?.1.value())));
            (checkpoint, stored.collect::<Result<_, redb::StorageError>>()?)
        };
        transaction.commit()?;
        let at = |checkpoint| Opened::At { mark: Box::new(checkpoint), stored };
        Ok(Self { database, opened: checkpoint.map_or(Opened::Empty, at) })
    }

    fn value(&self) -> Result<i64, Box<dyn Error>> {
        let value = self.database.begin_read()?.open_table(VALUE)?.get("value")?;
        Ok(value.map_or(0, |value| value.value()))
    }

    /// Applies a batch and records its position in one transaction. The transaction must be atomic,
    /// but need not be durable, because the log is.
    fn add(&self, mut batch: Batch<'_, Self>) -> Result<(), Box<dyn Error>> {
        batch.allow_early_end();
        let mut transaction = self.database.begin_write()?;
        transaction.set_durability(Durability::None)?;
        {
            let mut table = transaction.open_table(VALUE)?;
            let mut value = table.get("value")?.map_or(0, |value| value.value());
            while let Some((by, _)) = batch.next_command()? {
                value += by;
                batch.respond(value);
            }
            table.insert("value", value)?;
            let (last, record) = (batch.last().index.0, batch.stored()?);
            transaction.open_table(STORED)?.insert(last, &*record)?;
        }
        Ok(transaction.commit()?)
    }

    /// Makes all applied batches durable with the checkpoint, and optionally replaces the value.
    /// The records of individual batches are then obsolete.
    fn persist(&self, checkpoint: &Checkpoint, value: Option<i64>) -> Result<(), Box<dyn Error>> {
        let transaction = self.database.begin_write()?;
        transaction.delete_table(STORED)?;
        transaction.open_table(STORED)?;
        transaction.open_table(CHECKPOINT)?.insert("mark", &*checkpoint.encode())?;
        if let Some(value) = value {
            transaction.open_table(VALUE)?.insert("value", value)?;
        }
        Ok(transaction.commit()?)
    }
}

impl StateMachine for Counter {
    type Command = i64;
    type Response = i64;
}

impl Snapshots for Counter {
    fn apply_batch(&mut self, batch: Batch<'_, Self>) -> Result<(), MachineError> {
        self.add(batch).map_err(MachineError::new)
    }

    fn checkpoint(&mut self, checkpoint: Checkpoint) -> Result<(), MachineError> {
        self.persist(&checkpoint, None).map_err(MachineError::new)
    }

    fn opened_at(&self) -> Opened {
        self.opened.clone()
    }

    /// Captures the current state. For a larger state, begin a read transaction here and read from
    /// it in the closure: that is cheap, and later commands do not affect it.
    fn snapshot(&self) -> Result<SnapshotWriter, MachineError> {
        let value = self.value().map_err(MachineError::new)?;
        Ok(Box::new(move |to: &mut dyn Write| to.write_all(&value.to_le_bytes())))
    }

    /// Installs a snapshot and its checkpoint in one transaction.
    fn restore(
        &mut self,
        from: &mut dyn Read,
        _: u32,
        checkpoint: Checkpoint,
    ) -> Result<(), MachineError> {
        let mut value = [0; 8];
        from.read_exact(&mut value)?;
        self.persist(&checkpoint, Some(i64::from_le_bytes(value))).map_err(MachineError::new)
    }
}

impl Queries for Counter {
    type Query = ();
    type Answer = Option<i64>;

    fn query(&self, (): ()) -> Option<i64> {
        self.value().ok()
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut args = std::env::args().skip(1);
    let usage = "usage: durable_counter ADDRESS DIRECTORY [PEER]...";
    let (address, directory) = (args.next().ok_or(usage)?, args.next().ok_or(usage)?);
    // redb creates a file that all users can read, so the directory must keep them out.
    let mut private = std::fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut private, 0o700);
    private.recursive(true).create(&directory)?;
    let counter = Counter::open(&Path::new(&directory).join("counter.redb"))?;
    let builder =
        Node::builder().state_machine(counter).answer_queries().id(&address).listen(&address);
    let builder = builder.data_dir(Path::new(&directory).join("raft")).peers(args);
    // Low thresholds, so that checkpoints, snapshots and compaction happen within a short run.
    let builder = builder
        .checkpoint_after_entries(200)
        .checkpoint_after_bytes(1 << 20)
        .checkpoint_when_idle(Duration::from_secs(1));
    let builder = builder.snapshot_after(Some(1000), None).log_keep(100, 1 << 20);
    let node = builder.start().await?;
    node.replayed().await?;
    println!("ready");
    tokio::select! {
        ended = node.stopped() => ended?,
        _ = tokio::signal::ctrl_c() => node.stop().await?,
    }
    Ok(())
}
