//! Recovery of a survivor's directory, with a power cut at every step.

use std::collections::BTreeMap;

use skiff_core::{Index, Payload, Position};
use skiff_storage::{Identity, Opening, SnapshotStore, Standing, StoreError};
use skiff_wal::{
    Log,
    backup::{LockedDirectory, Survivor, is_recovery_interrupted},
    disk::{
        Disk, DiskFile,
        sim::{CrashOutcome, SimDisk},
    },
    inspect::Inspection,
};

use super::{content, info, new_member};
use crate::common::{Model, append, begin_after, close, flip, open, put, segment, truncate};

const LAST: Position = Position::new(5, 109);

fn survivor() -> SimDisk {
    let disk = SimDisk::new();
    let mut opened = open(&disk, 1 << 16);
    opened.snapshots.save(&info().meta, &content()).unwrap();
    put(&mut opened.log, begin_after(5, 100, append(5, 101, 105)));
    put(&mut opened.log, append(5, 105, 110));
    let instance = Some(info().meta.instance);
    opened
        .log
        .identify(&Identity { standing: Standing::Member, instance, ..opened.identity.clone() })
        .unwrap();
    close(opened);
    disk
}

fn recover(disk: &SimDisk) -> Result<(), StoreError> {
    let locked = LockedDirectory::lock(disk.clone())?;
    if is_recovery_interrupted(disk) {
        return locked.finish_recovery().map(drop);
    }
    let survivor = Survivor::read(disk)?.unwrap();
    if survivor.identity().unwrap().instance == Some(new_member().instance) {
        return Ok(());
    }
    locked.recover(&survivor, LAST, &[Index(103)], &new_member(), "report").map(drop)
}

fn files(disk: &SimDisk) -> BTreeMap<String, Vec<u8>> {
    let read = |name: String| {
        let file = disk.open(&name).unwrap();
        let mut bytes = vec![0; file.size().unwrap().try_into().unwrap()];
        file.read_at(&mut bytes, 0).unwrap();
        (name, bytes)
    };
    disk.list().unwrap().into_iter().filter(|name| name != "LOCK").map(read).collect()
}

#[test]
fn a_recovery_survives_a_power_cut_at_every_step() {
    let original = survivor();
    let originals = files(&original);
    let mut expected = append(5, 101, 110).entries;
    expected[2].payload = Payload::Noop;
    let opening = Opening { cluster: new_member().cluster, ..Opening::default() };
    let mut interrupted = 0;
    for step in 0.. {
        let halted = original.fork();
        halted.halt_after(step);
        let is_complete = recover(&halted).is_ok();
        for kept in 0..8 {
            let disk = halted.fork();
            let mut nth = 0;
            disk.crash(|_| {
                nth += 1;
                if kept >> (nth % 3) & 1 == 1 { CrashOutcome::Keep } else { CrashOutcome::Drop }
            });
            disk.forget_faults();
            if is_recovery_interrupted(&disk) {
                interrupted += 1;
                assert!(
                    Log::open(disk.fork(), &opening, new_member().options).is_err(),
                    "step {step}"
                );
            }
            recover(&disk).unwrap_or_else(|error| panic!("step {step}: {error}"));
            let after = files(&disk);
            for (name, bytes) in &originals {
                let is_kept =
                    (1..4).any(|n| after.get(&format!("aside-{n}-{name}")) == Some(bytes));
                assert!(is_kept, "step {step}: {name} is not among {:?}", after.keys());
            }
            let opened = Log::open(disk.clone(), &opening, new_member().options).unwrap();
            assert_eq!(opened.identity.standing, Standing::Member);
            assert_eq!(Model::of(&opened).entries, expected, "step {step}");
            let (meta, state) = opened.snapshots.newest().unwrap().unwrap();
            assert_eq!((meta.instance, state.to_vec()), (new_member().instance, content()));
        }
        if is_complete {
            break;
        }
    }
    assert!(interrupted > 0);
}

#[test]
fn a_recovery_without_space_changes_nothing() {
    let disk = survivor();
    let before = files(&disk);
    disk.limit(Some(before.values().map(|bytes| bytes.len() as u64).sum::<u64>() + 4096));
    assert!(matches!(recover(&disk), Err(StoreError::Full { .. })));
    assert!(files(&disk) == before);
}

#[test]
fn a_replaced_entry_is_never_joined_to_its_successors() {
    let disk = survivor();
    let mut opened = open(&disk, 1 << 16);
    put(&mut opened.log, truncate(109, append(6, 109, 111)));
    let replacing = Inspection::of(disk.clone()).unwrap().newest_batch().unwrap().unwrap().place;
    put(&mut opened.log, append(6, 111, 113));
    close(opened);
    flip(&disk, &segment(replacing.segment), usize::try_from(replacing.offset).unwrap() + 20);
    let mut last = Position::ZERO;
    let corruption = Survivor::read(&disk).unwrap().unwrap().entries(|entry| {
        last = entry.position();
        Ok::<_, ()>(())
    });
    assert_eq!((last, corruption.unwrap().len()), (LAST, 1));
}

#[test]
fn a_missing_log_is_reported() {
    let disk = survivor();
    let names = disk.list().unwrap();
    names
        .iter()
        .filter(|name| name.starts_with("log-"))
        .for_each(|name| disk.remove(name).unwrap());
    let corruption = Survivor::read(&disk).unwrap().unwrap().entries(Err).unwrap();
    assert!(corruption.concat().contains("the log is missing"), "{corruption:?}");
}
