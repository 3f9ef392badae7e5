//! Leadership transfer (dissertation 3.10).
//!
//! The leader stops accepting proposals, brings the target up to date and sends it `TimeoutNow`.
//! The target then runs an ordinary election in a higher term, so all voting rules still apply. The
//! leader also waits until its whole log is committed, so no proposal has an unknown outcome.
//!
//! The catch-up and the election each have their own timeout. `TimeoutNow` cannot be withdrawn, so
//! proposals that the leader accepted during a late election would fail.
//!
//! Large entries can take longer than that timeout to cross a slow link. The catch-up therefore gets
//! further time while they are uncommitted. New proposals would wait behind them in any case.

use super::Leader;
use crate::{
    error::{Reject, TransferFailure},
    local::Local,
    message::Message,
    output::Event,
    progress::{PeerState, Progress},
    transfer::Transfer,
    types::{Index, Instant, NodeId, Token},
};

/// The rate of the slowest link for which a catch-up allows: 4 Mbit/s.
const BYTES_PER_MILLISECOND: u64 = 500;

/// The most time that a catch-up gets for uncommitted entries, in milliseconds.
const SENDING_MILLISECONDS_MAX: u64 = 10_000;

impl Transfer {
    /// Emits the outcome and responds to the request.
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
    pub(crate) fn holds_proposals(&self) -> bool {
        self.transfer.is_some()
    }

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
                self.transfer = Some(Transfer {
                    token,
                    to,
                    deadline: self.step_deadline(local, to).after(self.sending_time(local)),
                    has_caught_up: false,
                    timeout_now_sent: false,
                });
                local.outbox.event(Event::TransferStarted { to });
            }
            Err(why) => local.respond(token, Err(Reject::NotTransferred { to, why })),
        }
    }

    /// The deadline of a step that begins now, in a transfer to `to`.
    fn step_deadline(&self, local: &Local, to: NodeId) -> Instant {
        local.now.after(self.exchange_timeout(local, |id| id == to))
    }

    /// The time that a slow link needs to carry the uncommitted entries to every peer.
    fn sending_time(&self, local: &Local) -> u64 {
        let bytes = (local.log.uncommitted_bytes as u64).saturating_mul(self.peers.len() as u64);
        let milliseconds = (bytes / BYTES_PER_MILLISECOND).min(SENDING_MILLISECONDS_MAX);
        milliseconds * 1_000_000
    }

    /// Withdraws the time for uncommitted entries once a quorum has them, so that a target that
    /// hangs does not hold up the proposals any longer than with small entries.
    fn shorten_catch_up(&mut self, local: &Local) {
        let Some(transfer) = self.transfer else { return };
        if !transfer.has_caught_up && local.log.committed == local.log.last.index {
            let deadline = transfer.deadline.min(self.step_deadline(local, transfer.to));
            self.transfer = Some(Transfer { deadline, ..transfer });
        }
    }

    fn validate_successor(&self, local: &Local, to: NodeId) -> Result<NodeId, TransferFailure> {
        let members = local.membership();
        match self.peers.get(&to) {
            _ if !members.contains(to) => Err(TransferFailure::Unknown),
            _ if !members.voters.contains(&to) => Err(TransferFailure::NotVoter),
            Some(progress) if is_reachable(progress, local) => Ok(to),
            _ => Err(TransferFailure::Silent),
        }
    }

    /// The reachable voters that do not need a snapshot.
    pub(crate) fn possible_successors(
        &self,
        local: &Local,
    ) -> impl Iterator<Item = (&NodeId, &Progress)> {
        self.peers.iter().filter(|(id, progress)| {
            local.membership().voters.contains(id)
                && is_reachable(progress, local)
                && progress.state != PeerState::NeedsSnapshot
        })
    }

    /// The driver's nominee, or else the most up-to-date voter.
    fn best_successor(&self, local: &Local) -> Option<NodeId> {
        let best = self.possible_successors(local).max_by_key(|(id, progress)| {
            (self.nominee == Some(**id), progress.matched, progress.last_contact, **id)
        });
        best.map(|(id, _)| *id)
    }

    /// Resends `TimeoutNow` on each heartbeat, in case it was lost. Aborts the transfer at its
    /// deadline, or if the target is no longer a voter.
    pub(super) fn tick_transfer(&mut self, local: &mut Local, heartbeat: bool) {
        self.shorten_catch_up(local);
        let Some(transfer) = &mut self.transfer else { return };
        transfer.timeout_now_sent &= !heartbeat;
        let transfer = *transfer;
        let why = if !local.membership().voters.contains(&transfer.to) {
            TransferFailure::NotVoter
        } else if local.now < transfer.deadline {
            return;
        } else if self.is_up_to_date(local, transfer.to) {
            TransferFailure::NotTaken
        } else {
            TransferFailure::Behind
        };
        self.transfer = None;
        transfer.end(local, Err(why));
    }

    pub(super) fn timeout_now(&mut self, local: &Local) -> Option<(NodeId, Message)> {
        let Transfer { to, timeout_now_sent, .. } = self.transfer?;
        if timeout_now_sent || !self.is_up_to_date(local, to) {
            return None;
        }
        let election_deadline = self.step_deadline(local, to);
        let transfer = self.transfer.as_mut()?;
        if !transfer.has_caught_up {
            transfer.has_caught_up = true;
            transfer.deadline = election_deadline;
        }
        transfer.timeout_now_sent = true;
        Some((to, Message::TimeoutNow))
    }

    /// Whether `node` holds the whole log and all of it is committed.
    fn is_up_to_date(&self, local: &Local, node: NodeId) -> bool {
        let matched = self.peers.get(&node).map_or(Index::ZERO, |progress| progress.matched);
        let last = local.log.last.index;
        matched == last && local.log.committed == last
    }
}

fn is_reachable(progress: &Progress, local: &Local) -> bool {
    !progress.paused && progress.is_active(local)
}
