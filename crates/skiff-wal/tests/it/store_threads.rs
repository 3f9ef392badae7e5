//! The store's background threads. Every accepted write gets a result, in order, and the directory
//! stays locked until the threads have ended.

use std::{
    io,
    path::PathBuf,
    sync::{
        Arc, Condvar, Mutex,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    thread,
};

use skiff_core::{Position, Write};
use skiff_storage::{Done, OnLostData, Opening, Persistence, Store, StoreError};
use skiff_wal::{
    DiskPersistence,
    disk::{
        Disk, DiskFile, LockError,
        sim::{CrashOutcome, SimDisk, SimFile, SimLock},
    },
};

use crate::common::*;

type Results = mpsc::Receiver<(usize, Result<(), StoreError>)>;

/// Submits writes without waiting. Returns the number accepted, and a channel for their results.
fn submit(store: &mut Store, writes: &[Write]) -> (usize, Results) {
    let (sender, results) = mpsc::channel();
    let mut accepted = 0;
    for (nth, write) in writes.iter().enumerate() {
        let sender = sender.clone();
        let done = Done::new(move |result| drop(sender.send((nth, result))));
        match store.log.write(write.clone(), done) {
            Ok(_) => accepted += 1,
            Err(StoreError::Poisoned { .. } | StoreError::Misuse(_)) => {}
            Err(error) => panic!("{error}"),
        }
    }
    (accepted, results)
}

fn random_writes(seed: u64) -> Vec<Write> {
    let mut state = seed;
    let mut last = 0;
    let mut writes = Vec::new();
    for _ in 0..random(&mut state) % 40 + 1 {
        let from = last + 1 - (random(&mut state) % 3).min(last);
        let count = random(&mut state) % 5;
        let write = append(1, from, from + count);
        writes.push(if from <= last { truncate(from, write) } else { write });
        last = from + count - 1;
    }
    writes
}

#[test]
fn dropping_a_store_completes_all_accepted_writes() {
    for seed in 0..40 {
        let disk = SimDisk::new();
        let persistence = DiskPersistence::on(disk.clone()).segment_size(4_096);
        let mut store = persistence.open(&opening()).unwrap();
        let writes = random_writes(seed);
        let (accepted, results) = submit(&mut store, &writes);
        assert_eq!(accepted, writes.len());
        drop(store);
        let results: Vec<_> = results.try_iter().collect();
        let order: Vec<usize> = results.iter().map(|(nth, _)| *nth).collect();
        assert_eq!(order, (0..writes.len()).collect::<Vec<_>>(), "each once, in order");
        assert!(results.iter().all(|(_, result)| result.is_ok()));
        disk.crash(|_| CrashOutcome::Drop);
        let model = writes.iter().fold(Model::default(), |model, write| model.after(write));
        assert_eq!(Model::of(&open(&disk, 4_096)), model);
    }
}

#[test]
fn writes_acknowledged_before_a_store_failure_are_durable() {
    for seed in 0..60 {
        let disk = SimDisk::new();
        let persistence = DiskPersistence::on(disk.clone()).segment_size(4_096);
        let mut store = persistence.open(&opening()).unwrap();
        let writes = random_writes(seed);
        match seed % 3 {
            0 => disk.fail_sync(seed / 3 % 7 + 1),
            1 => disk.fail_write(seed / 3 % 7 + 1),
            _ => disk.halt_after(seed / 3),
        }
        let (accepted, results) = submit(&mut store, &writes);
        drop(store);
        let results: Vec<_> = results.try_iter().collect();
        assert_eq!(results.len(), accepted, "each that was accepted is answered");
        let succeeded = results.iter().take_while(|(_, result)| result.is_ok()).count();
        assert!(
            results[succeeded..].iter().all(|(_, result)| result.is_err()),
            "none after a failed one"
        );
        disk.crash(|_| CrashOutcome::Drop);
        let mut states = vec![Model::default()];
        for write in &writes[..succeeded] {
            states = vec![states.pop().unwrap().after(write)];
        }
        for write in &writes[succeeded..] {
            states.extend(states.last().unwrap().clone().states_during(write));
        }
        let found = Model::of(&open(&disk, 4_096));
        assert!(states.contains(&found), "{seed}: found {found:?}, {succeeded} answered");
    }
}

/// A disk on which zeroing a part of an existing segment fails. It blocks the creation of a segment
/// until that has happened.
#[derive(Clone, Debug)]
struct SlowDisk {
    disk: SimDisk,
    work: Arc<Work>,
}

#[derive(Debug, Default)]
struct Work {
    has_failed: Mutex<bool>,
    failure: Condvar,
    is_creating: AtomicBool,
    has_created: AtomicBool,
    unlocked_early: AtomicBool,
}

#[derive(Debug)]
struct SlowFile {
    file: SimFile,
    is_existing_segment: bool,
    work: Arc<Work>,
}

struct SlowLock(Arc<Work>, #[allow(dead_code, reason = "held")] SimLock);

impl Drop for SlowLock {
    fn drop(&mut self) {
        if self.0.is_creating.load(Ordering::SeqCst) {
            self.0.unlocked_early.store(true, Ordering::SeqCst);
        }
    }
}

impl Disk for SlowDisk {
    type File = SlowFile;
    type Lock = SlowLock;

    fn lock(&self) -> Result<SlowLock, LockError> {
        Ok(SlowLock(Arc::clone(&self.work), self.disk.lock()?))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.disk.list()
    }

    fn open(&self, name: &str) -> io::Result<SlowFile> {
        Ok(SlowFile {
            file: self.disk.open(name)?,
            is_existing_segment: name.starts_with("log-"),
            work: Arc::clone(&self.work),
        })
    }

    fn create(&self, name: &str) -> io::Result<SlowFile> {
        if name.starts_with("log-") {
            self.work.is_creating.store(true, Ordering::SeqCst);
            let mut has_failed = self.work.has_failed.lock().unwrap();
            while !*has_failed {
                has_failed = self.work.failure.wait(has_failed).unwrap();
            }
            drop(has_failed);
            // Give the opening thread time to release the lock too early.
            (0..1_000).for_each(|_| thread::yield_now());
            self.work.is_creating.store(false, Ordering::SeqCst);
            self.work.has_created.store(true, Ordering::SeqCst);
        }
        Ok(SlowFile {
            file: self.disk.create(name)?,
            is_existing_segment: false,
            work: Arc::clone(&self.work),
        })
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(name)
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.disk.sync_dir()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.disk.path(name)
    }
}

impl DiskFile for SlowFile {
    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }

    fn read_at(&self, into: &mut [u8], at: u64) -> io::Result<usize> {
        self.file.read_at(into, at)
    }

    fn write_at(&self, bytes: &[u8], at: u64) -> io::Result<()> {
        // Selected by content. Two threads write during an open, so their order is not fixed.
        if self.is_existing_segment && bytes.iter().all(|byte| *byte == 0) {
            *self.work.has_failed.lock().unwrap() = true;
            self.work.failure.notify_all();
            return Err(io::Error::other("injected fault"));
        }
        self.file.write_at(bytes, at)
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }
}

/// The open fails while a background thread creates the next segment. If the lock were released at
/// once, that thread could interfere with the next process.
#[test]
fn directory_lock_is_held_until_background_work_ends() {
    let disk = SimDisk::new();
    let mut opened = open(&disk, 32 << 10);
    (1..4).for_each(|index| put(&mut opened.log, append(1, index, index + 1)));
    // Leave a torn write. The next open zeroes its remnants after requesting a segment.
    disk.halt_after(1);
    let large = Write { entries: vec![entry(1, 4, 5_000)], ..append(1, 4, 4) };
    assert!(try_put(&mut opened.log, large).is_err());
    drop(opened);
    disk.crash(|write| write.tear(512, |part| part > 0));
    let work = Arc::<Work>::default();
    let slow = SlowDisk { disk, work: Arc::clone(&work) };
    let error = DiskPersistence::on(slow).segment_size(32 << 10).open(&opening()).unwrap_err();
    assert!(error.to_string().contains("wipe"), "{error}");
    assert!(work.has_created.load(Ordering::SeqCst), "a segment was requested");
    assert!(!work.unlocked_early.load(Ordering::SeqCst));
}

/// Once a snapshot covers the missing entries, the log needs no repair and accepts appends.
#[test]
fn log_reloads_without_a_gap_after_compacting_past_it() {
    let disk = SimDisk::new();
    let mut opened = open(&disk, 32 << 10);
    (1..10).for_each(|index| put(&mut opened.log, append(1, index, index + 1)));
    close(opened);
    // Corrupt entry 4. The segment header, the open marker and each entry take one page each.
    flip(&disk, &segment(1), 4_096 * 5 + 40);
    let opening = Opening { on_lost_data: OnLostData::Mend, ..opening() };
    let persistence = DiskPersistence::on(disk).segment_size(4_096);
    let mut store = persistence.open(&opening).unwrap();
    let log = store.log.load().unwrap();
    let gap = log.holes.first().expect("an entry is missing").last;
    let compaction =
        Write { compact_to: Some(gap), hard_state: log.hard_state, ..Write::default() };
    write_durably(&mut store, compaction);
    let log = store.log.load().unwrap();
    assert!(log.holes.is_empty() && log.base == gap, "{log:?}");
    assert_eq!(log.last, Position::new(1, 9));
    write_durably(&mut store, append(1, 10, 12));
}

/// Makes a write durable.
fn write_durably(store: &mut Store, write: Write) {
    let (accepted, results) = submit(store, &[write]);
    assert_eq!(accepted, 1);
    // A write that completes synchronously does not invoke its callback.
    assert!(results.iter().all(|(_, result)| result.is_ok()));
}
