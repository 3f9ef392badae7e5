//! Reads and verifies the content of a snapshot or backup.

use std::io::{self, Read};

use bytes::{Buf, Bytes};
use skiff::{internal::Sessions, storage::StoreError};
use skiff_wal::backup::BackupReader;

use crate::output::Progress;

/// The session table is decoded before the checksum is known, so its declared size is not trusted.
const SESSION_BYTES_MAX: u64 = 256 << 20;

/// Reads all of the content, and passes the state machine's part to `state`. Returns the number of
/// client sessions and the result of `state`, unless the session table is unreadable.
pub(super) fn read<R: Read, T>(
    backup: &mut BackupReader<R>,
    is_quiet: bool,
    state: impl FnOnce(&mut dyn Read) -> T,
) -> Result<Option<(usize, T)>, StoreError> {
    // A cluster's initial snapshot has no sessions.
    let is_initial = backup.info().meta.position.index.0 <= 1;
    let progress = Progress::start("verifying", is_quiet);
    let mut content = Content { backup, progress, chunk: Bytes::new(), offset: 0, end: None };
    let sessions = match is_initial {
        true => Some(0),
        false => Sessions::read_head(&mut (&mut content).take(SESSION_BYTES_MAX))
            .ok()
            .map(|sessions| sessions.len()),
    };
    let found = sessions.map(|sessions| (sessions, state(&mut content)));
    // Read whatever `state` left, because the checksum is verified only at the end. A checksum
    // error takes precedence over the decoded result.
    loop {
        match content.end.take() {
            Some(result) => return result.map(|()| found),
            None => content.advance(),
        }
    }
}

/// Adapts a backup to [`Read`]. An error ends the stream, and is kept in `end`.
struct Content<'a, R> {
    backup: &'a mut BackupReader<R>,
    progress: Progress,
    chunk: Bytes,
    offset: u64,
    end: Option<Result<(), StoreError>>,
}

impl<R: Read> Content<'_, R> {
    fn advance(&mut self) {
        match self.backup.next_chunk() {
            Ok(chunk) if !chunk.is_empty() => {
                self.offset += chunk.len() as u64;
                self.progress.update("verifying", self.offset, self.backup.info().size);
                self.chunk = chunk;
            }
            end => self.end = Some(end.map(drop)),
        }
    }
}

impl<R: Read> Read for Content<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.chunk.is_empty() && self.end.is_none() {
            self.advance();
        }
        (&mut self.chunk).reader().read(buffer)
    }
}
