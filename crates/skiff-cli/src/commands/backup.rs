//! `skiff backup`: copies the cluster's state to a file or a pipe.
//!
//! A backup comes from a running node, or from replaying a stopped node's directory (`--data-dir`).
//! It goes to a file, which gets its name only once it is verified, or to a pipe, which is written
//! in place. `Job` covers these four combinations.
//!
//! For example, `skiff backup DIR --keep 14` locks `DIR`, downloads to a fixed name, renames the
//! file after its date, and only then deletes old backups. A failed backup therefore deletes none.

pub(crate) mod archive;
pub(crate) mod etcd;
mod interruptible;
mod pipe;
mod restore;
mod tracked;

use std::{
    io::{self, ErrorKind},
    num::NonZeroUsize,
    path::{Path, PathBuf},
    thread,
};

use anyhow::Context;
use clap::Args;
use serde_json::json;
use skiff::{
    Client, SnapshotError,
    backup::{BackedUp, BackupError},
    recover::{self, RecoverError},
    storage::StoreError,
};
use skiff_kv::Kv;
use tokio::{fs::File, io::AsyncWriteExt, sync::oneshot};

use self::{
    archive::Archive,
    pipe::{Output, Writer},
};
pub(crate) use self::{
    interruptible::Interruptible,
    pipe::{Input, is_stdin},
    restore::{Restore, restore},
    tracked::Tracked,
};
use crate::{
    clock,
    connect::Nodes,
    error::{Exit, Failure},
    filesystem::{self, KeepOwner},
    group_copy::GroupCopy,
    machine::{Machine, only_copy},
    output::{self, Progress},
    parse::size,
    signals,
};

#[derive(Args, Debug)]
pub(crate) struct Backup {
    /// File or pipe to write, or `-` for stdout. With --keep, a directory
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Name the backup after its date, and keep only this many backups of the instance
    #[arg(long, conflicts_with = "force", value_name = "COUNT")]
    keep: Option<NonZeroUsize>,
    /// Replace an existing file once the new backup is complete
    #[arg(long)]
    force: bool,
    /// Without a quorum: back up the writes that the first of --nodes has applied
    #[arg(long, conflicts_with = "data_dir")]
    local: bool,
    /// Without a running node: back up the snapshot and log in this data directory. Only for the
    /// key-value and etcd stores, whose data must fit in memory
    #[arg(long, value_parser = crate::etcd_layout::data_dir_parser(), value_name = "DIR")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    nodes: Nodes,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
    /// Print neither progress nor the result
    #[arg(long, conflicts_with = "json")]
    quiet: bool,
}

pub(crate) async fn run(mut args: Backup) -> Result<(), Failure> {
    if args.local {
        args.nodes.nodes.truncate(1);
    }
    // Declared here, so that the temporary copy lasts until the backup is complete.
    let group_copy;
    if let (Some(dir), Some(group)) = (&mut args.data_dir, args.nodes.group) {
        group_copy = GroupCopy::of(dir, group)?;
        group_copy.dir.path().clone_into(dir);
    }
    let archive = Archive(args.file.clone());
    let _lock;
    if args.keep.is_some() {
        (args.file, _lock) = archive.begin()?;
        // A killed run may have left a file with the incoming name.
        args.force = true;
    } else if args.file.is_dir() {
        let dir = args.file.display();
        return Err(Failure::failed(format!(
            "{dir} is a directory; name a file, or add --keep COUNT"
        )));
    }
    let started = clock::now();
    let pipe = Output::open(&args.file)?;
    if pipe.is_none() && args.keep.is_none() {
        filesystem::check_output_name(&args.file)?;
        filesystem::check_replaceable(&args.file)?;
    }
    let is_stdout = pipe.as_ref().is_some_and(|pipe| pipe.is_stdout);
    let mut name = if is_stdout { "stdout".to_owned() } else { args.file.display().to_string() };
    let failed = match pipe {
        Some(_) => format!("the backup to {name} did not complete"),
        None => format!("{name} was not written"),
    };
    // Catch signals only now. Waiting for the lock or for a pipe's reader blocks this thread, and
    // Ctrl-C must still end that wait.
    let interrupted = signals::terminated()?;
    let activity = if args.data_dir.is_some() { "replaying the log" } else { "taking a snapshot" };
    let job = Job { args: &args, failed, progress: Progress::start(activity, args.quiet) };
    let copy = async {
        match pipe {
            Some(pipe) => job.to_pipe(pipe.writer).await,
            None => job.to_file(&args.file).await,
        }
    };
    let done = tokio::select! {
        done = copy => done?,
        () = interrupted => {
            return Err(Failure::new(Exit::Interrupted, format!("interrupted; {}", job.failed)));
        }
    };
    // This also clears the progress bar before the result is printed.
    drop(job);
    let mut deleted = Vec::new();
    if let Some(keep) = args.keep {
        let date = archive.free_date(started, done.instance).await;
        args.file = archive.add(date, done.instance)?;
        name = args.file.display().to_string();
        let pruned = archive.prune(date, done.instance, keep);
        deleted = pruned
            .with_context(|| format!("{name} is complete, but older backups cannot be deleted"))?;
    }
    let result = describe(&args, &name, &done, &deleted);
    match (args.quiet, is_stdout) {
        (true, _) => {}
        // Stdout carries the backup, which the result would corrupt.
        (false, true) => output::note(result),
        (false, false) => output::line(result),
    }
    Ok(())
}

/// A backup in progress.
struct Job<'a> {
    args: &'a Backup,
    /// The state of the destination after a failure, for error messages.
    failed: String,
    progress: Progress,
}

impl Job<'_> {
    async fn to_file(&self, to: &Path) -> Result<BackedUp, Failure> {
        let force = self.args.force;
        if let Some(dir) = self.args.data_dir.clone() {
            let to = to.to_owned();
            let backup = move || match Machine::of_directory(&dir) {
                Some(Machine::Etcd) => recover::backup(skiff_etcd::Store::new(), &dir, &to, force),
                _ => {
                    // A stub holds no state, so first store a full snapshot from the database.
                    if let Some(open) = only_copy(&dir) {
                        let _owner = KeepOwner::of(&dir);
                        recover::store_snapshot(open, &dir)?;
                    }
                    recover::backup(Kv::new(), &dir, &to, force)
                }
            };
            return match on_thread(backup).await? {
                Err(RecoverError::Backup(error)) => Err(self.error(&error)),
                Err(error @ RecoverError::Corrupt(_)) => Err(Failure::corrupt(error)),
                Err(error @ RecoverError::Replay(_)) => Err(Failure::failed(format!(
                    "{error}\nfor your own state machine, back up a running node or call `recover::backup`"
                ))),
                done => Ok(done?),
            };
        }
        let client = self.args.nodes.client()?;
        let progress = |done, total| self.progress.update("copying", done, total);
        let copied = match self.local_node() {
            Some(node) => client.backup_local(node, to, force, progress).await,
            None => client.backup(to, force, progress).await,
        };
        copied.map_err(|error| self.download_error(&error, &client))
    }

    async fn to_pipe(&self, mut to: Writer) -> Result<BackedUp, Failure> {
        if self.args.data_dir.is_none() {
            let client = self.args.nodes.client()?;
            let progress = |done, total| self.progress.update("copying", done, total);
            let copied = client.backup_to(to, self.local_node(), progress).await;
            return copied.map_err(|error| self.download_error(&error, &client));
        }
        // The header holds the size and checksum, which are known only after the replay.
        let dir = crate::platform::private_directory("skiff-backup-")
            .tempdir()
            .context("cannot create a temporary directory; set TMPDIR to a writable directory")?;
        let path = dir.path().join("backup");
        let done = self.to_file(&path).await?;
        let copied = tokio::io::copy(&mut File::open(path).await?, &mut to).await;
        copied.and(to.flush().await).map_err(|error| self.pipe_error(&error))?;
        Ok(done)
    }

    fn local_node(&self) -> Option<&str> {
        self.args.nodes.nodes.first().filter(|_| self.args.local).map(String::as_str)
    }

    fn pipe_error(&self, error: &io::Error) -> Failure {
        Failure::failed(match error.kind() {
            ErrorKind::BrokenPipe => format!("{}: the reader closed the pipe", self.failed),
            _ => format!("{}: {error}", self.failed),
        })
    }

    /// Like `error`, but explains why the nodes are unreachable if that is the cause.
    fn download_error(&self, error: &BackupError, client: &Client<Kv>) -> Failure {
        let failed = &self.failed;
        let nodes = &self.args.nodes;
        match error {
            BackupError::Snapshot(cause)
                if matches!(cause, SnapshotError::Disconnected)
                    || (nodes.group.is_some() && cause.code() == "EGROUP") =>
            {
                Failure::failed(format!("{failed}: {}", nodes.unreachable_message(client)))
            }
            error => self.error(error),
        }
    }

    fn error(&self, error: &BackupError) -> Failure {
        let failed = &self.failed;
        let nodes = &self.args.nodes;
        match error {
            BackupError::Exists { .. } => Failure::usage(format!(
                "{error}; use --force to replace it, or choose another name"
            )),
            BackupError::Snapshot(error) if matches!(error.code(), "EDENIED" | "ETLS") => {
                Failure::failed(format!("{failed}: {error}"))
            }
            BackupError::Snapshot(error) if self.args.local => Failure::failed(format!(
                "{failed}: {error}. Stop the node and use --data-dir instead of --local"
            )),
            BackupError::Snapshot(error) => Failure::failed(format!(
                "{failed} because no node provided a snapshot: {error}. Check `skiff status \
                 {}`. Without a quorum, use --local, or --data-dir for a node that is \
                 stopped, was restarted or runs an older release",
                nodes.flags()
            )),
            BackupError::Write(error) => self.pipe_error(error),
            BackupError::Store(StoreError::Full { path }) => {
                Failure::failed(format!("{failed}: no space left for {}", path.display()))
            }
            error => Failure::failed(format!("{failed}: {error}")),
        }
    }
}

fn describe(args: &Backup, name: &str, done: &BackedUp, deleted: &[PathBuf]) -> String {
    let deleted: Vec<_> = deleted.iter().map(|path| path.to_string_lossy()).collect();
    if args.json {
        let object = json!({
            "path": args.file.to_string_lossy(), "index": done.index.0, "term": done.term.0,
            "size": done.size, "instance": format!("{:032x}", done.instance.0),
            "checksum": format!("{:08x}", done.checksum), "deleted": deleted,
        });
        return object.to_string();
    }
    let content = if args.local || args.data_dir.is_some() {
        "one node's data, which may lack acknowledged writes"
    } else {
        "all acknowledged writes"
    };
    let size = size::format(done.size);
    let position = format!("{}/t{}", done.index, done.term);
    let result = format!("{name}: {content}, up to {position}, {size} of state; verified");
    deleted.iter().fold(result, |text, path| text + "\ndeleted " + path)
}

/// Runs blocking work on a thread that, unlike the runtime's own, does not delay an exit.
pub(super) async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Failure> {
    let (sender, result) = oneshot::channel();
    thread::Builder::new().name("backup".to_owned()).spawn(move || drop(sender.send(work())))?;
    Ok(result.await.context("the backup thread panicked")?)
}
