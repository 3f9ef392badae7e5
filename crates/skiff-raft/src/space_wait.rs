//! Lets a storage engine wait for disk space, instead of stopping its node.
//!
//! On a host, each group that waits keeps one of the pool's 256 threads, and a redb group can be
//! one of the four groups that may write a snapshot at once.

use std::{
    io, thread,
    time::{Duration, Instant},
};

use crate::interrupt::Interrupt;

const PAUSE_FIRST: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The pauses between the attempts to write to a full disk.
#[derive(Debug, Default)]
pub struct SpaceWait {
    /// Zero for the first, because the failed attempt's own space may have been in the way.
    next: Duration,
}

impl SpaceWait {
    /// Whether more free space would prevent this error.
    #[must_use]
    pub fn is_full(error: &io::Error) -> bool {
        matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
    }

    /// Blocks until the next attempt is due. Returns `false` if there must be none, because the node
    /// is stopping, or because the caller is no node, which nothing would stop.
    #[must_use]
    pub fn pause(&mut self) -> bool {
        let Some(interrupt) = Interrupt::current() else { return false };
        if self.next == PAUSE_FIRST {
            tracing::warn!(target: "skiff::machine_task",
                "the disk is full, so the database waits; free some space, or enlarge the volume");
        }
        let began = Instant::now();
        while began.elapsed() < self.next {
            if interrupt.is_due() {
                return false;
            }
            thread::sleep(PAUSE_FIRST);
        }
        self.next = (2 * self.next).clamp(PAUSE_FIRST, PAUSE_MAX);
        true
    }
}
