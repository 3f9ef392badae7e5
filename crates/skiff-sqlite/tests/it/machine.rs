use std::{fs, path::Path};

use skiff::{At, Builder, Checkpoint, Consistency, Cursor, Index, Node, Opened, Snapshots};
use skiff_sqlite::{
    Application, Rejection, Sqlite, Transaction,
    rusqlite::{Connection, Error, Result, ffi},
};
use tempfile::tempdir;

const FILE: &str = "machine-test.db";
/// The statement that fails as if the node had no memory left.
const OUT_OF_MEMORY: &str = "out of memory";

/// Runs and emits the statements of a command. It ignores the error of one that starts with `-`.
struct Script<const VERSION: u32 = 0>;

impl<const VERSION: u32> Application for Script<VERSION> {
    type Command = String;
    type Response = ();
    type Query = ();
    type Answer = Vec<i64>;
    const SCHEMA: &str = "CREATE TABLE t (n INTEGER PRIMARY KEY)";
    const VERSION: u32 = VERSION;

    fn apply(db: &mut Transaction<'_>, script: String, _: At) -> Result<()> {
        for sql in script.split("; ") {
            db.emit(&sql.to_owned())?;
            match sql.strip_prefix('-') {
                None if sql == OUT_OF_MEMORY => {
                    let code = ffi::Error::new(ffi::SQLITE_NOMEM);
                    return Err(Error::SqliteFailure(code, Some(sql.to_owned())));
                }
                Some(sql) => drop(db.execute_batch(sql)),
                None if sql.starts_with("SELECT") => db.query_row(sql, [], |_| Ok(()))?,
                None => db.execute_batch(sql)?,
            }
        }
        Ok(())
    }

    fn query(db: &Connection, (): ()) -> Result<Vec<i64>> {
        db.prepare("SELECT n FROM t ORDER BY n")?.query_map([], |row| row.get(0))?.collect()
    }

    fn upgrade(db: &Connection, _: u32) -> Result<()> {
        db.execute_batch(
            "CREATE TABLE new (n INTEGER PRIMARY KEY); INSERT INTO new SELECT n * 10 FROM t;
             DROP TABLE t; ALTER TABLE new RENAME TO t",
        )
    }
}

fn rows(db: &Connection) -> Vec<i64> {
    <Script>::query(db, ()).unwrap()
}

fn builder(dir: &Path) -> Builder<Sqlite<Script>> {
    let file = dir.join(FILE);
    Node::builder().state_machine_with(|| Sqlite::open(file)).data_dir(dir).bootstrap()
}

async fn state(node: &Node<Sqlite<Script>>) -> Vec<i64> {
    rows(&node.read(Consistency::Linearizable, Sqlite::view).await.unwrap().unwrap())
}

/// A database that Skiff has not created, with one row.
fn existing(file: &Path, row: i64) -> &Path {
    let sql = format!("{}; INSERT INTO t VALUES ({row})", <Script>::SCHEMA);
    Connection::open(file).unwrap().execute_batch(&sql).unwrap();
    file
}

fn snapshot(file: &Path) -> std::io::Result<Vec<u8>> {
    let mut content = Vec::new();
    Sqlite::<Script>::open(file).unwrap().snapshot().unwrap()(&mut content).map(|()| content)
}

#[tokio::test]
async fn a_rejected_command_changes_and_emits_nothing() {
    let dir = tempdir().unwrap();
    let node = builder(dir.path()).start().await.unwrap();
    let after_insert =
        async |sql| node.command(format!("INSERT INTO t VALUES (1); {sql}")).await.unwrap();
    assert!(matches!(
        after_insert("INSERT INTO t VALUES (1)").await,
        Err(Rejection::Constraint(_))
    ));
    assert!(matches!(
        after_insert("INSERT INTO t VALUES ('x')").await,
        Err(Rejection::InvalidValue(_))
    ));
    assert_eq!(after_insert("SELECT 1 WHERE 0").await, Err(Rejection::NotFound));
    assert_eq!(after_insert("SELECT 1").await, Ok(()));
    assert_eq!(state(&node).await, [1]);
    let mut feed = node.feed_from(Cursor::START).await.unwrap();
    let mut items = Vec::<String>::new();
    while items.is_empty() {
        items = feed.next().await.unwrap().unwrap().emitted().unwrap();
    }
    assert_eq!(items, ["INSERT INTO t VALUES (1)", "SELECT 1"]);
    node.stop().await.unwrap();
}

#[tokio::test]
async fn a_local_failure_stops_the_node_and_stores_nothing() {
    let dir = tempdir().unwrap();
    let node = builder(dir.path()).start().await.unwrap();
    node.command("INSERT INTO t VALUES (1)").await.unwrap().unwrap();
    node.command(format!("INSERT INTO t VALUES (2); {OUT_OF_MEMORY}")).await.unwrap_err();
    let error = node.stopped().await.unwrap_err().to_string();
    assert!(error.contains(OUT_OF_MEMORY) && error.contains(FILE), "{error}");
    assert_eq!(rows(&Connection::open(dir.path().join(FILE)).unwrap()), [1]);
}

#[tokio::test]
async fn a_command_that_ends_its_transaction_is_rejected_and_stores_nothing() {
    let dir = tempdir().unwrap();
    let node = builder(dir.path()).start().await.unwrap();
    node.command("INSERT INTO t VALUES (1)").await.unwrap().unwrap();
    for script in [
        "PRAGMA max_page_count = 1; CREATE TABLE u (n)",
        "-INSERT OR ROLLBACK INTO t VALUES (1); -INSERT INTO t VALUES (3)",
        "COMMIT",
    ] {
        node.command(format!("INSERT INTO t VALUES (2); {script}")).await.unwrap().unwrap_err();
        assert_eq!(state(&node).await, [1]);
    }
    node.stop().await.unwrap();
}

#[tokio::test]
async fn a_view_neither_blocks_nor_shows_later_commands() {
    let dir = tempdir().unwrap();
    let node = builder(dir.path()).start().await.unwrap();
    node.command("INSERT INTO t VALUES (1)").await.unwrap().unwrap();
    let view = node.read(Consistency::Local, Sqlite::view).await.unwrap().unwrap();
    node.command("INSERT INTO t VALUES (2)").await.unwrap().unwrap();
    assert_eq!(rows(&view), [1]);
    view.execute_batch("DELETE FROM t").unwrap_err();
    drop(view);
    assert_eq!(state(&node).await, [1, 2]);
    node.stop().await.unwrap();
}

#[tokio::test]
async fn an_existing_database_is_refused_unless_it_is_adopted() {
    let dir = tempdir().unwrap();
    existing(&dir.path().join(FILE), 7);
    let error = builder(dir.path()).start().await.unwrap_err().to_string();
    assert!(error.contains("adopt"), "{error}");
    let node = builder(dir.path()).adopt_state().start().await.unwrap();
    node.command("INSERT INTO t VALUES (8)").await.unwrap().unwrap();
    node.stop().await.unwrap();
    let node = builder(dir.path()).start().await.unwrap();
    assert_eq!(state(&node).await, [7, 8]);
    node.stop().await.unwrap();
}

#[test]
fn a_restore_stores_upgraded_data_with_its_checkpoint_and_spares_open_views() {
    for has_view in [false, true] {
        let source = tempdir().unwrap();
        let dir = tempdir().unwrap();
        let content = snapshot(existing(&source.path().join(FILE), 7)).unwrap();
        let file = dir.path().join(FILE);
        let mut machine = Sqlite::<Script<1>>::open(existing(&file, 1)).unwrap();
        let view = machine.view().ok().filter(|_| has_view);
        let mut checkpoint = Checkpoint::default().with_version(1);
        checkpoint.position.index = Index(9);
        machine.restore(&mut &content[..], 0, checkpoint.clone()).unwrap();
        assert_eq!(view.map(|view| rows(&view)), has_view.then(|| vec![1]));
        assert_eq!(rows(&machine.view().unwrap()), [70]);
        drop(machine);
        let opened = Sqlite::<Script<1>>::open(&file).unwrap().opened_at();
        assert_eq!(opened, Opened::At { mark: checkpoint.into(), stored: Vec::new() });
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
    }
}

#[test]
fn an_invalid_snapshot_leaves_the_database_unchanged() {
    let dir = tempdir().unwrap();
    let content = snapshot(existing(&dir.path().join("source"), 7)).unwrap();
    let mut machine = Sqlite::<Script>::open(existing(&dir.path().join(FILE), 1)).unwrap();
    for mut invalid in [&[][..], &content[1..], &content[..content.len() / 2]] {
        machine.restore(&mut invalid, 0, Checkpoint::default()).unwrap_err();
        assert_eq!(rows(&machine.view().unwrap()), [1]);
    }
}

#[test]
fn opening_upgrades_once_refuses_newer_data_and_deletes_unfinished_copies() {
    let dir = tempdir().unwrap();
    let file = dir.path().join(FILE);
    let copy = dir.path().join(format!("{FILE}-skiff-tmp-x"));
    fs::write(&copy, "x").unwrap();
    Sqlite::<Script>::open(existing(&file, 7)).unwrap();
    assert!(!copy.exists());
    for _ in 0..2 {
        assert_eq!(rows(&Sqlite::<Script<1>>::open(&file).unwrap().view().unwrap()), [70]);
    }
    let error = Sqlite::<Script>::open(&file).unwrap_err().reason;
    assert!(error.contains("version 1, but this program has 0"), "{error}");
}

#[test]
fn a_malformed_page_does_not_reach_a_snapshot() {
    let dir = tempdir().unwrap();
    let file = dir.path().join(FILE);
    let mut content = fs::read(existing(&file, 7)).unwrap();
    content[4096..].fill(0xff);
    fs::write(&file, content).unwrap();
    let error = Sqlite::<Script>::open(&file).unwrap().snapshot().err().unwrap().to_string();
    assert!(error.starts_with("corrupt data in "), "{error}");
}

#[test]
fn an_upgrade_keeps_the_rows_that_refer_to_a_rebuilt_table() {
    for (key, is_valid) in [(0, true), (1, false)] {
        let dir = tempdir().unwrap();
        let file = dir.path().join(FILE);
        let db = Connection::open(existing(&file, key)).unwrap();
        db.execute_batch("CREATE TABLE child (n REFERENCES t ON DELETE CASCADE)").unwrap();
        db.execute("INSERT INTO child VALUES (?)", [key]).unwrap();
        Sqlite::<Script>::open(&file).unwrap();
        assert_eq!(Sqlite::<Script<1>>::open(&file).is_ok(), is_valid);
        assert_eq!(
            db.query_row("SELECT n FROM child JOIN t USING (n)", [], |row| row.get(0)),
            Ok(key)
        );
    }
}

#[tokio::test]
async fn a_command_does_not_see_the_last_row_id_of_another() {
    let dir = tempdir().unwrap();
    let node = builder(dir.path()).start().await.unwrap();
    for value in ["5", "last_insert_rowid() + 1"] {
        node.command(format!("INSERT INTO t VALUES ({value})")).await.unwrap().unwrap();
    }
    assert_eq!(state(&node).await, [1, 5]);
    node.stop().await.unwrap();
}

/// Ways to take the files away from an open database.
#[cfg(unix)]
const DISPLACEMENTS: [fn(&Path); 5] = [
    |dir| ["", "-wal", "-shm"].into_iter().for_each(|suffix| remove(dir, suffix)),
    |dir| remove(dir, ""),
    |dir| remove(dir, "-wal"),
    |dir| {
        remove(dir, "-wal");
        fs::write(dir.join(format!("{FILE}-wal")), "").unwrap();
    },
    // The live -wal file stays, and does not fit the stale file.
    |dir| fs::rename(dir.join("stale"), dir.join(FILE)).unwrap(),
];

#[cfg(unix)]
fn remove(dir: &Path, suffix: &str) {
    fs::remove_file(dir.join(format!("{FILE}{suffix}"))).unwrap();
}

/// The database is the only copy of the state, and the log is compacted after every entry.
#[cfg(unix)]
async fn start_with_stubs(dir: &Path) -> Node<Sqlite<Script>> {
    let builder = builder(dir).snapshots_on_demand(true).snapshot_after(Some(1), None);
    builder.log_keep(0, 0).start().await.unwrap()
}

/// A node with row 1. The directory has a copy of the database from before that row.
#[cfg(unix)]
async fn with_stale_copy(dir: &Path) -> Node<Sqlite<Script>> {
    let node = start_with_stubs(dir).await;
    node.command("CREATE TABLE u (n)").await.unwrap().unwrap();
    node.stop().await.unwrap();
    fs::copy(dir.join(FILE), dir.join("stale")).unwrap();
    let node = start_with_stubs(dir).await;
    node.command("INSERT INTO t VALUES (1)").await.unwrap().unwrap();
    // Closing moves the row from the -wal file into the database.
    node.stop().await.unwrap();
    let node = start_with_stubs(dir).await;
    node.command("INSERT INTO u VALUES (0)").await.unwrap().unwrap();
    node.watch().wait_for(|status| status.first > status.last).await.unwrap();
    node
}

#[cfg(unix)]
#[tokio::test]
async fn a_database_that_is_displaced_just_before_a_stop_is_rescued() {
    for displace in DISPLACEMENTS {
        let dir = tempdir().unwrap();
        let node = with_stale_copy(dir.path()).await;
        displace(dir.path());
        node.stop().await.unwrap();
        let node = start_with_stubs(dir.path()).await;
        assert_eq!(state(&node).await, [1]);
        node.stop().await.unwrap();
    }
}

#[cfg(unix)]
#[tokio::test]
async fn a_database_that_is_displaced_while_in_use_is_rescued() {
    for displace in DISPLACEMENTS {
        let dir = tempdir().unwrap();
        let node = with_stale_copy(dir.path()).await;
        let old_view = node.read(Consistency::Local, Sqlite::view).await.unwrap().unwrap();
        let mut events = node.events();
        displace(dir.path());
        node.command("INSERT INTO t VALUES (2)").await.unwrap().unwrap();
        while !matches!(events.next().await.unwrap(), skiff::Event::SnapshotTaken { .. }) {}
        node.command("INSERT INTO t VALUES (3)").await.unwrap().unwrap();
        // Its connection to the displaced files must not serve later reads.
        drop(old_view);
        assert_eq!(state(&node).await, [1, 2, 3]);
        node.stop().await.unwrap();
        let node = start_with_stubs(dir.path()).await;
        assert_eq!(state(&node).await, [1, 2, 3]);
        node.stop().await.unwrap();
    }
}

#[cfg(unix)]
#[tokio::test]
async fn a_node_whose_directory_is_deleted_can_still_be_backed_up() {
    use skiff::backup::{Restore, restore};

    let dir = tempdir().unwrap();
    let node = with_stale_copy(dir.path()).await;
    node.command("INSERT INTO t VALUES (2)").await.unwrap().unwrap();
    // The node may create a file while the directory is being emptied.
    assert!((0..100).any(|_| fs::remove_dir_all(dir.path()).is_ok()));
    node.watch().wait_for(|status| !status.is_ready()).await.unwrap();

    let other = tempdir().unwrap();
    let backup = other.path().join("backup");
    node.backup(&backup).await.unwrap();
    node.stop().await.unwrap();
    let restored = other.path().join("restored");
    let names = Restore { name: "r".to_owned(), address: "r".to_owned(), cluster: None };
    restore::<Sqlite<Script>>(&backup, &restored, &names).unwrap();
    let node = start_with_stubs(&restored).await;
    node.ready().await.unwrap();
    assert_eq!(state(&node).await, [1, 2]);
    node.stop().await.unwrap();
}
