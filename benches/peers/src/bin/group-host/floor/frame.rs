//! The format of the network and the journal.
//!
//! A frame has a length, a CRC-32C and records. A record has a group, a length and a protobuf
//! message. Each number takes four bytes.

use std::io::Read;

use anyhow::{Context, Result, ensure};
use bytes::{Buf, BufMut};
use protobuf::{CodedOutputStream, Message as Protobuf};
use raft::eraftpb::Message;

const HEADER_BYTES: usize = 8;

/// A frame that is being filled.
pub(super) struct Frame(Vec<u8>);

impl Frame {
    pub(super) fn new() -> Self {
        Self(vec![0; HEADER_BYTES])
    }

    pub(super) fn push(&mut self, group: usize, record: &impl Protobuf) -> Result<()> {
        let length = record.compute_size();
        self.0.put_u32(group.try_into()?);
        self.0.put_u32(length);
        let start = self.0.len();
        self.0.resize(start + length as usize, 0);
        let mut output = CodedOutputStream::bytes(&mut self.0[start..]);
        Ok(record.write_to_with_cached_sizes(&mut output)?)
    }

    /// Passes the frame to `write` unless it is empty, and starts the next frame.
    pub(super) fn flush(&mut self, write: impl FnOnce(&mut Vec<u8>) -> Result<()>) -> Result<()> {
        let (mut header, records) = self.0.split_at_mut(HEADER_BYTES);
        if records.is_empty() {
            return Ok(());
        }
        header.put_u32(records.len().try_into()?);
        header.put_u32(crc32c::crc32c(records));
        write(&mut self.0)?;
        self.0.truncate(HEADER_BYTES);
        Ok(())
    }
}

/// Returns the records of the next frame, or `None` if the connection has ended.
pub(super) fn read(stream: &mut impl Read) -> Result<Option<Vec<u8>>> {
    let mut header = [0; HEADER_BYTES];
    if stream.read_exact(&mut header).is_err() {
        return Ok(None);
    }
    let mut header = &header[..];
    let mut records = vec![0; header.get_u32() as usize];
    stream.read_exact(&mut records)?;
    ensure!(crc32c::crc32c(&records) == header.get_u32(), "a frame has a wrong checksum");
    Ok(Some(records))
}

/// Removes the first record, and returns its group and its message.
pub(super) fn take_message(records: &mut &[u8]) -> Result<(usize, Message)> {
    let group = records.try_get_u32()? as usize;
    let length = records.try_get_u32()? as usize;
    let message = records.split_off(..length).context("a record is truncated")?;
    Ok((group, Message::parse_from_bytes(message)?))
}
