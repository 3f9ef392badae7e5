//! Reads etcd's write-ahead log, and keeps the entries that an import needs.
//!
//! etcd acknowledges a write once it is in the log, and commits it to the database up to 100 ms later.
//! The database records the index of an entry that it includes, so only the later entries matter for
//! the data. The changes of the members matter whatever their index.
//!
//! A log is a series of files. Each has frames up to its end, or up to a length of zero:
//!
//! | Part | Content |
//! |---|---|
//! | Length | 8 bytes, little-endian. The lower 7 are the record's size. |
//! | Record | A protobuf message: its type, a CRC-32C of the data of all records so far, and its data |
//! | Padding | Up to 7 bytes. If the length's highest bit is set, its top byte has the count. |
//!
//! The first record of each file only carries the checksum over from the previous file.

use std::io::{self, ErrorKind, Read};

use bytes::Bytes;
use crc32c::crc32c_append;
use prost::Message;

// The types of records.
const METADATA: i64 = 1;
const ENTRY: i64 = 2;
const STATE: i64 = 3;
const CHECKSUM: i64 = 4;
const SNAPSHOT: i64 = 5;

#[derive(Message)]
struct Record {
    #[prost(int64, tag = "1")]
    kind: i64,
    #[prost(uint32, tag = "2")]
    checksum: u32,
    #[prost(bytes = "bytes", tag = "3")]
    data: Bytes,
}

// The types of entries.
const REQUEST: i32 = 0;
const MEMBER_CHANGE: i32 = 1;

/// An entry of etcd's log. Internal: it is not part of the API.
#[derive(Message)]
pub struct LogEntry {
    #[prost(int32, tag = "1")]
    kind: i32,
    /// Its index.
    #[prost(uint64, tag = "3")]
    pub index: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) data: Bytes,
}

#[derive(Message)]
struct Metadata {
    #[prost(uint64, tag = "1")]
    member_id: u64,
}

#[derive(Message)]
struct HardState {
    #[prost(uint64, tag = "3")]
    commit: u64,
}

/// The last entry that a snapshot includes.
#[derive(Clone, Copy, Message)]
pub(super) struct SnapshotPosition {
    #[prost(uint64, tag = "1")]
    pub(super) index: u64,
    #[prost(uint64, tag = "2")]
    pub(super) term: u64,
}

/// What an import needs to know of etcd's log. Internal: it is not part of the API.
#[derive(Debug, Default)]
pub struct WalSummary {
    /// The index of an entry that the database includes.
    applied: u64,
    /// The requests after that entry.
    requests: Vec<LogEntry>,
    member_changes: Vec<LogEntry>,
    /// The index of the last entry that was read.
    last: u64,
    /// The highest index before `last` that has no entry.
    gap_end: u64,
    pub(super) commit: u64,
    /// The newest snapshot, which a follower may have received but not installed.
    pub(super) snapshot: SnapshotPosition,
    pub(super) member_id: u64,
}

impl WalSummary {
    /// Begins to read the log of a database that includes the entries up to `applied`.
    #[must_use]
    pub fn new(applied: u64) -> Self {
        Self { applied, ..Self::default() }
    }

    /// The requests after the database's index, in order.
    #[must_use]
    pub fn later_requests(&self) -> &[LogEntry] {
        &self.requests
    }

    /// The changes of the members after the newest snapshot, in order.
    #[must_use]
    pub fn member_changes(&self) -> &[LogEntry] {
        let covered = self.member_changes.partition_point(|it| it.index <= self.snapshot.index);
        &self.member_changes[covered..]
    }

    /// Checks, after the last file, that the log has every entry after its newest snapshot.
    pub(super) fn check_complete(&self) -> io::Result<()> {
        if self.gap_end > self.snapshot.index {
            return Err(invalid(&format!("entry {} is missing", self.gap_end)));
        }
        Ok(())
    }

    /// Reads the next file of the log.
    ///
    /// # Errors
    ///
    /// If the file is unreadable, truncated or corrupt. A clean stop leaves no torn record.
    pub fn read_file(&mut self, mut file: impl Read) -> io::Result<()> {
        let Some(Record { kind: CHECKSUM, mut checksum, .. }) = read_record(&mut file)? else {
            return Err(invalid("it does not begin with a checksum"));
        };
        while let Some(record) = read_record(&mut file)? {
            checksum = crc32c_append(checksum, &record.data);
            if checksum != record.checksum {
                return Err(invalid("a record has a wrong checksum"));
            }
            match record.kind {
                METADATA => self.member_id = Metadata::decode(record.data)?.member_id,
                ENTRY => self.add(LogEntry::decode(record.data)?)?,
                STATE => self.commit = HardState::decode(record.data)?.commit,
                SNAPSHOT => {
                    let snapshot = SnapshotPosition::decode(record.data)?;
                    if snapshot.index > self.snapshot.index {
                        self.snapshot = snapshot;
                    }
                }
                _ => {}
            }
        }
        // A zeroed sector looks like the end, and would hide the records after it.
        if !has_only_zeros(file)? {
            return Err(invalid("it has data after its last record"));
        }
        Ok(())
    }

    fn add(&mut self, entry: LogEntry) -> io::Result<()> {
        if entry.index > self.last.saturating_add(1) {
            self.gap_end = self.gap_end.max(entry.index - 1);
        }
        self.last = entry.index;
        // A new leader has replaced the entries from this index on.
        for entries in [&mut self.requests, &mut self.member_changes] {
            entries.truncate(entries.partition_point(|earlier| earlier.index < entry.index));
        }
        match entry.kind {
            // A leader begins its term with an empty entry.
            REQUEST if entry.index <= self.applied || entry.data.is_empty() => {}
            REQUEST => self.requests.push(entry),
            MEMBER_CHANGE => self.member_changes.push(entry),
            kind => return Err(invalid(&format!("an entry has the unknown type {kind}"))),
        }
        Ok(())
    }
}

#[cfg(test)]
impl LogEntry {
    pub(super) fn new(index: u64, message: &impl Message) -> Self {
        Self { kind: REQUEST, index, data: message.encode_to_vec().into() }
    }
}

/// `None` at the end of the records.
fn read_record(file: &mut impl Read) -> io::Result<Option<Record>> {
    let header = read_up_to(file, 8)?;
    if header.iter().all(|byte| *byte == 0) {
        return Ok(None);
    }
    let truncated = || invalid("its last record is incomplete");
    let header: [u8; 8] = header.try_into().map_err(|_| truncated())?;
    let size = u64::from_le_bytes(header) & (u64::MAX >> 8);
    let padding = if header[7] & 0x80 == 0 { 0 } else { u64::from(header[7] & 7) };
    let record = read_up_to(file, size)?;
    let padded = record.len() + read_up_to(file, padding)?.len();
    if padded as u64 != size + padding {
        return Err(truncated());
    }
    Ok(Some(Record::decode(Bytes::from(record))?))
}

/// The buffer grows with the data, so a corrupt length allocates nothing.
fn read_up_to(file: &mut impl Read, count: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.take(count).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn has_only_zeros(mut file: impl Read) -> io::Result<bool> {
    const ZEROS: [u8; 4096] = [0; 4096];
    let mut block = ZEROS;
    loop {
        match file.read(&mut block)? {
            0 => return Ok(true),
            _ if block != ZEROS => return Ok(false),
            _ => {}
        }
    }
}

pub(super) fn invalid(reason: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A file with these entries, each an index and its data, and then unused space.
    fn file(entries: &[(u64, &'static str)]) -> Vec<u8> {
        let mut records = vec![Record { kind: CHECKSUM, checksum: 7, data: Bytes::new() }];
        let mut checksum = 7;
        for &(index, data) in entries {
            let data = LogEntry { kind: REQUEST, index, data: data.into() }.encode_to_vec();
            checksum = crc32c_append(checksum, &data);
            records.push(Record { kind: ENTRY, checksum, data: data.into() });
        }
        let mut bytes = Vec::new();
        for record in records {
            let size = record.encoded_len() as u64;
            let padding = size.wrapping_neg() % 8;
            bytes.extend((size | (0x80 | padding) << 56).to_le_bytes());
            bytes.extend(record.encode_to_vec());
            bytes.resize(bytes.len().next_multiple_of(8), 0);
        }
        bytes
    }

    fn missing(applied: u64, bytes: &[u8]) -> io::Result<Option<u64>> {
        let mut summary = WalSummary::new(applied);
        summary.read_file(bytes)?;
        Ok(summary.later_requests().first().map(|entry| entry.index))
    }

    #[test]
    fn only_a_surviving_entry_with_data_after_the_database_is_missing() {
        let log = file(&[(1, "a"), (2, "b"), (3, ""), (4, "c")]);
        assert_eq!([1, 2, 4].map(|at| missing(at, &log).unwrap()), [Some(2), Some(4), None]);
        assert_eq!(missing(1, &file(&[(1, "a"), (2, "b"), (3, "c"), (2, "")])).unwrap(), None);
        assert_eq!(missing(1, &file(&[(2, "b"), (3, "c"), (3, "")])).unwrap(), Some(2));
    }

    #[test]
    fn a_gap_after_the_snapshot_is_found() {
        let mut summary = WalSummary::new(9);
        summary.read_file(&file(&[(1, "a"), (4, "b")])[..]).unwrap();
        assert!(summary.check_complete().is_err());
        summary.snapshot.index = 3;
        summary.check_complete().unwrap();
    }

    #[test]
    fn corruption_never_hides_an_entry() {
        let log = file(&[(1, "a"), (2, "b")]);
        let last = file(&[(1, "a")]).len();
        assert_eq!(missing(1, &[&log[..], &[0; 9000]].concat()).unwrap(), Some(2));
        for end in last + 1..log.len() {
            assert!(missing(1, &log[..end]).is_err(), "truncated to {end} bytes");
        }
        let mut zeroed = log.clone();
        zeroed[last..last + 8].fill(0);
        assert!(missing(1, &zeroed).is_err());
        let mut flipped = log;
        let data = flipped.iter().rposition(|byte| *byte == b'b').unwrap();
        flipped[data] = b'c';
        assert!(missing(1, &flipped).is_err());
    }
}
