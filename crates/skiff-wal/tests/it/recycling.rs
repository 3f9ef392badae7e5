//! Compacted segments are recycled, so that a log under steady load writes no zeros.

use std::collections::BTreeSet;

use skiff_core::{Position, Write};
use skiff_wal::disk::{Disk, sim::SimDisk};

use crate::common::{append, open, put};

/// Appends and compacts six segments at a time. Returns the numbers of segment files seen once the
/// log has reached its full size.
fn file_counts(disk_bytes: u64) -> BTreeSet<usize> {
    let disk = SimDisk::new();
    disk.limit(Some(disk_bytes));
    let mut opened = open(&disk, 16 << 10);
    let mut counts = BTreeSet::new();
    for index in 1..200 {
        let compact_to = (index % 12 == 0).then(|| Position::new(1, index - 1));
        put(&mut opened.log, Write { compact_to, ..append(1, index, index + 1) });
        if index > 48 {
            let names = disk.list().unwrap();
            counts.insert(names.iter().filter(|name| name.starts_with("log-")).count());
        }
    }
    counts
}

#[test]
fn no_segment_is_created_or_deleted_while_space_is_ample() {
    assert_eq!(file_counts(8 << 30).len(), 1);
}

#[test]
fn compaction_frees_space_on_a_small_disk() {
    assert!(file_counts(1 << 30).len() > 2);
}

#[cfg(target_os = "linux")]
#[test]
fn large_batches_need_no_zeros_and_survive_a_restart() {
    use skiff_core::{Index, Payload};
    use skiff_storage::LogReader;
    use skiff_wal::{Log, disk::files::FileDisk};

    use crate::common::{opening, options};

    let written = || {
        let counts = std::fs::read_to_string("/proc/thread-self/io").unwrap();
        counts.lines().find_map(|line| line.strip_prefix("wchar: ")?.parse::<u64>().ok()).unwrap()
    };
    let dir = tempfile::tempdir().unwrap();
    let open = || Log::open(FileDisk::new(dir.path()), &opening(), options(1 << 20)).unwrap();
    let mut opened = open();
    let before = written();
    let mut entries = Vec::new();
    for index in 1..=64 {
        let mut write = append(1, index, index + 1);
        write.entries[0].payload = Payload::Command(vec![7; 256 << 10].into());
        entries.extend(write.entries.clone());
        assert!(opened.log.append(&[write]).error.is_none());
    }
    assert!(written() - before < 22 << 20, "{} bytes for 16 MiB", written() - before);
    drop(opened);
    assert!(open().log.reader().read(Index(1), Index(65), usize::MAX).unwrap() == entries);
}
