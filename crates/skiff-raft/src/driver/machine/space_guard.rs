//! Ends a snapshot before it takes the disk's last free space, which the log and a durable state
//! machine need.

use std::{
    io::{self, Write},
    sync::Arc,
};

use skiff_replica::{
    SnapshotWriter,
    storage::{LogReader, Room},
};

use crate::driver::mailbox::Mailbox;

/// Bytes written between two checks.
const CHECK_INTERVAL: usize = 1 << 20;
/// The space to leave free, and the largest fraction of a small disk that it may be.
const FLOOR: u64 = 32 << 20;
const FLOOR_DIVISOR: u64 = 32;

/// Unless its output `is_stored`, a writer is ended only for its own temporary files, so that a
/// backup works on a full disk.
pub(crate) fn guarded(
    view: SnapshotWriter,
    log: &Arc<dyn LogReader>,
    mailbox: &Mailbox,
    is_stored: bool,
) -> SnapshotWriter {
    let (log, mailbox) = (Arc::clone(log), mailbox.clone());
    Box::new(move |to| {
        let free = log.room().as_ref().map_or(0, available);
        let mut guard = Guard {
            to,
            log,
            mailbox,
            is_stored,
            free,
            unchecked: 0,
            written: 0,
            flushed: None,
            refusal: None,
        };
        let result = view(&mut guard);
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
    unchecked: usize,
    written: u64,
    /// The bytes written before the last flush.
    flushed: Option<u64>,
    refusal: Option<String>,
}

impl Write for Guard<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unchecked >= CHECK_INTERVAL {
            let room = self.log.room();
            self.free = room.as_ref().map_or(0, available);
            if let Some(room) = room.filter(|room| self.is_stored && is_low(room)) {
                self.refusal = Some(format!(
                    "no space left for a snapshot in {}: only about {} MiB fit; delete data down \
                     to that size, or enlarge the volume",
                    room.path.display(),
                    self.written >> 20
                ));
                return Err(io::ErrorKind::StorageFull.into());
            }
            self.unchecked = 0;
        }
        let written = self.to.write(&bytes[..bytes.len().min(CHECK_INTERVAL - self.unchecked)])?;
        self.unchecked += written;
        self.written += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.mailbox.is_closed() {
            return Err(io::Error::other("the node stopped"));
        }
        // A writer that flushes after each record must not pay for a check each time.
        if self.flushed.replace(self.written).is_none_or(|before| before == self.written)
            && let Some(room) = self.log.room().filter(is_low)
            && self.free.saturating_sub(available(&room)) > 2 * CHECK_INTERVAL as u64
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

const fn available(room: &Room) -> u64 {
    room.free.saturating_sub(room.own)
}

fn is_low(room: &Room) -> bool {
    available(room) < FLOOR.min(room.total / FLOOR_DIVISOR)
}
