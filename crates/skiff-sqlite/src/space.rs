//! Returns disk space, bounds the write-ahead log, and waits while the disk is full.
//!
//! Deleted rows leave free pages inside the file. A node on a full volume refuses writes, so it would
//! never reuse them. The writer therefore moves pages from the end of the file into the free ones,
//! in small steps between batches, and SQLite then truncates the file.
//!
//! SQLite can restart its write-ahead log only at a moment without readers. Above [`LOG_LIMIT`], the
//! writer waits briefly for that moment, and [new queries](crate::readers) wait for the running ones.

use std::{
    fs,
    time::{Duration, Instant},
};

pub(crate) use rusqlite::wal::CheckpointMode;
use rusqlite::{Connection, ErrorCode, MAIN_DB};
use skiff::internal::SpaceWait;

use crate::{
    failure::{Failure, Fallible},
    file::File,
    pages::Pages,
    statement::own,
    writer::Writer,
};

/// The size of the write-ahead log above which readers are drained.
pub(crate) const LOG_LIMIT: u64 = 16 << 20;
/// The longest time that commands wait for readers.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(250);
/// The wait for a lock that another program holds. It is rusqlite's default.
const BUSY_TIMEOUT: Duration = Duration::from_secs(5);

/// With less free space, a node may be unable to save its feed's history or a stub.
const VOLUME_FULL_BYTES: u64 = 2 << 20;
/// Fewer free bytes stay in the file, for the next inserts.
const FREE_BYTES_MIN: u64 = 2 << 20;
/// A step of this many pages needs little space in the write-ahead log.
const VACUUM_STEP: &str = "PRAGMA main.incremental_vacuum(256)";
/// The time for such steps in each call, during which commands wait.
const VACUUM_TIME: Duration = Duration::from_millis(50);

/// A failed compaction may have filled the disk for a moment, so it is not repeated sooner.
const COMPACTION_RETRY: Duration = Duration::from_secs(10);

/// The values of `PRAGMA auto_vacuum`.
const NEVER_VACUUMS: i64 = 0;
const VACUUMS_AT_COMMIT: i64 = 1;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Size {
    pub(crate) pages: usize,
    pub(crate) free_pages: usize,
}

#[derive(Debug)]
pub(crate) struct Space {
    pub(crate) page_bytes: usize,
    /// As of the last commit.
    pub(crate) size: Size,
    /// `false` for a file that release 0.1.1 or another program has created.
    pub(crate) can_shrink: bool,
    /// The file shrinks with the next complete checkpoint of the write-ahead log.
    awaits_truncation: bool,
    /// The size of the write-ahead log at which commands next wait for readers.
    drain_at: u64,
    compaction_failed_at: Option<Instant>,
    /// Another attempt would only make commands wait again.
    has_copy_differed: bool,
}

impl Size {
    pub(crate) fn of(db: &Connection) -> Fallible<Self> {
        let number = |pragma| db.prepare_cached(pragma)?.query_row([], |row| row.get(0));
        Ok(Self {
            pages: number(own!("PRAGMA main.page_count"))?,
            free_pages: number(own!("PRAGMA main.freelist_count"))?,
        })
    }

    const fn used_pages(self) -> usize {
        self.pages.saturating_sub(self.free_pages)
    }
}

impl Space {
    pub(crate) fn of(db: &Connection) -> Fallible<Self> {
        Ok(Self {
            size: Size::of(db)?,
            page_bytes: db.query_row("PRAGMA main.page_size", [], |row| row.get(0))?,
            can_shrink: vacuum_mode(db)? != NEVER_VACUUMS,
            awaits_truncation: false,
            drain_at: LOG_LIMIT,
            compaction_failed_at: None,
            has_copy_differed: false,
        })
    }

    /// The bytes for the quota: the used pages, which include the emitted items since the last
    /// checkpoint, and the write-ahead log beyond its limit.
    pub(crate) fn usage(&self, pages: &Pages) -> u64 {
        self.used_bytes() + pages.log_bytes().saturating_sub(LOG_LIMIT)
    }

    /// Whether a file that cannot shrink is worth a copy that can. Commands wait for that copy, and
    /// it needs space, so it is made only once at least half of the file is free.
    pub(crate) fn needs_compaction(&self) -> bool {
        !self.can_shrink
            && !self.has_copy_differed
            && self.has_free_pages()
            && self.size.free_pages >= self.size.used_pages()
            && self.compaction_failed_at.is_none_or(|at| at.elapsed() > COMPACTION_RETRY)
    }

    pub(crate) fn compaction_failed(&mut self, failure: &Failure) {
        self.has_copy_differed = matches!(failure, Failure::CopyDiffers);
        self.compaction_failed_at = Some(Instant::now());
    }

    const fn used_bytes(&self) -> u64 {
        self.size.used_pages() as u64 * self.page_bytes as u64
    }

    const fn has_free_pages(&self) -> bool {
        self.size.free_pages as u64 * self.page_bytes as u64 >= FREE_BYTES_MIN
    }
}

impl Writer {
    pub(crate) fn usage(&self) -> u64 {
        self.space.usage(self.db.pages())
    }

    /// Call it after each batch.
    pub(crate) fn limit_log(&mut self) -> Fallible {
        let bytes = self.db.pages().log_bytes();
        if bytes <= LOG_LIMIT {
            self.space.drain_at = LOG_LIMIT;
        } else if bytes > self.space.drain_at && !self.truncate_log(DRAIN_TIMEOUT)? {
            // The reader may be a long one, such as a snapshot, so commands wait ever more rarely.
            self.space.drain_at = 2 * bytes;
            tracing::warn!(target: "skiff::sqlite", mebibytes = bytes >> 20,
                "SQLite's write-ahead log grows, because a view, a query or a snapshot is still \
                 reading; it shrinks when they have ended");
        }
        Ok(())
    }

    /// Empties the write-ahead log, unless a reader needs it.
    pub(crate) fn release_log(&mut self) -> Fallible {
        self.truncate_log(Duration::ZERO).map(drop)
    }

    /// Returns some unused space to the volume. Call it at intervals.
    pub(crate) fn reclaim(&mut self, file: &File) -> Fallible {
        // The file also has the pages of rejected commands, which the committed size leaves out.
        let log = self.db.path().and_then(|path| fs::metadata(format!("{path}-wal")).ok());
        let log_bytes = log.map_or(0, |log| log.len()).max(self.db.pages().log_bytes());
        if log_bytes > LOG_LIMIT || (log_bytes > 0 && self.can_relieve_volume(file)) {
            self.release_log()?;
        }
        let began = Instant::now();
        // Once begun, it frees all pages. It pauses while a reader keeps the log from restarting.
        let mut is_due = self.space.can_shrink && self.space.has_free_pages();
        while is_due && self.db.pages().log_bytes() <= LOG_LIMIT {
            self.transaction(|db| {
                let mut vacuum = db.prepare(VACUUM_STEP)?;
                let mut pages = vacuum.query([])?;
                while pages.next()?.is_some() {}
                Ok(())
            })?;
            self.space.awaits_truncation = true;
            is_due = self.space.size.free_pages > 0 && began.elapsed() < VACUUM_TIME;
        }
        if self.space.awaits_truncation {
            let progress = checkpoint(&self.db, CheckpointMode::PASSIVE)?;
            self.space.awaits_truncation = progress.moved < progress.frames;
        }
        Ok(())
    }

    /// Whether the volume is full, and emptying the log would succeed. A full node accepts no command
    /// that would do that. An attempt that fails could take the last free blocks for the file.
    fn can_relieve_volume(&self, file: &File) -> bool {
        let Some(free) = file.free_bytes().filter(|free| *free < VOLUME_FULL_BYTES) else {
            return false;
        };
        let needed = self.space.size.pages as u64 * self.space.page_bytes as u64;
        let present = fs::metadata(file.path()).map_or(0, |metadata| metadata.len());
        needed <= present + free && file.readers.are_idle()
    }

    /// Returns whether the log is empty now.
    fn truncate_log(&mut self, timeout: Duration) -> Fallible<bool> {
        self.db.busy_timeout(timeout)?;
        let result = self.db.wal_checkpoint_v2(Some(MAIN_DB), CheckpointMode::TRUNCATE);
        self.db.busy_timeout(BUSY_TIMEOUT)?;
        let Err(error) = result else {
            self.db.pages().log_truncated();
            return Ok(true);
        };
        match error.sqlite_error_code() {
            // The file may have to grow before the log can shrink.
            Some(ErrorCode::DatabaseBusy | ErrorCode::DiskFull) => Ok(false),
            _ => Err(error.into()),
        }
    }
}

/// The state of the write-ahead log after a checkpoint.
pub(crate) struct LogProgress {
    pub(crate) frames: usize,
    /// The frames that the database file has too.
    moved: usize,
}

pub(crate) fn checkpoint(db: &Connection, mode: CheckpointMode) -> Fallible<LogProgress> {
    let (frames, moved) = db.wal_checkpoint_v2(Some(MAIN_DB), mode)?;
    Ok(LogProgress {
        frames: usize::try_from(frames).unwrap_or(0),
        moved: usize::try_from(moved).unwrap_or(0),
    })
}

/// An adopted database may be set to move pages during each commit, which is too late for the seal.
pub(crate) fn vacuum_only_on_request(db: &Connection) -> Fallible {
    if vacuum_mode(db)? == VACUUMS_AT_COMMIT {
        db.execute_batch("PRAGMA main.auto_vacuum = INCREMENTAL")?;
    }
    Ok(())
}

fn vacuum_mode(db: &Connection) -> Fallible<i64> {
    Ok(db.query_row("PRAGMA main.auto_vacuum", [], |row| row.get(0))?)
}

/// Repeats `attempt` for as long as it finds the disk full, or until the node stops.
pub(crate) fn wait_for_space<T>(mut attempt: impl FnMut() -> Fallible<T>) -> Fallible<T> {
    let mut wait = SpaceWait::default();
    loop {
        match attempt() {
            Err(Failure::Full) if wait.pause() => {}
            result => return result,
        }
    }
}
