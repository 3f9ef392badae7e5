//! Leases, their keys, and the clock that they expire by.
//!
//! A client keeps a lease alive by renewing it within its time to live (TTL). When the lease
//! expires, its keys are deleted. Deadlines are on a clock that advances only with the log time of
//! applied commands, so they are equal on all nodes.
//!
//! # Kept leases
//!
//! Normally the leader is the *keeper* of the leases: it renews them in its memory, and logs only
//! their expiries. Those renewals are lost with its term, so the first command of a later term
//! *extends* each lease by restarting its TTL. If every election did that, a lease might never end. So
//! a grant or a logged renewal gives a lease only a few extensions, and the keeper may renew it in
//! memory only while one is left.
//!
//! For example, a lease of 10 s whose holder is gone is extended by two elections. It ends 10 s after
//! the second, however many follow.
//!
//! Until a leader has logged that it keeps the leases, the store's timer ends them at their deadlines,
//! and every renewal is logged. That is also how logs from before version 3 are applied.

use imbl::{OrdMap, OrdSet};
use xxhash_rust::xxh3::xxh3_64;

use super::{Record, SECOND, record::ByKey};
use crate::proto::{SnapshotHeader, StoredLease};

/// The most that the clock advances between two commands without a keeper. Clients then cannot renew
/// while the cluster accepts no commands, so such a gap must not end all leases at once.
const GAP_MAX: u64 = 2 * SECOND;
/// With a second extension, the first renewal after an election need not wait for the log either.
pub(crate) const EXTENSIONS: u32 = 2;
/// In seconds.
pub(super) const TTL_MIN: i64 = 2;
/// The bytes that a lease counts towards the quota.
pub(super) const COST: u64 = 192;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lease {
    /// In seconds.
    pub(crate) ttl: i64,
    /// In nanoseconds on the lease clock. A keeper may know of a later one.
    pub(crate) deadline: u64,
    pub(crate) extensions: u32,
}

impl Lease {
    pub(crate) const fn to_stored(self, id: i64) -> StoredLease {
        StoredLease { id, ttl: self.ttl, deadline: self.deadline, extensions: self.extensions }
    }

    /// The most nanoseconds that can be left at `clock`, whatever a keeper has renewed.
    pub(crate) const fn left_at_most(self, clock: u64) -> u64 {
        if self.extensions > 0 {
            self.ttl.unsigned_abs().saturating_mul(SECOND)
        } else {
            self.deadline.saturating_sub(clock)
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Leases {
    /// Nanoseconds. It never runs ahead of the log time.
    clock: u64,
    /// The last term that has had a keeper, or 0.
    keeper_term: u64,
    /// Whether no command of another term has followed.
    is_kept: bool,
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
    // Without extensions, this is the checksum of the releases before version 3.
    xxh3_64(fields.as_flattened()).wrapping_add(lease.extensions.into())
}

impl Leases {
    pub(super) fn from_header(header: &SnapshotHeader) -> Self {
        let SnapshotHeader { lease_clock: clock, keeper_term, is_kept, .. } = *header;
        Self { clock, keeper_term, is_kept, ..Self::default() }
    }

    pub(crate) const fn clock(&self) -> u64 {
        self.clock
    }

    /// The term whose leader keeps the leases now.
    pub(crate) fn keeper(&self) -> Option<u64> {
        self.is_kept.then_some(self.keeper_term)
    }

    /// The last term that has had a keeper, or 0. After one, all members have version 3.
    pub(crate) const fn last_keeper(&self) -> u64 {
        self.keeper_term
    }

    pub(crate) const fn by_id(&self) -> &OrdMap<i64, Lease> {
        &self.by_id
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
        self.by_id.iter().map(|(id, lease)| lease.to_stored(*id))
    }

    /// The IDs of all leases, in the order of their logged deadlines.
    pub(crate) fn by_expiry(&self) -> impl Iterator<Item = i64> {
        self.by_deadline.iter().map(|(_, id)| *id)
    }

    /// The granted TTL, and the most whole seconds that can be left.
    pub(crate) fn time_to_live(&self, id: i64) -> Option<(i64, i64)> {
        let lease = self.by_id.get(&id)?;
        // Some time has passed since the clock last advanced.
        let left = lease.left_at_most(self.clock).saturating_sub(1) / SECOND;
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

    /// The nanoseconds until the next deadline, and its lease, unless a keeper ends the leases.
    pub(super) fn next_expiry(&self) -> Option<(u64, i64)> {
        let (deadline, id) = self.by_deadline.get_min().filter(|_| !self.is_kept)?;
        Some((deadline.saturating_sub(self.clock), *id))
    }

    /// Advances the clock to a command of `term`.
    pub(super) fn advance(&mut self, nanos: u64, term: u64) {
        let counted = if self.is_kept { nanos } else { nanos.min(GAP_MAX) };
        self.clock = self.clock.saturating_add(counted);
        if self.is_kept && term != self.keeper_term {
            self.is_kept = false;
            self.extend_all();
        }
    }

    /// Makes up for the renewals that only the last keeper knew of.
    #[cold]
    fn extend_all(&mut self) {
        for (id, lease) in self.by_id.clone() {
            let Some(extensions) = lease.extensions.checked_sub(1) else { continue };
            self.take(id);
            self.insert(id, Lease { deadline: self.deadline(lease.ttl), extensions, ..lease });
        }
    }

    pub(super) const fn keep(&mut self, term: u64) {
        self.keeper_term = term;
        self.is_kept = true;
    }

    pub(super) fn grant(&mut self, id: i64, ttl: i64) {
        let extensions = if self.is_kept { EXTENSIONS } else { 0 };
        self.insert(id, Lease { ttl, deadline: self.deadline(ttl), extensions });
    }

    pub(super) fn restore(&mut self, StoredLease { id, ttl, deadline, extensions }: StoredLease) {
        self.insert(id, Lease { ttl, deadline, extensions });
    }

    /// Returns the TTL, or `None` for an unknown lease.
    pub(super) fn renew(&mut self, id: i64) -> Option<i64> {
        let ttl = self.take(id)?.ttl;
        self.grant(id, ttl);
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
