//! Data directories on a real file system: permissions, locking, ownership and foreign files.

use std::{
    env, fs,
    path::Path,
    process::{Command, id},
};

use bytes::Bytes;
use skiff_core::{Entry, Index, LogTime, NodeId, Payload, Term, Write};
use skiff_storage::{
    Done, LockHolder, OnLostData, Opening, Persistence, SnapshotMeta, SnapshotStore, Standing,
    Store, StoreError,
};
use skiff_wal::{
    DiskPersistence, FORMAT, Log,
    disk::{Disk, files::FileDisk},
    inspect::inspect,
};
use tempfile::TempDir;

use crate::common::{TINY, append, options};

fn opening() -> Opening {
    Opening {
        cluster: "orders".to_owned(),
        name: Some("a".to_owned()),
        fresh_name: String::new(),
        fresh_node: NodeId(1),
        on_lost_data: OnLostData::Refuse,
        rejoin: false,
    }
}

fn persistence(dir: &Path) -> DiskPersistence {
    DiskPersistence::new(dir).segment_size(64 << 10)
}

fn open(dir: &Path) -> Store {
    persistence(dir).open(&opening()).unwrap()
}

fn open_error(dir: &Path) -> StoreError {
    persistence(dir).open(&opening()).unwrap_err()
}

fn write(store: &mut Store, index: u64) {
    let (sender, receiver) = std::sync::mpsc::channel();
    let payload = Payload::Command(Bytes::from_static(b"command"));
    let entry = Entry { term: Term(1), index: Index(index), time: LogTime(1), payload };
    let write = Write { entries: vec![entry], ..Write::default() };
    store.log.write(write, Done::new(move |result| sender.send(result).unwrap())).unwrap();
    receiver.recv().unwrap().unwrap();
}

#[cfg(unix)]
#[test]
fn data_directory_is_accessible_only_to_its_owner() {
    use std::os::unix::fs::PermissionsExt;

    let dir = TempDir::new().unwrap();
    let data = dir.path().join("made/on/the/way");
    let store = open(&data);
    store.snapshots.save(&SnapshotMeta::default(), b"content").unwrap();
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(&data), 0o700);
    let mut files = 0;
    for file in fs::read_dir(&data).unwrap() {
        assert_eq!(mode(&file.unwrap().path()), 0o600);
        files += 1;
    }
    assert!(files >= 4);
}

#[test]
fn second_open_reports_the_lock_holder() {
    let dir = TempDir::new().unwrap();
    let store = open(dir.path());
    let StoreError::Locked { path, holder } = open_error(dir.path()) else {
        panic!("not locked");
    };
    assert_eq!((path.as_path(), holder), (dir.path(), LockHolder::ThisProcess));
    drop(store);
    drop(open(dir.path()));
}

/// The environment variable that gives the next test's child process the directory to open.
const CHILD_DIRECTORY: &str = "SKIFF_TEST_OTHER_PROCESS";

#[test]
fn second_process_reports_the_pid_of_the_lock_holder() {
    if let Some(dir) = env::var_os(CHILD_DIRECTORY) {
        let error = open_error(Path::new(&dir));
        println!("refused: {error}");
        return;
    }
    let dir = TempDir::new().unwrap();
    let _store = open(dir.path());
    let output = Command::new(env::current_exe().unwrap())
        .args([
            "--exact",
            "directory::second_process_reports_the_pid_of_the_lock_holder",
            "--nocapture",
        ])
        .env(CHILD_DIRECTORY, dir.path())
        .output()
        .unwrap();
    let output = String::from_utf8_lossy(&output.stdout);
    let expected = format!("is in use by process {}", id());
    assert!(output.contains(&expected), "{output}");
}

#[test]
fn a_newer_format_is_refused() {
    let dir = TempDir::new().unwrap();
    drop(open(dir.path()));
    // The checksum covers all of IDENTITY, but only the header of a segment.
    let names = [("IDENTITY", None), ("log-00000000000000000001", Some(64))];
    let old = names.map(|(name, _)| (name, fs::read(dir.path().join(name)).unwrap()));
    for (name, covered) in names {
        let path = dir.path().join(name);
        let mut newer = fs::read(&path).unwrap();
        newer[12..16].copy_from_slice(&(FORMAT + 1).to_le_bytes());
        // Without a matching checksum, a higher version number is corruption.
        fs::write(&path, &newer).unwrap();
        let opened = persistence(dir.path()).open(&opening());
        assert!(!matches!(opened, Err(StoreError::NewerFormat { .. })), "{name}");
        drop(opened);
        let checksum = crc32c::crc32c(&newer[12..covered.unwrap_or(newer.len())]);
        newer[8..12].copy_from_slice(&checksum.to_le_bytes());
        fs::write(&path, newer).unwrap();
        let error = open_error(dir.path());
        let StoreError::NewerFormat { path: named, found, known } = error else {
            panic!("{name}: {error}");
        };
        assert_eq!((named, found, known), (path, FORMAT + 1, FORMAT));
        // Restore both files, so that they stay consistent with each other.
        old.iter().for_each(|(name, old)| fs::write(dir.path().join(name), old).unwrap());
    }
    drop(open(dir.path()));
}

#[test]
fn directory_of_another_node_or_cluster_is_refused() {
    let dir = TempDir::new().unwrap();
    drop(open(dir.path()));
    let cluster = Opening { cluster: "payments".to_owned(), ..opening() };
    let name = Opening { name: Some("b".to_owned()), ..opening() };
    for (opening, what) in [(cluster, "cluster"), (name, "node")] {
        let error = persistence(dir.path()).open(&opening).unwrap_err();
        assert!(matches!(error, StoreError::Foreign { what: found, .. } if found == what));
    }
    assert_eq!(open(dir.path()).identity.boot, 2, "a failed open must not count as a boot");
}

#[test]
fn foreign_files_are_preserved_and_reported() {
    let dir = TempDir::new().unwrap();
    fs::create_dir(dir.path().join("lost+found")).unwrap();
    for boot in 1..3 {
        fs::write(dir.path().join("log-1"), "no segment's name").unwrap();
        let mut store = open(dir.path());
        assert_eq!((store.identity.boot, store.identity.standing), (boot, Standing::Fresh));
        let remarks = store.log.load().unwrap().remarks;
        let is_reported =
            |name: &str| remarks.iter().any(|remark| remark.to_string().starts_with(name));
        assert!(is_reported("log-1 ") && is_reported("lost+found "), "{remarks:?}");
        assert_eq!(fs::read(dir.path().join("log-1")).unwrap(), b"no segment's name");
    }
}

#[test]
fn directory_can_be_inspected_while_in_use() {
    let dir = TempDir::new().unwrap();
    let mut store = open(dir.path());
    (1..20).for_each(|index| write(&mut store, index));
    let inspection = inspect(dir.path()).unwrap();
    assert_eq!(inspection.identity().unwrap(), Some(&store.identity));
    let found = inspection.verify().unwrap();
    assert_eq!(found.last.index, Index(19));
    assert!(found.remarks.is_empty(), "{:?}", found.remarks);
    write(&mut store, 20);
}

#[test]
fn copy_of_a_live_directory_can_be_opened() {
    let dir = TempDir::new().unwrap();
    let copy = TempDir::new().unwrap();
    let mut store = open(dir.path());
    (1..100).for_each(|index| write(&mut store, index));
    // As after `kill -9`: nothing was closed.
    for file in fs::read_dir(dir.path()).unwrap() {
        let path = file.unwrap().path();
        fs::copy(&path, copy.path().join(path.file_name().unwrap())).unwrap();
    }
    let mut copied = open(copy.path());
    assert_eq!(copied.log.load().unwrap().last.index, Index(99));
    assert_eq!(copied.identity.boot, 2);
}

#[test]
fn file_disk_reports_free_space() {
    let dir = tempfile::tempdir().unwrap();
    let disk = FileDisk::new(dir.path());
    let space = disk.space().unwrap().expect("this file system has a size");
    assert!(0 < space.free && space.free <= space.total, "{space:?}");
    assert!(FileDisk::new(dir.path().join("not there")).space().is_err());
}

/// After a late mount or a rename, the path may lead to another node's directory. Closing the log
/// there would overwrite that node's identity.
#[test]
fn log_keeps_writing_to_its_own_directory_after_a_rename() {
    let dir = TempDir::new().unwrap();
    let [data, moved, others] = ["data", "moved", "others"].map(|name| dir.path().join(name));
    let opening = Opening { fresh_node: NodeId(2), ..opening() };
    let mut other = persistence(&others).open(&opening).unwrap();
    write(&mut other, 1);
    drop(other);
    // A bare log, which never notices the move and so keeps writing.
    let mut opened = Log::open(FileDisk::new(&data), &self::opening(), options(TINY)).unwrap();
    fs::rename(&data, &moved).unwrap();
    fs::rename(&others, &data).unwrap();
    let names = || {
        let files = fs::read_dir(&data).unwrap().map(|file| file.unwrap().path());
        let mut files: Vec<_> = files.map(|path| (fs::read(&path).unwrap(), path)).collect();
        files.sort();
        files
    };
    let before = names();
    // Enough entries to need a new segment.
    assert!(opened.log.append(&[append(1, 1, 50)]).error.is_none());
    opened.log.record_synced().unwrap();
    opened.snapshots.save(&SnapshotMeta::default(), b"content").unwrap();
    drop(opened.snapshots);
    opened.log.close();
    assert!(names() == before, "the directory of another node was changed");
    let mut store = open(&moved);
    assert_eq!(store.log.load().unwrap().last.index, Index(49));
    assert_eq!(open(&data).identity.node, NodeId(2));
}
