//! Opens a log: creates a new one, or recovers an existing one, syncs its tail and writes a marker.
//!
//! The file IDENTITY names the node that owns the directory, and has its *boot counter*, the number
//! of its starts. SYNCED and IDENTITY both record a *watermark*, a batch that is known to be
//! synced. TAIL is a copy of the last batch's pages, which protects their data while a start
//! rewrites them. The *open marker* is a batch without entries, which shows that the batch before
//! it was synced.
//!
//! A node that *rejoins* its cluster takes a new node ID and an empty log. Its old files are
//! *quarantined*: renamed with a numbered prefix, and not deleted.
//!
//! Opening can itself be interrupted, so IDENTITY records which procedure the next start must
//! follow:
//!
//! - With a quarantine number (`aside`), the other files belong to a previous node and must be
//!   renamed.
//! - With a boot counter of zero, the log was never complete and is created again.
//! - Otherwise the log must exist, and its absence is data loss.
//!
//! For example, a crash interrupts the first start after it has created a segment. IDENTITY still
//! has a boot counter of zero, so the second start deletes that segment instead of reporting a log
//! without batches as corrupt.

use std::sync::Arc;

use skiff_core::{Entry, HardState, Index, LogTime, Position};
use skiff_storage::{
    Identity, LogReader, OnLostData, Opening, Recovered, Remark, Standing, StoreError,
};

use crate::{
    directory::{Directory, files::Files, quarantine},
    disk::Disk,
    format::{
        batch::BatchHeader,
        identity::{self, IdentityFile},
        location::{Alignment, Place},
        segment::{self, FIRST_BATCH, FORMAT, Segment, SegmentRequest},
        synced::{SyncedFile, Watermark},
    },
    inspect::ReadOnlyDisk,
    read::reader::{Shared, Visible},
    recovery::{
        self, Recovery,
        last_batch::{IsExpendable, NONE_EXPENDABLE},
        repair,
        tail_copy::{self, TailCopy},
    },
    snapshot::Snapshots,
    write::{
        allocator::{Allocator, OnDemand},
        group_commit::Group,
        log::{Log, Options},
    },
};

/// An open log with its recovered state.
#[derive(Debug)]
pub struct Opened<D: Disk> {
    /// The directory's owner.
    pub identity: Identity,
    /// The summary of the log at the time of opening.
    pub recovered: Recovered,
    /// The log.
    pub log: Log<D>,
    /// The snapshots in the same directory.
    pub snapshots: Snapshots<D>,
}

/// The user of a log.
#[derive(Clone, Copy)]
pub(crate) enum Owner {
    Node,
    /// A host's journal, some of whose entries are expendable.
    Journal(IsExpendable),
}

impl<D: Disk> Log<D> {
    /// Opens the log in the directory, or creates one if the directory never held a log.
    ///
    /// # Errors
    ///
    /// If the directory is in use, belongs to another node or cluster, has a newer format, or has
    /// lost synced data. The data is unchanged in these cases.
    pub fn open(disk: D, opening: &Opening, options: Options) -> Result<Opened<D>, StoreError> {
        let allocator = Box::new(OnDemand::new(disk.clone()));
        Self::open_with(disk, opening, options, allocator, Owner::Node)
    }

    /// Like `open`, with the given allocator. Locks the directory, and chooses between resuming a
    /// quarantine, rejoining, recovering the log and creating one.
    pub(crate) fn open_with(
        disk: D,
        opening: &Opening,
        options: Options,
        allocator: Box<dyn Allocator<D>>,
        owner: Owner,
    ) -> Result<Opened<D>, StoreError> {
        let setup =
            Setup { directory: Arc::new(Directory::lock(disk.clone())?), options, allocator };
        let found = identity::read_with_format(&disk);
        // Any other error from IDENTITY waits until the formats of the other files have been
        // checked. A caller may answer corruption with a quarantine, which must not hit a newer
        // version's files.
        if let Err(error @ StoreError::NewerFormat { .. }) = found {
            return Err(error);
        }
        let log = found.as_ref().ok().and_then(Option::as_ref).map(|(stored, _)| stored.log);
        // A crash may have interrupted an earlier start while it rewrote the last batch. `view`
        // then shows those pages from their copy in TAIL, if it is intact and of this log.
        let copy = tail_copy::read(&disk)?.filter(|copy| Some(copy.log) == log);
        let view = ReadOnlyDisk::new(disk.clone()).with_copy(copy);
        let files = Files::find(&view)?;
        files.check_format(&view)?;
        let (stored, format) =
            found?.map_or((None, FORMAT), |(stored, format)| (Some(stored), format));
        // An interrupted quarantine comes first, because the remaining files are not this node's.
        // This return and the next skip the remarks on foreign files; the next start makes them.
        if let Some(pending) = stored.as_ref().filter(|stored| stored.aside > 0) {
            return quarantine_and_create(
                setup,
                resumed_identity(opening, pending)?,
                pending.aside,
            );
        }
        // A node that was removed, or whose state has diverged, can return only as a new node.
        let is_out = |stored: &&IdentityFile| stored.identity.standing.is_out();
        if let Some(removed) = stored.as_ref().filter(is_out).filter(|_| opening.rejoin) {
            // The node keeps its name, but the other members see a new node.
            let name = opening.reopen(&removed.identity)?.name;
            return rejoin(setup, Identity { name, ..opening.fresh() });
        }
        let mut opened = match stored {
            Some(stored) if stored.identity.boot > 0 => {
                reopen(setup, opening, &stored, format, &view, &files, owner)
            }
            // Creation writes IDENTITY first, so no crash leaves this state. A new log here would
            // hide the loss of a member's votes and entries.
            None if files.was_used() => {
                let reason = "IDENTITY is missing, but log or snapshot files exist".to_owned();
                Err(StoreError::Lost { path: disk.path(""), reason })
            }
            // A node that rejoins after data loss was interrupted while it created its log. It
            // keeps its new node ID, which other members may know, and the instance (the lifetime
            // of the cluster) that it must rejoin.
            Some(stored) if stored.identity.instance.is_some() => {
                create(setup, resumed_identity(opening, &stored)?, &files)
            }
            // The directory is new, or a node without an instance was interrupted while it created
            // its log. That includes a removed or diverged node that rejoins: it starts like a new
            // node, and no peer has seen its new ID yet, so it can take another.
            _ => create(setup, opening.fresh(), &files),
        }?;
        for name in &files.foreign {
            let remark = format!("{name} is not a Skiff file and is ignored");
            opened.recovered.remarks.push(Remark::Other(remark));
        }
        Ok(opened)
    }
}

/// Returns the identity for resuming an interrupted reset. The boot counter is at least 2, because
/// other members may already know the node's first boot.
fn resumed_identity(opening: &Opening, stored: &IdentityFile) -> Result<Identity, StoreError> {
    let identity = opening.reopen(&stored.identity)?;
    Ok(Identity { boot: identity.boot.max(2), ..identity })
}

/// The resources and options for opening a log.
pub(crate) struct Setup<D: Disk> {
    pub(crate) directory: Arc<Directory<D>>,
    pub(crate) options: Options,
    pub(crate) allocator: Box<dyn Allocator<D>>,
}

/// Quarantines the directory's data and creates a new log for the first boot of `identity`.
pub(crate) fn rejoin<D: Disk>(
    setup: Setup<D>,
    identity: Identity,
) -> Result<Opened<D>, StoreError> {
    let stored = quarantine::begin(setup.directory.disk(), &identity, setup.options.fresh_log)?;
    quarantine_and_create(setup, identity, stored.aside)
}

/// Quarantines the previous node's files and creates a log. IDENTITY already names the new owner.
fn quarantine_and_create<D: Disk>(
    setup: Setup<D>,
    identity: Identity,
    number: u64,
) -> Result<Opened<D>, StoreError> {
    let disk = setup.directory.disk().clone();
    let prefix = quarantine::finish(&disk, number)?;
    let mut opened = create(setup, identity, &Files::find(&disk)?)?;
    let remark = format!("the previous data is quarantined in files named {prefix}...");
    opened.recovered.remarks.push(Remark::Other(remark));
    Ok(opened)
}

/// Creates a log for `identity`. Until it is complete, a zero boot counter in IDENTITY marks it as
/// disposable. The caller has established that `files` holds no log that was ever complete.
fn create<D: Disk>(
    setup: Setup<D>,
    identity: Identity,
    files: &Files,
) -> Result<Opened<D>, StoreError> {
    let disk = setup.directory.disk().clone();
    let log = setup.options.fresh_log;
    let incomplete = Identity { boot: 0, ..identity.clone() };
    // IDENTITY comes first, because segments without it would look like data loss after a crash.
    identity::write(&disk, &IdentityFile { identity: incomplete, log, synced: 0, aside: 0 })?;
    // These segments are left from an interrupted creation, and hold nothing that was acknowledged.
    for found in files.segments.values() {
        let removed = disk.remove(&found.name);
        removed.map_err(|error| StoreError::io("remove", disk.path(&found.name), error))?;
    }
    let next_segment = files.segments.keys().next_back().map_or(1, |number| number + 1);
    let request = SegmentRequest {
        log,
        number: next_segment,
        size: setup.options.segment_size(),
        reuse: None,
        batch_bytes: 0,
        is_awaited: true,
    };
    let current = segment::allocate(&disk, &request)?;
    let synced_file = SyncedFile::create(&disk, log, 0)?;
    // An empty log is described as a result of recovery, so that `start` serves both cases.
    let recovery = Recovery {
        last: BatchHeader { first_segment: current.number, ..BatchHeader::default() },
        is_segment_empty: true,
        end: Place { segment: current.number, offset: FIRST_BATCH },
        segments: [(current.number, current.size)].into(),
        next_segment: next_segment + 1,
        next_repair: segment::REPAIR_BIT,
        ..Recovery::default()
    };
    // `start` only caches this identity. The file keeps its zero boot counter for now.
    let stored = IdentityFile { identity: identity.clone(), log, synced: 0, aside: 0 };
    let (mut log, recovered) = start(setup, stored, synced_file, recovery)?;
    log.write_open_marker()?;
    // This write completes the creation. It follows the marker's sync, because recovery rejects a
    // complete log that has no batch.
    log.identify(&identity)?;
    let snapshots = Snapshots::new(Arc::clone(log.directory()));
    Ok(Opened { identity, recovered, log, snapshots })
}

/// Opens an existing log: verifies all of it, makes its tail durable, then writes a new batch.
///
/// It writes nothing until the log has passed all checks, so a refused directory keeps its data as
/// it was. `view` shows the directory with the pages from TAIL, if that file exists.
fn reopen<D: Disk>(
    setup: Setup<D>,
    opening: &Opening,
    stored: &IdentityFile,
    format: u32,
    view: &ReadOnlyDisk<D>,
    files: &Files,
    owner: Owner,
) -> Result<Opened<D>, StoreError> {
    let disk = setup.directory.disk().clone();
    // This checks the names of the cluster and the node, and increments the boot counter.
    let identity = opening.reopen(&stored.identity)?;
    if identity.standing == Standing::Lost {
        // An earlier run has learned that this directory lacks what the node once acknowledged, as
        // after the restore of a disk image. The log itself may pass every check. An unfinished
        // disaster recovery sets the same status.
        let reason =
            "it is a stale copy, older than the state that other members have seen".to_owned();
        return Err(StoreError::Lost { path: disk.path(""), reason });
    }
    // The higher of the watermarks in IDENTITY and SYNCED. Format 1 has no SYNCED.
    let watermark = Watermark::read(view, stored, format)?;
    let is_expendable = match owner {
        Owner::Node => NONE_EXPENDABLE,
        Owner::Journal(is_expendable) => is_expendable,
    };
    let recovery = recovery::recover(view, stored, watermark, files, is_expendable)?;
    // A gap is a range of corrupt entries. Under the other policy the log opens with its gaps, and
    // the node fetches those entries from its peers.
    if opening.on_lost_data == OnLostData::Refuse {
        recovery.check_no_gaps()?;
    }
    // A member's log must not begin after its newest snapshot, or the entries between are lost.
    // This compares only the names in `files`, and needs `disk` just for the path in its error.
    recovery::check_snapshot(&disk, stored, &recovery, files)?;
    // These temporary files are never read, so a failed removal can wait for the next start.
    for name in &files.unfinished {
        drop(disk.remove(name));
    }
    let mut synced_file = match format {
        FORMAT => SyncedFile::open(&disk, stored.log, watermark.batch)?,
        _ => upgrade(&disk, stored, watermark)?,
    };
    // The node will act on everything that was recovered, and IDENTITY and the open marker will
    // declare it synced. A power cut must not be able to take the last batch back after that.
    make_durable(&disk, view.copy(), &recovery.last, watermark.batch, &mut synced_file)?;
    // `last` is the last valid batch, and `link` is the batch that the next one will name as its
    // predecessor. They differ if the header of a torn batch names a corrupt predecessor. That one
    // was synced too, because a batch is written only after the previous one is synced. The
    // watermark never decreases.
    let synced = recovery.link.number.max(recovery.last.number).max(watermark.batch);
    // The new boot counter is durable before a batch or a peer sees it, so that no two runs share
    // one, even if this run crashes at once.
    let stored = IdentityFile { identity: identity.clone(), log: stored.log, synced, aside: 0 };
    identity::write(&disk, &stored)?;
    let end = recovery.end;
    let fragments_end = recovery.fragments_end;
    let (mut log, recovered) = start(setup, stored, synced_file, recovery)?;
    // A journal's marker must not get a small segment, because its reserve counts whole ones.
    log.is_journal = matches!(owner, Owner::Journal(_));
    log.write_open_marker()?;
    // Writing the marker has advanced the watermark in memory, and this takes it back before it
    // reaches the disk: a background thread copies it to SYNCED, and each write of IDENTITY
    // includes it. The marker holds no data, so its loss need not be detected.
    //
    // If this start has found corruption that no peer can repair, an operator can thus still put
    // back an intact copy of the segment from before the start. With the marker in the watermark,
    // recovery would refuse that copy for its missing tail. The next batch advances the watermark
    // again, and ends this possibility.
    log.directory.set_synced(synced);
    // The marker has overwritten only the start of a torn batch. The wipe begins behind the marker,
    // so the torn header, which tells where the synced log ended, stays until the marker has
    // replaced it. `fragments_end` is an offset in that segment, and is meaningless if the marker
    // has moved the log to another one.
    if let Some(to) = fragments_end.filter(|_| log.current.number == end.segment) {
        wipe(&log, to)?;
    }
    let snapshots = Snapshots::new(Arc::clone(log.directory()));
    Ok(Opened { identity, recovered, log, snapshots })
}

/// Upgrades a directory of format 1. From here on earlier versions refuse it; they would misread
/// the new batches. Existing batches stay where they are.
fn upgrade<D: Disk>(
    disk: &D,
    stored: &IdentityFile,
    watermark: Watermark,
) -> Result<SyncedFile<D>, StoreError> {
    // SYNCED comes first. After a crash between the two writes, a directory of the new format would
    // otherwise lack the file, and the next start would warn of possible data loss.
    let synced_file = SyncedFile::create(disk, stored.log, watermark.batch)?;
    identity::write(disk, stored)?;
    Ok(synced_file)
}

/// Makes the last batch durable. It is readable from the page cache even if its sync failed in the
/// previous process.
///
/// `interrupted` is the copy that an earlier start has left in TAIL. `synced` is the watermark:
/// batches up to that number are known to be durable, and need no rewrite.
fn make_durable<D: Disk>(
    disk: &D,
    interrupted: Option<&TailCopy>,
    last: &BatchHeader,
    synced: u64,
    synced_file: &mut SyncedFile<D>,
) -> Result<(), StoreError> {
    // Recorded before the rewrite, so that losing both the batch and its copy is detected.
    let mut record = || synced_file.record(disk, last.number).map(drop);
    if let Some(copy) = interrupted {
        copy.replace(disk, last, &mut record)?;
    } else {
        tail_copy::remove_corrupt(disk)?;
    }
    if last.number > synced {
        tail_copy::rewrite(disk, last, record)?;
    }
    // A name can be visible without being durable too, if the previous process was killed before it
    // synced the directory. This sync also covers the removal of TAIL.
    disk.sync_dir().map_err(|error| StoreError::io("sync", disk.path(""), error))
}

/// Zeroes the remnants of a discarded batch, and syncs the zeros. The remnants can never pass for
/// valid data, but the next recovery would report them again.
fn wipe<D: Disk>(log: &Log<D>, to: u64) -> Result<(), StoreError> {
    let disk = log.directory.disk();
    let wiped = segment::write_zeros(&*log.current.file, log.offset, to);
    let name = segment::name(log.current.number);
    wiped.map_err(|error| StoreError::io("wipe the end of", disk.path(&name), error))
}

/// Builds a writable log from the result of recovery, and has the obsolete files removed. The
/// caller must write the open marker next.
fn start<D: Disk>(
    setup: Setup<D>,
    stored: IdentityFile,
    synced_file: SyncedFile<D>,
    recovery: Recovery,
) -> Result<(Log<D>, Recovered), StoreError> {
    let Setup { directory, options, allocator } = setup;
    let disk = directory.disk();
    let Recovery { mut recovered, tail, mut extents, last, end, starts, .. } = recovery;
    // A log of format 1 can end inside a page. A torn write to that page could destroy the synced
    // batches in it, so the next batch begins on a new page.
    let offset = Alignment::Page.round_up(end.offset);
    // Readers scan an extent, a run of adjacent batches, and could not step over that padding.
    // Without padding, the split only costs one more extent in the index.
    extents.split();
    let name = segment::name(end.segment);
    let Some(size) = recovery.segments.get(&end.segment).copied() else {
        return Err(StoreError::Lost { path: disk.path(""), reason: format!("{name} is missing") });
    };
    let opened = disk.open(&name);
    let file = opened.map_err(|error| StoreError::io("open", disk.path(&name), error))?;
    let current = Segment { number: end.segment, size, file: Arc::new(file) };
    let segments = recovery.segments;
    let span = tail.span();
    let step = options.segment_size();
    let free_bytes = size.saturating_sub(offset);
    // This is the part of the state that concurrent readers share with the writer.
    let visible = Visible { span, extents, segments, version: 0, free_bytes, step };
    let shared = Arc::new(Shared::new(visible));
    let next_repair = recovery.next_repair;
    // `highest` is the highest batch number ever used. Each batch header names the oldest segment
    // that the log needs, so the last one gives `first_segment`, and `starts` has the segments that
    // can take that role after a compaction. The other fields start empty: no next segment
    // `is_requested`, there is no `mean_batch` size yet and no `spare` file to recycle, and the
    // `places` of appended entries are not collected.
    let mut log = Log {
        allocator,
        next_repair,
        has_gaps: !recovered.holes.is_empty(),
        last_missing: last_missing(&recovered),
        log: stored.log,
        boot: stored.identity.boot,
        directory: Arc::clone(&directory),
        options,
        shared,
        hard_state: recovered.hard_state,
        current,
        offset,
        is_segment_empty: recovery.is_segment_empty,
        link: recovery.link,
        highest: recovery.highest,
        first_segment: last.first_segment,
        starts,
        is_requested: false,
        mean_batch: 0,
        next_segment: recovery.next_segment,
        spare: Vec::new(),
        places: None,
        is_journal: false,
        owes_start_space: false,
        group: Group::default(),
        tail,
    };
    directory.cache_identity(stored);
    // The watch detects that these files are deleted or replaced while they are open. Writes would
    // still succeed then, but a restart would not find them. `shared` tells it which segments the
    // log needs at any time.
    directory.watch().watch_log(&log.shared, &synced_file.file);
    directory.watch().watch_segment(&log.current);
    directory.set_synced_file(synced_file);
    // These are segments that were freed or never used, and unused repair files. Removing them need
    // not wait for the marker: the last batch is already durable, and its log needs none of them.
    log.allocator.remove(recovery.obsolete);
    if recovery.needs_time {
        log.find_time(&mut recovered)?;
    }
    Ok((log, recovered))
}

/// Returns the index of the last missing entry, or zero if there are no gaps.
fn last_missing(recovered: &Recovered) -> Index {
    recovered.holes.last().map(|gap| gap.last.index).unwrap_or_default()
}

impl<D: Disk> Log<D> {
    /// Repairs the end of a gap. `entries` must follow `prev` and end at the gap's last position.
    /// Durable on return; call [`reload`](Self::reload) for the resulting state.
    ///
    /// # Errors
    ///
    /// If `entries` is empty or not contiguous, `prev` precedes the log, or the disk fails.
    #[doc(alias = "repair")]
    pub fn mend(&mut self, prev: Position, entries: &[Entry]) -> Result<(), StoreError> {
        self.directory.check_writable()?;
        let follows = |(before, entry): (u64, &Entry)| Some(entry.index.0) == before.checked_add(1);
        let is_within = prev.index >= self.tail.base.index;
        if entries.is_empty() || !is_within || !(prev.index.0..).zip(entries).all(follows) {
            return Err(StoreError::Misuse(
                "repair entries must be non-empty, contiguous and within the log".to_owned(),
            ));
        }
        let number = self.next_repair;
        self.next_repair += 1;
        repair::write(self.directory.disk(), self.log, number, prev, entries)
    }

    /// Truncates the log at the index of `entry` and appends `entry`. Durable on return; call
    /// [`reload`](Self::reload) for the resulting state.
    ///
    /// # Errors
    ///
    /// If this would leave a gap before `entry`, or if the disk fails.
    pub fn end_with(&mut self, entry: &Entry) -> Result<(), StoreError> {
        // The node has not voted in a term later than its own.
        let HardState { term, .. } = self.hard_state;
        let hard_state = if entry.term > term {
            HardState { term: entry.term, vote: None }
        } else {
            self.hard_state
        };
        self.append_atomically(hard_state, entry)
    }

    /// Reads the log's state from the disk again. Only repairs may have been written since the log
    /// was opened.
    ///
    /// # Errors
    ///
    /// As [`open`](Self::open).
    pub fn reload(&mut self) -> Result<Recovered, StoreError> {
        self.directory.check()?;
        let disk = self.directory.disk();
        let files = Files::find(disk)?;
        let stored = self.directory.stored();
        let recovery =
            recovery::recover(disk, &stored, Watermark::of(&stored), &files, NONE_EXPENDABLE)?;
        let Recovery { mut recovered, tail, extents, segments, needs_time, starts, .. } = recovery;
        let mut visible = self.shared.write();
        visible.span = tail.span();
        visible.extents = extents;
        visible.segments = segments;
        // Reads in flight must start again, because the entries may have new locations.
        visible.version += 1;
        drop(visible);
        self.tail = tail;
        self.starts = starts;
        self.has_gaps = !recovered.holes.is_empty();
        self.last_missing = last_missing(&recovered);
        if needs_time {
            self.find_time(&mut recovered)?;
        }
        Ok(recovered)
    }

    /// Reads the last entry to set `last_time`, the timestamp below which a leader stamps no new
    /// entry. Replay keeps only the time of the entry that it saw last, which a truncation may have
    /// removed.
    fn find_time(&self, recovered: &mut Recovered) -> Result<(), StoreError> {
        let index = self.tail.last.index;
        let last = self.reader().read(index, index.next(), 0)?.pop();
        recovered.last_time = last.map_or(LogTime::ZERO, |entry| entry.time);
        Ok(())
    }
}
