//! Finds out whether etcd's write-ahead log has writes that its database lacks.
//!
//! etcd acknowledges a write once it is in the log, and commits it to the database up to 100 ms later.
//! The database records the index of the last entry that it includes. Skiff does not execute etcd's
//! entries, so it must refuse a database that is behind its log.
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

// The types of records. A further type holds the term and the vote, which do not matter here.
const METADATA: i64 = 1;
const ENTRY: i64 = 2;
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

#[derive(Message)]
struct Entry {
    #[prost(uint64, tag = "3")]
    index: u64,
    #[prost(bytes = "bytes", tag = "4")]
    data: Bytes,
}

/// The first field of the metadata is the member's ID, and that of a snapshot is its index.
#[derive(Message)]
struct FirstField {
    #[prost(uint64, tag = "1")]
    value: u64,
}

/// What an import needs to know of etcd's log. Internal: it is not part of the API.
#[derive(Debug, Default)]
pub struct WalSummary {
    /// The index of the last entry in the database.
    applied: u64,
    /// The first later entry that changes anything.
    unapplied: Option<u64>,
    /// The index of the newest snapshot, which a follower may have received but not installed.
    snapshot: u64,
    member_id: u64,
}

impl WalSummary {
    /// Begins to read the log of a database that includes the entries up to `applied`.
    #[must_use]
    pub fn new(applied: u64) -> Self {
        Self { applied, ..Self::default() }
    }

    /// The index of a change that the database lacks, if there is one.
    #[must_use]
    pub fn missing_change(&self) -> Option<u64> {
        self.unapplied.or_else(|| (self.snapshot > self.applied).then_some(self.snapshot))
    }

    pub(super) const fn member_id(&self) -> u64 {
        self.member_id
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
                METADATA => self.member_id = FirstField::decode(record.data)?.value,
                ENTRY => self.add(&Entry::decode(record.data)?),
                SNAPSHOT => {
                    self.snapshot = self.snapshot.max(FirstField::decode(record.data)?.value)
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

    fn add(&mut self, entry: &Entry) {
        // A new leader has replaced the entries from this index on.
        self.unapplied.take_if(|index| *index >= entry.index);
        // A leader begins its term with an empty entry.
        if entry.index > self.applied && !entry.data.is_empty() {
            self.unapplied.get_or_insert(entry.index);
        }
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

fn invalid(reason: &str) -> io::Error {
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
            let data = Entry { index, data: data.into() }.encode_to_vec();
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
        summary.read_file(bytes).map(|()| summary.missing_change())
    }

    #[test]
    fn only_a_surviving_entry_with_data_after_the_database_is_missing() {
        let log = file(&[(1, "a"), (2, "b"), (3, ""), (4, "c")]);
        assert_eq!([1, 2, 4].map(|at| missing(at, &log).unwrap()), [Some(2), Some(4), None]);
        assert_eq!(missing(1, &file(&[(1, "a"), (2, "b"), (3, "c"), (2, "")])).unwrap(), None);
        assert_eq!(missing(1, &file(&[(2, "b"), (3, "c"), (3, "")])).unwrap(), Some(2));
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
