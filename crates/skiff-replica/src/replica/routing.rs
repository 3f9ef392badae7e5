//! Routes each request: to the core, to a component, to the leader, or into a queue.
//!
//! Every request passes `handle_request`, which applies the rules that concern the whole node, and
//! then `serve`, which dispatches by kind. A request that needs the leader continues to `route`.
//!
//! A request that cannot proceed yet is *deferred*, and routed again when a leader is reachable.
//! `route` may therefore see a request several times, but a command must enter the log at most
//! once. A forwarded command is retried only if the answer proves that it was not appended.
//!
//! The *replay* is the time after a restart until the state machine has applied the stored log
//! again. Requests that would see the older state wait for its end.
//!
//! A *token* identifies a request. An *ordered* command must not be applied before an earlier
//! ordered one. The *log time* is the clock that leaders record in entries. An *instance* is one
//! lifetime of a cluster; a restore or recovery creates a new one. The cluster's *feature level* is
//! the set of protocol features that all members must support.

use bytes::Bytes;
use skiff_core::{self as core, Instant, NodeId, Raft, Reject, Token};
use skiff_transport::{Answer, Ask, Consistency, Request};

use super::{Replica, phase::Phase, report};
use crate::{
    commit_status::CommitStatus,
    error::{NoSnapshot, Refused},
    job::Job,
    local::SECOND,
    membership::{changes, shutdown::Shutdown},
    peers::supersession,
    requests::{Operation, Stage, validation},
    sessions::Proposal,
    types::{LinkId, is_remote},
};

/// The longest that a remote request waits for the replay while no leader is known.
const REPLAY_WAIT_MS: u64 = 5_000;

impl Replica {
    /// Opens and handles a request from a client, or one that another node has forwarded.
    pub(super) fn remote_request(&mut self, link: LinkId, request: Request) {
        let Request { id, mut timeout_ms, hops, ask } = request;
        let is_indexed = matches!(ask, Ask::IndexedCommand(_));
        let must_forward = matches!(ask, Ask::Forward(_));
        let ask = match ask {
            Ask::Forward(inner) if inner.is_forwardable() => *inner,
            ask => ask,
        };
        let operation = match ask {
            // Only a command has a route to the leader.
            Ask::Time if must_forward && !self.raft().is_some_and(Raft::is_leader) => {
                Some(Operation::Command(Proposal::LOG_TIME))
            }
            ask => Operation::from_ask(ask),
        };
        let Some(operation) = operation else { return self.cx.peers.count_dropped() };
        // These time out with a specific reason, which must reach the client before its deadline.
        let has_reason = match &operation {
            Operation::Command(Proposal::Command(bytes)) => self.cx.local.settings.is_urgent(bytes),
            operation => matches!(operation, Operation::Change(_)),
        };
        if has_reason {
            timeout_ms -= timeout_ms / 16;
        } else if self.needs_replay(&operation) {
            timeout_ms -= timeout_ms / 4;
            timeout_ms = timeout_ms.min(self.leader().map_or(REPLAY_WAIT_MS, |_| u64::MAX));
        }
        // Only a forwarded request has hops. The refusal is safe to retry, since nothing is
        // appended.
        let is_unwanted =
            hops > 0 && matches!(operation, Operation::Command(_)) && self.is_being_removed(link);
        let unwanted = is_unwanted.then_some(Refused::NotLeader { leader: None });
        let refusal = unwanted.or_else(|| self.refusal_for_client(link, &operation));
        let cx = &mut self.cx;
        let (token, opened) =
            cx.requests.open_remote(link, id, hops, timeout_ms, &operation, &cx.local);
        match (opened, refusal) {
            (Ok(deadline), None) => {
                if is_indexed {
                    cx.requests.set_indexed(token);
                }
                if must_forward {
                    cx.requests.force_forwarding(token);
                }
                self.handle_request(token, operation, deadline);
            }
            (Err(refused), _) | (_, Some(refused)) => cx.refuse(token, refused),
        }
    }

    /// Whether this node leads, and the peer on `link` will not receive the entries appended from
    /// now on. That peer may need a command's entry to respond to its client.
    fn is_being_removed(&self, link: LinkId) -> bool {
        let peer = self.cx.links().peer(link).filter(|peer| peer.is_member());
        self.raft().filter(|raft| raft.is_leader()).zip(peer).is_some_and(|(raft, peer)| {
            let members = raft.membership();
            !members.voters.contains(&peer.node) && !members.learners.contains(&peer.node)
        })
    }

    /// The entry point of all local and remote requests.
    pub(super) fn handle_request(&mut self, token: Token, operation: Operation, deadline: Instant) {
        // Inquiries are answered even by a node that is superseded or shutting down.
        let is_inquiry = matches!(operation, Operation::Status | Operation::CommitStatus(_));
        // Monitoring must not keep idle groups awake.
        if !matches!(operation, Operation::Status) {
            self.wake();
        }
        if deadline <= self.cx.local.now {
            self.expire(token);
        } else if let Some(successor) = self.phase.superseded_by().filter(|_| !is_inquiry) {
            let problem = supersession(successor, &self.cx.local).description;
            let message = format!("{problem}; use the addresses of that instance");
            self.cx.refuse(token, Refused::other_instance(message));
        } else if self.shutdown.is_some_and(Shutdown::is_announced) && !is_inquiry {
            // The caller is redirected, but never to this node, which is about to stop.
            let other = self.raft().and_then(Raft::leader).filter(|id| *id != self.cx.local.id());
            match other.and_then(|id| self.phase.view().contact(id)) {
                None if !is_remote(token) => self.cx.refuse_stopped(token),
                leader => self.cx.refuse(token, Refused::NotLeader { leader }),
            }
        } else {
            self.serve_once_replayed(token, operation);
        }
    }

    fn serve_once_replayed(&mut self, token: Token, operation: Operation) {
        if !self.needs_replay(&operation) {
            self.serve(token, operation);
        } else if let Phase::Exiting(..) = self.phase {
            // The core is gone, so the replay will never finish.
            self.cx.refuse(token, Refused::NotReplayed);
        } else if let Some(replay) = &mut self.replay {
            replay.defer(token, operation, &mut self.cx.requests);
        }
    }

    /// Whether a request would be answered from a state that is not replayed yet.
    fn needs_replay(&self, operation: &Operation) -> bool {
        // A node that repairs its log or has lost its data refuses such requests instead of
        // deferring them.
        let Some(replay) = &self.replay else { return false };
        !self.is_repairing()
            && !self.bootstrap.is_lost()
            && match operation {
                Operation::Snapshot => !matches!(self.phase, Phase::New),
                Operation::Backup(read) => read.is_local(),
                // Without a core, the state no longer advances.
                _ if replay.is_readable() && self.raft().is_some() => false,
                operation => matches!(
                    operation.consistency(),
                    Some(Consistency::Local | Consistency::AtLeast(_))
                ),
            }
    }

    /// Ends the replay if it is complete, and serves the requests that waited for it.
    pub(super) fn check_replay(&mut self) {
        let Phase::Member(member) = &self.phase else { return };
        let applied = member.applied();
        let stored = member.stored();
        let links = self.cx.links();
        let done =
            self.replay.take_if(|replay| replay.is_complete(&member.raft, applied, stored, links));
        let released = match (done, &mut self.replay) {
            (Some(replay), _) => replay.into_waiting(),
            (None, Some(replay)) => replay.release_reads(applied.max(stored)),
            (None, None) => return,
        };
        for token in released {
            if let Some(operation) = self.cx.requests.deferred_operation(token) {
                self.serve_once_replayed(token, operation);
            }
        }
    }

    /// The refusal of a request because another node may serve other data.
    fn refusal_for_conflict(&self, operation: &Operation) -> Option<Refused> {
        let is_read = matches!(operation, Operation::Read(_) | Operation::Query { .. });
        match self.refusal_for_rival(operation) {
            None if is_read => self.refusal_for_divergence(),
            refusal => refusal,
        }
    }

    /// The refusal of a command or read while a rival instance runs. Backups and membership changes
    /// still work, because an operator needs them to end the split.
    fn refusal_for_rival(&self, operation: &Operation) -> Option<Refused> {
        let rival = self.cx.peers.rival(self.cx.local.now)?;
        let uses_data = matches!(
            operation,
            Operation::Command(_)
                | Operation::Read(_)
                | Operation::Query { .. }
                | Operation::LeaderCall(_)
        );
        uses_data.then(|| {
            Refused::other_instance(format!(
                "{}; this node refuses commands and reads until {} s after the other instance has \
                 stopped: back both up, and keep one",
                rival.description,
                self.cx.local.timeouts.conflict.div_ceil(SECOND)
            ))
        })
    }

    /// Dispatches a request by its kind. It has passed the rules of `handle_request`, and does not
    /// have to wait for the replay.
    fn serve(&mut self, token: Token, operation: Operation) {
        if let Some(refused) = self.refusal_for_conflict(&operation) {
            return self.cx.refuse(token, refused);
        }
        let cx = &mut self.cx;
        match (operation, &mut self.phase) {
            (Operation::Command(proposal), _) => {
                // Size and encoding cannot change, so they are checked once, ahead of `route`.
                match validation::check_payload(token, &proposal, &mut cx.local) {
                    None => self.route(token, Operation::Command(proposal)),
                    Some(refused) => cx.refuse(token, refused),
                }
            }
            (read @ (Operation::Read(_) | Operation::Query { .. }), _) => self.read(token, read),
            (Operation::Change(change), _) => match changes::check_address(&change) {
                None => self.route(token, Operation::Change(change)),
                Some(refused) => cx.refuse(token, refused),
            },
            (Operation::LeaderCall(call), _) => self.call_leader(token, call),
            // The driver builds and encodes the status, and returns it as `Input::Responded`.
            (Operation::Status, _) => {
                cx.requests.advance(token, Stage::Responding);
                cx.local.push(Job::Describe { token });
            }
            // A caller with an unknown outcome asks whether its entry was committed. Any node
            // answers from its own log.
            (Operation::CommitStatus(position), phase) => {
                let status = match (cx.local.identity.instance, phase) {
                    // Terms and indexes of another instance say nothing about this log. A node that
                    // lost its instance ID has a placeholder, which `may_be` matches with any ID.
                    (Some(ours), _) if !ours.may_be(position.instance) => {
                        CommitStatus::OtherInstance
                    }
                    (Some(_), Phase::Member(member)) => {
                        member.raft.commit_status(position.place()).into()
                    }
                    // Without a running core, the node cannot tell.
                    _ => CommitStatus::Undecided,
                };
                cx.respond(token, Bytes::from_static(status.as_str().as_bytes()));
            }
            (Operation::Transfer(to), Phase::Member(member)) => {
                // On a member that does not lead, `request` redirects the caller to the leader.
                self.transfers.request(token, to.as_deref(), &mut member.raft, cx);
                // A request without a target needs a search, which starts at once.
                self.seek_successor();
            }
            (Operation::Time, Phase::Member(member)) if member.raft.is_leader() => {
                let time = member.log_time(&cx.local);
                // The next leader may resume from the time of the last committed entry. The answer
                // is immediate only if that entry is of this term and at most an election timeout
                // behind, which bounds how far the time can go back.
                if member.is_time_committed(time, cx.local.timeouts.election) {
                    return cx.respond(token, Bytes::copy_from_slice(&time.0.to_le_bytes()));
                }
                // Otherwise an entry must record the time first.
                self.route(token, Operation::Command(Proposal::LOG_TIME));
            }
            // Only the leader serves these requests. The remaining cases, a transfer on a node
            // without a running core and the time on any node but the leader, are redirected.
            (Operation::Transfer(_) | Operation::Time, phase) => {
                cx.refuse(token, Refused::NotLeader { leader: phase.view().leader() });
            }
            // The store's files were deleted or replaced. A backup is still attempted, because it
            // can be streamed from the state machine.
            (Operation::Snapshot, _) if cx.space().detached().is_some() => {
                let message = cx.space().detached().unwrap_or_default().to_owned();
                cx.refuse(token, Refused::NoSnapshot { why: NoSnapshot::Failed, message });
            }
            (Operation::Snapshot, Phase::Member(member)) => {
                self.snapshots.request_snapshot(token, member, cx)
            }
            (Operation::Backup(read), Phase::Member(member)) => {
                self.snapshots.request_backup(token, read, member, cx);
            }
            (Operation::Snapshot | Operation::Backup(_), phase) => {
                let (why, message) = match phase {
                    Phase::Repairing(_) => {
                        (NoSnapshot::Mending, "this node is repairing its log: use another member")
                    }
                    _ => (
                        NoSnapshot::NotMember,
                        "this node is not a member of a cluster, so it has no state to snapshot",
                    ),
                };
                cx.refuse(token, Refused::NoSnapshot { why, message: message.to_owned() });
            }
        }
    }

    /// Routes a request that needs the leader: a command, a linearizable read or a change.
    pub(super) fn route(&mut self, token: Token, operation: Operation) {
        let cx = &mut self.cx;
        match (operation, &mut self.phase) {
            (Operation::Command(proposal), Phase::Member(_)) => self.route_command(token, proposal),
            (Operation::Change(change), Phase::Member(member)) => {
                changes::route(token, change, &mut member.raft, cx)
            }
            (read, Phase::Member(member)) if member.raft.leader().is_some() => {
                // A follower that cannot store entries would never reach the read index.
                if !member.raft.is_leader() && (cx.space().is_unwritable() || cx.log.is_hung()) {
                    return cx
                        .refuse(token, Refused::NotLeader { leader: self.phase.view().leader() });
                }
                cx.requests.advance(token, Stage::Reading(read.into_query()));
                member.raft.step(cx.local.now, core::Input::Read { token });
            }
            // A node without peers waits briefly before it creates a cluster of one, in case peers
            // are still added. A command ends that wait.
            (operation, Phase::New) if self.bootstrap.alone_at(cx).is_some() => {
                if let Operation::Command(_) = operation {
                    self.bootstrap_alone();
                }
                self.defer(token, operation);
            }
            (operation, _) => self.defer_or_refuse(token, operation),
        }
    }

    /// The connection for forwarding to the leader, unless the leader is shutting down.
    pub(super) fn link_to_leader(&self, leader: NodeId) -> Option<LinkId> {
        let links = self.cx.links();
        links.path(leader).filter(|_| links.hello_of(leader).is_none_or(|hello| !hello.leaving))
    }

    /// Handles the leader's answer to a forwarded request.
    pub(super) fn answered(&mut self, on: LinkId, answer: Answer) {
        let token = Token(answer.id);
        let result = answer.result.map_err(Refused::from);
        // Only the connection that carried the request may answer it. Any other answer is for a
        // membership change, or is stale and ignored there.
        match self.cx.requests.stage(token) {
            Some(Stage::Forwarded { link, command, left }) if *link == on => {
                self.command_answered(token, command.clone(), *left, result);
            }
            Some(Stage::CallForwarded { link }) if *link == on => match result {
                Ok(response) => self.cx.respond(token, response),
                Err(refused) => self.cx.refuse(token, refused),
            },
            None if matches!(result, Err(Refused::Busy { .. })) => {
                return self.overload.forward_refused_late(self.cx.local.now);
            }
            _ => return changes::answered(token, on, result, &mut self.cx),
        }
        // Ordered commands may have waited for this answer.
        if self.cx.requests.can_resume_order() {
            self.route_deferred();
        }
        // A peer that shuts down waits for a `farewell`, which is due with its last answer.
        if report::is_done_with(on, &self.cx) {
            self.send_hello(on);
        }
    }

    /// The core has rejected a request.
    pub(super) fn rejected(&mut self, token: Token, reason: Reject) {
        let view = self.phase.view();
        match (self.cx.requests.stage(token), &reason) {
            (Some(Stage::Changing(change) | Stage::AbsenceCheck(change)), _) => {
                changes::rejected(token, change.clone(), reason, view, &mut self.cx);
            }
            // A read has no effect, so it can wait for the next leader. It is retried as
            // linearizable, which satisfies every consistency.
            (Some(Stage::Reading(query)), Reject::NotLeader { .. })
                if self.may_await_leader(token) =>
            {
                let consistency = Consistency::Linearizable;
                let read = query.clone().map(|query| Operation::Query { query, consistency });
                self.cx.defer(token, read.unwrap_or(Operation::Read(consistency)));
            }
            _ => {
                let refused = self.cx.requests.refusal_for(token, reason, view, &self.cx.local);
                self.cx.refuse(token, refused);
            }
        }
    }

    /// Whether waiting for a leader can help: the request may be forwarded, or this node will lead.
    fn may_await_leader(&self, token: Token) -> bool {
        self.cx.requests.may_forward(token, &self.cx.local) || self.is_sole_voter()
    }

    /// Whether only this node can lead, and so soon will.
    fn is_sole_voter(&self) -> bool {
        let me = self.cx.local.id();
        match self.raft().map(Raft::membership) {
            Some(members) => members.is_voter(me) && members.has_quorum(|id| id == me),
            None => self.bootstrapped_alone(),
        }
    }

    /// Handles a request that needs a leader while none is known.
    pub(super) fn defer_or_refuse(&mut self, token: Token, operation: Operation) {
        let is_always_forwarded = match &operation {
            Operation::Change(_) => true,
            Operation::Command(proposal) => proposal.is_always_forwarded(token),
            _ => false,
        };
        let may_wait = is_always_forwarded || self.may_await_leader(token);
        if !may_wait || matches!(self.phase, Phase::New | Phase::Exiting(..)) {
            return self.cx.refuse(token, Refused::NotLeader { leader: None });
        }
        self.defer(token, operation);
    }

    pub(super) fn defer(&mut self, token: Token, operation: Operation) {
        match self.cannot_lead().filter(|_| matches!(operation, Operation::Command(_))) {
            Some(full) => self.cx.refuse(token, full),
            None => self.cx.defer(token, operation),
        }
    }

    /// The refusal for commands on a sole voter that cannot write: no leader will be elected.
    fn cannot_lead(&self) -> Option<Refused> {
        let space = self.cx.space();
        if !space.is_unwritable() || !self.is_sole_voter() {
            return None;
        }
        space.refusal(0).map(Into::into)
    }

    /// Refuses the deferred commands if this node is the sole voter and its store takes no writes.
    pub(super) fn refuse_deferred_commands(&mut self) {
        let Some(full) = self.cannot_lead() else { return };
        for token in
            self.cx.requests.find(|stage| matches!(stage, Stage::Deferred(Operation::Command(_))))
        {
            self.cx.refuse(token, full.clone());
        }
    }

    /// Routes the deferred requests again, if there is a leader now.
    pub(super) fn route_deferred(&mut self) {
        let is_reachable = |id| id == self.cx.local.id() || self.link_to_leader(id).is_some();
        let has_leader = self.raft().and_then(Raft::leader).is_some_and(is_reachable);
        for token in self.cx.requests.release(has_leader, &self.cx.local) {
            let Some(operation) = self.cx.requests.deferred_operation(token) else { continue };
            match self.refusal_for_conflict(&operation) {
                Some(refused) => self.cx.refuse(token, refused),
                None => self.route(token, operation),
            }
        }
    }

    /// Routes the invitations whose node has connected.
    pub(super) fn resume_invitations(&mut self) {
        for token in self.cx.requests.find(|stage| matches!(stage, Stage::Inviting(_))) {
            if let Some(change) = changes::answered_invitation(token, self.phase.view(), &self.cx) {
                self.route(token, Operation::Change(change));
            }
        }
    }

    /// This node no longer leads, so its comparisons start again with the next leader.
    pub(super) fn retry_comparisons(&mut self) {
        for token in self.cx.requests.find(|stage| matches!(stage, Stage::Comparing { .. })) {
            self.defer_or_refuse(token, Operation::Command(Proposal::Digest));
        }
    }

    /// The caller is gone. A command that is already in the log stays there.
    pub(super) fn cancel(&mut self, token: Token) {
        if self.cx.requests.abandon(token).is_some_and(|(stage, _)| stage.is_in_core()) {
            self.phase.step_core(self.cx.local.now, core::Input::Cancel { token });
        }
    }

    /// A request's deadline has passed.
    pub(super) fn expire(&mut self, token: Token) {
        let refused = match self.cx.requests.stage(token) {
            None => return,
            Some(Stage::Inviting(change)) => changes::unanswered(change, self.cx.links()),
            Some(Stage::Deferred(operation)) if self.needs_replay(operation) => {
                Refused::NotReplayed
            }
            Some(stage) => {
                if stage.is_in_core() {
                    self.phase.step_core(self.cx.local.now, core::Input::Cancel { token });
                }
                // The stage tells the caller whether the request may still take effect.
                let (outcome, position) = self.cx.requests.outcome(token, &self.cx.local);
                Refused::Timeout { outcome, position }
            }
        };
        self.cx.refuse(token, refused);
    }
}
