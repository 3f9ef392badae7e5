//! The visible and durable content of a simulated file.

use std::{ops::Range, sync::Arc};

use super::unsynced::{CrashOutcome, PAGE, SECTOR, sectors_of};

/// A file. Both images are copy-on-write, so a fork, an image or a crash copies no data of a file
/// that is only read.
#[derive(Debug, Default)]
pub(super) struct Content {
    pub(super) visible: Arc<Vec<u8>>,
    pub(super) synced: Arc<Vec<u8>>,
    /// The file's most recent durable name.
    pub(super) synced_name: Option<Arc<str>>,
    /// Unsynced writes, in order.
    pub(super) unsynced: Vec<WriteOp>,
    /// The start offsets of unreadable sectors.
    pub(super) bad_sectors: Vec<u64>,
    /// Written since the last crash.
    pub(super) is_dirty: bool,
    /// Cloned by each handle.
    pub(super) handles: Arc<()>,
}

#[derive(Clone, Debug)]
pub(super) struct WriteOp {
    /// The sequence number among all operations.
    pub(super) number: u64,
    /// The file's name when it was opened.
    pub(super) name: Arc<str>,
    pub(super) at: u64,
    pub(super) bytes: Box<[u8]>,
    /// The actual destination, if the write is misdirected.
    pub(super) misdirected: Option<Destination>,
}

/// The destination of a misdirected write.
#[derive(Clone, Copy, Debug)]
pub(super) struct Destination {
    /// `None` if the write is lost.
    pub(super) file: Option<u64>,
    pub(super) at: u64,
}

/// Copies the file for a forked disk, where it has no open handles.
impl Clone for Content {
    fn clone(&self) -> Self {
        Self {
            visible: Arc::clone(&self.visible),
            synced: Arc::clone(&self.synced),
            synced_name: self.synced_name.clone(),
            unsynced: self.unsynced.clone(),
            bad_sectors: self.bad_sectors.clone(),
            is_dirty: self.is_dirty,
            handles: Arc::default(),
        }
    }
}

impl Content {
    /// Creates a file whose visible and durable content is `bytes`.
    pub(super) fn synced(bytes: Arc<Vec<u8>>) -> Self {
        Self { visible: Arc::clone(&bytes), synced: bytes, ..Self::default() }
    }

    pub(super) fn len(&self) -> u64 {
        self.visible.len() as u64
    }

    pub(super) fn is_open(&self) -> bool {
        Arc::strong_count(&self.handles) > 1
    }

    /// Applies the sectors of a write that `fate` keeps to the durable image.
    pub(super) fn persist(&mut self, bytes: &[u8], at: u64, fate: &CrashOutcome) {
        let synced = Arc::make_mut(&mut self.synced);
        match fate {
            CrashOutcome::Keep => write(synced, at, bytes),
            CrashOutcome::Drop => {}
            CrashOutcome::Tear(_) => {
                for (sector, range) in sectors_of(at, bytes.len()).enumerate() {
                    if fate.keeps(sector) {
                        write(synced, at + range.start as u64, &bytes[range]);
                    }
                }
            }
        }
    }

    /// Fills each page that `written` touches with the byte that `destroy` returns for it, if any.
    pub(super) fn destroy_pages(
        &mut self,
        written: &WriteOp,
        mut destroy: impl FnMut(usize) -> Option<u8>,
    ) {
        let at = usize::try_from(written.at).unwrap_or(usize::MAX);
        let pages = at / PAGE..at.saturating_add(written.bytes.len()).div_ceil(PAGE);
        for (nth, page) in pages.enumerate() {
            if let Some(byte) = destroy(nth)
                && let Some(page) = Arc::make_mut(&mut self.synced).chunks_mut(PAGE).nth(page)
            {
                page.fill(byte);
            }
        }
    }

    pub(super) fn drop_cache(&mut self) {
        self.unsynced.clear();
        self.visible = Arc::clone(&self.synced);
        self.is_dirty = false;
    }

    pub(super) fn write_cached(&mut self, bytes: &[u8], at: u64) {
        write(Arc::make_mut(&mut self.visible), at, bytes);
        // A drive remaps a bad sector when it is written.
        if !self.bad_sectors.is_empty() {
            let written = at..at + bytes.len() as u64;
            self.bad_sectors.retain(|sector| !overlap(&written, *sector));
        }
    }

    pub(super) fn is_unreadable(&self, at: u64, len: usize) -> bool {
        let read = at..at + len as u64;
        self.bad_sectors.iter().any(|sector| overlap(&read, *sector))
    }

    /// Corrupts durable bytes. The change is visible except where unsynced writes cover it. Returns
    /// `false` if the range contains no durable byte.
    pub(super) fn corrupt(&mut self, range: Range<u64>, change: impl Fn(u8) -> u8) -> bool {
        let end = range.end.min(self.synced.len() as u64);
        if range.start >= end {
            return false;
        }
        let offset = |at: u64| usize::try_from(at).unwrap_or(usize::MAX);
        for at in range.start..end {
            let byte = change(self.synced[offset(at)]);
            Arc::make_mut(&mut self.synced)[offset(at)] = byte;
            let covers = |one: &WriteOp| (one.at..one.at + one.bytes.len() as u64).contains(&at);
            let is_covered = self.unsynced.iter().any(covers);
            if !is_covered && at < self.len() {
                Arc::make_mut(&mut self.visible)[offset(at)] = byte;
            }
        }
        true
    }
}

fn overlap(range: &Range<u64>, sector: u64) -> bool {
    range.start < sector + SECTOR as u64 && sector < range.end
}

fn write(content: &mut Vec<u8>, at: u64, bytes: &[u8]) {
    let at = usize::try_from(at).unwrap_or(usize::MAX);
    if content.len() == at {
        return content.extend_from_slice(bytes);
    }
    if content.len() < at + bytes.len() {
        content.extend_from_slice(&vec![0; at + bytes.len() - content.len()]);
    }
    content[at..at + bytes.len()].copy_from_slice(bytes);
}
