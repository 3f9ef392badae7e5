//! Rejects a command that writes too much, before it fills the disk of every node.
//!
//! The pages that a command changes differ between nodes, because a compacted file has fuller
//! pages. So the limit applies to the *content*: the bytes of all rows and index entries, which are
//! the same in any layout. A command's *allowance* is its limit, or a share of the content if that
//! is more.
//!
//! A command must also end before it fills the disk, so its runs have a [`Budget`] of pages. In a
//! node's own file, an exceeded budget decides nothing. The command only moves to the next
//! [`Stage`]:
//!
//! 1. A command that changes few pages cannot add much, so it is accepted without a measurement.
//! 2. A larger command runs between two measurements, each of which reads the whole database. Its
//!    budget is so low that it would also pass the next stage.
//! 3. A still larger command runs on a *canonical copy*, which has the same layout on all nodes. It
//!    is rejected if it exceeds the budget there. Otherwise it runs in the node's file without one.
//!
//! For example, with a limit of 24 MiB and an empty database, a command that inserts 1 MiB runs
//! once. One that inserts 30 MiB is measured and rejected. One that inserts 1 GiB is ended at 61
//! MiB, on the copy.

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
    space::wait_for_space,
    writer::Writer,
};

/// A command may always add one part in this many of the content.
const SHARE: u64 = 4;
/// A byte of a page holds at most this much content, as [`MEASURE`] counts it.
const DENSITY_MAX: u64 = 2;
/// New entries take at most this many times the pages that they take in another layout, because a
/// split leaves pages at least a third full.
const LAYOUT_FACTOR: u64 = 3;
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

/// Selects the budget of a run. A `Usage` was measured before the command.
#[derive(Clone, Copy, Debug)]
pub(super) enum Stage {
    Unmeasured,
    Measured(Usage),
    OnCanonicalCopy(Usage),
    WithoutBudget(Usage),
}

impl Stage {
    const fn usage(self) -> Option<Usage> {
        match self {
            Self::Unmeasured => None,
            Self::Measured(usage) | Self::OnCanonicalCopy(usage) | Self::WithoutBudget(usage) => {
                Some(usage)
            }
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct WriteLimit {
    /// As the application has stated it.
    pub(super) bytes: u64,
    pub(super) command_bytes: u64,
    pub(super) stage: Stage,
}

impl WriteLimit {
    /// Runs an attempt. If that sets `exceeds_write_limit`, the caller must roll the transaction
    /// back. The budget was then exceeded, which is final only on the canonical copy.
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
        let mut attempt = match attempt {
            // SQLite takes a refused write for a full disk.
            Ok(_) | Err(Failure::Full) if meter.is_exceeded => return Ok(self.rejection()),
            attempt => attempt?,
        };
        if let Some(before) = self.stage.usage()
            && attempt.result.is_ok()
            && measure(&writer.db)?.content.saturating_sub(before.content) > self.allowance()
        {
            attempt.result = Err(Rejection::WriteLimit(self.bytes));
        }
        Ok(attempt)
    }

    fn allowance(self) -> u64 {
        let content = self.stage.usage().unwrap_or_default().content;
        self.bytes.saturating_add(self.command_bytes).max(content / SHARE)
    }

    fn budget(self) -> Budget {
        let allowance = self.allowance();
        let Usage { page_bytes, content } = self.stage.usage().unwrap_or_default();
        // With the content, only a command that rewrites most of the database pays for a copy.
        let in_own_file = allowance / DENSITY_MAX + content;
        let log_bytes = match self.stage {
            Stage::Unmeasured | Stage::Measured(_) => in_own_file,
            Stage::OnCanonicalCopy(_) => {
                // Every page may change and split, and new pages may be just under half full.
                let existing = page_bytes + content + OVERHEAD_BYTES;
                let allowed = allowance.saturating_mul(5) / 2;
                // Another node may have accepted the command in its own file.
                let accepted_elsewhere = in_own_file.saturating_mul(LAYOUT_FACTOR);
                existing.saturating_add(allowed.max(accepted_elsewhere))
            }
            Stage::WithoutBudget(_) => {
                return Budget { log_bytes: u64::MAX, temporary_bytes: u64::MAX };
            }
        };
        // Sorting may take two copies of what the database holds.
        Budget { log_bytes, temporary_bytes: allowance.saturating_add(2 * content) }
    }

    fn rejection<T>(self) -> Attempt<T> {
        let observed = Observed { exceeds_write_limit: true, ..Observed::default() };
        Attempt { result: Err(Rejection::WriteLimit(self.bytes)), observed }
    }
}

/// Applies a command alone, in as few stages as its result needs.
/// `is_large` tells that the command has already exceeded the smallest budget.
pub(super) fn apply_alone<A: Application>(
    writer: &mut Writer,
    command: &Command,
    is_large: bool,
) -> Fallible<Attempt<Accepted<A::Response>>> {
    let run = |writer: &mut Writer, stage| {
        alone(writer, |writer| attempt_command::<A>(writer, command, Mode::Alone(stage)))
    };
    if !is_large {
        let attempt = run(writer, Stage::Unmeasured)?;
        if !attempt.observed.exceeds_write_limit {
            return Ok(attempt);
        }
    }
    let usage = measure(&writer.db)?;
    let attempt = run(writer, Stage::Measured(usage))?;
    if attempt.result.is_err() {
        // The discarded pages may have taken most of the free space.
        writer.release_log()?;
    }
    if !attempt.observed.exceeds_write_limit {
        return Ok(attempt);
    }
    // A database that cannot be copied has no budget on any node.
    if let Some(mut copy) = wait_for_space(|| writer.canonical_copy())? {
        let stage = Stage::OnCanonicalCopy(measure(&copy.writer.db)?);
        let attempt = run(&mut copy.writer, stage)?;
        if matches!(attempt.result, Err(Rejection::WriteLimit(_))) {
            return Ok(attempt);
        }
    }
    run(writer, Stage::WithoutBudget(usage))
}

fn measure(db: &Connection) -> Fallible<Usage> {
    let mut select = db.prepare("SELECT name FROM main.sqlite_schema WHERE rootpage > 0")?;
    let names: Vec<String> = select.query_map([], |row| row.get(0))?.collect::<Result<_, _>>()?;
    let mut select = db.prepare(MEASURE)?;
    let mut usage = Usage::default();
    for name in names.iter().filter(|name| !OWN_TABLES.contains(&name.as_str())) {
        let (page_bytes, content): (u64, u64) = select.query_row([name], |row| row.try_into())?;
        usage.page_bytes += page_bytes;
        usage.content += content;
    }
    Ok(usage)
}
