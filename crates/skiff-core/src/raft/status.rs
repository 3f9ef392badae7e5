//! What can be seen of a node from outside.

use alloc::{collections::BTreeMap, sync::Arc};

use crate::{
    membership::Membership,
    output::StateName,
    progress::PeerStatus,
    raft::Raft,
    role::Role,
    types::{HardState, Index, Instant, LogTime, NodeId, Position, Term},
};

/// How a node stands, as told by [`Raft::status`](crate::Raft::status).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// Who this is.
    pub id: NodeId,
    /// The current term.
    pub term: Term,
    /// Whom this node voted for in it.
    pub vote: Option<NodeId>,
    /// The role, by the name the original's users know.
    pub state: StateName,
    /// Who leads, if known.
    pub leader: Option<NodeId>,
    /// The log begins after this.
    pub base: Position,
    /// The newest snapshot that is durable here.
    pub snapshot: Position,
    /// Where the log ends.
    pub last: Position,
    /// Up to where the log is durable here.
    pub durable: Index,
    /// Up to where the log is known to be committed.
    pub committed: Index,
    /// Up to where the state machine has applied it.
    pub applied: Index,
    /// The members in force, committed or not.
    pub membership: Arc<Membership>,
    /// A leader's view of the others; empty on other nodes.
    pub peers: BTreeMap<NodeId, PeerStatus>,
}

impl Raft {
    /// How the node stands.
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

    /// Who this node is.
    #[must_use]
    pub const fn id(&self) -> NodeId {
        self.local.id()
    }

    /// The current term.
    #[must_use]
    pub const fn term(&self) -> Term {
        self.local.hard.term
    }

    /// The role, by the name the original's users know.
    #[must_use]
    pub const fn state(&self) -> StateName {
        self.role.name()
    }

    /// Whether this node leads, as far as it knows.
    #[must_use]
    pub const fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// Who leads the current term, if known.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.role.leader(self.local.id())
    }

    /// Up to where the log is known to be committed.
    #[must_use]
    pub const fn committed(&self) -> Index {
        self.local.log.committed
    }

    /// The position the log begins after.
    #[must_use]
    pub const fn base(&self) -> Position {
        self.local.log.base
    }

    /// Where the log ends.
    #[must_use]
    pub const fn last(&self) -> Position {
        self.local.log.last
    }

    /// The log's time where it ends. It never goes back.
    #[must_use]
    pub const fn last_time(&self) -> LogTime {
        self.local.log.last_time
    }

    /// The term of the entry at `index`, or of the position the log begins after; `None` elsewhere.
    #[must_use]
    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.local.log.term_at(index)
    }

    /// Up to where the log is durable.
    #[must_use]
    pub const fn durable(&self) -> Index {
        self.local.log.durable
    }

    /// The members in force: the newest in the log, committed or not (dissertation 4.1).
    #[must_use]
    pub fn membership(&self) -> &Arc<Membership> {
        self.local.membership()
    }

    /// Whether this node was a member once and is none in the newest membership, as far as the log tells.
    /// It may not become one again: others may still speak of its first time.
    #[must_use]
    pub fn was_removed(&self, node: NodeId) -> bool {
        self.local.members.was_removed(node)
    }

    /// The memberships that an entry at `index` may have been committed by: the one in force there, and
    /// all after it.
    pub fn memberships_from(&self, index: Index) -> impl Iterator<Item = &Membership> {
        self.local.members.from(index)
    }

    /// The newest members that are known to be committed, and where they stand in the log.
    #[must_use]
    pub fn committed_membership(&self) -> &(Index, Arc<Membership>) {
        self.local.members.at(self.local.log.committed)
    }

    /// Whether it is no use to propose anything now, since leadership is being handed over.
    #[must_use]
    pub fn holds_proposals(&self) -> bool {
        matches!(&self.role, Role::Leader(leader) if leader.holds_proposals())
    }

    /// To whom this node is handing leadership over, if it is, and until when.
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

    /// Checks what must hold at any moment. Debug builds do so after every step, and compare with
    /// before it.
    ///
    /// # Errors
    ///
    /// A sentence about the first invariant that is broken: an error in this crate.
    pub fn check_invariants(&self) -> Result<(), &'static str> {
        super::invariants::check(self)
    }
}
