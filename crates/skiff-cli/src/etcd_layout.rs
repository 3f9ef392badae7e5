//! The names in a data directory of `skiff etcd`.
//!
//! etcd's procedures delete, copy and replace `member/`, and need nothing else beside it. Everything
//! is therefore below that directory:
//!
//! | Name in `member/` | Content |
//! |---|---|
//! | `skiff/` | The node's own data directory, its *store* |
//! | `snap/`, `wal/` | etcd's files, until the members have agreed on an import |
//! | `snap` | Afterwards a plain file, the *marker*, beside which etcd cannot start |
//! | `importing/`, `imported/` | etcd's files during and after the import |
//! | `moving/` | A store that is being moved there from the top level |

use std::path::{Path, PathBuf};

use clap::builder::{PathBufValueParser, TypedValueParser};

use crate::error::Failure;

const MEMBER: &str = "member";
const STORE: &str = "skiff";

/// The paths in one data directory.
#[derive(Clone, Debug)]
pub(crate) struct Layout(pub(crate) PathBuf);

impl Layout {
    /// The layout that has its store in `dir`, if there is one.
    pub(crate) fn around(dir: &Path) -> Option<Self> {
        let root = dir.parent()?.parent()?;
        dir.ends_with(Path::new(MEMBER).join(STORE)).then(|| Self(root.to_owned()))
    }

    pub(crate) fn member(&self) -> PathBuf {
        self.0.join(MEMBER)
    }

    pub(crate) fn store(&self) -> PathBuf {
        self.member().join(STORE)
    }

    /// etcd's directory, or the marker.
    pub(crate) fn snap(&self) -> PathBuf {
        self.member().join("snap")
    }

    pub(crate) fn wal(&self) -> PathBuf {
        self.member().join("wal")
    }

    pub(crate) fn importing(&self) -> PathBuf {
        self.member().join("importing")
    }

    pub(crate) fn imported(&self) -> PathBuf {
        self.member().join("imported")
    }

    pub(crate) fn moving(&self) -> PathBuf {
        self.member().join("moving")
    }

    /// Where release 0.1.3 has kept what is now `importing` or `imported`.
    pub(crate) fn beside_member(&self, name: &str) -> PathBuf {
        self.member().with_extension(name)
    }

    /// Whether etcd would find data here.
    pub(crate) fn has_etcd_files(&self) -> bool {
        let has_only_log = self.wal().exists() && !self.snap().exists();
        self.snap().is_dir() || (has_only_log && !self.is_importing())
    }

    /// Whether etcd's database has been taken from etcd, and the import has not ended.
    pub(crate) fn is_importing(&self) -> bool {
        self.importing().join("snap").is_dir() || self.beside_member("importing").is_dir()
    }

    /// Whether only `skiff etcd` can use the directory.
    fn is_in_transition(&self) -> bool {
        self.has_etcd_files() || self.is_importing()
    }

    /// Refuses such a directory for another command. A node would ignore etcd's files, which looks
    /// like the loss of all keys or of a restore.
    pub(crate) fn check_no_etcd_files(&self) -> Result<(), Failure> {
        if !self.is_in_transition() {
            return Ok(());
        }
        Err(Failure::failed(format!(
            "{} is a data directory of etcd, and was not changed; start `skiff etcd` with etcd's \
             settings, which imports it",
            self.0.display()
        )))
    }
}

/// Parses the path of a data directory. That of `skiff etcd` stands for the store below it, so that
/// every command takes the directory which the operator has configured.
pub(crate) fn data_dir_parser() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|dir| {
        let layout = Layout(dir);
        // Each level has only a part of the files, which could look like a shorter log.
        if layout.moving().exists() {
            return Err("its store is being moved; start `skiff etcd`, which completes the move");
        }
        // `skiff etcd` refuses two stores, and the operator must be able to inspect each.
        let has_own_store = layout.0.join("IDENTITY").exists();
        let is_below = layout.store().is_dir() && !layout.is_in_transition() && !has_own_store;
        Ok(if is_below { layout.store() } else { layout.0 })
    })
}
