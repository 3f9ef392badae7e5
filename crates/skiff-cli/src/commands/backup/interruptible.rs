//! A reader that a signal can interrupt while its source is stalled.

use std::{
    io::{self, Cursor, Read},
    sync::mpsc::{Receiver, RecvTimeoutError, sync_channel},
    thread,
    time::Duration,
};

const CHUNK_BYTES: usize = 256 << 10;
/// How often a waiting reader checks for a signal.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Reads ahead on a thread, by at most two chunks.
pub(crate) struct Interruptible<'a> {
    chunks: Receiver<io::Result<Vec<u8>>>,
    current: Cursor<Vec<u8>>,
    is_interrupted: &'a dyn Fn() -> bool,
}

impl<'a> Interruptible<'a> {
    pub(crate) fn new(
        mut source: Box<dyn Read + Send>,
        is_interrupted: &'a dyn Fn() -> bool,
    ) -> io::Result<Self> {
        let (sender, chunks) = sync_channel(1);
        thread::Builder::new().name("input".to_owned()).spawn(move || {
            let mut buffer = vec![0; CHUNK_BYTES];
            loop {
                let chunk = match source.read(&mut buffer) {
                    Ok(0) => break,
                    read => read.map(|length| buffer[..length].to_vec()),
                };
                if sender.send(chunk).is_err() {
                    break;
                }
            }
        })?;
        Ok(Self { chunks, current: Cursor::default(), is_interrupted })
    }
}

impl Read for Interruptible<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            if (self.is_interrupted)() {
                // Callers retry after `ErrorKind::Interrupted`.
                return Err(io::Error::other("interrupted"));
            }
            let length = self.current.read(buffer)?;
            if length > 0 || buffer.is_empty() {
                return Ok(length);
            }
            match self.chunks.recv_timeout(POLL_INTERVAL) {
                Ok(chunk) => self.current = Cursor::new(chunk?),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Ok(0),
            }
        }
    }
}
