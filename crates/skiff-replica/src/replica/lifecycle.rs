//! Moves the replica between its phases.
//!
//! ```text
//! start of a fresh node --> New ---------> Joining --> Member --> Exiting
//! start with gaps --------> Repairing --+     ^          ^
//! start of a member --------------------+-----+----------+
//! ```
//!
//! A restarted member passes through `Joining` if its state machine must load a snapshot first. The
//! phases before `Member` can lead straight to `Exiting` too, and every phase can end in `Stopped`.
//! `Exiting` is for a node that must take no further part: it was removed, its data is stale or has
//! diverged, or a recovered or restored cluster has superseded its own. The core is dropped at
//! once, and the reason is stored so that a restart does not undo the exit.

use std::mem;

use bytes::Bytes;
use skiff_core::{Node, NodeId, Raft};
use skiff_storage::{Identity, InstanceId, SnapshotInfo, Standing};
use skiff_transport::Genesis;

use super::{
    Replica,
    phase::{Exit, Phase},
};
use crate::{
    apply::{Difference, Member},
    bootstrap::{
        Bootstrap, Joining, Started,
        restart::{self, Resumed},
    },
    error::{Refused, ReplicaError, StartError},
    event::Event,
    input::Input,
    job::Job,
    lineage::Lineage,
    log_io::store_failed,
    membership::{Roster, changes, shutdown::Shutdown},
    peers::supersession,
    repair::{Next, Repair},
    requests::{Operation, Stage},
    status::{Conflict, State},
    stored::Stored,
    types::LinkId,
};

const JOINS_BY_GENESIS: &str = "this node joins with the cluster's initial snapshot instead";
const BOOTSTRAP_WITH_PEERS: &str = "the option `bootstrap` has no effect, because this node lists \
     other peers: it joins their cluster, or creates one with all of them. For a cluster of one, \
     remove the peer list (--peers)";

impl Replica {
    /// The one place where the phase changes. Returns the previous phase.
    fn transition(&mut self, phase: Phase) -> Phase {
        if matches!(phase, Phase::Joining(_) | Phase::Repairing(_) | Phase::Member(_)) {
            self.bootstrap.end_wait(&mut self.cx.local);
        }
        mem::replace(&mut self.phase, phase)
    }

    /// On a new node, creates the cluster if all nodes agree and it is this node's turn.
    pub(super) fn try_bootstrap(&mut self) {
        if let Some(at) = self.bootstrap.alone_at(&self.cx) {
            if self.cx.local.now >= at {
                self.bootstrap_alone();
            }
            return;
        }
        let (survey, has_changed) = self.bootstrap.survey(&self.cx);
        if has_changed {
            self.broadcast_hello();
        }
        if let Some(members) = self.bootstrap.conclude(survey, &mut self.cx.local) {
            self.create_cluster(members);
        }
    }

    /// Creates a cluster of one, unless the node has or had a cluster, may not create one, or lists
    /// other nodes.
    pub(super) fn bootstrap_requested(&mut self) {
        if !matches!(self.phase, Phase::New) || !Bootstrap::is_allowed(&self.cx.local) {
            return;
        }
        // The listed nodes may have the same options, or a cluster already. Only their agreement
        // rules out a second cluster.
        if self.cx.links().listed().any(|dial| !dial.is_own) {
            return self.cx.local.emit(Event::Remark(BOOTSTRAP_WITH_PEERS.to_owned()));
        }
        self.bootstrap_alone();
    }

    pub(super) fn bootstrap_alone(&mut self) {
        self.create_cluster(vec![(self.cx.local.id(), self.cx.local.as_member())]);
    }

    /// Starts to create a cluster with `members` as its voters.
    fn create_cluster(&mut self, members: Vec<(NodeId, Node)>) {
        self.snapshots.receiver.abort(JOINS_BY_GENESIS, &mut self.cx.local);
        let joining = Joining::create(members, &mut self.cx.local);
        self.transition(Phase::Joining(joining));
    }

    /// Starts to join a cluster with its initial snapshot, the genesis, which a member has sent.
    pub(super) fn join(&mut self, genesis: Genesis) {
        self.snapshots.receiver.abort(JOINS_BY_GENESIS, &mut self.cx.local);
        let joining = Joining::from_genesis(genesis, &mut self.cx.local);
        self.transition(Phase::Joining(joining));
    }

    /// Whether this node created its cluster without any other node.
    pub(super) fn bootstrapped_alone(&self) -> bool {
        let founders = match &self.phase {
            Phase::Joining(joining) => joining.founders(),
            Phase::Member(_) => self.bootstrap.founders(),
            _ => None,
        };
        founders.is_some_and(|founders| founders.members().eq([self.cx.local.id()]))
    }

    /// Whether this node created its cluster alone and from nothing, and is still its only member.
    pub(super) fn is_new_cluster_of_one(&self) -> bool {
        let is_alone = self.phase.view().members.is_some_and(|members| members.nodes.len() == 1);
        is_alone && self.bootstrapped_alone() && Lineage::of(self.cx.local.instance()).is_initial()
    }

    /// A snapshot from a peer is durable and verified.
    pub(super) fn snapshot_received(&mut self, info: SnapshotInfo) {
        match &mut self.phase {
            Phase::Member(member) => self.snapshots.install(info, member, self.cx.local.now),
            Phase::New => {
                let joining = Joining::from_snapshot(info, &mut self.cx.local);
                self.transition(Phase::Joining(joining));
            }
            Phase::Repairing(repair) => {
                repair.snapshot_received(info);
                self.request_repair();
            }
            Phase::Joining(_) | Phase::Exiting(..) | Phase::Stopped => {}
        }
    }

    /// Passes the result of a job to the `Joining` phase, and starts the core after its last step.
    pub(super) fn continue_joining(&mut self, input: Input) -> Result<(), ReplicaError> {
        let Phase::Joining(joining) = &mut self.phase else { return Ok(()) };
        let local = &mut self.cx.local;
        match input {
            Input::Captured { result } => joining.captured(result, local)?,
            Input::SnapshotSaved { result } => joining.snapshot_saved(result, local)?,
            Input::SnapshotTaken { result, .. } => joining.snapshot_taken(result, local)?,
            Input::Persisted { .. } => joining.log_started(local),
            Input::WriteFailed { reason, .. } => return Err(store_failed(reason)),
            Input::Identified { result } => {
                let is_member = joining.identified(result, local)?;
                // The membership is durable, so the peers may learn of it. The restore comes only
                // now, so that a crash cannot leave a filled state machine beside a fresh
                // directory.
                if is_member {
                    let restore = joining.restore_job(local);
                    self.broadcast_hello();
                    self.cx.local.push(restore);
                }
            }
            Input::Restored { result } if joining.is_restoring() => {
                result.map_err(|error| ReplicaError::machine_state("take", error))?;
                // `New` is only a placeholder, to move the state out of the phase.
                if let Phase::Joining(joining) = self.transition(Phase::New) {
                    self.start_member(joining.finish(&self.cx.local)?);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Restarts a member from its store, with a repair first if its log has gaps.
    pub(super) fn restart(&mut self, stored: Stored) -> Result<(), StartError> {
        // A node with gaps must not vote or acknowledge entries as if it had its whole log.
        let is_intact = stored.log.holes.is_empty() || !stored.log_follows_snapshot();
        if is_intact && !stored.lacks_state(self.cx.local.id()) {
            return self.resume(stored);
        }
        let local = &mut self.cx.local;
        local.identity.instance.get_or_insert(stored.snapshot.meta.instance);
        let mut repair = Box::new(Repair::new(stored, local)?);
        self.cx.peers.dial_members(repair.members(), local);
        // The log follows the snapshot, so the result is at most a compaction to wait for.
        repair.use_snapshot(local);
        self.transition(Phase::Repairing(repair));
        Ok(())
    }

    pub(super) fn request_repair(&mut self) {
        if let Phase::Repairing(repair) = &mut self.phase {
            repair.request_entries(self.snapshots.receiver.heard_at(), &mut self.cx);
        }
    }

    /// Takes the step that the repair has asked for.
    pub(super) fn continue_repair(&mut self, next: Next) -> Result<(), StartError> {
        if next == Next::Finish
            && let Phase::Repairing(repair) = self.transition(Phase::New)
        {
            return self.resume(repair.into_stored());
        }
        if next == Next::Request {
            self.request_repair();
        }
        Ok(())
    }

    /// Starts a member from a usable log, at once or after its state machine has loaded a snapshot.
    fn resume(&mut self, stored: Stored) -> Result<(), StartError> {
        match restart::resume(stored, &mut self.cx.local)? {
            Resumed::Started(started) => self.start_member(*started),
            Resumed::Restoring(joining) => drop(self.transition(Phase::Joining(joining))),
        }
        Ok(())
    }

    /// Enters the `Member` phase, and catches up on the work that had to wait for the core.
    fn start_member(&mut self, Started { raft, genesis, newest, machine, is_new }: Started) {
        let local = &mut self.cx.local;
        self.bootstrap.finish(genesis, newest.size, is_new, local);
        self.snapshots.start(newest);
        self.roster = Roster::of(&raft);
        self.cx.peers.dial_members(raft.membership(), local);
        let members = raft.committed_membership().1.clone();
        let mut member = Box::new(Member::new(raft, machine, local));
        self.retention.start(&mut member, &mut self.cx);
        if let Some(replay) = &mut self.replay {
            replay.start(&mut member.raft, &self.cx.local);
        }
        self.transition(Phase::Member(member));
        // Peers that were accepted before now could not be checked against this membership.
        self.reject_misnamed();
        // New nodes that are already connected need not wait for their next hello to get the
        // initial state.
        let waiting = self
            .cx
            .links()
            .peers()
            .filter(|(_, peer)| peer.is_new() && members.contains(peer.node));
        for link in waiting.map(|(link, _)| link).collect::<Vec<_>>() {
            self.welcome(link, &members);
        }
        self.route_deferred();
    }

    /// Drops the core, and keeps its durable progress for the node's remaining hellos.
    fn exit(&mut self, exit: Exit) {
        self.removal = None;
        let term = self.raft().map(Raft::term).unwrap_or_default();
        if let Some(event) = self.known_leader.set(None, term, self.phase.view()) {
            self.cx.local.emit(event);
        }
        self.transition(Phase::Exiting(exit, self.phase.durable()));
    }

    /// Completes a removal once the node has answered its commands, and has applied the entries of
    /// those that it forwarded, or the wait has ended.
    pub(super) fn continue_removal(&mut self) {
        let (Some(until), Phase::Member(member)) = (self.removal, &self.phase) else { return };
        // A removed leader may have committed commands that its state machine has yet to apply.
        let is_command = |stage: &Stage| {
            matches!(stage, Stage::Forwarded { .. } | Stage::Appended { .. } | Stage::Committed(_))
        };
        let is_applying = member.applied() < member.raft.committed();
        let is_busy = (is_applying && self.cx.local.settings.forward)
            || !self.cx.requests.find(is_command).is_empty();
        if !is_busy || self.cx.local.now >= until {
            self.exit_removed();
        }
    }

    /// Leaves the cluster after a committed removal: ends all requests, and has the store record
    /// it.
    pub(super) fn exit_removed(&mut self) {
        // A node that was rejoining has its new ID only in memory. The store still has the old one.
        let node = self.bootstrap.abandon_rejoin().unwrap_or_else(|| self.cx.local.id());
        self.exit(Exit::Removed);
        let cx = &mut self.cx;
        for token in cx.requests.find(|_| true) {
            match cx.requests.stage(token) {
                // A request to remove this very node has succeeded.
                Some(
                    Stage::Changing(change)
                    | Stage::AbsenceCheck(change)
                    | Stage::ChangeForwarded { change, .. }
                    | Stage::Deferred(Operation::Change(change)),
                ) if changes::removed_member(change) == Some(&cx.local.identity.name) => {
                    cx.respond(token, Bytes::new())
                }
                Some(Stage::Deferred(_)) => cx.refuse(token, Refused::NotLeader { leader: None }),
                _ => cx.refuse_stopped(token),
            }
        }
        // Announced before it is durable, so that no new node waits for this one to bootstrap.
        cx.local.identity.standing = Standing::Removed;
        self.broadcast_hello();
        let identity = Identity { node, ..self.cx.local.identity.clone() };
        self.cx.local.push(Job::Identify(Box::new(identity)));
    }

    /// A member has seen newer data from this node than it has now. A vote may be missing, so the
    /// node stops taking part at once. That is safest while a leader exists, because the others can
    /// then do without this node's entries.
    pub(super) fn exit_stale(&mut self, link: LinkId, reason: String) {
        let takes_part =
            matches!(self.phase, Phase::Joining(_) | Phase::Repairing(_) | Phase::Member(_));
        if takes_part && self.cx.local.identity.standing == Standing::Member {
            let peer = self.cx.links().peer(link).map(|peer| format!("`{}`", peer.hello.name));
            self.exit(Exit::Stale(ReplicaError::OldCopy {
                peer: peer.unwrap_or_default(),
                reason,
            }));
            self.cx.local.persist_standing(Standing::Lost);
            self.cx.local.emit(Event::State(State::Idle));
        }
    }

    /// Another instance has replaced this one, so any write that this node acknowledged would be
    /// lost, and any read could be stale.
    pub(super) fn exit_superseded(&mut self, successor: InstanceId) {
        self.exit(Exit::Superseded(successor));
        self.refuse_all();
        self.cx.peers.stop_probing(&mut self.cx.local);
        let dialled = self.cx.peers.undial(None);
        self.close_all(dialled, "this node is superseded", false);
        let Conflict { instance, description, .. } = supersession(successor, &self.cx.local);
        self.cx.local.emit(Event::InstanceConflict { instance, description });
        self.cx.local.emit(Event::State(State::Idle));
    }

    /// This node's state machine has diverged from a majority's, so it must serve no more reads.
    pub(super) fn exit_diverged(&mut self, Difference { agreed, index }: Difference) {
        // Only the peers can report the divergence once this node has stopped.
        if let Some(member) = self.phase.member() {
            self.results.send(member.raft.membership(), &mut self.cx);
        }
        let error = ReplicaError::Differs { agreed, index };
        self.cx.local.push(Job::CloseMachine { index, reason: error.to_string() });
        self.exit(Exit::Diverged(error));
        // The node stops after a whole interval, so that its peers receive its digest.
        self.cx.peers.restart_hello_interval(&self.cx.local);
        self.refuse_all();
        self.cx.local.persist_standing(Standing::Differs);
        self.cx.local.emit(Event::State(State::Idle));
    }

    /// The store has recorded why the node exits, or has failed to.
    pub(super) fn exit_recorded(&mut self, result: Result<(), String>) -> Result<(), ReplicaError> {
        let local = &mut self.cx.local;
        if let Phase::Exiting(Exit::Diverged(_), _) = self.phase {
            if let Err(reason) = result {
                local.emit(Event::Remark(format!(
                    "cannot record that this node's state has diverged ({reason}); move its data \
                     directory away before restarting it, or it may serve wrong data"
                )));
            }
            local.identity.standing = Standing::Differs;
            // With connections, the node stays until its next hello, so that the peers get its
            // digest.
            let has_peers = self.cx.links().open().next().is_some();
            return if has_peers { Ok(()) } else { self.stop_if_diverged() };
        }
        // A stale node that could not record it would vote after a restart, so that error wins.
        result.map_err(store_failed)?;
        if let Some(error) = self.phase.pending_error() {
            return Err(error.clone());
        }
        // Only a removal is left. The node stays up, and keeps its clients' connections.
        let name = local.identity.name.clone();
        let node = local.id();
        self.cx.peers.stop_probing(&mut self.cx.local);
        let dialled = self.cx.peers.undial(None);
        let reason = "this node was removed from the cluster";
        self.close_all(dialled, reason, false);
        let links = self.cx.links();
        let nodes =
            links.all().filter(|link| links.peer(*link).is_some_and(|peer| !peer.is_client()));
        self.close_all(nodes.collect(), reason, false);
        self.cx.local.emit(Event::MemberLeft { name, node });
        self.cx.local.emit(Event::State(State::Idle));
        Ok(())
    }

    /// Fails once a divergence is recorded.
    pub(super) fn stop_if_diverged(&self) -> Result<(), ReplicaError> {
        let is_recorded = self.cx.local.identity.standing == Standing::Differs;
        self.phase.pending_error().filter(|_| is_recorded).cloned().map_or(Ok(()), Err)
    }

    /// Ends a graceful shutdown once nothing is left to wait for.
    pub(super) fn continue_shutdown(&mut self) {
        if self.shutdown.is_some() {
            self.seek_successor();
        }
        let Some(shutdown) = &mut self.shutdown else { return };
        let now = self.cx.local.now;
        let may_stop = match &mut self.phase {
            _ if now >= shutdown.deadline() => true,
            Phase::Member(member) => {
                // The announcement ends the intake of requests, so it waits for the next leader, to
                // which callers can then be redirected.
                if shutdown.awaits_leader(&mut member.raft, &self.cx) {
                    return;
                }
                if shutdown.announce() {
                    self.broadcast_hello();
                    self.route_deferred();
                }
                Shutdown::is_drained(&self.cx)
                    && !self.raft().is_some_and(|raft| self.timer.delays_stop(raft))
            }
            // An exiting node first records its reason.
            phase => phase.pending_error().is_none(),
        };
        if may_stop {
            self.stop(Ok(()));
        }
    }

    /// Refuses every request, closes every connection, and emits the last job.
    pub(super) fn stop(&mut self, result: Result<(), ReplicaError>) {
        // The removal must be recorded, because the cluster forgets it when it compacts its log.
        if self.removal.is_some() {
            self.exit_removed();
        }
        let result = result.and_then(|()| self.phase.pending_error().cloned().map_or(Ok(()), Err));
        // This needs the member, which the transition removes.
        self.record_final_state(&result);
        match self.transition(Phase::Stopped) {
            Phase::Stopped => return,
            Phase::Member(mut member) if result.is_ok() => {
                // A durable state machine then has nothing to replay at the next start.
                member.checkpoint_all(&mut self.cx.local);
            }
            _ => {}
        }
        self.refuse_all();
        self.cx.peers.stop_probing(&mut self.cx.local);
        for link in self.cx.peers.links().all() {
            self.cx.local.push(Job::Close { link });
        }
        self.cx.local.push(Job::Stop(result));
    }

    fn refuse_all(&mut self) {
        for token in self.cx.requests.find(|_| true) {
            self.cx.refuse_stopped(token);
        }
    }
}
