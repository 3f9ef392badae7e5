//! Whatever part of the file is corrupt, an operation is either correct or fails and names the file.

use std::{
    fs,
    io::{Seek, SeekFrom, Write},
    path::Path,
    sync::mpsc,
    thread,
};

use skiff::{Consistency, Encoded, Index, Node, Queries, ReadError, Snapshots};
use skiff_kv::{Command, Query};
use skiff_redb::RedbKv;
use skiff_replica::Applier;

use super::{apply, begin, checkpoint, entries};

const PAGE: usize = 4096;
/// Enough for a branch page with several leaves.
const KEYS: u64 = 24;
const LAST: u64 = KEYS + 1;

fn key(number: u64) -> String {
    format!("key-{number:02}")
}

fn fill(path: &Path) -> Vec<u8> {
    let mut store = begin(path);
    let puts: Vec<_> = (0..KEYS).map(|number| Command::put(key(number), vec![b'v'; 400])).collect();
    apply(&mut store, &entries(2, &puts));
    store.checkpoint(checkpoint(LAST)).unwrap();
    drop(store);
    fs::read(path).unwrap()
}

fn overwrite(path: &Path, offset: usize, bytes: &[u8]) {
    let mut file = fs::OpenOptions::new().write(true).open(path).unwrap();
    file.seek(SeekFrom::Start(offset as u64)).unwrap();
    file.write_all(bytes).unwrap();
}

fn open(path: &Path) -> Result<Applier<RedbKv>, String> {
    RedbKv::open_with_cache(path, 0).map(Applier::new).map_err(|error| error.reason)
}

type Outcome = Result<Vec<u8>, String>;

fn ask(store: &Applier<RedbKv>, query: Query) -> Outcome {
    store.query(&query.encode().unwrap()).map(Vec::from).map_err(|error| format!("{error:?}"))
}

fn write(store: &mut Applier<RedbKv>, command: fn(String) -> Command) -> Outcome {
    let commands = Vec::from_iter((0..KEYS).map(key).map(command));
    let mut responses = Vec::new();
    store
        .apply(&entries(LAST + 1, &commands), &mut responses)
        .map_err(|error| error.cause.reason)?;
    Ok(format!("{responses:?}").into())
}

/// Each of these reads every pair.
const OPERATIONS: [fn(&mut Applier<RedbKv>) -> Outcome; 5] = [
    |store| {
        let values = (0..KEYS).map(|number| ask(store, Query::Get { key: key(number) }));
        Ok(values.collect::<Result<Vec<_>, _>>()?.concat())
    },
    |store| ask(store, Query::List { prefix: String::new(), after: None, limit: 100 }),
    |store| store.capture().map(Vec::from).map_err(|error| error.reason),
    |store| write(store, Command::delete),
    |store| write(store, |key| Command::CompareAndSet { key, expected: None, value: None }),
];

#[track_caller]
fn assert_names_the_file(error: &str) {
    assert!(error.contains("corrupt data in") && error.contains("kv.redb.corrupt"), "{error}");
}

#[test]
fn a_corrupt_key_in_a_leaf_or_branch_fails_every_operation() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("kv.redb");
    let sound = fill(&path);
    // The first byte of a page is 1 for a leaf and 2 for a branch.
    for kind in [1, 2] {
        for operation in OPERATIONS {
            fs::write(&path, &sound).unwrap();
            let mut store = open(&path).unwrap();
            for (number, page) in sound.chunks(PAGE).enumerate().filter(|(_, page)| page[0] == kind)
            {
                if let Some(at) = page.windows(4).position(|text| text == b"key-") {
                    overwrite(&path, number * PAGE + at, b"j");
                }
            }
            assert_names_the_file(&operation(&mut store).map(drop).unwrap_err());
            assert_names_the_file(&ask(&store, Query::Len).unwrap_err());
            drop(store);
            assert_names_the_file(&open(&path).unwrap_err());
        }
    }
}

#[test]
fn a_file_corrupted_while_closed_is_refused_or_intact() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("kv.redb");
    let sound = fill(&path);
    let state = |store: Applier<RedbKv>| {
        (store.capture(), store.machine().opened_at(), store.digest(Index(LAST)))
    };
    let expected = state(open(&path).unwrap());
    let pages = (0..sound.len()).step_by(PAGE).filter(|start| sound[*start] != 0);
    let flip = |at: usize| (at, vec![sound[at] ^ 1]);
    let faults =
        pages.flat_map(|start| [flip(start + 2), flip(start + 20), (start, vec![0; PAGE])]);
    for (offset, bytes) in faults.chain((8..32).chain([64, 72, 192, 200]).map(flip)) {
        fs::write(&path, &sound).unwrap();
        overwrite(&path, offset, &bytes);
        match open(&path) {
            Ok(store) => assert!(state(store) == expected, "byte {offset}"),
            Err(error) => assert_names_the_file(&error),
        }
    }
    for length in [100, PAGE, sound.len() / 2] {
        fs::write(&path, &sound[..length]).unwrap();
        assert_names_the_file(&open(&path).unwrap_err());
    }
}

/// An earlier release gave a corrupt page a valid checksum when it wrote to that page.
#[test]
fn corruption_under_valid_page_checksums_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("kv.redb");
    fill(&path);
    let database = redb::Database::open(&path).unwrap();
    let transaction = database.begin_write().unwrap();
    let pairs = redb::TableDefinition::<&str, &[u8]>::new("pairs");
    transaction.open_table(pairs).unwrap().insert("key-00", &b"wrong"[..]).unwrap();
    transaction.commit().unwrap();
    drop(database);
    for _attempt in 0..2 {
        assert_names_the_file(&open(&path).unwrap_err());
    }
}

#[test]
fn a_scrub_finds_corruption_behind_the_cache_and_reports_it() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("kv.redb");
    let sound = fill(&path);
    let mut store = RedbKv::open(&path).unwrap();
    let (report, reported) = mpsc::channel();
    store.on_corruption(Box::new(move |error| report.send(error).unwrap()));
    store.scrub().unwrap()().unwrap();
    for (at, _) in sound.windows(6).enumerate().filter(|(_, text)| text == b"key-07") {
        overwrite(&path, at, b"j");
    }
    let error = store.scrub().unwrap()().unwrap_err();
    assert_names_the_file(&error.reason);
    assert_eq!(reported.try_recv(), Ok(error));
}

#[test]
fn an_intact_file_passes_scrubs_while_it_grows_and_shrinks() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("kv.redb");
    fill(&path);
    let mut store = open(&path).unwrap();
    for (index, size) in (LAST + 1..).zip([900_000, 1, 70_000, 0, 0].repeat(4)) {
        let scrub = thread::spawn(store.machine().scrub().unwrap());
        apply(&mut store, &entries(index, &[Command::put("large", vec![1; size])]));
        store.checkpoint(checkpoint(index)).unwrap();
        scrub.join().unwrap().unwrap();
    }
}

#[tokio::test]
async fn a_local_read_of_corrupt_data_fails_and_stops_the_node() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("kv.redb");
    let store = RedbKv::open_with_cache(&path, 0).unwrap();
    let node = Node::builder().state_machine(store).start().await.unwrap();
    node.ready().await.unwrap();
    node.command(Command::put("a", "1")).await.unwrap();
    let read = node.read(Consistency::Local, |store| {
        overwrite(&path, 0, &vec![0; fs::read(&path).unwrap().len()]);
        store.query(Query::Get { key: "a".to_owned() })
    });
    assert_eq!(read.await, Err(ReadError::Stopped));
    let error = node.stopped().await.unwrap_err();
    assert!(error.is_damage());
    assert_names_the_file(&error.to_string());
}
