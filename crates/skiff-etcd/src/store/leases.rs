//! Leases, their keys, and the clock that they expire by.
//!
//! A client keeps a lease alive by renewing it within its time to live (TTL). When the lease
//! expires, its keys are deleted. Deadlines are on a clock that advances only with the log time of
//! applied commands, so all nodes end a lease at the same entry.

use imbl::{OrdMap, OrdSet};
use xxhash_rust::xxh3::xxh3_64;

use super::{Record, SECOND, record::ByKey};
use crate::proto::StoredLease;

/// The most that the clock advances between two commands. Clients cannot renew while the cluster
/// accepts no commands, so such a gap must not end all leases at once.
const GAP_MAX: u64 = 2 * SECOND;
/// In seconds.
pub(super) const TTL_MIN: i64 = 2;
/// The bytes that a lease counts towards the quota.
pub(super) const COST: u64 = 192;

#[derive(Clone, Debug)]
struct Lease {
    /// In seconds.
    ttl: i64,
    /// In nanoseconds on the lease clock.
    deadline: u64,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Leases {
    /// Nanoseconds. It never runs ahead of the log time.
    clock: u64,
    by_id: OrdMap<i64, Lease>,
    /// The current records of each lease ID. They are kept apart from `by_id`, because an imported
    /// key may name a missing lease. A lease that is later granted with that ID gets the key on
    /// every node, whether or not the node has restored a snapshot in between.
    keys: OrdMap<i64, OrdSet<ByKey>>,
    by_deadline: OrdSet<(u64, i64)>,
    /// The wrapping sum of the checksums of the leases.
    checksum: u64,
}

fn checksum(id: i64, lease: &Lease) -> u64 {
    let fields = [id.to_le_bytes(), lease.ttl.to_le_bytes(), lease.deadline.to_le_bytes()];
    xxh3_64(fields.as_flattened())
}

impl Leases {
    pub(super) fn at(clock: u64) -> Self {
        Self { clock, ..Self::default() }
    }

    pub(super) const fn clock(&self) -> u64 {
        self.clock
    }

    pub(super) const fn checksum(&self) -> u64 {
        self.checksum
    }

    pub(super) fn len(&self) -> u64 {
        self.by_id.len() as u64
    }

    pub(super) fn contains(&self, id: i64) -> bool {
        self.by_id.contains_key(&id)
    }

    /// All leases, by ID.
    pub(crate) fn iter(&self) -> impl Iterator<Item = StoredLease> {
        let stored = |(&id, lease): (&i64, &Lease)| StoredLease {
            id,
            ttl: lease.ttl,
            deadline: lease.deadline,
        };
        self.by_id.iter().map(stored)
    }

    /// The IDs of all leases, in the order of their expiry.
    pub(crate) fn by_expiry(&self) -> impl Iterator<Item = i64> {
        self.by_deadline.iter().map(|(_, id)| *id)
    }

    /// The granted TTL, and the whole seconds that are left.
    pub(crate) fn time_to_live(&self, id: i64) -> Option<(i64, i64)> {
        let lease = self.by_id.get(&id)?;
        // Some time has passed since the clock last advanced.
        let left = lease.deadline.saturating_sub(self.clock.saturating_add(1)) / SECOND;
        Some((lease.ttl, left.cast_signed()))
    }

    /// The records that are attached to a lease, by key.
    pub(crate) fn keys(&self, id: i64) -> impl Iterator<Item = &Record> {
        self.keys.get(&id).filter(|_| self.contains(id)).into_iter().flatten().map(|key| &key.0)
    }

    /// The first key of a lease that is not before `from`.
    pub(super) fn next_key(&self, id: i64, from: &[u8]) -> Option<&[u8]> {
        Some(self.keys.get(&id)?.get_next(from)?.0.key())
    }

    /// The number of keys whose lease is missing.
    pub(crate) fn orphans(&self) -> u64 {
        let orphans = self.keys.iter().filter(|(id, _)| !self.contains(**id));
        orphans.map(|(_, keys)| keys.len() as u64).sum()
    }

    /// The nanoseconds until the next deadline, and its lease.
    pub(super) fn next_expiry(&self) -> Option<(u64, i64)> {
        let (deadline, id) = self.by_deadline.get_min()?;
        Some((deadline.saturating_sub(self.clock), *id))
    }

    pub(super) fn advance(&mut self, nanos: u64) {
        self.clock = self.clock.saturating_add(nanos.min(GAP_MAX));
    }

    pub(super) fn grant(&mut self, id: i64, ttl: i64) {
        self.restore(StoredLease { id, ttl, deadline: self.deadline(ttl) });
    }

    pub(super) fn restore(&mut self, StoredLease { id, ttl, deadline }: StoredLease) {
        self.insert(id, Lease { ttl, deadline });
    }

    /// Returns the TTL, or `None` for an unknown lease.
    pub(super) fn renew(&mut self, id: i64) -> Option<i64> {
        let lease = self.take(id)?;
        let ttl = lease.ttl;
        self.insert(id, Lease { deadline: self.deadline(ttl), ..lease });
        Some(ttl)
    }

    /// Removes a lease, and returns its records by key.
    pub(super) fn remove(&mut self, id: i64) -> Option<impl Iterator<Item = Record> + use<>> {
        self.take(id)?;
        Some(self.keys.remove(&id).unwrap_or_default().into_iter().map(|key| key.0))
    }

    pub(super) fn attach(&mut self, record: &Record) {
        if record.lease() != 0 {
            self.keys.entry(record.lease()).or_default().insert(ByKey(record.clone()));
        }
    }

    pub(super) fn detach(&mut self, record: &Record) {
        if record.lease() != 0
            && let Some(keys) = self.keys.get_mut(&record.lease())
        {
            keys.remove(record.key());
            if keys.is_empty() {
                self.keys.remove(&record.lease());
            }
        }
    }

    const fn deadline(&self, ttl: i64) -> u64 {
        self.clock.saturating_add(ttl.unsigned_abs().saturating_mul(SECOND))
    }

    fn insert(&mut self, id: i64, lease: Lease) {
        self.checksum = self.checksum.wrapping_add(checksum(id, &lease));
        self.by_deadline.insert((lease.deadline, id));
        self.by_id.insert(id, lease);
    }

    fn take(&mut self, id: i64) -> Option<Lease> {
        let lease = self.by_id.remove(&id)?;
        self.checksum = self.checksum.wrapping_sub(checksum(id, &lease));
        self.by_deadline.remove(&(lease.deadline, id));
        Some(lease)
    }
}
