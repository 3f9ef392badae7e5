//! Gives a read a state to look at, also while a batch holds the state machine's lock.
//!
//! A read normally takes that lock, and so waits for the current batch. An engine with a
//! [commit reader](skiff_replica::Snapshots::commit_reader) instead supplies a read-only state
//! machine that shows its last commit. A read gets here only once the node has applied the index
//! that its consistency level needs. The last commit is never older, so it suits every level.
//!
//! For example, entry 10 is applied, and a batch has the entries 11 to 13. The engine commits entry
//! 11 by itself, and then takes a minute for entry 12. Meanwhile, local reads see entry 11, and
//! `Node::applied` returns 11 from the first such read on. A read that needs entry 12 still waits.

use std::{ops::Deref, pin::pin, time::Duration};

use tokio::{
    sync::RwLockReadGuard,
    time::{Instant, timeout_at},
};

use super::erased::{CommitReader, Machine, SharedMachine};
use crate::{
    driver::{applied::AppliedLog, workers::Workers},
    interrupt::Interrupt,
    threads,
};

/// A read that waits for the lock tries the commit reader again at this interval. The reader has no
/// value during a commit, and the long command may follow that commit.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// The means to read an open state machine.
#[derive(Clone)]
pub(crate) struct ReadAccess {
    pub(super) machine: SharedMachine,
    pub(super) commit_reader: Option<CommitReader>,
    /// Delays `Node::stop` while a reader keeps a durable state machine's files open. It is the
    /// last field, so that it is dropped after the state machine.
    pub(super) _reading: Option<Workers>,
}

/// A state that does not change until this is dropped.
pub(crate) enum Readable<'a> {
    Locked(RwLockReadGuard<'a, dyn Machine>),
    /// This has no sessions.
    LastCommit(Box<dyn Machine>),
}

impl ReadAccess {
    /// Makes the read wait for the state machine itself, which has the sessions.
    pub(crate) fn require_sessions(&mut self) {
        self.commit_reader = None;
    }

    /// Waits for a state to read; `None` after the deadline.
    pub(crate) async fn wait(&self, applied: &AppliedLog, until: Instant) -> Option<Readable<'_>> {
        // One future for all attempts keeps the read's place in the lock's queue.
        let mut lock = pin!(self.machine.read());
        loop {
            if let Some(state) = self.last_commit(applied) {
                return Some(state);
            }
            let retry_at = match self.commit_reader {
                Some(_) => until.min(Instant::now() + RETRY_INTERVAL),
                None => until,
            };
            match timeout_at(retry_at, &mut lock).await {
                Ok(machine) => return Some(Readable::Locked(machine)),
                Err(_) if retry_at == until => return None,
                Err(_) => {}
            }
        }
    }

    /// Like [`wait`](Self::wait), for a blocking thread; `None` once `interrupt` is due.
    pub(super) fn wait_blocking(
        &self,
        applied: &AppliedLog,
        interrupt: &Interrupt,
    ) -> Option<Readable<'_>> {
        let mut lock = pin!(self.machine.read());
        while !interrupt.is_due() {
            if let Some(state) = self.last_commit(applied) {
                return Some(state);
            }
            if let Some(machine) = threads::poll_or_park(lock.as_mut(), RETRY_INTERVAL) {
                return Some(Readable::Locked(machine));
            }
        }
        None
    }

    fn last_commit(&self, applied: &AppliedLog) -> Option<Readable<'static>> {
        let reader = self.commit_reader.as_ref()?;
        let (machine, index) = reader()?;
        applied.record_visible(index);
        Some(Readable::LastCommit(machine))
    }
}

impl Deref for Readable<'_> {
    type Target = dyn Machine;

    fn deref(&self) -> &Self::Target {
        match self {
            Self::Locked(machine) => &**machine,
            Self::LastCommit(machine) => &**machine,
        }
    }
}
