//! Forwards a request to the leader, or defers it until there is one.

use std::{collections::VecDeque, mem};

use bytes::Bytes;
use skiff_core::{Instant, Token};
use skiff_transport::{Ask, Body, Envelope, MemberChange, Request};

use super::{
    Path, Requests,
    stage::{Operation, Stage},
};
use crate::{
    error::Refused,
    local::{Local, MILLISECOND},
    sessions::Proposal,
    types::LinkId,
};

impl Requests {
    /// Whether the request is below the limit of hops, which ends forwarding loops.
    pub(crate) fn has_hops_left(&self, token: Token, local: &Local) -> bool {
        self.hops(token) < local.settings.hops_max
    }

    /// Whether a follower may forward this command. Membership changes are always forwarded.
    pub(crate) fn may_forward(&self, token: Token, local: &Local) -> bool {
        local.settings.forward && self.has_hops_left(token, local)
    }

    /// Like [`may_forward`](Self::may_forward), but some proposals are
    /// [always forwarded](Proposal::is_always_forwarded), as are the commands of a client that asks for it.
    pub(crate) fn may_forward_proposal(
        &self,
        token: Token,
        proposal: &Proposal,
        local: &Local,
    ) -> bool {
        let must_forward = || self.origins.get(&token).is_some_and(|origin| origin.must_forward);
        (local.settings.forward || must_forward() || proposal.is_always_forwarded(token))
            && self.has_hops_left(token, local)
    }

    /// Lets a remote command be forwarded even if forwarding is off.
    pub(crate) fn force_forwarding(&mut self, token: Token) {
        if let Some(origin) = self.origins.get_mut(&token) {
            origin.must_forward = true;
        }
    }

    /// The connection of the node that has forwarded a request to this one.
    pub(crate) fn forwarded_from(&self, token: Token) -> Option<LinkId> {
        self.origins.get(&token).filter(|origin| origin.hops > 0).map(|origin| origin.link)
    }

    fn hops(&self, token: Token) -> u32 {
        self.origins.get(&token).map_or(0, |origin| origin.hops)
    }

    /// Returns the message that takes a command to the leader on `link`. The command is kept, to be
    /// retried if that node no longer leads.
    pub(crate) fn forward(
        &mut self,
        token: Token,
        link: LinkId,
        command: Proposal,
        local: &Local,
    ) -> Result<Body, Refused> {
        let bytes = self.waiting_bytes;
        // A command of any size passes if no other waits. One that was deferred is already
        // admitted.
        if bytes > 0 && bytes + command.size() > local.settings.waiting_bytes && self.is_new(token)
        {
            return Err(Refused::Busy { bytes });
        }
        let left = self.time_left(token, local.now);
        self.advance(token, Stage::Forwarded { link, command: command.clone(), left });
        let mut hops = self.hops(token) + 1;
        if self.is_ordered(token) {
            let is_bulk = Envelope::is_bulk_content(command.size());
            self.forwarded_in_order(token, Path { link, is_bulk });
            // The receiver must not pass an ordered command on, since a later one could overtake
            // it.
            hops = local.settings.hops_max;
        }
        let ask = match command {
            Proposal::Command(command) if self.is_indexed(token) => Ask::IndexedCommand(command),
            command => command.into(),
        };
        Ok(self.message(token, ask, hops, local.now))
    }

    /// Returns the message that takes a membership change to the leader on `link`.
    pub(crate) fn forward_change(
        &mut self,
        token: Token,
        link: LinkId,
        change: MemberChange,
        now: Instant,
    ) -> Body {
        self.advance(token, Stage::ChangeForwarded { link, change: change.clone() });
        self.message(token, Ask::Change(change), self.hops(token) + 1, now)
    }

    /// Returns the message that takes a call to the leader's application on `link`.
    pub(crate) fn forward_call(
        &mut self,
        token: Token,
        link: LinkId,
        call: Bytes,
        now: Instant,
    ) -> Body {
        self.advance(token, Stage::CallForwarded { link });
        self.message(token, Ask::LeaderCall(call), self.hops(token) + 1, now)
    }

    fn message(&self, token: Token, ask: Ask, hops: u32, now: Instant) -> Body {
        let timeout_ms = self.time_left(token, now).div_ceil(MILLISECOND);
        Body::Request(Box::new(Request { id: token.0, timeout_ms, hops, ask }))
    }

    /// The commands and calls that await an answer on this connection.
    pub(crate) fn forwarded_on(&self, on: LinkId) -> Vec<Token> {
        self.find(|stage| matches!(stage, Stage::Forwarded { link, .. } | Stage::CallForwarded { link } if *link == on))
    }

    /// Defers a request until there is a leader or its deadline passes.
    pub(crate) fn defer(
        &mut self,
        token: Token,
        operation: Operation,
        local: &Local,
    ) -> Result<(), Refused> {
        if self.is_new(token) && self.waiting_bytes > local.settings.waiting_bytes {
            return Err(Refused::Busy { bytes: self.waiting_bytes });
        }
        self.advance(token, Stage::Deferred(operation));
        self.deferred.push_back(token);
        self.deferred_in_order(token);
        self.retry_at
            .get_or_insert_with(|| local.now.after(local.settings.core.heartbeat_interval));
        Ok(())
    }

    pub(crate) fn is_retry_due(&self, now: Instant) -> bool {
        self.retry_at.is_some_and(|at| at <= now)
    }

    /// Returns the deferred requests if a leader is reachable, and otherwise schedules a retry.
    pub(crate) fn release(&mut self, has_leader: bool, local: &Local) -> VecDeque<Token> {
        self.retry_at = None;
        let mut deferred = mem::take(&mut self.deferred);
        if has_leader {
            self.none_deferred();
            return deferred;
        }
        deferred.retain(|token| self.stage(*token).is_some());
        if deferred.is_empty() {
            self.none_deferred();
        }
        let retry_at = local.now.after(local.settings.core.heartbeat_interval);
        self.retry_at = (!deferred.is_empty()).then_some(retry_at);
        self.deferred = deferred;
        VecDeque::new()
    }

    pub(crate) fn deferred_operation(&self, token: Token) -> Option<Operation> {
        let Stage::Deferred(operation) = self.stage(token)? else { return None };
        Some(operation.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{error::Outcome, testing::context};

    #[test]
    fn a_deferred_command_is_not_applied_but_a_forwarded_one_is_in_doubt() {
        let local = context().local;
        let mut requests = Requests::default();
        let token = Token(1);
        let command = Proposal::Command("x".into());
        requests.open(token, Instant(1_500_000), false);
        requests.defer(token, Operation::Command(command.clone()), &local).unwrap();
        assert!(requests.release(false, &local).is_empty());
        assert_eq!(requests.outcome(token, &local).0, Outcome::NotApplied);
        assert_eq!(requests.release(true, &local), [token]);
        let sent = requests.forward(token, LinkId::Dialled(1), command, &local).unwrap();
        assert!(matches!(sent, Body::Request(sent) if (sent.hops, sent.timeout_ms) == (1, 2)));
        assert_eq!(requests.outcome(token, &local).0, Outcome::Unknown);
    }
}
