//! `skiff restore`: a new instance from a backup.

use std::{
    io::{self, ErrorKind, Read},
    path::PathBuf,
    thread,
};

use clap::Args;
use serde_json::json;
use skiff::{
    backup::{self, RestoreError, Restored},
    storage::StoreError,
};
use skiff_etcd::{Import, SnapshotFile, Store};
use skiff_wal::backup::{Backup, is_in_empty_directory};

use super::{Input, etcd, interruptible::Interruptible};
use crate::{
    commands::init::first_member::{AddressArgs, ConfigArgs, Names, TlsArgs},
    config::NodeFile,
    error::{Exit, Failure},
    filesystem::KeepOwner,
    machine::Machine,
    output::{self, NextSteps, Progress},
    parse::size,
    signals,
};

#[derive(Args, Debug)]
pub(crate) struct Restore {
    /// Backup, `etcdctl snapshot save` file of Skiff or etcd, a pipe, or `-` for stdin
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Data directory of the new node; must be empty or not exist
    #[arg(long, conflicts_with = "config", value_name = "DIR")]
    data_dir: PathBuf,
    /// Name of the new node. Required unless --tls gives it
    #[arg(long, value_name = "NAME")]
    id: Option<String>,
    #[command(flatten)]
    addresses: AddressArgs,
    /// Cluster name. Default: the name in the certificate, or else in the backup
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    #[command(flatten)]
    tls: TlsArgs,
    #[command(flatten)]
    options: ConfigArgs,
    /// Accept an etcd database without a hash, which may lack acknowledged writes.
    ///
    /// A copy of member/snap/db is such a database.
    #[arg(long)]
    skip_hash_check: bool,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
    /// Print neither progress nor the result
    #[arg(long, conflicts_with = "json")]
    quiet: bool,
}

pub(crate) fn restore(args: &Restore, node_file: Option<&NodeFile>) -> Result<(), Failure> {
    let addresses = args.addresses.parse()?;
    if addresses.check_reachable().is_err() {
        output::note(
            "peers cannot dial --listen, so no address is stored; start the node with --advertise",
        );
    }
    let certificate = args.tls.node_certificate()?;
    let Names { id, cluster } =
        Names::new(args.id.as_deref(), args.cluster.as_deref(), certificate.as_ref())?;
    let name = id.ok_or_else(|| {
        Failure::usage("the new node needs a name: use --id NAME, or --tls with its certificate")
    })?;
    let member = backup::Restore { name, address: addresses.advertised().into(), cluster };
    let _owner = KeepOwner::of(&args.data_dir);
    let (done, import) = copy(args, node_file, &member)?;
    if let Some(Import { keys_without_lease: count @ 1.., .. }) = import {
        output::note(format_args!(
            "warning: keys whose lease is missing never expire; found {count}"
        ));
    }
    let is_move = import.as_ref().is_some_and(|import| import.is_move);
    let store = import.map(|import| import.store);
    // A pipe cannot be read again, so only a file gets the note about a renamed cluster.
    let source = args.file.is_file().then(|| Backup::open(&args.file).ok()).flatten();
    if let Some(old) = source.as_ref().and_then(Backup::cluster).filter(|old| *old != done.cluster)
    {
        let [old, new] = [old, &done.cluster].map(output::escaped);
        output::note(format_args!(
            "note: this backup is of cluster `{old}`, which is renamed to `{new}`"
        ));
    }
    let dir = args.data_dir.display();
    let instance = format!("{:032x}", done.instance.0);
    if args.json {
        return output::json(&json!({
            "data_dir": dir.to_string(), "cluster": done.cluster, "instance": instance,
            "index": done.index.0, "term": done.term.0, "size": done.size,
            "backed_up_instance": format!("{:032x}", done.backed_up.0),
            "etcd": store.as_ref().map(Store::summary),
            "etcd_used_bytes": store.as_ref().map(Store::used_bytes),
        }));
    }
    if args.quiet {
        return Ok(());
    }
    let origin = match store {
        Some(_) => "imported from etcd".to_owned(),
        None => {
            format!("restored from {}/t{} of instance {}", done.index, done.term, done.backed_up)
        }
    };
    output::line(format_args!(
        "{dir}: `{}` is the only member of a new instance of cluster `{}` ({}), {origin}",
        member.name,
        output::escaped(&done.cluster),
        done.instance,
    ));
    // etcd's procedure restores on every member, which would create one cluster for each.
    output::line(
        "run `skiff restore` on this node only: each restore creates a separate cluster. Start the \
         other nodes on empty directories, and add them",
    );
    if let Some(store) = &store {
        output::line(format_args!(
            "{}\nthe data counts as {}; --etcd-quota (default 2GiB) must be larger on every node",
            etcd::describe(&store.summary()),
            size::format(store.used_bytes()),
        ));
        if is_move {
            output::line(
                "the revision continues; if etcd took writes after the snapshot, start with \
                 --etcd-restore-bump 1000000000",
            );
        }
        if store.summary().auth_enabled {
            output::line(
                "if users log in by certificate, start every node with --client-cert-auth",
            );
        }
    }
    output::line(NextSteps {
        dir: &args.data_dir,
        listen: Some(&addresses.listen),
        advertise: addresses.advertise.as_ref(),
        cluster: &done.cluster,
        tls: certificate.as_ref().map(|certificate| &*certificate.dir),
        peer_flags: &args.tls.peer_files.flags(),
        is_etcd: Machine::of_directory(&args.data_dir) == Some(Machine::Etcd),
        config: args.options.config.as_deref(),
        is_restored: store.is_none(),
    });
    Ok(())
}

/// Fills the data directory. Also returns the import if the input was a snapshot of etcd.
fn copy(
    args: &Restore,
    node_file: Option<&NodeFile>,
    member: &backup::Restore,
) -> Result<(Restored, Option<Import>), Failure> {
    if args.file.join("member/snap").is_dir() {
        return Err(Failure::failed(format_args!(
            "{} is a data directory of etcd; start `skiff etcd` on it, or restore a file from \
             `etcdctl snapshot save`",
            args.file.display()
        )));
    }
    let Input { reader, label } = Input::open(&args.file).map_err(|error| {
        let exit = if error.kind() == ErrorKind::InvalidInput { Exit::Usage } else { Exit::Failed };
        Failure::new(exit, StoreError::io("read", &args.file, error))
    })?;
    // A signal makes the next read fail, so that the partial directory is removed.
    let is_interrupted = signals::interrupted()?;
    let reader = Interruptible::new(reader, &is_interrupted)?;
    let run = || {
        let waiting = Progress::start("waiting for the backup", args.quiet);
        let unreadable = |error| Failure::store(StoreError::io("read", &label, error));
        let (is_etcds, reader) = etcd::detect(reader).map_err(unreadable)?;
        drop(waiting);
        let check_machine = |found| match node_file {
            Some(file) => file.check_machine(&label, found),
            None => Ok(()),
        };
        if !is_etcds {
            let backup = SnapshotFile::new(reader);
            check_machine(backup.codec().and_then(Machine::of_codec))?;
            return Ok((from_backup(args, member, backup, &label)?, None));
        }
        check_machine(Some(Machine::Etcd))?;
        check_empty(args)?;
        let import =
            etcd::import(&args.file, reader, !args.skip_hash_check, args.quiet, &is_interrupted);
        let import = import.map_err(|error| etcd::failure(&label, &error))?;
        // Convert the import to an ordinary backup, so that both formats share one restore. The
        // pipe avoids holding the encoded backup in memory.
        let (reader, writer) = io::pipe()?;
        let source = import.clone();
        // If the writer fails, the restore finds a truncated backup.
        thread::Builder::new().spawn(move || source.write_backup(writer))?;
        let reader = Interruptible::new(Box::new(reader), &is_interrupted)?;
        Ok((from_backup(args, member, SnapshotFile::new(reader), &label)?, Some(import)))
    };
    // The signal surfaces as a failed read, which must not be reported as a bad backup.
    run().map_err(|failure| match is_interrupted() {
        true => Failure::new(Exit::Interrupted, "interrupted; nothing was restored"),
        false => failure,
    })
}

/// The restore checks this too, but only after the whole import.
fn check_empty(args: &Restore) -> Result<(), Failure> {
    let entries = args.data_dir.read_dir().into_iter().flatten().map_while(Result::ok);
    let mut names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    let Some(found) = names.find(|name| !is_in_empty_directory(name)) else { return Ok(()) };
    Err(restore_error(args, RestoreError::NotEmpty { path: args.data_dir.clone(), found }))
}

/// `SnapshotFile` hides the trailer that `etcdctl snapshot save` needs, and passes other backups
/// unchanged.
fn from_backup(
    args: &Restore,
    member: &backup::Restore,
    reader: SnapshotFile<impl Read>,
    label: &str,
) -> Result<Restored, Failure> {
    let progress = Progress::start("restoring", args.quiet);
    let update = |done, total| progress.update("restoring", done, total);
    let restore = match reader.codec().and_then(Machine::of_codec) {
        Some(Machine::Etcd) => backup::restore_from::<Store>,
        _ => backup::restore_any,
    };
    restore(reader, label, &args.data_dir, member, update)
        .map_err(|error| restore_error(args, error))
}

fn restore_error(args: &Restore, error: RestoreError) -> Failure {
    match error {
        RestoreError::Store(StoreError::Full { .. }) => Failure::failed(format!(
            "no space left for {}: free some space and restore again",
            args.data_dir.display()
        )),
        RestoreError::Store(StoreError::Corrupt { path, offset, reason, .. }) => {
            Failure::corrupt(format!(
                "{} is not a valid backup (at byte {offset}): {reason}; nothing was restored",
                path.display()
            ))
        }
        RestoreError::Store(error) => Failure::store(error),
        error @ RestoreError::NotEmpty { .. } => Failure::usage(error),
        RestoreError::NoCluster => {
            Failure::usage(format!("{}, with --cluster NAME", RestoreError::NoCluster))
        }
        error => Failure::failed(error),
    }
}
