//! Snapshots in parts.
//!
//! A JavaScript string is limited to about 512 MiB, and so is a snapshot that is one JSON value.
//! A snapshot in parts is a sequence of lines instead, which cross to and from JavaScript one chunk
//! at a time:
//!
//! ```text
//! $skiff.parts 1
//! null
//! ["a",1]
//! ["b",2]
//! ```
//!
//! The first line is not JSON, so no whole snapshot starts with it, and a reader that expects one
//! fails instead of loading a wrong state. The second line is the *head*, which is `null` or holds
//! the lock table. Each further line is a part.

use std::{
    io::{self, BufRead, BufReader, Read, Write},
    path::Path,
    sync::Arc,
};

use serde::Deserialize;
use serde_json::value::RawValue;
use skiff::{Index, MachineError, SnapshotWriter};

use super::{
    answer::{checked, read},
    job::Job,
    link::Link,
    spool::Spool,
};

pub(crate) const MAGIC: &str = "$skiff.parts 1\n";

/// A chunk for JavaScript ends with the part that reaches this size. Parsing it blocks the event
/// loop.
const CHUNK_BYTES: usize = 256 << 10;

/// The answer to [`Job::OpenParts`].
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Opened {
    /// The head's JSON text.
    head: String,
    /// Whether the parts come from a view of the state, which later commands do not change.
    is_view: bool,
}

/// The parts of one snapshot, which JavaScript encodes on demand.
struct Source {
    link: Arc<Link>,
    ticket: u32,
}

impl Source {
    /// The lines of the next parts, or `None` after the last.
    fn next_chunk(&self) -> Result<Option<String>, MachineError> {
        // A view is read while the state machine has other jobs, so the answer needs a ticket.
        let answer = self.link.expect(Some(self.ticket));
        self.link.put(Job::NextParts { ticket: self.ticket });
        let lines = answer.wait()?;
        checked(&lines)?;
        Ok(Some(lines).filter(|lines| !lines.is_empty()))
    }
}

impl Drop for Source {
    /// Lets the program release its view, also if the snapshot was cancelled.
    fn drop(&mut self) {
        self.link.put(Job::CloseParts { ticket: self.ticket });
    }
}

/// Starts a snapshot. `directory` is the node's data directory, if it has one.
pub(crate) fn snapshot(
    link: &Arc<Link>,
    ticket: u32,
    directory: Option<&Path>,
) -> Result<SnapshotWriter, MachineError> {
    let source = Source { link: Arc::clone(link), ticket };
    let Opened { head, is_view } = read(&link.ask(Job::OpenParts { ticket })?)?;
    let start = format!("{MAGIC}{head}\n");
    if is_view {
        return Ok(Box::new(move |to: &mut dyn Write| {
            to.write_all(start.as_bytes())?;
            while let Some(lines) =
                source.next_chunk().map_err(|error| io::Error::other(error.reason))?
            {
                to.write_all(lines.as_bytes())?;
            }
            Ok(())
        }));
    }
    // Commands resume when this returns, so the live state must be read to its end first. They
    // cannot wait for the writer instead, whose pace a remote backup may set.
    let mut spool = Spool::Memory(start.into_bytes());
    while let Some(lines) = source.next_chunk()? {
        spool.append(lines.as_bytes(), directory).map_err(|error| {
            MachineError::new(format!(
                "cannot write the spool file, a temporary copy of the snapshot's parts ({error}): \
                 free space in either directory, or return a function from \
                 options.snapshotParts, which needs no spool file"
            ))
        })?;
    }
    Ok(Box::new(move |to: &mut dyn Write| spool.copy_to(to)))
}

/// Restores from the lines after [`MAGIC`], which this `version` of the program wrote. The state
/// includes the entries up to `index`.
pub(crate) fn restore(
    link: &Link,
    from: &mut dyn Read,
    version: u32,
    index: Index,
) -> Result<(), MachineError> {
    let run = |job| link.ask(job).and_then(|text| checked(&text));
    let mut lines = BufReader::with_capacity(CHUNK_BYTES, from);
    let head = next_value(&mut lines)?
        .ok_or_else(|| MachineError::new("the snapshot in parts ends before its head"))?;
    run(Job::BeginRestore { head, version, index: index.0 })?;
    loop {
        let parts = next_values(&mut lines)?;
        if parts.is_empty() {
            return run(Job::EndRestore { index: index.0 });
        }
        run(Job::RestoreParts { parts })?;
    }
}

/// The next chunk of parts, which is empty at the end.
fn next_values(lines: &mut impl BufRead) -> Result<Vec<Box<RawValue>>, MachineError> {
    let mut parts = Vec::new();
    let mut bytes = 0;
    while bytes < CHUNK_BYTES
        && let Some(part) = next_value(lines)?
    {
        bytes += part.get().len();
        parts.push(part);
    }
    Ok(parts)
}

fn next_value(lines: &mut impl BufRead) -> Result<Option<Box<RawValue>>, MachineError> {
    let mut line = String::new();
    if lines.read_line(&mut line)? == 0 {
        return Ok(None);
    }
    serde_json::from_str(&line).map(Some).map_err(MachineError::new)
}
