//! Fuzzes snapshot files. A file is either rejected or read back unchanged.

use skiff_core::Position;
use skiff_storage::{SnapshotSource, SnapshotStore};
use skiff_wal::{backup::Backup, disk::sim::SimDisk};

use crate::{
    directory::{self, snapshot_name},
    source::Source,
};

/// The index and term of the example snapshot.
const EXAMPLE: (u64, u64) = (40, 3);

/// Reads an arbitrary file or a mutated valid one, with or without recomputed checksums.
pub fn target(data: &[u8]) {
    let mut source = Source::new(data);
    let fixes_checksums = source.flag();
    let is_mutated = source.flag();
    let mut content = match is_mutated {
        true => mutate(valid_file(&mut source), &mut source),
        false => [b"SKIFFSNA", source.rest()].concat(),
    };
    if fixes_checksums {
        directory::seal(&mut content);
    }
    read(content);
}

/// Returns the content of a valid snapshot file.
fn valid_file(source: &mut Source<'_>) -> Vec<u8> {
    let disk = SimDisk::new();
    let opened = directory::open(&disk);
    let meta = skiff_storage::SnapshotMeta {
        position: Position::new(EXAMPLE.1, EXAMPLE.0),
        membership: crate::messages::membership(source),
        codec: source.text(100),
        ..Default::default()
    };
    let content = source.bytes(2_000);
    let saved = opened.snapshots.save(&meta, content);
    saved.unwrap_or_else(|error| panic!("a valid snapshot cannot be saved: {error}"));
    disk.content(&snapshot_name(EXAMPLE.0, EXAMPLE.1)).unwrap_or_default()
}

/// Checks that, as a backup, the file is rejected or read back unchanged, regardless of its name.
fn read_as_backup(content: &[u8]) {
    let disk = SimDisk::new();
    disk.put("backup", content.to_vec());
    let Ok(backup) = Backup::of(disk, "backup") else { return };
    if backup.verify().is_err() {
        return;
    }
    let state = backup.read_whole();
    assert!(state.is_ok_and(|state| content.ends_with(&state)), "the content read differs");
}

fn mutate(mut content: Vec<u8>, source: &mut Source<'_>) -> Vec<u8> {
    while !source.is_empty() && !content.is_empty() {
        let at = usize::from(source.short()) % content.len();
        match source.byte() {
            0..200 => content[at] = source.byte(),
            200..230 => content.truncate(at),
            _ => drop(content.splice(at..at, source.bytes(50).iter().copied())),
        }
    }
    content
}

fn read(content: Vec<u8>) {
    read_as_backup(&content);
    let disk = SimDisk::new();
    let opened = directory::open(&disk);
    // Derive the file name from the position in the header, if present.
    let field = |from: usize| {
        let bytes = content.get(from..from + 8).and_then(|bytes| bytes.try_into().ok());
        u64::from_le_bytes(bytes.unwrap_or_default())
    };
    disk.put(&snapshot_name(field(48), field(56)), content.clone());
    let inspected = directory::inspection(&disk).snapshots();
    let newest = opened.snapshots.newest();
    let [(_, inspected)] = &inspected[..] else { panic!("expected one snapshot: {inspected:?}") };
    let Ok(Some((meta, state))) = newest else {
        return assert!(inspected.is_err(), "verified, but unreadable: {newest:?}");
    };
    assert_eq!(inspected.as_ref().ok(), Some(&meta));
    assert!(content.ends_with(&state), "the content read differs");
    opened.snapshots.save(&meta, &state).unwrap_or_else(|error| panic!("cannot save: {error}"));
    let again = opened.snapshots.newest();
    assert_eq!(again.ok().flatten(), Some((meta, state)), "the round trip changed it");
}
