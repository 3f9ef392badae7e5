//! `skiff snapshot inspect`: describes and verifies a snapshot or backup.

use std::{
    io::{self, ErrorKind, Read},
    path::{Path, PathBuf},
};

use bytes::{Buf, Bytes};
use serde_json::{Value, json};
use skiff::{Sessions, core::Membership, storage::StoreError};
use skiff_wal::{backup::BackupReader, inspect::inspect};

use crate::{
    clock,
    commands::backup::{Input, archive, is_stdin},
    error::{Exit, Failure},
    output::{self, Progress, escaped, text},
    parse::size,
};

/// The session table is decoded before the checksum is known, so its declared size is not trusted.
const SESSION_BYTES_MAX: u64 = 256 << 20;

type Backup = BackupReader<Box<dyn Read + Send>>;

pub(super) fn run(path: &Path, json: bool) -> Result<(), Failure> {
    let (files, cluster) = files_at(path)?;
    let errors: Vec<_> =
        files.iter().filter_map(|file| show(file, cluster.as_deref(), json).err()).collect();
    if errors.is_empty() {
        return Ok(());
    }
    let exit = match errors.iter().any(StoreError::is_damage) {
        true => Exit::Corrupt,
        false if errors.iter().any(is_terminal_input) => Exit::Usage,
        false => Exit::Failed,
    };
    let messages: Vec<String> = errors.iter().map(ToString::to_string).collect();
    Err(Failure::new(exit, messages.join("; ")))
}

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
fn show(path: &Path, cluster: Option<&str>, json: bool) -> Result<(), StoreError> {
    let name = path.display().to_string();
    let input = Input::open(path).map_err(|error| StoreError::io("read", path, error));
    let opened = input.and_then(|input| {
        Backup::new(Box::new(skiff_etcd::SnapshotFile::new(input.reader)), Path::new(&input.label))
    });
    let mut backup = match opened {
        Ok(backup) => backup,
        Err(error) => {
            if json {
                output::line(json!({ "path": name, "whole": false, "damage": error.to_string() }));
            }
            return Err(error);
        }
    };
    let verified = verify(&mut backup);
    let (sessions, verified) = (verified.clone().ok().flatten(), verified.map(drop));
    let info = backup.info();
    let (meta, position) = (&info.meta, info.meta.position);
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
        let (node, address, role) = (text("name"), text("address"), text("role"));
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
    if meta.is_stub() {
        output::line("  content    none: a stub for the state in the state machine's own files");
    }
    output::line(format_args!("  size       {} ({} bytes)", size::format(info.size), info.size));
    let checksum = match &corruption {
        None => "ok".to_owned(),
        Some(corruption) => format!("CORRUPT: {corruption}"),
    };
    output::line(format_args!("  checksum   {:08x}, {checksum}", info.checksum));
    verified
}

/// Reads all of the content. Returns the number of client sessions, unless their table is
/// unreadable.
fn verify(backup: &mut Backup) -> Result<Option<usize>, StoreError> {
    // A cluster's initial snapshot has no sessions.
    let is_initial = backup.info().meta.position.index.0 <= 1;
    let progress = Progress::start("verifying", false);
    let mut content = Content { backup, progress, chunk: Bytes::new(), offset: 0, end: None };
    let sessions = match is_initial {
        true => Some(0),
        false => Sessions::read_head(&mut (&mut content).take(SESSION_BYTES_MAX))
            .ok()
            .map(|sessions| sessions.len()),
    };
    loop {
        match content.end.take() {
            Some(result) => return result.map(|()| sessions),
            None => content.advance(),
        }
    }
}

/// Adapts a backup to [`Read`]. An error ends the stream, and is kept in `end`.
struct Content<'a> {
    backup: &'a mut Backup,
    progress: Progress,
    chunk: Bytes,
    offset: u64,
    end: Option<Result<(), StoreError>>,
}

impl Content<'_> {
    fn advance(&mut self) {
        match self.backup.next_chunk() {
            Ok(chunk) if !chunk.is_empty() => {
                self.offset += chunk.len() as u64;
                self.progress.update("verifying", self.offset, self.backup.info().size);
                self.chunk = chunk;
            }
            end => self.end = Some(end.map(drop)),
        }
    }
}

impl Read for Content<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.chunk.is_empty() && self.end.is_none() {
            self.advance();
        }
        (&mut self.chunk).reader().read(buffer)
    }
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
