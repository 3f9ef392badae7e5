//! Notices that the open database was deleted or replaced. Writes to it still succeed then, but a
//! restart would not find them.

use std::{
    fs::File,
    io,
    path::{self, Path, PathBuf},
};

use skiff::{MachineError, internal::portable::FileId};

pub(crate) struct Placement {
    /// Absolute, because the program may change its working directory.
    path: PathBuf,
    id: FileId,
}

impl Placement {
    pub(crate) fn of(file: &File, path: &Path) -> io::Result<Self> {
        Ok(Self { path: path::absolute(path)?, id: FileId::of_file(file)? })
    }

    pub(crate) fn check(&self) -> Result<(), MachineError> {
        let problem = match FileId::of_path(&self.path) {
            Ok(found) if found == self.id => return Ok(()),
            Ok(_) => "was replaced while in use".to_owned(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                "was deleted or moved while in use".to_owned()
            }
            Err(error) => format!("cannot be found ({error})"),
        };
        Err(MachineError::new(format!("{} {problem}", self.path.display())))
    }
}
