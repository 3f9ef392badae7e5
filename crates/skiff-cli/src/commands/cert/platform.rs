//! File modes and owners, which only Unix has.

#[cfg(not(unix))]
pub(super) use self::other::*;
#[cfg(unix)]
pub(super) use self::unix::*;

#[cfg(unix)]
mod unix {
    use std::{
        fs::{DirBuilder, File, OpenOptions},
        os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, fchown},
        path::Path,
    };

    pub(crate) fn private_dir() -> DirBuilder {
        let mut builder = DirBuilder::new();
        builder.mode(0o700);
        builder
    }

    pub(crate) fn with_mode(mode: u32) -> OpenOptions {
        File::options().mode(mode).clone()
    }

    /// Keeps a key readable for its service account when root replaces it.
    pub(crate) fn keep_owner(file: &File, replaced: &Path) {
        if let Ok(old) = replaced.metadata() {
            let _only_root_may = fchown(file, Some(old.uid()), Some(old.gid()));
        }
    }
}

#[cfg(not(unix))]
mod other {
    use std::{
        fs::{DirBuilder, File, OpenOptions},
        path::Path,
    };

    pub(crate) fn private_dir() -> DirBuilder {
        DirBuilder::new()
    }

    pub(crate) fn with_mode(_: u32) -> OpenOptions {
        File::options()
    }

    pub(crate) const fn keep_owner(_: &File, _: &Path) {}
}
