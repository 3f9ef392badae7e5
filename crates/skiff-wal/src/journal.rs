//! One log for the many Raft groups of a host, with one sync for the writes of all.
//!
//! The journal is an ordinary [`Log`], whose entries are the groups' writes. Snapshots and the files
//! of state machines are in a directory for each group.

mod extract;
mod layout;
mod queue;
mod reading;
mod reclaim;
mod record;
mod replay;
mod runs;
mod store;
mod table;
#[cfg(test)]
mod tests;
mod writer;

use std::{
    collections::BTreeMap,
    fmt,
    path::{self, Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread::{self, JoinHandle},
};

use skiff_storage::{
    Identity, LogReader, OnLostData, Opening, Persistence, Room, Standing, StoreError,
};

pub use self::extract::Inspection;
use self::{
    layout::Layout,
    queue::Queue,
    reading::Logs,
    record::{Phase, Record, State},
    store::GroupPersistence,
    table::Table,
    writer::{Change, Writer},
};
use crate::{
    allocator::Preallocator,
    directory::Directory,
    disk::files::FileDisk,
    files, identity,
    log::{Log, Options},
    open::{self, Opened, Setup},
    store::options,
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
    queue: Queue,
    /// Whether each group is open now, if it has been since the journal was opened.
    claims: Mutex<BTreeMap<u64, bool>>,
    /// The results of the last check: the space, and missing files.
    health: Mutex<(Option<Room>, Option<StoreError>)>,
}

impl Shared {
    fn state(&self, group: u64) -> State {
        lock(&self.logs.table).state(group)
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
        let layout =
            Layout(path::absolute(dir).map_err(|error| StoreError::io("open", dir, error))?);
        let root = Directory::lock(FileDisk::new(dir))?;
        let is_new = !identity::is_host(root.disk())?;
        let is_foreign =
            |name: &String| files::holds_node_data(name) && !files::is_unfinished(name);
        // Beside a journal, IDENTITY is a corrupt mark.
        if is_new && !dir.join("journal").exists() && layout::list(dir)?.iter().any(is_foreign) {
            return Err(StoreError::Other(format!(
                "{} holds the data of a standalone node; a host needs a directory of its own",
                dir.display()
            )));
        }
        let Opened { identity: host, recovered, log, .. } = open_log(&layout, opening, is_new)?;
        if is_new {
            identity::mark_host(root.disk())?;
        }
        recovered.remarks.iter().for_each(|remark| tracing::warn!(host = host.name, "{remark}"));
        layout::create(&layout.0.join("groups"))?;
        let mut writer = Writer::open(log, &recovered)?;
        let table = lock(&writer.logs.table);
        let mut deleted = table.groups.iter().filter(|(_, it)| it.state.phase == Phase::Deleted);
        deleted.try_for_each(|(group, _)| layout.remove(*group))?;
        let orphans: Vec<_> = layout.orphans(&table)?.into_iter().map(Record::of).collect();
        drop(table);
        if !orphans.is_empty() {
            writer.round(orphans, None).error.map_or(Ok(()), Err)?;
        }
        let (logs, (queue, claims, health)) = (Arc::clone(&writer.logs), Default::default());
        let shared = Arc::new(Shared { host, layout, logs, queue, claims, health });
        let (thread, its) =
            (thread::Builder::new().name("skiff-journal".to_owned()), shared.clone());
        let thread = thread.spawn(move || its.queue.run(writer));
        let thread = thread.map_err(|error| StoreError::io("start a thread for", dir, error))?;
        let thread = Thread { handle: Some(thread), shared: Arc::clone(&shared), _root: root };
        let journal = Self { shared, _thread: Arc::new(thread) };
        for name in layout::list(&journal.shared.layout.imports())? {
            if let Err(error) = journal.finish_import(&name) {
                tracing::error!(group = name, %error, "cannot finish an import");
            }
        }
        journal.check().map(|_| journal)
    }

    /// The host's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.shared.host.name
    }

    /// The storage of one group. Its first use creates the group.
    #[must_use]
    pub fn group(&self, group: u64) -> impl Persistence + use<> {
        GroupPersistence(self.clone(), group)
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
        Some(self.shared.state(group)).filter(|it| it.phase != Phase::Deleted).map(|it| it.standing)
    }

    /// The sum of [`StoredGroup::log_bytes`]. The journal's files take up to twice as much.
    #[must_use]
    pub fn log_bytes(&self) -> u64 {
        lock(&self.shared.logs.table).live_bytes
    }

    /// Deletes a group's log and directory. Blocks.
    ///
    /// # Errors
    ///
    /// If the group's store is open, or the disk fails.
    pub fn delete(&self, group: u64) -> Result<(), StoreError> {
        let _claim = Claim::new(self, group)?;
        self.shared.layout.require_no_import(group)?;
        self.shared.edit(group, move |_| State {
            group,
            phase: Phase::Deleted,
            ..State::default()
        })?;
        self.shared.layout.remove(group)
    }

    /// Measures the space and looks for missing files. Call it about once a second: the groups'
    /// readers only repeat the result. Blocks.
    ///
    /// # Errors
    ///
    /// If the journal has failed, and so accepts no more writes.
    pub fn check(&self) -> Result<Option<Room>, StoreError> {
        let reader = &self.shared.logs.journal;
        let (room, missing) = (reader.room(), reader.check_present().err());
        *lock(&self.shared.health) = (room.clone(), missing);
        lock(&self.shared.queue.waiting).failure.clone().map_or(Ok(room), Err)
    }
}

impl fmt::Debug for Journal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Journal").field(&self.shared.layout).finish()
    }
}

fn open_log(
    layout: &Layout,
    opening: &Opening,
    is_new: bool,
) -> Result<Opened<FileDisk>, StoreError> {
    let (disk, options) = (layout.journal(), options(Options::SEGMENT_SIZE)?);
    let allocator = || Preallocator::new(disk.clone()).map(Box::new);
    // Each group has its own policy for gaps.
    let lenient = Opening { on_lost_data: OnLostData::Mend, ..opening.clone() };
    let stored = identity::read(&disk);
    let opened = match stored {
        Ok(None) if !is_new => Err(missing(&layout.0)),
        _ => Log::open_with(disk.clone(), &lenient, options, allocator()?),
    };
    match opened {
        Err(error) if error.is_damage() && opening.rejoin => {
            tracing::warn!(%error, "quarantining the journal; every group must rejoin");
            let stored = stored.ok().flatten().map(|it| opening.reopen(&it.identity));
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
    let groups = table.groups.iter().filter(|(_, it)| it.state.phase != Phase::Deleted);
    groups
        .map(|(&group, it)| StoredGroup {
            group,
            standing: it.state.standing,
            log_bytes: it.runs.bytes(),
        })
        .collect()
}

/// Ends the journal's thread when dropped, and then unlocks the directory.
struct Thread {
    handle: Option<JoinHandle<()>>,
    shared: Arc<Shared>,
    _root: Directory<FileDisk>,
}

impl Drop for Thread {
    fn drop(&mut self) {
        self.shared.queue.close();
        // A callback may drop the journal on its own thread.
        let handle = self.handle.take().filter(|it| it.thread().id() != thread::current().id());
        let _caught = handle.map(JoinHandle::join);
    }
}

/// The exclusive use of a group.
struct Claim(Journal, u64);

impl Claim {
    /// Also returns whether the group's boot counter is still unused.
    fn new(journal: &Journal, group: u64) -> Result<(Self, bool), StoreError> {
        match lock(&journal.shared.claims).insert(group, true) {
            Some(true) => Err(StoreError::Locked {
                path: journal.group_dir(group),
                holder: "this process already".to_owned(),
            }),
            earlier => Ok((Self(journal.clone(), group), earlier.is_none())),
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let (exists, mut claims) = (self.0.standing(self.1).is_some(), lock(&self.0.shared.claims));
        if exists {
            claims.insert(self.1, false)
        } else {
            claims.remove(&self.1)
        };
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
