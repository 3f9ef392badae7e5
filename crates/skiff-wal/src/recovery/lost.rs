//! A directory whose data loss cannot be repaired. It stays locked against other processes, and its
//! data stays unchanged, until its node may rejoin as a new node.

use std::{fmt, sync::Arc};

use skiff_core::NodeId;
use skiff_storage::{Identity, OnLostData, Opening, Recovered, Remark, Standing, StoreError};

use crate::{
    directory::Directory,
    disk::Disk,
    format::{identity, location::LogId, segment},
    read::reader::{Reader, Shared, Visible},
    recovery::open::{self, Opened, Setup},
    snapshot::Snapshots,
    write::{
        allocator::{Allocator, OnDemand},
        log::Options,
    },
};

/// A locked directory whose log cannot be opened because data is corrupt or missing.
#[derive(Clone)]
pub struct Lost<D: Disk> {
    directory: Arc<Directory<D>>,
    identity: Identity,
    reason: String,
}

impl<D: Disk> fmt::Debug for Lost<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lost").field("identity", &self.identity).finish_non_exhaustive()
    }
}

impl<D: Disk> Lost<D> {
    /// Locks a directory that failed to open with `error`. Its data is not changed.
    ///
    /// # Errors
    ///
    /// Returns `error` if it does not indicate data loss, if the policy is [`OnLostData::Refuse`],
    /// or if the directory is not a member's. Also fails if the directory is in use or belongs to
    /// another node or cluster.
    pub fn keep(disk: D, opening: &Opening, error: StoreError) -> Result<Self, StoreError> {
        if !error.is_damage() || opening.on_lost_data == OnLostData::Refuse {
            return Err(error);
        }
        let directory = Arc::new(Directory::lock(disk)?);
        let stored = identity::read(directory.disk()).ok().flatten();
        let identity = match stored {
            None => Identity { boot: 0, ..opening.fresh() },
            Some(stored) => {
                let identity = opening.reopen(&stored.identity)?;
                directory.cache_identity(stored);
                identity
            }
        };
        let node = match identity.standing {
            Standing::Member | Standing::Lost => identity.node,
            // The node ID is unknown, or the node was about to rejoin and has made no promises.
            Standing::Fresh if identity.boot == 0 || identity.instance.is_some() => {
                NodeId::default()
            }
            Standing::Fresh | Standing::Removed | Standing::Differs => return Err(error),
        };
        let identity = Identity { standing: Standing::Lost, node, ..identity };
        Ok(Self { directory, identity, reason: error.to_string() })
    }

    /// Wraps the directory of an open log that is being abandoned in its current state.
    pub(crate) fn of(directory: &Arc<Directory<D>>) -> Self {
        let directory = Arc::clone(directory);
        let reason = String::new();
        let identity = directory.stored().identity;
        Self { directory, identity, reason }
    }

    pub(crate) const fn directory(&self) -> &Arc<Directory<D>> {
        &self.directory
    }

    /// Returns the directory's owner. If `IDENTITY` is unreadable, the node ID is zero and the
    /// instance is unknown.
    #[must_use]
    pub const fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Returns an empty log summary with the reason for the loss as a remark.
    #[must_use]
    pub fn recovered(&self) -> Recovered {
        Recovered { remarks: vec![Remark::Other(self.reason.clone())], ..Recovered::default() }
    }

    /// Returns the directory's snapshots, which may be intact.
    #[must_use]
    pub fn snapshots(&self) -> Snapshots<D> {
        Snapshots::new(Arc::clone(&self.directory))
    }

    /// Returns a reader for an empty log.
    #[must_use]
    pub fn reader(&self) -> Reader<D> {
        let disk = self.directory.disk().clone();
        // Registers the existing segments so that they are not counted as free space.
        let names = disk.list().unwrap_or_default();
        let segments = names.iter().filter_map(|name| segment::number(name)).map(|one| (one, 0));
        let visible = Visible { segments: segments.collect(), ..Visible::default() };
        Reader::new(disk, LogId::default(), Arc::new(Shared::new(visible)))
    }

    /// Replaces the identity durably.
    ///
    /// # Errors
    ///
    /// If the disk fails or is full.
    #[doc(alias = "set_identity")]
    pub fn identify(&self, identity: &Identity) -> Result<(), StoreError> {
        self.directory.identify(identity)
    }

    /// Quarantines the node's files within the directory, without deleting them, and creates a new
    /// log for `identity`. Once the new identity is written, the directory belongs to the new node,
    /// even after a crash.
    ///
    /// # Errors
    ///
    /// If the disk fails or is full.
    #[doc(alias = "reset")]
    pub fn begin_anew(
        &self,
        identity: &Identity,
        options: Options,
    ) -> Result<Opened<D>, StoreError> {
        let allocator = Box::new(OnDemand::new(self.directory.disk().clone()));
        self.rejoin_with(identity, options, allocator)
    }

    pub(crate) fn rejoin_with(
        &self,
        identity: &Identity,
        options: Options,
        allocator: Box<dyn Allocator<D>>,
    ) -> Result<Opened<D>, StoreError> {
        let setup = Setup { directory: Arc::clone(&self.directory), options, allocator };
        open::rejoin(setup, identity.clone())
    }
}
