//! The durable logs, and the trials that run on them in a child process.

mod appender;
mod cpu;
#[cfg(feature = "fjall")]
mod fjall;
mod floor;
#[cfg(feature = "raft-engine")]
mod raft_engine;
#[cfg(feature = "redb")]
mod redb;
mod skiff;

use std::{
    fs::{self, File},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::Instant,
};

use anyhow::{Context, Result, ensure};
use rustix::fs::{major, minor, syncfs};
use serde::{Deserialize, Serialize};

use self::appender::Appender;
pub(crate) use self::{appender::Load, cpu::IDLE_PERCENT};
use crate::report::SKIFF;

pub(crate) const FLOOR: &str = "floor";
pub(crate) const BASELINES: [&str; 3] = [FLOOR, "floor, own thread", "Skiff Log::append"];
pub(crate) const SYSTEMS: [&str; 5] =
    [SKIFF, "redb", "fjall", "raft-engine", "raft-engine prefilled"];

type Open = fn(&Path, &Load) -> Result<Box<dyn Appender>>;

/// The logs of this build.
pub(crate) const LOGS: &[(&str, Open)] = &[
    (FLOOR, floor::open),
    ("floor, own thread", floor::open_threaded),
    (SKIFF, skiff::open_store),
    ("Skiff Log::append", skiff::open_log),
    #[cfg(feature = "redb")]
    ("redb", redb::open),
    #[cfg(feature = "fjall")]
    ("fjall", fjall::open),
    #[cfg(feature = "raft-engine")]
    ("raft-engine", raft_engine::open),
    #[cfg(feature = "raft-engine")]
    ("raft-engine prefilled", raft_engine::open_prefilled),
];

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Trial {
    pub(crate) log: String,
    pub(crate) dir: PathBuf,
    pub(crate) load: Load,
    pub(crate) measure: Measure,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Measure {
    /// Batches per second, p50 and p99 in microseconds, and the CPU percentage of other processes.
    Append { wait_for_idle: bool },
    /// Device writes per batch, for each window of 500 batches.
    Writes,
    /// For an existing Skiff log: milliseconds, and the MiB of peak memory, kept memory and files.
    Reopen,
}

impl Trial {
    pub(crate) fn run(&self) -> Result<Vec<f64>> {
        match self.measure {
            Measure::Append { wait_for_idle } => self.append(wait_for_idle),
            Measure::Writes => self.count_writes(),
            Measure::Reopen => self.reopen(),
        }
    }

    /// Opens the log. Each item appends one batch, and is its duration in microseconds.
    fn batches(&self) -> Result<impl Iterator<Item = Result<f64>>> {
        let (_, open) = LOGS.iter().find(|(name, _)| *name == self.log).context("unknown log")?;
        let (mut log, payloads) = (open(&self.dir, &self.load)?, self.load.payloads());
        syncfs(File::open(&self.dir)?)?;
        Ok((1..).step_by(self.load.entries).take(self.load.batches).map(move |index| {
            let started = Instant::now();
            log.append(index, &payloads)?;
            Ok(started.elapsed().as_secs_f64() * 1e6)
        }))
    }

    fn append(&self, wait_for_idle: bool) -> Result<Vec<f64>> {
        let mut batches = self.batches()?;
        if wait_for_idle {
            cpu::wait_for_idle()?;
        }
        let ticks = cpu::Ticks::now()?;
        batches.by_ref().take(self.load.batches / 8).try_for_each(|warm_up| warm_up.map(drop))?;
        let mut micros = batches.by_ref().collect::<Result<Vec<_>>>()?;
        let others = ticks.others_percent()?;
        micros.sort_by(f64::total_cmp);
        let rate = micros.len() as f64 * 1e6 / micros.iter().sum::<f64>();
        Ok(vec![rate, micros[micros.len() / 2], micros[micros.len() * 99 / 100], others])
    }

    fn count_writes(&self) -> Result<Vec<f64>> {
        const WINDOW: usize = 500;
        let mut batches = self.batches()?;
        let window = |_| {
            syncfs(File::open(&self.dir)?)?;
            let before = device_writes(&self.dir)?;
            batches.by_ref().take(WINDOW).try_for_each(|batch| batch.map(drop))?;
            Ok((device_writes(&self.dir)? - before) / WINDOW as f64)
        };
        (0..self.load.batches / WINDOW).map(window).collect()
    }

    fn reopen(&self) -> Result<Vec<f64>> {
        syncfs(File::open(&self.dir)?)?;
        let (before, started) = (memory_mib("VmRSS")?, Instant::now());
        let (_store, recovered) = skiff::reopen(&self.dir)?;
        let millis = started.elapsed().as_secs_f64() * 1e3;
        let (peak, kept) = (memory_mib("VmHWM")? - before, memory_mib("VmRSS")? - before);
        let last = recovered.last.index.0;
        ensure!(last == (self.load.batches * self.load.entries) as u64, "the log ends at {last}");
        let sizes = fs::read_dir(&self.dir)?.map(|file| Ok(file?.metadata()?.len() as f64));
        Ok(vec![millis, peak, kept, sizes.sum::<Result<f64>>()? / f64::from(1 << 20)])
    }
}

/// The completed writes of the whole disk that holds `dir`. A separate cache flush counts as one.
pub(crate) fn device_writes(dir: &Path) -> Result<f64> {
    let number = fs::metadata(dir)?.dev();
    let device = PathBuf::from(format!("/sys/dev/block/{}:{}", major(number), minor(number)));
    let stat = device.join(if device.join("partition").exists() { "../stat" } else { "stat" });
    let stat = fs::read_to_string(stat).context("the file system is not on one disk")?;
    Ok(stat.split_whitespace().nth(4).context("the disk has no write count")?.parse()?)
}

fn memory_mib(field: &str) -> Result<f64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let kib = status.lines().find_map(|line| line.strip_prefix(field)?.split_whitespace().nth(1));
    Ok(kib.with_context(|| format!("the process has no {field}"))?.parse::<f64>()? / 1024.0)
}
