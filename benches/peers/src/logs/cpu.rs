//! The CPU load of other processes. On busy CPUs a thread resumes after a sync only at the next
//! scheduler tick, which hides the differences between logs.

use std::{fs, thread, time::Duration};

use anyhow::{Context, Result};

/// The machine counts as idle up to this load.
pub(crate) const IDLE_PERCENT: f64 = 15.0;

/// Waits for at most a minute.
pub(super) fn wait_for_idle() -> Result<()> {
    for _ in 0..120 {
        let before = Ticks::now()?;
        thread::sleep(Duration::from_millis(500));
        if before.others_percent()? <= IDLE_PERCENT {
            break;
        }
    }
    Ok(())
}

pub(super) struct Ticks {
    all: f64,
    others: f64,
}

impl Ticks {
    pub(super) fn now() -> Result<Self> {
        let text = fs::read_to_string("/proc/stat")?;
        let system = numbers(text.lines().next())?;
        // The fields idle and iowait.
        let (all, idle) = (system.iter().sum(), system.iter().skip(3).take(2).sum::<f64>());
        let text = fs::read_to_string("/proc/self/stat")?;
        // The fields utime and stime.
        let own: f64 = numbers(text.rsplit(')').next())?.iter().skip(10).take(2).sum();
        Ok(Self { all, others: all - idle - own })
    }

    /// The share of CPU time that other processes have used since this reading.
    pub(super) fn others_percent(&self) -> Result<f64> {
        let now = Self::now()?;
        Ok(100.0 * (now.others - self.others).max(0.0) / (now.all - self.all).max(1.0))
    }
}

/// Parses the fields after the first.
fn numbers(line: Option<&str>) -> Result<Vec<f64>> {
    let fields = line.context("unexpected format in /proc")?.split_whitespace().skip(1);
    Ok(fields.map(str::parse).collect::<Result<_, _>>()?)
}
