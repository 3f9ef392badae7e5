//! The deadlines of all leases, in the memory of their keeper.
//!
//! The table mirrors the store's leases. A lease that is new or has changed there starts with the most
//! time that it can have left, so a backlog that delays its grant does not shorten it. A lease whose
//! deadline has passed is never renewed here again, because its expiry may already be in the log.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use imbl::{OrdMap, ordmap::DiffItem};
use tokio::time::Instant;

use crate::{
    Store,
    proto::StoredLease,
    store::{EXTENSIONS, Lease},
};

/// The most that the clock advances at once. After a longer gap, the process was paused or the log
/// was stalled, and holders may have been unable to renew.
const GAP_MAX: Duration = Duration::from_secs(1);
/// The store's clock lags by at most this time, or by this fraction of the keeper's tenure.
const RECORD_INTERVAL_MIN: Duration = Duration::from_secs(1);
const RECORD_FRACTION: u32 = 8;

#[derive(Debug)]
pub(super) struct Deadlines {
    pub(super) term: u64,
    /// Never runs ahead of real time.
    clock: Duration,
    advanced_at: Instant,
    /// The `clock` when a record of the store's clock was last considered.
    recorded_at: Duration,
    /// The store's leases at the last update.
    leases: OrdMap<i64, Lease>,
    by_id: BTreeMap<i64, Duration>,
    by_deadline: BTreeSet<(Duration, i64)>,
    /// The leases that were renewed here since an election has used one of their extensions.
    depleted: BTreeSet<i64>,
}

impl Deadlines {
    pub(super) fn new(term: u64) -> Self {
        Self {
            term,
            clock: Duration::ZERO,
            advanced_at: Instant::now(),
            recorded_at: Duration::ZERO,
            leases: OrdMap::new(),
            by_id: BTreeMap::new(),
            by_deadline: BTreeSet::new(),
            depleted: BTreeSet::new(),
        }
    }

    /// Advances the clock, and adopts the changes of the store's leases. This must precede each use.
    pub(super) fn update(&mut self, store: &Store) {
        let now = Instant::now();
        self.clock += GAP_MAX.min(now - self.advanced_at);
        self.advanced_at = now;
        let current = store.leases().by_id();
        let previous = std::mem::replace(&mut self.leases, current.clone());
        // The two maps share their unchanged parts, which this skips.
        for change in previous.diff(current) {
            match change {
                DiffItem::Add(id, lease) | DiffItem::Update { new: (id, lease), .. } => {
                    self.remove(*id);
                    let left = lease.left_at_most(store.leases().clock());
                    self.set(*id, Duration::from_nanos(left));
                }
                DiffItem::Remove(id, _) => self.remove(*id),
            }
        }
    }

    /// Returns the TTL, or `None` if only the log can renew this lease.
    pub(super) fn renew(&mut self, id: i64) -> Option<i64> {
        let lease = *self.leases.get(&id)?;
        // Without an extension, the next leader would end the lease at its logged deadline.
        if lease.extensions == 0 || self.left(id)?.is_zero() {
            return None;
        }
        if lease.extensions < EXTENSIONS {
            self.depleted.insert(id);
        }
        self.set(id, Duration::from_secs(lease.ttl.unsigned_abs()));
        Some(lease.ttl)
    }

    pub(super) fn left(&self, id: i64) -> Option<Duration> {
        Some(self.by_id.get(&id)?.saturating_sub(self.clock))
    }

    /// The expired leases, in the order of their deadlines.
    pub(super) fn expired(&self) -> impl Iterator<Item = StoredLease> {
        let due = self.by_deadline.iter().take_while(|(deadline, _)| *deadline <= self.clock);
        due.filter_map(|(_, id)| Some(self.leases.get(id)?.to_stored(*id)))
    }

    /// The leases in use that need a logged renewal to regain their extensions.
    pub(super) fn depleted(&self) -> impl Iterator<Item = i64> {
        self.depleted.iter().copied()
    }

    /// Whether a command should now advance the store's clock. The time that no command records is lost
    /// if all nodes restart, so a lease without extensions would never end in a loop of restarts.
    pub(super) fn take_due_clock_record(&mut self) -> bool {
        let interval = RECORD_INTERVAL_MIN.max(self.clock / RECORD_FRACTION);
        if self.clock < self.recorded_at + interval {
            return false;
        }
        self.recorded_at = self.clock;
        self.leases.values().any(|lease| lease.extensions == 0)
    }

    fn set(&mut self, id: i64, left: Duration) {
        let deadline = self.clock.saturating_add(left);
        if let Some(earlier) = self.by_id.insert(id, deadline) {
            self.by_deadline.remove(&(earlier, id));
        }
        self.by_deadline.insert((deadline, id));
    }

    fn remove(&mut self, id: i64) {
        self.depleted.remove(&id);
        if let Some(deadline) = self.by_id.remove(&id) {
            self.by_deadline.remove(&(deadline, id));
        }
    }
}
