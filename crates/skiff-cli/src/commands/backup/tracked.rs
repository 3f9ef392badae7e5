//! Shows the progress through a file, and lets a signal end the work.

use std::io::{self, Read, Seek, SeekFrom, Write};

use crate::output::Progress;

pub(crate) struct Tracked<'a, T> {
    pub(crate) file: T,
    pub(crate) progress: &'a Progress,
    pub(crate) is_interrupted: &'a dyn Fn() -> bool,
}

impl<T> Tracked<'_, T> {
    /// Advances the progress, and fails once a signal has arrived. The error's kind is not
    /// `Interrupted`, which callers would retry.
    fn count(&self, bytes: usize) -> io::Result<usize> {
        self.progress.advance(bytes as u64);
        if (self.is_interrupted)() { Err(io::Error::other("interrupted")) } else { Ok(bytes) }
    }
}

impl<T: Read> Read for Tracked<'_, T> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read(buffer).and_then(|bytes| self.count(bytes))
    }
}

impl<T: Seek> Seek for Tracked<'_, T> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.file.seek(to)
    }
}

impl<T: Write> Write for Tracked<'_, T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes).and_then(|bytes| self.count(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
