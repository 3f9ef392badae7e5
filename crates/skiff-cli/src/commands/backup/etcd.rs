//! Reads snapshots in etcd's format.

use std::{
    fs::File,
    io::{self, Cursor, Read},
    path::Path,
};

use skiff_etcd::{Import, ImportError, Summary};

use super::{pipe::is_stdin, tracked::Tracked};
use crate::{error::Failure, output::Progress};

/// Returns whether the input has etcd's format, and the whole input.
pub(crate) fn detect<R: Read>(mut input: R) -> io::Result<(bool, impl Read + use<R>)> {
    let mut prefix = Vec::new();
    input.by_ref().take(Import::PREFIX_BYTES as u64).read_to_end(&mut prefix)?;
    // A pipe cannot be rewound, so put the prefix back in front of the rest.
    Ok((Import::recognizes(&prefix), Cursor::new(prefix).chain(input)))
}

/// Reads the input that was opened at `path`. A pipe is first copied to a temporary file.
pub(crate) fn import(
    path: &Path,
    input: impl Read,
    requires_hash: bool,
    is_quiet: bool,
    is_interrupted: &dyn Fn() -> bool,
) -> Result<Import, ImportError> {
    let progress = &Progress::start("reading", is_quiet);
    // The import makes two passes, so it needs a file in which it can seek.
    let file = if path.is_file() && !is_stdin(path) { File::open(path)? } else { spool(input)? };
    progress.update("reading (two passes)", 0, 2 * file.metadata()?.len());
    Import::read(Tracked { file, progress, is_interrupted }, requires_hash)
}

fn spool(mut input: impl Read) -> io::Result<File> {
    let copied = tempfile::tempfile().and_then(|mut to| io::copy(&mut input, &mut to).map(|_| to));
    copied.map_err(|error| {
        io::Error::other(format!("cannot copy it to a temporary file: {error}; check TMPDIR"))
    })
}

pub(crate) fn failure(label: &str, error: &ImportError) -> Failure {
    let message = format!("cannot use {label}: {error}");
    match error {
        ImportError::NoHash => Failure::corrupt(format_args!(
            "{message}, or accept the risk with `skiff restore --skip-hash-check`"
        )),
        ImportError::Corrupt { .. } | ImportError::CorruptAlarm => Failure::corrupt(message),
        _ => Failure::failed(message),
    }
}

pub(crate) fn describe(summary: &Summary) -> String {
    let Summary { revision, keys, leases, users, roles, .. } = summary;
    let auth = if summary.auth_enabled { "on" } else { "off" };
    format!(
        "revision {revision}, keys {keys}, leases {leases}, users {users}, roles {roles}, \
         authentication {auth}"
    )
}
