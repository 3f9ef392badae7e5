//! Detects that the files of an open log were deleted, moved or replaced. Writes to an open file
//! still succeed then, but a restart would not find them.
//!
//! A *probe* compares the directory's listing with the files that the log needs. It runs off the
//! commit path, and writes only check its last result. For example, if an operator moves a segment
//! away, the log rejects writes after the next probe, and accepts them again once a probe has found
//! the segment back in place.

use std::{
    collections::BTreeSet,
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
};

use skiff_storage::{MissingData, StoreError};

use crate::{
    disk::{Disk, DiskFile},
    format::{
        identity,
        segment::{self, Segment},
        synced,
    },
    read::reader::Shared,
    snapshot,
};

const TARGET: &str = "skiff_wal::file_watch";

pub(crate) struct FileWatch<D: Disk> {
    disk: D,
    /// Never locked during I/O, since the commit path uses it.
    state: Mutex<State<D>>,
    /// Serialises probes, so that an older result cannot replace a newer one.
    probing: Mutex<()>,
}

/// Files are held weakly: a reader may outlive the log and must not keep them open.
struct State<D: Disk> {
    log: Weak<Shared>,
    synced: Weak<D::File>,
    current: CurrentSegment<D::File>,
    is_member: bool,
    /// Describes the missing data found by the last probe.
    missing: Option<String>,
}

/// The segment being written.
struct CurrentSegment<F> {
    /// The segment's number.
    number: u64,
    /// The segment's size in bytes. A shorter file was truncated.
    size: u64,
    /// The file that the log writes to.
    file: Weak<F>,
}

impl<D: Disk> FileWatch<D> {
    pub(crate) fn new(disk: D) -> Self {
        let current = CurrentSegment { number: 0, size: 0, file: Weak::new() };
        let state = State {
            log: Weak::new(),
            synced: Weak::new(),
            current,
            is_member: false,
            missing: None,
        };
        Self { disk, state: Mutex::new(state), probing: Mutex::default() }
    }

    pub(crate) fn watch_log(&self, log: &Arc<Shared>, synced: &Arc<D::File>) {
        let mut state = self.state();
        state.log = Arc::downgrade(log);
        state.synced = Arc::downgrade(synced);
        state.missing = None;
    }

    pub(crate) fn watch_segment(&self, current: &Segment<D::File>) {
        let file = Arc::downgrade(&current.file);
        self.state().current = CurrentSegment { number: current.number, size: current.size, file };
    }

    /// A member needs a snapshot that reaches the start of its log.
    pub(crate) fn set_member(&self, is_member: bool) {
        self.state().is_member = is_member;
    }

    /// The result of the last probe. Does no I/O.
    pub(crate) fn check(&self) -> Result<(), StoreError> {
        let detached = |reason| Err(StoreError::Detached { path: self.disk.path(""), reason });
        self.state().missing.clone().map_or(Ok(()), detached)
    }

    /// Looks for the files. If that fails, for example for lack of file descriptors, the previous
    /// result stays.
    pub(crate) fn probe(&self) -> Result<(), StoreError> {
        let _probing = self.probing.lock().unwrap_or_else(PoisonError::into_inner);
        // The log renames and removes files meanwhile, so a finding counts only if it repeats.
        if let Ok(missing) = self.find_missing()
            && (missing.is_none() || self.find_missing().is_ok_and(|again| again == missing))
        {
            let before = std::mem::replace(&mut self.state().missing, missing);
            match (before, self.check()) {
                (None, Err(error)) => tracing::error!(target: TARGET, "{error}"),
                (Some(_), Ok(())) => {
                    tracing::warn!(target: TARGET, dir = %self.disk.path("").display(),
                        "the data is back in place");
                }
                _ => {}
            }
        }
        self.check()
    }

    /// Like [`probe`](Self::probe), and tells whether the directory itself is gone.
    pub(crate) fn missing_data(&self) -> Option<MissingData> {
        let error = self.probe().err()?;
        match self.disk.is_in_place() {
            Ok(false) => Some(MissingData::Directory(error)),
            Ok(true) | Err(_) => Some(MissingData::Files(error)),
        }
    }

    /// Replaces a "not found" error by its cause, if that is missing data.
    pub(crate) fn explain(&self, error: StoreError) -> StoreError {
        match &error {
            StoreError::Io { source, .. } if source.kind() == io::ErrorKind::NotFound => {
                self.probe().err().unwrap_or(error)
            }
            _ => error,
        }
    }

    /// Describes the first thing that a restart would miss, if there is one.
    fn find_missing(&self) -> io::Result<Option<String>> {
        if !self.disk.is_in_place()? {
            return Ok(Some("the directory was deleted, moved or replaced".to_owned()));
        }
        let state = self.state();
        let number = state.current.number;
        let size = state.current.size;
        let is_member = state.is_member;
        let open = (state.log.upgrade(), state.synced.upgrade(), state.current.file.upgrade());
        drop(state);
        // No log is open, so no write depends on the files.
        let (Some(log), Some(synced), Some(current)) = open else { return Ok(None) };
        let (base, segments): (_, Vec<u64>) = {
            let visible = log.read();
            (visible.span.base, visible.segments.keys().copied().collect())
        };
        let names: BTreeSet<String> = self.disk.list()?.into_iter().collect();
        let mut needed = segments.into_iter().map(segment::name).chain([identity::NAME.to_owned()]);
        if let Some(name) = needed.find(|name| !names.contains(name)) {
            return Ok(Some(format!("{name} was deleted or moved")));
        }
        // For the two files that are being written, the name is not enough. If a copy has replaced
        // one, the writes still go to the original.
        let name = segment::name(number);
        for (name, file) in [(name.as_str(), &current), (synced::NAME, &synced)] {
            if !self.disk.is_same_file(name, file)? {
                return Ok(Some(format!("{name} was deleted, moved or replaced")));
            }
        }
        if current.size()? < size {
            return Ok(Some(format!("{name} was truncated")));
        }
        let newest = names.iter().filter_map(|name| snapshot::Name::parse(name)).max();
        let is_covered = newest.map(|name| name.index).unwrap_or_default() >= base;
        Ok((is_member && !is_covered)
            .then(|| format!("the snapshot that covers entry {base} was deleted or moved")))
    }

    fn state(&self) -> MutexGuard<'_, State<D>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
