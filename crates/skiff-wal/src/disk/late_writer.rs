//! Write access that is obtained at the first write.
//!
//! On Windows, a program that copies a file lets others read it, but not write it. Most files are
//! opened only to be read, and must not wait for that program. Such a file is therefore opened for
//! reading, and a second time if it is written.

use std::{fs::File, io, path::PathBuf, sync::OnceLock};

use crate::portable::{self, FileId};

#[derive(Debug)]
pub(super) struct LateWriter {
    path: PathBuf,
    file: OnceLock<File>,
}

impl LateWriter {
    pub(super) const fn new(path: PathBuf) -> Self {
        Self { path, file: OnceLock::new() }
    }

    /// Returns a handle that can write the file of `reader`. May wait for the other program.
    pub(super) fn get(&self, reader: &File) -> io::Result<&File> {
        if let Some(file) = self.file.get() {
            return Ok(file);
        }
        let file = portable::open(File::options().read(true).write(true), &self.path)?;
        if FileId::of_file(&file)? != FileId::of_file(reader)? {
            return Err(io::Error::new(io::ErrorKind::NotFound, "the file was replaced"));
        }
        Ok(self.file.get_or_init(|| file))
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, io::Write};

    use super::*;

    #[test]
    fn only_the_file_that_was_opened_is_written() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        fs::write(&path, "old").unwrap();
        let reader = File::open(&path).unwrap();
        LateWriter::new(path.clone()).get(&reader).unwrap().write_all(b"new").unwrap();
        assert_eq!(io::read_to_string(&reader).unwrap(), "new");

        fs::rename(&path, dir.path().join("moved")).unwrap();
        fs::write(&path, "other").unwrap();
        assert!(LateWriter::new(path).get(&reader).is_err());
    }
}
