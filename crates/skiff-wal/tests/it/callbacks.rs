//! Write completion callbacks that drop the store or panic.

use std::{
    sync::{Arc, Mutex, mpsc},
    thread,
};

use skiff_storage::{Done, Persistence, StoreError};
use skiff_test_support::eventually;
use skiff_wal::{DiskPersistence, disk::sim::SimDisk};

use crate::common::*;

#[test]
fn store_can_be_dropped_from_its_completion_callback() {
    let persistence = DiskPersistence::on(SimDisk::new()).segment_size(4_096);
    let held = Arc::new(Mutex::new(None));
    let store = persistence.open(&opening()).unwrap();
    let (sender, receiver) = mpsc::channel();
    let mut guard = held.lock().unwrap();
    let dropping = Arc::clone(&held);
    let done = Done::new(move |result| {
        drop(dropping.lock().unwrap().take());
        sender.send(result.is_ok()).unwrap();
    });
    guard.insert(store).log.write(append(1, 1, 2), done).unwrap();
    drop(guard);
    assert!(receiver.recv().unwrap());
    // The writer thread exits without being joined, and releases the directory lock.
    let mut store = eventually("the lock", || match persistence.open(&opening()) {
        outcome @ (Ok(_) | Err(StoreError::Locked { .. })) => outcome,
        Err(error) => panic!("{error}"),
    });
    assert_eq!(store.log.load().unwrap().last.index.0, 1);
}

#[test]
fn panic_in_a_completion_callback_poisons_the_store() {
    let persistence = DiskPersistence::on(SimDisk::new()).segment_size(4_096);
    let mut store = persistence.open(&opening()).unwrap();
    let done = Done::new(|_| panic!("on purpose"));
    store.log.write(append(1, 1, 2), done).unwrap();
    let (sender, receiver) = mpsc::channel();
    for index in 2.. {
        let sender = sender.clone();
        let done = Done::new(move |result| sender.send(result.is_err()).unwrap());
        match store.log.write(append(1, index, index + 1), done) {
            Ok(_) => thread::yield_now(),
            Err(StoreError::Poisoned { .. }) => break,
            Err(error) => panic!("{error}"),
        }
    }
    drop((store, sender));
    // Each queued callback received an error or was dropped, so no caller hangs.
    assert!(receiver.iter().all(|failed| failed));
    let mut store = persistence.open(&opening()).unwrap();
    assert!(store.log.load().unwrap().last.index.0 >= 1);
}
