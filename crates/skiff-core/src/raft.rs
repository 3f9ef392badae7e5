//! The entry points of the core, input dispatch and role transitions.
//!
//! The core does no I/O. Its *driver* owns the network, the disk and the state machine: it performs
//! each `Output`, and reports any result as an `Input`. The driver labels each request with a
//! *token*, which the response carries back. `Local` holds the state that all roles share, and
//! `Role` the state that a change of role discards.
//!
//! A *membership* is what the dissertation calls a configuration. *Log time* is a clock that
//! leaders record in entries.

pub(crate) mod commit_status;
pub(crate) mod compaction;
mod fingerprint;
mod idle;
mod install_snapshot;
mod invariants;
mod nomination;
mod removal;
mod rescue;
pub(crate) mod status;
mod vote;

use alloc::{boxed::Box, vec::Vec};

use bytes::Bytes;

use self::{compaction::SnapshotPoint, invariants::PreviousState};
use crate::{
    apply::ApplyQueue,
    config::{Config, Recovered},
    entry::{Entry, Secret},
    error::{Fatal, LoadError, Reject, StartError, TransferFailure},
    input::{Fault, Input},
    loads::{Loads, Purpose},
    local::{Local, OwnSecret},
    log::Log,
    membership::Membership,
    membership_history::MembershipHistory,
    message::Message,
    outbox::{Outbox, carries_vote},
    output::{Apply, Event, Output, StateName, Write},
    persist::Disk,
    rng::Rng,
    role::{
        Role, Transition,
        candidate::Candidate,
        follower::Follower,
        leader::{Leader, Reader},
        pre_candidate::PreCandidate,
    },
    run::Run,
    types::{HardState, Index, Instant, LoadId, LogTime, NodeId, Position, Term, Token, WriteId},
};

/// One node of a Raft cluster, without I/O.
///
/// A driver passes all pending inputs to [`step`](Self::step), calls [`poll`](Self::poll) until it
/// returns `None`, then waits for the next input or the [`deadline`](Self::deadline). The same
/// inputs at the same instants give the same outputs. [`status`](Self::status) and the accessors
/// expose the node's state.
#[derive(Clone, Debug)]
pub struct Raft {
    pub(crate) local: Local,
    pub(crate) role: Role,
    pub(crate) stopped: Option<Fatal>,
    stop_emitted: bool,
}

impl Raft {
    /// Starts a follower from the recovered state.
    ///
    /// # Errors
    ///
    /// Fails if the configuration is invalid or the recovered state is inconsistent.
    pub fn new(now: Instant, config: Config, recovered: Recovered) -> Result<Self, StartError> {
        config.validate()?;
        let log = Log::new(&recovered, config.cache_bytes)?;
        let Recovered { hard_state, base, membership, memberships, .. } = recovered;
        let Recovered { applied, marked, snapshot, .. } = recovered;
        let rng = Rng::new(config.seed);
        let mut local = Local {
            config,
            now,
            hard: hard_state,
            log,
            members: MembershipHistory::new(base.index, membership, memberships),
            // A snapshot covers every compacted entry, so the latest one reaches at least the log's
            // base.
            snapshot: if snapshot.index > base.index { snapshot } else { base },
            disk: Disk { durable: hard_state, ..Disk::default() },
            apply: ApplyQueue::new(applied, marked),
            loads: Loads::default(),
            outbox: Outbox::default(),
            rng,
            election_deadline: None,
            timeout_doublings: 0,
            pending_transfer: None,
            removed: false,
            is_compaction_paused: false,
            corrupt_through: Index::ZERO,
            deferred_compaction: Index::ZERO,
            hold: None,
            blocking_hold: None,
            commit_interval: 0,
            piggybacks: false,
            failover_rank: None,
            log_time: LogTime::ZERO,
            leasing: None,
            awaits_nominee: false,
            promotable: None,
            may_replace: None,
            defers_own_replacement: false,
            secret: None,
        };
        let role = Role::Follower(Follower::new(&mut local, None));
        local.outbox.event(Event::State(StateName::Follower));
        Ok(Self { local, role, stopped: None, stop_emitted: false })
    }

    /// Makes a leader wait this many nanoseconds after it sent a peer a new commit index before it
    /// sends another one in an Append without entries. Under load, the next entries carry it
    /// instead. An isolated commit is not delayed. Default: 0.
    pub const fn set_commit_interval(&mut self, nanos: u64) {
        self.local.commit_interval = nanos;
    }

    /// Makes a leader append `secret` directly after the membership that raises the feature level
    /// in use to `level`. From that level on, the secret also replaces the no-op that starts a term.
    /// So with [`Options::noop`](crate::Options), a secret precedes every command of that level.
    pub const fn set_secret(&mut self, secret: Secret, level: u32) {
        self.local.secret = Some(OwnSecret { secret, level });
    }

    /// Lets a busy leader's entries replace its heartbeats and commit notices.
    pub const fn set_piggybacking(&mut self, is_enabled: bool) {
        self.local.piggybacks = is_enabled;
    }

    /// The highest commit index that this node has heard of, even if it lacks those entries.
    #[must_use]
    pub fn leader_commit(&self) -> Index {
        let committed = self.local.log.committed;
        let Role::Follower(follower) = &self.role else { return committed };
        follower.commit.max(committed)
    }

    /// Tells a leader that a client of `node` waits for the last entry, so that the entry's commit
    /// notice must not wait for further entries.
    pub fn last_entry_awaited_by(&mut self, node: NodeId) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(peer) = leader.peers.get_mut(&node)
        {
            peer.awaited = self.local.log.last.index;
        }
    }

    /// Whether the Append to `node` with this sequence number checks for lost entries. If the driver
    /// lets it overtake entries, the leader sends those again.
    #[must_use]
    pub fn is_loss_check(&self, node: NodeId, seq: u64) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        leader.peers.get(&node).is_some_and(|peer| peer.loss_check.seq == seq)
    }

    /// Sets the time of the no-ops and memberships that the core appends from now on. Like that of a
    /// proposal, it is raised to the previous entry's time if it is lower. Default: 0.
    pub const fn set_log_time(&mut self, time: LogTime) {
        self.local.log_time = time;
    }

    /// Processes one input. A `now` earlier than a previous one is treated as that previous one.
    /// After a fatal error ([`Output::Stop`]), requests are rejected and other inputs are ignored.
    pub fn step(&mut self, now: Instant, input: Input) {
        if self.stopped.is_some() {
            return self.reject_stopped(&input);
        }
        self.advance(now, |raft| raft.dispatch(input));
    }

    /// Commits the log up to a position that this node has applied before a restart, without waiting
    /// for a leader. Returns `false`, and does nothing, if the log lacks that position.
    pub fn commit_applied(&mut self, now: Instant, position: Position) -> bool {
        let is_known = self.local.log.contains(position) && self.stopped.is_none();
        if is_known {
            self.advance(now, |raft| raft.local.log.commit(position.index));
        }
        is_known
    }

    /// Like one [`Input::Propose`] for each of `commands`, with the tokens from `first` on. Takes
    /// their bytes. Returns `false`, and neither appends nor rejects any, unless all are accepted.
    #[must_use]
    pub fn propose_run(
        &mut self,
        now: Instant,
        first: Token,
        commands: &mut [impl AsMut<Bytes>],
        time: LogTime,
    ) -> bool {
        let mut is_appended = false;
        if self.is_leader() {
            self.advance(now, |raft| {
                raft.as_leader(first, |leader, local| {
                    is_appended = leader.propose_run(local, first, commands, time)
                });
            });
        }
        is_appended
    }

    /// Makes a leader a follower in its term, for a driver that knows of another leader of that
    /// term. Only nodes with different [fixed memberships](Input::SetMembership) can elect two.
    pub fn resign(&mut self, now: Instant) {
        if self.is_leader() {
            self.advance(now, Self::step_down);
        }
    }

    /// Confirms that no newer leader had been elected before this call, as for a linearizable read.
    /// It waits for neither a disk nor the state machine. The response is [`Output::Done`] or
    /// [`Output::Rejected`].
    pub fn confirm_leadership(&mut self, now: Instant, token: Token) {
        self.advance(now, |raft| {
            raft.as_leader(token, |leader, local| leader.read(local, Reader::Leadership(token)));
        });
    }

    /// Makes a node that does not lead start an election without waiting for its timeout.
    pub fn campaign(&mut self, now: Instant) {
        if !self.is_leader() && self.stopped.is_none() {
            self.advance(now, Self::election_timeout);
        }
    }

    /// Runs one step at `now`, and the checks that follow every step.
    fn advance(&mut self, now: Instant, step: impl FnOnce(&mut Self)) {
        let before = self.local.config.check_invariants.then(|| PreviousState::of(self));
        self.local.now = self.local.now.max(now);
        step(self);
        self.settle_transfer();
        self.check_removal();
        // A node applies only entries that it has stored. Requests that wait for a stuck disk are
        // rejected if their clients can safely retry on the leader.
        if self.local.is_disk_reported_stuck() && !self.is_leader() {
            self.local.release_unstored(self.leader());
        }
        if let Some(before) = before
            && let Err(broken) = before.check(self)
        {
            self.stop(Fatal::Broken(broken));
        }
    }

    /// Routes an input to the role or component that handles it. Handlers only change state and
    /// queue outputs, which the driver collects with `poll`.
    fn dispatch(&mut self, input: Input) {
        match input {
            Input::Message { from, term, message } => self.receive(from, term, message),
            Input::Timeout => self.timeout(),
            Input::Propose { token, payload, time } => {
                self.as_leader(token, |leader, local| leader.propose(local, token, payload, time));
            }
            // A follower can serve a linearizable read too, with the leader's read index
            // (dissertation 6.4). A node that campaigns knows no leader to ask.
            Input::Read { token } => match &mut self.role {
                Role::Leader(leader) => leader.read(&self.local, Reader::Local(token)),
                Role::Follower(follower) => follower.read(&mut self.local, token),
                _ => self.local.reject(token, Reject::NotLeader { leader: None }),
            },
            Input::TransferLeadership { token, to } => {
                self.as_leader(token, |leader, local| leader.begin_transfer(local, token, to));
            }
            Input::ChangeMembership { token, change } => {
                self.as_leader(token, |leader, local| leader.change(local, token, change));
            }
            Input::Cancel { token } => self.cancel(token),
            Input::SetMembership { membership } => self.set_membership(*membership),
            Input::Persisted { write } => self.persisted(write),
            Input::Loaded { load, result } => self.loaded(load, result),
            Input::Applied { index } => self.applied(index),
            // A state machine with its own storage has synced its data up to `index`: its
            // *checkpoint*. Compaction never passes the checkpoint, because a restart replays the
            // log from there, so a new one may let compaction continue.
            Input::Marked { index } => {
                self.local.apply.set_checkpoint(index);
                self.compact();
            }
            Input::SnapshotTaken { position } => self.snapshot_taken(position),
            Input::SnapshotReceived { position, membership, time, terms } => {
                let membership = *membership;
                self.snapshot_received(SnapshotPoint { position, membership, terms }, time);
            }
            Input::SnapshotRestored { position } => self.snapshot_restored(position),
            // The driver sends a snapshot in the background. By the time it reports, this node may
            // have stepped down or the peer may be removed, and the result is then of no use.
            Input::SnapshotSent { node, position, arrived } => {
                if let Role::Leader(leader) = &mut self.role
                    && let Some(progress) = leader.peers.get_mut(&node)
                {
                    progress.snapshot_sent(&self.local, position, arrived);
                }
            }
            // A closed connection tells a leader that its Appends may be lost, and a follower that
            // its leader may be down. A campaign is repeated after its timeout in any case.
            Input::Unreachable { node } => match &mut self.role {
                Role::Leader(leader) => leader.unreachable(&self.local, node),
                Role::Follower(follower) => follower.unreachable(&mut self.local, node),
                Role::PreCandidate(_) | Role::Candidate(_) => {}
            },
            Input::Fault(fault) => self.fault(fault),
        }
    }

    /// Returns the next output, or `None` if there is nothing to do until the next input.
    pub fn poll(&mut self) -> Option<Output> {
        let mut run = Run::default();
        let mut output = self.poll_shared(&mut run)?;
        if let Output::Persist(Write { entries, .. }) | Output::Apply(Apply { entries, .. }) =
            &mut output
        {
            *entries = run.to_vec();
        }
        Some(output)
    }

    /// Like [`poll`](Self::poll), but does not copy the entries of a [`Write`] or an [`Apply`] into
    /// it. They replace `entries`, which other outputs leave unchanged.
    pub fn poll_shared(&mut self, entries: &mut Run) -> Option<Output> {
        if let Some(mut ready) = self.local.outbox.ready.pop_front() {
            if let Output::Apply(loaded) = &mut ready {
                *entries = core::mem::take(&mut loaded.entries).into();
            }
            return Some(ready);
        }
        if let Some(fatal) = &self.stopped {
            let emitted = core::mem::replace(&mut self.stop_emitted, true);
            return (!emitted).then(|| Output::Stop(fatal.clone()));
        }
        if let Some((write, run)) = self.local.next_write() {
            *entries = run;
            return Some(Output::Persist(write));
        }
        if let Some((to, message)) = self.next_send() {
            // A lease lets the leader serve reads alone while no other can be elected. `TimeoutNow`
            // starts an election regardless, so the lease must end first.
            if let (Message::TimeoutNow, Role::Leader(leader)) = (&message, &mut self.role) {
                leader.lease.forfeit();
            }
            return Some(Output::Send { to, term: self.local.hard.term, message });
        }
        self.next_work(entries).or_else(|| self.local.outbox.ready.pop_front())
    }

    /// The time at which the driver must next step [`Input::Timeout`].
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        if self.stopped.is_some() {
            return None;
        }
        let role = self.role.deadline(&self.local);
        let disk = self.local.disk_deadline();
        let transfer = self.local.pending_transfer.map(|transfer| transfer.deadline);
        [role, disk, transfer].into_iter().flatten().min()
    }

    fn receive(&mut self, from: NodeId, term: Term, message: Message) {
        if from == self.local.id() || !self.check_term(from, term, &message) {
            return;
        }
        match message {
            Message::Vote { last, transfer } => {
                return self.handle_vote_request(from, last, transfer);
            }
            Message::ReadIndex { batch } if !self.is_leader() => {
                let reply = Message::ReadIndexReply { batch, index: None };
                return self.local.send(from, reply);
            }
            // Only the winner of this term's election sends Appends (dissertation 3.4).
            Message::Append(_)
                if matches!(self.role, Role::PreCandidate(_) | Role::Candidate(_)) =>
            {
                self.transition(Transition::Follow { term, leader: Some(from) });
            }
            _ => {}
        }
        let transition = self.role.step(&mut self.local, from, message);
        self.transition(transition);
    }

    fn timeout(&mut self) {
        self.local.tick_disk();
        if let Role::Leader(leader) = &mut self.role {
            let transition = leader.tick(&mut self.local);
            return self.transition(transition);
        }
        if self.local.election_deadline.is_some_and(|at| at <= self.local.now) {
            self.election_timeout();
        }
    }

    /// Starts a pre-vote or an election, if this node may campaign (dissertation 3.4).
    fn election_timeout(&mut self) {
        if !self.local.may_campaign() {
            if let Role::Follower(follower) = &mut self.role {
                follower.lose_leader(&mut self.local);
            }
            self.probe_removal();
            return self.local.restart_election_timer();
        }
        self.local.outbox.event(Event::ElectionTimeout);
        if matches!(self.role, Role::Candidate(_)) {
            self.local.timeout_doublings += 1;
            // No voter has been asked yet. A new round would lose this term, whose number then
            // deposes the leader of a transfer without electing another.
            if !self.local.is_vote_durable() && self.local.config.options.pre_vote {
                return self.local.restart_election_timer();
            }
        }
        self.transition(if self.local.config.options.pre_vote {
            Transition::PreCampaign
        } else {
            Transition::Campaign { transfer: false }
        });
    }

    /// Changes the role. Completes the old role's pending requests and drops its unsent messages.
    pub(crate) fn transition(&mut self, transition: Transition) {
        let leader = match &transition {
            Transition::Stay => return,
            Transition::Stop(fatal) => return self.stop(fatal.clone()),
            Transition::Follow { leader, .. } => *leader,
            Transition::Lead => Some(self.local.id()),
            Transition::PreCampaign | Transition::Campaign { .. } => None,
        };
        let name = self.state();
        let known = self.leader();
        let old = core::mem::replace(&mut self.role, Role::Follower(Follower::default()));
        old.retire(&mut self.local, leader);
        // Messages get their term when they are sent, so a vote or acknowledgement queued by the
        // old role would be valid in a term for which it was never given.
        self.local.outbox.messages.clear();
        let then = self.enter(transition);
        if self.state() != name {
            self.local.outbox.event(Event::State(self.state()));
        }
        if leader != known {
            self.local.outbox.event(Event::Leader { leader, term: self.local.hard.term });
        }
        self.transition(then);
    }

    /// Becomes a follower in the current term, with no known leader.
    pub(crate) fn step_down(&mut self) {
        let term = self.local.hard.term;
        self.transition(Transition::Follow { term, leader: None });
    }

    /// Enters the new role. Returns a follow-up transition: a sole voter wins its pre-vote at once.
    fn enter(&mut self, transition: Transition) -> Transition {
        let local = &mut self.local;
        match transition {
            Transition::Stay | Transition::Stop(_) => {}
            Transition::Follow { term, leader } => {
                debug_assert!(term >= local.hard.term, "the term never decreases");
                if term > local.hard.term {
                    local.hard = HardState { term, vote: None };
                }
                self.role = Role::Follower(Follower::new(local, leader));
            }
            Transition::PreCampaign => {
                local.restart_election_timer();
                let candidate = PreCandidate::new(local);
                let then = candidate.tally(local);
                self.role = Role::PreCandidate(candidate);
                return then;
            }
            Transition::Campaign { transfer } => {
                local.hard = HardState { term: local.hard.term.next(), vote: Some(local.id()) };
                if transfer {
                    local.allow_for_distance();
                }
                local.restart_election_timer();
                self.role = Role::Candidate(Candidate::new(local, transfer));
            }
            Transition::Lead => self.role = Role::Leader(Box::new(Leader::new(local))),
        }
        Transition::Stay
    }

    fn applied(&mut self, index: Index) {
        self.local.apply.applied_to(index);
        // Applied entries can leave the cache, except those that a leader has yet to replicate.
        let replicated = match &self.role {
            Role::Leader(leader) => leader.peers.values().map(|peer| peer.matched).min(),
            _ => None,
        };
        let applied = self.local.apply.applied;
        self.local.log.release(replicated.map_or(applied, |index| index.min(applied)));
    }

    fn persisted(&mut self, write: WriteId) {
        self.local.write_persisted(write);
        let transition = self.role.persisted(&mut self.local);
        self.transition(transition);
    }

    /// Returns the next message whose term and vote are durable.
    fn next_send(&mut self) -> Option<(NodeId, Message)> {
        let Some((to, message)) = self.local.next_message() else {
            return self.role.next_send(&mut self.local);
        };
        // The vote had to be durable first, and a slow disk must not use up the election's time.
        if carries_vote(&message) && !self.is_leader() {
            self.local.restart_election_timer();
        }
        Some((to, message))
    }

    fn next_work(&mut self, entries: &mut Run) -> Option<Output> {
        let Local { apply, log, loads, config, .. } = &mut self.local;
        apply.next_work(log, loads, config.apply_bytes, entries).unwrap_or_else(|fatal| {
            self.stop(fatal);
            self.poll_shared(entries)
        })
    }

    fn loaded(&mut self, load: LoadId, result: Result<Vec<Entry>, LoadError>) {
        let local = &mut self.local;
        let Some((purpose, from, result)) = local.loads.end(load, result, &local.log) else {
            return;
        };
        match purpose {
            // A snapshot replaced these entries during the load.
            Purpose::Apply if from != local.apply.dispatched.next() => {}
            // The node cannot proceed without its committed entries.
            Purpose::Apply => {
                let entries = result.map_err(|_| Fatal::StoreFailed);
                match entries.and_then(|entries| local.apply.dispatch(entries.into())) {
                    Ok((run, tokens)) => {
                        local.outbox.emit(Output::Apply(Apply { entries: run.to_vec(), tokens }))
                    }
                    Err(fatal) => self.stop(fatal),
                }
            }
            Purpose::Replicate(node, term) => {
                if let Role::Leader(leader) = &mut self.role
                    && term == local.hard.term
                {
                    leader.loaded(local, node, from, result);
                }
            }
        }
    }

    fn set_membership(&mut self, membership: Membership) {
        if self.local.config.options.fixed_membership {
            let base = self.local.log.base.index;
            self.local.members = MembershipHistory::new(base, membership, Vec::new());
            if let Role::Leader(leader) = &mut self.role {
                leader.sync_peers(&mut self.local);
                leader.persisted(&mut self.local);
            }
        }
    }

    fn fault(&mut self, fault: Fault) {
        match fault {
            Fault::WriteRefused { write } => {
                if !self.local.write_refused(write) {
                    return;
                }
                // Followers may already hold these entries, so this node must never replace them in
                // this term. A sole voter has no successor, so it keeps serving reads while it
                // retries the write.
                if self.is_leader() && !self.membership().has_quorum(|id| id == self.id()) {
                    self.step_down();
                }
            }
            Fault::StoreFailed => self.stop(Fatal::StoreFailed),
            Fault::MachineFailed { index } => self.stop(Fatal::MachineFailed { index }),
        }
    }

    /// Completes a transfer after stepping down, once the new leader is known or time runs out.
    fn settle_transfer(&mut self) {
        let Some(transfer) = self.local.pending_transfer else { return };
        let outcome = match self.leader() {
            Some(leader) if leader == transfer.to => Ok(()),
            Some(_) => Err(TransferFailure::Elsewhere),
            None if self.local.now >= transfer.deadline => Err(TransferFailure::NotTaken),
            None => return,
        };
        self.local.pending_transfer = None;
        transfer.end(&mut self.local, outcome);
    }

    fn cancel(&mut self, token: Token) {
        if self.local.apply.cancel(token) {
            return;
        }
        self.local.pending_transfer.iter_mut().for_each(|transfer| transfer.cancel(token));
        match &mut self.role {
            Role::Leader(leader) => leader.cancel(token),
            Role::Follower(follower) => follower.reads.cancel(token),
            Role::PreCandidate(_) | Role::Candidate(_) => {}
        }
    }

    /// Runs `request` on a leader, and otherwise rejects it with `NotLeader`.
    fn as_leader(&mut self, token: Token, request: impl FnOnce(&mut Leader, &mut Local)) {
        let leader = self.leader();
        match &mut self.role {
            Role::Leader(leader) => request(leader, &mut self.local),
            _ => self.local.reject(token, Reject::NotLeader { leader }),
        }
    }

    fn reject_stopped(&mut self, input: &Input) {
        if let Input::Propose { token, .. }
        | Input::Read { token }
        | Input::TransferLeadership { token, .. }
        | Input::ChangeMembership { token, .. } = input
        {
            self.local.reject(*token, Reject::Stopped { position: None });
        }
    }

    /// Stops the node and rejects all pending requests.
    pub(crate) fn stop(&mut self, fatal: Fatal) {
        if self.stopped.is_some() {
            return;
        }
        self.stopped = Some(fatal);
        let local = &mut self.local;
        for (index, token) in local.apply.take_proposals(Index::ZERO, local.log.last.index) {
            let position = local.log.position_at(index);
            local.reject(token, Reject::Stopped { position });
        }
        for read in core::mem::take(&mut local.apply.reads) {
            local.reject(read.token, Reject::Stopped { position: None });
        }
        let old = core::mem::replace(&mut self.role, Role::Follower(Follower::default()));
        old.retire(local, None);
        if let Some(transfer) = local.pending_transfer.take() {
            local.respond(transfer.token, Err(Reject::Stopped { position: None }));
        }
        local.outbox.messages.clear();
    }
}
