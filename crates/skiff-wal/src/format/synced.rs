//! The file SYNCED: the number of the last synced batch, kept outside the log so that a missing
//! tail is detected.
//!
//! The file has two slots of one page each. An update overwrites the older slot, so it needs no
//! free space, and the newer slot survives if the update destroys its page.
//!
//! For example, batch 90 is the last one, and the disk later returns zeros for its page. The log
//! alone then looks as if it ended with batch 89. If this file records batch 90, recovery reports
//! the loss instead of forgetting acknowledged entries.

use std::sync::Arc;

use bytes::{Buf, BufMut};
use crc32c::crc32c;
use skiff_storage::StoreError;

use crate::{
    disk::{self, Disk, DiskFile},
    format::{
        identity::{self, IdentityFile},
        location::{LogId, PAGE, ZERO_PAGE},
        segment::FORMAT,
    },
};

pub(crate) const NAME: &str = "SYNCED";
const MAGIC: &[u8; 8] = b"SKIFFSYN";
const CHECKED_FROM: usize = 12;
const SLOT: usize = 64;
const OFFSETS: [u64; 2] = [0, PAGE];

struct Slot {
    format: u32,
    log: LogId,
    batch: u64,
}

fn encode(log: LogId, batch: u64) -> Vec<u8> {
    let mut page = ZERO_PAGE.to_vec();
    let mut out = &mut page[..];
    out.put_slice(MAGIC);
    out.put_u32_le(0);
    out.put_u32_le(FORMAT);
    out.put_u128_le(log.0);
    out.put_u64_le(batch);
    let checksum = crc32c(&page[CHECKED_FROM..SLOT]);
    page[MAGIC.len()..CHECKED_FROM].copy_from_slice(&checksum.to_le_bytes());
    page
}

fn read_slot(file: &impl DiskFile, offset: u64) -> Option<Slot> {
    let mut bytes = [0; SLOT];
    disk::read_at(file, &mut bytes, offset).ok()?;
    let mut rest = bytes.strip_prefix(MAGIC)?;
    (rest.get_u32_le() == crc32c(rest)).then(|| Slot {
        format: rest.get_u32_le(),
        log: LogId(rest.get_u128_le()),
        batch: rest.get_u64_le(),
    })
}

/// The batch number in each slot; `None` if the slot is corrupt or belongs to another log.
fn read_batches(file: &impl DiskFile, log: LogId) -> [Option<u64>; 2] {
    OFFSETS.map(|at| read_slot(file, at).filter(|slot| slot.log == log).map(|slot| slot.batch))
}

/// Fails if a newer version wrote the file.
pub(crate) fn check_format<D: Disk>(disk: &D) -> Result<(), StoreError> {
    let Some(file) = disk::open_if_present(disk, NAME)? else { return Ok(()) };
    match OFFSETS.iter().filter_map(|at| read_slot(&file, *at)).map(|slot| slot.format).max() {
        Some(found) if found > FORMAT => {
            Err(StoreError::NewerFormat { path: disk.path(NAME), found, known: FORMAT })
        }
        _ => Ok(()),
    }
}

/// A lower bound on the end of the log, stored outside the log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Watermark {
    /// Batches up to this number were synced.
    pub(crate) batch: u64,
    /// The file that `batch` was read from.
    pub(crate) source: &'static str,
    /// SYNCED should exist but has no valid slot, so `batch` may be far behind.
    pub(crate) is_degraded: bool,
}

impl Watermark {
    pub(crate) const fn of(stored: &IdentityFile) -> Self {
        Self { batch: stored.synced, source: identity::NAME, is_degraded: false }
    }

    /// The higher of the watermarks in IDENTITY and SYNCED, in a directory of this format.
    pub(crate) fn read<D: Disk>(
        disk: &D,
        stored: &IdentityFile,
        format: u32,
    ) -> Result<Self, StoreError> {
        let file = disk::open_if_present(disk, NAME)?;
        let [first, second] = file.map(|file| read_batches(&file, stored.log)).unwrap_or_default();
        Ok(match first.max(second) {
            Some(batch) if batch > stored.synced => {
                Self { batch, source: NAME, is_degraded: false }
            }
            Some(_) => Self::of(stored),
            None => Self { is_degraded: format > 1, ..Self::of(stored) },
        })
    }
}

/// The open SYNCED file.
pub(crate) struct SyncedFile<D: Disk> {
    pub(crate) file: Arc<D::File>,
    log: LogId,
    /// The batch number in each slot. `None` marks an invalid slot, which counts as the older one.
    slots: [Option<u64>; 2],
}

impl<D: Disk> SyncedFile<D> {
    /// Creates or replaces the file, durably, with `batch` in both slots.
    pub(crate) fn create(disk: &D, log: LogId, batch: u64) -> Result<Self, StoreError> {
        let page = encode(log, batch);
        identity::replace(disk, NAME, &[&page.repeat(OFFSETS.len())])?;
        let file = disk.open(NAME).map_err(|error| disk::failed("open", disk.path(NAME), error))?;
        Ok(Self { file: Arc::new(file), log, slots: [Some(batch); 2] })
    }

    /// Opens the file, or creates it with `batch` if it is missing, short or has no valid slot.
    pub(crate) fn open(disk: &D, log: LogId, batch: u64) -> Result<Self, StoreError> {
        if let Some(file) = disk::open_if_present(disk, NAME)? {
            let slots = read_batches(&file, log);
            if slots != [None; 2] && file.size().is_ok_and(|size| size >= 2 * PAGE) {
                // A killed process may have left one slot unsynced; both must never be at risk.
                file.sync().map_err(|error| disk::failed("sync", disk.path(NAME), error))?;
                return Ok(Self { file: Arc::new(file), log, slots });
            }
        }
        Self::create(disk, log, batch)
    }

    /// Writes `batch` to the older slot and syncs it. Returns `false` if both had it already.
    pub(crate) fn record(&mut self, disk: &D, batch: u64) -> Result<bool, StoreError> {
        let older = usize::from(self.slots[1] < self.slots[0]);
        if self.slots[older] >= Some(batch) {
            return Ok(false);
        }
        // After a failure this slot is still the older one, so a retry rewrites all of it.
        let written = self.file.write_at(&encode(self.log, batch), OFFSETS[older]);
        written.map_err(|error| disk::failed("write", disk.path(NAME), error))?;
        self.file.sync().map_err(|error| disk::failed("sync", disk.path(NAME), error))?;
        self.slots[older] = Some(batch);
        Ok(true)
    }
}
