//! The revision and the counts of a store.

use std::io::{self, BufReader, Read};

use serde::Serialize;

use super::{Store, snapshot::read};
use crate::proto::{Empty, Event, SnapshotHeader, event::EventType};

/// The revision and the counts of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Summary {
    /// The current revision.
    pub revision: i64,
    /// The revision of the last compaction, or -1.
    pub compact_revision: i64,
    /// The number of keys at the current revision.
    pub keys: u64,
    /// The number of leases.
    pub leases: u64,
    /// The number of users.
    pub users: usize,
    /// The number of roles.
    pub roles: usize,
    /// Whether authentication is enabled.
    pub auth_enabled: bool,
}

impl Summary {
    /// Summarises a [snapshot](skiff::Snapshots::snapshot) without loading its keys.
    ///
    /// # Errors
    ///
    /// If the snapshot is unreadable or malformed.
    pub fn read(from: impl Read) -> io::Result<Self> {
        let from = &mut BufReader::new(from);
        let buffer = &mut Vec::new();
        let header: SnapshotHeader = read(from, buffer)?;
        for _ in 0..header.leases.saturating_add(header.keys) {
            read::<Empty>(from, buffer)?;
        }
        let mut keys = header.keys;
        for _ in 0..header.changes {
            let event: Event = read(from, buffer)?;
            keys = match event.r#type() {
                EventType::Delete => keys.saturating_sub(1),
                EventType::Put => keys + u64::from(event.kv.is_some_and(|kv| kv.version == 1)),
            };
        }
        Ok(Self::new(header, keys))
    }

    fn new(header: SnapshotHeader, keys: u64) -> Self {
        let auth = header.auth.unwrap_or_default();
        Self {
            revision: header.revision,
            compact_revision: header.compacted,
            keys,
            leases: header.leases,
            users: auth.users.len(),
            roles: auth.roles.len(),
            auth_enabled: auth.secrets.is_some(),
        }
    }
}

impl Store {
    /// The revision and the counts.
    #[must_use]
    pub fn summary(&self) -> Summary {
        Summary::new(self.snapshot_header(), self.keys.len())
    }
}
