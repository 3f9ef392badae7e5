//! `skiff demo`: kills the leader repeatedly under load and checks that no write is lost.

mod ledger;
mod plan;
mod progress;
mod report;
mod ui;
mod verify;
mod writers;

use std::{
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use clap::Args;

use self::{
    ledger::Ledger,
    plan::{Phase, Plan},
    progress::Progress,
    report::Report,
    writers::Writers,
};
use crate::{
    error::Failure, local_cluster::LocalCluster, output, parse, random, signals::unless_interrupted,
};

#[derive(Args, Debug)]
#[command(after_help = "\
Runs three child processes with durable logs, and removes their data afterwards. Exit code 5 if an
acknowledged write is missing or the nodes diverge.

With --ui, the cluster runs until Ctrl-C, and a web page shows each failover.

Example:
  skiff demo
  skiff demo --ui
  skiff demo --commands 50000 --kill 10 --seed 7")]
pub(crate) struct Demo {
    /// Number of commands to write
    #[arg(long, default_value_t = 10_000, value_name = "COUNT")]
    commands: u64,
    /// Number of times to kill the leader
    #[arg(long, default_value_t = 3, value_name = "COUNT")]
    kill: u64,
    /// Seed for the kill points and the data. Default: random
    #[arg(long, value_name = "NUMBER")]
    seed: Option<u64>,
    /// Number of concurrent writers
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=1024), value_name = "COUNT")]
    clients: u16,
    /// Parent of the temporary data directory; must be on a disk
    #[arg(long, env = "SKIFF_DEMO_DIR", value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Keep the nodes' data and logs afterwards
    #[arg(long)]
    keep: bool,
    /// Print the result as a JSON object, and progress to stderr
    #[arg(long)]
    json: bool,
    /// Run under a light load until Ctrl-C, and serve a status page that shows the failovers
    #[arg(long, conflicts_with_all = ["commands", "kill", "seed", "clients", "json"])]
    ui: bool,
    /// Loopback port of the status page. Default: any free port
    #[arg(long, requires = "ui", value_name = "PORT")]
    port: Option<u16>,
    /// Time from a completed failover to the next kill. Default: 15s
    #[arg(long, requires = "ui", value_parser = parse::duration::parse, value_name = "DURATION")]
    kill_after: Option<Duration>,
}

pub(crate) async fn run(args: Demo) -> Result<(), Failure> {
    if args.ui {
        return ui::run(&args).await;
    }
    let seed = args.seed.unwrap_or_else(random::seed);
    let plan = Plan::new(args.commands, args.kill, seed).map_err(Failure::usage)?;
    // On any exit the cluster is dropped, which kills the processes and removes their data.
    let report = unless_interrupted(run_plan(&args, plan)).await?;
    if args.json {
        output::json(&report)?
    } else {
        report.print()
    }
    report.verdict()
}

async fn run_plan(args: &Demo, plan: Plan) -> Result<Report, Failure> {
    let progress = Progress::new(args.json, plan.commands);
    progress.line(format_args!(
        "{} commands, {} kills, {} writers, seed {}",
        plan.commands,
        plan.phases.len() - 1,
        args.clients,
        plan.seed
    ));
    let mut cluster = LocalCluster::start(args.dir.as_deref(), args.keep, &[]).await?;
    progress.line(format_args!(
        "started three nodes in {} ({})",
        cluster.dir().display(),
        cluster.file_system()
    ));
    cluster.print_location(args.keep);
    let (leader, status) = cluster.leader().await?;
    progress.line(format_args!("{} leads in term {}", cluster.name(leader), status.term));

    let ledger = Arc::new(Ledger::new(&plan));
    let mut writers = Writers::start(cluster.client(), &ledger, args.clients);
    let started = Instant::now();
    let progress_guard = progress.show_progress(&ledger);
    let mut failovers = Vec::new();
    for phase in &plan.phases {
        let running = run_phase(&mut cluster, &progress, &ledger, phase);
        tokio::select! {
            result = running => failovers.extend(result?),
            failed = writers.failure() => return Err(failed),
        }
    }
    writers.finish().await?;
    let elapsed = started.elapsed();
    drop(progress_guard);
    progress.line(format_args!("all {} commands acknowledged", plan.commands));

    let findings = verify::read_back(&mut cluster, &ledger, &progress).await?;
    Ok(Report::new(&plan, args.clients, &cluster, &ledger, elapsed, &failovers, findings))
}

/// Releases the writes of one phase and kills the leader partway through. Returns the time from the
/// kill to the next acknowledged command, or `None` if the phase has no kill.
async fn run_phase(
    cluster: &mut LocalCluster,
    progress: &Progress,
    ledger: &Ledger,
    phase: &Phase,
) -> Result<Option<Duration>, Failure> {
    let Some(kill) = &phase.kill else {
        ledger.allow(phase.until);
        return Ok(None);
    };
    ledger.allow(kill.allowed_before);
    ledger.acknowledged(kill.after).await;
    let (victim, status) = cluster.leader().await?;
    let killed = Instant::now();
    let resumed = ledger.next_after(killed);
    cluster.kill(victim)?;
    progress.line(format_args!(
        "killed leader {} in term {}: commit index {}, {} commands acknowledged",
        cluster.name(victim),
        status.term,
        status.committed,
        ledger.count()
    ));
    ledger.allow(phase.until);
    let failover = resumed.await.duration_since(killed);
    let (leader, status) = cluster.leader().await?;
    progress.line(format_args!(
        "{} leads in term {}; writes resumed after {} ms",
        cluster.name(leader),
        status.term,
        output::millis(failover)
    ));
    restart_node(cluster, progress, victim).await?;
    Ok(Some(failover))
}

/// Restarts a killed node and waits until it has caught up with the leader's commit index.
async fn restart_node(
    cluster: &mut LocalCluster,
    progress: &Progress,
    victim: usize,
) -> Result<(), Failure> {
    let started = Instant::now();
    cluster.restart(victim)?;
    let back = cluster.wait_for(victim, skiff::Status::is_ready).await?;
    let (_, leader) = cluster.leader().await?;
    let caught_up = cluster.wait_for(victim, |status| status.applied >= leader.committed).await?;
    progress.line(format_args!(
        "{} caught up {} ms after its restart: last index {} when ready, applied index now {}",
        cluster.name(victim),
        output::millis(started.elapsed()),
        back.last,
        caught_up.applied
    ));
    Ok(())
}
