//! One log for the many Raft groups of a host, with one sync for the writes of all.
//!
//! With a log for each group, a thousand busy groups would need a thousand syncs to commit one
//! command each. The journal is instead one ordinary [`Log`], whose entries are *records*. A record
//! holds one write of one group, and the group's whole state after it: identity, term, vote and
//! the range of its log. Snapshots and the files of state machines are in a directory for each
//! group.
//!
//! For example, groups 3 and 7 each append an entry while a sync is in flight. Both writes wait in
//! the queue. The journal's thread then appends them in one *flush*, with one sync:
//!
//! ```text
//! ... | summary of the previous flush | group 3: state, entry 12 | group 7: state, entry 5 |
//! ```
//!
//! The *table* in memory now locates entry 12 of group 3 in that record. When group 3 compacts its
//! log, it only writes a new state, and the record becomes garbage. *Reclaiming* later frees the
//! oldest segment, after it has copied the records that are still needed to the end.
//!
//! | Module | Job |
//! |---|---|
//! | `store` | Presents one group as a `LogStore` |
//! | `queue` | Collects the changes of all groups, and runs the journal's thread |
//! | `writer`, `record` | Flushes records; their encoding |
//! | `table`, `extents` | The state of each group, and the location of its entries |
//! | `reading` | Reads a group's entries |
//! | `replay` | Rebuilds the table at the start, and finds the groups that corruption affects |
//! | `reclaim` | Frees segments |
//! | `space`, `reserve` | Keep the space that freeing space needs |
//! | `layout` | The directories of the host and of its groups |
//! | `extract` | Converts between a group and a standalone node's directory |

mod extents;
mod extract;
mod layout;
pub mod origin;
mod queue;
mod reading;
mod reclaim;
mod record;
mod replay;
mod reserve;
mod rounds;
mod space;
mod store;
mod table;
#[cfg(test)]
mod tests;
mod writer;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    path::{self, Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread::{self, JoinHandle},
    time::Duration,
};

use skiff_storage::{
    DiskSpace, Identity, LockHolder, LogReader, MissingData, OnLostData, Opening, Persistence,
    Standing, StoreError, StoreReserve,
};

pub(crate) use self::reserve::{create_reserve_file, is_reserve};
pub use self::{extract::Inspection, rounds::Rounds};
use self::{
    layout::Layout,
    queue::{PendingChanges, Queue},
    reading::Logs,
    record::{Phase, Record, State},
    store::GroupPersistence,
    table::Table,
    writer::{Change, Writer},
};
use crate::{
    directory::{Directory, files},
    disk::{Disk, files::FileDisk},
    format::identity,
    recovery::open::{self, Opened, Setup},
    write::{
        allocator::Preallocator,
        log::{Log, Options},
        store::options,
    },
};

/// An open journal. It closes when its clones and the stores of its groups are dropped.
#[derive(Clone)]
pub struct Journal {
    shared: Arc<Shared>,
    _thread: Arc<Thread>,
}

/// A group in a journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredGroup {
    /// The group's number.
    pub group: u64,
    /// The membership status of this host's replica.
    pub standing: Standing,
    /// The size of the records that its log needs.
    pub log_bytes: u64,
}

struct Shared {
    host: Identity,
    layout: Layout,
    logs: Arc<Logs<FileDisk>>,
    queue: Arc<Queue>,
    /// The groups that have been used since the journal was opened.
    claims: Mutex<BTreeMap<u64, Usage>>,
    health: Mutex<Health>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Usage {
    Claimed,
    Released,
}

/// The results of the last [check](Journal::check).
#[derive(Default)]
struct Health {
    room: Option<DiskSpace>,
    /// Set while files of the journal are missing.
    missing: Option<StoreError>,
}

impl Shared {
    fn state(&self, group: u64) -> State {
        lock(&self.logs.table).state(group)
    }

    fn measure(&self) {
        let reader = &self.logs.journal;
        let room = reader.room();
        let missing = reader.check_present().err();
        *lock(&self.health) = Health { room, missing };
    }

    fn edit(
        &self,
        group: u64,
        change: impl FnOnce(State) -> State + Send + 'static,
    ) -> Result<(), StoreError> {
        self.queue.commit(group, Change::State(Box::new(change)))
    }
}

impl Journal {
    /// Opens or creates the journal of the host that `opening` names. Blocks.
    ///
    /// # Errors
    ///
    /// If the directory is in use or belongs to a node or to another host, or if the journal has
    /// lost its end. With [`rejoin`](Opening::rejoin), such a journal is quarantined instead, and
    /// all its groups are lost.
    pub fn open(dir: &Path, opening: &Opening) -> Result<Self, StoreError> {
        let absolute = path::absolute(dir).map_err(|error| StoreError::io("open", dir, error))?;
        let layout = Layout::new(absolute);
        let root = Directory::lock(FileDisk::new(dir))?;
        let is_new = !identity::is_host(root.disk())?;
        if is_new {
            refuse_standalone(dir)?;
        }
        let options = options(space::segment_size(root.disk().space().ok().flatten()))?;
        let Opened { identity: host, recovered, log, .. } = loop {
            match open_log(&layout, opening, options, is_new) {
                // Opening writes a few small files, and may need a new segment.
                Err(StoreError::Full { .. }) if reserve::release_for_start(&layout.journal()) => {}
                opened => break opened?,
            }
        };
        // The mark comes after the journal, so that a marked directory without one has lost it.
        if is_new {
            identity::mark_host(root.disk())?;
        }
        for remark in &recovered.remarks {
            tracing::warn!(host = host.name, "{remark}");
        }
        layout::create(&layout.groups())?;
        // An interrupted start may have created that directory, or one in it, without a sync.
        let synced =
            root.disk().sync_dir().and_then(|()| FileDisk::new(layout.groups()).sync_dir());
        synced.map_err(|error| crate::disk::failed("sync", dir.to_owned(), error))?;
        let mut writer = Writer::open(log, &recovered)?;
        reconcile_directories(&layout, &mut writer)?;

        let shared = Arc::new(Shared {
            host,
            layout,
            logs: Arc::clone(&writer.logs),
            queue: Arc::new(Queue::new(PendingChanges::default())),
            claims: Mutex::default(),
            health: Mutex::default(),
        });
        let thread = Thread::spawn(&shared, writer, root)?;
        let journal = Self { shared, _thread: Arc::new(thread) };
        for name in layout::list(&journal.shared.layout.imports())? {
            // One group's failed import must not keep the others from starting.
            if let Err(error) = journal.finish_import(&name) {
                tracing::error!(group = name, %error, "cannot finish an import");
            }
        }
        journal.check()?;
        Ok(journal)
    }

    /// The host's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.shared.host.name
    }

    /// Lets a thread submit the writes of many groups together.
    #[must_use]
    pub fn rounds(&self) -> Rounds {
        Rounds(Arc::clone(&self.shared.queue))
    }

    /// The storage of one group. Its first use creates the group.
    #[must_use]
    pub fn group(&self, group: u64) -> impl Persistence + use<> {
        GroupPersistence { journal: self.clone(), group }
    }

    /// The directory for a group's snapshots and for the `machine-` files of its state machine.
    #[must_use]
    pub fn group_dir(&self, group: u64) -> PathBuf {
        self.shared.layout.group(group)
    }

    /// The groups, in ascending order.
    #[must_use]
    pub fn groups(&self) -> Vec<StoredGroup> {
        stored_groups(&lock(&self.shared.logs.table))
    }

    /// The membership status of a group's replica; `None` if the group is unknown.
    #[must_use]
    pub fn standing(&self, group: u64) -> Option<Standing> {
        let state = self.shared.state(group);
        (state.phase != Phase::Deleted).then_some(state.standing)
    }

    /// The sum of [`StoredGroup::log_bytes`]. The journal's files take up to twice as much.
    #[must_use]
    pub fn log_bytes(&self) -> u64 {
        lock(&self.shared.logs.table).live_bytes
    }

    /// The size to which the journal could grow on its volume, as of the last
    /// [check](Self::check).
    #[must_use]
    pub fn capacity(&self) -> Option<u64> {
        self.room().as_ref().map(space::capacity)
    }

    /// The result of the last [check](Self::check). Does not block.
    #[must_use]
    pub fn room(&self) -> Option<DiskSpace> {
        lock(&self.shared.health).room.clone()
    }

    /// The groups that should ask their readers for corrupt entries: those that have
    /// some, and those that had some at the last call.
    #[must_use]
    pub fn take_corrupt_groups(&self) -> BTreeSet<u64> {
        lock(&self.shared.logs.table).take_corrupt()
    }

    /// The state of the journal's reserve. Does not block.
    #[must_use]
    pub fn reserve(&self) -> StoreReserve {
        self.shared.queue.reserve()
    }

    /// For how long the journal has been waiting for its disk. Does not block.
    #[must_use]
    pub fn blocked_for(&self) -> Duration {
        self.shared.queue.busy_for()
    }

    /// Whether the host was marked as drained. Blocks.
    pub fn is_drained(&self) -> Result<bool, StoreError> {
        self.shared.layout.is_drained()
    }

    /// Durably sets or clears that mark. Blocks.
    pub fn set_drained(&self, is_drained: bool) -> Result<(), StoreError> {
        self.shared.layout.set_drained(is_drained)
    }

    /// Deletes a group's log and directory, also on a full volume. Blocks.
    ///
    /// # Errors
    ///
    /// If the group's store is open, or the disk fails.
    pub fn delete(&self, group: u64) -> Result<(), StoreError> {
        let _claim = Claim::new(self, group)?;
        let layout = &self.shared.layout;
        layout.require_no_import(group)?;
        layout.end_deletion(&self.shared.state(group))?;
        match layout.begin_deletion(group) {
            // The new name may need a further block for the directory.
            Err(StoreError::Full { .. }) if reserve::release_start_files(&layout.journal()) => {
                layout.begin_deletion(group)?;
            }
            begun => begun?,
        }
        let recorded = self.shared.edit(group, move |_| State::tombstone(group));
        // If the tombstone has failed, this returns the files. Should it prove durable after all,
        // the next start finds a lost replica, which can be deleted again.
        let ended = layout.end_deletion(&self.shared.state(group));
        recorded.and(ended)
    }

    /// Measures the space and looks for missing files. Call it about once a second: the groups'
    /// readers only repeat the result. Blocks.
    ///
    /// # Errors
    ///
    /// If the journal has failed, and so accepts no more writes.
    pub fn check(&self) -> Result<Option<DiskSpace>, StoreError> {
        self.shared.measure();
        self.shared.queue.lock().check()?;
        Ok(self.room())
    }
}

impl fmt::Debug for Journal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Journal").field(&self.shared.layout).finish()
    }
}

/// Refuses to create a journal in the directory of a standalone node.
fn refuse_standalone(dir: &Path) -> Result<(), StoreError> {
    // Beside a journal, IDENTITY is a host's corrupt mark, and not a node's file.
    if dir.join("journal").exists() {
        return Ok(());
    }
    let is_node_data = |name: &String| files::holds_node_data(name) && !files::is_unfinished(name);
    if layout::list(dir)?.iter().any(is_node_data) {
        return Err(StoreError::Other(format!(
            "{} holds the data of a standalone node; a host needs a directory of its own",
            dir.display()
        )));
    }
    Ok(())
}

/// Ends interrupted deletions, and records the groups that only have a directory as lost.
fn reconcile_directories(layout: &Layout, writer: &mut Writer<FileDisk>) -> Result<(), StoreError> {
    let table = lock(&writer.logs.table);
    for group in layout.deletions()? {
        // One group's files must not keep the others from starting. Its own start tries again.
        if let Err(error) = layout.end_deletion(&table.state(group)) {
            tracing::error!(group, %error, "cannot end an interrupted deletion");
        }
    }
    let orphans: Vec<_> = layout.orphans(&table)?.into_iter().map(Record::of).collect();
    drop(table);
    if orphans.is_empty() {
        return Ok(());
    }
    writer.commit(orphans, None)
}

fn open_log(
    layout: &Layout,
    opening: &Opening,
    options: Options,
    is_new: bool,
) -> Result<Opened<FileDisk>, StoreError> {
    let disk = layout.journal();
    let allocator = || Preallocator::new(disk.clone()).map(Box::new);
    // Each group has its own policy for gaps.
    let lenient = Opening { on_lost_data: OnLostData::Mend, ..opening.clone() };
    let owner = open::Owner::Journal(record::is_summary);
    let stored = identity::read(&disk);
    let opened = match stored {
        Ok(None) if !is_new => Err(missing(layout.root())),
        _ => Log::open_with(disk.clone(), &lenient, options, allocator()?, owner),
    };
    match opened {
        Err(error) if error.is_damage() && opening.rejoin => {
            tracing::warn!(%error, "quarantining the journal; every group must rejoin");
            // The host keeps its name if that is still readable.
            let stored = stored.ok().flatten().map(|file| opening.reopen(&file.identity));
            let directory = Arc::new(Directory::lock(disk.clone())?);
            let setup = Setup { directory, options, allocator: allocator()? };
            open::rejoin(setup, stored.unwrap_or_else(|| Ok(opening.fresh()))?)
        }
        opened => opened,
    }
}

fn missing(dir: &Path) -> StoreError {
    StoreError::Lost { path: dir.to_owned(), reason: "the journal is missing".to_owned() }
}

fn stored_groups(table: &Table) -> Vec<StoredGroup> {
    let mut stored = Vec::new();
    for (&number, group) in &table.groups {
        if group.state.phase != Phase::Deleted {
            let standing = group.state.standing;
            stored.push(StoredGroup { group: number, standing, log_bytes: group.extents.bytes() });
        }
    }
    stored
}

/// Ends the journal's thread when dropped, and then unlocks the directory.
struct Thread {
    handle: Option<JoinHandle<()>>,
    shared: Arc<Shared>,
    _root: Directory<FileDisk>,
}

impl Thread {
    fn spawn(
        shared: &Arc<Shared>,
        writer: Writer<FileDisk>,
        root: Directory<FileDisk>,
    ) -> Result<Self, StoreError> {
        let for_thread = Arc::clone(shared);
        let handle = thread::Builder::new()
            .name("skiff-journal".to_owned())
            .spawn(move || for_thread.queue.run(writer, &|| for_thread.measure()))
            .map_err(|error| StoreError::io("start a thread for", root.disk().path(""), error))?;
        Ok(Self { handle: Some(handle), shared: Arc::clone(shared), _root: root })
    }
}

impl Drop for Thread {
    fn drop(&mut self) {
        if let Some(handle) = self.handle.take() {
            self.shared.queue.close(handle);
        }
    }
}

/// The exclusive use of a group.
struct Claim {
    journal: Journal,
    group: u64,
    /// Whether the boot counter that the group got when the journal was opened is still unused.
    is_first: bool,
}

impl Claim {
    fn new(journal: &Journal, group: u64) -> Result<Self, StoreError> {
        // The group's path may now lead into the directory of another host.
        if let Some(MissingData::Directory(error)) = journal.shared.logs.journal.missing_data() {
            return Err(error);
        }
        let earlier = lock(&journal.shared.claims).insert(group, Usage::Claimed);
        if earlier == Some(Usage::Claimed) {
            return Err(StoreError::Locked {
                path: journal.group_dir(group),
                holder: LockHolder::ThisProcess,
            });
        }
        Ok(Self { journal: journal.clone(), group, is_first: earlier.is_none() })
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let exists = self.journal.standing(self.group).is_some();
        let mut claims = lock(&self.journal.shared.claims);
        if exists {
            claims.insert(self.group, Usage::Released);
        } else {
            claims.remove(&self.group);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
