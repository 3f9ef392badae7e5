//! `skiff snapshot export`: converts a backup of an etcd store to etcd's format.

use std::{
    io::{self, IsTerminal},
    path::{Path, PathBuf},
};

use anyhow::Context;
use clap::Args;
use serde_json::json;
use skiff::{Checkpoint, Snapshots, StateMachine, core::NodeId};
use skiff_etcd::{SnapshotFile, Store};
use skiff_wal::{
    backup::{BackupReader, UNFINISHED},
    disk::{Disk, files::FileDisk},
    portable::{self, Retries},
};
use tempfile::NamedTempFile;

use super::content;
use crate::{
    commands::backup::{Input, Interruptible, Tracked, etcd},
    error::{Exit, Failure},
    filesystem::{self, directory_of},
    logging,
    output::{self, Progress},
    parse::size,
    signals,
};

#[derive(Args, Debug)]
pub(super) struct Export {
    /// Backup of an etcd store, a pipe, or `-` for stdin
    #[arg(value_name = "BACKUP")]
    backup: PathBuf,
    /// File to write, or `-` for stdout
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Replace an existing file once the new one is complete
    #[arg(long)]
    force: bool,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
    /// Print neither progress nor the result
    #[arg(long, conflicts_with = "json")]
    quiet: bool,
}

pub(super) fn run(args: &Export) -> Result<(), Failure> {
    let input = Input::open(&args.backup);
    let input = input.with_context(|| format!("cannot read {}", args.backup.display()))?;
    let is_interrupted = signals::interrupted()?;
    export(args, input, &is_interrupted).map_err(|failure| match is_interrupted() {
        true => Failure::new(Exit::Interrupted, "interrupted; nothing was exported"),
        false => failure,
    })
}

fn export(args: &Export, input: Input, is_interrupted: &dyn Fn() -> bool) -> Result<(), Failure> {
    // Create the file first, so that a bad destination fails before the long load.
    let temporary = create(args)?;
    let store = load(input, args.quiet, is_interrupted)?;
    let progress = Progress::start("preparing", args.quiet);
    let export = skiff_etcd::Export::new(&store)?;
    progress.update("exporting", 0, export.size());
    let write = |file: &mut dyn io::Write| {
        export.write(Tracked { file, progress: &progress, is_interrupted })
    };
    let name = args.file.display();
    let is_stdout = temporary.is_none();
    let written = match temporary {
        Some(mut file) => write(&mut file).and_then(|()| place(file, args)),
        None => write(&mut io::stdout()),
    };
    written.with_context(|| format!("cannot write {name}"))?;
    drop(progress);
    let summary = store.summary();
    let size = export.size();
    let result = match args.json {
        true => json!({ "path": name.to_string(), "size": size, "etcd": summary }).to_string(),
        false => format!("{name}: {}; {}", etcd::describe(&summary), size::format(size)),
    };
    match (args.quiet, is_stdout) {
        (true, _) => {}
        // Stdout carries the snapshot, which the result would corrupt.
        (false, true) => output::note(result),
        (false, false) => output::line(result),
    }
    Ok(())
}

/// Creates a temporary file beside the target; `None` for stdout.
fn create(Export { file, force, .. }: &Export) -> Result<Option<NamedTempFile>, Failure> {
    let problem = match file.symlink_metadata() {
        _ if file == Path::new("-") && !io::stdout().is_terminal() => return Ok(None),
        _ if file == Path::new("-") => "is a terminal; redirect the output, or name a file",
        Ok(found) if !found.is_file() => "is not a regular file; name one, or `-` for stdout",
        Ok(_) if !force => "already exists; use --force to replace it, or choose another name",
        _ => {
            filesystem::check_output_name(file)?;
            filesystem::check_replaceable(file)?;
            let created =
                directory_of(file).and_then(|dir| NamedTempFile::with_suffix_in(UNFINISHED, dir));
            return Ok(Some(created.with_context(|| format!("cannot write {}", file.display()))?));
        }
    };
    Err(Failure::usage(format_args!("{} {problem}", file.display())))
}

/// Durably gives the complete file its final name.
fn place(mut temporary: NamedTempFile, Export { file, force, .. }: &Export) -> io::Result<()> {
    portable::sync_all(temporary.as_file())?;
    // Another process may have created the target since `create` checked it.
    let persist = if *force { NamedTempFile::persist } else { NamedTempFile::persist_noclobber };
    let mut retries = Retries::default();
    while let Err(failed) = persist(temporary, file) {
        retries.pause_after(failed.error)?;
        temporary = failed.file;
    }
    let dir = directory_of(file)?;
    if !skiff::internal::can_sync_directory(&dir) {
        logging::warning(filesystem::unsynced_warning(file));
        return Ok(());
    }
    FileDisk::new(dir).sync_dir()
}

fn load(input: Input, is_quiet: bool, is_interrupted: &dyn Fn() -> bool) -> Result<Store, Failure> {
    let Input { reader, label } = input;
    let refuse = |problem| Err(Failure::failed(format_args!("{label} {problem}")));
    let detected = etcd::detect(Interruptible::new(reader, is_interrupted)?);
    let (is_etcds, reader) = detected.with_context(|| format!("cannot read {label}"))?;
    if is_etcds {
        return refuse("already has etcd's format; give it to `etcdutl snapshot restore`");
    }
    let mut backup =
        BackupReader::new(SnapshotFile::new(reader), Path::new(&label)).map_err(Failure::store)?;
    let meta = backup.info().meta.clone();
    if meta.codec != Store::CODEC {
        return refuse("holds no etcd store; only a cluster with --etcd can be exported");
    } else if meta.machine_version > Store::VERSION {
        return refuse("was written by a newer release; export it with that release");
    }
    let mark = Checkpoint::new(meta.instance, NodeId::default(), meta.position, meta.membership);
    let mut store = Store::new();
    let restore = |from: &mut dyn io::Read| store.restore(from, meta.machine_version, mark);
    match content::read(&mut backup, is_quiet, restore).map_err(Failure::store)? {
        Some((_, Ok(()))) => Ok(store),
        _ => Err(Failure::corrupt(format_args!(
            "{label} holds a malformed state; take a new backup"
        ))),
    }
}
