//! The format of the network and the journal.
//!
//! A frame has a length, a CRC-32C and records. A record has a group, a length and a message in
//! its library's encoding. Each number takes four bytes.

use std::io::Read;

use anyhow::{Context, Result, ensure};
use bytes::{Buf, BufMut};

const HEADER_BYTES: usize = 8;

/// The content of a record.
pub(crate) trait Record {
    fn append_to(&self, bytes: &mut Vec<u8>) -> Result<()>;
}

/// A frame that is being filled.
pub(crate) struct Frame(Vec<u8>);

impl Frame {
    pub(crate) fn new() -> Self {
        Self(vec![0; HEADER_BYTES])
    }

    pub(crate) fn push(&mut self, group: usize, record: &impl Record) -> Result<()> {
        self.0.put_u32(group.try_into()?);
        let start = self.0.len();
        self.0.put_u32(0);
        record.append_to(&mut self.0)?;
        let (mut length, content) = self.0[start..].split_at_mut(size_of::<u32>());
        length.put_u32(content.len().try_into()?);
        Ok(())
    }

    /// Passes the frame to `write` unless it is empty, and starts the next frame.
    pub(crate) fn flush(&mut self, write: impl FnOnce(&mut Vec<u8>) -> Result<()>) -> Result<()> {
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
pub(crate) fn read(stream: &mut impl Read) -> Result<Option<Vec<u8>>> {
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

/// Removes the first record, and returns its group and its content.
pub(crate) fn take_record<'a>(records: &mut &'a [u8]) -> Result<(usize, &'a [u8])> {
    let group = records.try_get_u32()? as usize;
    let length = records.try_get_u32()? as usize;
    Ok((group, records.split_off(..length).context("a record is truncated")?))
}
