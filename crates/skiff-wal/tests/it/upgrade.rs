//! Directories of older and newer formats.

use skiff_core::{Index, Position, Write};
use skiff_storage::{
    Identity, LogReader, Opening, SnapshotMeta, SnapshotStore, Standing, StoreError,
};
use skiff_wal::{
    FORMAT, Log,
    disk::{
        Disk,
        sim::{PAGE, SECTOR, SimDisk},
    },
};

use crate::{common::*, pages::crash_at_each_step};

fn seal(header: &mut [u8]) {
    let checksum = crc32c::crc32c(&header[12..]);
    header[8..12].copy_from_slice(&checksum.to_le_bytes());
}

fn set_format(header: &mut [u8], format: u32) {
    header[12..16].copy_from_slice(&format.to_le_bytes());
    seal(header);
}

/// The same directory as format 1 stores it. Each page becomes a sector, so batches must be small.
pub(crate) fn to_format_1(disk: &SimDisk) -> SimDisk {
    let old = SimDisk::new();
    for name in disk.list().unwrap().iter().filter(|name| *name != "SYNCED") {
        let mut bytes = disk.content(name).unwrap();
        if name == "IDENTITY" {
            set_format(&mut bytes, 1);
        } else if name.starts_with("log-") {
            bytes = bytes.chunks(PAGE).flat_map(|page| &page[..SECTOR]).copied().collect();
            let size = bytes.len() as u64;
            bytes[40..48].copy_from_slice(&size.to_le_bytes());
            set_format(&mut bytes[..64], 1);
            for (sector, offset) in bytes.chunks_mut(SECTOR).zip((0_u64..).step_by(SECTOR)) {
                if sector.starts_with(b"SKIFFBAT") {
                    sector[28] &= 1;
                    sector[56..64].copy_from_slice(&offset.to_le_bytes());
                    seal(&mut sector[..160]);
                }
            }
        }
        old.put(name, bytes);
    }
    old
}

/// A log of format 1 with one entry per batch, from sector 2 on.
fn old_log(sectors: u64, entries: u64, is_closed: bool) -> SimDisk {
    let disk = SimDisk::new();
    let mut opened = open(&disk, sectors * PAGE as u64);
    (1..=entries).for_each(|index| put(&mut opened.log, append(1, index, index + 1)));
    if is_closed {
        close(opened);
    }
    to_format_1(&disk)
}

/// Like `old_log`, but the last batch is torn: only the first of its two sectors was written.
fn torn_old_log(entries: u64) -> SimDisk {
    let disk = SimDisk::new();
    let mut opened = open(&disk, 40 * PAGE as u64);
    (1..entries).for_each(|index| put(&mut opened.log, append(1, index, index + 1)));
    put(&mut opened.log, Write { entries: vec![entry(1, entries, 600)], ..append(1, 0, 0) });
    to_format_1(&disk)
}

fn assert_upgrades(old: &SimDisk, entries: u64) {
    let model = Model::default().after(&append(1, 1, entries + 1));
    let work = |disk: &SimDisk| drop(try_open(disk, TINY));
    crash_at_each_step(old, work, |disk, ()| {
        if disk.content("IDENTITY").unwrap()[12] == 1 {
            // The previous release still accepts the directory.
            assert!(old.list().unwrap().iter().all(|name| old.content(name) == disk.content(name)));
        }
        let mut opened = open(disk, TINY);
        assert_eq!(Model::of(&opened), model);
        let write = append(1, entries + 1, entries + 2);
        put(&mut opened.log, write.clone());
        let read = opened.log.reader().read(Index(1), Index(99), 1 << 20);
        assert_eq!(read.unwrap(), model.after(&write).entries);
        drop(opened);
        let opened = open(disk, TINY);
        assert_eq!(Model::of(&opened), model.after(&write));
        assert_eq!(opened.recovered.remarks, []);
    });
}

/// The log ends in the header's page, at a page boundary, in the last page, and in a later segment.
#[test]
fn the_upgrade_survives_a_power_cut_at_every_step() {
    for (sectors, entries) in [(40, 1), (40, 6), (40, 7), (16, 3), (16, 13), (13, 10), (8, 7)] {
        for is_closed in [false, true] {
            assert_upgrades(&old_log(sectors, entries, is_closed), entries);
        }
    }
}

/// The link to the next segment extends the full one, and a power cut can undo that extension.
#[test]
fn the_upgrade_of_a_full_segment_survives_a_kill_and_then_a_power_cut() {
    let old = old_log(16, 13, false);
    let model = Model::default().after(&append(1, 1, 14));
    let work = |disk: &SimDisk| drop(try_open(disk, TINY));
    let whole = old.fork();
    work(&whole);
    for halt in 0..whole.counts().changes - old.counts().changes {
        let killed = old.fork();
        killed.halt_after(halt);
        work(&killed);
        killed.kill();
        crash_at_each_step(&killed, work, |disk, ()| {
            assert_eq!(Model::of(&open(disk, TINY)), model)
        });
    }
}

#[test]
fn the_upgrade_survives_a_power_cut_that_leaves_the_last_page_unreadable() {
    let old = old_log(40, 9, false);
    let model = Model::default().after(&append(1, 1, 10));
    let mut tried = 0;
    let work = |disk: &SimDisk| drop(try_open(disk, TINY));
    crash_at_each_step(&old, work, |disk, ()| {
        if disk.content("TAIL").is_some() {
            for at in (PAGE..2 * PAGE).step_by(SECTOR) {
                assert!(disk.break_sector(&segment(1), at as u64));
            }
            assert_eq!(Model::of(&open(disk, TINY)), model);
            tried += 1;
        }
    });
    assert!(tried > 0);
}

#[test]
fn a_torn_batch_of_format_1_is_skipped() {
    for entries in [3, 7] {
        assert_upgrades(&torn_old_log(entries), entries - 1);
    }
    // Only the second sector was written.
    let old = old_log(40, 2, false);
    flip(&old, &segment(1), 5 * SECTOR + 20);
    assert_upgrades(&old, 2);
}

#[test]
fn a_corrupt_last_batch_of_format_1_is_refused() {
    for (entries, byte) in [(3, 20), (3, 200), (7, 200)] {
        let old = old_log(40, entries, false);
        assert!(old.flip_bit(&segment(1), (entries + 1) * SECTOR as u64 + byte, 0));
        assert!(matches!(try_open(&old, TINY), Err(StoreError::Corrupt { .. })));
    }
}

#[test]
fn an_empty_last_segment_of_format_1_is_continued_and_compacted() {
    let old = old_log(32, 30, false);
    assert!(old.zero_sector(&segment(2), SECTOR as u64));
    assert_upgrades(&old, 29);
    for index in 30..40 {
        let mut opened = open(&old, TINY);
        assert_eq!(Model::of(&opened).last(), Position::new(1, index - 1));
        let compact_to = Some(Position::new(1, index - 1));
        put(&mut opened.log, Write { compact_to, ..append(1, index, index + 1) });
    }
    assert_eq!(old.content(&segment(2)), None);
}

#[test]
fn the_upgrade_does_not_skip_corruption_in_the_last_page() {
    let old = torn_old_log(3);
    flip(&old, &segment(1), 3 * SECTOR + 20);
    for _ in 0..2 {
        let holes = try_open_with_gaps(&old, TINY).unwrap().recovered.holes;
        assert_eq!(holes.iter().map(|gap| gap.first).collect::<Vec<_>>(), [Index(2)]);
    }
}

#[test]
fn every_format_version_is_checked_before_the_first_write() {
    for standing in [Standing::Member, Standing::Removed] {
        let disk = SimDisk::new();
        let opened = open(&disk, TINY);
        for index in [1, 5] {
            let meta =
                SnapshotMeta { position: Position::new(1, index), ..SnapshotMeta::default() };
            opened.snapshots.save(&meta, b"").unwrap();
        }
        opened.log.identify(&Identity { standing, ..opened.identity.clone() }).unwrap();
        disk.put("TAIL", [&b"SKIFFTAI"[..], &[0; 64]].concat());
        for name in disk.list().unwrap() {
            let disk = disk.fork();
            let mut bytes = disk.content(&name).unwrap();
            let covered = if bytes.len() > PAGE { 64 } else { bytes.len() };
            set_format(&mut bytes[..covered], FORMAT + 1);
            disk.put(&name, bytes);
            let before = disk.counts().changes;
            let opening = Opening { rejoin: true, ..opening() };
            let error = Log::open(disk.clone(), &opening, options(TINY)).unwrap_err();
            assert!(matches!(error, StoreError::NewerFormat { .. }), "{name}: {error}");
            assert_eq!(disk.counts().changes, before, "{name}");
        }
    }
}
