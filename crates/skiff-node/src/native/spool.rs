//! Keeps a snapshot from its capture until the node writes it, in bounded memory.
//!
//! A spool starts in memory, and moves to a file in the data directory when it grows. A node whose
//! directory is full or was deleted must still be able to write a backup, so after any error there
//! the spool moves on to the system's temporary directory.

use std::{
    env,
    fs::File,
    io::{self, BufReader, Read, Seek, Write},
    path::Path,
};

/// The bytes that a spool with a directory keeps in memory before it moves to a file.
const MEMORY_BYTES: usize = 4 << 20;
const COPY_BYTES: usize = 256 << 10;

pub(crate) enum Spool {
    Memory(Vec<u8>),
    File {
        /// The system deletes it once it is closed, so neither a crash nor a cancelled snapshot
        /// leaves it behind.
        file: File,
        /// The bytes of content. A failed write may leave more in the file.
        length: u64,
        /// Why the file is in the temporary directory, if it is.
        data_dir_error: Option<io::Error>,
    },
}

impl Spool {
    /// Without a `directory`, everything stays in memory, as the node's snapshots do.
    pub(crate) fn append(&mut self, bytes: &[u8], directory: Option<&Path>) -> io::Result<()> {
        let written = match (&mut *self, directory) {
            (Self::Memory(content), Some(directory))
                if content.len() + bytes.len() > MEMORY_BYTES =>
            {
                self.move_to(directory, bytes)
            }
            (Self::Memory(content), _) => {
                content.extend_from_slice(bytes);
                Ok(())
            }
            (Self::File { file, length, .. }, _) => {
                file.write_all(bytes).map(|()| *length += bytes.len() as u64)
            }
        };
        let Err(error) = written else { return Ok(()) };
        let temporary = env::temp_dir();
        if let Self::File { data_dir_error: Some(first), .. } = self {
            return Err(both_failed(first, &temporary, &error));
        }
        self.move_to(&temporary, bytes).map_err(|last| both_failed(&error, &temporary, &last))?;
        if let Self::File { data_dir_error, .. } = self {
            *data_dir_error = Some(error);
        }
        Ok(())
    }

    pub(crate) fn copy_to(&mut self, to: &mut dyn Write) -> io::Result<()> {
        match self {
            Self::Memory(content) => to.write_all(content),
            Self::File { file, length, .. } => {
                file.rewind()?;
                let content = Read::take(file, *length);
                io::copy(&mut BufReader::with_capacity(COPY_BYTES, content), to).map(drop)
            }
        }
    }

    /// Moves the content to a new file, and appends `bytes`. An error leaves the content in place.
    fn move_to(&mut self, directory: &Path, bytes: &[u8]) -> io::Result<()> {
        let mut file = tempfile::tempfile_in(directory)?;
        self.copy_to(&mut file)?;
        file.write_all(bytes)?;
        let length = file.stream_position()?;
        *self = Self::File { file, length, data_dir_error: None };
        Ok(())
    }
}

fn both_failed(in_data_dir: &io::Error, temporary: &Path, in_temporary: &io::Error) -> io::Error {
    io::Error::other(format!(
        "in options.dataDir: {in_data_dir}; in {}: {in_temporary}",
        temporary.display()
    ))
}
