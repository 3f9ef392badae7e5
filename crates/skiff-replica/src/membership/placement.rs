//! Moves leadership to the voter with the highest priority.
//!
//! Priorities play no part in elections, so they cannot delay one. A leader transfers leadership
//! once a voter with a higher priority has been fit to lead for a while.

use skiff_core::{self as core, Index, Instant, NodeId, PeerState, Raft, Token};

use crate::{apply::Member, context::Context};

/// How long a voter must stay eligible, in multiples of `max_election_timeout`.
const STABLE_TIMEOUTS: u64 = 3;

/// That time doubles with each transfer that did not last, at most this often.
const DOUBLINGS_MAX: u32 = 6;

/// A transfer has lasted if its target leads after this many times `max_election_timeout`. A target
/// with a slow disk steps down sooner.
const LASTING_TIMEOUTS: u64 = 20;

/// The target of a transfer must fit this many log writes into `max_election_timeout`: the one in
/// flight, the remaining entries, and its vote. After that time the leader appends entries again,
/// so the target's election deposes the leader but fails.
const TRANSFER_WRITES: u64 = 3;

/// An idle node forgets its slow writes after this many times `max_election_timeout`.
const LATENCY_TIMEOUTS: u64 = 20;

/// This node's recent transfers to one process.
#[derive(Clone, Copy, Debug)]
struct Attempts {
    to: NodeId,
    boot: u64,
    count: u32,
    latest_at: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct Placement {
    /// The preferred voter, and since when it has been eligible.
    candidate: Option<(NodeId, Instant)>,
    /// The leader's last index at the previous check. A voter without it is lagging.
    previous_last: Index,
    attempts: Option<Attempts>,
}

impl Placement {
    /// Starts a transfer if one is due. Called with each round of hellos.
    pub(crate) fn check(&mut self, raft: &mut Raft, cx: &Context) {
        let (now, timeout) = (cx.local.now, cx.local.timeouts.election);
        self.attempts.take_if(|one| {
            raft.leader() == Some(one.to) && now.since(one.latest_at) / LASTING_TIMEOUTS >= timeout
        });
        let best = self.best_voter(raft, cx);
        self.previous_last = raft.last().index;
        self.candidate =
            best.map(|id| self.candidate.filter(|one| one.0 == id).unwrap_or((id, now)));
        let Some((to, since)) = self.candidate else { return };
        let boot = cx.links().seen(to).map_or(0, |seen| seen.boot);
        let failures =
            self.attempts.filter(|one| (one.to, one.boot) == (to, boot)).map_or(0, |one| one.count);
        if now.since(since) >= timeout.saturating_mul(STABLE_TIMEOUTS << failures) {
            let count = DOUBLINGS_MAX.min(failures + 1);
            (self.candidate, self.attempts) =
                (None, Some(Attempts { to, boot, count, latest_at: now }));
            raft.step(now, core::Input::TransferLeadership { token: Token::ZERO, to: Some(to) });
        }
    }

    /// On a leader, the up-to-date voter with the highest priority above its own.
    fn best_voter(&self, raft: &Raft, cx: &Context) -> Option<NodeId> {
        let members = raft.membership();
        if !raft.is_leader() || raft.holds_proposals() || members.is_joint() {
            return None;
        }
        let priority = |id| Some((cx.links().profile(cx.links().path(id)?).priority, id));
        let is_up_to_date = |id| {
            raft.status().peers.get(&id).is_some_and(|peer| {
                peer.state == PeerState::Replicate
                    && peer.matched >= self.previous_last
                    && peer
                        .heard
                        .is_some_and(|at| cx.local.now.since(at) <= cx.local.timeouts.election)
            })
        };
        let voters = members.voters.iter().copied().filter_map(priority);
        let preferred = voters.filter(|(priority, _)| *priority > cx.local.policy.priority);
        preferred.filter(|(_, id)| is_up_to_date(*id)).max().map(|(_, id)| id)
    }
}

/// Whether this node could serve as the leader: its state machine keeps up, it can write fast
/// enough to complete a transfer, and it reaches a quorum.
pub(crate) fn is_fit(member: &Member, cx: &Context) -> bool {
    let (now, silence) = (cx.local.now, cx.local.timeouts.peer_silence);
    let timeout = cx.local.timeouts.election;
    let latency = cx.log.latency().sustained(now, timeout.saturating_mul(LATENCY_TIMEOUTS));
    let is_reached = |id| {
        id == cx.local.id()
            || cx.links().of_node(id).any(|(_, link)| now.since(link.heard_at) < silence)
    };
    member.is_current_within(silence, now)
        && cx.space().refuses(0).is_none()
        && latency <= timeout / TRANSFER_WRITES
        && member.raft.membership().has_quorum(is_reached)
}
