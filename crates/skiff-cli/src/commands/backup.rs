//! `skiff backup` and `skiff restore`.

use std::{io::IsTerminal, path::PathBuf, time::Duration};

use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::json;
use skiff::{
    SnapshotError,
    backup::{self, BackedUp, BackupError, Restore as RestoreOptions, RestoreError},
    recover::{self, RecoverError},
    storage::StoreError,
};
use skiff_kv::Kv;

use crate::{
    connect::Nodes,
    error::{Exit, Failure},
    output::{self, NextSteps},
    parse::size,
    signals,
};

#[derive(Args, Debug)]
pub(crate) struct Backup {
    /// File to write
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Replace an existing file once the new backup is complete
    #[arg(long)]
    force: bool,
    /// Without a quorum: back up the writes that the first of --nodes has applied
    #[arg(long, conflicts_with = "data_dir")]
    local: bool,
    /// Without a running node: back up the snapshot and log in this data directory. Only for the
    /// key-value store, whose data must fit in memory
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    nodes: Nodes,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Restore {
    /// Backup file
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Data directory of the new node; must be empty or not exist
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Name of the new node
    #[arg(long, value_name = "NAME")]
    id: String,
    /// Address that the new node will listen on
    #[arg(long, default_value = "127.0.0.1:7001", value_name = "ADDRESS")]
    listen: String,
    /// Cluster name. Default: the name in the backup
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
}

async fn copy_from_nodes(args: &Backup) -> Result<BackedUp, Failure> {
    let client = args.nodes.client()?;
    let mut progress = Progress::new();
    let interrupted = signals::shutdown_requested()?;
    let copy = async {
        let progress = |done, total| progress.update(done, total);
        match args.nodes.nodes.first().filter(|_| args.local) {
            Some(node) => client.backup_local(node, &args.file, args.force, progress).await,
            None => client.backup(&args.file, args.force, progress).await,
        }
    };
    let copied = tokio::select! {
        copied = copy => copied,
        () = interrupted => {
            progress.finish();
            return Err(Failure::new(
                Exit::Interrupted,
                format_args!("interrupted; {} was not written", args.file.display()),
            ));
        }
    };
    progress.finish();
    copied.map_err(|error| backup_error(args, &error))
}

pub(crate) async fn run(mut args: Backup) -> Result<(), Failure> {
    if args.local {
        args.nodes.nodes.truncate(1);
    }
    let done = match &args.data_dir {
        Some(dir) => match recover::backup(Kv::new(), dir, &args.file, args.force) {
            Err(RecoverError::Backup(error)) => return Err(backup_error(&args, &error)),
            Err(error @ RecoverError::Corrupt(_)) => return Err(Failure::corrupt(error)),
            done => done?,
        },
        None => copy_from_nodes(&args).await?,
    };
    let content = if args.local || args.data_dir.is_some() {
        "one node's data, which may lack acknowledged writes"
    } else {
        "all acknowledged writes"
    };
    let name = args.file.display().to_string();
    if args.json {
        return output::json(&json!({
            "path": name, "index": done.index.0, "term": done.term.0, "size": done.size,
            "instance": format!("{:032x}", done.instance.0),
            "checksum": format!("{:08x}", done.checksum),
        }));
    }
    output::line(format_args!(
        "{name}: {content}, up to {}/t{}, {}; verified",
        done.index,
        done.term,
        size::format(done.size)
    ));
    Ok(())
}

fn backup_error(args: &Backup, error: &BackupError) -> Failure {
    let (name, names) = (args.file.display(), args.nodes.addresses());
    match error {
        BackupError::Exists { .. } => {
            Failure::usage(format!("{error}; use --force to replace it, or choose another name"))
        }
        // The client has retried every node until the timeout.
        BackupError::Snapshot(SnapshotError::Disconnected) => {
            Failure::failed(format!("{name} was not written: {}", args.nodes.unreachable_message()))
        }
        BackupError::Snapshot(error) if args.local => Failure::failed(format!(
            "{name} was not written: {error}. Stop the node and use --data-dir instead of --local"
        )),
        BackupError::Snapshot(error) => Failure::failed(format!(
            "{name} was not written because no node provided a snapshot: {error}. Check `skiff \
             status --nodes {names}`. Without a quorum, use --local, or --data-dir for a node \
             that is stopped, was restarted or runs an older release"
        )),
        BackupError::Store(StoreError::Full { .. }) => {
            Failure::failed(format!("{name} was not written: no space left on its disk"))
        }
        error => Failure::failed(format!("{name} was not written: {error}")),
    }
}

pub(crate) fn restore(args: &Restore) -> Result<(), Failure> {
    let options = RestoreOptions {
        name: args.id.clone(),
        address: args.listen.clone(),
        cluster: args.cluster.clone(),
    };
    let done = backup::restore::<Kv>(&args.file, &args.data_dir, &options)
        .map_err(|error| restore_error(args, error))?;
    let (dir, instance) = (args.data_dir.display(), format!("{:032x}", done.instance.0));
    if args.json {
        return output::json(&json!({
            "data_dir": dir.to_string(), "cluster": done.cluster, "instance": instance,
            "index": done.index.0, "term": done.term.0, "size": done.size,
            "backed_up_instance": format!("{:032x}", done.backed_up.0),
        }));
    }
    output::line(format_args!(
        "{dir}: `{}` is the only member of a new instance of cluster `{}` ({}), restored from \
         {}/t{} of instance {}",
        args.id, done.cluster, done.instance, done.index, done.term, done.backed_up
    ));
    output::line(NextSteps { dir: &args.data_dir, address: &args.listen, cluster: &done.cluster });
    Ok(())
}

fn restore_error(args: &Restore, error: RestoreError) -> Failure {
    match error {
        RestoreError::Store(StoreError::Full { .. }) => {
            let dir = args.data_dir.display();
            Failure::failed(format!(
                "no space left for {dir}: free some space, remove the partial {dir}, and restore \
                 again"
            ))
        }
        RestoreError::Store(error) => Failure::store(error),
        error @ RestoreError::NotEmpty { .. } => Failure::usage(error),
        RestoreError::NoCluster => {
            Failure::usage(format!("{}, with --cluster NAME", RestoreError::NoCluster))
        }
        RestoreError::OtherMachine { reason } => Failure::failed(format!(
            "{reason} (`skiff::backup::restore` in Rust, `Node.restore` in Node.js)"
        )),
        error => Failure::failed(error),
    }
}

/// A progress bar, shown only if stderr is a terminal.
struct Progress(Option<ProgressBar>);

impl Progress {
    fn new() -> Self {
        Self(std::io::stderr().is_terminal().then(|| {
            let bar = ProgressBar::new(0);
            let style = ProgressStyle::with_template(
                "{msg} {bar:30} {bytes} of {total_bytes}, {bytes_per_sec}, {eta} left",
            );
            bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
            bar.set_message("waiting for a snapshot");
            bar.enable_steady_tick(Duration::from_millis(200));
            bar
        }))
    }

    fn update(&mut self, done: u64, total: u64) {
        if let Some(bar) = &self.0 {
            bar.set_message("copying");
            bar.set_length(total);
            bar.set_position(done);
        }
    }

    fn finish(&self) {
        if let Some(bar) = &self.0 {
            bar.finish_and_clear();
        }
    }
}
