//! `skiff snapshot`: takes, inspects and exports snapshots.

mod content;
mod export;
mod inspect;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use serde_json::json;
use skiff::SnapshotError;

use crate::{commands::backup::on_thread, connect::Nodes, error::Failure, output, parse::size};

#[derive(Args, Debug)]
pub(crate) struct Snapshot {
    #[command(subcommand)]
    command: SnapshotCommand,
}

#[derive(Subcommand, Debug)]
enum SnapshotCommand {
    /// Take a snapshot on each node and wait until it is durable
    #[command(after_help = "\
Nodes also take snapshots automatically (`skiff serve --snapshot-after`). A node that has applied
nothing since its latest snapshot reports that snapshot instead.

Example:
  skiff snapshot take --nodes 127.0.0.1:7001
  skiff snapshot take --nodes 127.0.0.1:7001,127.0.0.1:7002 --timeout 5m")]
    Take(Box<Take>),
    /// Describe and verify a snapshot or backup without modifying it
    #[command(after_help = "\
Given a directory, inspects every snapshot in it. The node may be running. A snapshot of etcd is
loaded into memory.

`sessions` counts the clients' sessions, and `terms` the leaders' terms that the file remembers.
`machine` gives the version and the encoding of the state machine. With --json, the field `stub` is
true for a stub.

Exit codes:
  0  intact
  1  no snapshot was found, or a newer version of skiff wrote it
  5  corruption was found

Example:
  skiff snapshot inspect n1
  skiff snapshot inspect orders.backup --json
  gzip -dc orders.backup.gz | skiff snapshot inspect -")]
    Inspect(Inspect),
    /// Convert a backup of an etcd store to a snapshot that etcd restores
    #[command(after_help = "\
Keeps revisions, history, leases, users and roles. The store must fit in memory. An export that
fails or is interrupted creates no file. `skiff restore` converts in the other direction.

Exit codes:
  0  success
  1  failure, including a backup of another state machine or of a newer release
  2  the file exists
  5  the backup is corrupt or truncated

Example:
  skiff backup last.backup --nodes 127.0.0.1:7001
  skiff snapshot export last.backup last.db
  etcdutl snapshot restore last.db --data-dir e1")]
    Export(export::Export),
}

#[derive(Args, Debug)]
struct Take {
    #[command(flatten)]
    nodes: Nodes,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

#[derive(Args, Debug)]
pub(super) struct Inspect {
    /// Snapshot file, backup file, pipe or data directory, or `-` for stdin
    #[arg(value_parser = crate::etcd_layout::data_dir_parser())]
    path: PathBuf,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

pub(crate) async fn run(args: Snapshot) -> Result<(), Failure> {
    match args.command {
        SnapshotCommand::Take(args) => take(&args).await,
        SnapshotCommand::Inspect(args) => inspect::run(&args.path, args.json),
        // The export's signal handler starts a runtime, which panics on a thread that is already
        // running one.
        SnapshotCommand::Export(args) => on_thread(move || export::run(&args)).await?,
    }
}

async fn take(args: &Take) -> Result<(), Failure> {
    let client = args.nodes.client()?;
    let mut failed = None;
    for address in &args.nodes.nodes {
        let taken = match client.snapshot(address).await {
            Ok(taken) => taken,
            Err(error) => {
                // Continue with the remaining nodes.
                let failure = snapshot_error(address, &args.nodes, &error);
                if let Some(earlier) = failed.replace(failure) {
                    output::note(earlier.error);
                }
                continue;
            }
        };
        let index = taken.index;
        let term = taken.term;
        let size = taken.size;
        if args.json {
            output::json(&json!({
                "node": address, "index": index.0, "term": term.0, "size": size,
                "was_there": taken.was_there,
            }))?;
            continue;
        }
        let was_there = if taken.was_there { " (already existed)" } else { "" };
        output::line(format_args!(
            "{address}: snapshot at {index}/t{term}, {}{was_there}",
            size::format(size)
        ));
    }
    failed.map_or(Ok(()), Err)
}

fn snapshot_error(address: &str, nodes: &Nodes, error: &SnapshotError) -> Failure {
    match error {
        SnapshotError::Timeout => Failure::failed(format!(
            "{address} is still taking the snapshot after {:?}; increase --timeout, or repeat the \
             command later",
            nodes.timeout
        )),
        // The client has retried until the timeout.
        SnapshotError::Disconnected => Failure::failed(format!("{address}: no response")),
        _ => Failure::failed(format!("{address}: {error}")),
    }
}
