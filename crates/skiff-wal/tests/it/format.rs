//! Golden bytes of each disk format. A failure here means that existing data directories may be
//! unreadable: raise the format version and keep reading the old one.

use std::fmt::Write as _;

use bytes::Bytes;
use skiff_core::{Entry, Index, LogTime, Membership, NodeId, Payload, Position, Term};
use skiff_storage::{Identity, InstanceId, SnapshotMeta, SnapshotStore, Standing};
use skiff_wal::{
    FORMAT,
    disk::{Disk, sim::SimDisk},
};

use crate::{common::*, upgrade::to_format_1};

/// Returns a directory with an identity, a snapshot, a vote, a truncation and several kinds of
/// entry.
fn directory() -> SimDisk {
    let disk = SimDisk::new();
    let mut opened = open(&disk, 32 << 10);
    let mut membership = Membership::of([NodeId(7)]);
    let node = membership.nodes.get_mut(&NodeId(7)).unwrap();
    node.name = "a".to_owned();
    node.address = "localhost:1".to_owned();
    let meta = SnapshotMeta {
        instance: InstanceId(0x1122_3344),
        position: Position::new(1, 1),
        membership: membership.clone(),
        machine_version: 5,
        codec: "json".to_owned(),
        ..SnapshotMeta::default()
    };
    opened.snapshots.save(&meta, b"{}").unwrap();
    put(&mut opened.log, begin_after(1, 1, append(1, 2, 2)));
    let identity = Identity {
        standing: Standing::Member,
        instance: Some(meta.instance),
        ..opened.identity.clone()
    };
    opened.log.identify(&identity).unwrap();
    let entry = |index, payload| Entry {
        term: Term(2),
        index: Index(index),
        time: LogTime(1_000),
        payload,
    };
    let mut write = append(2, 2, 2);
    write.entries = vec![
        entry(2, Payload::Noop),
        entry(3, Payload::Command(Bytes::from_static(b"command"))),
        entry(4, Payload::Membership(Box::new(membership))),
        entry(5, Payload::Unknown { kind: 9, body: Bytes::from_static(b"future") }),
    ];
    put(&mut opened.log, write);
    put(&mut opened.log, truncate(5, vote(3, 7)));
    close(opened);
    disk
}

/// Returns a hex dump of a file, with 16 bytes per line and without all-zero lines.
fn dump(disk: &SimDisk, name: &str) -> String {
    let mut out = String::new();
    for (line, bytes) in disk.content(name).unwrap().chunks(16).enumerate() {
        if bytes.iter().any(|byte| *byte != 0) {
            write!(out, "{:05x}", line * 16).unwrap();
            bytes.iter().for_each(|byte| write!(out, " {byte:02x}").unwrap());
            out.push('\n');
        }
    }
    out
}

fn dump_all(disk: &SimDisk) -> String {
    let mut all = String::new();
    for name in disk.list().unwrap() {
        write!(all, "{name}\n{}", dump(disk, &name)).unwrap();
    }
    all
}

#[test]
fn written_files_match_format_2() {
    assert_eq!(FORMAT, 2);
    let all = dump_all(&directory());
    assert_eq!(all, include_str!("../format/2.txt"), "\n{all}");
}

/// The upgrade tests depend on this.
#[test]
fn the_conversion_to_format_1_gives_the_released_bytes() {
    assert_eq!(dump_all(&to_format_1(&directory())), include_str!("../format/1.txt"));
}

/// Creates the files of a hex dump on `disk`.
fn restore(disk: &SimDisk, dump: &str) {
    let mut name = String::new();
    let mut content = Vec::new();
    for line in dump.lines().chain(["end"]) {
        let mut words = line.split(' ');
        let first = words.next().unwrap();
        match u32::from_str_radix(first, 16) {
            Ok(at) if line.len() > 5 && first.len() == 5 => {
                content.resize(usize::try_from(at).unwrap(), 0);
                content.extend(words.map(|byte| u8::from_str_radix(byte, 16).unwrap()));
            }
            _ => {
                if name.starts_with("log-") {
                    content.resize(4_096, 0);
                }
                if !name.is_empty() {
                    disk.put(&name, std::mem::take(&mut content));
                }
                name = line.to_owned();
            }
        }
    }
}

#[test]
fn format_1_can_be_read() {
    let disk = SimDisk::new();
    restore(&disk, include_str!("../format/1.txt"));
    let opened = open(&disk, 4_096);
    assert_eq!(opened.identity.standing, Standing::Member);
    assert_eq!((opened.identity.boot, opened.identity.node), (2, NodeId(7)));
    let recovered = &opened.recovered;
    assert_eq!((recovered.base, recovered.last), (Position::new(1, 1), Position::new(2, 4)));
    assert_eq!(recovered.hard_state, vote(3, 7).hard_state);
    assert_eq!(recovered.memberships.len(), 1);
    let (meta, content) = opened.snapshots.newest().unwrap().unwrap();
    assert_eq!((meta.codec.as_str(), &content[..]), ("json", &b"{}"[..]));
}

const REPAIR_FILE: &str = "mend-00000000000000000000";

/// Returns a log of three entries, the second of which is corrupt.
fn corrupted() -> SimDisk {
    let disk = SimDisk::new();
    let mut opened = open(&disk, 32 << 10);
    (1..4).for_each(|index| put(&mut opened.log, append(1, index, index + 1)));
    close(opened);
    let name = "log-00000000000000000001";
    let mut content = disk.content(name).unwrap();
    // Page 1 holds the open marker, and pages 2 to 4 hold one entry each.
    content[3 * 4_096] ^= 1;
    disk.put(name, content);
    disk
}

#[test]
fn repair_file_is_written_in_format_1() {
    let disk = corrupted();
    let mut opened = try_open_with_gaps(&disk, 4_096).unwrap();
    opened.log.mend(Position::new(1, 1), &[entry(1, 2, 30)]).unwrap();
    let written = format!("{REPAIR_FILE}\n{}", dump(&disk, REPAIR_FILE));
    assert_eq!(written, include_str!("../format/1-repair.txt"), "\n{written}");
}

#[test]
fn repair_file_of_format_1_can_be_read() {
    let disk = corrupted();
    restore(&disk, include_str!("../format/1-repair.txt"));
    let opened = open(&disk, 4_096);
    let entries = (1..4).map(|index| entry(1, index, 30)).collect();
    let hard_state = append(1, 1, 1).hard_state;
    assert_eq!(Model::of(&opened), Model { hard_state, base: Position::default(), entries });
}
