//! Applies commands to the store.
//!
//! The store has etcd's data model. Each write that changes keys raises the *revision* by one, and
//! adds its puts and deletes, called *changes*, to the *history*. The revision also jumps after a
//! restore; see `publish`. A *position* counts the changes since the store was created. A
//! *compaction* makes older revisions unreadable, and is unrelated to that of the Raft log. A
//! *lease* deletes its keys unless it is renewed within its time to live (TTL). An *alarm*,
//! `NOSPACE` or `CORRUPT`, that a client has raised refuses requests until a client clears it.
//!
//! All nodes must reach the same state, so time and random numbers come only from `At`, which is
//! derived from the log entry. Its *log time* is a clock that leaders record in the entries.
//!
//! Work that no client requests is done by a *tick*, a command that the store's timer puts into the
//! log. It runs the *sweep*, which frees compacted history, and ends the expired leases that no
//! [keeper](super::leases) does.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use skiff::{At, LogTime, StateMachine};
use xxhash_rust::xxh3::xxh3_64;

use super::{DEFAULT_QUOTA, Plan, Record, SECOND, Store, leases, validate};
use crate::{
    key_range::KeyRange,
    proto::{
        AlarmType, Command, DeleteRangeRequest, Empty, Expiries, KeyValue, LeaseGrantRequest,
        Outcome, Principal, Publish, PutRequest, Rejection, Sweep, TxnRequest, command::Kind,
        request_op::Request,
    },
};

/// A tick releases this many changes. One command ends leases until it has removed this many leases
/// and keys.
const TICK_WORK: u64 = 2048;
/// Compacted history stays in memory for this long. Nodes read their responses and watch events
/// from it just after they apply a command, and a compaction may follow in the same batch.
const SWEEP_DELAY: u64 = 3 * SECOND;
/// The store keeps the client URLs of this many members. At the limit, each publication first drops
/// the member whose name sorts first.
const MEMBERS_MAX: usize = 1024;
/// The most that one restore adds to the revision.
pub(crate) const RESTORE_BUMP_MAX: u64 = 1 << 48;
/// The cluster ID of a store that was moved from etcd. No cluster has this ID.
pub(crate) const FROM_ETCD: u64 = u64::MAX;
/// The cluster ID of a store from a backup of Skiff that does not name its cluster.
pub(crate) const FROM_BACKUP: u64 = u64::MAX - 1;
/// A restore never raises the revision beyond this, so that writes cannot overflow it.
const BUMPED_REVISION_MAX: i64 = 1 << 62;

impl StateMachine for Store {
    type Command = Command;
    type Response = Outcome;

    /// The holder of a client certificate may not send commands to the peer port. A command does
    /// not carry its sender's role, so any such client could raise an alarm or change the revision.
    const CLIENT_COMMANDS: bool = false;

    /// Version 1 adds users, roles and large transactions. Version 2 adds reservations, and version 3
    /// the keeper of the leases.
    const VERSION: u32 = 3;

    fn required_version(command: &Command) -> u32 {
        match command.kind {
            Some(Kind::Keep(_) | Kind::Expire(_)) => 3,
            Some(Kind::Reserve(_) | Kind::ChangeReservation(_)) => 2,
            Some(Kind::LargeTxn(_) | Kind::Auth(_)) => 1,
            _ => u32::from(command.user.is_some()),
        }
    }

    fn apply(&mut self, command: Command, at: At) -> Outcome {
        // The lease clock advances first, so that a grant or a renewal counts from this command.
        self.leases.advance(at.time.0.saturating_sub(self.time), at.term.0);
        self.time = at.time.0;
        let first_change = self.keys.history().end();
        let mut outcome = Outcome { index: at.index.0, first_change, ..Outcome::default() };
        if let Some(kind) = command.kind
            && let Err(rejection) = self.execute(kind, &command.user, at, &mut outcome)
        {
            outcome.set_rejection(rejection);
        }
        Outcome { revision: self.revision, ..outcome }
    }

    fn timer(&self) -> Option<(LogTime, Command)> {
        // The lease clock ignores long gaps between commands, so that an outage does not end all
        // leases. To keep up with the log time, it needs a command every second.
        let expiry = self.leases.next_expiry().map(|(left, _)| left.min(SECOND));
        let expiry = expiry.map(|left| self.time.saturating_add(left));
        let sweep = self.sweep.map(|sweep| sweep.due.max(self.time));
        let due = expiry.into_iter().chain(sweep).min()?;
        Some((LogTime(due), Kind::Tick(Empty {}).into()))
    }

    fn requires_login(&self) -> bool {
        self.auth.secrets().is_some()
    }

    fn frees_space(command: &Command) -> bool {
        let is_put = |request: &Request| matches!(request, Request::RequestPut(_));
        match &command.kind {
            Some(Kind::Put(_) | Kind::Grant(_)) | None => false,
            Some(Kind::Txn(txn) | Kind::LargeTxn(txn)) => !validate::has_operation(txn, is_put),
            Some(_) => true,
        }
    }

    // Nodes compare this hash at the same log index, to detect that their states have diverged.
    fn digest(&self) -> Option<u64> {
        let history = self.keys.history();
        let mut header = self.snapshot_header();
        if let Some(auth) = &mut header.auth {
            // An older release drops this field, and no command's result depends on it.
            auth.is_imported = false;
        }
        let parts = [
            xxh3_64(&header.encode_to_vec()),
            history.totals_at(history.end()).hash,
            self.keys.live_checksum(),
            self.leases.checksum(),
            self.used_bytes(),
        ];
        Some(xxh3_64(parts.map(u64::to_le_bytes).as_flattened()))
    }
}

impl Store {
    /// Whether a command may take long, because it can concern any number of keys. Pass this to
    /// [`Builder::offload`](skiff::Builder::offload) for a node that is not isolated.
    #[must_use]
    pub fn is_slow(command: &Command) -> bool {
        match &command.kind {
            Some(Kind::Delete(delete)) => !delete.range_end.is_empty(),
            Some(
                Kind::Revoke(_)
                | Kind::Tick(_)
                | Kind::LargeTxn(_)
                | Kind::Auth(_)
                | Kind::Keep(_)
                | Kind::Expire(_),
            ) => true,
            Some(Kind::Txn(txn)) => {
                let mut operations = txn.success.iter().chain(&txn.failure);
                txn.compare.iter().any(|compare| !compare.range_end.is_empty())
                    || operations.any(|operation| match &operation.request {
                        Some(Request::RequestDeleteRange(delete)) => !delete.range_end.is_empty(),
                        request => matches!(request, Some(Request::RequestTxn(_))),
                    })
            }
            _ => false,
        }
    }

    /// Checks and executes a command, and records its results in `outcome`. A rejected command
    /// changes no key and no lease: nothing can be rolled back, so each arm checks before it
    /// writes.
    ///
    /// `user` is the client as identified by the node that proposed the command. For its own
    /// commands, such as `Publish`, and for renewals, whose permissions it has checked, a node
    /// names the user `root`. `outcome` gets no keys or values, because that node reads them from
    /// its own history.
    fn execute(
        &mut self,
        command: Kind,
        user: &Option<Principal>,
        at: At,
        outcome: &mut Outcome,
    ) -> Result<(), Rejection> {
        validate::command(&command)?;
        // Permissions are checked here, in log order, so that no write passes after its permission
        // was revoked. While authentication is disabled, every command passes; otherwise one
        // without a user is rejected. A tick comes from the timer, has no user, and is exempt. The
        // check needs the leases, because a command that names a lease requires write permission
        // for that lease's keys.
        if !matches!(command, Kind::Tick(_)) {
            self.auth.grants(user)?.command(&self.leases, &command)?;
        }
        // The `CORRUPT` alarm refuses the same commands as in etcd: writes, compactions, grants and
        // revocations. The others still run. `Alarm` clears the alarm, and a starting node may need
        // `Auth` or `Publish` before it can serve. A refused `Tick` would leave the timer due, so
        // it would fire again and again. Leases therefore still expire and delete their keys, and
        // `Renew` lets clients prevent that. The reservations let an operator replace the member.
        if !matches!(
            command,
            Kind::Auth(_)
                | Kind::Renew(_)
                | Kind::Tick(_)
                | Kind::Keep(_)
                | Kind::Expire(_)
                | Kind::Alarm(_)
                | Kind::Publish(_)
                | Kind::Reserve(_)
                | Kind::ChangeReservation(_)
        ) {
            self.check_not_corrupt()?;
        }
        // All changes of a put, a delete or a transaction share this revision, and the store moves
        // to it only if a key changes. The other arms do not use it: `Revoke` and `Tick` take one
        // revision for each ended lease that has keys, and `Publish` can raise the revision without
        // changing a key.
        let revision = self.revision + 1;
        match command {
            Kind::Put(put) => {
                self.check_lease(put.lease)?;
                self.check_key(&put)?;
                // The put may keep the current value, so its cost is known only once it is
                // resolved.
                let kv = self.resolve(&put);
                self.reserve(Record::cost_of(kv.key.len() + kv.value.len()))?;
                self.put(kv, revision);
            }
            Kind::Delete(delete) => outcome.deleted.push(self.delete(&delete, revision)),
            // A `LargeTxn` differs only in that it may exceed the default limit on operations.
            Kind::Txn(txn) | Kind::LargeTxn(txn) => self.transact(&txn, revision, outcome)?,
            Kind::Compact(request) => self.compact(request.revision)?,
            Kind::Grant(request) => {
                let (id, ttl) = self.grant(request, at.random)?;
                outcome.lease = id;
                outcome.ttls = vec![ttl];
            }
            Kind::Revoke(lease) => drop(self.revoke(lease.id).ok_or(Rejection::LeaseNotFound)?),
            Kind::Renew(renewals) => {
                // One command carries many renewals, so an unknown lease does not reject it. That
                // lease gets the TTL 0.
                let renew = |id| self.leases.renew(id).unwrap_or(0);
                outcome.ttls = renewals.leases.into_iter().map(renew).collect();
            }
            Kind::Tick(Empty {}) => self.tick(),
            // A deposed leader's command can be forwarded to its successor.
            Kind::Keep(term) if term != at.term.0 => {}
            Kind::Keep(term) => self.leases.keep(term),
            Kind::Expire(expiries) => self.expire(&expiries),
            Kind::Alarm(request) => outcome.alarms.extend(self.alarms.apply(&request)?),
            Kind::Publish(publish) => self.publish(publish),
            Kind::Reserve(reservation) => self.reservations.add(reservation)?,
            Kind::ChangeReservation(change) => self.reservations.change(change, at.term.0)?,
            Kind::Auth(auth) => {
                let change = auth.change.ok_or(Rejection::InvalidAuthChange)?;
                // Readers and copies of the store share the old value, so it is replaced whole.
                self.auth = Arc::new(self.auth.apply(change)?);
            }
        }
        Ok(())
    }

    /// Executes the writes of a transaction at `revision`. Its ranges are not executed here: the
    /// node that serves the client reads them from the history.
    fn transact(
        &mut self,
        txn: &TxnRequest,
        revision: i64,
        outcome: &mut Outcome,
    ) -> Result<(), Rejection> {
        let Plan { branches, operations } = Plan::new(self, txn, &mut self.work_limit())?;
        // All puts are resolved before the first write. A transaction cannot be rolled back, so its
        // whole cost must pass the quota first.
        let resolve = |operation: &&Request| match operation {
            Request::RequestPut(put) => Some(self.resolve(put)),
            _ => None,
        };
        let puts: Vec<_> = operations.iter().map(resolve).collect();
        let cost = |kv: &KeyValue| Record::cost_of(kv.key.len() + kv.value.len());
        // A transaction without a put skips the check, so that deletes work in a full store.
        match puts.iter().flatten().map(cost).sum() {
            0 => {}
            bytes => self.reserve(bytes)?,
        }
        outcome.branches = branches;
        for operation in operations.into_iter().zip(puts) {
            match operation {
                (_, Some(kv)) => self.put(kv, revision),
                (Request::RequestDeleteRange(delete), None) => {
                    outcome.deleted.push(self.delete(delete, revision));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// The key, value and lease that a put writes.
    fn resolve(&self, put: &PutRequest) -> KeyValue {
        let current = |is_kept: bool| is_kept.then(|| self.keys.get(&put.key)).flatten();
        let value: Option<Bytes> = current(put.ignore_value).map(|kept| kept.to_message().value);
        KeyValue {
            key: put.key.clone(),
            value: value.unwrap_or_else(|| put.value.clone()),
            lease: current(put.ignore_lease).map_or(put.lease, Record::lease),
            ..KeyValue::default()
        }
    }

    /// Checks that the store may grow by `bytes`, and records whether the *quota*, the limit on the
    /// store's size, refused that.
    fn reserve(&mut self, bytes: u64) -> Result<(), Rejection> {
        self.alarms.is_full = self.used_bytes() + bytes > self.quota().unwrap_or(DEFAULT_QUOTA);
        let is_refused = self.alarms.is_full || self.alarms.is_raised(AlarmType::Nospace);
        if is_refused { Err(Rejection::NoSpace) } else { Ok(()) }
    }

    fn put(&mut self, kv: KeyValue, revision: i64) {
        let current = self.keys.get(&kv.key);
        let create_revision = current.map_or(revision, Record::create_revision);
        let version = current.map_or(0, Record::version) + 1;
        self.write(&KeyValue { create_revision, mod_revision: revision, version, ..kv });
        self.revision = revision;
    }

    /// Makes `kv` the current version of its key, and moves the key to its lease.
    pub(super) fn write(&mut self, kv: &KeyValue) {
        let record = self.keys.next_record(kv);
        if let Some(replaced) = self.keys.put(&record) {
            self.leases.detach(&replaced);
        }
        self.leases.attach(&record);
    }

    /// Returns the number of keys deleted.
    fn delete(&mut self, request: &DeleteRangeRequest, revision: i64) -> u64 {
        let range = KeyRange::new(&request.key, &request.range_end);
        let records = self.keys.scan(range, self.keys.history().end()).flatten();
        let records: Vec<Record> = records.cloned().collect();
        self.delete_all(records.into_iter(), revision)
    }

    fn delete_all(&mut self, records: impl Iterator<Item = Record>, revision: i64) -> u64 {
        let mut count = 0;
        for record in records {
            self.erase(record.key(), revision);
            self.revision = revision;
            count += 1;
        }
        count
    }

    pub(super) fn erase(&mut self, key: &[u8], revision: i64) {
        if let Some(record) = self.keys.delete(key, revision) {
            self.leases.detach(&record);
        }
    }

    /// Refuses reads before `revision` from here on, and schedules the release of their history.
    fn compact(&mut self, revision: i64) -> Result<(), Rejection> {
        if revision <= self.compacted {
            return Err(Rejection::Compacted);
        }
        self.check_readable(revision)?;
        self.set_compacted(revision);
        self.alarms.is_full = false;
        self.schedule_sweep();
        Ok(())
    }

    pub(super) fn set_compacted(&mut self, revision: i64) {
        self.compacted = revision;
        self.compacted_position = self.keys.history().position_at(revision);
    }

    /// Schedules a sweep up to the compacted revision. A pending sweep stays as it is, so that
    /// frequent compactions cannot postpone it forever.
    fn schedule_sweep(&mut self) {
        let due = self.time.saturating_add(SWEEP_DELAY);
        let next = self.keys.history().first();
        self.sweep.get_or_insert(Sweep { due, revision: self.compacted, next });
    }

    /// Sweeps up to `TICK_WORK` changes, and leaves the rest to the next tick.
    fn sweep(&mut self, sweep: Sweep) {
        // A watch may start at the compacted revision, so the changes of that revision stay.
        let history = self.keys.history();
        let kept = history.position_at(sweep.revision - 1);
        let end = history.position_at(sweep.revision);
        let next = end.min(sweep.next + TICK_WORK);
        self.keys.release(kept.min(next));
        // The changes that stay do not need the values that they superseded. After a wide delete,
        // those values would otherwise remain in memory, outside the quota.
        self.keys.release_values(kept.max(sweep.next)..next);
        self.sweep = (next < end).then_some(Sweep { next, ..sweep });
        // A compaction during this sweep gets a sweep of its own, with the full delay.
        if self.compacted > sweep.revision {
            self.schedule_sweep();
        }
    }

    /// Returns the lease's ID and TTL.
    fn grant(&mut self, request: LeaseGrantRequest, random: u64) -> Result<(i64, i64), Rejection> {
        let mut id = request.id;
        if id == 0 {
            // The ID 0 asks the store to choose. The shift keeps the ID positive, and lets the loop
            // count past IDs that are taken without an overflow.
            id = (random >> 2).cast_signed() + 1;
            while self.leases.contains(id) {
                id += 1;
            }
        } else if self.leases.contains(id) {
            return Err(Rejection::LeaseExists);
        }
        self.reserve(leases::COST)?;
        let ttl = request.ttl.max(leases::TTL_MIN);
        self.leases.grant(id, ttl);
        Ok((id, ttl))
    }

    /// Deletes a lease and its keys, in one revision. Returns the number of keys.
    fn revoke(&mut self, id: i64) -> Option<u64> {
        let records = self.leases.remove(id)?;
        Some(self.delete_all(records, self.revision + 1))
    }

    /// Ends a bounded number of the leases that their keeper has seen expire. It logs the rest again.
    fn expire(&mut self, expiries: &Expiries) {
        // A later leader may have renewed them.
        if self.leases.keeper() != Some(expiries.term) {
            return;
        }
        let mut work = 0;
        for expired in &expiries.leases {
            // Another deadline means a logged renewal, or a new lease with that ID.
            let current = self.leases.by_id().get(&expired.id);
            if work < TICK_WORK && current.is_some_and(|lease| lease.deadline == expired.deadline) {
                work += 1 + self.revoke(expired.id).unwrap_or(0);
            }
        }
    }

    /// Does a bounded part of the work that is due. The timer fires again for the rest.
    fn tick(&mut self) {
        let mut work = 0;
        while work < TICK_WORK
            && let Some((0, id)) = self.leases.next_expiry()
        {
            work += 1 + self.revoke(id).unwrap_or(0);
        }
        if let Some(sweep) = self.sweep.filter(|sweep| sweep.due <= self.time) {
            self.sweep(sweep);
        }
    }

    /// Records a node's client URLs and the quota, and raises the revision of a restored store.
    fn publish(&mut self, publish: Publish) {
        if let Some(member) = publish.member {
            if self.client_urls.len() >= MEMBERS_MAX
                && let Some((first, _)) = self.client_urls.get_min().cloned()
            {
                self.client_urls.remove(&first);
            }
            self.client_urls.insert(member.name, member.urls);
        }
        if ![0, self.quota].contains(&publish.quota) {
            self.quota = publish.quota;
            self.alarms.is_full = false;
        }
        // Another cluster ID means that the state was restored or recovered, which can take the
        // revision back. Raising it and compacting makes clients discard their caches. The new ID
        // is recorded, so that this happens only once.
        if self.cluster_id == 0 {
            self.cluster_id = publish.cluster_id;
        } else if publish.restore_bump > 0 && self.cluster_id != publish.cluster_id {
            self.cluster_id = publish.cluster_id;
            let bump = publish.restore_bump.min(RESTORE_BUMP_MAX).cast_signed();
            self.revision = self.revision.max(BUMPED_REVISION_MAX.min(self.revision + bump));
            self.set_compacted(self.revision);
            self.schedule_sweep();
        }
    }
}
