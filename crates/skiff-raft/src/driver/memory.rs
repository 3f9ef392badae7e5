//! Measures the resident memory of the process for the status.

use skiff_replica::Instant;

/// Nanoseconds between two measurements.
const INTERVAL: u64 = 1_000_000_000;

#[derive(Default)]
pub(super) struct Memory {
    bytes: Option<u64>,
    due: Instant,
}

impl Memory {
    /// Returns `None` on systems other than Linux.
    pub(super) fn measure(&mut self, now: Instant) -> Option<u64> {
        if cfg!(target_os = "linux") && now >= self.due {
            self.bytes = resident_bytes();
            self.due = now.after(INTERVAL);
        }
        self.bytes
    }
}

fn resident_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let kibibytes = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    kibibytes.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1024)
}
