//! Changes a store directly, for the tests of its readers.

use super::Store;
use crate::proto::KeyValue;

impl Store {
    /// Puts the keys in one revision.
    pub(crate) fn put_keys(&mut self, keys: impl IntoIterator<Item = String>) {
        self.revision += 1;
        for key in keys {
            let mod_revision = self.revision;
            self.write(&KeyValue {
                key: key.into(),
                mod_revision,
                version: 1,
                ..KeyValue::default()
            });
        }
    }

    /// Deletes the keys in one revision.
    pub(crate) fn delete_keys(&mut self, keys: impl IntoIterator<Item = String>) {
        self.revision += 1;
        for key in keys {
            self.erase(key.as_bytes(), self.revision);
        }
    }

    /// Compacts to `revision`, and frees the earlier changes at once.
    pub(crate) fn compact_and_sweep(&mut self, revision: i64) {
        self.set_compacted(revision);
        self.keys.release(self.keys.history().position_at(revision - 1));
    }

    /// The store that a snapshot of this one gives.
    pub(crate) fn restored(&self) -> Self {
        let mut bytes = Vec::new();
        self.write_to(&mut bytes).unwrap();
        Self::read_from(&mut &bytes[..]).unwrap()
    }
}
