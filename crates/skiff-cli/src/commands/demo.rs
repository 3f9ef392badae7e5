//! `skiff demo`: kills the leader repeatedly under load and checks that no write is lost.
//!
//! The `Plan` divides the commands into phases, and each phase but the last has one kill. The
//! writers take their commands from the `Ledger`, which releases only part of a phase before its
//! kill. A fast machine therefore cannot finish the writes before the leader is killed. At the end,
//! `verify` compares each node's keys with the acknowledged writes.
//!
//! For example, in a phase of 1,000 commands with a kill after 400, the writers may send the first
//! 700. The leader is killed once 400 are acknowledged, and the last 300 are then released.

mod args;
mod ledger;
mod plan;
mod progress;
mod report;
mod ui;
mod verify;
mod writers;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

pub(crate) use self::args::Demo;
use self::{
    ledger::Ledger,
    plan::{Phase, Plan},
    progress::Progress,
    report::Report,
    writers::Writers,
};
use crate::{
    error::Failure,
    local_cluster::{Extra, LocalCluster},
    output,
    signals::unless_interrupted,
    version,
};

pub(crate) async fn run(args: Demo) -> Result<(), Failure> {
    if args.ui {
        return ui::run(&args).await;
    }
    let seed = args.seed.unwrap_or_else(|| fastrand::u64(..1_000_000));
    let plan = Plan::new(args.commands, args.kill, seed).map_err(Failure::usage)?;
    // On any exit the cluster is dropped, which kills the processes and removes their data.
    let report = unless_interrupted(run_plan(&args, plan)).await?;
    if let Some(caveat) = version::speed_caveat() {
        output::note(caveat);
    }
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
    let mut cluster =
        LocalCluster::start(args.dir.as_deref(), args.keep, &[], Extra::Nothing).await?;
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
            // If a writer fails, the phase could wait for its acknowledgements for ever.
            Err(failed) = writers.finish() => return Err(failed),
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
