//! Streams the store to and from a snapshot. `proto/stored.proto` describes the format.

use std::io::{self, BufReader, BufWriter, Read, Write};

use prost::Message;
use skiff::{Checkpoint, MachineError, SnapshotWriter, Snapshots};

use super::{Alarms, Auth, History, Keyspace, Leases, Record, Store};
use crate::{
    key_range::KeyRange,
    proto::{ClientUrls, Event, KeyValue, SnapshotHeader, event::EventType},
};

const BUFFER_BYTES: usize = 64 << 10;

impl Snapshots for Store {
    const CODEC: &'static str = "etcd-v3";
    const OWN_THREAD: bool = false;
    const KEEPS_MARKS: bool = false;

    fn snapshot(&self) -> Result<SnapshotWriter, MachineError> {
        let store = self.clone();
        Ok(Box::new(move |to| store.write_to(to).map(drop)))
    }

    fn snapshot_version(&self) -> u32 {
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
        }
    }

    /// Returns the number of bytes.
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

    fn read_from(from: &mut impl Read) -> io::Result<Self> {
        let mut buffer = Vec::new();
        let header: SnapshotHeader = read(from, &mut buffer)?;
        let mut store = Self {
            keys: Keyspace::with_history(History::after(header.first_change, header.base_hash)),
            leases: Leases::at(header.lease_clock),
            alarms: Alarms::restore(&header.alarms, header.is_full),
            auth: Auth::restore(header.auth.unwrap_or_default()).into(),
            revision: header.revision,
            sweep: header.sweep,
            time: header.time,
            quota: header.quota,
            cluster_id: header.cluster_id,
            client_urls: header.members.into_iter().map(|one| (one.name, one.urls)).collect(),
            ..Self::new()
        };
        for _ in 0..header.leases {
            store.leases.restore(read(from, &mut buffer)?);
        }
        for _ in 0..header.keys {
            let kv: KeyValue = read(from, &mut buffer)?;
            store.leases.attach(&store.keys.insert_base(&kv));
        }
        for _ in 0..header.changes {
            let event: Event = read(from, &mut buffer)?;
            match (event.r#type(), event.kv.unwrap_or_default()) {
                (EventType::Put, kv) => store.write(&kv),
                (EventType::Delete, kv) => store.erase(&kv.key, kv.mod_revision),
            }
        }
        store.set_compacted(header.compacted);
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
    let (mut buffer, mut size) = (Vec::new(), 0);
    for message in messages {
        buffer.clear();
        message.encode(&mut buffer)?;
        to.write_all(&u32::try_from(buffer.len()).map_err(io::Error::other)?.to_le_bytes())?;
        to.write_all(&buffer)?;
        size += 4 + buffer.len() as u64;
    }
    Ok(size)
}

pub(super) fn read<M: Message + Default>(
    from: &mut impl Read,
    buffer: &mut Vec<u8>,
) -> io::Result<M> {
    let mut length = [0; 4];
    from.read_exact(&mut length)?;
    let length = u32::from_le_bytes(length).into();
    buffer.clear();
    // The buffer grows with the data, so a corrupt length allocates nothing.
    if (from.take(length).read_to_end(buffer)? as u64) < length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(M::decode(&buffer[..])?)
}
