//! The file of `skiff serve`, as the other commands read it with `--config`.
//!
//! The file's values become the defaults of the command's own options, so flags override them. They
//! replace the environment too: an operator's shell has a client's variables, which the service
//! does not see.

use std::{
    ffi::OsString,
    fmt::Display,
    path::{Path, PathBuf},
};

use super::{
    file::ConfigFile,
    options::{self, Settings},
};
use crate::{error::Failure, machine::Machine};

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

    /// Refuses data that `skiff serve` would refuse with this file. `source` holds the data, and
    /// `found` is its state machine, if that is known.
    pub(crate) fn check_machine(
        &self,
        source: impl Display,
        found: Option<Machine>,
    ) -> Result<(), Failure> {
        match self.machine_mismatch(source, found) {
            Some(problem) => Err(Failure::failed(format!(
                "{problem}, or give the node's options without --config. Nothing was written"
            ))),
            None => Ok(()),
        }
    }

    /// The problem and its remedy, if the file is for the other kind of store than `found`.
    pub(crate) fn machine_mismatch(
        &self,
        source: impl Display,
        found: Option<Machine>,
    ) -> Option<String> {
        let is_etcd = self.value("etcd").is_some_and(|addresses| !addresses.is_empty());
        let file = self.path.display();
        let problem = match (found, is_etcd) {
            (Some(Machine::KeyValue), true) => {
                format!("a key-value store, but {file} sets `etcd`; remove that key")
            }
            (Some(Machine::Etcd), false) => {
                format!("an etcd store, but {file} does not set `etcd`; add `etcd = \"ADDRESS\"`")
            }
            _ => return None,
        };
        Some(format!("{source} holds {problem}"))
    }

    pub(super) fn value(&self, key: &str) -> Option<OsString> {
        self.settings.get(key).map(|setting| setting.value.clone())
    }
}
