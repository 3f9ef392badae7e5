//! Point-in-time copies of the durable state.

use std::{collections::BTreeMap, fmt, sync::Arc};

use super::{
    SimDisk,
    content::Content,
    state::{Names, State},
};

/// A copy-on-write snapshot of the durable state of a [`SimDisk`].
#[derive(Clone)]
pub struct Image {
    names: Names,
    pub(super) files: BTreeMap<u64, Arc<Vec<u8>>>,
}

impl SimDisk {
    /// Returns the state that would remain if a power failure lost all unsynced operations now.
    #[must_use]
    pub fn image(&self) -> Image {
        let state = self.state();
        let files = state.durable_names.values().filter_map(|file| {
            let content = state.files.get(file)?;
            Some((*file, Arc::clone(&content.synced)))
        });
        Image { names: state.durable_names.clone(), files: files.collect() }
    }

    /// Replaces this disk's state with `image`, which may come from another disk, like the rollback
    /// of a virtual machine. All later changes are lost, synced or not. Open files become invalid,
    /// the lock is released and scheduled faults are cleared.
    pub fn restore_image(&self, image: &Image) {
        let mut state = self.state();
        let files = image.files.iter();
        let files = files.map(|(file, bytes)| (*file, Content::synced(Arc::clone(bytes))));
        state.is_removed = false;
        state.replace(&image.names, files.collect());
    }
}

impl State {
    /// Returns the durable files, ordered by name.
    pub(super) fn durable_files(&self) -> impl Iterator<Item = (&Arc<str>, &Content)> {
        self.durable_names.iter().filter_map(|(name, file)| Some((name, self.files.get(file)?)))
    }
}

impl fmt::Debug for Image {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Image").field("names", &self.names).finish_non_exhaustive()
    }
}
