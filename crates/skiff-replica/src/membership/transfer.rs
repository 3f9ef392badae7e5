//! Starts leadership transfers: on request, when the disk is full, and before a graceful shutdown.

use skiff_core::{self as core, Instant, NodeId, PeerState, Raft, Token, TransferFailure};

use crate::{
    context::Context,
    error::Refused,
    local::Local,
    requests::Stage,
    view::{View, member_named},
};

/// Serves a request to transfer leadership to the named member, or to any.
pub(crate) fn request(token: Token, to: Option<&str>, raft: &mut Raft, cx: &mut Context) {
    match to.map(|name| member_named(raft.membership(), name)) {
        _ if !raft.is_leader() => {
            cx.refuse(token, Refused::NotLeader { leader: View::of(raft).leader() })
        }
        Some(None) => cx.refuse(token, Refused::NotTransferred { why: TransferFailure::Unknown }),
        to => {
            cx.requests.advance(token, Stage::Transferring);
            raft.step(cx.local.now, core::Input::TransferLeadership { token, to: to.flatten() });
        }
    }
}

/// A leader without space transfers leadership to a voter that has some.
pub(crate) fn if_full(raft: &mut Raft, cx: &Context) {
    if cx.space().refuses(0).is_none() || !raft.is_leader() || raft.transferring().is_some() {
        return;
    }
    let status = raft.status();
    let has_space = |id: NodeId| cx.links().hello_of(id).is_some_and(|hello| !hello.full);
    let eligible = status.peers.iter().filter(|(id, peer)| {
        status.membership.voters.contains(*id)
            && peer.state == PeerState::Replicate
            && has_space(**id)
    });
    if let Some((&id, _)) = eligible.max_by_key(|(id, peer)| (peer.matched, **id)) {
        raft.step(
            cx.local.now,
            core::Input::TransferLeadership { token: Token::ZERO, to: Some(id) },
        );
    }
}

/// A graceful shutdown. The node stops once another node leads, its own requests are answered, and
/// its peers have confirmed that they expect nothing more from it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shutdown {
    deadline: Instant,
    has_transferred: bool,
    /// The node's hello says that it is shutting down.
    is_announced: bool,
}

impl Shutdown {
    pub(crate) const fn new(local: &Local) -> Self {
        let deadline = local.now.after(local.timeouts.shutdown);
        Self { deadline, has_transferred: false, is_announced: false }
    }

    pub(crate) const fn deadline(self) -> Instant {
        self.deadline
    }

    pub(crate) const fn is_announced(self) -> bool {
        self.is_announced
    }

    /// Returns whether the shutdown was not announced before.
    pub(crate) const fn announce(&mut self) -> bool {
        !std::mem::replace(&mut self.is_announced, true)
    }

    /// Starts a transfer if this node leads. Returns whether it must wait for the next leader.
    pub(crate) fn awaits_leader(&mut self, raft: &mut Raft, now: Instant) -> bool {
        // The peers must learn the commit index before this node is gone.
        raft.set_commit_interval(0);
        if raft.is_leader() && raft.transferring().is_none() {
            raft.step(now, core::Input::TransferLeadership { token: Token::ZERO, to: None });
        }
        self.has_transferred |= raft.transferring().is_some();
        raft.transferring().is_some() || (self.has_transferred && raft.leader().is_none())
    }

    /// Whether no request is open and no peer awaits an answer.
    pub(crate) fn is_drained(cx: &Context) -> bool {
        let mut peers = cx.links().open().filter_map(|link| cx.links().peer(link));
        cx.requests.len() == 0 && peers.all(|peer| peer.hello.farewell || peer.hello.leaving)
    }
}
