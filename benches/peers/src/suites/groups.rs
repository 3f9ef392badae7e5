//! Many durable groups on three host processes.

pub(crate) mod host;
mod hosts;

use std::time::{Duration, Instant};

use anyhow::Result;
use tokio::time::sleep;

use self::hosts::Hosts;
use super::{ROUNDS, rotated};
use crate::{
    args::Args,
    report::{Metric, Report, Row, SKIFF},
    servers::data_dir,
};

const NAMES: [&str; 3] = ["a", "b", "c"];
const RA: &str = "ra";
/// Waits until all groups have slept for longer than a leader waits before a transfer by priority.
const BALANCE: &str = "settle 7";

fn max(figures: &[Vec<f64>], at: usize) -> f64 {
    figures.iter().map(|host| host[at]).fold(0.0, f64::max)
}

pub(super) async fn run_rates(args: &Args) -> Result<Report> {
    let mut report = Report {
        name: "groups",
        title: "Three hosts, 1,024 callers, durable commands of 256 B".into(),
        axis: "Groups",
        systems: &[SKIFF, RA],
        metrics: const { &[Metric::higher("Commands/s"), Metric::lower("p99 ms")] },
        ..Report::default()
    };
    let (dir, most) = (data_dir(args)?, if args.smoke { 50 } else { 1000 });
    for round in 0..args.rounds(ROUNDS) {
        for system in rotated([SKIFF, RA], round) {
            let mut hosts = match (system, &args.ra) {
                (SKIFF, _) => Hosts::skiff(&dir).await?,
                (_, Some(prefix)) => Hosts::ra(&dir, prefix).await?,
                (_, None) => continue,
            };
            hosts.ask(&format!("start {most}")).await?;
            hosts.ask(BALANCE).await?;
            for groups in rotated([1, 48, most], round) {
                hosts.ask("settle").await?;
                let figures = hosts
                    .ask(&format!("load {groups} 1024 {}", args.duration(3).as_millis()))
                    .await?;
                let rate = figures.iter().map(|host| host[0]).sum();
                report.record(&Row::new("", groups), system, "", Ok(vec![rate, max(&figures, 1)]));
            }
        }
    }
    Ok(report)
}

pub(super) async fn run_operation(args: &Args) -> Result<Report> {
    let mut report = Report {
        name: "hosts",
        title: "Three hosts of durable groups; each figure is the worst host's".into(),
        axis: "Measurement",
        systems: &[SKIFF],
        metrics: const { &[Metric::lower("")] },
        ..Report::default()
    };
    let mut record = |group: &str, name: &str, value| {
        report.record(&Row::new(group, name), SKIFF, "", Ok(vec![value]))
    };
    for _ in 0..args.rounds(ROUNDS) {
        neighbours(args, |name, value| record("47 groups with one caller each", name, value))
            .await?;
        for groups in if args.smoke { [10, 100] } else { [1000, 10_000] } {
            life_cycle(args, groups, |name, value| {
                record(&format!("{groups} groups"), name, value)
            })
            .await?;
        }
    }
    Ok(report)
}

async fn neighbours(args: &Args, mut record: impl FnMut(&str, f64)) -> Result<()> {
    let (mut hosts, millis) = (Hosts::skiff(&data_dir(args)?).await?, args.duration(2).as_millis());
    hosts.ask("start 50").await?;
    hosts.ask(BALANCE).await?;
    let mut elections = 0.0;
    for (name, before, load) in [
        ("p99 alone, ms", "settle", "load"),
        ("beside 1,024 callers of one group", "settle", "saturate"),
        ("beside a panicking group", "panic 49", "load"),
        ("beside a blocked group", "block 50", "load"),
    ] {
        hosts.ask(before).await?;
        let figures = hosts.ask(&format!("{load} 47 47 {millis}")).await?;
        record(name, max(&figures, 1));
        elections += max(&figures, 2);
    }
    record("Elections", elections);
    Ok(())
}

async fn life_cycle(args: &Args, groups: u32, mut record: impl FnMut(&str, f64)) -> Result<()> {
    let (mut hosts, start) = (Hosts::skiff(&data_dir(args)?).await?, format!("start {groups}"));
    let (began, idle) = (Instant::now(), args.duration(5));
    hosts.ask(&start).await?;
    record("Creation, s", began.elapsed().as_secs_f64());
    hosts.ask(BALANCE).await?;
    // Tokio keeps idle blocking threads for 10 s.
    sleep(Duration::from_secs(if args.smoke { 0 } else { 4 })).await;
    let before = hosts.usage()?;
    sleep(idle).await;
    let mut usage = hosts.usage()?;
    usage
        .iter_mut()
        .zip(before)
        .for_each(|(now, before)| (0..2).for_each(|at| now[at] -= before[at]));
    record("Idle: % of a core", 100.0 * max(&usage, 0) / idle.as_secs_f64());
    record("Idle: bytes written", max(&usage, 1));
    record("Idle: threads", max(&usage, 2));
    record("Idle: KiB per replica", max(&usage, 3) / f64::from(groups));
    record("Idle: open files", max(&usage, 4));

    // Failover is timed from the signal, not from the end of the process.
    let mut killed = hosts.running.split_off(2);
    killed[0].0.kill()?;
    let figures = hosts.ask("failover").await?;
    drop(killed);
    record("Kill: requested groups write, p99 ms", max(&figures, 0));
    record("Kill: all have leaders, s", max(&figures, 1));
    hosts.ask("settle").await?;
    for (name, survivors) in [("one host", 2), ("all hosts", 0)] {
        hosts.running.truncate(survivors);
        let began = Instant::now();
        hosts.respawn()?;
        hosts.ask_from(survivors, &start).await?;
        record(&format!("Restart of {name}, s"), began.elapsed().as_secs_f64());
        let excess = max(&hosts.ask(BALANCE).await?, 0) * 3.0 / f64::from(groups) - 1.0;
        record(&format!("Restart of {name}: leaders above the mean, %"), 100.0 * excess);
    }
    Ok(())
}
