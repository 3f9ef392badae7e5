//! A job queue in SQLite, with exactly-once clients and an outbox. The leader copies each effect,
//! once and in order, to a second database that stands for another system.
//!
//! ```text
//! nodes=127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003
//! sqlite_queue $nodes serve 127.0.0.1:7001 data-1 effects.db   # and likewise for the others
//! sqlite_queue $nodes push "send the invoice"
//! sqlite_queue $nodes work
//! ```

use std::{error::Error, time::Duration};

use serde::{Deserialize, Serialize};
use skiff::{At, Client, Consistency, Cursor, LogTime, Node};
use skiff_sqlite::{
    Application, Sqlite, Transaction,
    rusqlite::{self, Connection, OptionalExtension},
};

type Result<T = ()> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

pub(crate) struct Queue;

#[derive(Serialize, Deserialize)]
pub(crate) enum Command {
    Push(String),
    /// Takes the oldest free job. It is free again unless it is finished within this time.
    Take(Duration),
    Finish(u64),
    Expire,
}

impl Application for Queue {
    type Command = Command;
    /// The ID and the text of the job. Without one, the command is rejected with `NotFound`.
    type Response = (u64, String);
    type Query = ();
    /// The number of unfinished jobs.
    type Answer = u64;

    const SCHEMA: &str = "
        CREATE TABLE jobs (id INTEGER PRIMARY KEY, text TEXT NOT NULL, deadline INTEGER);
        CREATE INDEX by_deadline ON jobs (deadline);";

    fn apply(
        db: &mut Transaction<'_>,
        command: Command,
        at: At,
    ) -> rusqlite::Result<(u64, String)> {
        let job = |row: &rusqlite::Row<'_>| <(u64, String)>::try_from(row);
        let (effect, job) = match command {
            Command::Push(text) => {
                let sql = "INSERT INTO jobs VALUES (?, ?, NULL) RETURNING *";
                ("pushed", db.query_row(sql, (at.index.0, text), job)?)
            }
            Command::Take(time) => {
                let sql = "UPDATE jobs SET deadline = ? WHERE id =
                    (SELECT min(id) FROM jobs WHERE deadline IS NULL) RETURNING *";
                ("taken", db.query_row(sql, [(at.time + time).0], job)?)
            }
            Command::Finish(id) => {
                ("finished", db.query_row("DELETE FROM jobs WHERE id = ? RETURNING *", [id], job)?)
            }
            Command::Expire => return expire(db, at.time),
        };
        db.emit(&format!("{effect} {}", job.1))?;
        Ok(job)
    }

    fn timer(db: &Connection) -> rusqlite::Result<Option<(LogTime, Command)>> {
        let due: Option<u64> =
            db.query_row("SELECT min(deadline) FROM jobs", [], |row| row.get(0))?;
        Ok(due.map(|due| (LogTime(due), Command::Expire)))
    }

    fn query(db: &Connection, (): ()) -> rusqlite::Result<u64> {
        db.query_row("SELECT count(*) FROM jobs", [], |row| row.get(0))
    }
}

/// Frees many jobs at once, because each firing of the timer takes a commit. Returns the last one.
fn expire(db: &mut Transaction<'_>, now: LogTime) -> rusqlite::Result<(u64, String)> {
    let sql = "SELECT id, text FROM jobs WHERE deadline <= ? ORDER BY deadline, id LIMIT 1000";
    let due = db.prepare(sql)?.query_map([now.0], |row| row.try_into())?.collect::<Vec<_>>();
    let mut last = None;
    for job in due {
        let (id, text): (u64, String) = job?;
        // The items of a command have a size limit. The timer fires again for the remaining jobs.
        if db.emit(&format!("expired {text}")).is_err() {
            break;
        }
        db.execute("UPDATE jobs SET deadline = NULL WHERE id = ?", [id])?;
        last = Some((id, text));
    }
    last.ok_or(rusqlite::Error::QueryReturnedNoRows)
}

/// Stores the effects of each command, and then a row with the cursors before and after it. Two
/// leaders can overlap, but only one can continue from a cursor.
async fn outbox(node: &Node<Sqlite<Queue>>, sink: &str) -> Result {
    // SQLite would create a file that all users can read. The temporary file is private.
    let directory = std::path::absolute(sink)?.with_file_name("");
    let _may_exist = tempfile::NamedTempFile::new_in(directory)?.persist_noclobber(sink);
    let mut sink = Connection::open(sink)?;
    sink.execute_batch(
        "PRAGMA journal_mode = WAL;
         CREATE TABLE IF NOT EXISTS effects (effect TEXT, before TEXT UNIQUE, after TEXT)",
    )?;
    let last = "SELECT after FROM effects ORDER BY rowid DESC";
    let last: Option<String> = sink.query_row(last, [], |row| row.get(0)).optional()?;
    let mut cursor = last.map_or(Ok(Cursor::START), |text| text.parse())?;
    let mut feed = node.feed_from(cursor).await?;
    let mut hold_at = 0;
    while let Some(item) = feed.next().await? {
        let effects = item.emitted::<String>()?;
        let next = feed.cursor();
        let is_hold_due = next.index().0 >= hold_at;
        if !effects.is_empty() || is_hold_due {
            let step = sink.transaction()?;
            for effect in effects {
                step.execute("INSERT INTO effects (effect) VALUES (?)", [effect])?;
            }
            let cursors = (cursor.to_string(), next.to_string());
            step.execute("INSERT INTO effects (before, after) VALUES (?, ?)", cursors)?;
            step.commit()?;
            cursor = next;
        }
        // All nodes keep their log from here on, so that any of them can take over.
        if is_hold_due {
            node.hold_feed("outbox", cursor).await?;
            hold_at = cursor.index().0 + 100;
        }
    }
    Ok(())
}

async fn serve(nodes: &str, address: &str, dir: &str, sink: &str) -> Result {
    let file = format!("{dir}/machine-queue.db");
    let node = Node::builder().state_machine_with(|| Sqlite::<Queue>::open(file)).answer_queries();
    let node = node.data_dir(dir).snapshots_on_demand(true).peers(nodes.split(','));
    // Low thresholds, so that a short run compacts the log.
    let node = node.snapshot_after(Some(200), None).log_keep(100, 1 << 20);
    let node = node.id(address).listen(address).start().await?;
    let outbox = node.while_leader(|_| async {
        while let Err(error) = outbox(&node, sink).await {
            // A node that caught up from a snapshot lacks older effects, but the others have them.
            eprintln!("outbox: {error}");
            tokio::time::sleep(Duration::from_secs(1)).await;
            let _retried = node.transfer_leadership(None).await;
        }
    });
    tokio::select! {
        ended = outbox => ended?,
        interrupted = tokio::signal::ctrl_c() => interrupted?,
    }
    Ok(node.stop().await?)
}

#[tokio::main]
async fn main() -> Result {
    let usage = "usage: sqlite_queue NODES (serve ADDRESS DIRECTORY SINK | push TEXT | work)";
    let args: Vec<_> = std::env::args().skip(1).collect();
    let (nodes, args) = args.split_first().ok_or(usage)?;
    let client = Client::<Sqlite<Queue>>::new("skiff", nodes.split(','))?;
    let client = client.exactly_once(Duration::from_secs(60));
    let (id, text) = match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["serve", address, dir, sink] => return serve(nodes, address, dir, sink).await,
        ["push", text] => client.command(Command::Push(text.into())).await??,
        ["work"] => {
            let (id, _) = client.command(Command::Take(Duration::from_secs(30))).await??;
            client.command(Command::Finish(id)).await??
        }
        _ => Err(usage)?,
    };
    println!(
        "job {id}: {text:?}; {} unfinished",
        client.query(Consistency::Linearizable, ()).await?
    );
    Ok(())
}
