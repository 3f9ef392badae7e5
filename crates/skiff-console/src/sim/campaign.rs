//! Runs many seeds and reports their failures and coverage.

use std::time::{Duration, Instant};

use comfy_table::{CellAlignment, Table, presets};
use serde::{Serialize, Serializer};
use skiff_sim::{Reached, Registers, Totals};

use super::{
    Failure,
    args::Sim,
    progress::{self, Progress},
    single,
};
use crate::output;

const MAX_REPORTED_FAILURES: usize = 10;

/// The last line of `--json` output. The field names are a stable interface.
#[derive(Serialize)]
struct Summary<'t> {
    seeds: u64,
    #[serde(flatten, serialize_with = "serialize_coverage")]
    coverage: &'t Totals,
    events: u64,
    /// Per thread.
    events_per_second: f64,
    simulated_seconds: f64,
    seconds: f64,
    failures: usize,
    canaries: u64,
    canaries_missed: u64,
    commit: &'static str,
    failed: &'t [skiff_sim::Failed],
    states_reached: &'t Reached,
    /// The labels of the states that no seed has reached.
    states_unreached: Vec<&'static str>,
}

pub(super) fn run(args: &Sim) -> Result<(), Failure> {
    let campaign = args.campaign();
    let progress = Progress::new(campaign.count);
    let started = Instant::now();
    let limit = args.minutes.map(|minutes| Duration::from_secs(60 * minutes));
    let stop = progress::interrupted()?;
    let should_continue = |totals: &Totals| {
        progress.show(totals);
        !stop() && limit.is_none_or(|limit| started.elapsed() < limit)
    };
    let jobs = args.threads();
    let totals = campaign.run(&Registers, jobs, should_continue);
    progress.end();
    let seconds = started.elapsed().as_secs_f64();
    report_failures(args, &totals)?;
    let unreached = unreached(&totals);
    if args.json {
        output::json(&summary(&totals, seconds, jobs))?;
    } else {
        print_summary(&totals, seconds, jobs);
    }
    let (unexpected, missed) = totals.unexpected();
    if !unexpected.is_empty() || missed > 0 {
        let failed = unexpected.len();
        let canaries = totals.canaries;
        return Err(Failure::corrupt(format!(
            "{failed} of {} seeds failed, and {missed} of {canaries} canaries went undetected",
            totals.seeds
        )));
    }
    if args.all_states && !unreached.is_empty() {
        return Err(Failure::failed(format!("states never reached: {}", unreached.join(", "))));
    }
    // This test comes last, so that an interrupted campaign still exits with the code of its
    // failures.
    if stop() { Err(Failure::interrupted()) } else { Ok(()) }
}

/// Each tracked state, and how often it was reached.
fn states(totals: &Totals) -> impl Iterator<Item = (&'static str, u64)> {
    totals.reached.rows().into_iter().map(|(_, label, count)| (label, count)).chain([
        ("pages destroyed by power cuts", totals.pages_destroyed),
        ("corruptions of the last batch", totals.tails_corrupted),
        ("repeated corruptions of one disk", totals.repeated_corruptions),
        ("bootstraps after a wipe", totals.bootstraps_after_wipe),
        ("ordered commands", totals.ordered_commands),
        ("pipelined ordered commands", totals.ordered_pipelined),
        ("forwarded ordered commands", totals.ordered_forwarded),
        ("bulk requests", totals.bulk_requests),
        ("stalled state machines", totals.machines_stalled),
        ("transfers by a stalled leader", totals.stall_transfers),
        ("stalls of all state machines", totals.stalls_of_all),
        ("delayed commit indexes", totals.commits_delayed),
        ("reads served from a lease", totals.lease_reads),
        ("bounded-staleness reads served locally", totals.stale_reads),
        ("reads of at least a given index", totals.reads_at_least),
        ("indexed commands", totals.indexed_commands),
        ("forwarded indexed commands", totals.indexed_forwarded),
        ("timers fired", totals.timers_fired),
        ("timers that survived a restart of all nodes", totals.timer_trials),
        ("restrictions that a driver reported", totals.restrictions),
        ("applied batches that were reported late", totals.batches_delayed),
        ("voters demoted", totals.demotions),
        ("leaders demoted", totals.leader_demotions),
        ("leaders placed by priority", totals.leaders_placed),
        ("choices of a successor checked", totals.succession_trials),
    ])
}

fn unreached(totals: &Totals) -> Vec<&'static str> {
    states(totals).filter(|(_, count)| *count == 0).map(|(label, _)| label).collect()
}

fn report_failures(args: &Sim, totals: &Totals) -> Result<(), Failure> {
    let (unexpected, _) = totals.unexpected();
    for failed in unexpected.iter().take(MAX_REPORTED_FAILURES) {
        let seed = failed.seed;
        let command = args.replay_command(failed);
        let commit = crate::COMMIT;
        output::note(format_args!(
            "seed {seed} failed: {}\n  {command}  (commit {commit})",
            failed.failure
        ));
        let plan = args.campaign().sim_plan(seed);
        if args.shrink {
            single::shrink(args, &plan, &format!("seed-{seed}"))?;
        } else if let Some(dir) = &args.save {
            single::save(dir, &plan, &format!("seed-{seed}"))?;
        }
    }
    Ok(())
}

#[expect(clippy::cast_precision_loss, reason = "only for display")]
fn summary(totals: &Totals, seconds: f64, jobs: usize) -> Summary<'_> {
    let (unexpected, missed) = totals.unexpected();
    Summary {
        seeds: totals.seeds,
        coverage: totals,
        events: totals.events,
        events_per_second: (totals.events as f64 / seconds / jobs as f64).round(),
        simulated_seconds: totals.simulated as f64 / 1e9,
        seconds,
        failures: unexpected.len(),
        canaries: totals.canaries,
        canaries_missed: missed,
        commit: crate::COMMIT,
        failed: &totals.failed,
        states_reached: &totals.reached,
        states_unreached: unreached(totals),
    }
}

fn serialize_coverage<S: Serializer>(totals: &Totals, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(totals.coverage())
}

fn print_summary(totals: &Totals, seconds: f64, jobs: usize) {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    for (label, count) in states(totals) {
        table.add_row([count.to_string(), label.to_owned()]);
    }
    if let Some(column) = table.column_mut(0) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    output::line("states reached");
    output::line(table);
    let summary = summary(totals, seconds, jobs);
    output::line(format_args!(
        "{} seeds, {} events, {:.0} per second on each of {jobs} threads, {:.0} s simulated in \
         {seconds:.1} s ({:.0} times real time)",
        summary.seeds,
        summary.events,
        summary.events_per_second,
        summary.simulated_seconds,
        summary.simulated_seconds / seconds
    ));
    output::line(format_args!(
        "{} seeds with all safety checks, {} with relaxed checks (a disk lied or was rolled back, \
         or all were wiped); {} undetectable corruptions skipped",
        totals.strict_seeds, totals.relaxed_seeds, totals.undetectable_corruptions_skipped
    ));
    if summary.canaries > 0 {
        output::line(format_args!(
            "{} canaries, {} undetected",
            summary.canaries, summary.canaries_missed
        ));
    }
    output::line(format_args!("{} failures (commit {})", summary.failures, summary.commit));
}
