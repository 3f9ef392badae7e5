//! Priorities for systemd's journal.
//!
//! The journal gives each line the priority `info`, unless the line starts with another, such as
//! `<4>` for a warning. The journal removes that prefix, so a JSON line stays valid.

use std::{
    io::{self, Write},
    sync::LazyLock,
};

use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

use crate::platform;

static IS_JOURNAL: LazyLock<bool> = LazyLock::new(platform::is_stderr_journal);

/// Puts the priority of each event before it, if stderr leads to the journal.
pub(super) struct WithPriority<M>(pub(super) M);

impl<'a, M: MakeWriter<'a>> MakeWriter<'a> for WithPriority<M> {
    type Writer = EventWriter<M::Writer>;

    fn make_writer(&'a self) -> Self::Writer {
        EventWriter { inner: self.0.make_writer(), prefix: "" }
    }

    fn make_writer_for(&'a self, event: &Metadata<'_>) -> Self::Writer {
        EventWriter { inner: self.0.make_writer(), prefix: prefix(*event.level()) }
    }
}

/// Writes one event. `tracing` passes a whole event to each `write`.
pub(super) struct EventWriter<W> {
    inner: W,
    prefix: &'static str,
}

impl<W: Write> Write for EventWriter<W> {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        // With two writes, another thread's line could come between the prefix and the event.
        self.inner.write_all(&[self.prefix.as_bytes(), event].concat())?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

/// Puts the priority before each line of `text`, if stderr leads to the journal.
pub(super) fn with_priority(level: Level, text: &str) -> String {
    let prefix = prefix(level);
    let lines: Vec<String> = text.split('\n').map(|line| format!("{prefix}{line}")).collect();
    lines.join("\n")
}

/// The syslog priority of `level`; empty unless stderr leads to the journal.
fn prefix(level: Level) -> &'static str {
    match level {
        _ if !*IS_JOURNAL => "",
        Level::ERROR => "<3>",
        Level::WARN => "<4>",
        Level::INFO => "<6>",
        _ => "<7>",
    }
}
