//! A storage backend that reads a file and keeps all changes in memory.
//!
//! redb opens a database that was not closed cleanly only for writing, because it repairs it. That
//! writes a few pages, so a plain list of the writes is enough.

use std::{
    fs::File,
    io::{self, Read, Seek, SeekFrom},
    sync::{Mutex, MutexGuard, PoisonError},
};

use redb::StorageBackend;

#[derive(Debug)]
pub(crate) struct Overlay(Mutex<State>);

#[derive(Debug)]
struct State {
    file: File,
    /// The part of the file that no truncation has removed. The bytes after it are zeros.
    file_length: u64,
    length: u64,
    /// In the order in which they were made.
    writes: Vec<Write>,
}

#[derive(Debug)]
struct Write {
    offset: u64,
    data: Vec<u8>,
}

impl Overlay {
    pub(crate) fn new(file: File) -> io::Result<Self> {
        let length = file.metadata()?.len();
        Ok(Self(Mutex::new(State { file, file_length: length, length, writes: Vec::new() })))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The number of bytes from `from` to `to`, between zero and `most`.
fn distance(from: u64, to: u64, most: usize) -> usize {
    usize::try_from(to.saturating_sub(from)).unwrap_or(usize::MAX).min(most)
}

impl StorageBackend for Overlay {
    fn len(&self) -> io::Result<u64> {
        Ok(self.state().length)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let mut state = self.state();
        if distance(offset, state.length, out.len()) < out.len() {
            let problem = format!("the page at byte {offset} is beyond the end of the file");
            return Err(io::Error::new(io::ErrorKind::InvalidData, problem));
        }
        let (stored, zeros) = out.split_at_mut(distance(offset, state.file_length, out.len()));
        state.file.seek(SeekFrom::Start(offset))?;
        state.file.read_exact(stored)?;
        zeros.fill(0);
        for write in &state.writes {
            // Both slices start at the later of the two offsets.
            let source = &write.data[distance(write.offset, offset, write.data.len())..];
            let skipped = distance(offset, write.offset, out.len());
            let target = &mut out[skipped..];
            let shared = source.len().min(target.len());
            target[..shared].copy_from_slice(&source[..shared]);
        }
        Ok(())
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        let mut state = self.state();
        state.length = length;
        state.file_length = state.file_length.min(length);
        for write in &mut state.writes {
            write.data.truncate(distance(write.offset, length, write.data.len()));
        }
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let mut state = self.state();
        state.length = state.length.max(offset.saturating_add(data.len() as u64));
        state.writes.push(Write { offset, data: data.to_vec() });
        Ok(())
    }
}
