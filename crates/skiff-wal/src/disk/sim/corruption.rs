//! Injection of silent corruption and file loss, and direct access to file contents.

use std::{ops::Range, sync::Arc};

use super::{SimDisk, content::Content, unsynced::SECTOR};

impl SimDisk {
    /// Flips bit `bit` (0 to 7) of the durable byte at offset `at`. The change is visible unless an
    /// unsynced write covers the byte. Returns `false` if the byte does not exist.
    pub fn flip_bit(&self, name: &str, at: u64, bit: u8) -> bool {
        self.corrupt(name, at..at.saturating_add(1), |byte| byte ^ 1 << (bit % 8))
    }

    /// Zeroes the durable sector that contains offset `at`. The change is visible except where
    /// unsynced writes cover it. Returns `false` if the sector does not exist.
    pub fn zero_sector(&self, name: &str, at: u64) -> bool {
        let start = at / SECTOR as u64 * SECTOR as u64;
        self.corrupt(name, start..start.saturating_add(SECTOR as u64), |_| 0)
    }

    /// Makes the sector that contains offset `at` unreadable until it is written again, even across
    /// crashes. Returns `false` if the file does not exist.
    pub fn break_sector(&self, name: &str, at: u64) -> bool {
        let mut state = self.state();
        let Some(file) = state.names.get(name).copied() else { return false };
        let Some(content) = state.files.get_mut(&file) else { return false };
        content.bad_sectors.push(at / SECTOR as u64 * SECTOR as u64);
        true
    }

    fn corrupt(&self, name: &str, range: Range<u64>, change: impl Fn(u8) -> u8) -> bool {
        self.state().durable(name).is_some_and(|content| content.corrupt(range, change))
    }

    /// Sets a file's visible and durable content, bypassing faults and counters. For corrupting
    /// files in tests.
    pub fn put(&self, name: &str, content: Vec<u8>) {
        let mut state = self.state();
        let file = match state.names.get(name) {
            Some(file) => *file,
            None => state.new_file(),
        };
        let name: Arc<str> = name.into();
        state.names.insert(Arc::clone(&name), file);
        state.durable_names.insert(Arc::clone(&name), file);
        let content = Arc::new(content);
        let file = state.files.entry(file).or_default();
        file.visible = Arc::clone(&content);
        file.synced = content;
        file.synced_name = Some(name);
    }

    /// Removes a file durably, bypassing faults and counters.
    #[doc(alias = "remove")]
    pub fn take_away(&self, name: &str) {
        let mut state = self.state();
        state.names.remove(name);
        state.durable_names.remove(name);
    }

    /// Removes the directory and its files durably. Open files remain usable, but no file can be
    /// opened, created or renamed until the next lock recreates the directory.
    #[doc(alias = "remove_directory")]
    pub fn remove_folder(&self) {
        let mut state = self.state();
        state.names.clear();
        state.durable_names.clear();
        state.dir_ops.clear();
        state.holder = None;
        state.is_removed = true;
        state.drop_unlinked();
    }

    /// Returns the name and length of each durable file.
    #[must_use]
    pub fn synced_files(&self) -> Vec<(Arc<str>, u64)> {
        let state = self.state();
        let length = |content: &Content| content.synced.len() as u64;
        state.durable_files().map(|(name, file)| (Arc::clone(name), length(file))).collect()
    }

    /// Returns a file's durable content.
    #[must_use]
    pub fn synced_content(&self, name: &str) -> Option<Vec<u8>> {
        self.state().durable(name).map(|content| content.synced.to_vec())
    }

    /// Returns a file's visible content.
    #[must_use]
    pub fn content(&self, name: &str) -> Option<Vec<u8>> {
        self.state().visible(name).map(|content| content.visible.to_vec())
    }
}
