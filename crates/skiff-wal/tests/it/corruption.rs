//! Injects one corruption into a directory with a random history. It must be detected or harmless:
//! the log never opens with missing, extra or outdated entries.

use std::ops::Range;

use skiff_storage::{SnapshotStore, StoreError};
use skiff_wal::disk::sim::{CrashOutcome, Image, SimDisk};

use super::random_faults::Scenario;
use crate::common::*;

const KINDS: usize = 7;
const STALE: usize = 6;

#[test]
fn corruption_is_detected_or_harmless() {
    let mut outcomes = [(0, 0); KINDS];
    for seed in 0..super::random_faults::runs() / 5 {
        let mut scenario = Scenario::new(seed);
        let steps = scenario.below(20) + 5;
        let old = scenario.below(steps);
        let mut image = scenario.disk.image();
        for step in 0..steps {
            scenario.step();
            if step == old {
                image = scenario.disk.image();
            }
        }
        scenario.shut_down();
        for (kind, outcome) in outcomes.iter_mut().enumerate() {
            for _ in 0..6 {
                let disk = scenario.disk.fork();
                let Some(description) = corrupt(&mut scenario, &disk, &image, kind) else {
                    continue;
                };
                scenario.note(description);
                let detected = if kind == STALE {
                    check_stale(&scenario, &disk)
                } else {
                    check(&scenario, &disk)
                };
                match detected {
                    Detected::Yes => outcome.0 += 1,
                    Detected::No => outcome.1 += 1,
                }
            }
        }
    }
    println!("detected and undetected: {outcomes:?}");
    assert!(outcomes[..STALE].iter().all(|(detected, _)| *detected > 0), "{outcomes:?}");
}

enum Detected {
    Yes,
    No,
}

/// Checks that stale reads during an open leave the stored data intact.
fn check_stale(scenario: &Scenario, disk: &SimDisk) -> Detected {
    let opened = try_open(disk, scenario.size);
    let detected = if opened.is_ok() { Detected::No } else { Detected::Yes };
    drop(opened);
    disk.crash(|_| CrashOutcome::Drop);
    let opened = open(disk, scenario.size);
    assert_eq!(Model::of(&opened), scenario.current);
    assert!(opened.identity.boot > scenario.identity.boot);
    detected
}

fn check(scenario: &Scenario, disk: &SimDisk) -> Detected {
    let before = disk.counts().changes;
    match try_open(disk, scenario.size) {
        Ok(opened) => {
            assert_eq!(Model::of(&opened), scenario.current);
            let identity = opened.identity.clone();
            assert_eq!(identity.boot, scenario.identity.boot + 1);
            assert_eq!((identity.standing, identity.instance), {
                (scenario.identity.standing, scenario.identity.instance)
            });
            match opened.snapshots.newest() {
                Ok(newest) => {
                    let newest = newest.map(|(meta, content)| (meta.position, content.to_vec()));
                    // The loss of a snapshot is detectable only if the log depends on it.
                    let is_older = newest.as_ref().map(|(position, _)| position.index)
                        < scenario.snapshot.as_ref().map(|(position, _)| position.index);
                    assert!(newest == scenario.snapshot || is_older, "{newest:?}");
                    Detected::No
                }
                Err(
                    StoreError::Corrupt { .. }
                    | StoreError::Io { .. }
                    | StoreError::NewerFormat { .. },
                ) => Detected::Yes,
                Err(error) => panic!("{error}"),
            }
        }
        Err(
            StoreError::Corrupt { .. }
            | StoreError::Lost { .. }
            | StoreError::Io { .. }
            | StoreError::NewerFormat { .. },
        ) => {
            assert_eq!(disk.counts().changes, before, "a failed open modified the disk");
            Detected::Yes
        }
        Err(error) => panic!("{error}"),
    }
}

/// Corrupts a random file and describes the fault; `None` if the fault could not be applied.
fn corrupt(scenario: &mut Scenario, disk: &SimDisk, image: &Image, kind: usize) -> Option<String> {
    let files = disk.synced_files();
    let (name, length) =
        files[usize::try_from(scenario.below(files.len() as u64)).unwrap()].clone();
    let at = scenario.below(length);
    let is_last = files.iter().rfind(|(name, _)| name.starts_with("log-"))?.0 == name;
    let sectors =
        |at: u64, count: u64| -> Range<u64> { at / 512 * 512..at / 512 * 512 + 512 * count };
    let done = match kind {
        0 => disk.flip_bit(&name, at, scenario.below(8).to_le_bytes()[0]),
        1 => disk.zero_sector(&name, at),
        2 => {
            disk.take_away(&name);
            true
        }
        3 => {
            let mut content = disk.content(&name)?;
            content.truncate(usize::try_from(at).unwrap());
            disk.put(&name, content);
            true
        }
        4 => {
            let (other, length) =
                &files[usize::try_from(scenario.below(files.len() as u64)).unwrap()];
            let from = scenario.below(length.div_ceil(512)) * 512;
            let from = usize::try_from(from).unwrap();
            let other = disk.content(other)?;
            let sector = other.get(from..(from + 512).min(other.len()))?.to_vec();
            let mut content = disk.content(&name)?;
            let to = usize::try_from(at / 512 * 512).unwrap();
            let end = content.len().min(to + sector.len());
            content[to..end].copy_from_slice(&sector[..end - to]);
            disk.put(&name, content);
            true
        }
        5 => disk.break_sector(&name, at),
        _ => {
            let reads = scenario.below(8);
            let last = reads + 1 + scenario.below(3);
            // Repeated stale reads of the tail are indistinguishable from an older log, so the last
            // segment gets only one.
            let count = if is_last { 1 } else { scenario.below(5) + 1 };
            let reads = if is_last { reads..reads + 1 } else { reads..last };
            disk.stale_reads(&name, sectors(at, count), image, reads)
        }
    };
    done.then(|| format!("corruption {kind} of {name} at {at}"))
}
