//! Ends a snapshot before it takes the disk's last free space, which the log and a durable state
//! machine need.
//!
//! The size of a snapshot is unknown until it is written. So the guard wraps the output, and
//! measures the free space after every `CHECK_INTERVAL`. Above the *floor*, the output goes
//! straight to the disk. Below the floor, the guard keeps the rest, the *tail*, in memory. It
//! writes the tail only if the whole snapshot fits, so one that fails does not fill the disk first.
//!
//! For example, with 20 MiB free on a disk of 1 GiB, 5 MiB must stay free. A snapshot of 15 MiB is
//! stored. One of 16 MiB fails after writing only its first MiB.
//!
//! The floor, and the space that must stay free, come from the replica's `log_io/space_policy.rs`.

use std::{
    io::{self, Write},
    sync::Arc,
};

use skiff_replica::{
    SnapshotWriter, free_outside_log, is_below_snapshot_floor, min_free_after_snapshot,
    storage::LogReader,
};

use crate::driver::mailbox::Mailbox;

/// Bytes written between two checks.
const CHECK_INTERVAL: usize = 1 << 20;

/// Wraps a snapshot's writer in the guard. `is_stored` says whether the output goes to the node's
/// disk. If not, the writer is ended only for its own temporary files, so that a backup works on a
/// full disk.
pub(crate) fn guarded(
    view: SnapshotWriter,
    log: &Arc<dyn LogReader>,
    mailbox: &Mailbox,
    is_stored: bool,
) -> SnapshotWriter {
    let log = Arc::clone(log);
    let mailbox = mailbox.clone();
    Box::new(move |to| {
        let free = log.room().as_ref().map_or(0, free_outside_log);
        let mut guard = Guard {
            to,
            log,
            mailbox,
            is_stored,
            free,
            left_min: min_free_after_snapshot(free),
            tail: None,
            unchecked: 0,
            written: 0,
            flushed: None,
            refusal: None,
        };
        let result = view(&mut guard).and_then(|()| guard.finish());
        // An encoder may hide the cause.
        guard.refusal.map_or(result, |reason| Err(io::Error::other(reason)))
    })
}

struct Guard<'a> {
    to: &'a mut dyn Write,
    log: Arc<dyn LogReader>,
    mailbox: Mailbox,
    is_stored: bool,
    /// The free space before the unchecked bytes.
    free: u64,
    /// The space that must stay free once the tail is written.
    left_min: u64,
    /// The output below the floor, held back until the whole snapshot is known to fit.
    tail: Option<Vec<u8>>,
    /// The bytes accepted since the free space was last measured.
    unchecked: usize,
    /// All bytes accepted, including the tail.
    written: u64,
    /// The bytes written before the last flush.
    flushed: Option<u64>,
    /// Why the guard ended the snapshot. It replaces whatever result the writer returns.
    refusal: Option<String>,
}

impl Guard<'_> {
    /// Measures the free space. Above the floor, writes any tail. Below it, starts or continues the
    /// tail, and fails if that no longer fits.
    fn check(&mut self) -> io::Result<()> {
        let room = self.log.room();
        self.free = room.as_ref().map_or(0, free_outside_log);
        let Some(room) = room.filter(|room| self.is_stored && is_below_snapshot_floor(room)) else {
            return self.write_tail();
        };
        let held = self.tail.get_or_insert_default().len() as u64;
        if self.free < self.left_min + held {
            self.refusal = Some(format!(
                "no space left for a snapshot in {}: only about {} MiB fit; delete data down to \
                 that size, or enlarge the volume",
                room.path.display(),
                (self.written - held + self.free.saturating_sub(self.left_min)) >> 20
            ));
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }

    fn write_tail(&mut self) -> io::Result<()> {
        let result = self.tail.take().map_or(Ok(()), |tail| self.to.write_all(&tail));
        // The encoder was told that these bytes are written, so it must not continue without them.
        result.inspect_err(|error| self.refusal = Some(error.to_string()))
    }

    fn finish(&mut self) -> io::Result<()> {
        if self.tail.is_some() {
            self.check()?;
        }
        self.write_tail()
    }
}

impl Write for Guard<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unchecked >= CHECK_INTERVAL {
            self.check()?;
            self.unchecked = 0;
        }
        // A single large write must not pass the next check.
        let bytes = &bytes[..bytes.len().min(CHECK_INTERVAL - self.unchecked)];
        let written = match &mut self.tail {
            Some(tail) => tail.write(bytes)?,
            None => self.to.write(bytes)?,
        };
        self.unchecked += written;
        self.written += written as u64;
        Ok(written)
    }

    /// A writer that works for long without output, as on a temporary copy, calls this regularly.
    /// It fails if the node has stopped, or if such files are filling the disk.
    fn flush(&mut self) -> io::Result<()> {
        if self.mailbox.is_closed() {
            return Err(io::Error::other("the node stopped"));
        }
        // Check only if there was no output since the last flush: a writer that flushes after each
        // record must not pay for a check each time. The guard's unchecked output explains a loss
        // of one `CHECK_INTERVAL`, so a loss of over two is attributed to temporary files.
        if self.flushed.replace(self.written).is_none_or(|before| before == self.written)
            && let Some(room) = self.log.room().filter(is_below_snapshot_floor)
            && self.free.saturating_sub(free_outside_log(&room)) > 2 * CHECK_INTERVAL as u64
        {
            self.refusal = Some(format!(
                "no space left for a snapshot's temporary files in {}: delete data, or enlarge \
                 the volume",
                room.path.display()
            ));
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.to.flush()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Mutex,
        atomic::{AtomicU64, Ordering::Relaxed},
    };

    use skiff_replica::{
        Index,
        core::Entry,
        storage::{DiskSpace, StoreError},
    };

    use super::*;

    /// A disk of 1 GiB.
    struct Disk {
        /// The free space, in bytes.
        free: AtomicU64,
        /// All that was written.
        content: Mutex<Vec<u8>>,
    }

    impl LogReader for Disk {
        fn read(&self, _: Index, _: Index, _: usize) -> Result<Vec<Entry>, StoreError> {
            unreachable!("the guard only measures")
        }

        fn room(&self) -> Option<DiskSpace> {
            Some(DiskSpace {
                free: self.free.load(Relaxed),
                total: 1 << 30,
                ..DiskSpace::default()
            })
        }
    }

    impl Write for &Disk {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.free.fetch_sub(bytes.len() as u64, Relaxed);
            self.content.lock().unwrap().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// Returns whether the snapshot completed, and the space that it left. The free space changes
    /// to `later` halfway through. Sizes are in MiB.
    fn store(size: u8, free: u64, later: Option<u64>) -> (bool, u64) {
        let disk = Arc::new(Disk { free: AtomicU64::new(free << 20), content: Mutex::default() });
        let (log, shared): (Arc<dyn LogReader>, _) = (disk.clone(), disk.clone());
        let view: SnapshotWriter = Box::new(move |to| {
            (0..size).try_for_each(|part| {
                if let Some(free) = later.filter(|_| part == size / 2) {
                    shared.free.store(free << 20, Relaxed);
                }
                to.write_all(&vec![part; 1 << 20])
            })
        });
        let result = guarded(view, &log, &Mailbox::new(1).0, true)(&mut &*disk);
        let stored = disk.content.lock().unwrap();
        assert_eq!(stored.chunks(1 << 20).map(|part| part[0]).eq(0..size), result.is_ok());
        let fits = format!("about {size} MiB fit");
        assert!(!result.as_ref().is_err_and(|error| error.to_string().contains(&fits)));
        (result.is_ok(), disk.free.load(Relaxed) >> 20)
    }

    #[test]
    fn a_snapshot_that_fits_completes_below_the_floor() {
        assert_eq!(store(15, 20, None), (true, 5));
        assert_eq!(store(2, 3, None), (true, 1));
        assert_eq!(store(20, 20, Some(100)), (true, 81));
    }

    #[test]
    fn a_snapshot_that_does_not_fit_ends_at_the_floor() {
        assert_eq!(store(100, 80, None), (false, 31));
        assert_eq!(store(16, 20, None), (false, 19));
        assert_eq!(store(8, 20, Some(10)), (false, 10));
    }
}
