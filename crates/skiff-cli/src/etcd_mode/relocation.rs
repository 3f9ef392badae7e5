//! Moves a store from the top level of the data directory to its place below `member/`.
//!
//! Releases up to 0.1.3 have kept the store there, and `skiff restore` and `skiff init` still write
//! it there. The files are renamed one by one, so no program may open the directory meanwhile:
//!
//! 1. A directory with the marker and an empty `moving/` takes the place of `member`. From then on,
//!    etcd and every release of Skiff refuse the directory, except that this one continues the move.
//! 2. The store's files move into `moving/`, and those of an earlier import into `member/`.
//! 3. `moving/` is renamed to `skiff/`.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use anyhow::Context;
use skiff_wal::{backup::LockedDirectory, disk::files::FileDisk, inspect::inspect, portable};

use super::directory::{ensure_directory, write_marker};
use crate::{error::Failure, etcd_layout::Layout, logging, machine::Machine, platform};

const LOCK: &str = "LOCK";
const IMPORT_STAGES: [&str; 2] = ["importing", "imported"];

/// The directory that has the store now.
pub(super) fn current_store(layout: &Layout) -> Result<PathBuf, Failure> {
    if top_level_files(&layout.0)?.is_empty() {
        return Ok(layout.store());
    }
    if layout.store().exists() {
        return Err(Failure::failed(format!(
            "{} holds two stores, and was not changed: one in member/skiff, and one in the files \
             beside `member`. Move one of them out of the directory",
            layout.0.display()
        )));
    }
    Ok(layout.0.clone())
}

/// Whether the directory must be [relocated](relocate) before it can be read: a move has begun, or an
/// earlier release has begun an import.
pub(super) fn is_urgent(layout: &Layout) -> bool {
    layout.moving().exists() || layout.beside_member("importing").is_dir()
}

/// Moves the store below `member/`, unless it is there.
pub(super) fn relocate(layout: &Layout) -> Result<(), Failure> {
    let root = &layout.0;
    let has_store = current_store(layout)? == *root;
    let has_stage = IMPORT_STAGES.iter().any(|name| layout.beside_member(name).exists());
    let is_due = has_store || has_stage || layout.member().is_file() || layout.moving().exists();
    // The node refuses a key-value store, which must then still be where `skiff serve` has left it.
    if !is_due || Machine::of_directory(root) == Some(Machine::KeyValue) {
        return Ok(());
    }
    // This fails while an earlier release still runs here.
    let lock = LockedDirectory::lock(FileDisk::new(root)).map_err(Failure::store)?;
    let files = top_level_files(root)?;
    let move_all = || {
        begin(layout)?;
        move_files(layout, &files)?;
        drop(lock);
        portable::remove_file(root.join(LOCK))?;
        portable::sync_directory(root)?;
        finish(layout)
    };
    move_all().with_context(|| {
        format!(
            "cannot move the store in {} below `member`; nothing is lost, and the next start \
             continues the move",
            root.display()
        )
    })?;
    logging::status(format_args!("the store is now in {}", layout.store().display()));
    Ok(())
}

/// The names of the store's files at the top level, without its lock. Other files stay where they are.
fn top_level_files(root: &Path) -> Result<Vec<String>, Failure> {
    if !root.is_dir() {
        return Ok(Vec::new());
    }
    let found = inspect(root).map_err(Failure::store)?;
    let mut names = Vec::new();
    for entry in fs::read_dir(root)? {
        let entry = entry?;
        let Ok(name) = entry.file_name().into_string() else { continue };
        let is_other =
            name == LOCK || name.starts_with("member") || found.strangers().contains(&name);
        if !is_other && !entry.file_type()?.is_dir() {
            names.push(name);
        }
    }
    Ok(names)
}

fn begin(layout: &Layout) -> io::Result<()> {
    let member = layout.member();
    let staged = layout.beside_member("new");
    if !member.is_dir() {
        ensure_directory(&staged)?;
        write_marker(&staged.join("snap"))?;
        ensure_directory(&staged.join("moving"))?;
        portable::sync_directory(&staged)?;
        // Between two separate steps, a crash would leave a directory in which etcd starts empty.
        if platform::exchange(&staged, &member).is_err() {
            remove_if_file(&member)?;
            portable::rename(&staged, &member)?;
        }
        portable::sync_directory(&layout.0)?;
    }
    // After the exchange, this is the former marker.
    remove_if_file(&staged)?;
    ensure_directory(&layout.moving())
}

fn move_files(layout: &Layout, files: &[String]) -> io::Result<()> {
    for name in files {
        rename_new(&layout.0.join(name), &layout.moving().join(name))?;
    }
    for name in IMPORT_STAGES {
        let earlier = layout.beside_member(name);
        // An interrupted import has left a marker under this name.
        remove_if_file(&earlier)?;
        if earlier.is_dir() {
            rename_new(&earlier, &layout.member().join(name))?;
        }
    }
    portable::sync_directory(&layout.moving())?;
    portable::sync_directory(&layout.member())
}

fn finish(layout: &Layout) -> io::Result<()> {
    if fs::read_dir(layout.moving())?.next().is_some() {
        rename_new(&layout.moving(), &layout.store())?;
    } else {
        portable::remove_dir(layout.moving())?;
    }
    portable::sync_directory(&layout.member())
}

/// Renames without replacing anything.
fn rename_new(from: &Path, to: &Path) -> io::Result<()> {
    if to.exists() {
        return Err(io::Error::other(format!(
            "both {} and {} exist",
            from.display(),
            to.display()
        )));
    }
    portable::rename(from, to)
}

fn remove_if_file(path: &Path) -> io::Result<()> {
    if path.is_file() { portable::remove_file(path) } else { Ok(()) }
}
