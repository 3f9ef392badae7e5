//! The file of `skiff serve`, as the other commands read it with `--config`.
//!
//! The file's values become the defaults of the command's own options, so flags override them. They
//! replace the environment too: an operator's shell has a client's variables, which the service
//! does not see.

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
};

use super::{
    file::ConfigFile,
    options::{self, Settings},
};
use crate::error::Failure;

#[derive(Debug)]
pub(crate) struct NodeFile {
    pub(crate) path: PathBuf,
    pub(super) settings: Settings,
}

impl NodeFile {
    pub(super) fn read(path: &Path) -> Result<Self, Failure> {
        let settings = ConfigFile::read(path)?.settings(&options::definition())?;
        Ok(Self { path: path.to_owned(), settings })
    }

    pub(super) fn value(&self, key: &str) -> Option<OsString> {
        self.settings.get(key).map(|setting| setting.value.clone())
    }
}
