//! A large file that is written in the background must not fill the page cache.

use std::fs;

use skiff_wal::disk::{Disk, DiskFile, files::FileDisk};

use crate::mounted::{Mounted, make_ext4};

/// The bytes that this thread has read from devices, and not from the cache.
fn bytes_from_devices() -> u64 {
    let counters = fs::read_to_string("/proc/thread-self/io").unwrap();
    counters.lines().find_map(|line| line.strip_prefix("read_bytes: ")).unwrap().parse().unwrap()
}

#[test]
fn the_start_of_a_large_file_leaves_the_page_cache() {
    // The temporary directory may be a `tmpfs`, which has nothing but the cache.
    let directory = tempfile::tempdir().unwrap();
    let image = directory.path().join("image");
    if !make_ext4(&image, 32 << 20) {
        return;
    }
    let Some(volume) = Mounted::image(&image, &directory.path().join("volume")) else { return };
    let file = FileDisk::new(volume.path()).create("snapshot").unwrap();
    let start = vec![7; 4 << 20];
    file.write_at(&start, 0).unwrap();
    file.write_at(b"end", 100 << 20).unwrap();
    file.sync_and_rest().unwrap();

    let before = bytes_from_devices();
    let mut read = vec![0; start.len()];
    file.read_at(&mut read, 0).unwrap();
    // The kernel may keep pages that are busy.
    assert!(bytes_from_devices() - before >= 1 << 20);
    assert!(read == start);
}
