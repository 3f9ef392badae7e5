//! The visible and durable images of a simulated disk, and the unsynced operations between them.

use std::{
    collections::{BTreeMap, BTreeSet},
    io, iter, mem,
    sync::Arc,
};

use super::{
    content::{Content, Destination, WriteOp},
    faults::Faults,
    unsynced::{CrashOutcome, Unsynced, UnsyncedCount},
};

/// Maps names to file numbers.
pub(super) type Names = BTreeMap<Arc<str>, u64>;

/// The operation counters of a simulated disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// File reads.
    pub reads: u64,
    /// File writes.
    pub writes: u64,
    /// Bytes written.
    pub bytes: u64,
    /// File syncs.
    pub syncs: u64,
    /// Directory syncs.
    pub dir_syncs: u64,
    /// All modifying operations: writes, syncs, creations, renames and removals.
    pub changes: u64,
}

#[derive(Clone, Default)]
pub(super) struct State {
    /// The visible directory entries.
    pub(super) names: Names,
    pub(super) durable_names: Names,
    /// Keyed by file number.
    pub(super) files: BTreeMap<u64, Content>,
    /// Unsynced directory operations, oldest first.
    pub(super) dir_ops: Vec<NumberedDirOp>,
    /// The number of unsynced writes across all files.
    unsynced_writes: usize,
    operations: u64,
    next_file: u64,
    /// The files and names that may differ between the images. A crash visits only these.
    dirty_files: Vec<u64>,
    dirty_names: Vec<Arc<str>>,
    /// The number of directory operations since the last scan for unlinked files.
    dir_ops_since_scan: usize,
    /// The ID of the current lock holder.
    pub(super) holder: Option<u64>,
    pub(super) holders: u64,
    /// Whether the directory was removed and has not been recreated.
    pub(super) is_removed: bool,
    /// The process generation. A crash increments it, which invalidates all open files.
    pub(super) generation: u64,
    pub(super) faults: Faults,
    pub(super) counts: Counts,
}

/// A directory operation.
#[derive(Clone, Debug)]
pub(super) enum DirOp {
    Create { name: Arc<str>, file: u64 },
    Rename { from: Arc<str>, to: Arc<str>, file: u64 },
    Remove { name: Arc<str>, file: u64 },
}

/// A directory operation, with its place in the order of all operations.
#[derive(Clone)]
pub(super) struct NumberedDirOp {
    /// Its sequence number among all writes and directory operations.
    number: u64,
    /// The change to the directory.
    op: DirOp,
}

/// An operation that was not synced.
pub(super) enum Pending {
    WriteOp(u64, WriteOp),
    DirOp(DirOp),
}

impl State {
    pub(super) fn new_file(&mut self) -> u64 {
        self.next_file += 1;
        self.next_file
    }

    fn operation(&mut self) -> u64 {
        self.operations += 1;
        self.operations
    }

    /// Counts a modifying operation, or fails if the scheduled halt has been reached.
    pub(super) fn change(&mut self) -> io::Result<()> {
        if let Some(left) = &mut self.faults.halt_after {
            *left = left.checked_sub(1).ok_or_else(|| io::Error::other("the process is dead"))?;
        }
        self.counts.changes += 1;
        Ok(())
    }

    /// Like `change`, but also fails if the directory was removed.
    pub(super) fn change_directory(&mut self) -> io::Result<()> {
        self.change()?;
        if self.is_removed { Err(io::ErrorKind::NotFound.into()) } else { Ok(()) }
    }

    pub(super) fn write(&mut self, file: u64, name: &Arc<str>, bytes: &[u8], at: u64) {
        let misdirected = self
            .faults
            .misdirected()
            .map(|(name, at)| Destination { file: self.names.get(&*name).copied(), at });
        if let Some(misdirected) = misdirected.and_then(|misdirected| misdirected.file) {
            self.mark_dirty(misdirected);
        }
        let number = self.operation();
        let content = self.mark_dirty(file);
        content.write_cached(bytes, at);
        let name = Arc::clone(name);
        let bytes = bytes.into();
        content.unsynced.push(WriteOp { number, name, at, bytes, misdirected });
        self.unsynced_writes += 1;
    }

    /// Marks a file as dirty and returns it.
    fn mark_dirty(&mut self, file: u64) -> &mut Content {
        let content = self.files.entry(file).or_default();
        if !content.is_dirty {
            content.is_dirty = true;
            self.dirty_files.push(file);
        }
        content
    }

    pub(super) fn record_dir_op(&mut self, op: DirOp) {
        self.dir_ops_since_scan += 1;
        self.dirty_names.extend(op.names().cloned());
        op.apply(&mut self.names);
        let number = self.operation();
        self.dir_ops.push(NumberedDirOp { number, op });
    }

    fn persist(&mut self, file: u64, written: &WriteOp, fate: &CrashOutcome) {
        let intended = Destination { file: Some(file), at: written.at };
        let Destination { file, at } = written.misdirected.unwrap_or(intended);
        if let Some(content) = file.and_then(|file| self.files.get_mut(&file)) {
            content.persist(&written.bytes, at, fate);
        }
    }

    /// Applies a directory operation to the durable image. A file never has two durable names,
    /// regardless of which earlier operations survived.
    fn persist_name(&mut self, op: &DirOp) {
        let names = &mut self.durable_names;
        let file = op.file();
        let content = self.files.entry(file).or_default();
        let has_name =
            content.synced_name.as_ref().is_some_and(|name| names.get(name) == Some(&file));
        match op {
            // A later rename is already durable.
            DirOp::Create { .. } if has_name => return,
            DirOp::Create { name, .. } => content.synced_name = Some(Arc::clone(name)),
            DirOp::Rename { to, .. } => {
                let before = content.synced_name.replace(Arc::clone(to));
                before.into_iter().for_each(|before| remove(names, &before, file));
            }
            DirOp::Remove { .. } => {}
        }
        op.apply(names);
    }

    /// Makes a file's writes durable. If the sync fails, they never become durable.
    pub(super) fn sync_file(&mut self, file: u64) -> io::Result<()> {
        let outcome = self.faults.sync();
        let Some(content) = self.files.get_mut(&file) else { return outcome.map(drop) };
        self.unsynced_writes -= content.unsynced.len();
        let mut misdirected = Vec::new();
        // Reuse the allocation for later writes.
        let mut unsynced = mem::take(&mut content.unsynced);
        for written in unsynced.drain(..) {
            match (&outcome, written.misdirected) {
                (Ok(true), None) => {
                    content.persist(&written.bytes, written.at, &CrashOutcome::Keep)
                }
                (Ok(true), Some(_)) => misdirected.push(written),
                (Ok(false) | Err(_), _) => {}
            }
        }
        content.unsynced = unsynced;
        misdirected.iter().for_each(|written| self.persist(file, written, &CrashOutcome::Keep));
        outcome.map(drop)
    }

    /// Makes directory operations durable. If the sync fails, they never become durable.
    pub(super) fn sync_names(&mut self) -> io::Result<()> {
        let outcome = self.faults.sync();
        let ops = mem::take(&mut self.dir_ops);
        if matches!(outcome, Ok(true)) {
            ops.iter().for_each(|one| self.persist_name(&one.op));
        }
        self.drop_unlinked();
        outcome.map(drop)
    }

    /// Drops files that can no longer be reached. The scan is amortized, because visiting all files
    /// on every call would be slow in a large directory.
    pub(super) fn drop_unlinked(&mut self) {
        if self.dir_ops_since_scan <= self.files.len() / 2 {
            return;
        }
        self.dir_ops_since_scan = 0;
        let mut named: BTreeSet<u64> = self.names.values().copied().collect();
        named.extend(self.durable_names.values());
        named.extend(self.dir_ops.iter().map(|one| one.op.file()));
        let unsynced = &mut self.unsynced_writes;
        self.files.retain(|file, content| {
            let is_live = named.contains(file) || content.is_open();
            *unsynced -= if is_live { 0 } else { content.unsynced.len() };
            is_live
        });
    }

    /// Returns all unsynced operations, in order.
    pub(super) fn pending(&self) -> Vec<Pending> {
        let changed = self.dirty_files.iter();
        let written = changed.flat_map(|file| {
            let each = self.files.get(file).into_iter().flat_map(|content| &content.unsynced);
            each.map(|written| (written.number, Pending::WriteOp(*file, written.clone())))
        });
        let ops = self.dir_ops.iter();
        let ops = ops.map(|one| (one.number, Pending::DirOp(one.op.clone())));
        let mut all: Vec<(u64, Pending)> = written.chain(ops).collect();
        all.sort_unstable_by_key(|(number, _)| *number);
        all.into_iter().map(|(_, pending)| pending).collect()
    }

    pub(super) const fn unsynced_count(&self) -> UnsyncedCount {
        UnsyncedCount { writes: self.unsynced_writes, names: self.dir_ops.len() }
    }

    /// Applies the part of an operation that survives a crash to the durable image.
    pub(super) fn persist_surviving(&mut self, pending: &Pending, fate: &CrashOutcome) {
        match pending {
            Pending::WriteOp(file, written) => self.persist(*file, written, fate),
            Pending::DirOp(op) if fate.keeps(0) => self.persist_name(op),
            Pending::DirOp(_) => {}
        }
    }

    /// Resets the visible image to the durable one and ends the process.
    pub(super) fn drop_cache(&mut self) {
        self.dir_ops.clear();
        for name in mem::take(&mut self.dirty_names) {
            match self.durable_names.get(&name) {
                Some(file) => drop(self.names.insert(name, *file)),
                None => drop(self.names.remove(&name)),
            }
        }
        for file in mem::take(&mut self.dirty_files) {
            let Some(content) = self.files.get_mut(&file) else { continue };
            content.drop_cache();
        }
        self.unsynced_writes = 0;
        self.end_process();
        self.drop_unlinked();
    }

    /// Replaces all names and files in both images.
    pub(super) fn replace(&mut self, names: &Names, files: BTreeMap<u64, Content>) {
        self.next_file = self.next_file.max(files.keys().next_back().copied().unwrap_or(0));
        self.names = names.clone();
        self.durable_names = names.clone();
        self.files = files;
        for (name, file) in names {
            self.files.entry(*file).or_default().synced_name = Some(Arc::clone(name));
        }
        self.drop_cache();
    }

    pub(super) fn end_process(&mut self) {
        self.generation += 1;
        self.holder = None;
        self.faults = Faults::default();
    }

    pub(super) fn visible(&self, name: &str) -> Option<&Content> {
        self.files.get(self.names.get(name)?)
    }

    pub(super) fn durable(&mut self, name: &str) -> Option<&mut Content> {
        self.files.get_mut(self.durable_names.get(name)?)
    }

    pub(super) fn used(&self) -> u64 {
        self.names.values().filter_map(|file| self.files.get(file)).map(Content::len).sum()
    }
}

impl DirOp {
    const fn file(&self) -> u64 {
        match self {
            Self::Create { file, .. } | Self::Rename { file, .. } | Self::Remove { file, .. } => {
                *file
            }
        }
    }

    fn names(&self) -> impl Iterator<Item = &Arc<str>> {
        let (first, second) = match self {
            Self::Create { name, .. } | Self::Remove { name, .. } => (name, None),
            Self::Rename { from, to, .. } => (from, Some(to)),
        };
        iter::once(first).chain(second)
    }

    /// Applies the operation to `names`. A rename or removal unlinks the old name only if that name
    /// still refers to the same file.
    fn apply(&self, names: &mut Names) {
        match self {
            Self::Create { name, file } => {
                names.insert(Arc::clone(name), *file);
            }
            Self::Rename { from, to, file } => {
                remove(names, from, *file);
                names.insert(Arc::clone(to), *file);
            }
            Self::Remove { name, file } => remove(names, name, *file),
        }
    }
}

fn remove(names: &mut Names, name: &str, file: u64) {
    if names.get(name) == Some(&file) {
        names.remove(name);
    }
}

impl Pending {
    pub(super) fn describe(&self) -> Unsynced {
        match self {
            Self::WriteOp(_, WriteOp { name, at, bytes, .. }) => {
                Unsynced::Write { name: Arc::clone(name), at: *at, len: bytes.len() }
            }
            Self::DirOp(DirOp::Create { name, .. }) => Unsynced::Create { name: Arc::clone(name) },
            Self::DirOp(DirOp::Rename { from, to, .. }) => {
                Unsynced::Rename { from: Arc::clone(from), to: Arc::clone(to) }
            }
            Self::DirOp(DirOp::Remove { name, .. }) => Unsynced::Remove { name: Arc::clone(name) },
        }
    }
}
