//! Appends, forwards, defers or refuses one command on a member.
//!
//! `routing` has the rules for all requests, and defines the terms. `runs` is the fast path for many
//! local commands.

use bytes::Bytes;
use skiff_core::{Raft, Token};
use skiff_transport::{Envelope, SessionAsk};

use super::{Replica, phase::Phase};
use crate::{
    apply::{Member, fields, records},
    context::Context,
    error::Refused,
    requests::{Operation, Path, REQUEST_OVERHEAD, Stage, validation},
    sessions::{HoldChange, Proposal},
};

impl Replica {
    /// On a member, appends a command if this node leads, and otherwise forwards it to the leader.
    ///
    /// An arm of the `match` that does not return leaves the command to be deferred at the end.
    /// Deferred commands are routed again at least once per heartbeat interval, while a leader is
    /// reachable.
    pub(super) fn route_command(&mut self, token: Token, proposal: Proposal) {
        // Free space and the members' versions can change, so each attempt checks them again.
        if let Some(refused) = self.check_command(token, &proposal) {
            if refused.is_by_storage() && self.may_skip_advance(&proposal) {
                return self.cx.respond(token, Bytes::new());
            }
            return self.refuse_command(token, proposal, refused);
        }
        if let Some(busy) = self.check_overload(token, &proposal) {
            return self.cx.refuse(token, busy);
        }
        // This never returns: `route` calls only for a member, and nothing above changes the phase.
        let Some(member) = self.phase.member() else { return };
        // The environment entry waits for the same record, so this must come first.
        let awaits_record = records::awaits_own_record(&mut member.raft, &self.cx);
        // If the state machine needs the leader's wall clock, the leader writes that in an
        // environment entry, which must precede the first command of its term.
        self.write_environment();
        let Some(member) = self.phase.member() else { return };
        let cx = &mut self.cx;
        // Only a leader waits here: until it has raised the feature level that the command needs,
        // or until it has applied the entries of earlier terms and so knows how much of its storage
        // quota is used. `awaits_feature_level` itself proposes the new level, once all members
        // support it.
        let must_wait = awaits_record
            || validation::awaits_feature_level(&proposal, &mut member.raft, &cx.local)
            || validation::awaits_quota_usage(&member.raft, &cx.local);
        // This follows any raise of the feature level, which may make the command strict.
        let verdict =
            proposal.command().map(|command| fields::check(command, &mut member.raft, cx));
        let must_wait = match verdict {
            Some(fields::Verdict::Refuse(refused)) => return cx.refuse(token, refused),
            Some(fields::Verdict::Wait) => true,
            Some(fields::Verdict::Proceed) | None => must_wait,
        };
        // A sole voter stays the leader, and needs no connection.
        let is_held = self.pause.holds_commands(member.current_at(), cx.local.now)
            && !member.raft.membership().has_quorum(|id| id == cx.local.id())
            && (member.raft.is_leader()
                || cx.requests.may_forward_proposal(token, &proposal, &cx.local));
        match member.raft.leader() {
            _ if must_wait => {}
            None => return self.defer_or_refuse(token, Operation::Command(proposal)),
            // The process was paused, so that leader or the connection to it may be gone.
            Some(_) if is_held => member.refresh(cx.local.now),
            // During a leadership transfer, commands wait for the next leader.
            Some(_) if member.raft.is_leader() && member.raft.holds_proposals() => {}
            // An ordered command waits while an earlier one is deferred or was forwarded.
            Some(_) if member.raft.is_leader() && cx.requests.would_overtake(token, None) => {}
            // The core refused the environment entry because its backlog of uncommitted or
            // unapplied entries is full. A smaller command might fit, but must not overtake that
            // entry. It gets `Busy`, like any command that meets a full backlog, so that its caller
            // slows down.
            Some(_) if member.raft.is_leader() && self.environment.is_blocked() => {
                return cx.refuse(token, backlog_refusal(member, cx));
            }
            // A request to compare the members' states shares a pending digest entry, at which each
            // member hashes its state. `compare` returns `false` if that entry cannot be appended
            // yet.
            Some(_) if member.raft.is_leader() && proposal == Proposal::Digest => {
                if member.compare(token, cx) {
                    // The profile tells the members that the entry was requested.
                    return self.broadcast_profile();
                }
            }
            Some(_) if member.raft.is_leader() => {
                let size = proposal.size();
                // If a snapshot replaces the entry before it is applied here, the response is lost.
                // The caller of a session is then told to retry, which yields the response.
                let in_session = matches!(proposal, Proposal::Session(_));
                // An entry that opens a session carries this leader's limits, so that all nodes
                // enforce the same ones.
                let key_lifetime = cx.local.settings.key_lifetime;
                let payload = proposal.into_payload(cx.local.session_limits(), key_lifetime);
                // If the core rejects the entry, it reports that later as an output for this token.
                if let Some(position) = member.append(token, payload, &cx.local) {
                    // The entry counts against the free space even before it is written.
                    cx.log.appended(size);
                    cx.requests.advance(token, Stage::Appended { position, in_session });
                    // The client's next read at the forwarding node may wait for this entry.
                    if let Some(link) = cx.requests.forwarded_from(token)
                        && let Some(peer) = cx.links().peer(link)
                    {
                        member.raft.last_entry_awaited_by(peer.node);
                    }
                }
                return;
            }
            // Forwarding is off, or the command has used up its hops, so the caller is redirected.
            Some(_) if !cx.requests.may_forward_proposal(token, &proposal, &cx.local) => {
                return cx.refuse(token, Refused::NotLeader { leader: self.phase.view().leader() });
            }
            // The command is deferred if the leader is disconnected or shutting down.
            Some(leader) => {
                // Large and small commands travel on different sockets of a connection, so even on
                // one link an ordered command could overtake another.
                let is_bulk = Envelope::is_bulk_content(proposal.size());
                if let Some(link) = self.link_to_leader(leader)
                    && !self.cx.requests.would_overtake(token, Some(Path { link, is_bulk }))
                {
                    return match self.cx.requests.forward(token, link, proposal, &self.cx.local) {
                        Ok(request) => self.cx.send(link, request),
                        Err(busy) => self.cx.refuse(token, busy),
                    };
                }
            }
        }
        self.defer(token, Operation::Command(proposal));
    }

    /// Handles the leader's answer to a command that was forwarded with this time left.
    pub(super) fn command_answered(
        &mut self,
        token: Token,
        command: Proposal,
        left: u64,
        result: Result<Bytes, Refused>,
    ) {
        let cx = &mut self.cx;
        let size = REQUEST_OVERHEAD + command.size();
        match result {
            Ok(response) => {
                self.overload.forward_succeeded(size);
                cx.respond(token, response);
            }
            // Only this refusal proves that the command was not appended, so a retry is safe.
            // An ordered command is not retried, because a later one may have been appended.
            Err(Refused::NotLeader { .. }) if !cx.requests.is_ordered(token) => {
                self.defer(token, Operation::Command(command));
            }
            Err(busy @ Refused::Busy { .. }) => {
                let unanswered = cx.requests.waiting_bytes();
                self.overload.forward_refused(size, left, unanswered, cx.local.now);
                cx.refuse(token, busy);
            }
            Err(refused) => cx.refuse(token, refused),
        }
    }

    /// The reason to refuse a command that this node would now append or forward.
    fn check_command(&self, token: Token, proposal: &Proposal) -> Option<Refused> {
        let raft = self.raft()?;
        let cx = &self.cx;
        if !raft.is_leader() {
            // A follower that will not forward the command defers or redirects it unchecked.
            let will_forward = raft.leader().is_some()
                && cx.requests.may_forward_proposal(token, proposal, &cx.local);
            if !will_forward {
                return None;
            }
        } else if !raft.holds_proposals()
            && let Some(full) =
                validation::check_space(proposal, raft, cx.space(), cx.links(), &cx.local)
            && !self.frees_held_log(proposal, raft)
        {
            return Some(full);
        } else if let (Phase::Member(member), Some(_)) =
            (&self.phase, cx.local.settings.quota_bytes)
            && !validation::awaits_quota_usage(raft, &cx.local)
            && let pending = cx.log.bytes_after(member.applied())
            && let Some(full) =
                validation::check_quota(proposal, self.quota_usage, pending, &cx.local)
        {
            return Some(full);
        }
        validation::check_versions(proposal, raft.membership(), &cx.peers, &cx.local)
    }

    /// The refusal of a command that would wait beyond its deadline.
    fn check_overload(&mut self, token: Token, proposal: &Proposal) -> Option<Refused> {
        let Phase::Member(member) = &self.phase else { return None };
        let cx = &mut self.cx;
        let command = proposal.command();
        // Otherwise callers would gather behind the backlog, and then send their commands all at once.
        let begins_session = matches!(proposal, Proposal::Session(SessionAsk::Begin { .. }));
        if command.is_none() && !begins_session {
            return None;
        }
        let left = cx.requests.time_left(token, cx.local.now);
        if member.raft.is_leader() {
            let is_admitted = self.overload.admits(command, left, member, &mut cx.local);
            return (!is_admitted).then(|| backlog_refusal(member, cx));
        }
        let command = command.filter(|_| cx.requests.is_new(token))?;
        let bytes = cx.requests.waiting_bytes();
        let is_throttled = !self.overload.may_forward(command, left, bytes, &cx.local)
            && member.raft.leader().is_some()
            && cx.requests.may_forward_proposal(token, proposal, &cx.local);
        is_throttled.then_some(Refused::Busy { bytes })
    }

    /// Whether a proposal may use the space that remains after the reserve, because the node could
    /// otherwise never compact its log again.
    fn frees_held_log(&self, proposal: &Proposal, raft: &Raft) -> bool {
        let Proposal::Hold(change) = proposal else { return false };
        !self.cx.space().is_unwritable() && self.retention.is_freed_by(change, raft, &self.cx)
    }

    /// Whether a proposal that lacks space succeeds without an entry. The hold then keeps more than
    /// its consumer needs, which is safe. After an error, the consumer would start at the hold
    /// again, and never reach an advance that frees the log.
    fn may_skip_advance(&self, proposal: &Proposal) -> bool {
        let Proposal::Hold(change) = proposal else { return false };
        let HoldChange::Hold(hold) = &**change else { return false };
        let Phase::Member(member) = &self.phase else { return false };
        // An entry that is not applied yet may release the hold, and the proposal would create it.
        let knows_holds = member.applied() >= member.raft.committed();
        let is_advance = knows_holds && self.retention.find(&hold.name, &self.cx).is_some();
        // Such a store refuses a long advance too, which the consumer must then repeat.
        is_advance && !self.cx.space().is_unwritable()
    }

    /// Refuses a command. A leader without space defers it instead if a leadership transfer may
    /// succeed, so that the next leader can append it.
    fn refuse_command(&mut self, token: Token, proposal: Proposal, refused: Refused) {
        if refused.is_by_storage() {
            let was_deferring = self.transfers.defers_commands();
            let is_new = self.cx.requests.is_new(token);
            // A leader that is measured as full has sought a successor since that measurement.
            if is_new && self.cx.space().why_full().is_none() {
                self.seek_successor();
            }
            // A command that was deferred before does not wait for a transfer in progress again.
            if self.transfers.defers_commands()
                || (is_new && self.raft().is_some_and(Raft::holds_proposals))
            {
                if !was_deferring {
                    self.broadcast_hello();
                }
                return self.defer(token, Operation::Command(proposal));
            }
        }
        self.cx.refuse(token, refused);
    }
}

/// A leader's refusal for its backlog. The size only informs the caller, and is an estimate.
fn backlog_refusal(member: &Member, cx: &Context) -> Refused {
    Refused::Busy { bytes: cx.log.bytes_after(member.applied()).try_into().unwrap_or(usize::MAX) }
}
