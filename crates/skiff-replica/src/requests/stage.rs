//! The kinds of request, and the stages that a request passes through.

use bytes::Bytes;
use skiff_core::{Index, Instant, NodeId, Position};
use skiff_storage::InstanceId;
use skiff_transport::{Ask, Consistency, MemberChange};

use crate::{
    error::EntryPosition,
    input::LocalRequest,
    local::Local,
    sessions::{HoldChange, Proposal},
    types::LinkId,
};

/// The bytes that each request counts for beyond its payload.
pub(crate) const REQUEST_OVERHEAD: usize = 64;

#[derive(Clone, Debug)]
pub(crate) enum Operation {
    /// Append, replicate and apply an entry.
    Command(Proposal),
    /// Let a local caller read the state machine.
    Read(Consistency),
    /// Run an encoded query for a remote caller.
    Query {
        query: Bytes,
        consistency: Consistency,
    },
    /// Transfer leadership to the named voter, or to any.
    Transfer(Option<String>),
    /// Report whether an entry was committed.
    CommitStatus(EntryPosition),
    Change(MemberChange),
    Snapshot,
    Backup(BackupRead),
    Status,
    /// Report the log time.
    Time,
    /// Pass a request to the application on the leader.
    LeaderCall(Bytes),
}

impl Operation {
    #[inline]
    pub(crate) fn from_request(request: LocalRequest, local: &Local) -> Self {
        match request {
            LocalRequest::Command(command)
            | LocalRequest::OrderedCommand(command)
            | LocalRequest::IndexedCommand(command) => Self::Command(Proposal::Command(command)),
            LocalRequest::Session(ask) => Self::Command(Proposal::Session(ask)),
            LocalRequest::Hold(change) => Self::Command(Proposal::Hold(change)),
            LocalRequest::Read(consistency) => Self::Read(consistency),
            LocalRequest::Transfer(to) => Self::Transfer(to),
            LocalRequest::Fate(position) => Self::CommitStatus(position),
            LocalRequest::Change(change) => Self::Change(change),
            LocalRequest::Snapshot => Self::Snapshot,
            LocalRequest::Compare => Self::Command(Proposal::Digest),
            LocalRequest::Time => Self::Time,
            LocalRequest::LeaderCall(call) => Self::LeaderCall(call),
            LocalRequest::Backup { position, offset, bytes_max } => {
                Self::Backup(BackupRead { position, offset, bytes_max })
            }
            LocalRequest::Leave => {
                Self::Change(MemberChange::Remove { name: local.identity.name.clone() })
            }
        }
    }

    /// `None` if this node does not support the request.
    pub(crate) fn from_ask(ask: Ask) -> Option<Self> {
        Some(match ask {
            Ask::Command(command) | Ask::IndexedCommand(command) => {
                Self::Command(Proposal::Command(command))
            }
            Ask::Session(ask) => Self::Command(Proposal::Session(ask)),
            Ask::Hold(change) => {
                Self::Command(Proposal::Hold(Box::new(HoldChange::decode(&change)?)))
            }
            Ask::Query { query, consistency } => Self::Query { query, consistency },
            Ask::Transfer { to } => Self::Transfer(to),
            Ask::Fate { instance, position } => {
                Self::CommitStatus(EntryPosition::new(InstanceId(instance), position))
            }
            Ask::Change(change) => Self::Change(change),
            Ask::Snapshot => Self::Snapshot,
            Ask::Compare => Self::Command(Proposal::Digest),
            Ask::Time => Self::Time,
            Ask::LeaderCall(call) => Self::LeaderCall(call),
            Ask::Backup { position, offset, bytes_max } => {
                Self::Backup(BackupRead { position, offset, bytes_max })
            }
            Ask::Status => Self::Status,
            _ => return None,
        })
    }

    /// The memory that the request occupies while it is served, in bytes.
    pub(super) fn size(&self) -> usize {
        match self {
            Self::Command(proposal) => proposal.size(),
            Self::Query { query, .. } => query.len(),
            Self::LeaderCall(call) => call.len(),
            Self::Transfer(Some(to)) => to.len(),
            Self::Backup(read) if read.position.is_some() => read.limit(),
            _ => 0,
        }
    }

    /// The consistency of a read or query.
    pub(crate) const fn consistency(&self) -> Option<Consistency> {
        match self {
            Self::Read(consistency) | Self::Query { consistency, .. } => Some(*consistency),
            _ => None,
        }
    }

    pub(crate) fn into_query(self) -> Option<Bytes> {
        let Self::Query { query, .. } = self else { return None };
        Some(query)
    }
}

/// The start of a backup, or a request for one of its chunks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BackupRead {
    /// The snapshot to read; `None` starts a backup.
    pub(crate) position: Option<Position>,
    pub(crate) offset: u64,
    bytes_max: u32,
}

impl BackupRead {
    const CHUNK_MAX: usize = 1 << 20;

    /// Whether this starts a backup of the node's own state, which needs no quorum.
    pub(crate) const fn is_local(&self) -> bool {
        self.position.is_none() && self.offset == Ask::LOCAL_BACKUP
    }

    /// The largest chunk to return.
    pub(crate) fn limit(&self) -> usize {
        usize::try_from(self.bytes_max).unwrap_or(usize::MAX).min(Self::CHUNK_MAX)
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Stage {
    New,
    /// Waiting for a leader, or for the log to be replayed.
    Deferred(Operation),
    /// A command that was sent to the leader.
    Forwarded {
        link: LinkId,
        command: Proposal,
        /// The nanoseconds that it had left then.
        left: u64,
    },
    /// A membership change that was sent to the leader.
    ChangeForwarded {
        link: LinkId,
        change: MemberChange,
    },
    /// A call to the leader's application that was sent there.
    CallForwarded {
        link: LinkId,
    },
    /// Such a call on the leader, until a quorum has confirmed the leadership.
    Confirming(Bytes),
    /// A membership change that waits for a node to answer at its address.
    Inviting(MemberChange),
    /// A membership change in the core.
    Changing(MemberChange),
    /// A command in the log. A session's command may be there twice, but is applied at most once.
    Appended {
        position: Position,
        in_session: bool,
    },
    /// A committed command that the state machine has yet to apply.
    Committed(Position),
    /// A read that waits for its read index, with the query of a remote caller.
    Reading(Option<Bytes>),
    /// A backup that waits for the read index which its snapshot must include.
    BackupBarrier,
    /// The replica's own read, which confirms that this peer was removed.
    RemovalCheck(NodeId),
    /// A removal that names no member, and waits for the read which confirms that.
    AbsenceCheck(MemberChange),
    /// A comparison that waits for the members' digests at `index`.
    Comparing {
        index: Index,
        until: Instant,
    },
    /// Waiting for a snapshot, or for the rate limit of a backup.
    Snapshot,
    /// A leadership transfer in the core.
    Transferring,
    /// The driver is producing the response.
    Responding,
    Done,
}

impl Stage {
    /// Whether the core has the request and can cancel it.
    pub(crate) const fn is_in_core(&self) -> bool {
        matches!(
            self,
            Self::Reading(_)
                | Self::Confirming(_)
                | Self::BackupBarrier
                | Self::RemovalCheck(_)
                | Self::AbsenceCheck(_)
                | Self::Transferring
                | Self::Changing(_)
        )
    }

    /// The bytes that the stage keeps in memory.
    pub(super) fn size(&self) -> usize {
        match self {
            Self::Deferred(Operation::Command(command)) | Self::Forwarded { command, .. } => {
                REQUEST_OVERHEAD + command.size()
            }
            Self::Deferred(Operation::Query { query, .. }) => REQUEST_OVERHEAD + query.len(),
            _ => 0,
        }
    }
}
