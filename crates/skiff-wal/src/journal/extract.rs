//! Converts between a group in a journal and an ordinary data directory.
//!
//! The tools for standalone nodes, such as recovery and backups, thereby also serve groups: a group
//! is extracted, changed as a node, and imported again.
//!
//! An import must survive a crash, although it takes many writes. Its source is first copied to
//! `import/N.tmp`. Renaming that to `import/N` commits the import, which every start then repeats
//! until the directory is renamed to `import/N.done`.

use std::{
    fmt,
    path::Path,
    sync::{Arc, Mutex},
};

use skiff_core::{Entry, Index, Write};
use skiff_storage::{
    Gap, Identity, LogReader, OnLostData, Opening, Recovered, Remark, Standing, StoreError,
};

use super::{
    Claim, Journal, StoredGroup,
    layout::{self, Layout, Transfer},
    lock, origin,
    reading::Logs,
    record::Phase,
    record::is_summary,
    replay::replay,
    store, stored_groups,
    writer::Change,
};
use crate::{
    directory::files::{self, Files},
    disk::{self, Disk, files::FileDisk},
    format::{identity, synced::Watermark},
    inspect::ReadOnlyDisk,
    portable,
    read::reader::{Reader, Shared, Visible},
    recovery::{Recovery, open::Opened, recover, recover_to, tail_copy},
    write::{log::Log, store::options},
};

const COPY_BYTES: usize = 1 << 20;
/// Thousands of small groups may be quarantined, so their segments are small.
const SEGMENT_BYTES_MIN: u64 = 32 << 10;
const SEGMENT_BYTES_MAX: u64 = 16 << 20;

/// A read-only view of a stopped host's directory.
pub struct Inspection {
    layout: Layout,
    host: Identity,
    journal: Recovered,
    logs: Logs<ReadOnlyDisk<FileDisk>>,
}

impl fmt::Debug for Inspection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Inspection").field(&self.layout).finish()
    }
}

impl Inspection {
    /// Verifies the journal. Returns `None` if the directory is not a host's.
    ///
    /// # Errors
    ///
    /// If the journal cannot be read, or has a newer format.
    pub fn of(dir: &Path) -> Result<Option<Self>, StoreError> {
        if !identity::is_host(&FileDisk::new(dir))? {
            return Ok(None);
        }
        let layout = Layout::new(dir.to_owned());
        let disk = layout.journal();
        let (stored, format) =
            identity::read_with_format(&disk)?.ok_or_else(|| super::missing(dir))?;
        let copy = tail_copy::read(&disk)?.filter(|copy| copy.log == stored.log);
        let disk = ReadOnlyDisk::new(disk).with_copy(copy);
        let watermark = Watermark::read(&disk, &stored, format)?;
        let files = Files::find(&disk)?;
        let mut lost_end = None;
        let recovery = match recover(&disk, &stored, watermark, &files, is_summary) {
            // Without the watermark, recovery accepts a journal that ends too early.
            Err(error) if error.is_damage() => {
                lost_end = Some(error);
                recover_to(&disk, &stored, None, &files, is_summary)?
            }
            recovery => recovery?,
        };
        let Recovery { mut recovered, tail, extents, segments, .. } = recovery;
        let visible = Visible { span: tail.span(), extents, segments, ..Visible::default() };
        let journal = Reader::new(disk, stored.log, Arc::new(Shared::new(visible)));
        let mut table = replay(&journal, &recovered)?;
        if let Some(error) = lost_end {
            table.lose_before(Index(u64::MAX));
            recovered.remarks.push(Remark::Other(format!(
                "{error}. As it is, the host starts only with `rejoin`, which empties all its \
                 logs: first save each group that has no other replica with `Inspection::extract`"
            )));
        }
        for orphan in layout.orphans(&table)? {
            table.set(orphan, Index::ZERO);
        }
        let logs = Logs { table: Mutex::new(table), journal };
        Ok(Some(Self { layout, host: stored.identity, journal: recovered, logs }))
    }

    /// Options that open the journal under its stored names.
    #[must_use]
    pub fn opening(&self) -> Opening {
        opening(&self.host)
    }

    /// The corruption and the torn writes in the journal.
    #[must_use]
    pub fn remarks(&self) -> &[Remark] {
        &self.journal.remarks
    }

    /// The groups, in ascending order.
    #[must_use]
    pub fn groups(&self) -> Vec<StoredGroup> {
        stored_groups(&lock(&self.logs.table))
    }

    /// The summary of a group's log, with its gaps.
    ///
    /// # Errors
    ///
    /// If the journal cannot be read.
    pub fn log(&self, group: u64) -> Result<Recovered, StoreError> {
        self.logs.load(group)
    }

    /// Copies a group into the empty directory `to`, as a standalone node would store it. Returns the
    /// first gap that no snapshot covers, if any. The copy then ends there, and is marked as lost.
    /// The copy of a [lost](Standing::Lost) group may lack writes even without a gap.
    ///
    /// # Errors
    ///
    /// If the group is unknown, `to` is not empty, or a disk fails.
    pub fn extract(&self, group: u64, to: &Path) -> Result<Option<Gap>, StoreError> {
        let dir = self.layout.root().display();
        if lock(&self.logs.table).state(group).phase == Phase::Deleted {
            return Err(StoreError::Other(format!("{dir} holds no group {group}")));
        }
        self.layout.require_no_partial_import(group)?;
        self.layout.require_no_deletion(group)?;
        let gap = write_log(&self.logs, &self.layout, &self.host, group, to)?;
        layout::transfer(&self.layout.group(group), to, Transfer::Copy)?;
        origin::record(to, group)?;
        Ok(gap)
    }
}

impl Journal {
    /// Makes a copy of a stopped node's data directory this host's replica of `group`, and
    /// quarantines the present one. That node must not run again.
    ///
    /// # Errors
    ///
    /// If the directory is corrupt or has other names than the host, the group is open, or a disk
    /// fails. An import that has begun is finished when the journal is next opened.
    pub fn import(&self, group: u64, from: &Path) -> Result<(), StoreError> {
        // Opening the source verifies it, and keeps its node from starting during the copy.
        let source = self.open_source(from)?;
        let claim = Claim::new(self, group)?;
        self.shared.layout.require_no_import(group)?;
        let imports = self.shared.layout.imports();
        let staged = imports.join(format!("{group}.tmp"));
        // A failed import may have left files of another source.
        layout::remove_if_present(&staged)
            .and_then(|()| layout::copy(from, &staged, files::holds_node_data))
            .and_then(|()| portable::rename(&staged, imports.join(group.to_string())))
            .and_then(|()| FileDisk::new(&imports).sync_dir())
            .inspect_err(|_| drop(portable::remove_dir_all(&staged)))
            .map_err(|error| disk::failed("write", staged, error))?;
        drop(source);
        drop(claim);
        self.finish_import(&group.to_string())
    }

    /// Imports and removes a staged directory, or removes an incomplete one.
    pub(super) fn finish_import(&self, name: &str) -> Result<(), StoreError> {
        let imports = self.shared.layout.imports();
        let mut dir = imports.join(name);
        if let Ok(group) = name.parse() {
            // After a kill, the staged name may not be durable yet. A power cut would then discard
            // the import after the old replica is gone.
            let synced = FileDisk::new(&imports).sync_dir();
            synced.map_err(|error| disk::failed("sync", imports.clone(), error))?;
            self.replace(group, &dir)?;
            // A partly removed directory must not be imported again.
            let done = imports.join(format!("{name}.done"));
            portable::rename(&dir, &done).map_err(|error| disk::failed("rename", dir, error))?;
            dir = done;
        }
        FileDisk::new(&imports)
            .sync_dir()
            .and_then(|()| portable::remove_dir_all(&dir))
            .map_err(|error| disk::failed("remove", dir, error))
    }

    fn open_source(&self, from: &Path) -> Result<Opened<FileDisk>, StoreError> {
        let disk = FileDisk::new(from);
        let empty = || StoreError::Other(format!("{} holds no node's data", from.display()));
        if identity::read(&disk)?.ok_or_else(empty)?.identity.standing == Standing::Lost {
            return Err(StoreError::Other(format!(
                "{} may lack acknowledged writes; if no other replica remains, run `skiff recover` on it first",
                from.display()
            )));
        }
        let strict = Opening { on_lost_data: OnLostData::Refuse, ..opening(&self.shared.host) };
        Log::open(disk, &strict, options(SEGMENT_BYTES_MIN)?).map_err(|error| match error {
            StoreError::Foreign { what, found, wanted } => StoreError::Other(format!(
                "{} has the {what} name {found:?}, but the host has {wanted:?}; if its cluster is \
                 stopped for good, `skiff recover DIR --id NAME --cluster NAME` makes it a new \
                 instance with the host's names",
                from.display()
            )),
            error => error,
        })
    }

    fn replace(&self, group: u64, from: &Path) -> Result<(), StoreError> {
        let source = self.open_source(from)?;
        let reader = source.log.reader();
        let mut store = store::open(Claim::new(self, group)?, &opening(&self.shared.host))?;
        // The replica counts as lost until its log is complete, so a partial one never votes.
        store.log.begin_anew(&Identity { standing: Standing::Lost, ..source.identity.clone() })?;
        layout::transfer(from, &self.group_dir(group), Transfer::Copy)?;
        let write = |write| self.shared.queue.commit(group, Change::Write(write));
        copy_log(&source.recovered, |from, to| reader.read(from, to, COPY_BYTES), write)?;
        store.log.identify(&source.identity)
    }
}

/// Writes a group's log and identity into a new data directory. Returns the gap at which it ends.
pub(super) fn write_log<D: Disk>(
    logs: &Logs<D>,
    layout: &Layout,
    host: &Identity,
    group: u64,
    to: &Path,
) -> Result<Option<Gap>, StoreError> {
    if !layout::list(to)?.is_empty() {
        return Err(StoreError::Other(format!("{} is not empty; move it away", to.display())));
    }
    let mut found = logs.load(group)?;
    // A snapshot makes the gaps before it harmless.
    if let Some(gap) = found.holes.first()
        && let Some(snapshot) = layout.snapshot(group)?.filter(|it| it.index >= gap.first)
    {
        found.compact_to(snapshot);
    }
    let table = lock(&logs.table);
    let bytes = table.groups.get(&group).map_or(0, |it| it.extents.bytes());
    let mut identity = table.state(group).identity(host);
    drop(table);
    if !found.holes.is_empty() {
        identity.standing = Standing::Lost;
    }
    let options = options(bytes.clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX))?;
    let written = Log::open(FileDisk::new(to), &opening(host), options).and_then(|mut opened| {
        let write = |write| match opened.log.append(&[write]).error {
            Some(error) => Err(error),
            None => Ok(()),
        };
        copy_log(&found, |from, to| logs.read(group, from, to, COPY_BYTES), write)?;
        opened.log.identify(&identity)
    });
    if let Err(error) = written {
        // A retry needs an empty directory.
        let _best_effort = portable::remove_dir_all(to);
        return Err(error);
    }
    Ok(found.holes.first().cloned())
}

/// Copies a log up to its first gap.
fn copy_log(
    log: &Recovered,
    read: impl Fn(Index, Index) -> Result<Vec<Entry>, StoreError>,
    mut write: impl FnMut(Write) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let hard_state = log.hard_state;
    write(Write { hard_state, begin_after: Some(log.base), ..Write::default() })?;
    let end = log.holes.first().map_or_else(|| log.last.index.next(), |gap| gap.first);
    let mut next = log.base.index.next();
    while next < end {
        let entries = read(next, end)?;
        next = Index(next.0 + entries.len() as u64);
        write(Write { hard_state, entries, ..Write::default() })?;
    }
    Ok(())
}

fn opening(Identity { cluster, name, node, .. }: &Identity) -> Opening {
    Opening {
        cluster: cluster.clone(),
        name: Some(name.clone()),
        fresh_node: *node,
        ..Opening::default()
    }
}
