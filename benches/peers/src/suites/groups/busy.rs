//! The rate of busy groups, and the CPU time and messages that a command takes.

use std::{path::Path, time::Duration};

use anyhow::Result;
use futures_util::future::try_join_all;

use super::{
    counter::Counter,
    hosts::{BALANCE, BASELINE, Hosts, versions},
    trial::{self, Trial},
};
use crate::{
    args::Args,
    report::{Metric, Report, Row, SKIFF},
    servers::data_dir,
    suites::{ROUNDS, rotated},
};

const OPENRAFT: &str = "openraft";
const FLOOR: &str = "raft-rs (upper bound)";
const RA: &str = "ra (untuned)";
const METRICS: [Metric; 4] = [
    Metric::higher("Commands/s"),
    Metric::lower("p99 ms"),
    Metric::lower("CPU µs per command"),
    Metric::lower("CPU over the baseline's"),
];
/// The position of the CPU time in [`METRICS`].
const CPU: usize = 2;

struct Contestant {
    system: &'static str,
    hosts: Hosts,
}

/// The systems of a round run side by side, and take each workload in turn. The trials that are
/// compared are thus only seconds apart.
pub(crate) async fn run_rates(args: &Args, program: &Path) -> Result<Report> {
    let mut report = Report {
        name: "groups",
        title: "Three hosts, 1,024 callers, durable commands of 256 B".into(),
        axis: "Groups",
        systems: &[SKIFF, OPENRAFT, FLOOR],
        baselines: &[BASELINE, RA],
        metrics: if args.baseline_host.is_some() { &METRICS } else { &METRICS[..=CPU] },
        ..Report::default()
    };
    let counts = args.groups(&[1, 48, 1000]);
    let most = counts.iter().copied().max().unwrap_or_default();
    for round in 0..args.rounds(ROUNDS) {
        let mut contestants = rotated(spawn(args, program).await?, round);
        for Contestant { hosts, .. } in &mut contestants {
            hosts.run(&format!("start {most}")).await?;
        }
        try_join_all(contestants.iter_mut().map(|one| one.hosts.run(BALANCE))).await?;
        for groups in rotated(counts.clone(), round) {
            compare(&mut contestants, groups, args.duration(3), &mut report).await;
        }
    }
    Ok(report)
}

async fn spawn(args: &Args, program: &Path) -> Result<Vec<Contestant>> {
    let dir = data_dir(args)?;
    let mut all = Vec::new();
    for (system, program) in versions(args, program) {
        all.push(Contestant { system, hosts: Hosts::skiff(&dir, program).await? });
    }
    all.push(Contestant { system: OPENRAFT, hosts: Hosts::openraft(&dir, program).await? });
    all.push(Contestant { system: FLOOR, hosts: Hosts::floor(&dir, program).await? });
    if let Some(prefix) = &args.ra {
        all.push(Contestant { system: RA, hosts: Hosts::ra(&dir, prefix).await? });
    }
    Ok(all)
}

async fn compare(all: &mut [Contestant], groups: u32, duration: Duration, report: &mut Report) {
    let mut results = Vec::new();
    let mut baseline_cpu = None;
    for contestant in all.iter_mut() {
        let result = contestant.measure(groups, duration).await;
        if let (BASELINE, Ok(figures)) = (contestant.system, &result) {
            baseline_cpu = Some(figures[CPU]);
        }
        results.push(result);
    }
    for (contestant, mut result) in all.iter().zip(results) {
        // A ratio within one round is less affected by the machine's changing speed.
        if let (SKIFF, Ok(figures), Some(cpu)) = (contestant.system, &mut result, baseline_cpu) {
            figures.push(figures[CPU] / cpu);
        }
        report.record(&Row::new("", groups), contestant.system, "", result);
    }
}

impl Contestant {
    async fn measure(&mut self, groups: u32, duration: Duration) -> Result<Vec<f64>> {
        // ra's host reports neither its state nor the commands of the warm-up.
        if self.system == RA {
            let load = trial::unchecked(&mut self.hosts, groups, duration).await?;
            return Ok(vec![load.per_second, load.p99_ms]);
        }
        let cpu = |hosts: &Hosts| Ok(hosts.usage()?.iter().map(|host| host.cpu_micros).sum());
        let Trial { load, cost } = trial::checked(&mut self.hosts, groups, duration, cpu).await?;
        Ok(vec![load.per_second, load.p99_ms, cost])
    }
}

/// Messages have trials of their own, because the proxies would distort the rate and the CPU time.
pub(crate) async fn run_messages(args: &Args, program: &Path) -> Report {
    let mut report = Report {
        name: "group-messages",
        title: "Three hosts behind counting proxies, 1,024 callers".into(),
        axis: "Groups",
        systems: &[SKIFF],
        baselines: &[BASELINE],
        metrics: const { &[Metric::lower("Messages per command"), Metric::higher("Commands/s")] },
        ..Report::default()
    };
    for round in 0..args.rounds(ROUNDS) {
        for groups in args.groups(&[1000]) {
            for (system, program) in rotated(versions(args, program), round) {
                let result = count_messages(args, program, groups).await;
                report.record(&Row::new("", groups), system, "", result);
            }
        }
    }
    report
}

async fn count_messages(args: &Args, program: &Path, groups: u32) -> Result<Vec<f64>> {
    let mut counter = Counter::default();
    let mut hosts = Hosts::counted(&data_dir(args)?, program, &mut counter).await?;
    hosts.run(&format!("start {groups}")).await?;
    hosts.run(BALANCE).await?;
    let messages = |_: &Hosts| Ok(counter.messages() as f64);
    let trial = trial::checked(&mut hosts, groups, args.duration(10), messages).await?;
    Ok(vec![trial.cost, trial.load.per_second])
}
