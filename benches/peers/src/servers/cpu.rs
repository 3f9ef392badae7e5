//! Reads the user and system time of processes and their threads, in µs.

use std::{collections::HashMap, ffi::OsString, fs, path::Path};

use anyhow::{Context, Result};

/// The CPU time that has been used so far.
pub(crate) struct CpuTimes {
    pub(crate) cluster: f64,
    /// The time of one node, which includes its threads that have ended.
    pub(crate) node: f64,
    /// The running threads of that node, by their IDs.
    threads: HashMap<OsString, f64>,
}

impl CpuTimes {
    pub(super) fn read(process: u32, cluster: f64) -> Result<Self> {
        let dir = Path::new("/proc").join(process.to_string());
        let read = |dir: &Path| micros(&fs::read_to_string(dir.join("stat")).ok()?);
        let mut threads = HashMap::new();
        for thread in fs::read_dir(dir.join("task"))? {
            let thread = thread?;
            // The thread may have ended since it was listed.
            if let Some(time) = read(&thread.path()) {
                threads.insert(thread.file_name(), time);
            }
        }
        Ok(Self { cluster, node: read(&dir).context("a node has exited")?, threads })
    }

    pub(crate) fn busiest_thread_since(&self, earlier: &Self) -> f64 {
        let before = |id| earlier.threads.get(id).copied().unwrap_or_default();
        self.threads.iter().map(|(id, time)| time - before(id)).fold(0.0, f64::max)
    }
}

/// The time in a `stat` file of `/proc`.
pub(crate) fn micros(stat: &str) -> Option<f64> {
    let times = stat.rsplit(')').next()?.split_whitespace().skip(11).take(2);
    let ticks: Option<f64> = times.map(|ticks| ticks.parse::<f64>().ok()).sum();
    Some(ticks? * 1e6 / rustix::param::clock_ticks_per_second() as f64)
}
