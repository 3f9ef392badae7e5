//! Keeps a snapshot from its capture until the node writes it, in bounded memory.

use std::{
    env,
    fs::{self, File, OpenOptions},
    io::{self, BufReader, Seek, Write},
    path::Path,
};

/// The bytes that a spool with a directory keeps in memory before it moves to a file.
const MEMORY_BYTES: usize = 4 << 20;
const COPY_BYTES: usize = 256 << 10;

pub(crate) enum Spool {
    Memory(Vec<u8>),
    /// The file has no name, so neither a crash nor a cancelled snapshot leaves it behind.
    File(File),
}

impl Spool {
    /// Without a `directory`, everything stays in memory, as the node's snapshots do.
    pub(crate) fn append(&mut self, bytes: &[u8], directory: Option<&Path>) -> io::Result<()> {
        match self {
            Self::File(file) => file.write_all(bytes),
            Self::Memory(content) => {
                content.extend_from_slice(bytes);
                if let Some(directory) = directory
                    && content.len() > MEMORY_BYTES
                {
                    // A node whose directory was deleted must still be able to write a backup.
                    let mut file =
                        unnamed_file(directory).or_else(|_| unnamed_file(&env::temp_dir()))?;
                    file.write_all(content)?;
                    *self = Self::File(file);
                }
                Ok(())
            }
        }
    }

    pub(crate) fn copy_to(self, to: &mut dyn Write) -> io::Result<()> {
        match self {
            Self::Memory(content) => to.write_all(&content),
            Self::File(mut file) => {
                file.rewind()?;
                io::copy(&mut BufReader::with_capacity(COPY_BYTES, file), to).map(drop)
            }
        }
    }
}

fn unnamed_file(directory: &Path) -> io::Result<File> {
    let path = directory.join(format!("skiff-parts-{}.tmp", cuid2::create_id()));
    let mut options = OpenOptions::new();
    options.read(true).write(true).create_new(true);
    // Another user could open the file before it is removed, and read the state later.
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let file = options.open(&path)?;
    fs::remove_file(&path)?;
    Ok(file)
}
