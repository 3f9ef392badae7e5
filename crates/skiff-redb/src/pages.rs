//! A storage backend that verifies every page before redb sees it.
//!
//! redb verifies its checksums only in an integrity check, which reads all pages in use when the
//! file is opened. This backend remembers a hash of each page as it was first read or last written,
//! and so extends that check to all later reads: of values, keys, branch pages and metadata alike.

use std::{
    fmt, io,
    ops::{Bound, Range},
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
};

use redb::{BackendError, StorageBackend, backends::FileBackend};
use skiff::{MachineError, internal::SpaceWait};
use xxhash_rust::xxh3::xxh3_64;

use crate::{health::Health, platform::Syncer};

const PAGE: usize = 4096;
/// A scrub reads this many pages at a time.
const SCRUB_PAGES: usize = 64;
/// In place of the hash of a page that was neither read nor written as a whole. The only such page
/// in use is redb's header, which is read only when the file is opened.
const UNKNOWN: u64 = 0;

pub(crate) struct Pages {
    file: FileBackend,
    syncer: Syncer,
    health: Arc<Health>,
    /// By page number. Locked while the file changes, so that a scrub can exclude writes.
    hashes: Mutex<Vec<u64>>,
}

/// Returns the hash of a page, which is never `UNKNOWN`.
fn hash(page: &[u8]) -> u64 {
    xxh3_64(page).max(UNKNOWN + 1)
}

/// The numbers of the pages that a byte range overlaps.
fn overlapped(offset: u64, length: usize) -> io::Result<Range<usize>> {
    let end = offset.saturating_add(length as u64).div_ceil(PAGE as u64);
    let number = |number| usize::try_from(number).map_err(io::Error::other);
    Ok(number(offset / PAGE as u64)?..number(end)?)
}

/// The hashes of the whole pages at the start of `bytes`, which are at `offset` in the file.
fn hashes_of(offset: u64, bytes: &[u8]) -> impl Iterator<Item = u64> {
    let aligned = if offset.is_multiple_of(PAGE as u64) { bytes } else { &[] };
    aligned.chunks(PAGE).filter(|page| page.len() == PAGE).map(hash)
}

/// Returns the hashes of `pages`, after extending the list with unknown hashes if necessary.
fn slots(hashes: &mut Vec<u64>, pages: Range<usize>) -> &mut [u64] {
    hashes.resize(hashes.len().max(pages.end), UNKNOWN);
    &mut hashes[pages]
}

const fn offset_of(page: usize) -> u64 {
    page as u64 * PAGE as u64
}

impl Pages {
    pub(crate) fn new(file: FileBackend, syncer: Syncer, health: Arc<Health>) -> Self {
        Self { file, syncer, health, hashes: Mutex::default() }
    }

    fn hashes(&self) -> MutexGuard<'_, Vec<u64>> {
        self.hashes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Retries once, as the log does. Some failures are transient, and a report of corruption has
    /// the operator discard the file.
    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), MachineError> {
        let read = self.file.read(offset, out).or_else(|_| self.file.read(offset, out));
        read.map_err(|error| {
            self.health.corrupt(format_args!("the page at byte {offset} cannot be read ({error})"))
        })
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.health.check().map_err(io::Error::other)?;
        let mut hashes = self.hashes();
        let slots = slots(&mut hashes, overlapped(offset, data.len())?);
        // A failed write leaves any content, and redb writes the page again before it reads it.
        slots.fill(UNKNOWN);
        self.file.write(offset, data)?;
        slots.iter_mut().zip(hashes_of(offset, data)).for_each(|(slot, hash)| *slot = hash);
        Ok(())
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.health.check().map_err(io::Error::other)?;
        let mut hashes = self.hashes();
        hashes.truncate(overlapped(length, 0)?.start);
        self.file.set_len(length)
    }

    /// Compares the pages read at `offset` with their hashes, and fills in the unknown hashes.
    fn verify(&self, offset: u64, bytes: &[u8], hashes: &mut [u64]) -> Result<(), MachineError> {
        for (number, (found, expected)) in hashes_of(offset, bytes).zip(hashes).enumerate() {
            if ![UNKNOWN, found].contains(expected) {
                let at = offset + offset_of(number);
                return Err(self
                    .health
                    .corrupt(format_args!("the page at byte {at} fails its checksum")));
            }
            *expected = found;
        }
        Ok(())
    }

    /// Verifies the whole file, bypassing redb's cache. Fails if the database is closed meanwhile.
    pub(crate) fn scrub(pages: &Weak<Self>) -> Result<(), MachineError> {
        let mut buffer = vec![0; SCRUB_PAGES * PAGE];
        for chunk in 0.. {
            let pages =
                pages.upgrade().ok_or_else(|| MachineError::new("the database is closed"))?;
            pages.health.check()?;
            let Some(expected) = pages.hashes().chunks(SCRUB_PAGES).nth(chunk).map(Vec::from)
            else {
                break;
            };
            // Without the lock, a concurrent write or truncation can look like corruption.
            let first = chunk * SCRUB_PAGES;
            let bytes = &mut buffer[..expected.len() * PAGE];
            let failed = pages.file.read(offset_of(first), bytes).is_err();
            for (number, (page, expected)) in (first..).zip(bytes.chunks_mut(PAGE).zip(expected)) {
                if failed || ![UNKNOWN, hash(page)].contains(&expected) {
                    pages.recheck(number, page)?;
                }
            }
        }
        Ok(())
    }

    /// Reads and verifies one page while the file cannot change.
    fn recheck(&self, number: usize, buffer: &mut [u8]) -> Result<(), MachineError> {
        let hashes = self.hashes();
        let Some(&expected) = hashes.get(number) else { return Ok(()) };
        self.read(offset_of(number), buffer)?;
        drop(hashes);
        self.verify(offset_of(number), buffer, &mut [expected])
    }
}

/// Repeats a change of the file while the disk is full, until the node stops. redb must not see the
/// error earlier, because it refuses every operation after one.
fn waiting_for_space(mut change: impl FnMut() -> io::Result<()>) -> io::Result<()> {
    let mut wait = SpaceWait::default();
    loop {
        match change() {
            Err(error) if SpaceWait::is_full(&error) && wait.pause() => {}
            result => return result,
        }
    }
}

/// The handle that redb owns.
pub(crate) struct Backend(pub(crate) Arc<Pages>);

impl fmt::Debug for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.file.fmt(f)
    }
}

macro_rules! forward_locks {
    ($($method:ident -> $result:ty,)*) => {$(
        fn $method(&self, start: Bound<u64>, end: Bound<u64>) -> Result<$result, BackendError> {
            self.0.file.$method(start, end)
        }
    )*};
}

impl StorageBackend for Backend {
    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.0.read(offset, out).map_err(io::Error::other)?;
        let pages = overlapped(offset, out.len())?;
        self.0.verify(offset, out, slots(&mut self.0.hashes(), pages)).map_err(io::Error::other)
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let result = waiting_for_space(|| self.0.write(offset, data));
        result.inspect_err(|error| self.0.health.write_failed(error))
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        let result = waiting_for_space(|| self.0.set_len(length));
        result.inspect_err(|error| self.0.health.write_failed(error))
    }

    fn len(&self) -> io::Result<u64> {
        self.0.file.len()
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.syncer.sync(&self.0.file).inspect_err(|error| self.0.health.write_failed(error))
    }

    fn close(&self) -> io::Result<()> {
        self.0.file.close()
    }

    forward_locks! {
        try_lock_range -> bool,
        try_lock_shared_range -> bool,
        lock_range -> (),
        lock_shared_range -> (),
        unlock_range -> (),
        query_lock_range -> bool,
    }
}
