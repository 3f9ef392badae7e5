//! Benchmarks Skiff against openraft, raft-rs and etcd. The README describes the method.

mod args;
mod chart;
mod child;
mod instructions;
mod libraries;
mod load;
mod logs;
mod payload;
mod report;
mod servers;
mod suites;
mod table;
mod wait;

use anyhow::{Result, bail, ensure};
use clap::Parser;
use tokio::{
    runtime::Builder,
    signal::unix::{SignalKind, signal},
};

use crate::args::Args;

fn main() -> Result<()> {
    let args = Args::parse();
    if let Some(job) = &args.child {
        return child::serve(job);
    }
    Builder::new_current_thread().enable_all().build()?.block_on(async {
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        // Dropping `run` kills the servers and removes their data.
        tokio::select! {
            result = run(&args) => result,
            _ = interrupt.recv() => bail!("interrupted"),
            _ = terminate.recv() => bail!("terminated"),
        }
    })
}

async fn run(args: &Args) -> Result<()> {
    let plan = suites::Plan::new(args)?;
    println!("{}", plan.describe()?);
    let mut failures = 0;
    for suite in args.suites() {
        let started = std::time::Instant::now();
        let report = plan.run(suite).await?;
        eprintln!("{} took {:.0?}", report.name, started.elapsed());
        println!("\n{}", table::render(&report, args.tune));
        if let Some(dir) = &args.charts {
            chart::draw(&report, dir)?;
        }
        failures += report.failures.len();
    }
    ensure!(failures == 0, "{failures} trials failed; they are listed below their tables");
    Ok(())
}
