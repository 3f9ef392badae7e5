//! The changes that trials make to a server's files. Call these inside `Machine::operate`.

use std::{
    fs::{self, File},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use crate::{operator::files_below, world::DATA_DIR};

/// A place on the same volume for a file or a directory that is moved away.
pub(super) const MOVED: &str = "/data/moved";
/// The plans with trials write less than this to a segment, and searching takes real time.
const SEARCHED_BYTES: usize = 4 << 20;

/// Renames durably, so that a later power cut does not bring the fault back.
pub(super) fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) {
    fs::rename(&from, &to).expect("the source exists");
    for path in [from.as_ref(), to.as_ref()] {
        let parent = path.parent().expect("the path is on the volume");
        File::open(parent).and_then(|parent| parent.sync_all()).expect("no fault applies");
    }
}

/// The part of a file's name after `prefix`.
pub(super) fn name_after<'a>(prefix: &str, file: &'a Path) -> Option<&'a str> {
    file.file_name()?.to_str()?.strip_prefix(prefix)
}

/// The segments of the log or the journal, from the oldest.
pub(super) fn segments() -> Vec<PathBuf> {
    let mut files = files_below(DATA_DIR.as_ref());
    files.retain(|file| name_after("log-", file).is_some());
    files
}

/// The index of the newest snapshot's last entry.
pub(super) fn newest_snapshot(directory: &Path) -> Option<u64> {
    let index_of = |file: &Path| name_after("snapshot-", file)?.split_once('-')?.0.parse().ok();
    files_below(directory).iter().filter_map(|file| index_of(file)).max()
}

/// A byte of a segment.
pub(super) struct LogByte {
    segment: PathBuf,
    offset: u64,
}

impl LogByte {
    /// The first byte of `marker`, in the newest segment that has it.
    pub(super) fn find(marker: &str) -> Option<Self> {
        for segment in segments().into_iter().rev() {
            let mut content = vec![0; SEARCHED_BYTES];
            let length = File::open(&segment).ok()?.read_at(&mut content, 0).ok()?;
            let mut windows = content[..length].windows(marker.len());
            if let Some(offset) = windows.position(|window| window == marker.as_bytes()) {
                return Some(Self { segment, offset: offset as u64 });
            }
        }
        None
    }

    /// Inverts the byte, unless its segment is gone. A second call restores the byte.
    pub(super) fn flip(&self) {
        let Ok(file) = File::options().read(true).write(true).open(&self.segment) else { return };
        note!("inverts byte {} of {}", self.offset, self.segment.display());
        let mut byte = [0];
        file.read_exact_at(&mut byte, self.offset).expect("a segment does not shrink");
        file.write_all_at(&[!byte[0]], self.offset).expect("the page is allocated");
        file.sync_data().expect("no fault applies");
    }
}
