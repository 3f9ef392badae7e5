//! Verifies a stopped node's database without the application's code, for `skiff log verify`.

use std::{fs, io, path::Path};

use skiff::{MachineError, Opened};
use tempfile::TempDir;

use crate::{
    catalog,
    failure::{Failure, Fallible},
    file::File,
    placement::with_suffix,
    writer::Writer,
};

/// Verifies a database as a start would, and returns its position in the log. It needs space for a
/// copy in the system's temporary directory, because opening a database changes its files.
/// The outer error means that the copy cannot be made, which says nothing about the database.
/// Internal to Skiff; not a stable API.
#[doc(hidden)]
pub fn verify(path: &Path) -> io::Result<Result<Opened, MachineError>> {
    let name = path.display();
    let dir = private_directory()?;
    match verify_copy(path, &dir) {
        Ok(opened) => Ok(Ok(opened)),
        Err(Failure::Full) => Err(io::ErrorKind::StorageFull.into()),
        Err(failure @ (Failure::Changed(_) | Failure::Malformed(_))) => {
            let remedy = "a start replaces the file from a full snapshot or from another member; \
                          without either, restore a backup";
            Ok(Err(MachineError::corruption(name, failure, remedy)))
        }
        Err(failure) => {
            Ok(Err(MachineError::new(format!("cannot open {name} with its -wal file: {failure}"))))
        }
    }
}

fn verify_copy(path: &Path, dir: &TempDir) -> Fallible<Opened> {
    let copy = dir.path().join("copy");
    // The write-ahead log lies beside the target of a symbolic link.
    let path = path.canonicalize()?;
    for suffix in ["", "-wal"] {
        match fs::File::open(with_suffix(&path, suffix)) {
            // Unlike `fs::copy`, this makes the copy of a read-only file writable.
            Ok(mut from) => {
                let mut to = fs::File::create(with_suffix(&copy, suffix))?;
                io::copy(&mut from, &mut to)?;
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error.into()),
        }
    }
    let file = File::new(&copy, |_| Ok(()))?;
    let writer = Writer::open(&file, &copy)?;
    if !catalog::has_table(&writer.db, "skiff_state")? {
        return Ok(Opened::Empty);
    }
    catalog::position(&writer.db, writer.catalog.version)
}

/// The copy has all the data, so other users must not be able to read it.
fn private_directory() -> io::Result<TempDir> {
    let mut builder = tempfile::Builder::new();
    builder.prefix("skiff-verify-");
    #[cfg(unix)]
    builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700));
    builder.tempdir()
}

#[cfg(all(test, unix))]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn only_the_owner_can_reach_the_copy() {
        let dir = super::private_directory().unwrap();
        assert_eq!(dir.path().metadata().unwrap().permissions().mode() & 0o077, 0);
    }
}
