//! Streams the store to and from a snapshot. `proto/stored.proto` describes the format.
//!
//! Besides the current keys, the store has a *history* of puts and deletes, called *changes*, for
//! watches and for reads of past revisions. A *position* counts the changes since the store was
//! created, and a *record* is one version of a key. The oldest changes are freed after an etcd
//! compaction, so the history need not start at position 0.
//!
//! A snapshot therefore has a header, the leases, the keys as they were at the history's first
//! position, and then the history. The current keys are not stored: a restore replays the history.

use std::io::{self, BufReader, BufWriter, Read, Write};

use bytes::Bytes;
use prost::Message;
use skiff::{Checkpoint, MachineError, SnapshotWriter, Snapshots, internal::on_applying_thread};

use super::{Alarms, Auth, History, Keyspace, Leases, Record, Reservations, Store};
use crate::{
    key_range::KeyRange,
    proto::{ClientUrls, Event, KeyValue, SnapshotHeader, event::EventType},
};

const BUFFER_BYTES: usize = 64 << 10;
/// A restore adds messages in batches, which end at either limit and take about a millisecond.
const BATCH_BYTES: usize = 1 << 20;
const BATCH_MESSAGES: usize = 1024;

impl Snapshots for Store {
    const CODEC: &'static str = "etcd-v3";
    // The store is in memory, so it neither blocks on a disk nor has files to checkpoint.
    const OWN_THREAD: bool = false;
    const KEEPS_MARKS: bool = false;

    fn snapshot(&self) -> Result<SnapshotWriter, MachineError> {
        let store = self.clone();
        Ok(Box::new(move |to| store.write_to(to).map(drop)))
    }

    fn snapshot_version(&self) -> u32 {
        // Older members can restore the state until it uses a newer feature.
        if self.leases.last_keeper() > 0 {
            return 3;
        }
        if self.reservations().next().is_some() {
            return 2;
        }
        u32::from(self.auth.changes() > 0)
    }

    fn restore(&mut self, from: &mut dyn Read, _: u32, _: Checkpoint) -> Result<(), MachineError> {
        // Free the old state first, so that the node never holds two.
        *self = Self::new();
        *self = Self::read_from(&mut BufReader::with_capacity(BUFFER_BYTES, from))?;
        Ok(())
    }
}

impl Store {
    /// The header, without the number of keys.
    pub(super) fn snapshot_header(&self) -> SnapshotHeader {
        let history = self.keys.history();
        let members = self.client_urls.clone().into_iter();
        SnapshotHeader {
            leases: self.leases.len(),
            keys: 0,
            changes: history.end() - history.first(),
            revision: self.revision,
            compacted: self.compacted,
            first_change: history.first(),
            base_hash: history.totals_at(history.first()).hash,
            time: self.time,
            lease_clock: self.leases.clock(),
            sweep: self.sweep,
            quota: self.quota,
            is_full: self.alarms.is_full,
            cluster_id: self.cluster_id,
            members: members.map(|(name, urls)| ClientUrls { name, urls }).collect(),
            alarms: self.alarms.raised(),
            auth: self.auth.to_stored(),
            reservations: self.reservations().cloned().collect(),
            keeper_term: self.leases.last_keeper(),
            is_kept: self.leases.keeper().is_some(),
        }
    }

    /// Writes the header, the leases, the keys as they were before the history, and then the
    /// history. Returns the number of bytes.
    pub(crate) fn write_to(&self, to: &mut dyn Write) -> io::Result<u64> {
        let to = &mut BufWriter::with_capacity(BUFFER_BYTES, to);
        let history = self.keys.history();
        let base = || self.keys.scan(KeyRange::ALL, history.first()).flatten();
        let header = SnapshotHeader { keys: base().count() as u64, ..self.snapshot_header() };
        let size = write_all(to, [header])?
            + write_all(to, self.leases.iter())?
            + write_all(to, base().map(Record::to_message))?
            + write_all(
                to,
                history.between(history.first()..history.end()).map(|one| one.to_event()),
            )?;
        to.flush().map(|()| size)
    }

    /// Reads the output of `write_to`, which must be the whole input. Replaying the history over
    /// the keys before it rebuilds the past versions, the keys of each lease and the hashes.
    pub(super) fn read_from(from: &mut impl Read) -> io::Result<Self> {
        let mut buffer = Vec::new();
        let header: SnapshotHeader = read(from, &mut buffer)?;
        // A position must not overflow, and these numbers are unchecked input.
        if header.first_change.saturating_add(header.changes) > u64::MAX / 2 {
            return Err(io::Error::other("the snapshot's history has an impossible length"));
        }
        let mut store = Self {
            // The history continues the positions and the hash chain of the freed changes, so that
            // this node's state hashes to the same value as that of the others.
            keys: Keyspace::with_history(History::after(header.first_change, header.base_hash)),
            // Leases expire by this clock, which advances only as commands are applied.
            leases: Leases::from_header(&header),
            alarms: Alarms::restore(&header.alarms, header.is_full),
            // The field is absent if users and roles were never changed.
            auth: Auth::restore(header.auth.unwrap_or_default()).into(),
            revision: header.revision,
            // The freeing of compacted history, if it is scheduled or in progress.
            sweep: header.sweep,
            // The time that the leader recorded in the entry of the last command.
            time: header.time,
            quota: header.quota,
            cluster_id: header.cluster_id,
            client_urls: header.members.into_iter().map(|one| (one.name, one.urls)).collect(),
            reservations: Reservations::restore(header.reservations),
            ..Self::new()
        };
        store = read_all(from, header.leases, store, |store, message| {
            store.leases.restore(Message::decode(message)?);
            Ok(())
        })?;
        // A record notes the first position at which it is visible. These precede the history, so
        // they get 0, and `insert` adds them without a change. A stored lease does not list its
        // keys, so each key is attached to its lease here.
        store = read_all(from, header.keys, store, |store, message| {
            let record = Record::new(&KeyValue::decode(message)?, 0);
            store.leases.attach(&record);
            store.keys.insert(record);
            Ok(())
        })?;
        // These are the functions with which commands write.
        store = read_all(from, header.changes, store, |store, message| {
            let event = Event::decode(message)?;
            let kind = event.r#type();
            let kv = event.kv.unwrap_or_default();
            match kind {
                EventType::Put => store.write(&kv),
                EventType::Delete => store.erase(&kv.key, kv.mod_revision),
            }
            Ok(())
        })?;
        // This looks up the position of the compacted revision, so it needs the complete history.
        store.set_compacted(header.compacted);
        // Further data means that the header's counts do not describe this snapshot.
        match from.read(&mut [0])? {
            0 => Ok(store),
            _ => Err(io::Error::other("the snapshot has data after its last record")),
        }
    }
}

fn write_all(
    to: &mut impl Write,
    messages: impl IntoIterator<Item = impl Message>,
) -> io::Result<u64> {
    let mut buffer = Vec::new();
    let mut size = 0;
    for message in messages {
        buffer.clear();
        message.encode(&mut buffer)?;
        to.write_all(&u32::try_from(buffer.len()).map_err(io::Error::other)?.to_le_bytes())?;
        to.write_all(&buffer)?;
        size += 4 + buffer.len() as u64;
    }
    Ok(size)
}

/// Passes `count` messages to `add`, and returns the store. The thread that applies commands does
/// that work, because only it can reuse the memory of the records that commands replace later.
fn read_all(
    from: &mut impl Read,
    count: u64,
    mut store: Store,
    add: fn(&mut Store, Bytes) -> io::Result<()>,
) -> io::Result<Store> {
    let mut remaining = count;
    while remaining > 0 {
        let mut batch = Vec::new();
        let mut messages = Vec::new();
        while remaining > 0 && batch.len() < BATCH_BYTES && messages.len() < BATCH_MESSAGES {
            let start = batch.len();
            append_message(from, &mut batch)?;
            messages.push(start..batch.len());
            remaining -= 1;
        }
        let batch = Bytes::from(batch);
        let add_batch = move || {
            messages.into_iter().try_for_each(|message| add(&mut store, batch.slice(message)))?;
            io::Result::Ok(store)
        };
        // The last batch is too small to matter, and a small snapshot then needs no other thread.
        store = if remaining == 0 { add_batch() } else { on_applying_thread(add_batch)? }?;
    }
    Ok(store)
}

pub(super) fn read<M: Message + Default>(
    from: &mut impl Read,
    buffer: &mut Vec<u8>,
) -> io::Result<M> {
    buffer.clear();
    append_message(from, buffer)?;
    Ok(M::decode(&buffer[..])?)
}

fn append_message(from: &mut impl Read, buffer: &mut Vec<u8>) -> io::Result<()> {
    let mut length = [0; 4];
    from.read_exact(&mut length)?;
    let length = u32::from_le_bytes(length).into();
    // The buffer grows with the data, so a corrupt length allocates nothing.
    if (from.take(length).read_to_end(buffer)? as u64) < length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use skiff::StateMachine;

    use super::*;
    use crate::proto::StoredAuth;

    #[test]
    fn the_record_of_an_import_changes_neither_the_version_nor_the_digest() {
        let store = |is_imported| {
            let stored = StoredAuth { changes: 1, is_imported, ..StoredAuth::default() };
            Store { auth: Auth::restore(stored).into(), ..Store::new() }
        };
        let imported = store(true);
        assert_eq!(imported.snapshot_version(), 1);
        assert_eq!(imported.digest(), store(false).digest());

        let mut bytes = Vec::new();
        imported.write_to(&mut bytes).unwrap();
        assert!(Store::read_from(&mut &bytes[..]).unwrap().auth.is_imported());
    }

    #[test]
    fn a_snapshot_of_many_batches_restores_every_position() {
        let mut store = Store::new();
        let mut bytes = Vec::new();
        for mod_revision in 0..600_i64 {
            let key = (mod_revision % 251).to_string().into();
            let value = vec![7; 60_000].into();
            store.write(&KeyValue { key, value, mod_revision, ..KeyValue::default() });
            store.erase((mod_revision % 7).to_string().as_bytes(), mod_revision);
        }
        store.keys.release(300);
        store.set_compacted(0);
        store.write_to(&mut bytes).unwrap();
        let copy = Store::read_from(&mut &bytes[..]).unwrap();
        assert_eq!(copy.digest(), store.digest());
        for position in 300..=store.keys.history().end() {
            let [ours, theirs] = [&copy, &store]
                .map(|one| one.keys.scan(KeyRange::ALL, position).flatten().map(Record::checksum));
            assert!(ours.eq(theirs), "at {position}");
        }
        assert!(Store::read_from(&mut &bytes[..bytes.len() - 1]).is_err());
    }
}
