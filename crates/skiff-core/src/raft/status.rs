//! Read-only access to a node's state.

use alloc::{collections::BTreeMap, sync::Arc};

use crate::{
    membership::Membership,
    output::StateName,
    progress::PeerStatus,
    raft::Raft,
    role::{Role, leader::unawaited::Unawaited},
    types::{HardState, Index, Instant, LogTime, NodeId, Position, Term},
};

/// A node's state, as returned by [`Raft::status`](crate::Raft::status).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// This node's ID.
    pub id: NodeId,
    /// The current term.
    pub term: Term,
    /// The candidate that this node voted for in the current term.
    pub vote: Option<NodeId>,
    /// The current role.
    pub state: StateName,
    /// The leader, if known.
    pub leader: Option<NodeId>,
    /// The position before the first log entry.
    pub base: Position,
    /// The position of the latest durable snapshot.
    pub snapshot: Position,
    /// The position of the last log entry.
    pub last: Position,
    /// The last locally durable index.
    pub durable: Index,
    /// The commit index.
    pub committed: Index,
    /// The last applied index.
    pub applied: Index,
    /// The latest membership, committed or not.
    pub membership: Arc<Membership>,
    /// The replication state of each peer; empty unless this node is the leader.
    pub peers: BTreeMap<NodeId, PeerStatus>,
}

impl Raft {
    /// Returns the node's current state.
    #[must_use]
    pub fn status(&self) -> Status {
        let log = &self.local.log;
        let peers = match &self.role {
            Role::Leader(leader) => leader.peers.iter().map(|(id, p)| (*id, p.status())).collect(),
            _ => BTreeMap::new(),
        };
        Status {
            id: self.local.id(),
            term: self.local.hard.term,
            vote: self.local.hard.vote,
            state: self.state(),
            leader: self.leader(),
            base: log.base,
            snapshot: self.local.snapshot,
            last: log.last,
            durable: log.durable,
            committed: log.committed,
            applied: self.local.apply.applied,
            membership: Arc::clone(self.membership()),
            peers,
        }
    }

    /// This node's ID.
    #[must_use]
    pub const fn id(&self) -> NodeId {
        self.local.id()
    }

    /// The current term.
    #[must_use]
    pub const fn term(&self) -> Term {
        self.local.hard.term
    }

    /// The current role.
    #[must_use]
    pub const fn state(&self) -> StateName {
        self.role.name()
    }

    /// Whether this node believes it is the leader.
    #[must_use]
    pub const fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// Whether this node leads, is not about to step down as a non-voter, and has applied every entry
    /// of earlier terms.
    #[must_use]
    pub fn is_caught_up_leader(&self) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        self.local.apply.applied >= leader.term_start && leader.changes.leaving.is_none()
    }

    /// Whether a read, a batch or a new leader waits for [`Input::Applied`](crate::Input::Applied).
    #[must_use]
    pub fn awaits_apply(&self) -> bool {
        self.local.apply.is_blocked(self.local.config.apply_bytes)
            || (self.is_leader() && !self.is_caught_up_leader())
    }

    /// The inputs that a leader with [piggybacking](Self::set_piggybacking) need not wake up for. Ask
    /// only once it has no output left.
    #[must_use]
    pub fn unawaited(&self) -> Unawaited {
        let Role::Leader(leader) = &self.role else { return Unawaited::default() };
        leader.unawaited(&self.local)
    }

    /// The leader of the current term, if known.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.role.leader(self.local.id())
    }

    /// When this follower last received an Append from its leader, unless the connection has closed.
    #[must_use]
    pub const fn leader_contact(&self) -> Option<Instant> {
        if let Role::Follower(follower) = &self.role { follower.last_contact } else { None }
    }

    /// The commit index.
    #[must_use]
    pub const fn committed(&self) -> Index {
        self.local.log.committed
    }

    /// The size of the entries that were appended since the start, and are committed.
    #[must_use]
    pub const fn committed_bytes(&self) -> u64 {
        self.local.log.committed_bytes
    }

    /// The size of the entries that were appended since the start, and are not committed.
    #[must_use]
    pub const fn uncommitted_bytes(&self) -> usize {
        self.local.log.uncommitted_bytes
    }

    /// The position before the first log entry.
    #[must_use]
    pub const fn base(&self) -> Position {
        self.local.log.base
    }

    /// The position of the last log entry.
    #[must_use]
    pub const fn last(&self) -> Position {
        self.local.log.last
    }

    /// The log time of the last entry. Log time never decreases along the log.
    #[must_use]
    pub const fn last_time(&self) -> LogTime {
        self.local.log.last_time
    }

    /// The term at `index`; `None` outside the range from [`base`](Self::base) to the last entry.
    #[must_use]
    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.local.log.term_at(index)
    }

    /// The last locally durable index.
    #[must_use]
    pub const fn durable(&self) -> Index {
        self.local.log.durable
    }

    /// The latest membership in the log, committed or not (dissertation 4.1).
    #[must_use]
    pub fn membership(&self) -> &Arc<Membership> {
        self.local.membership()
    }

    /// Whether the log shows `node` as a former member. Its ID must not be added again, because
    /// peers may still report the earlier removal.
    #[must_use]
    pub fn was_removed(&self, node: NodeId) -> bool {
        self.local.members.was_removed(node)
    }

    /// The memberships that may have committed `index`: the one in effect there and all later ones.
    pub fn memberships_from(&self, index: Index) -> impl Iterator<Item = &Membership> {
        self.local.members.from(index)
    }

    /// The latest committed membership and its index.
    #[must_use]
    pub fn committed_membership(&self) -> &(Index, Arc<Membership>) {
        self.local.members.at(self.local.log.committed)
    }

    /// Whether this leader rejects all proposals, because it is about to step down as a non-voter.
    #[must_use]
    pub const fn is_leaving(&self) -> bool {
        matches!(&self.role, Role::Leader(leader) if leader.changes.leaving.is_some())
    }

    /// Whether proposals are being rejected because of a leadership transfer.
    #[must_use]
    pub fn holds_proposals(&self) -> bool {
        matches!(&self.role, Role::Leader(leader) if leader.holds_proposals())
    }

    /// The target and deadline of this leader's transfer, if one is in progress.
    #[must_use]
    pub fn transferring(&self) -> Option<(NodeId, Instant)> {
        match &self.role {
            Role::Leader(leader) => leader.transfer.map(|one| (one.to, one.deadline)),
            _ => None,
        }
    }

    /// The term and vote that are durable.
    #[must_use]
    pub const fn durable_hard_state(&self) -> HardState {
        self.local.disk.durable
    }

    /// Checks the invariants of the current state. With
    /// [`Config::check_invariants`](crate::Config), every step does this and more.
    ///
    /// # Errors
    ///
    /// Returns the first violated invariant, which indicates a bug in this crate.
    pub fn check_invariants(&self) -> Result<(), &'static str> {
        super::invariants::check(self)
    }
}
