//! The file that `etcdctl snapshot save` writes: a Skiff backup, padded with zeros to a multiple of
//! 512 bytes, and the SHA-256 of both.

use std::{
    fmt,
    io::{self, Cursor, Read},
    path::Path,
};

use ring::digest::{Context, SHA256};
use skiff::{internal::BackupReader, storage::StoreError};

pub(crate) const BLOCK: u64 = 512;

/// Computes the trailer of a backup.
#[derive(Clone)]
pub(crate) struct Trailer {
    hash: Context,
    length: u64,
}

impl Trailer {
    pub(crate) fn new() -> Self {
        Self { hash: Context::new(&SHA256), length: 0 }
    }

    pub(crate) fn record(&mut self, bytes: &[u8]) {
        self.hash.update(bytes);
        self.length += bytes.len() as u64;
    }

    pub(crate) fn finish(mut self) -> Vec<u8> {
        let mut trailer = vec![0; (self.length.wrapping_neg() % BLOCK) as usize];
        self.hash.update(&trailer);
        trailer.extend_from_slice(self.hash.finish().as_ref());
        trailer
    }
}

impl io::Write for Trailer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.record(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The length of the backup that starts with these bytes.
pub(crate) fn backup_length(mut start: &[u8]) -> Result<u64, StoreError> {
    let available = start.len();
    let content = BackupReader::new(&mut start, Path::new("the backup"))?.info().size;
    Ok(content.saturating_add((available - start.len()) as u64))
}

/// Reads a backup from a file that `etcdctl snapshot save` wrote, for
/// [`skiff::backup::restore_from`].
///
/// It hides the trailer if that is intact, and passes any other input on unchanged. An ordinary
/// backup can therefore be restored through it, and a corrupt one is reported by the restore.
pub struct SnapshotFile<R> {
    from: io::Chain<Cursor<Vec<u8>>, R>,
    codec: Option<String>,
    /// The bytes until the end of the backup; `None` once the trailer has been examined.
    remaining: Option<u64>,
    trailer: Trailer,
    /// The bytes that followed the backup instead of its trailer.
    unexpected: Cursor<Vec<u8>>,
}

/// Keeps a copy of the bytes that are read.
struct Recorder<R> {
    /// The source of the bytes.
    from: R,
    /// All bytes read so far.
    copy: Vec<u8>,
}

impl<R: Read> Read for Recorder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.from.read(buffer)?;
        self.copy.extend_from_slice(&buffer[..count]);
        Ok(count)
    }
}

impl<R: Read> SnapshotFile<R> {
    /// Reads the header of the backup. An error in it is left for the next reader to find.
    pub fn new(from: R) -> Self {
        let mut recorder = Recorder { from, copy: Vec::new() };
        let info = BackupReader::new(&mut recorder, Path::new("")).map(|one| one.info().clone());
        let Recorder { from, copy: header } = recorder;
        let remaining =
            info.as_ref().ok().map(|info| info.size.saturating_add(header.len() as u64));
        let codec = info.ok().map(|info| info.meta.codec);
        let from = Cursor::new(header).chain(from);
        let trailer = Trailer::new();
        Self { from, codec, remaining, trailer, unexpected: Cursor::default() }
    }

    /// The [codec](skiff::Snapshots::CODEC) of the state, if the header is valid.
    pub fn codec(&self) -> Option<&str> {
        self.codec.as_deref()
    }

    fn skip_trailer(&mut self) -> io::Result<()> {
        let mut found = Vec::new();
        self.from.by_ref().take(2 * BLOCK).read_to_end(&mut found)?;
        if found != self.trailer.clone().finish() {
            self.unexpected = Cursor::new(found);
        }
        self.remaining = None;
        Ok(())
    }
}

impl<R: Read> Read for SnapshotFile<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.remaining {
            None => self.unexpected.by_ref().chain(&mut self.from).read(buffer),
            Some(0) => self.skip_trailer().and_then(|()| self.read(buffer)),
            Some(remaining) => {
                let count = self.from.by_ref().take(remaining).read(buffer)?;
                self.trailer.record(&buffer[..count]);
                self.remaining = Some(remaining - count as u64);
                Ok(count)
            }
        }
    }
}

impl<R> fmt::Debug for SnapshotFile<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotFile").field("codec", &self.codec).finish_non_exhaustive()
    }
}
