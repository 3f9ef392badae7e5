//! `skiff snapshot inspect`: describes and verifies a snapshot or backup.

use std::{
    io::{ErrorKind, Read},
    path::{Path, PathBuf},
};

use serde_json::{Value, json};
use skiff::{Snapshots, core::Membership, storage::StoreError};
use skiff_etcd::{SnapshotFile, Store, Summary};
use skiff_wal::{backup::BackupReader, inspect::inspect};

use super::content;
use crate::{
    clock,
    commands::backup::{Input, archive, etcd, is_stdin},
    error::{Exit, Failure},
    output::{self, escaped, text},
    parse::size,
};

pub(super) fn run(path: &Path, json: bool) -> Result<(), Failure> {
    let (files, cluster) = files_at(path)?;
    let errors: Vec<_> =
        files.iter().filter_map(|file| show(file, cluster.as_deref(), json).err()).collect();
    if errors.is_empty() {
        return Ok(());
    }
    // Corruption in any file decides the exit code, whatever else failed.
    let has = |exit: &Exit| errors.iter().any(|error| error.exit == *exit);
    let exit = [Exit::Corrupt, Exit::Usage].into_iter().find(has).unwrap_or(Exit::Failed);
    let messages: Vec<String> = errors.iter().map(ToString::to_string).collect();
    Err(Failure::new(exit, messages.join("; ")))
}

/// Whether `Input::open` refused a terminal, which is a usage error.
fn is_terminal_input(error: &StoreError) -> bool {
    matches!(error, StoreError::Io { source, .. } if source.kind() == ErrorKind::InvalidInput)
}

/// The files to inspect, and the cluster name if `path` is a data directory that records one.
fn files_at(path: &Path) -> Result<(Vec<PathBuf>, Option<String>), Failure> {
    if is_stdin(path) || !path.is_dir() {
        return Ok((vec![path.to_owned()], None));
    }
    let inspection = inspect(path).map_err(Failure::store)?;
    // Snapshots can be inspected even if the identity is unreadable.
    let identity = inspection.identity().ok().flatten();
    let cluster = identity.map(|identity| identity.cluster.clone());
    let files = inspection.snapshot_files();
    if files.is_empty() {
        return Err(Failure::failed(format!("no snapshot found in {}", path.display())));
    }
    Ok((files, cluster))
}

/// Prints the description of one file, including any corruption, which is also returned.
fn show(path: &Path, cluster: Option<&str>, json: bool) -> Result<(), Failure> {
    let name = path.display().to_string();
    let unreadable = |error: StoreError| {
        if json {
            output::line(json!({ "path": name, "whole": false, "damage": error.to_string() }));
        }
        if is_terminal_input(&error) { Failure::usage(error) } else { Failure::store(error) }
    };
    let input = Input::open(path).and_then(|input| Ok((input.label, etcd::detect(input.reader)?)));
    let (label, (is_etcds, reader)) =
        input.map_err(|error| unreadable(StoreError::io("read", path, error)))?;
    if is_etcds {
        return show_etcds(path, reader, json);
    }
    let mut backup =
        BackupReader::new(SnapshotFile::new(reader), Path::new(&label)).map_err(unreadable)?;
    let is_store = backup.info().meta.codec == Store::CODEC;
    let found =
        content::read(&mut backup, false, |state| is_store.then(|| Summary::read(state).ok())?);
    let (sessions, summary) = found.clone().ok().flatten().unzip();
    let summary = summary.flatten();
    let verified = found.map(drop).map_err(Failure::store);
    let info = backup.info();
    let meta = &info.meta;
    let position = info.meta.position;
    let cluster = backup.cluster().or(cluster);
    let corruption = verified.as_ref().err().map(ToString::to_string);
    let instance = format!("{:032x}", meta.instance.0);
    let date = if is_stdin(path) { None } else { archive::date_of(path) };
    if json {
        output::line(json!({
            "date": date.map(|(date, _)| output::timestamp(date)),
            "path": name, "index": position.index.0, "term": position.term.0,
            "cluster": cluster, "instance": instance, "members": members(&meta.membership),
            "sessions": sessions, "terms": meta.terms.len(), "time_ns": meta.time.0,
            "machine_version": meta.machine_version, "codec": meta.codec, "size": info.size,
            "checksum": format!("{:08x}", info.checksum), "backup": backup.cluster().is_some(),
            "whole": corruption.is_none(), "damage": corruption, "stub": meta.is_stub(),
            "etcd": summary,
        }));
        return verified;
    }
    let kind = if backup.cluster().is_some() { "backup" } else { "snapshot" };
    output::line(format_args!("{kind} {name}"));
    if let Some((date, source)) = date {
        let date = text::date(date, clock::now());
        output::line(format_args!("  date       {date}, from the file's {source}"));
    }
    output::line(format_args!("  position   {position}"));
    output::line(format_args!("  cluster    {}", escaped(cluster.unwrap_or("not recorded"))));
    output::line(format_args!("  instance   {instance}"));
    for (row, member) in members(&meta.membership).iter().enumerate() {
        let title = if row == 0 { "members" } else { "" };
        let text = |key: &str| escaped(member[key].as_str().unwrap_or_default());
        let node = text("name");
        let address = text("address");
        let role = text("role");
        output::line(format_args!("  {title:<9}  `{node}` at {address}, {role}"));
    }
    let sessions = sessions.map_or_else(|| "unknown".to_owned(), |count| count.to_string());
    output::line(format_args!("  sessions   {sessions}"));
    output::line(format_args!("  terms      {} recorded", meta.terms.len()));
    output::line(format_args!(
        "  machine    version {}, encoded as `{}`",
        meta.machine_version,
        escaped(meta.machine_codec())
    ));
    if let Some(summary) = summary {
        output::line(format_args!("  etcd       {}", etcd::describe(&summary)));
    }
    if meta.is_stub() {
        output::line("  content    none: a stub for the state in the state machine's own files");
    }
    output::line(format_args!("  state      {} ({} bytes)", size::format(info.size), info.size));
    let checksum = match &corruption {
        None => "ok".to_owned(),
        Some(corruption) => format!("CORRUPT: {corruption}"),
    };
    output::line(format_args!("  checksum   {:08x}, {checksum}", info.checksum));
    verified
}

fn show_etcds(path: &Path, reader: impl Read, json: bool) -> Result<(), Failure> {
    let name = path.display().to_string();
    let found = etcd::import(path, reader, true, false, &|| false).map(|import| import.store);
    if json {
        let store = found.as_ref().ok();
        let corruption = found.as_ref().err();
        output::line(json!({
            "path": name, "whole": found.is_ok(), "damage": corruption.map(ToString::to_string),
            "etcd": store.map(Store::summary), "etcd_used_bytes": store.map(Store::used_bytes),
        }));
    } else if let Ok(store) = &found {
        output::line(format_args!("etcd snapshot {name}"));
        output::line(format_args!("  etcd       {}", etcd::describe(&store.summary())));
        output::line(format_args!("  counts as  {}", size::format(store.used_bytes())));
        output::line("  checksum   ok");
    }
    found.map(drop).map_err(|error| etcd::failure(&name, &error))
}

fn members(membership: &Membership) -> Vec<Value> {
    let member = |(id, node): (&skiff::core::NodeId, &skiff::core::Node)| {
        let role = if membership.is_voter(*id) { "voter" } else { "learner" };
        json!({
            "name": node.name, "address": node.address, "node": format!("{:032x}", id.0),
            "role": role,
        })
    };
    membership.nodes.iter().map(member).collect()
}
