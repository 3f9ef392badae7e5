//! The cost of creating, keeping and restarting groups, and the effect of faults.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::Result;
use tokio::time::sleep;

use super::{
    hosts::{BALANCE, BASELINE, Hosts, SETTLE, Usage, versions, worst},
    protocol::{Failover, Load},
};
use crate::{
    args::Args,
    report::{Metric, Report, Row, SKIFF},
    servers::data_dir,
    suites::{ROUNDS, rotated},
};

pub(crate) async fn run(args: &Args, program: &Path) -> Result<Report> {
    let mut report = Report {
        name: "hosts",
        title: "Three hosts of durable groups; each figure is the worst host's".into(),
        axis: "Measurement",
        systems: &[SKIFF],
        baselines: &[BASELINE],
        metrics: const { &[Metric::lower("")] },
        ..Report::default()
    };
    let mut record = |system, group: &str, name: &str, value| {
        report.record(&Row::new(group, name), system, "", Ok(vec![value]))
    };
    for round in 0..args.rounds(ROUNDS) {
        for (system, program) in rotated(versions(args, program), round) {
            let workload = "47 groups with one caller each";
            neighbours(args, program, |name, value| record(system, workload, name, value)).await?;
        }
        for groups in args.groups(&[1000, 10_000]) {
            let workload = format!("{groups} groups");
            for (system, program) in rotated(versions(args, program), round) {
                let record = |name: &str, value| record(system, &workload, name, value);
                life_cycle(args, program, groups, record).await?;
            }
        }
    }
    Ok(report)
}

async fn neighbours(args: &Args, program: &Path, mut record: impl FnMut(&str, f64)) -> Result<()> {
    let mut hosts = Hosts::skiff(&data_dir(args)?, program).await?;
    let millis = args.duration(2).as_millis();
    hosts.run("start 50").await?;
    hosts.run(BALANCE).await?;
    let terms = hosts.terms(47).await?;
    for (name, before, load) in [
        ("p99 alone, ms", SETTLE, "load"),
        ("beside 1,024 callers of one group", SETTLE, "saturate"),
        ("beside a panicking group", "panic 49", "load"),
        ("beside a blocked group", "block 50", "load"),
    ] {
        hosts.run(before).await?;
        let loads: Vec<Load> = hosts.ask(&format!("{load} 47 47 {millis}")).await?;
        record(name, worst(&loads, |load| load.p99_ms));
    }
    record("Elections", (hosts.terms(47).await? - terms) as f64);
    Ok(())
}

async fn life_cycle(
    args: &Args,
    program: &Path,
    groups: u32,
    mut record: impl FnMut(&str, f64),
) -> Result<()> {
    let mut hosts = Hosts::skiff(&data_dir(args)?, program).await?;
    let start = format!("start {groups}");
    let began = Instant::now();
    hosts.run(&start).await?;
    record("Creation, s", began.elapsed().as_secs_f64());
    hosts.run(BALANCE).await?;
    // Tokio keeps idle blocking threads for 10 s.
    sleep(Duration::from_secs(if args.smoke { 0 } else { 4 })).await;
    let idle = args.duration(5);
    let usage = hosts.usage_during(idle).await?;
    record("Idle: % of a core", percent_of_core(&usage, idle));
    record("Idle: bytes of dirtied pages", worst(&usage, |host| host.dirtied_bytes));
    record("Idle: threads", worst(&usage, |host| host.threads));
    record("Idle: KiB per replica", worst(&usage, |host| host.resident_kib) / f64::from(groups));
    record("Idle: open files", worst(&usage, |host| host.open_files));

    // Failover is timed from the signal, not from the end of the process.
    let mut killed = hosts.running.split_off(2);
    killed[0].0.kill()?;
    let failovers: Vec<Failover> = hosts.ask("failover").await?;
    drop(killed);
    record("Kill: requested groups write, p99 ms", worst(&failovers, |host| host.writes_p99_ms));
    record("Kill: all have leaders, s", worst(&failovers, |host| host.leaders_seconds));
    hosts.run(SETTLE).await?;
    for (name, survivors) in [("one host", 2), ("all hosts", 0)] {
        hosts.running.truncate(survivors);
        let began = Instant::now();
        hosts.respawn()?;
        hosts.ask_from::<()>(survivors, &start).await?;
        record(&format!("Restart of {name}, s"), began.elapsed().as_secs_f64());
        let leaders: Vec<f64> = hosts.ask(BALANCE).await?;
        let excess = worst(&leaders, |count| *count) * 3.0 / f64::from(groups) - 1.0;
        record(&format!("Restart of {name}: leaders above the mean, %"), 100.0 * excess);
    }
    Ok(())
}

pub(crate) async fn run_timers(args: &Args, program: &Path) -> Report {
    let mut report = Report {
        name: "group-timers",
        title: "The worst of three idle hosts; each group has a timer due in a day".into(),
        axis: "Groups",
        systems: &[SKIFF],
        baselines: &[BASELINE],
        metrics: const { &[Metric::lower("% of a core"), Metric::lower("Groups awake")] },
        ..Report::default()
    };
    for round in 0..args.rounds(ROUNDS) {
        for groups in args.groups(&[1000]) {
            for (system, program) in rotated(versions(args, program), round) {
                let result = idle_with_timers(args, program, groups).await;
                report.record(&Row::new("", groups), system, "", result);
            }
        }
    }
    report
}

async fn idle_with_timers(args: &Args, program: &Path, groups: u32) -> Result<Vec<f64>> {
    let mut hosts = Hosts::skiff(&data_dir(args)?, program).await?;
    hosts.run(&format!("start {groups}")).await?;
    hosts.run(BALANCE).await?;
    hosts.run("timers").await?;
    // `SETTLE` would never end in a version whose groups stay awake for their timers.
    sleep(Duration::from_secs(if args.smoke { 0 } else { 11 })).await;
    let idle = args.duration(20);
    let usage = hosts.usage_during(idle).await?;
    let awake: Vec<f64> = hosts.ask("awake").await?;
    Ok(vec![percent_of_core(&usage, idle), worst(&awake, |count| *count)])
}

fn percent_of_core(usage: &[Usage], duration: Duration) -> f64 {
    100.0 * worst(usage, |host| host.cpu_micros) / duration.as_micros() as f64
}
