//! Skiff's log by itself: appends, device writes and reopening.

use std::{path::Path, time::Duration};

use anyhow::Result;
use tempfile::tempdir_in;

use super::rotated;
use crate::{
    args::Args,
    child::{self, Job},
    logs::{BASELINES, FLOOR, IDLE_PERCENT, LOGS, Load, Measure, SYSTEMS, Trial, device_writes},
    report::{Metric, Report, Row, SKIFF},
    servers::data_dir,
    table,
};

const ROUNDS: u32 = 5;
/// How often a trial runs at most while other processes disturb it.
const ATTEMPTS: usize = 5;
const TIMEOUT: Duration = Duration::from_secs(7200);
const APPEND_METRICS: &[Metric] = &[
    Metric::higher("Batches/s"),
    Metric::lower("p50 us"),
    Metric::lower("p99 us"),
    Metric::lower("Other processes' CPU %"),
    Metric::higher("Rate / floor"),
];

pub(super) async fn run_append(args: &Args) -> Result<Report> {
    let mut report = Report {
        name: "log-append",
        title: "Durable appends, 64 entries per batch".into(),
        systems: &SYSTEMS,
        baselines: &BASELINES,
        metrics: APPEND_METRICS,
        ..Report::default()
    };
    let parent = data_dir(args)?;
    for (group, bytes, batches) in [("128 B entries", 128, 16_000), ("1 KiB entries", 1024, 8000)] {
        let load = Load { bytes, entries: 64, batches: if args.smoke { 16 } else { batches } };
        for round in 0..args.rounds(ROUNDS) {
            let mut results = Vec::new();
            for (log, _) in rotated(LOGS, round) {
                results.push((log, append(&parent, log, load, !args.smoke).await));
            }
            let floor = results.iter().find(|(log, _)| *log == FLOOR);
            let floor = floor.and_then(|(_, it)| it.as_ref().ok()).map_or(f64::NAN, |it| it[0]);
            for (log, result) in results {
                let result = result.map(|values| [&values[..], &[values[0] / floor]].concat());
                report.record(&Row::new(group, ""), log, "", result);
            }
        }
    }
    Ok(report)
}

async fn append(parent: &Path, log: &str, load: Load, wait_for_idle: bool) -> Result<Vec<f64>> {
    let (measure, mut attempts) = (Measure::Append { wait_for_idle }, 1);
    loop {
        let values = trial(tempdir_in(parent)?.path(), log, load, measure).await?;
        if !wait_for_idle || values[3] <= IDLE_PERCENT || attempts == ATTEMPTS {
            return Ok(values);
        }
        attempts += 1;
    }
}

pub(super) async fn run_writes(args: &Args) -> Result<Report> {
    let mut report = Report {
        name: "log-writes",
        title: "Device writes per commit of one 128 B entry".into(),
        systems: &[SKIFF],
        baselines: &[FLOOR],
        metrics: const { &[Metric::lower("Writes")] },
        ..Report::default()
    };
    let (parent, load) =
        (data_dir(args)?, Load { bytes: 128, entries: 1, batches: 500 * args.rounds(20) });
    if let Err(error) = device_writes(&parent) {
        report.title += &format!(" (skipped: {error})");
        return Ok(report);
    }
    for log in [FLOOR, SKIFF] {
        for writes in trial(tempdir_in(&parent)?.path(), log, load, Measure::Writes).await? {
            report.record(&Row::new("", ""), log, "", Ok(vec![writes]));
        }
    }
    Ok(report)
}

pub(super) async fn run_reopen(args: &Args) -> Result<Report> {
    const METRICS: &[Metric] = &[
        Metric::lower("ms"),
        Metric::lower("Peak MiB"),
        Metric::lower("Kept MiB"),
        Metric::lower("MiB on disk"),
    ];
    let mut report = Report {
        name: "log-reopen",
        title: "Reopening a log of 128 B entries".into(),
        axis: "Entries",
        systems: &[SKIFF],
        metrics: METRICS,
        ..Report::default()
    };
    let counts = if args.smoke { &[2000][..] } else { &[100_000, 1_000_000, 4_000_000] };
    let sizes = counts.iter().map(|count| (*count, 50)).chain(args.long.then_some((1_000_000, 1)));
    for (count, entries) in sizes {
        let row = Row::new(&format!("{entries} per batch"), table::number(count as f64));
        let dir = tempdir_in(data_dir(args)?)?;
        let load = Load { bytes: 128, entries, batches: count / entries };
        trial(dir.path(), SKIFF, load, Measure::Append { wait_for_idle: false }).await?;
        for _ in 0..args.rounds(ROUNDS) {
            report.record(&row, SKIFF, "", trial(dir.path(), SKIFF, load, Measure::Reopen).await);
        }
    }
    Ok(report)
}

async fn trial(dir: &Path, log: &str, load: Load, measure: Measure) -> Result<Vec<f64>> {
    let trial = Trial { log: log.to_owned(), dir: dir.to_owned(), load, measure };
    child::run(&Job::Log(trial), None, TIMEOUT).await
}
