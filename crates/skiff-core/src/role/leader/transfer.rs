//! Leadership transfer (dissertation 3.10): another voter is brought up to date and then told to campaign
//! at once. Meanwhile no proposal is taken, so that it can get there; and nothing is left behind, since
//! it is told only once everything in the log is committed.

use super::Leader;
use crate::{
    error::{Reject, TransferFailure},
    local::Local,
    message::Message,
    mutants::{Mutant, planted},
    output::Event,
    progress::{PeerState, Progress},
    transfer::Transfer,
    types::{Index, NodeId, Token},
};

impl Transfer {
    /// Tells what has become of it.
    pub(crate) fn end(self, local: &mut Local, outcome: Result<(), TransferFailure>) {
        let Self { token, to, .. } = self;
        local.outbox.event(match outcome {
            Ok(()) => Event::TransferDone { to },
            Err(why) => Event::TransferAborted { to, why },
        });
        local.respond(token, outcome.map_err(|why| Reject::NotTransferred { to: Some(to), why }));
    }
}

impl Leader {
    /// Whether nothing is to be proposed, since leadership is being handed over.
    pub(crate) fn holds_proposals(&self) -> bool {
        self.transfer.is_some() && !planted(Mutant::AppendsInTransfer)
    }

    /// Somebody wants another to lead.
    pub(crate) fn begin_transfer(&mut self, local: &mut Local, token: Token, to: Option<NodeId>) {
        if to == Some(local.id()) {
            return local.respond(token, Ok(()));
        }
        let successor = match to {
            _ if self.transfer.is_some() => Err(TransferFailure::InProgress),
            Some(to) => self.validate_successor(local, to),
            None => self.best_successor(local).ok_or(TransferFailure::Nobody),
        };
        match successor {
            Ok(to) => {
                let deadline = local.now.after(local.config.max_election_timeout);
                self.transfer = Some(Transfer { token, to, deadline, timeout_now_sent: false });
                local.outbox.event(Event::TransferStarted { to });
            }
            Err(why) => local.respond(token, Err(Reject::NotTransferred { to, why })),
        }
    }

    /// Whether this member can lead.
    fn validate_successor(&self, local: &Local, to: NodeId) -> Result<NodeId, TransferFailure> {
        let members = local.membership();
        match self.peers.get(&to) {
            _ if !members.contains(to) => Err(TransferFailure::Unknown),
            _ if !members.voters.contains(&to) => Err(TransferFailure::NotVoter),
            Some(progress) if is_reachable(progress, local) => Ok(to),
            _ => Err(TransferFailure::Silent),
        }
    }

    /// The voter that needs least to be brought up to date, of those that were heard lately.
    pub(crate) fn best_successor(&self, local: &Local) -> Option<NodeId> {
        let voters = &local.membership().voters;
        let reachable = self.peers.iter().filter(|(id, progress)| {
            voters.contains(id)
                && is_reachable(progress, local)
                && progress.state != PeerState::NeedsSnapshot
        });
        reachable
            .max_by_key(|(id, progress)| (progress.matched, progress.last_contact, **id))
            .map(|(id, _)| *id)
    }

    /// Time passes. The successor is told again in each heartbeat, since what it was told may be lost;
    /// and in the end this node stays in office.
    pub(super) fn tick_transfer(&mut self, local: &mut Local, heartbeat: bool) {
        let Some(transfer) = &mut self.transfer else { return };
        transfer.timeout_now_sent &= !heartbeat;
        let transfer = *transfer;
        let why = if !local.membership().voters.contains(&transfer.to) {
            TransferFailure::NotVoter
        } else if local.now < transfer.deadline || planted(Mutant::TransferNeverEnds) {
            return;
        } else if self.is_up_to_date(local, transfer.to) {
            TransferFailure::NotTaken
        } else {
            TransferFailure::Behind
        };
        self.transfer = None;
        transfer.end(local, Err(why));
    }

    /// Whom to tell to campaign now.
    pub(super) fn timeout_now(&mut self, local: &Local) -> Option<(NodeId, Message)> {
        let Transfer { to, timeout_now_sent, .. } = self.transfer?;
        if timeout_now_sent
            || !(self.is_up_to_date(local, to) || planted(Mutant::TimeoutNowTooEarly))
        {
            return None;
        }
        self.transfer.as_mut()?.timeout_now_sent = true;
        Some((to, Message::TimeoutNow))
    }

    /// Whether a member has the whole log, and all of it is committed.
    fn is_up_to_date(&self, local: &Local, node: NodeId) -> bool {
        let matched = self.peers.get(&node).map_or(Index::ZERO, |progress| progress.matched);
        let last = local.log.last.index;
        matched == last && local.log.committed == last
    }
}

/// Whether a member answers, or has had no time to, and its connection holds.
fn is_reachable(progress: &Progress, local: &Local) -> bool {
    !progress.paused && progress.is_active(local)
}
