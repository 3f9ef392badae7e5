//! A rolling upgrade with a migration, on three nodes in one process.
//!
//! Version 0 stores a full name, and version 1 a first and a last name. The nodes are upgraded one
//! by one while a client writes. The migration runs on all of them at one index, after the last
//! upgrade. Until then, version 1 must still work with the old schema.
//!
//! ```text
//! cargo run -p skiff-sqlite --example sqlite_migration [-- ADDRESS ADDRESS ADDRESS]
//! ```

use std::{error::Error, net::TcpListener, path::Path, time::Duration};

use skiff::{At, Client, Consistency, Node};
use skiff_sqlite::{
    Application, Migration, Sqlite, Transaction,
    rusqlite::{self, Connection},
    schema_version,
};

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

const TIMEOUT: Duration = Duration::from_secs(60);

/// The program before the upgrade.
struct Old;

impl Application for Old {
    type Command = String;
    type Response = ();
    type Query = ();
    type Answer = String;

    const SCHEMA: &str = "CREATE TABLE people (id INTEGER PRIMARY KEY, name TEXT NOT NULL)";

    fn apply(db: &mut Transaction<'_>, name: String, _: At) -> rusqlite::Result<()> {
        db.execute("INSERT INTO people (name) VALUES (?)", [name])?;
        Ok(())
    }

    fn query(db: &Connection, (): ()) -> rusqlite::Result<String> {
        let select = "SELECT group_concat(name, ', ' ORDER BY id) FROM people";
        db.query_row(select, [], |row| row.get(0))
    }
}

/// The program after the upgrade.
struct New;

impl Application for New {
    type Command = String;
    type Response = ();
    type Query = ();
    type Answer = String;

    const VERSION: u32 = 1;

    const SCHEMA: &str =
        "CREATE TABLE people (id INTEGER PRIMARY KEY, first TEXT NOT NULL, last TEXT)";

    const MIGRATIONS: &[Migration] = &[Migration::sql(
        0,
        1,
        "ALTER TABLE people RENAME COLUMN name TO first;
         ALTER TABLE people ADD last TEXT;
         UPDATE people SET first = substr(first, 1, instr(first, ' ') - 1),
                           last = substr(first, instr(first, ' ') + 1)
         WHERE instr(first, ' ') > 0;",
    )];

    fn apply(db: &mut Transaction<'_>, name: String, at: At) -> rusqlite::Result<()> {
        // Older nodes, and new members that replay the log, need the old behaviour too.
        if schema_version(db)? == 0 {
            return Old::apply(db, name, at);
        }
        let (first, last) = name.split_once(' ').unzip();
        let first = first.unwrap_or(&name);
        db.execute("INSERT INTO people (first, last) VALUES (?, ?)", (first, last))?;
        Ok(())
    }

    fn query(db: &Connection, (): ()) -> rusqlite::Result<String> {
        if schema_version(db)? == 0 {
            return Old::query(db, ());
        }
        let select =
            "SELECT group_concat(concat_ws(' / ', first, last), ', ' ORDER BY id) FROM people";
        db.query_row(select, [], |row| row.get(0))
    }
}

async fn start<A: Application>(
    root: &Path,
    peers: &[String],
    node: usize,
) -> Result<Node<Sqlite<A>>> {
    let dir = root.join(node.to_string());
    let file = dir.join("machine-people.db");
    let builder = Node::builder().state_machine_with(|| Sqlite::<A>::open(file));
    let builder = builder.data_dir(dir).command_timeout(TIMEOUT);
    Ok(builder.id(&peers[node]).listen(&peers[node]).peers(peers).start().await?)
}

/// Prints a node's rows, once its schema has this version.
async fn show(name: usize, node: &Node<Sqlite<New>>, version: u32) -> Result {
    node.ready_within(TIMEOUT).await?;
    loop {
        // A read fails while the cluster elects a leader.
        if let Ok(view) = node.read(Consistency::Linearizable, Sqlite::view).await {
            let view = view?;
            if schema_version(&view)? == version {
                println!("node {name}, schema {version}: {}", New::query(&view, ())?);
                return Ok(());
            }
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::main]
async fn main() -> Result {
    let root = tempfile::tempdir()?;
    let mut peers: Vec<String> = std::env::args().skip(1).collect();
    while peers.len() < 3 {
        peers.push(TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string());
    }
    let mut old = Vec::new();
    for node in 0..3 {
        old.push(start::<Old>(root.path(), &peers, node).await?);
    }
    let client = Client::<Sqlite<Old>>::new("skiff", &peers)?;
    let client = client.with_timeout(TIMEOUT).exactly_once(TIMEOUT);
    client.command("Ada Lovelace".to_owned()).await??;

    let mut new = Vec::new();
    for (node, running) in old.into_iter().enumerate() {
        running.stop().await?;
        new.push(start::<New>(root.path(), &peers, node).await?);
        if node == 0 {
            client.command("Alan Turing".to_owned()).await??;
            show(node, &new[0], 0).await?;
        }
    }
    for (name, node) in new.iter().enumerate() {
        show(name, node, 1).await?;
    }
    for node in new {
        node.stop().await?;
    }
    Ok(())
}
