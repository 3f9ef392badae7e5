//! The rule that chooses every successor of a leader.
//!
//! The [`Reason`] for a transfer decides which voters would be an improvement. Their order is the
//! same for every reason.

use std::cmp::Reverse;

use skiff_core::{Index, Instant, NodeId, PeerState, PeerStatus, Raft};
use skiff_transport::Fitness;

use crate::context::Context;

/// Why a leader seeks a successor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    /// A caller requested a transfer without a target.
    Request,
    Shutdown,
    /// The core ends the leadership: the node was removed or demoted, or its disk is failing.
    Retirement,
    /// The disk is full, or hangs.
    Disk,
    /// The state machine is overdue. A voter that has not applied this entry is no better.
    Stuck {
        on: Index,
    },
    /// The application cannot serve, or the node has a rival instance. A voter that is not current
    /// may be blocked by the same command.
    Unavailable,
    LastResort,
    /// The disk stays far slower than those of a quorum.
    SlowDisk,
    /// A voter may have a priority above the leader's `own`, and have the log up to `last`.
    Priority {
        own: u32,
        last: Index,
    },
}

/// What a leader knows about another voter.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    pub(super) id: NodeId,
    pub(super) log: PeerStatus,
    /// The applied index that it has recently reported.
    pub(super) applied: Option<Index>,
    /// It has applied the entries that were committed when the leader asked.
    pub(super) is_current: bool,
    /// When it recently failed to take over in this term.
    pub(super) failed_at: Option<Instant>,
    /// It recently took over from this node, but did not keep the leadership.
    pub(super) is_backing_off: bool,
    fitness: Fitness,
    is_last_resort: bool,
    priority: u32,
}

impl Candidate {
    /// Higher is better, and earlier elements count first.
    fn rank(&self) -> impl Ord + use<> {
        (
            self.is_able(),
            Reverse(self.failed_at),
            self.is_current,
            !self.is_last_resort,
            self.fitness,
            self.priority,
        )
    }

    fn qualifies(&self, reason: Reason) -> bool {
        match reason {
            // An election might choose an unable voter too, only later.
            Reason::Shutdown | Reason::Retirement => true,
            _ if !self.is_able() => false,
            Reason::Request => true,
            Reason::Disk => self.applied.is_some(),
            Reason::Stuck { on } => self.applied >= Some(on),
            Reason::Unavailable => self.is_current && !self.must_wait(),
            Reason::LastResort => self.is_current && !self.is_last_resort && !self.must_wait(),
            Reason::SlowDisk => {
                self.is_current
                    && self.fitness == Fitness::Fit
                    && !self.is_last_resort
                    && !self.must_wait()
            }
            Reason::Priority { own, last } => {
                self.priority > own
                    && self.log.state == PeerState::Replicate
                    && self.log.matched >= last
            }
        }
    }

    /// Whether another transfer so soon would probably fail like the last one.
    fn must_wait(&self) -> bool {
        self.is_backing_off && (self.fitness == Fitness::Impaired || self.failed_at.is_some())
    }

    pub(super) fn is_able(&self) -> bool {
        self.fitness > Fitness::Unable
    }

    /// The candidate after the best report that it may still send.
    fn at_best(mut self) -> Self {
        if self.applied.is_none() && self.is_able() {
            self.fitness = Fitness::Fit;
            self.priority = u32::MAX;
        }
        Self { is_current: true, ..self }
    }
}

/// The best voter that qualifies.
pub(super) fn choose(candidates: &[Candidate], reason: Reason) -> Option<&Candidate> {
    let qualified = candidates.iter().filter(|one| one.qualifies(reason));
    qualified.max_by_key(|one| (one.rank(), one.applied, one.log.matched, one.id))
}

/// Whether waiting for reports cannot yield a better voter than `best`.
pub(super) fn is_final(best: &Candidate, candidates: &[Candidate]) -> bool {
    candidates.iter().all(|one| one.at_best().rank() <= best.rank())
}

/// The voters that could take over from this leader, as their profiles describe them.
pub(super) fn candidates(raft: &Raft, cx: &Context) -> Vec<Candidate> {
    let describe = |(id, log)| {
        let hello = cx.links().hello_of(id)?;
        let profile = cx.links().profile(cx.links().path(id)?);
        let fitness = if hello.full { Fitness::Unable } else { profile.fitness };
        Some(Candidate {
            id,
            log,
            applied: None,
            is_current: false,
            failed_at: None,
            is_backing_off: false,
            fitness,
            is_last_resort: profile.last_resort,
            priority: profile.priority,
        })
    };
    raft.possible_successors().filter(|(id, _)| stays(*id, cx)).filter_map(describe).collect()
}

/// Whether another voter could still win an election, with this node's vote.
pub(super) fn is_electable(raft: &Raft, cx: &Context) -> bool {
    let members = raft.membership();
    members.voters.iter().any(|id| stays(*id, cx))
        && members.has_quorum(|id| id == raft.id() || stays(id, cx))
}

/// Whether a peer is connected and not shutting down.
pub(super) fn stays(id: NodeId, cx: &Context) -> bool {
    let links = cx.links();
    links.hello_of(id).is_some_and(|hello| !hello.leaving)
        && links.path(id).is_some_and(|link| links.profile(link).fitness != Fitness::Stopping)
}
