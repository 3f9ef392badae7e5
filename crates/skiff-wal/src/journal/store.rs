//! One group's part of the journal, as a [`LogStore`].

use std::{panic::AssertUnwindSafe, sync::Arc};

use skiff_core::{Entry, Index, Membership, Position, Write};
use skiff_storage::{
    DiskSpace, Done, FeedStore, Identity, LogReader, LogStore, MissingData, OnLostData, Opening,
    Persistence, Recovered, Remark, Span, Standing, Store, StoreError, StoreReserve, Successor,
    Written,
};

use super::{
    Claim, Journal, Shared, extract,
    layout::{self, Transfer},
    lock,
    queue::Queued,
    record::{Phase, State},
    writer::Change,
};
use crate::{
    directory::{Directory, file_watch::FileWatch, former_members, successor},
    disk::files::FileDisk,
    feed::FeedFiles,
    snapshot::Snapshots,
    write::log,
};

const LOST: &str = "the replica is stale, or a corrupt part of the journal may have held its vote";

pub(super) struct GroupPersistence {
    pub(super) journal: Journal,
    pub(super) group: u64,
}

impl Persistence for GroupPersistence {
    fn open(&self, opening: &Opening) -> Result<Store, StoreError> {
        let claim = Claim::new(&self.journal, self.group)?;
        self.journal.shared.layout.require_no_import(self.group)?;
        open(claim, opening)
    }
}

/// Opens the claimed group, and creates it if it is unknown.
pub(super) fn open(claim: Claim, opening: &Opening) -> Result<Store, StoreError> {
    let group = claim.group;
    let shared = Arc::clone(&claim.journal.shared);
    // Only checks that the names are the host's.
    opening.reopen(&shared.host)?;
    let state = shared.state(group);
    // The files of a failed deletion must be gone before a new replica could be taken for their owner.
    shared.layout.end_deletion(&state)?;
    if state.phase == Phase::Deleted {
        let fresh = State::new(group, &opening.fresh());
        shared.edit(group, move |_| fresh)?;
    } else if !claim.is_first {
        // Peers detect the restart of a replica by its boot counter.
        shared.edit(group, |state| State { boot: state.boot.saturating_add(1), ..state })?;
    }
    let is_new =
        state.phase == Phase::Deleted || matches!(state.standing, Standing::Fresh | Standing::Lost);
    shared.layout.prepare(group, is_new)?;

    let dir = shared.layout.group(group);
    let disk = FileDisk::within(shared.layout.root(), &dir)
        .map_err(|error| StoreError::io("open", &dir, error))?;
    // The directory holds the claim, so the group stays claimed while a snapshot is being written.
    let directory = Directory::within(disk, Arc::new(AssertUnwindSafe(claim)));
    let reader = Arc::new(GroupReader { shared, group, watch: Arc::clone(directory.watch()) });
    let mut log = GroupLog { reader, directory: Arc::new(directory), accepted: None };
    log.finish_quarantine()?;
    if opening.rejoin && log.state().standing.is_out() {
        log.begin_anew(&opening.fresh())?;
    }
    let identity = log.state().identity(&log.reader.shared.host);
    if opening.on_lost_data == OnLostData::Refuse {
        if identity.standing == Standing::Lost {
            return Err(StoreError::Lost { path: dir, reason: LOST.to_owned() });
        }
        if let Some(gap) = log.load()?.holes.first() {
            return Err(gap.to_error());
        }
    }
    let snapshots = Arc::new(Snapshots::new(Arc::clone(&log.directory)));
    Ok(Store { identity, log: Box::new(log), snapshots })
}

struct GroupLog {
    reader: Arc<GroupReader>,
    directory: Arc<Directory<FileDisk>>,
    accepted: Option<Accepted>,
}

/// The range of a log once its queued writes are durable. A further write must follow it.
#[derive(Clone, Copy)]
struct Accepted {
    span: Span,
    /// The queue's revocations at that time. After another one, the range is void.
    revocations: u64,
}

impl GroupLog {
    fn state(&self) -> State {
        self.reader.shared.state(self.reader.group)
    }

    fn edit(
        &mut self,
        change: impl FnOnce(State) -> State + Send + 'static,
    ) -> Result<(), StoreError> {
        self.accepted = None;
        self.reader.shared.edit(self.reader.group, change)
    }

    /// Moves the previous replica's files away. The phase makes a start repeat this after a crash.
    fn finish_quarantine(&mut self) -> Result<(), StoreError> {
        let state = self.state();
        let layout = &self.reader.shared.layout;
        if state.phase != Phase::Quarantining {
            return Ok(());
        }
        layout::transfer(&layout.group(state.group), &layout.quarantine(&state), Transfer::Move)?;
        layout.copy_identity(&state);
        self.edit(|state| State { phase: Phase::Active, ..state })
    }
}

impl LogStore for GroupLog {
    fn load(&mut self) -> Result<Recovered, StoreError> {
        if self.state().standing == Standing::Lost {
            let remarks = vec![Remark::Other(LOST.to_owned())];
            return Ok(Recovered { remarks, ..Recovered::default() });
        }
        self.reader.shared.logs.load(self.reader.group)
    }

    fn write(&mut self, write: Write, done: Done) -> Result<Written, StoreError> {
        self.directory.check()?;
        if self.reader.watch.check().is_err() {
            self.reader.check_present()?;
        }
        let queue = &self.reader.shared.queue;
        let group = self.reader.group;
        // Held until the write is queued, so that no revocation comes between.
        let waiting = queue.lock();
        let revocations = waiting.pending.revocations(group);
        let before = match self.accepted {
            Some(accepted) if accepted.revocations == revocations => accepted.span,
            _ => self.state().span(),
        };
        let span = log::check(before, &write)?;
        self.accepted = Some(Accepted { span, revocations });
        queue.push(waiting, Queued { group, change: Change::Write(write), done })?;
        Ok(Written::Later)
    }

    fn reader(&self) -> Arc<dyn LogReader> {
        self.reader.clone()
    }

    fn feed(&self) -> Arc<dyn FeedStore> {
        Arc::new(FeedFiles::new(Arc::clone(&self.directory)))
    }

    fn mend(&mut self, prev: Position, entries: &[Entry]) -> Result<(), StoreError> {
        // Validates the entries as if they were a log of their own.
        let write =
            Write { begin_after: Some(prev), entries: entries.to_vec(), ..Write::default() };
        log::check(Span::default(), &write)?;
        self.reader.shared.queue.commit(self.reader.group, Change::Repair(prev, write.entries))
    }

    /// The entry's predecessor is unknown, so the log ends with a gap that the repair then fills.
    fn end_with(&mut self, entry: &Entry) -> Result<(), StoreError> {
        let last = entry.position();
        self.state().span().check(last.index)?;
        self.edit(move |state| State { last, ..state })
    }

    fn identify(&mut self, identity: &Identity) -> Result<(), StoreError> {
        let identity = identity.clone();
        self.edit(move |state| state.owned_by(&identity))?;
        if self.reader.watch.probe().is_ok() {
            self.reader.shared.layout.copy_identity(&self.state());
        }
        Ok(())
    }

    fn begin_anew(&mut self, identity: &Identity) -> Result<Recovered, StoreError> {
        let GroupReader { shared, group, watch } = &*self.reader;
        // The quarantine moves whatever is at the group's path.
        watch.probe()?;
        let next = State { phase: Phase::Quarantining, ..State::new(*group, identity) };
        let aside = shared.layout.quarantine(&next);
        extract::write_log(&shared.logs, &shared.layout, &shared.host, *group, &aside)?;
        self.edit(move |_| next)?;
        self.finish_quarantine()?;
        let remark = format!("the previous data is quarantined in {}", aside.display());
        Ok(Recovered { remarks: vec![Remark::Other(remark)], ..Recovered::default() })
    }

    fn successor(&self) -> Result<Option<Successor>, StoreError> {
        successor::read(self.directory.disk())
    }

    fn former_members(&self) -> Result<Option<Membership>, StoreError> {
        former_members::read(self.directory.disk())
    }

    fn set_successor(&mut self, successor: Successor) -> Result<(), StoreError> {
        successor::write(self.directory.disk(), successor)
    }
}

struct GroupReader {
    shared: Arc<Shared>,
    group: u64,
    /// Watches the directory with the group's snapshots.
    watch: Arc<FileWatch<FileDisk>>,
}

impl LogReader for GroupReader {
    fn read(&self, from: Index, to: Index, bytes_max: usize) -> Result<Vec<Entry>, StoreError> {
        self.shared.logs.read(self.group, from, to, bytes_max)
    }

    /// The space in the journal's files is not available to a group, which has none of its own.
    fn room(&self) -> Option<DiskSpace> {
        let room = lock(&self.shared.health).room.clone()?;
        let free = room.free.saturating_sub(room.own);
        let log = lock(&self.shared.logs.table).groups.get(&self.group)?.extents.bytes();
        Some(DiskSpace { free, own: 0, step: 0, log, ..room })
    }

    fn corrupt_through(&self) -> Option<Index> {
        lock(&self.shared.logs.table).corrupt_through(self.group)
    }

    fn reserve(&self) -> StoreReserve {
        self.shared.queue.reserve()
    }

    fn check_present(&self) -> Result<(), StoreError> {
        self.watch.probe()?;
        match &lock(&self.shared.health).missing {
            Some(error) => Err(error.clone()),
            None => Ok(()),
        }
    }

    fn missing_data(&self) -> Option<MissingData> {
        let journal = self.shared.logs.journal.check_present();
        match self.watch.missing_data() {
            // The journal still lists the group, so the next start needs its files.
            Some(MissingData::Directory(error)) if journal.is_ok() => {
                Some(MissingData::Files(error))
            }
            Some(missing) => Some(missing),
            // Even without the journal's whole directory, the group's own can take a snapshot.
            None => journal.err().map(MissingData::Files),
        }
    }
}
