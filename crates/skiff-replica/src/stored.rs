//! The data that a node finds in its store at start-up.
//!
//! The driver reads that data into a [`Start`], from which it creates the replica. A member or a
//! repairing node then begins with the part that it needs, which is `Stored`.
//!
//! The *genesis* is a bootstrapped instance's initial snapshot, at index 1. It has the first state
//! and the first members, the *founders*. A node is *lost* if its data is stale or beyond repair,
//! so that it must rejoin under a new node ID.

use bytes::Bytes;
use skiff_core::{Index, Membership, NodeId, Position, Raft, Term};
use skiff_storage::{
    Identity, OnLostData, Recovered, Remark, SnapshotInfo, SnapshotMeta, SnapshotStore, Standing,
    StoreError,
};
use skiff_transport::Genesis;

use crate::{error::StartError, machine::Opened, types::GENESIS_BYTES};

/// The contents of the store and the state machine at startup.
#[derive(Clone, Debug, Default)]
pub struct Start {
    /// The node and cluster that own the data.
    pub identity: Identity,
    /// The recovered log.
    pub log: Recovered,
    /// The latest intact snapshot.
    pub snapshot: Option<SnapshotInfo>,
    /// The cluster's initial snapshot and its content, if available.
    pub genesis: Option<(SnapshotMeta, Bytes)>,
    /// The cluster's initial membership, if known.
    pub founders: Option<Membership>,
    /// Notices about unusable snapshots.
    pub remarks: Vec<String>,
    /// The state machine's contents on opening.
    pub machine: Opened,
}

impl Start {
    /// Loads the latest intact snapshot and the cluster's initial snapshot. May block.
    ///
    /// # Errors
    ///
    /// If the store fails. A corrupt snapshot is skipped, and never modified or deleted.
    pub fn of(
        identity: Identity,
        log: Recovered,
        snapshots: &dyn SnapshotStore,
        machine: Opened,
    ) -> Result<Self, StoreError> {
        // A corrupt snapshot is skipped, because an older one may still cover the start of the log;
        // `base_snapshot` checks that later. A lost node skips a snapshot after any error: it will
        // not load the state, and uses a snapshot only to find its former cluster.
        let is_lost = identity.standing == Standing::Lost;
        let is_tolerated =
            |error: &StoreError| is_lost || matches!(error, StoreError::Corrupt { .. });
        let mut start = Self { identity, log, machine, ..Self::default() };
        // The positions are in ascending order, so the loop tries the newest snapshot first.
        let positions = snapshots.positions()?;
        for position in positions.iter().rev() {
            let examined = snapshots.open(*position).and_then(|source| {
                source.verify()?;
                Ok(source.info().clone())
            });
            let instance = start.identity.instance;
            match examined {
                // Left over from an earlier attempt to join another instance. A node that has no
                // instance yet accepts any snapshot.
                Ok(info) if instance.is_some_and(|ours| ours != info.meta.instance) => {}
                Ok(info) => {
                    start.snapshot = Some(info);
                    break;
                }
                Err(error) if is_tolerated(&error) => start.remarks.push(error.to_string()),
                Err(error) => return Err(error),
            }
        }
        // The genesis is read even if a newer snapshot exists, because a member sends it to joining
        // nodes. The node can run without it: they then receive the newest snapshot in chunks.
        if let Some(first) = positions.first().filter(|position| position.index == Index(1)) {
            let source = snapshots.open(*first);
            let read = source.and_then(|source| {
                let meta = &source.info().meta;
                if start.identity.instance.is_some_and(|ours| ours != meta.instance) {
                    return Ok(None);
                }
                // The founders are kept even if the content is too large or corrupt. They tell a
                // founder that has yet to join from a voter that has lost its data. `open` has
                // verified the metadata, and `read_whole` verifies the content.
                start.founders = Some(meta.membership.clone());
                // The content stays in memory and is sent in one message, so its size is limited.
                // This function has no `Settings`, and uses the default limit. `Bootstrap::finish`
                // later drops content above a lower `genesis_bytes`.
                let is_small = source.info().size <= GENESIS_BYTES as u64;
                let content = if is_small { Some(source.read_whole()?) } else { None };
                Ok(content.map(|content| (source.info().meta.clone(), content)))
            });
            match read {
                Ok(genesis) => start.genesis = genesis,
                Err(error) if is_tolerated(&error) => start.remarks.push(error.to_string()),
                Err(error) => return Err(error),
            }
        }
        Ok(start)
    }

    /// Marks a member as [lost](Standing::Lost) if no snapshot covers the start of its log and
    /// `on_lost_data` allows rejoining. Otherwise changes nothing.
    #[must_use]
    pub fn or_lost(mut self, on_lost_data: OnLostData) -> Self {
        let is_member = self.identity.standing == Standing::Member;
        if is_member
            && on_lost_data == OnLostData::Mend
            && let Err(error) = self.base_snapshot()
        {
            self.identity.standing = Standing::Lost;
            let remarks = vec![Remark::Other(error.to_string())];
            self.log = Recovered { remarks, ..Recovered::default() };
        }
        self
    }

    /// The snapshot that covers all entries before the start of the log.
    pub(crate) fn base_snapshot(&self) -> Result<&SnapshotInfo, StartError> {
        let name = || self.identity.name.clone();
        let snapshot =
            self.snapshot.as_ref().ok_or_else(|| StartError::NoSnapshot { name: name() })?;
        if snapshot.meta.position.index < self.log.base.index {
            return Err(StartError::Gap { log: self.log.base, snapshot: snapshot.meta.position });
        }
        Ok(snapshot)
    }
}

#[derive(Debug)]
pub(crate) struct Stored {
    pub(crate) log: Recovered,
    /// The newest intact snapshot.
    pub(crate) snapshot: SnapshotInfo,
    pub(crate) genesis: Genesis,
    pub(crate) machine: Opened,
}

impl Stored {
    /// Whether the snapshot is a stub, and the state machine lacks the state that it stands for.
    pub(crate) fn lacks_state(&self, node: NodeId) -> bool {
        // An intact log brings an older checkpoint up to date.
        let is_intact = self.log.holes.is_empty() && self.log_follows_snapshot();
        let needed = if is_intact { self.log.base } else { self.snapshot.meta.position };
        let has_state = matches!(&self.machine, Opened::At { mark, .. }
            if mark.node == node && mark.position.index >= needed.index);
        self.snapshot.meta.is_stub() && !has_state
    }

    /// Whether the log contains the snapshot's last entry or starts after it. Before a gap this is
    /// unknown until the repair, since the lost entries may have replaced earlier ones; but no
    /// entry there has a later term than the last lost one.
    pub(crate) fn log_follows_snapshot(&self) -> bool {
        let Position { index, term } = self.snapshot.meta.position;
        match self.log.holes.last() {
            Some(gap) if index < gap.last.index => term <= gap.last.term,
            _ => self.log.term_at(index) == Some(term),
        }
    }
}

/// The progress that a node reports in its hello. Peers use it to detect a restart with less
/// data, so it includes only durable state.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Durable {
    pub(crate) term: Term,
    pub(crate) last: Index,
    pub(crate) committed: Index,
}

impl Durable {
    pub(crate) fn of(raft: &Raft) -> Self {
        let term = raft.durable_hard_state().term;
        let last = raft.durable();
        Self { term, last, committed: raft.committed().min(last) }
    }
}
