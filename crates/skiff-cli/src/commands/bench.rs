//! `skiff bench`: closed-loop benchmarks of three nodes, compared with a measured latency floor.
//!
//! A latency alone says more about the machine than about Skiff. So each result comes with a
//! *floor*, which is measured in the same run: the latency of the same steps without Raft.
//!
//! For example, a durable command needs a round trip to the leader, a round trip to a follower, and
//! a sync on both. `skeleton` does only that, in three processes. A ratio of 1.2 then means that
//! Skiff's median latency is a fifth above the floor.

mod args;
mod closed_loop;
mod consistency;
mod durable;
mod floor;
mod memory;
mod row;
mod skeleton;
mod snapshots;
mod tls;

use tokio::runtime::Builder;

pub(crate) use self::args::Bench;
use self::row::Row;
use crate::{error::Failure, output, signals::unless_interrupted, version};

pub(crate) fn run(args: &Bench) -> Result<(), Failure> {
    let runtime = match args.workers {
        // On a single thread, clients and in-memory nodes interact without context switches.
        None => Builder::new_current_thread().enable_all().build()?,
        Some(workers) => {
            Builder::new_multi_thread().worker_threads(workers.into()).enable_all().build()?
        }
    };
    // `skeleton::Process` starts this executable again for each node of the floor.
    if let (Some(followers), Some(dir)) = (&args.skeleton, &args.dir) {
        return Ok(runtime.block_on(skeleton::serve(dir, followers))?);
    }
    if let Some(caveat) = version::speed_caveat() {
        output::note(caveat);
    }
    let mut rows = Vec::new();
    let report = &mut |row| report(args, &mut rows, row);
    runtime.block_on(unless_interrupted(async {
        if args.memory {
            memory::measure(args, report).await?;
        }
        if args.durable {
            durable::measure_writes(args, report).await?;
        }
        if args.tls {
            tls::measure(args, report).await?;
        }
        if let Some(bytes) = args.snapshot {
            snapshots::measure(args, bytes, report).await?;
        }
        if args.reads {
            durable::measure_reads(args, report).await?;
        }
        if args.consistency {
            consistency::measure(args).await?;
        }
        Ok(())
    }))?;
    if !args.json && !rows.is_empty() {
        output::line(row::table(&rows).trim_fmt());
    }
    Ok(())
}

/// Prints a row as JSON, or prints a progress line and keeps the row for the final table.
fn report(args: &Bench, rows: &mut Vec<Row>, row: Row) -> Result<(), Failure> {
    if args.json {
        output::json(&row)?;
    } else {
        output::note(format_args!(
            "{}, {} clients: {} commands/s",
            row.mode, row.clients, row.ops_per_second
        ));
    }
    rows.push(row);
    Ok(())
}
