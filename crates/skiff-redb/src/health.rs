//! Records that the file is corrupt, so that no later operation uses it.

use std::{
    fmt::Display,
    io,
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
};

use skiff::{MachineError, MachineErrorKind, internal::SpaceWait};

type Report = Box<dyn FnOnce(MachineError) + Send>;

pub(crate) struct Health {
    path: PathBuf,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    corruption: Option<MachineError>,
    report: Option<Report>,
    /// A change of the file has failed for a lack of space. redb then refuses every operation.
    is_disk_full: bool,
}

impl Health {
    pub(crate) fn new(path: &Path) -> Self {
        Self { path: path.to_owned(), state: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Registers the callback for the first corruption. Calls it at once if corruption is known
    /// already.
    pub(crate) fn on_corruption(&self, report: Report) {
        let mut state = self.state();
        match &state.corruption {
            Some(error) => report(error.clone()),
            None => state.report = Some(report),
        }
    }

    /// Records and reports corruption. Returns the error for the first corruption found.
    pub(crate) fn corrupt(&self, problem: impl Display) -> MachineError {
        let mut state = self.state();
        let error = state.corruption.get_or_insert_with(|| {
            let remedy = format!(
                "check the disk, rename the file to {}.corrupt and restart the node, which rebuilds \
                 the file from its snapshot and log, or with snapshots on demand from another \
                 member or a backup; keep the renamed file until that has succeeded",
                self.path.display()
            );
            MachineError::corruption(self.path.display(), problem, remedy)
        });
        let error = error.clone();
        if let Some(report) = state.report.take() {
            report(error.clone());
        }
        error
    }

    pub(crate) fn check(&self) -> Result<(), MachineError> {
        self.state().corruption.clone().map_or(Ok(()), Err)
    }

    /// Records the cause of a failed change, because redb's later errors do not carry it.
    pub(crate) fn write_failed(&self, error: &io::Error) {
        self.state().is_disk_full |= SpaceWait::is_full(error);
    }

    /// The error for an operation that has failed without corruption.
    pub(crate) fn failure(&self, reason: impl Display) -> MachineError {
        let is_disk_full = self.state().is_disk_full;
        let kind = if is_disk_full { MachineErrorKind::DiskFull } else { MachineErrorKind::Other };
        MachineError::new(reason).with_kind(kind)
    }

    /// Runs an operation unless the file is corrupt. Corruption takes precedence over its result.
    pub(crate) fn guard<T, E: Display>(
        &self,
        operation: impl FnOnce() -> Result<T, E>,
    ) -> Result<T, MachineError> {
        self.check()?;
        let result = operation();
        // The backend may have found corruption during the operation, on this thread or another.
        self.check()?;
        result.map_err(|error| self.failure(error))
    }
}
