//! The names of snapshot files.

use skiff_core::{Index, Position, Term};
use skiff_storage::StoreError;

use crate::disk::{self, Disk};

const PREFIX: &str = "snapshot-";

/// The name of a snapshot file. Ordered from oldest to newest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name {
    pub(crate) index: Index,
    term: Term,
}

impl Name {
    pub(super) const fn of(position: Position) -> Self {
        Self { index: position.index, term: position.term }
    }

    pub(crate) const fn position(self) -> Position {
        Position { term: self.term, index: self.index }
    }

    pub(crate) fn parse(file_name: &str) -> Option<Self> {
        let (index, term) = file_name.strip_prefix(PREFIX)?.split_once('-')?;
        let name = Self { index: Index(index.parse().ok()?), term: Term(term.parse().ok()?) };
        (name.file() == file_name).then_some(name)
    }

    pub(crate) fn file(self) -> String {
        format!("{PREFIX}{:020}-{:020}", self.index.0, self.term.0)
    }
}

/// The snapshots of a directory, from oldest to newest.
pub(super) fn names<D: Disk>(disk: &D) -> Result<Vec<Name>, StoreError> {
    let listed = disk.list().map_err(|error| disk::failed("list", disk.path(""), error))?;
    let mut names: Vec<Name> = listed.iter().filter_map(|name| Name::parse(name)).collect();
    names.sort_unstable();
    Ok(names)
}
