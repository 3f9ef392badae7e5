//! Rejects a command that writes too much, before it fills the disk of every node.
//!
//! The pages that a command changes differ between nodes, because a compacted file has fuller
//! pages. So the limit applies to the *content*: the bytes of all rows and index entries, which are
//! the same in any layout. A command's *allowance* is its limit, or a share of the content if that
//! is more.
//!
//! Measuring the content reads the whole database. But a command that changes few pages cannot add
//! much, so it first runs with a [`Budget`] that proves it to be within its allowance. Only a
//! command that exceeds this budget runs again, between two measurements. The share keeps the cost
//! of those measurements in proportion to the command's own work.
//!
//! The measured run has a budget too, which ends a command that would fill the disk before the
//! second measurement. No layout needs that much space for content within the allowance.
//!
//! For example, with a limit of 24 MiB and an empty database, a command that inserts 1 MiB runs
//! once. One that inserts 30 MiB is measured and rejected. One that inserts 1 GiB is ended at 61
//! MiB.

use std::mem;

use rusqlite::Connection;

use super::attempt::{Accepted, Attempt, Command, Mode, alone, attempt_command};
use crate::{
    application::Application,
    catalog::OWN_TABLES,
    failure::{Failure, Fallible},
    meter::{Budget, Meter},
    rejection::Rejection,
    sandbox::Observed,
    writer::Writer,
};

/// A command may always add one part in this many of the content.
const SHARE: u64 = 4;
/// A byte of a page holds at most this much content, as [`MEASURE`] counts it.
const DENSITY_MAX: u64 = 2;
/// A byte of content takes fewer bytes of pages, since SQLite merges pages that are a third full.
const SPARSENESS_MAX: u64 = 8;
/// Covers the pages of the schema and of SQLite's bookkeeping, however low the limit is.
const OVERHEAD_BYTES: u64 = 1 << 20;

/// The pages and the content of a table or index. The content includes the overhead that is the
/// same in any layout: whole overflow pages, 6 bytes for each entry, and half of the root page. The
/// inner pages of a table have no payload, and do not count. Results depend on this formula, so it
/// must never change. The prefix `temp` keeps a table of the application from hiding `dbstat`.
const MEASURE: &str = "
    SELECT coalesce(sum(pgsize), 0), coalesce(sum((path = '/') * pgsize / 2 + CASE
        WHEN pagetype = 'overflow' THEN pgsize
        WHEN payload > 0 THEN payload + 6 * ncell ELSE 0 END), 0)
    FROM temp.dbstat('main') WHERE name = ?";

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    page_bytes: u64,
    content: u64,
}

/// What is known about the content before a command.
#[derive(Clone, Copy, Debug)]
pub(super) enum Content {
    AtLeast(u64),
    Measured(Usage),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct WriteLimit {
    /// As the application has stated it.
    pub(super) bytes: u64,
    pub(super) command_bytes: u64,
    pub(super) content: Content,
}

impl WriteLimit {
    /// Runs an attempt. If that sets `exceeds_write_limit`, the caller must roll the transaction
    /// back, and the rejection is final only if the content was measured.
    pub(super) fn enforce<T>(
        self,
        writer: &mut Writer,
        attempt: impl FnOnce(&mut Writer) -> Fallible<Attempt<T>>,
    ) -> Fallible<Attempt<T>> {
        let budget = self.budget();
        *writer.db.meter() = Meter::new(budget);
        let attempt = attempt(writer).and_then(|attempt| {
            // The meter has not seen the changed pages that are still in the cache.
            let written = writer.db.meter().log_bytes();
            if written + writer.db.cache_bytes() > budget.log_bytes {
                writer.db.cache_flush()?;
            }
            Ok(attempt)
        });
        let meter = mem::take(&mut *writer.db.meter());
        let attempt = match attempt {
            // SQLite takes a refused write for a full disk.
            Ok(_) | Err(Failure::Full) if meter.is_exceeded => return Ok(self.rejection()),
            attempt => attempt?,
        };
        if let Content::Measured(before) = self.content
            && attempt.result.is_ok()
            && measure(&writer.db)?.content.saturating_sub(before.content) > self.allowance()
        {
            return Ok(self.rejection());
        }
        Ok(attempt)
    }

    fn allowance(self) -> u64 {
        let (Content::AtLeast(content) | Content::Measured(Usage { content, .. })) = self.content;
        self.bytes.saturating_add(self.command_bytes).max(content / SHARE)
    }

    fn budget(self) -> Budget {
        let allowance = self.allowance();
        // Sorting may take two copies of what the database holds.
        let temporary = |content: u64| allowance.saturating_add(2 * content);
        match self.content {
            Content::AtLeast(content) => {
                Budget { log_bytes: allowance / DENSITY_MAX, temporary_bytes: temporary(content) }
            }
            Content::Measured(Usage { page_bytes, content }) => {
                // Every page may change and split, and new pages may be just under half full.
                let existing = page_bytes + content + OVERHEAD_BYTES;
                let new = allowance.saturating_mul(5) / 2;
                Budget { log_bytes: existing + new, temporary_bytes: temporary(content) }
            }
        }
    }

    fn rejection<T>(self) -> Attempt<T> {
        let observed = Observed { exceeds_write_limit: true, ..Observed::default() };
        Attempt { result: Err(Rejection::WriteLimit(self.bytes)), observed }
    }
}

/// Applies a command alone, and learns only as much about the content as its result needs.
/// `is_large` tells that the command has already exceeded the smallest budget.
pub(super) fn apply_alone<A: Application>(
    writer: &mut Writer,
    command: &Command,
    is_large: bool,
) -> Fallible<Attempt<Accepted<A::Response>>> {
    let run = |writer: &mut Writer, content| {
        alone(writer, |writer| attempt_command::<A>(writer, command, Mode::Alone(content)))
    };
    // Most commands that run alone are small, and need not even the estimate.
    if !is_large {
        let attempt = run(writer, Content::AtLeast(0))?;
        if !attempt.observed.exceeds_write_limit {
            return Ok(attempt);
        }
    }
    let attempt = run(writer, Content::AtLeast(least_content(writer)?))?;
    if !attempt.observed.exceeds_write_limit {
        return Ok(attempt);
    }
    let attempt = run(writer, Content::Measured(measure(&writer.db)?))?;
    if attempt.observed.exceeds_write_limit {
        // The discarded pages may have taken most of the free space.
        writer.release_log()?;
    }
    Ok(attempt)
}

/// A lower bound of the content, for which no table of the application is read.
fn least_content(writer: &Writer) -> Fallible<u64> {
    let others = usage_of(&writer.db, OWN_TABLES.into_iter().chain(["sqlite_schema"]))?;
    // The file also has a map with a few bytes for each page, even a free one.
    let bookkeeping = 8 * writer.space.size.pages as u64;
    Ok(writer.space.used_bytes().saturating_sub(others.page_bytes + bookkeeping) / SPARSENESS_MAX)
}

fn measure(db: &Connection) -> Fallible<Usage> {
    let mut select = db.prepare("SELECT name FROM main.sqlite_schema WHERE rootpage > 0")?;
    let names: Vec<String> = select.query_map([], |row| row.get(0))?.collect::<Result<_, _>>()?;
    usage_of(db, names.iter().map(String::as_str).filter(|name| !OWN_TABLES.contains(name)))
}

fn usage_of<'n>(db: &Connection, names: impl Iterator<Item = &'n str>) -> Fallible<Usage> {
    let mut select = db.prepare(MEASURE)?;
    let mut usage = Usage::default();
    for name in names {
        let (page_bytes, content): (u64, u64) = select.query_row([name], |row| row.try_into())?;
        usage.page_bytes += page_bytes;
        usage.content += content;
    }
    Ok(usage)
}
